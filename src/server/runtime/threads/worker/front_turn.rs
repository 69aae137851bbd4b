//! The front's steps in a turn of its worker: its inputs, its requests to the replica, and its output.

use super::Worker;
use crate::runtime::channels::messages::{LifecycleEvent, WorkerInput};
use crate::runtime::machine::clock::Clock;
use crate::runtime::network::client_log;
use crate::runtime::observability::metrics::WorkerMetrics;
use quoin_node::front::{FrontOutput, Notice};
use quoin_node::messages::{FrontInput, ReplicaInput, ReplicaOutput};
use std::sync::atomic::Ordering;

impl Worker {
    /// Passes an input to this worker's front.
    pub(super) fn step_front(&mut self, input: FrontInput, now_ns: u64) {
        if matches!(input, FrontInput::RaftStatus(status) if !status.local_reads) {
            self.local_reads_ended += 1;
        }
        if matches!(input, FrontInput::Defragmented { .. }) {
            self.send_stats();
        }
        if let FrontInput::Published { event_bytes } = input {
            self.watch_turns.earn(event_bytes);
        }
        self.own_front().front.borrow_mut().step(input, now_ns);
    }

    /// Sends the front's writes and other requests to the replica.
    pub(super) fn send_requests(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        let Some(context) = &self.front else {
            return;
        };
        let mut front = context.front.borrow_mut();
        front.begin_turn(now_ns);
        // While the replica's inbox is full, the front keeps its messages, and `local_reads_ended`
        // counts the confirmations that are due.
        while self.local_reads_ended > 0 && self.replica.has_capacity() {
            self.local_reads_ended -= 1;
            let ended = ReplicaInput::LocalReadsEnded { front: context.id };
            self.replica.send(ended, now_ns, out);
        }
        while self.replica.has_capacity()
            && let Some(message) = front.take_message()
        {
            self.replica.send(message, now_ns, out);
        }
    }

    /// Sends the front's renewals to the replica in a turn that holds back its writes.
    pub(super) fn send_lease_requests(&self, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        if self.replica.has_capacity()
            && let Some(requests) = self.own_front().front.borrow_mut().take_lease_requests()
        {
            self.replica.send(requests, now_ns, out);
        }
    }

    /// Asks a replica on another worker to pause the writers, if this front's watches need that.
    pub(super) fn pause_writers_if_due(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        if self.replica.local().is_some() {
            return;
        }
        let lag = self.own_front().front.borrow().watch_backlog();
        let is_load_heavy = self.watch_turns.is_load_heavy();
        if self.backpressure.begin_turn(lag, is_load_heavy, now_ns) && self.replica.has_capacity() {
            self.counters.watch_pauses.add(1);
            self.replica.send(ReplicaInput::PauseWrites, now_ns, out);
        }
    }

    /// Sends watches the events that this turn has published, wakes the connections that can send or
    /// read again, and logs the front's notices. Returns whether the front has more to do.
    pub(super) fn end_front_turn(&mut self, now_ns: u64) -> bool {
        let Some(context) = &self.front else {
            return false;
        };
        let mut front = context.front.borrow_mut();
        if let Some(job) = front.begin_password() {
            self.helpers
                .run_password(job, self.senders.front(context.id).clone());
        }
        let output = &mut self.front_output;
        front.end_turn(now_ns, output);
        self.helpers
            .read_slices(&mut front, now_ns, self.senders.front(context.id));
        if let Some(audit) = &self.audit {
            audit.serve_front(context.id, &mut front);
        }
        if let Some(next) = output.next_in_window {
            let opened = WorkerInput::Front(FrontInput::WindowOpened);
            // A front whose inbox is full has a turn anyway.
            let _ = self.senders.front(next).try_send(opened);
        }

        record_latencies(output, &self.counters, self.clock);
        self.native_reporter.report(context, &mut output.timed);
        if !output.changed.is_empty() {
            self.awaits_log = false;
        }
        for id in output.changed.drain(..) {
            context.tasks.wake(id.slot());
        }
        for notice in output.notices.drain(..) {
            if matches!(notice, Notice::Corrupt(_)) {
                self.metrics.has_damaged_read.store(true, Ordering::Relaxed);
            }
            if self.log_limit.may_log() {
                client_log::log_notice(&notice, |id| context.client(id));
            }
        }

        let has_woken_tasks = context.tasks.wake_busy();
        has_woken_tasks || front.has_work() || front.has_password_work()
    }

    /// Reports, once, that the front has stopped.
    pub(super) fn report_stopped(&mut self) {
        if let Some(context) = &self.front
            && !self.has_stopped
            && context.has_stopped()
        {
            self.has_stopped = true;
            self.senders.events.send(LifecycleEvent::FrontStopped);
        }
    }
}

/// Records how long the events and the writes of a turn have waited.
fn record_latencies(output: &mut FrontOutput, counters: &WorkerMetrics, clock: Clock) {
    if let Some(since_ns) = output.delivered_since_ns {
        let took_ns = clock.now_ns().saturating_sub(since_ns);
        counters.watch_latency.record(took_ns);
    }
    for waited_ns in output.write_waits_ns.drain(..) {
        counters.write_latency.record(waited_ns);
    }
}
