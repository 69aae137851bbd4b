//! `lock` and `elect`. They compete with etcd's clients for the lock or election of the same name.

mod group;
mod job;
mod terminal;
pub mod watchdog;

use self::job::Job;
use super::kv::parse_ttl;
use crate::context::Context;
use crate::credentials::child;
use crate::error::{CommandError, bad_arguments, exit, exit_code};
use crate::go_text::{parse_duration, parse_integer};
use clap::Args;
use quoin_client::ClientResponse;
use quoin_client::recipes::{BlockingRecipes, Election, Lock, LockGuard};
use quoin_protocol::api::{OwnedKeyValue, RangeResponse};
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;
use std::time::Duration;
use tokio::select;
use tokio::signal::unix::{SignalKind, signal};

/// The default time to live of a session: the seconds after which a dead candidate is replaced.
const SESSION_TTL: i64 = 60;

#[derive(Debug, Args)]
pub struct LockArgs {
    /// The name of the lock
    name: OsString,
    /// A command to run while the lock is held; without one, the lock is held until quoinctl is
    /// stopped
    command: Vec<OsString>,
    /// The time until a dead holder's lock is released: seconds, or a duration such as 1m
    #[arg(long, value_name = "DURATION", value_parser = parse_session_ttl, default_value_t = 10)]
    ttl: i64,
    /// If the lock is lost, the command's process group gets SIGTERM at once, and SIGKILL after this
    /// time
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "5s")]
    #[arg(requires = "command")]
    kill_after: Duration,
}

/// Reads the time to live of a lock. As in etcdctl, 0 and less mean the default of a session.
fn parse_session_ttl(text: &str) -> Result<i64, String> {
    let seconds = parse_integer(text).or_else(|_| parse_ttl(text))?;
    Ok(if seconds > 0 { seconds } else { SESSION_TTL })
}

/// Waits until a signal asks quoinctl to stop.
async fn stopped() -> io::Result<()> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    Ok(())
}

/// Waits for `work`. If quoinctl is stopped first, `work` is dropped, which gives up the place in
/// the queue.
fn wait_unless_stopped<T, E: Into<CommandError>>(
    recipes: &BlockingRecipes,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, CommandError> {
    recipes.wait(async {
        select! {
            result = work => result.map_err(Into::into),
            _ = stopped() => Err(exit(exit_code::ERROR, "context canceled")),
        }
    })
}

pub fn lock(context: &mut Context<'_>, arguments: &LockArgs) -> Result<(), CommandError> {
    let recipes = context.recipes()?;
    let lock = Lock::new(recipes.client(), arguments.name.as_bytes(), arguments.ttl);
    let guard = wait_unless_stopped(&recipes, lock.acquire())?;
    if let [program, rest @ ..] = &arguments.command[..] {
        return run_locked(
            &recipes,
            guard,
            child(program).args(rest),
            arguments.kill_after,
        );
    }
    print_key(context, guard.key(), "lock lost on init")?;
    let lost = recipes.wait(async {
        select! {
            lost = guard.lost() => Some(lost),
            _ = stopped() => None,
        }
    });
    match lost {
        None => Ok(recipes.wait(guard.release())?),
        Some(lost) => Err(exit(
            exit_code::ERROR,
            format_args!("session expired: {lost}"),
        )),
    }
}

/// Runs a command and releases the lock; the exit code is that of the command, unless the lock is lost.
fn run_locked(
    recipes: &BlockingRecipes,
    guard: LockGuard,
    command: &mut Command,
    kill_after: Duration,
) -> Result<(), CommandError> {
    let key = std::ffi::OsStr::from_bytes(guard.key());
    command
        .env("ETCD_LOCK_KEY", key)
        .env("ETCD_LOCK_REV", guard.fence().to_string());
    let ended = recipes.wait(async { Job::start(command, kill_after, &guard)?.wait().await });
    // After an error, dropping the guard releases what is left of the lock.
    let status = ended?;
    recipes.wait(guard.release())?;
    match status.code() {
        Some(0) => Ok(()),
        Some(code) => Err(exit(code as u8, status)),
        // Shells report a signal in the same way.
        None => Err(exit(128 + status.signal().unwrap_or(0) as u8, status)),
    }
}

/// Prints the pair that represents the lock or the leadership.
fn print_key(context: &mut Context<'_>, key: &[u8], missing: &str) -> Result<(), CommandError> {
    let pair = context.client().get(key)?;
    match pair.body {
        None => Err(exit(exit_code::ERROR, missing)),
        Some(kv) => context.output.print_now(&ClientResponse {
            header: pair.header,
            body: single(kv),
        }),
    }
}

/// Returns a range response with one pair.
fn single(kv: OwnedKeyValue) -> RangeResponse {
    RangeResponse {
        kvs: vec![kv],
        more: false,
        count: 1,
    }
}

#[derive(Debug, Args)]
pub struct ElectArgs {
    /// The name of the election
    name: OsString,
    /// The value that observers receive, for example the leader's address
    #[arg(conflicts_with = "listen")]
    proposal: Option<OsString>,
    /// Print each leader instead of campaigning
    #[arg(long, short)]
    listen: bool,
}

pub fn elect(context: &mut Context<'_>, arguments: &ElectArgs) -> Result<(), CommandError> {
    let recipes = context.recipes()?;
    let election = Election::new(recipes.client(), arguments.name.as_bytes(), SESSION_TTL);
    match &arguments.proposal {
        Some(proposal) => campaign(context, &recipes, &election, proposal.as_bytes()),
        None if arguments.listen => observe(context, &recipes, &election),
        None => Err(bad_arguments("no proposal argument but -l not set")),
    }
}

fn campaign(
    context: &mut Context<'_>,
    recipes: &BlockingRecipes,
    election: &Election,
    proposal: &[u8],
) -> Result<(), CommandError> {
    let leadership = wait_unless_stopped(recipes, election.campaign(proposal))?;
    print_key(context, leadership.key(), "leadership lost on init")?;
    let lost = recipes.wait(async {
        select! {
            lost = leadership.lost() => Some(lost),
            _ = stopped() => None,
        }
    });
    match lost {
        None => Ok(recipes.wait(leadership.resign())?),
        Some(lost) => {
            let message = format!("elect: session expired: {lost}");
            Err(exit(exit_code::ERROR, message))
        }
    }
}

fn observe(
    context: &mut Context<'_>,
    recipes: &BlockingRecipes,
    election: &Election,
) -> Result<(), CommandError> {
    let mut header = context.client().ping()?;
    let mut observer = wait_unless_stopped(recipes, election.observe())?;
    loop {
        let next = recipes.wait(async {
            select! {
                leader = observer.next() => Some(leader),
                _ = stopped() => None,
            }
        });
        let Some(leader) = next else { return Ok(()) };
        if let Some(leader) = leader? {
            header.revision = leader.mod_revision;
            context.output.print_now(&ClientResponse {
                header,
                body: single((*leader).clone()),
            })?;
        }
    }
}
