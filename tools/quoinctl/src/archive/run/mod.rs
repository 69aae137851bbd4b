//! `archive run`: holds the archive's lock, and begins one session after the other.
//!
//! A `session` lasts as long as its connection and its disk work. `resume` decides which server it
//! reads and which chain it writes, with the help of `continuity`, and the `history_monitor`
//! notices when that should change. Its watch, its `observer`, its `snapshots` and its `checks`
//! each have a thread, and share a `recorder`. The `maintenance` runs `retention` and `merge`
//! beside the sessions, so that they can free a disk that is full. After a snapshot, `restores` may
//! accept a new history. All of them follow the `activity`, and report their results to `tasks`.

mod activity;
mod checks;
mod continuity;
mod history_monitor;
mod maintenance;
mod merge;
mod observer;
mod recorder;
mod restores;
mod resume;
mod retention;
mod session;
mod shared;
mod snapshots;
mod tasks;

pub use shared::RunArgs;

use self::resume::Resumer;
use self::session::{End, STOP_TIMEOUT};
use self::shared::{Archiver, Flag, QUIET, log_line};
use super::storage::{Holder, Location, Lock};
use crate::context::Context;
use crate::error::{CommandError, exit_code, failed, refusal};
use crate::signals::catch_signals;
use quoin_protocol::api::AuthError;
use std::thread;
use std::time::{Duration, Instant};

/// The pause before the next session. It doubles while sessions fail at once.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// After a signal, the archiver waits this long for a lease whose holder may have ended.
const LEASE_TIMEOUT: Duration = Duration::from_secs(20);
/// After a signal and [`STOP_TIMEOUT`], calls that are under way get this much more time.
const LAST_CALLS: Duration = Duration::from_secs(5);

/// Archives until a signal arrives. Succeeds only if all earlier writes are saved then, or if that is
/// another archiver's task.
pub fn run(context: &Context<'_>, arguments: &RunArgs) -> Result<(), CommandError> {
    let dir = Location::open(&arguments.dir)?;
    // Later, a missing directory means a missing disk, so it must not be created again.
    dir.create_dir(true)?;
    let stop = Flag(catch_signals().map_err(|error| failed(format_args!("signals: {error}")))?);
    end_soon_after(stop.clone());
    let archiver = &Archiver::new(arguments, &dir, stop);
    let mut lock = Lock::new(&dir, arguments.interval, arguments.sole_archiver)?;
    let mut resumer = Resumer::new(context, archiver)?;
    loop {
        // A signal during a failure allows one more attempt, for the last changes.
        let is_last = archiver.stop.is_set();
        if is_last {
            lock.poll_again();
        }
        let error = match lock.hold(false) {
            Ok(Holder::ThisProcess) => match with_lock(archiver, &mut lock, &mut resumer) {
                Ok(()) => return Ok(()),
                Err(error) if archiver.stop.is_set() => return Err(unsaved(error)),
                Err(error) => error,
            },
            Ok(Holder::Running) if is_last => return Ok(()),
            Ok(Holder::Unknown(left)) if is_last && left > LEASE_TIMEOUT => {
                let why = "another archiver holds the lock, but may no longer be running";
                return Err(unsaved(refusal(why)));
            }
            Ok(_) => refusal("another archiver is writing to this archive"),
            Err(error) if is_last => return Err(unsaved(error)),
            Err(error) => error,
        };
        if is_mistake(archiver, &error) {
            return Err(error);
        }
        archiver.report(format_args!("waiting: {error}"));
        thread::sleep(Lock::PAUSE);
    }
}

/// Ends the process soon after a signal, even if a call to a bucket or a disk never returns.
fn end_soon_after(signal: Flag) {
    thread::spawn(move || {
        signal.wait(Duration::MAX);
        thread::sleep(STOP_TIMEOUT + LAST_CALLS);
        let error = unsaved(refusal("the archive does not respond"));
        error.report();
        std::process::exit(error.exit_code().into());
    });
}

fn unsaved(error: CommandError) -> CommandError {
    refusal(format_args!("the newest writes may not be saved: {error}"))
}

/// A wrong command line should not look like a working archiver.
fn is_mistake(archiver: &Archiver<'_>, error: &CommandError) -> bool {
    let is_denied = error
        .auth_error()
        .is_some_and(|it| it != AuthError::SetupRequired);
    archiver.chain().is_none() && (is_denied || error.exit_code() == exit_code::BAD_ARGUMENTS)
}

/// Archives until a signal arrives or the lock is lost.
fn with_lock(
    archiver: &Archiver<'_>,
    lock: &mut Lock,
    resumer: &mut Resumer<'_, '_>,
) -> Result<(), CommandError> {
    for warning in lock.take_warnings() {
        log_line(format_args!("warning: {warning}"));
    }
    // Another archiver may have had the lock.
    archiver.dir.invalidate_lists();
    let released = Flag::default();
    thread::scope(|scope| {
        scope.spawn(|| {
            let mut keeps = || {
                let holder = lock.hold(archiver.activity.is_idle());
                matches!(holder, Ok(Holder::ThisProcess))
            };
            while !released.wait(Lock::PAUSE) && keeps() {}
            released.set();
        });
        archiver.attempt(
            "unfinished files were not deleted",
            retention::remove_parts(&archiver.dir),
        );
        scope.spawn(|| maintenance::run(archiver, &released));
        let ended = sessions(archiver, resumer, &released);
        released.set();
        ended
    })
}

fn sessions(
    archiver: &Archiver<'_>,
    resumer: &mut Resumer<'_, '_>,
    released: &Flag,
) -> Result<(), CommandError> {
    let mut pause = PAUSE_MIN;
    while !released.is_set() {
        let began = Instant::now();
        let is_last = archiver.stop.is_set();
        let begun = resumer.begin();
        let connected = Instant::now();
        match begun.and_then(|(shared, observer)| session::run(&shared, observer, released)) {
            Ok(End::Saved) => return Ok(()),
            Ok(End::Late) => return Err(refusal("the archiver has not caught up in time")),
            Ok(End::Gap(why)) if is_last => return Err(refusal(why)),
            Ok(End::Gap(why)) => resumer.end_chain(why),
            Ok(End::Outdated) => {}
            Err(error) if is_last || is_mistake(archiver, &error) => return Err(error),
            Err(error) => {
                // To begin a session costs the server work, which a full disk must not repeat all the time.
                if matches!(error, CommandError::Failed(_)) {
                    archiver.stop.wait(((connected - began) * 4).min(QUIET));
                }
                archiver.report(format_args!("trying again: {error}"));
            }
        }
        pause = if connected.elapsed() > PAUSE_MAX {
            PAUSE_MIN
        } else {
            PAUSE_MAX.min(pause * 2)
        };
        archiver.stop.wait(pause);
    }
    Err(refusal("the archive lock was lost"))
}
