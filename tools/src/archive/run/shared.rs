//! What the threads of an archiver share.

use super::recorder::Recorder;
use crate::archive::chain::Chain;
use crate::archive::proof::read_at;
use crate::archive::time::{Time, parse_period};
use crate::remote::Connection;
use clap::Args;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

/// How often a thread looks at what it waits for.
pub const POLL: Duration = Duration::from_millis(25);

/// The arguments of `archive run`.
#[derive(Debug, Args)]
pub struct RunArgs {
    /// The folder of the archive; it is created if it is missing
    pub dir: PathBuf,
    /// Delete what is not needed to restore this long a past, such as 7d; without it, nothing is deleted
    #[arg(long, value_name = "DURATION", value_parser = parse_period)]
    pub keep: Option<Duration>,
    /// How often the new changes become a file
    #[arg(long, value_name = "DURATION", value_parser = parse_period, default_value = "1s")]
    pub interval: Duration,
}

/// Logs a line.
pub fn say(text: impl Display) {
    eprintln!("{} {text}", Time::now());
}

/// Tells threads to end.
#[derive(Default)]
pub struct Flag(pub Arc<AtomicBool>);

impl Flag {
    /// Sets the flag.
    pub fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    /// Returns whether the flag is set.
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Waits for the flag, at most for `limit`; returns whether it is set.
    pub fn wait(&self, limit: Duration) -> bool {
        let began = Instant::now();
        while !self.is_set()
            && let Some(left) = limit.checked_sub(began.elapsed())
        {
            thread::sleep(left.min(POLL));
        }
        self.is_set()
    }
}

/// Does work whose calls may rightly take long, and makes them fail if the server stops to answer others.
pub fn while_alive<T>(server: &Connection, work: impl FnOnce() -> T) -> T {
    let (working, done) = mpsc::channel::<()>();
    thread::scope(|scope| {
        scope.spawn(move || {
            while done.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
                if read_at(server, 0, server.remote.timeout).is_err() {
                    return server.close();
                }
            }
        });
        let _working = working;
        work()
    })
}

/// The state of a session.
pub struct Shared<'a> {
    pub arguments: &'a RunArgs,
    pub server: Connection,
    pub chain: Chain,
    pub recorder: Mutex<Recorder>,
    /// After this time without an answer, another member is tried.
    pub patience: Duration,
    /// Whether a snapshot is being received, which delays answers and would be lost with the member.
    pub is_downloading: AtomicBool,
    pub ended: Flag,
}

impl Shared<'_> {
    /// Locks the recorder.
    pub fn recorder(&self) -> MutexGuard<'_, Recorder> {
        self.recorder.lock().expect("no thread panics")
    }
}
