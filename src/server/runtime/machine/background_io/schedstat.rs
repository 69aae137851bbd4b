//! The scheduler's counters for the calling thread.

use std::time::Duration;

/// The counters since the start of the thread.
pub(super) struct Schedstat {
    /// The time on a CPU.
    pub running: Duration,
    /// The time in the run queue.
    pub queued: Duration,
    pub switches: u64,
}

impl Schedstat {
    /// Returns `None` without `/proc`, or if the kernel does not count.
    pub fn read() -> Option<Schedstat> {
        let text = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
        let mut fields = text.split_whitespace();
        let mut next = || fields.next()?.parse::<u64>().ok();
        Some(Schedstat {
            running: Duration::from_nanos(next()?),
            queued: Duration::from_nanos(next()?),
            switches: next()?,
        })
    }

    /// Returns the time for which the thread was not blocked.
    pub fn runnable(&self) -> Duration {
        self.running + self.queued
    }
}
