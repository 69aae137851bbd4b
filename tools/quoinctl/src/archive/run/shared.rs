//! What the threads of an archiver share.

use super::activity::Activity;
use super::recorder::Recorder;
use super::tasks::{Task, Tasks};
use crate::archive::chain::Chain;
use crate::archive::listing::Marker;
use crate::archive::parent::Parent;
use crate::archive::problems::FileId;
use crate::archive::proof::read_at;
use crate::archive::storage::Location;
use crate::archive::time::{Time, parse_period};
use crate::compression_flags::FileCompression;
use crate::error::CommandError;
use crate::remote::Connection;
use clap::Args;
use quoin_transport::sync::lock;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

/// How often a thread looks at what it waits for.
pub const POLL: Duration = Duration::from_millis(25);
/// How long an error is not logged again.
pub const QUIET: Duration = Duration::from_secs(60);

/// The arguments of `archive run`.
#[derive(Debug, Args)]
pub struct RunArgs {
    /// The archive: a directory, which is created if it is missing, or s3://BUCKET/PREFIX
    pub dir: PathBuf,
    /// The retention period, such as 7d: delete files not needed to restore it [default: delete
    /// nothing]
    #[arg(long, value_name = "DURATION", value_parser = parse_period)]
    pub keep: Option<Duration>,
    /// How often new changes are written to a file
    #[arg(long, value_name = "DURATION", value_parser = parse_period, default_value = "1s")]
    pub interval: Duration,
    /// How often all files are read, and the newest state is compared with the server's
    #[arg(long, value_name = "DURATION", value_parser = parse_period, default_value = "12h")]
    pub check_interval: Duration,
    /// Accept the history of a cluster that was restored from the newest state of this archive
    #[arg(long)]
    pub accept_restores: bool,
    /// Promise that no other archiver runs on this directory, so that it needs no file system with
    /// locks
    #[arg(long)]
    pub sole_archiver: bool,
    #[command(flatten)]
    pub compression: FileCompression,
}

/// Logs a line.
pub fn log_line(text: impl Display) {
    eprintln!("{} {text}", Time::now());
}

/// Tells threads to end.
#[derive(Clone, Default)]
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

/// Does work whose calls may rightly take long, and makes them fail if the server stops responding
/// to others.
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

/// A chain of a restored store.
pub struct Restore {
    pub chain: String,
    pub parent: Parent,
}

/// What lasts as long as the process.
pub struct Archiver<'a> {
    pub arguments: &'a RunArgs,
    pub dir: Location,
    pub started: Instant,
    /// Is set by a signal.
    pub stop: Flag,
    pub activity: Arc<Activity>,
    pub tasks: Tasks,
    /// The endpoint whose hash has differed from the archive's, until a session has begun to save its state.
    pub mismatched_server: Mutex<Option<String>>,
    /// The restored history on which a decision is due.
    pub restore: Mutex<Option<Restore>>,
    chain: Mutex<Option<String>>,
    logged: Mutex<Vec<(String, Instant)>>,
}

impl<'a> Archiver<'a> {
    /// Creates the state before the first session.
    pub fn new(arguments: &'a RunArgs, dir: &Location, stop: Flag) -> Archiver<'a> {
        Archiver {
            arguments,
            dir: dir.until(&Arc::default()).with_list_cache(),
            started: Instant::now(),
            stop,
            activity: Arc::default(),
            tasks: Tasks::new(arguments.interval),
            mismatched_server: Mutex::default(),
            restore: Mutex::default(),
            chain: Mutex::default(),
            logged: Mutex::default(),
        }
    }

    /// Returns the name of the chain of the last session.
    pub fn chain(&self) -> Option<String> {
        lock(&self.chain).clone()
    }

    /// Records the chain of a new session.
    pub fn set_chain(&self, chain: &Chain) {
        *lock(&self.chain) = Some(chain.name.clone());
    }

    /// Logs an error, but not the same one all the time.
    pub fn report(&self, text: impl Display) {
        let text = text.to_string().replace('\n', "; ");
        let mut logged = lock(&self.logged);
        logged.retain(|(_, at)| at.elapsed() < QUIET);
        // The names of temporary files differ at each attempt.
        let kind = text.split(" at path ").next().unwrap_or_default();
        if logged.iter().all(|(known, _)| known != kind) {
            log_line(&text);
            logged.push((kind.to_owned(), Instant::now()));
        }
    }

    /// Logs the failure of work that is tried again later.
    pub fn attempt(&self, consequence: &str, result: Result<(), CommandError>) {
        result.unwrap_or_else(|error| self.report(format_args!("{consequence}: {error}")));
    }

    /// Like [`Archiver::attempt`], for work whose lasting failure makes `status` fail.
    pub fn record(&self, task: Task, result: Result<(), CommandError>) {
        self.tasks.record(task, &result);
        self.attempt(task.consequence(), result);
    }

    /// Records damage in the archive, where `status` and the other threads find it.
    pub fn mark_damage(&self, file: &FileId, text: &str) -> Result<(), CommandError> {
        log_line(format_args!("damaged: {text}"));
        let marker = Marker::Damaged(file.number, file.extension);
        self.dir.join(&file.chain).join(&marker.name()).mark()?;
        self.activity.record_event();
        Ok(())
    }
}

/// The state of a session.
pub struct Shared<'a> {
    pub archiver: &'a Archiver<'a>,
    pub server: Connection,
    pub chain: Chain,
    /// From where the server's store was restored.
    pub parent: Option<Parent>,
    pub recorder: Mutex<Recorder>,
    /// After this time without a response, another member is tried.
    pub timeout: Duration,
    /// Whether a snapshot is being received, which delays responses and would be lost with the
    /// member.
    pub is_downloading: AtomicBool,
    /// Is set if the newest state needs a file that cannot be read.
    pub needs_snapshot: AtomicBool,
    /// Whether the session only saves the state of a dissenting server, and so ends with its snapshot.
    pub ends_with_snapshot: bool,
    /// Asks for a new choice of the server and the chain.
    pub outdated: Flag,
    pub ended: Flag,
}

impl Shared<'_> {
    /// Returns the archive, for work that ends with the session.
    pub fn dir(&self) -> Location {
        self.archiver.dir.until(&self.ended.0)
    }

    /// Locks the recorder.
    pub fn recorder(&self) -> MutexGuard<'_, Recorder> {
        self.recorder.lock().expect("no thread panics")
    }
}
