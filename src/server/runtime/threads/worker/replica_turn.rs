//! The replica's steps in a turn of its worker: the turn itself, its metrics, and the delivery of its
//! outputs.

use super::Worker;
use crate::logger;
use crate::runtime::channels::messages::{LifecycleEvent, LogTask, WorkerInput};
use crate::runtime::observability::slow_requests;
use quoin_front::Part;
use quoin_node_base::messages::{FrontId, FrontInput};
use quoin_replica::messages::ReplicaOutput;
use quoin_replica::{NextTurn, PurgeCounts};
use quoin_transport::sync::lock;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

const MS: u64 = 1_000_000;

impl Worker {
    /// Runs a turn of the replica, if it runs on this worker, and sends all of its outputs. Returns
    /// how long it can wait for the next turn; `None` means until something arrives.
    pub(super) fn run_replica(
        &mut self,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) -> Option<Duration> {
        let replica = Rc::clone(&self.replica.local()?.replica);
        if let Some(context) = &self.front
            && context.front.borrow().is_turn_for_watches()
        {
            // The replica sits out this turn, so that the watches of this worker catch up.
            return Some(Duration::ZERO);
        }
        self.retry_published_notices();
        let began_ns = self.clock.now_ns();
        let purge_before = replica.borrow().purge_counts();

        // The log and the other members work on these outputs while the replica applies entries.
        replica.borrow_mut().begin_turn(now_ns, out);
        let had_outputs = !out.is_empty();
        self.send_outputs(out, now_ns);

        let next = replica.borrow_mut().end_turn(now_ns, out);
        if let Some(audit) = &self.audit {
            audit.send_changes(&mut replica.borrow_mut());
        }
        let has_worked = had_outputs || next.now || !out.is_empty();
        if has_worked {
            self.record_turn(began_ns, || replica.borrow().costliest_request());
        }
        self.record_purge(began_ns, purge_before, replica.borrow().purge_counts());
        self.send_outputs(out, now_ns);
        if let Some(pages) = replica.borrow_mut().begin_load() {
            self.helpers
                .load_for_replica(pages, self.senders.replica.clone());
        }

        self.replica_due_ns = next.at_ns;
        delay_of(&next, now_ns)
    }

    /// Records the duration of the turn that ends now; `request` describes the most expensive command that
    /// it applied.
    fn record_turn(&self, began_ns: u64, request: impl FnOnce() -> String) {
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
        match request().as_str() {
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
    fn record_purge(&self, began_ns: u64, before: PurgeCounts, after: PurgeCounts) {
        if after.slices != before.slices {
            let is_last = after.completed != before.completed;
            lock(&self.metrics.purges).record_turn(began_ns, self.clock.now_ns(), is_last);
        }
    }

    /// Sends the outputs of the replica to their recipients.
    fn send_outputs(&mut self, outputs: &mut Vec<ReplicaOutput>, now_ns: u64) {
        // A write waits longest for the other members, so their messages leave first.
        self.send_to_peers(outputs);
        for output in outputs.drain(..) {
            self.send_output(output, now_ns);
        }
    }

    #[inline]
    fn send_output(&mut self, output: ReplicaOutput, now_ns: u64) {
        let senders = &self.senders;
        match output {
            // The replica bounds the number of appends, see `limits::LOG_QUEUE_REQUESTS`.
            ReplicaOutput::Append(request) => senders.log.send(LogTask::Append(request)),
            ReplicaOutput::TruncateLog { index, retention } => {
                senders.log.send(LogTask::Truncate { index, retention });
            }
            ReplicaOutput::ReadLog { first } => senders.log.send(LogTask::Read(first)),
            ReplicaOutput::Checkpoint(job) => senders.checkpoint.send(job),
            ReplicaOutput::Job(job) => {
                let local = self.replica.local();
                local
                    .expect("the replica runs on this worker")
                    .jobs
                    .send(job);
            }
            ReplicaOutput::Front(id, input) => self.send_to_front(id, input, now_ns),
            ReplicaOutput::Peer(_) => unreachable!("these messages were sent first"),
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

    /// Takes the messages for other members out of the outputs of the replica, and sends them.
    fn send_to_peers(&self, outputs: &mut Vec<ReplicaOutput>) {
        let Some(local) = self.replica.local() else {
            return;
        };
        let for_peers = outputs.extract_if(.., |output| matches!(output, ReplicaOutput::Peer(_)));
        let messages = for_peers.filter_map(|output| match output {
            ReplicaOutput::Peer(message) => Some(*message),
            _ => None,
        });
        // A lone writer would wait for the wake-up of the pool's thread, and the worker has nothing else to do.
        let is_busy = local.replica.borrow().writes_in_flight() > 1;
        local
            .peers
            .send(messages, self.helpers.senders.as_ref().filter(|_| is_busy));
    }

    /// Passes an input to a front, on this worker or another.
    fn send_to_front(&mut self, id: FrontId, mut input: FrontInput, now_ns: u64) {
        if let FrontInput::Replies(replies) = &mut input {
            replies.applied_ns = self.clock.now_ns();
        }
        if matches!(input, FrontInput::Defragmented { .. })
            && let Some(local) = self.replica.local()
        {
            // The size in the status includes the dirty pages, whose number is from the last tick.
            self.counters
                .publish_replica(local.replica.borrow().counts());
        }
        if self.front.as_ref().is_some_and(|own| own.id == id) {
            return self.step_front(input, now_ns);
        }
        let inbox = self.senders.front(id);
        if matches!(input, FrontInput::Published) {
            // Only responses may enter a full inbox. This notice is then sent later, once for all roots
            // that are published until then.
            if inbox.try_send(WorkerInput::Front(input)).is_err() {
                self.fronts_to_notify.push(id);
            }
            return;
        }
        // Responses always fit, and the replica limits the total size of the pairs in them.
        inbox.send(WorkerInput::Front(input));
    }

    /// Notifies the fronts that had no capacity for the notice of a newer root.
    fn retry_published_notices(&mut self) {
        if self.fronts_to_notify.is_empty() {
            return;
        }
        self.fronts_to_notify.sort_unstable();
        self.fronts_to_notify.dedup();
        let inboxes = &self.senders.fronts;
        self.fronts_to_notify.retain(|id| {
            let inbox = &inboxes[usize::from(id.0)];
            inbox
                .try_send(WorkerInput::Front(FrontInput::Published))
                .is_err()
        });
    }
}

/// Returns how long the replica can wait for its next turn; `None` if the next clock tick is early enough.
fn delay_of(next: &NextTurn, now_ns: u64) -> Option<Duration> {
    if next.now {
        return Some(Duration::ZERO);
    }
    let delay_ns = next.timer_ns?.saturating_sub(now_ns);
    Some(Duration::from_nanos(delay_ns))
}
