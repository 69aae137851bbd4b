//! `recover`: compares the survivors of a cluster, and says how it can serve again.

mod advice;
mod histories;
mod survey;

use crate::context::Context;
use crate::diagnosis::Presence;
use crate::error::{CommandError, exit, exit_code};
use crate::output::{Format, Recovery, Silent, Verdict};
use clap::Args;
use quoin_etcd::ids::HistoryId;
use quoin_state::limits::START_CLIENTS_MS;
use std::thread;
use std::time::{Duration, Instant};

/// How long a member that was just started may take to open its sockets.
const OPENING: Duration = Duration::from_secs(3);
/// How long it may then take to read its log and to answer, unless `--command-timeout` is given.
const STARTING: Duration = Duration::from_secs(30);
/// The shortest such time: a member without a leader lets its first clients wait.
const STARTING_MIN: Duration = Duration::from_millis(2 * START_CLIENTS_MS);
/// The time between two surveys.
const PAUSE: Duration = Duration::from_millis(250);

/// The arguments of `recover`.
#[derive(Args, Debug)]
pub struct RecoverArgs {
    /// Keep this history and end the others, on self-managing servers; requires the root role
    #[arg(long, value_name = "HISTORY")]
    keep: Option<HistoryId>,
}

/// Asks all members, again and again while one that may be starting could change the advice. Each
/// round asks the others, too, because their logs may grow as soon as it runs.
fn compare(context: &Context<'_>) -> Result<Recovery, CommandError> {
    let timeout = context.flags.command_timeout.unwrap_or(STARTING);
    let timeout = timeout.max(STARTING_MIN);
    let began = Instant::now();
    let mut announced = Vec::new();
    loop {
        let waited = began.elapsed();
        let (survivors, failures) = survey::survey(context)?;
        let recovery = advice::advise(survivors, failures);
        let may_respond = |silent: &&Silent| match silent.presence {
            Presence::Busy => waited < timeout,
            Presence::Absent | Presence::OtherProgram => waited < OPENING,
            Presence::Refusing => false,
        };
        let awaited: Vec<&Silent> = recovery.silent.iter().filter(may_respond).collect();
        if awaited.is_empty()
            || matches!(
                recovery.verdict,
                Verdict::Serves | Verdict::QuorumResponds | Verdict::DifferentClusters
            )
        {
            return Ok(recovery);
        }
        for silent in awaited {
            if silent.presence == Presence::Busy && !announced.contains(&silent.endpoint) {
                let seconds = timeout.as_secs();
                let label = silent.label();
                eprintln!("waiting up to {seconds} s for {label}, which may be starting");
                announced.push(silent.endpoint.clone());
            }
        }
        thread::sleep(PAUSE);
    }
}

/// Prints the state of each member, and what to do.
pub fn recover(context: &mut Context<'_>, arguments: &RecoverArgs) -> Result<(), CommandError> {
    if let Some(history) = arguments.keep {
        return histories::keep(context, history);
    }
    let recovery = compare(context)?;
    context.output.print_now(&recovery)?;
    // A table has no place for the reasons.
    if context.output.format == Format::Table {
        for silent in &recovery.silent {
            eprintln!("{}", silent.error);
        }
        recovery.waits().for_each(|wait| eprintln!("{wait}"));
        eprintln!("{}", recovery.summary);
        for warning in &recovery.warnings {
            eprintln!("Warning: {warning}");
        }
    }
    match recovery.verdict {
        Verdict::DifferentClusters | Verdict::NoSurvivor | Verdict::NotCompared => {
            Err(exit(exit_code::ERROR, ""))
        }
        Verdict::Serves | Verdict::QuorumResponds | Verdict::QuorumLost => Ok(()),
    }
}
