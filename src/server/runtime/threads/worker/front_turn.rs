//! The front's steps in a turn of its worker: its inputs, its requests to the replica, and its output.

use super::Worker;
use crate::runtime::channels::messages::{LifecycleEvent, WorkerInput};
use crate::runtime::network::front_context::FrontContext;
use crate::runtime::network::{client_log, timed_call};
use quoin_front::{FrontOutput, Notice};
use quoin_node_base::messages::{FrontInput, FrontMessage};
use quoin_replica::messages::ReplicaOutput;
use std::sync::atomic::Ordering;
use std::time::Duration;

impl Worker {
    /// Passes an input to this worker's front.
    pub(super) fn step_front(&mut self, input: FrontInput, now_ns: u64) {
        if matches!(input, FrontInput::RaftStatus(status) if !status.local_reads) {
            self.local_reads_ended += 1;
        }
        if matches!(input, FrontInput::Defragmented { .. }) {
            self.send_stats();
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
            let ended = FrontMessage::LocalReadsEnded { front: context.id };
            self.replica.send(ended.into(), now_ns, out);
        }
        // The check takes the lock of the inbox, so it comes only when there is a message.
        while let Some(message) = self.unsent.take().or_else(|| front.take_message()) {
            if !self.replica.has_capacity() {
                self.unsent = Some(message);
                break;
            }
            self.replica.send(message.into(), now_ns, out);
        }
    }

    /// Ends the front's turn, and carries out its outputs. Returns how long its next turn can wait.
    pub(super) fn end_front_turn(&mut self, now_ns: u64) -> Option<Duration> {
        let context = self.front.clone()?;
        let mut outputs = std::mem::take(&mut self.front_outputs);
        context.front.borrow_mut().end_turn(now_ns, &mut outputs);
        for output in outputs.drain(..) {
            self.carry_out(output, &context, now_ns);
        }
        self.front_outputs = outputs;
        let due_ns = self.front_due_ns.take();
        if self.unsent.is_some() || context.front.borrow().has_work() {
            return Some(Duration::ZERO);
        }
        Some(Duration::from_nanos(due_ns? - now_ns))
    }

    #[inline]
    fn carry_out(&mut self, output: FrontOutput, context: &FrontContext, now_ns: u64) {
        let inbox = || self.senders.front(context.id).clone();
        let audit = || self.audit.as_ref().expect("the audit log is enabled");
        match output {
            FrontOutput::Changed(id) => context.tasks.wake(id.slot()),
            FrontOutput::WindowOpened(other) => {
                let opened = WorkerInput::Front(FrontInput::WindowOpened);
                // A front whose inbox is full has a turn anyway.
                let _ = self.senders.front(other).try_send(opened);
            }
            FrontOutput::Yield => std::thread::yield_now(),
            FrontOutput::TurnAt(at_ns) => self.front_due_ns = self.front_due_ns.or(Some(at_ns)),
            FrontOutput::LoadPages(pages) => self.helpers.load_for_front(pages, inbox()),
            FrontOutput::Slice(job) => {
                let front = &mut context.front.borrow_mut();
                self.helpers.read_slice(job, front, now_ns, inbox());
            }
            FrontOutput::Password { job, waiting } => {
                self.helpers.run_password(*job, waiting, inbox())
            }
            FrontOutput::AuditSearch(query) => audit().search(context.id, *query),
            FrontOutput::AuditRecords { batch, suppressed } => audit().append(*batch, suppressed),
            FrontOutput::Notice(notice) => self.log_notice(&notice, context),
            FrontOutput::WriteWaited(waited_ns) => self.counters.write_latency.record(waited_ns),
            FrontOutput::Delivered(published_ns) => {
                let took_ns = self.clock.now_ns().saturating_sub(published_ns);
                self.counters.watch_latency.record(took_ns);
            }
            FrontOutput::CallEnded(id, call) => timed_call::report(context, id, *call),
            FrontOutput::Timed(id, timing) => self.native_reporter.report(context, id, *timing),
        }
    }

    fn log_notice(&self, notice: &Notice, context: &FrontContext) {
        if matches!(notice, Notice::Corrupt(_)) {
            self.metrics.has_damaged_read.store(true, Ordering::Relaxed);
        }
        if self.log_limit.may_log() {
            client_log::log_notice(notice, |id| context.client(id));
        }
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
