//! `archive run`: holds the folder's lock, and begins one session after the other.
//!
//! A `session` lasts as long as its connection and its disk work. `resume` decides which chain it
//! writes. Its watch, its `observer` and its `snapshots` each have a thread, and share a `recorder`.
//! `retention` runs beside the sessions, so that it can free a disk that is full.

mod observer;
mod recorder;
mod resume;
mod retention;
mod session;
mod shared;
mod snapshots;

pub use shared::RunArgs;

use self::shared::{Flag, say};
use super::segment::file_error;
use crate::context::Context;
use crate::data::part_file::sync_name;
use crate::error::{CommandError, exit_code, failed};
use crate::signals::catch_signals;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use std::fs::{DirBuilder, File};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

/// The pause before the next session. It doubles while sessions fail at once.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How long an error is not logged again.
const QUIET: Duration = Duration::from_secs(60);

/// The right to write an archive.
struct Lock {
    file: File,
    path: PathBuf,
}

impl Lock {
    /// Returns `None` if another archiver has the lock.
    fn take(dir: &Path) -> Result<Option<Lock>, CommandError> {
        let path = dir.join("lock");
        let file = File::options()
            .append(true)
            .create(true)
            .mode(0o600)
            .open(&path);
        let file = file.map_err(|error| {
            file_error(
                dir,
                format_args!("{error}; the folder must exist and be writable"),
            )
        })?;
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Err(Errno::WOULDBLOCK) => Ok(None),
            // Without locks, two archivers take turns, because neither replaces a file.
            _ => Ok(Some(Lock { file, path })),
        }
    }

    /// Returns whether the path still leads to the locked file, and not to another disk.
    fn is_held(&self) -> bool {
        let [held, named] = [self.file.metadata(), self.path.metadata()]
            .map(|file| file.map(|it| (it.dev(), it.ino())).ok());
        held.is_some() && held == named
    }
}

/// Logs errors, but not the same ones all the time.
#[derive(Default)]
struct Log(Vec<(String, Instant)>);

impl Log {
    fn report(&mut self, text: String) {
        self.0.retain(|(_, at)| at.elapsed() < QUIET);
        // The names of temporary files differ at each attempt.
        let kind = text.split(" at path ").next().unwrap_or_default();
        if self.0.iter().all(|(known, _)| known != kind) {
            say(&text);
            self.0.push((kind.to_owned(), Instant::now()));
        }
    }
}

/// Archives until a signal arrives.
pub fn run(context: &Context<'_>, arguments: &RunArgs) -> Result<(), CommandError> {
    let dir = &arguments.dir;
    // Later, a missing folder means a missing disk, whose place must not be filled.
    if !dir.is_dir() {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
        created
            .and_then(|()| sync_name(dir))
            .map_err(|error| file_error(dir, error))?;
    }
    let stop = Flag(catch_signals().map_err(|error| failed(format_args!("signals: {error}")))?);
    let mut archiver = Archiver {
        context,
        arguments,
        stop,
        log: Log::default(),
        has_archived: false,
    };
    loop {
        match Lock::take(dir) {
            Ok(Some(lock)) => {
                let released = Flag::default();
                thread::scope(|scope| {
                    scope.spawn(|| retention::run(arguments, &released));
                    let ended = archiver.sessions(&lock);
                    released.set();
                    ended
                })?;
            }
            Ok(None) => archiver
                .log
                .report("another archiver writes this folder; waiting for it to end".to_owned()),
            Err(error) => archiver.log.report(format!("waiting: {error}")),
        }
        if archiver.stop.wait(PAUSE_MAX / 4) {
            return Ok(());
        }
    }
}

struct Archiver<'a, 'o> {
    context: &'a Context<'o>,
    arguments: &'a RunArgs,
    stop: Flag,
    log: Log,
    has_archived: bool,
}

impl Archiver<'_, '_> {
    /// Tries the endpoints in turn, until a signal arrives or the lock is lost.
    fn sessions(&mut self, lock: &Lock) -> Result<(), CommandError> {
        let (mut pause, mut gap) = (PAUSE_MIN, None);
        for endpoint in self.context.endpoints.iter().cycle() {
            // A signal between two sessions allows one more, for the last changes.
            let (began, is_last) = (Instant::now(), self.stop.is_set());
            let begun = resume::begin(self.context, endpoint, self.arguments, &mut gap);
            self.has_archived |= begun.is_ok();
            let connected = Instant::now();
            match begun.and_then(|(shared, observer)| session::run(&shared, observer, &self.stop)) {
                Ok(None) => break,
                Ok(found) => gap = found,
                // A wrong command line should not look like a working archiver.
                Err(error)
                    if !self.has_archived
                        && (error.auth_error().is_some()
                            || error.exit_code() == exit_code::BAD_ARGUMENTS) =>
                {
                    return Err(error);
                }
                Err(error) => {
                    // To begin a session costs the server work, which a full disk must not repeat all the time.
                    if matches!(error, CommandError::Failed(_)) {
                        self.stop.wait(((connected - began) * 4).min(QUIET));
                    }
                    self.log.report(format!(
                        "trying again: {}",
                        error.to_string().replace('\n', "; ")
                    ));
                }
            }
            pause = if connected.elapsed() > PAUSE_MAX {
                PAUSE_MIN
            } else {
                PAUSE_MAX.min(pause * 2)
            };
            self.stop.wait(pause);
            if is_last || !lock.is_held() {
                break;
            }
        }
        Ok(())
    }
}
