//! Reports where the time of a request went: as a trace if it is sampled, and in the log if it was slow.

use crate::runtime::network::front_context::FrontContext;
use crate::runtime::observability::slow_requests::{NATIVE_SERVICE, SlowCall};
use crate::runtime::observability::tracing::spans::{Ending, Parent, Trace, parent_of};
use quoin_front::{ConnectionId, EndedCall, Timing};

/// Reports a call of etcd's API that has ended in this turn.
pub fn report(context: &FrontContext, id: ConnectionId, ended: EndedCall) {
    let settings = &context.metrics.settings;
    let (began_ns, remote) = (ended.began_ns, context.client(id).tcp());
    let took_ns = ended.answered_ns.saturating_sub(began_ns);
    let parts = ended.timing.parts(began_ns, ended.answered_ns);
    let call = SlowCall::new(
        ended.method,
        ended.request,
        ended.response_bytes,
        remote,
        parts,
    );
    let exceeds = |limit_ns| ended.is_slow && took_ns > limit_ns;
    if exceeds(settings.slow_turn_ns) && call.is_read() && context.log_limit.may_log() {
        call.warn_slow_read(took_ns, settings.slow_turn_ns);
    }
    if exceeds(settings.slow_call_ns) && context.log_limit.may_log() {
        call.warn(took_ns);
    }
    if let Some(sample) = ended.sample {
        let (service, method) = ended.method.name();
        settings.traces.push(Trace {
            parent: sample.parent.as_ref().map_or(Parent::NONE, parent_of),
            service,
            method,
            request: call.into_request(),
            remote,
            ending: Ending::Call(ended.code),
            began_ns,
            parts: ended.timing.parts(began_ns, ended.ended_ns),
        });
    }
}

/// Reports native requests.
#[derive(Default)]
pub struct NativeReporter {
    /// Thousands are slow together, and would use up the lines for all else. So one is logged in a second.
    next_line_ns: u64,
}

impl NativeReporter {
    /// Reports a request that has ended in this turn.
    pub fn report(&mut self, context: &FrontContext, id: ConnectionId, timing: Timing) {
        let now_ns = context.clock.now_ns();
        let settings = &context.metrics.settings;
        let began_ns = timing.since_ns;
        let remote = context.client(id).tcp();
        let took_ns = now_ns.saturating_sub(began_ns);
        if took_ns > settings.slow_call_ns && now_ns >= self.next_line_ns {
            self.next_line_ns = now_ns + 1_000_000_000;
            SlowCall::native(remote, timing.parts(began_ns, now_ns)).warn(took_ns);
        }
        if timing.is_sampled && settings.traces.settings.is_enabled {
            settings.traces.push(Trace {
                parent: timing.parent.as_deref().map_or(Parent::NONE, parent_of),
                service: NATIVE_SERVICE,
                method: timing.name,
                parts: timing.parts(began_ns, now_ns),
                request: timing.request,
                remote,
                ending: Ending::Native(timing.error),
                began_ns,
            });
        }
    }
}
