//! What a worker does with each clock tick, and once a second.

use super::Worker;
use crate::runtime::machine::clock;
use crate::runtime::observability::metrics::WorkerMetrics;
use crate::runtime::threads::replica_link::ReplicaLink;
use crate::runtime::threads::ticks::Tick;
use quoin_node_base::messages::FrontInput;
use quoin_replica::ReplicaCounts;
use quoin_replica::messages::{ReplicaInput, ReplicaOutput};
use quoin_state::limits;
use std::sync::atomic::Ordering;

const MS: u64 = 1_000_000;

impl Worker {
    /// Does the work of a clock tick.
    pub(super) fn tick(&mut self, tick: &Tick, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        self.record_lateness(tick.late_ns);
        if tick.begins_second {
            self.begin_second(now_ns);
        }
        self.tick_front(now_ns);
        self.tick_replica(now_ns, out);
    }

    fn record_lateness(&self, late_ns: u64) {
        self.counters.tick_delay.record(late_ns);
        if late_ns > limits::LATE_TICK_MS * MS {
            crate::log_warn!(
                "a worker's event loop stalled for {} ms (quoin explain 'Slow responses')",
                late_ns / MS + limits::TICK_MS
            );
        }
    }

    fn begin_second(&mut self, now_ns: u64) {
        self.log_limit.begin_second();
        self.send_stats();
        if let Some(percent) = self.core_share.measure(now_ns) {
            self.counters.busy_percent.store(percent, Ordering::Relaxed);
            if self.polls {
                self.core_share.warn_if_shared(percent);
            }
        }
    }

    fn tick_front(&self, now_ns: u64) {
        let Some(context) = &self.front else {
            return;
        };
        context.tasks.tick(now_ns);
        context.publish_front();
        context.publish_prefixes();
        context.front.borrow_mut().step(FrontInput::Tick, now_ns);
    }

    fn tick_replica(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        let ReplicaLink::Local(local) = &mut self.replica else {
            return;
        };
        local.peers.review(now_ns);
        let counts = local.replica.borrow().counts();
        log_changes(&self.counters, &counts);
        self.counters.publish_replica(counts);
        local.progress.update(&counts);
        self.replica.send(ReplicaInput::Tick, now_ns, out);
    }

    /// Reports the size of the store, which is the tree file plus the dirty pages, the commit index
    /// and the time of day to the front.
    pub(super) fn send_stats(&self) {
        let Some(context) = &self.front else {
            return;
        };
        let send = |input| context.front.borrow_mut().step(input, self.clock.now_ns());
        send(FrontInput::Time {
            unix_ms: clock::unix_ms(),
        });
        if let Ok(file_bytes) = self.file.allocated_bytes() {
            let replica = self.metrics.replica();
            send(FrontInput::Stats {
                total_bytes: file_bytes + replica.dirty_bytes,
                commit_index: replica.commit_index,
            });
        }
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
