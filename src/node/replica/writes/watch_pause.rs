//! The pauses in which a member proposes and forwards no writes, so that the watches of its fronts catch up.
//!
//! Replication, reads, and the renewal and expiry of leases continue. However many fronts ask, the writers keep
//! half of the time.

use quoin_state::limits;

const PAUSE_NS: u64 = limits::WATCH_PAUSE_MS * 1_000_000;

/// The last pause.
#[derive(Debug, Default)]
pub struct WatchPause {
    ends_ns: Option<u64>,
}

impl WatchPause {
    /// Begins a pause, unless the last one is too recent.
    pub fn request(&mut self, now_ns: u64) {
        if self
            .ends_ns
            .is_none_or(|ends_ns| now_ns >= ends_ns + PAUSE_NS)
        {
            self.ends_ns = Some(now_ns + PAUSE_NS);
        }
    }

    /// Returns when writes may continue; `None` if they may now.
    pub fn paused_until(&self, now_ns: u64) -> Option<u64> {
        self.ends_ns.filter(|ends_ns| now_ns < *ends_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn constant_requests_leave_the_writers_half_of_the_time() {
        let mut pause = WatchPause::default();
        let paused = (0..1_000).filter(|ms| {
            pause.request(ms * 1_000_000);
            pause.paused_until(ms * 1_000_000).is_some()
        });
        assert_eq!(paused.count(), 500);
    }
}
