//! `archive run`: holds the archive's lock, and begins one session after the other.
//!
//! A `session` lasts as long as its connection and its disk work. `resume` decides which server it reads and
//! which chain it writes, with the help of `continuity`, and the `lookout` notices when that should change.
//! Its watch, its `observer`, its `snapshots` and its `checks` each have a thread, and share a `recorder`.
//! `retention` and `merge` run beside the sessions, so that they can free a disk that is full.

mod checks;
mod continuity;
mod lookout;
mod merge;
mod observer;
mod recorder;
mod resume;
mod retention;
mod session;
mod shared;
mod snapshots;

pub use shared::RunArgs;

use self::resume::Resumer;
use self::retention::Retention;
use self::session::End;
use self::shared::{Archiver, Flag, QUIET};
use super::place::{Lock, Place};
use crate::context::Context;
use crate::error::{CommandError, exit_code, failed, refusal};
use crate::signals::catch_signals;
use std::thread;
use std::time::{Duration, Instant};

/// The pause before the next session. It doubles while sessions fail at once.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Archives until a signal arrives. Succeeds only if all earlier writes are saved then, or if that is
/// another archiver's task.
pub fn run(context: &Context<'_>, arguments: &RunArgs) -> Result<(), CommandError> {
    let dir = Place::open(&arguments.dir)?;
    // Later, a missing folder means a missing disk, whose place must not be filled.
    dir.create_dir(true)?;
    let stop = Flag(catch_signals().map_err(|error| failed(format_args!("signals: {error}")))?);
    let archiver = &Archiver::new(arguments, &dir, stop);
    let mut lock = Lock::new(&dir, arguments.interval);
    let mut resumer = Resumer::new(context, archiver)?;
    loop {
        // A signal during a failure allows one more attempt, for the last changes.
        let is_last = archiver.stop.is_set();
        let error = match lock.hold() {
            Ok(true) => match with_lock(archiver, &mut lock, &mut resumer) {
                Ok(()) => return Ok(()),
                Err(error) if archiver.stop.is_set() => return Err(unsaved(error)),
                Err(error) => error,
            },
            Ok(false) if is_last && lock.has_live_holder() => return Ok(()),
            Ok(false) => refusal("another archiver writes this archive"),
            Err(error) if is_last => return Err(unsaved(error)),
            Err(error) => error,
        };
        if is_mistake(archiver, &error) {
            return Err(error);
        }
        archiver.report(format_args!("waiting: {error}"));
        thread::sleep(lock.pause().min(PAUSE_MAX));
    }
}

fn unsaved(error: CommandError) -> CommandError {
    refusal(format_args!("the newest writes may not be saved: {error}"))
}

/// A wrong command line should not look like a working archiver.
fn is_mistake(archiver: &Archiver<'_>, error: &CommandError) -> bool {
    archiver.chain().is_none()
        && (error.auth_error().is_some() || error.exit_code() == exit_code::BAD_ARGUMENTS)
}

/// Archives until a signal arrives or the lock is lost.
fn with_lock(
    archiver: &Archiver<'_>,
    lock: &mut Lock,
    resumer: &mut Resumer<'_, '_>,
) -> Result<(), CommandError> {
    let released = Flag::default();
    thread::scope(|scope| {
        scope.spawn(|| {
            while !released.wait(lock.pause()) && lock.hold().unwrap_or(false) {}
            released.set();
        });
        archiver.attempt(
            "unfinished files were not deleted",
            retention::remove_parts(&archiver.dir),
        );
        scope.spawn(|| maintain(archiver, &released));
        let ended = sessions(archiver, resumer, &released);
        released.set();
        ended
    })
}

/// Deletes and merges old files from time to time.
fn maintain(archiver: &Archiver<'_>, released: &Flag) {
    let dir = archiver.dir.until(&released.0);
    let RunArgs { interval, keep, .. } = *archiver.arguments;
    let (mut retention, mut merged) = (keep.map(Retention::new), Instant::now());
    loop {
        let expired = retention.as_mut().map_or(Ok(()), |it| {
            it.expire_if_due(&dir, archiver.chain().as_deref())
        });
        let is_due = merged.elapsed() >= interval.saturating_mul(merge::SMALL_PACK as u32);
        let packed = if is_due { merge::merge(&dir) } else { Ok(()) };
        merged = if is_due { Instant::now() } else { merged };
        if released.wait(interval) {
            return;
        }
        archiver.attempt("old files were not deleted", expired);
        archiver.attempt("old segments were not merged", packed);
    }
}

fn sessions(
    archiver: &Archiver<'_>,
    resumer: &mut Resumer<'_, '_>,
    released: &Flag,
) -> Result<(), CommandError> {
    let mut pause = PAUSE_MIN;
    while !released.is_set() {
        let (began, is_last) = (Instant::now(), archiver.stop.is_set());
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
    Err(refusal("the lock of the archive is lost"))
}
