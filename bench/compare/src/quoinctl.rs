//! Runs `quoinctl`, and measures its time and memory.

use std::io::read_to_string;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use super::servers::{Server, sample_memory};
use super::setup::Setup;
use quoin_bench::memory::anonymous_bytes;

/// A running `quoinctl`; killed when this is dropped. Its messages go to our standard error.
pub struct Process {
    child: Child,
    peak_memory: Arc<AtomicU64>,
}

/// The result of a command that has succeeded.
pub struct Finished {
    pub stdout: String,
    pub seconds: f64,
    /// The largest anonymous memory in bytes.
    pub memory: f64,
}

/// Returns a command whose endpoint is `server`.
pub fn command(setup: &Setup, server: &Server) -> Result<Command, String> {
    let program = setup.programs.quoinctl.as_ref();
    let mut command = Command::new(program.ok_or("quoinctl is missing")?);
    command.arg(format!("--endpoints={}", server.address()));
    Ok(command)
}

/// Runs a command to its end.
pub fn measure(command: &mut Command) -> Result<Finished, String> {
    let began = Instant::now();
    let mut process = Process::spawn(command.stdout(Stdio::piped()))?;
    let pipe = process.child.stdout.take().expect("stdout is piped");
    let stdout = read_to_string(pipe).map_err(describe)?;
    let status = process.child.wait().map_err(describe)?;
    if !status.success() {
        return Err(format!("{command:?} failed ({status})"));
    }
    Ok(Finished {
        stdout,
        seconds: began.elapsed().as_secs_f64(),
        memory: process.peak_memory(),
    })
}

fn describe(error: std::io::Error) -> String {
    format!("quoinctl: {error}")
}

impl Process {
    /// Starts a command, and samples its memory until it ends.
    pub fn spawn(command: &mut Command) -> Result<Process, String> {
        let child = command.stdin(Stdio::null()).spawn().map_err(describe)?;
        let peak_memory = Arc::new(AtomicU64::new(0));
        let id = child.id();
        let peak = peak_memory.clone();
        std::thread::spawn(move || sample_memory(id, &peak));
        Ok(Process { child, peak_memory })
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
