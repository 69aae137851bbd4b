//! A filled server with its backup: runs commands beside it, and compares their results with its store.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::figure::{Figure, Sample};
use crate::launch::{Launch, Mode};
use crate::load::DataSet;
use crate::quoinctl::{self, Finished, Process};
use crate::servers::{Server, remove};
use crate::setup::Setup;
use crate::tools::load_tool::output;
use quoin_bench::content::Content;
use quoin_bench::gateway;
use quoin_bench::options::{Options, Target};

/// The prefix of all keys, which are numbers with leading zeros. No value begins with it.
pub const PREFIX: &str = "000000000000";

/// The flag without which a long read fails after five seconds.
pub const TIMEOUT: &str = "--command-timeout=10m";

/// The pause between two requests that wait for a server.
pub const PAUSE: Duration = Duration::from_millis(2);

/// The longest wait for a server.
pub const WAIT_LIMIT: Duration = Duration::from_secs(1800);

/// The contents of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Store {
    /// Its word in the names of rows.
    pub name: &'static str,
    pub data: DataSet,
    pub content: Content,
}

/// A server that has a store, which no measurement may change.
pub struct Source {
    /// The settings of its side.
    pub setup: Setup,
    pub store: Store,
    pub server: Server,
    /// A backup in the server's own format.
    pub backup: PathBuf,
    /// The directory for the files of a measurement.
    pub scratch: PathBuf,
    /// The first key and its value.
    first_pair: String,
}

impl Store {
    /// Writes all keys in ascending order, in transactions, on any kind of server.
    pub fn fill(self, server: &Server) -> Result<(), String> {
        quoin_bench::sustained::fill(&Options {
            content: self.content,
            ..server.puts(self.data, 1, 32)
        })
    }
}

impl Source {
    /// Starts a server in `directory`, fills it, and saves its backup.
    pub fn start(
        setup: &Setup,
        target: Target,
        store: Store,
        directory: &Path,
        scratch: &Path,
    ) -> Result<Source, String> {
        let server = serve(launch(setup, target, directory)?)?;
        store.fill(&server)?;
        expect_keys(&server, store.data.keys)?;
        if target == Target::Quoin {
            // Otherwise the last checkpoint would fall into a measurement.
            server.defragment()?;
        }
        let backup = directory.join("backup");
        let mut save = quoinctl::client(setup, target, &server)?;
        output(save.args(["snapshot", "save"]).arg(&backup))?;
        server.settle()?;
        Ok(Source {
            setup: setup.clone(),
            store,
            first_pair: first_pair(setup, &server)?,
            server,
            backup,
            scratch: scratch.to_owned(),
        })
    }

    /// Reads the store and the backup into memory. Some kernels evict them while other sides have their turns.
    pub fn warm_up(&self) -> Result<(), String> {
        self.server.mapped_files()?.read()?;
        let read = File::open(&self.backup).and_then(|mut it| io::copy(&mut it, &mut io::sink()));
        read.map(drop)
            .map_err(|error| describe(&self.backup, error))
    }

    pub fn target(&self) -> Target {
        self.server.target()
    }

    /// Returns a command of this side's client, whose endpoint is the server.
    pub fn client(&self) -> Result<Command, String> {
        quoinctl::client(&self.setup, self.target(), &self.server)
    }

    /// Returns a command of the program that works on the files of a target.
    pub fn utility(&self, target: Target) -> Result<Command, String> {
        self.setup.programs.utility(target).map(Command::new)
    }

    /// Returns how to start another server, in a new directory with this name.
    pub fn launch(&self, target: Target, name: &str) -> Result<Launch, String> {
        launch(&self.setup, target, &self.scratch.join(name))
    }

    /// Starts another server of this side, without keys.
    pub fn empty_server(&self) -> Result<Server, String> {
        serve(self.launch(self.target(), "empty")?)
    }

    /// Starts another server of this side, on the restored backup.
    pub fn restored_server(&self) -> Result<Server, String> {
        let launch = self.launch(self.target(), "restored")?;
        output(&mut self.restore(self.target(), &self.backup, &launch)?)?;
        serve(launch)
    }

    /// Returns the command with which the utility of `tool` creates a server's data directory from a backup.
    pub fn restore(&self, tool: Target, backup: &Path, launch: &Launch) -> Result<Command, String> {
        let mut command = self.utility(tool)?;
        command.args(["snapshot", "restore"]).arg(backup);
        command.arg("--data-dir").arg(launch.data_directory());
        // A single quoin starts without these flags.
        if launch.target == Target::Etcd {
            command.args(launch.cluster_flags());
        }
        Ok(command)
    }

    /// Writes what earlier steps have left in the page cache, so that no later sync has to.
    pub fn sync(&self) -> Result<(), String> {
        let synced = File::open(&self.scratch).and_then(|it| Ok(rustix::fs::syncfs(it)?));
        synced.map_err(|error| describe(&self.scratch, error))
    }

    /// Starts a command whose time is measured.
    pub fn spawn(&self, command: &mut Command) -> Result<Process, String> {
        self.sync()?;
        Process::spawn(command.env("TMPDIR", &self.scratch))
    }

    /// Waits for the end of a measured command.
    pub fn finish(&self, process: Process) -> Result<Finished, String> {
        let finished = process.finish()?;
        self.record_memory(finished.memory);
        Ok(finished)
    }

    /// Measures a command with little output.
    pub fn run(&self, command: &mut Command) -> Result<Finished, String> {
        self.finish(self.spawn(command.stdout(Stdio::piped()))?)
    }

    /// Counts the memory of a command as that of quoin, unless this side is etcd.
    pub fn record_memory(&self, bytes: f64) {
        if self.target() == Target::Quoin {
            let peak = &self.setup.peak_memory;
            peak.fetch_max(bytes as u64, Ordering::Relaxed);
        }
    }

    /// Fails unless another server has as many keys as this one, and the same first pair.
    pub fn expect_copy(&self, copy: &Server) -> Result<(), String> {
        expect_keys(copy, self.store.data.keys)?;
        if first_pair(&self.setup, copy)? != self.first_pair {
            return Err("the first key or its value differs from the original".into());
        }
        Ok(())
    }

    /// Fails unless the utility of `format` finds all keys in a backup.
    pub fn expect_backup(&self, format: Target, backup: &Path) -> Result<(), String> {
        self.expect_status(&output(&mut self.status(format, backup)?)?)
    }

    /// Returns the command that reads a whole backup, and prints its status as JSON.
    pub fn status(&self, format: Target, backup: &Path) -> Result<Command, String> {
        let mut command = self.utility(format)?;
        command
            .args(["snapshot", "status", "-w", "json"])
            .arg(backup);
        Ok(command)
    }

    /// Fails unless the output of [`Source::status`] counts all keys.
    pub fn expect_status(&self, text: &str) -> Result<(), String> {
        let status: Value = serde_json::from_str(text).unwrap_or_default();
        let keys = self.store.data.keys;
        if status["totalKey"] != keys {
            return Err(format!("the backup does not have {keys} keys: {text}"));
        }
        Ok(())
    }
}

fn launch(setup: &Setup, target: Target, directory: &Path) -> Result<Launch, String> {
    remove(directory)?;
    fs::create_dir_all(directory).map_err(|error| describe(directory, error))?;
    let (program, memory) = (setup.programs.server(target)?, &setup.peak_memory);
    let mut launch = Launch::members(target, program, directory, Mode::Usual, 1, memory).remove(0);
    launch.settles_briefly = setup.is_brief;
    Ok(launch)
}

/// Starts a server, and waits for its first get. Unlike [`Server::start`], this writes no key.
pub fn serve(launch: Launch) -> Result<Server, String> {
    let mut server = Server::spawn(launch)?;
    server.retry(PAUSE, Instant::now() + WAIT_LIMIT, Server::read)?;
    Ok(server)
}

/// Returns a request of the gateway for all keys.
pub fn all_keys() -> Value {
    json!({"key": "AA==", "range_end": "AA=="})
}

/// Fails unless the server has that many keys.
pub fn expect_keys(server: &Server, keys: u64) -> Result<(), String> {
    let mut request = all_keys();
    request["count_only"] = true.into();
    // The gateway omits zeros.
    let count = gateway::integer(&server.call("kv/range", &request)?["count"]).unwrap_or(0);
    if count != keys {
        return Err(format!("the store has {count} keys, not {keys}"));
    }
    Ok(())
}

fn first_pair(setup: &Setup, server: &Server) -> Result<String, String> {
    let mut get = quoinctl::client(setup, server.target(), server)?;
    output(get.args(["get", PREFIX, "--prefix", "--limit=1", TIMEOUT]))
}

/// Fails unless a command has printed this text.
pub fn expect_output(finished: &Finished, expected: &str) -> Result<(), String> {
    if !finished.stdout.contains(expected) {
        let printed = &finished.stdout;
        return Err(format!("the output lacks {expected:?}: {printed}"));
    }
    Ok(())
}

/// Returns the sample of a measurement that `load` describes.
pub fn timed(load: &str, seconds: f64) -> Sample {
    Sample::of(load).with(Figure::Seconds, seconds)
}

pub fn describe(path: &Path, error: io::Error) -> String {
    format!("{}: {error}", path.display())
}
