//! Carries out what the replica asks of its worker, and records its turns.

use super::host::WorkerHost;
use crate::logger;
use crate::runtime::channels::messages::{LifecycleEvent, LogTask};
use crate::runtime::observability::slow_requests;
use quoin_front::Part;
use quoin_replica::messages::ReplicaOutput;
use quoin_replica::{PurgeCounts, Replica};
use quoin_transport::sync::lock;
use std::sync::atomic::Ordering;

const MS: u64 = 1_000_000;

impl WorkerHost {
    /// Records the duration of the turn that ends now.
    pub(super) fn record_duration(&self, began_ns: u64, replica: &Replica) {
        let took_ns = self.clock.now_ns().saturating_sub(began_ns);
        self.counters.replica_turns.record(took_ns);
        let expected_ns = self.metrics.settings.slow_turn_ns;
        if took_ns <= expected_ns {
            return;
        }
        self.counters.slow_turns.add(1);
        if !self.log_limit.may_log() {
            return;
        }
        match replica.costliest_request().as_str() {
            "" => crate::log_warn!(
                "maintenance of the store took {} ms, longer than --warning-apply-duration",
                took_ns / MS
            ),
            request => slow_requests::warn_slow_apply(
                took_ns,
                expected_ns,
                ("", request, ""),
                &[(Part::Apply, took_ns)],
            ),
        }
    }

    /// Records the turn that ends now as part of a purge, if it has purged a slice.
    pub(super) fn record_purge(&self, began_ns: u64, before: PurgeCounts, after: PurgeCounts) {
        if after.slices != before.slices {
            let is_last = after.completed != before.completed;
            lock(&self.metrics.purges).record_turn(began_ns, self.clock.now_ns(), is_last);
        }
    }

    #[inline]
    pub(super) fn send_replica_output(&self, output: ReplicaOutput) {
        let senders = &self.senders;
        match output {
            // The replica bounds the number of appends, see `limits::LOG_QUEUE_REQUESTS`.
            ReplicaOutput::Append(request) => senders.log.send(LogTask::Append(request)),
            ReplicaOutput::TruncateLog { index, retention } => {
                senders.log.send(LogTask::Truncate { index, retention });
            }
            ReplicaOutput::ReadLog { first } => senders.log.send(LogTask::Read(first)),
            ReplicaOutput::Checkpoint(job) => senders.checkpoint.send(job),
            ReplicaOutput::Job(job) => self.replica().jobs.send(job),
            ReplicaOutput::Front(..) | ReplicaOutput::Peer(_) => {
                unreachable!("the turn sends these")
            }
            ReplicaOutput::Ready => senders.events.send(LifecycleEvent::Ready),
            ReplicaOutput::Drained => senders.events.send(LifecycleEvent::Drained),
            ReplicaOutput::Damage(what) => self.report_damage(&what),
            ReplicaOutput::Fatal(fatal) if fatal.is_damage() => {
                senders
                    .events
                    .send(LifecycleEvent::Damaged(fatal.to_string()));
            }
            ReplicaOutput::Fatal(fatal) if fatal.needs_fence() => {
                senders
                    .events
                    .send(LifecycleEvent::Fenced(fatal.to_string()));
            }
            ReplicaOutput::Fatal(fatal) => {
                logger::fatal(format_args!("the server cannot continue: {fatal}"))
            }
        }
    }

    #[cold]
    fn report_damage(&self, what: &impl std::fmt::Display) {
        self.metrics.has_damaged_read.store(true, Ordering::Relaxed);
        if self.log_limit.may_log() {
            crate::log_error!(
                "a write or the purge found damaged data: {what} \
                 (quoin explain 'The data is damaged')"
            );
        }
    }
}
