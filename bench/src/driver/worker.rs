//! The part that all drivers share: a worker gets a task for each phase of a run.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use crate::options::Options;
use crate::pacer::Pacer;
use crate::record::Recorder;
use crate::workload::{Generator, Phase};

/// The minimum number of requests in flight per connection while the keys are loaded.
const PRELOAD_IN_FLIGHT: usize = 32;

/// The work of one worker in one phase.
pub struct Task {
    /// The whole load.
    pub options: Arc<Options>,
    /// The phase of the run.
    pub phase: Phase,
    /// Creates the requests.
    pub generator: Generator,
    /// Decides when to send the requests.
    pub pacer: Pacer,
    /// Records the results.
    pub recorder: Recorder,
    /// The instant from which all times count.
    pub origin: Instant,
}

impl Task {
    /// Nanoseconds since the run began.
    pub fn now(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Returns the number of requests in flight on each connection in this phase.
    pub fn in_flight(&self) -> usize {
        match self.phase {
            Phase::Load => self.options.in_flight,
            Phase::Keys | Phase::Leases => self.options.in_flight.max(PRELOAD_IN_FLIGHT),
        }
    }

    /// Completes the records. Requests that were due but not sent count as waiting.
    pub fn finish(&mut self) {
        let now = self.now();
        for due in self.pacer.unsent(now) {
            self.recorder.unsent(due, now);
        }
        self.recorder.flush(now);
    }
}

/// A connected worker that can run phases.
pub trait Worker: Send {
    /// Sends the task's requests until its schedule ends and all responses have arrived.
    fn run(&mut self, task: Task) -> Result<(), String>;
}

/// Returns the server of each connection of worker `worker`.
pub fn servers(options: &Options, worker: usize) -> impl Iterator<Item = SocketAddr> {
    let all = options.endpoints.iter().cycle().take(options.connections);
    all.skip(worker).step_by(options.threads).copied()
}

/// Returns the part of `total` that belongs to worker `worker` of `workers`.
pub fn share(total: u64, worker: usize, workers: usize) -> u64 {
    let worker = worker as u64;
    let workers = workers as u64;
    total / workers + u64::from(worker < total % workers)
}
