//! Derives from the log's syncs how much time a group commit should leave between them.
//!
//! A wait pays off if a sync is expensive, or if the volume limits their number. Such a volume responds quickly until
//! its budget is used up, and then stalls, so the usual cost of a sync does not reveal it.

use crate::runtime::machine::background_io::sync_delay::STALL_NS;

const MS: u64 = 1_000_000;

/// The longest interval.
const INTERVAL_MAX_NS: u64 = 600_000;
/// The interval is as long as this many syncs, which leaves most of a shared core to others.
const SYNCS_PER_INTERVAL: u64 = 5;
/// A disk is fast if a sync takes no longer than this.
const FAST_SYNC_NS: u64 = 100_000;
/// The number of syncs over which their cost is averaged.
const AVERAGED_SYNCS: u64 = 32;

/// A sync that takes [`STALL_NS`] is a stall, unless it has more bytes than this.
const SMALL_WRITE_BYTES: u64 = 64 * 1_024;
/// Stalls are added up for this long.
const PERIOD_NS: u64 = 500 * MS;
/// The volume throttles if they take this much of a period.
const STALLED_MAX_NS: u64 = 20 * MS;
/// It then gets the longest interval for this long. The next stall thus delays about one write in a thousand.
const THROTTLED_NS: u64 = 30_000 * MS;

/// The stalls since a moment.
#[derive(Debug, Default)]
struct Period {
    began_ns: u64,
    stalled_ns: u64,
}

#[derive(Debug)]
pub struct CommitInterval {
    has_own_core: bool,
    /// The moving average of a sync's duration.
    sync_ns: u64,
    period: Period,
    throttled_until_ns: u64,
}

impl CommitInterval {
    /// Begins with the longest interval. `has_own_core` says that the log thread takes CPU time from nobody.
    pub fn new(has_own_core: bool) -> CommitInterval {
        CommitInterval {
            has_own_core,
            sync_ns: INTERVAL_MAX_NS,
            period: Period::default(),
            throttled_until_ns: 0,
        }
    }

    /// Returns how long after the beginning of one write the next one may wait for more requests.
    pub fn get_ns(&self, now_ns: u64) -> u64 {
        if now_ns < self.throttled_until_ns {
            INTERVAL_MAX_NS
        } else if self.has_own_core && self.sync_ns <= FAST_SYNC_NS {
            0
        } else {
            (SYNCS_PER_INTERVAL * self.sync_ns).min(INTERVAL_MAX_NS)
        }
    }

    /// Records a sync of this many bytes that has just ended.
    pub fn record(&mut self, bytes: u64, took_ns: u64, now_ns: u64) {
        // One outlier must not lengthen the wait of many writes.
        let sample_ns = took_ns.min(INTERVAL_MAX_NS);
        self.sync_ns = (self.sync_ns * (AVERAGED_SYNCS - 1) + sample_ns) / AVERAGED_SYNCS;
        if took_ns < STALL_NS || bytes > SMALL_WRITE_BYTES {
            return;
        }
        if now_ns >= self.period.began_ns + PERIOD_NS {
            self.period = Period {
                began_ns: now_ns,
                stalled_ns: 0,
            };
        }
        // A single stall may be a pause of the machine.
        self.period.stalled_ns += took_ns.min(STALLED_MAX_NS / 2);
        if self.period.stalled_ns >= STALLED_MAX_NS {
            self.throttled_until_ns = now_ns + THROTTLED_NS;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The time between two puts.
    const GAP_NS: u64 = 200_000;
    /// The volume renews its budget after this time, as a cgroup does.
    const BUDGET_NS: u64 = 100 * MS;

    /// Returns the median and the 99th percentile of the latencies of a minute's puts.
    fn latencies_ns(has_own_core: bool, sync_ns: u64, iops: u64) -> [u64; 2] {
        let mut interval = CommitInterval::new(has_own_core);
        let mut latencies = Vec::new();
        let (mut began_ns, mut ended_ns, mut arrival_ns) = (0, 0, 0);
        let (mut renewal_ns, mut budget) = (0, 0);
        while arrival_ns < 60_000 * MS {
            let due_ns = began_ns + interval.get_ns(ended_ns);
            began_ns = due_ns.max(ended_ns).max(arrival_ns);
            ended_ns = began_ns + sync_ns;
            if budget == 0 || began_ns >= renewal_ns {
                ended_ns = ended_ns.max(renewal_ns);
                (renewal_ns, budget) = (ended_ns + BUDGET_NS, iops / 10);
            }
            budget -= 1;
            interval.record(4_096, ended_ns - began_ns, ended_ns);
            while arrival_ns <= began_ns {
                latencies.push(ended_ns - arrival_ns);
                arrival_ns += GAP_NS;
            }
        }
        latencies.sort_unstable();
        [50, 99].map(|percent| latencies[latencies.len() * percent / 100])
    }

    #[test]
    fn puts_do_not_wait_for_a_fast_disk() {
        assert_eq!(latencies_ns(false, 20_000, 100_000), [20_000; 2]);
        assert_eq!(latencies_ns(true, 90_000, 100_000), [90_000; 2]);
    }

    #[test]
    fn puts_share_the_syncs_that_would_fill_a_shared_core() {
        let [median_ns, tail_ns] = latencies_ns(false, 150_000, 100_000);
        assert!(median_ns > 300_000 && tail_ns <= 150_000 + INTERVAL_MAX_NS);
    }

    #[test]
    fn a_volume_that_throttles_keeps_its_tail_latency() {
        for iops in [2_000, 3_000, 4_500] {
            let [_, tail_ns] = latencies_ns(true, 20_000, iops);
            assert!(tail_ns <= 20_000 + INTERVAL_MAX_NS, "{iops}: {tail_ns}");
        }
    }
}
