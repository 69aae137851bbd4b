//! What the runtime does with each clock tick of a worker, and once a second.

use super::host::WorkerHost;
use crate::runtime::observability::metrics::WorkerMetrics;
use quoin_replica::ReplicaCounts;
use quoin_state::limits;
use std::sync::atomic::Ordering;

/// A tick that is later than this is logged.
const LATE_TICK_MS: u64 = 500;

const MS: u64 = 1_000_000;

impl WorkerHost {
    pub(super) fn record_lateness(&self, late_ns: u64) {
        self.counters.tick_delay.record(late_ns);
        if late_ns > LATE_TICK_MS * MS {
            crate::log_warn!(
                "a worker's event loop stalled for {} ms (quoin explain 'Slow responses')",
                late_ns / MS + limits::TICK_MS
            );
        }
    }

    pub(super) fn begin_second(&mut self, now_ns: u64) {
        self.log_limit.begin_second();
        if let Some(percent) = self.core_share.measure(now_ns) {
            self.counters.busy_percent.store(percent, Ordering::Relaxed);
            if self.polls {
                self.core_share.warn_if_shared(percent);
            }
        }
    }

    pub(super) fn publish_replica(&mut self, counts: ReplicaCounts) {
        log_changes(&self.counters, &counts);
        self.counters.publish_replica(counts);
        let replica = self.replica.as_mut().expect("it runs on this worker");
        replica.progress.update(&counts);
    }
}

/// Logs what the leader has begun to do since its counts were last `published`.
fn log_changes(published: &WorkerMetrics, counts: &ReplicaCounts) {
    if counts.times_stepped_down > published.replica().times_stepped_down {
        crate::log_warn!(
            "this leader steps down, because its entries do not reach a quorum \
             (quoin explain 'A link between members fails')"
        );
    }
    if counts.slows_writers && !published.replica().slows_writers {
        crate::log_info!(
            "this leader applies backpressure to writers, so that a voter can catch up"
        );
    }
}
