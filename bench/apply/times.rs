//! CPU time, by the thread that spends it in a server.

use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// What some writes have cost.
#[derive(Default)]
pub struct Times {
    /// The writer decodes and executes entries.
    pub apply: Duration,
    /// The writer commits the results of jobs, and begins and finishes checkpoints.
    pub results: Duration,
    pub look_ups: Duration,
    pub flush: Duration,
    pub purge: Duration,
    pub checkpoints: Duration,
    pub checkpoint_bytes: u64,
}

/// Runs `work`, and adds its CPU time to `total`.
pub fn timed<T>(total: &mut Duration, work: impl FnOnce() -> T) -> T {
    let began = cpu_time();
    let result = work();
    *total += cpu_time() - began;
    result
}

/// Returns the CPU time of this thread.
pub fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).expect("CPU time is not negative")
}
