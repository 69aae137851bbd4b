//! Tells a slow volume from busy CPUs, by the time for which the log thread waits for a core after a sync.

use super::schedstat::Schedstat;
use std::time::Duration;

/// Nobody takes a shorter sync for slow.
const SLOW_NS: u64 = 2_000_000;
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
        if took_ns >= SLOW_NS {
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
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::thread;
    use std::time::Instant;

    const SPAN: Duration = Duration::from_millis(500);

    /// Returns the percentage of the duration of `sync` that counts for the volume.
    fn share_of_volume(sync: impl FnOnce()) -> u64 {
        let mut delay = SyncDelay::default();
        delay.of_volume_ns(0, READ_INTERVAL_NS);
        let began = Instant::now();
        sync();
        let took_ns = began.elapsed().as_nanos() as u64;
        100 * delay.of_volume_ns(took_ns, READ_INTERVAL_NS + took_ns) / took_ns
    }

    #[test]
    fn a_blocked_thread_waits_for_the_volume() {
        assert!(share_of_volume(|| thread::sleep(SPAN)) > 50);
    }

    #[test]
    fn a_thread_in_the_run_queue_does_not() {
        let mut core = CpuSet::new();
        core.set(sched_getcpu());
        sched_setaffinity(None, &core).unwrap();
        let has_ended = AtomicBool::new(false);
        let share = thread::scope(|scope| {
            scope.spawn(|| while !has_ended.load(Ordering::Relaxed) {});
            let began = Instant::now();
            let share = share_of_volume(|| {
                while began.elapsed() < SPAN {
                    thread::yield_now();
                }
            });
            has_ended.store(true, Ordering::Relaxed);
            share
        });
        assert!(share < 75, "{share}");
    }
}
