//! Carries out what a front asks of its worker.

use super::host::WorkerHost;
use crate::runtime::network::front_context::FrontContext;
use crate::runtime::network::{client_log, timed_call};
use quoin_front::{Front, FrontOutput, Notice};
use std::sync::atomic::Ordering;

impl WorkerHost {
    #[inline]
    pub(super) fn send_front_output(
        &mut self,
        output: FrontOutput,
        front: &mut Front,
        now_ns: u64,
    ) {
        let context = self.front.as_deref().expect("the worker has a front");
        let inbox = || self.senders.front(context.id).clone();
        let audit = || self.audit.as_ref().expect("the audit log is enabled");
        match output {
            FrontOutput::Changed(id) => context.tasks.wake(id.slot()),
            FrontOutput::Yield => std::thread::yield_now(),
            FrontOutput::LoadPages(pages) => self.helpers.load_for_front(pages, inbox()),
            FrontOutput::Slice(job) => self.helpers.read_slice(job, front, now_ns, inbox()),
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
            FrontOutput::WindowOpened(_) | FrontOutput::TurnAt(_) => {
                unreachable!("the turn handles these")
            }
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
}
