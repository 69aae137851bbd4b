//! Runs `quoinctl` or another tool, and measures its time and memory.

use std::io::{self, BufRead, BufReader, read_to_string};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use super::servers::{Server, sample_memory};
use super::setup::Setup;
use quoin_bench::memory::anonymous_bytes;
use quoin_bench::options::Target;

/// A running command; killed when this is dropped. Its messages go to our standard error.
pub struct Process {
    child: Child,
    /// The command line, for errors.
    line: String,
    /// Its output, if that is piped.
    stdout: Option<BufReader<ChildStdout>>,
    began: Instant,
    peak_memory: Arc<AtomicU64>,
}

/// The result of a command that has succeeded.
pub struct Finished {
    pub stdout: String,
    pub seconds: f64,
    /// The largest anonymous memory in bytes.
    pub memory: f64,
}

/// Returns a command of `quoinctl` whose endpoint is `server`.
pub fn command(setup: &Setup, server: &Server) -> Result<Command, String> {
    client(setup, Target::Quoin, server)
}

/// Like [`command`], but with the command line of `tool`.
pub fn client(setup: &Setup, tool: Target, server: &Server) -> Result<Command, String> {
    let mut command = Command::new(setup.programs.client(tool)?);
    command.arg(format!("--endpoints={}", server.address()));
    Ok(command)
}

/// Runs a command to its end.
pub fn measure(command: &mut Command) -> Result<Finished, String> {
    Process::spawn(command.stdout(Stdio::piped()))?.finish()
}

fn describe(line: &str, error: io::Error) -> String {
    format!("{line}: {error}")
}

impl Process {
    /// Starts a command, and samples its memory until it ends.
    pub fn spawn(command: &mut Command) -> Result<Process, String> {
        let line = format!("{command:?}");
        let began = Instant::now();
        let spawned = command.stdin(Stdio::null()).spawn();
        let mut child = spawned.map_err(|error| describe(&line, error))?;
        let peak_memory = Arc::new(AtomicU64::new(0));
        let id = child.id();
        let peak = peak_memory.clone();
        std::thread::spawn(move || sample_memory(id, &peak));
        Ok(Process {
            stdout: child.stdout.take().map(BufReader::new),
            child,
            line,
            began,
            peak_memory,
        })
    }

    /// Reads the piped output up to a line that contains `text`.
    pub fn read_until(&mut self, text: &str) -> Result<(), String> {
        for line in self.stdout.as_mut().expect("stdout is piped").lines() {
            if line
                .map_err(|error| describe(&self.line, error))?
                .contains(text)
            {
                return Ok(());
            }
        }
        Err(format!("{} has ended without '{text}'", self.line))
    }

    /// Reads the rest of the output if that is piped, and waits for the end; fails unless the command succeeds.
    pub fn finish(mut self) -> Result<Finished, String> {
        let stdout = self.stdout.take().map(read_to_string).transpose();
        let stdout = stdout.map_err(|error| describe(&self.line, error))?;
        let status = self.child.wait();
        let status = status.map_err(|error| describe(&self.line, error))?;
        if !status.success() {
            return Err(format!("{} failed ({status})", self.line));
        }
        Ok(Finished {
            stdout: stdout.unwrap_or_default(),
            seconds: self.seconds(),
            memory: self.peak_memory(),
        })
    }

    /// Returns the time since its start.
    pub fn seconds(&self) -> f64 {
        self.began.elapsed().as_secs_f64()
    }

    /// Returns the largest anonymous memory so far, in bytes.
    pub fn peak_memory(&self) -> f64 {
        self.peak_memory.load(Ordering::Relaxed) as f64
    }

    /// Whether the process has ended.
    pub fn has_ended(&self) -> bool {
        // A zombie reports no memory. Unlike `try_wait`, this lets threads share the process.
        anonymous_bytes(self.child.id()).is_err()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may already have ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
