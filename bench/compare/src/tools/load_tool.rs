//! The part that all load tools share: how they are called, and what they return.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::figure::{Figure, Figures};

/// A load tool that is ready to run.
pub struct LoadTool {
    /// The name of the tool, with its own settings.
    pub name: String,
    /// The maximum number of requests that the tool keeps in flight.
    pub in_flight: usize,
    /// Runs the tool on a server.
    pub run: Box<dyn Fn(SocketAddr, RunLength) -> Result<ToolResult, String>>,
}

impl LoadTool {
    /// Warms up a server; returns the length of a run that then lasts for `time`.
    pub fn warm_up(&self, server: SocketAddr, time: Duration) -> Result<RunLength, String> {
        let short = RunLength {
            time: Duration::from_millis(500),
            rate: None,
        };
        let rate = Some((self.run)(server, short)?.rate());
        Ok(RunLength { time, rate })
    }
}

/// How long a load tool runs. If a tool accepts only a number of requests,
/// [`RunLength::requests`] computes it from the expected rate.
#[derive(Debug, Clone, Copy)]
pub struct RunLength {
    /// The duration.
    pub time: Duration,
    /// The requests per second, if known.
    pub rate: Option<f64>,
}

impl RunLength {
    /// Returns the number of requests that fill the time, but at least `guess`; `guess` if the rate
    /// is unknown.
    pub fn requests(self, guess: u64) -> u64 {
        match self.rate {
            None => guess,
            Some(rate) => ((rate * self.time.as_secs_f64()) as u64).max(guess),
        }
    }
}

/// The result of a load tool.
#[derive(Debug, Clone, PartialEq)]
pub struct ToolResult {
    /// The rate, and the latencies that the tool reports.
    pub figures: Figures,
    /// The number of requests that were answered.
    pub requests: u64,
}

impl ToolResult {
    /// Returns the result of a tool that reports a rate and perhaps a p99 in microseconds.
    pub fn new(rate: f64, p99_us: Option<f64>, requests: u64) -> ToolResult {
        let p99 = p99_us.map(|us| (Figure::P99, us));
        ToolResult {
            figures: [(Figure::Rate, rate)].into_iter().chain(p99).collect(),
            requests,
        }
    }

    /// Returns the successful responses per second.
    pub fn rate(&self) -> f64 {
        self.figures.get(&Figure::Rate).copied().unwrap_or_default()
    }
}

/// Runs a program and returns its output.
pub fn output(command: &mut Command) -> Result<String, String> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = command
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("cannot run {name}: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    let tail: Vec<&str> = errors.lines().rev().take(3).collect();
    Err(format!(
        "{name} failed ({}): {}",
        output.status,
        tail.join(" / ")
    ))
}

/// Returns the error for output in which a figure is missing.
pub fn unreadable_output(program: &Path, text: &str) -> String {
    format!(
        "the output of {} has no throughput, or reports errors: {text}",
        program.display()
    )
}
