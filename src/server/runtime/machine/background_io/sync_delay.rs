//! Tells a slow volume from busy CPUs, by the time for which the log thread waits for a core after a sync.

use super::schedstat::Schedstat;
use std::time::Duration;

/// Neither the pacer nor the commit interval counts a shorter sync as slow.
pub const STALL_NS: u64 = 2_000_000;
/// Reading the counters takes several microseconds, so fast syncs do that only this often.
const READ_INTERVAL_NS: u64 = 10_000_000;

/// The time that the calling thread had spent in the run queue at a recent moment.
#[derive(Debug, Default)]
pub struct SyncDelay {
    queued: Duration,
    read_ns: u64,
}

impl SyncDelay {
    /// Returns the part of a sync that the volume is to blame for. Call this after each sync of the thread.
    ///
    /// The waits of the last few syncs are subtracted, too. A volume at its limit stalls for much longer.
    pub fn of_volume_ns(&mut self, took_ns: u64, now_ns: u64) -> u64 {
        if took_ns >= STALL_NS {
            return took_ns.saturating_sub(self.take_queued(now_ns).as_nanos() as u64);
        }
        if now_ns >= self.read_ns + READ_INTERVAL_NS {
            self.take_queued(now_ns);
        }
        took_ns
    }

    /// Returns the time in the run queue since the last call.
    fn take_queued(&mut self, now_ns: u64) -> Duration {
        let before = self.queued;
        self.queued = Schedstat::read().map_or(before, |counters| counters.queued);
        self.read_ns = now_ns;
        self.queued.saturating_sub(before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::thread::{CpuSet, sched_getcpu, sched_setaffinity};
    use std::thread;
    use std::time::Instant;

    const SPAN: Duration = Duration::from_millis(500);

    /// Spends most of [`SPAN`] in the run queue, behind a thread that spins on the same core.
    fn wait_for_core() {
        let mut core = CpuSet::new();
        core.set(sched_getcpu());
        sched_setaffinity(None, &core).unwrap();
        let end = Instant::now() + SPAN;
        thread::scope(|scope| {
            scope.spawn(|| while Instant::now() < end {});
            while Instant::now() < end {
                thread::yield_now();
            }
        });
    }

    /// Returns the percentage of the duration of `sync` that counts for the volume, if it follows a fast one.
    fn share_of_volume(sync: impl FnOnce()) -> u64 {
        let mut delay = SyncDelay::default();
        delay.of_volume_ns(0, READ_INTERVAL_NS);
        let began = Instant::now();
        sync();
        let took_ns = began.elapsed().as_nanos() as u64;
        100 * delay.of_volume_ns(took_ns, READ_INTERVAL_NS + took_ns) / took_ns
    }

    #[test]
    fn a_wait_for_a_core_does_not_count_and_does_not_hide_a_later_stall() {
        if Schedstat::read().is_some() {
            assert!(share_of_volume(wait_for_core) < 75);
        }
        assert!(share_of_volume(|| thread::sleep(SPAN)) > 60);
    }
}
