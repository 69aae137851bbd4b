//! Reports where the time of a request went: as a trace if it is sampled, and in the log if it was slow.

use crate::runtime::network::connection::ConnectionHandle;
use crate::runtime::network::front_context::FrontContext;
use crate::runtime::observability::slow_requests::{LoggedRequest, NATIVE_SERVICE, SlowCall};
use crate::runtime::observability::tracing::spans::{
    Ending, Parent, Trace, native_parent, read_parent,
};
use http::HeaderMap;
use quoin_etcd::{Code, Method};
use quoin_front::{ConnectionId, Timing};

/// The parent of a call's span; `None` if the call is not sampled.
pub type Sample = Option<Box<Parent>>;

/// Decides whether a call is sampled. As in etcd, a client that names its span decides that.
pub fn sample(context: &FrontContext, headers: &HeaderMap) -> Sample {
    let is_enabled = context.metrics.settings.traces.settings.is_enabled;
    let parent = is_enabled.then(|| read_parent(headers))?;
    let is_sampled = if parent.is_valid() {
        parent.is_sampled()
    } else {
        context.front.borrow_mut().timings().draw()
    };
    is_sampled.then(|| Box::new(parent))
}

/// The times of a call over HTTP.
pub struct TimedCall {
    method: Method,
    sample: Sample,
    began_ns: u64,
    /// When its first message was passed to the front.
    passed_ns: Option<u64>,
    request: Option<LoggedRequest>,
    /// When the first chunk of the response arrived, and the length of the message that it began.
    pub first_chunk_ns: u64,
    pub response_bytes: usize,
}

impl TimedCall {
    /// Begins a call whose headers have arrived.
    pub fn new(method: Method, sample: Sample, began_ns: u64) -> TimedCall {
        TimedCall {
            method,
            sample,
            began_ns,
            passed_ns: None,
            request: None,
            first_chunk_ns: 0,
            response_bytes: 0,
        }
    }

    /// Records that a message of the call `number` is about to be passed to the front.
    pub fn pass(&mut self, handle: &ConnectionHandle, number: u64, message: &[u8], now_ns: u64) {
        self.passed_ns.get_or_insert(now_ns);
        self.request = LoggedRequest::new(self.method, message);
        if self.sample.is_some() && !self.method.is_stream() {
            handle
                .context
                .front
                .borrow_mut()
                .timings()
                .sample((handle.id, number), None, now_ns);
        }
    }

    /// Counts and reports the end of the call.
    pub fn end(&mut self, handle: &ConnectionHandle, number: u64, code: Code) {
        let context = &handle.context;
        let method = self.method;
        let now_ns = handle.now_ns();
        context
            .counters
            .calls(method)
            .record_end(code, now_ns.saturating_sub(self.began_ns));
        let timing = context
            .front
            .borrow_mut()
            .timings()
            .take((handle.id, number));
        // For the log, the time to the first chunk counts: the rest depends on the client.
        let answered_ns = if self.first_chunk_ns == 0 {
            now_ns
        } else {
            self.first_chunk_ns
        };
        let took_ns = answered_ns.saturating_sub(self.began_ns);
        let settings = &context.metrics.settings;
        let is_slow = took_ns > settings.slow_turn_ns.min(settings.slow_call_ns)
            && !method.is_stream()
            && !method.is_long_running();
        if !is_slow && self.sample.is_none() {
            return;
        }
        let timing = timing.unwrap_or_else(|| Timing::since(self.passed_ns.unwrap_or(now_ns)));
        let remote = context.client(handle.id).0;
        let parts = timing.parts(self.began_ns, answered_ns);
        let call = SlowCall::new(
            method,
            self.request.take(),
            self.response_bytes,
            remote,
            parts,
        );
        if is_slow
            && took_ns > settings.slow_turn_ns
            && call.is_read()
            && context.log_limit.may_log()
        {
            call.warn_slow_read(took_ns, settings.slow_turn_ns);
        }
        if is_slow && took_ns > settings.slow_call_ns && context.log_limit.may_log() {
            call.warn(took_ns);
        }
        if let Some(parent) = self.sample.take() {
            let (service, method) = method.name();
            let began_ns = self.began_ns;
            let request = call.into_request();
            let parts = timing.parts(began_ns, now_ns);
            settings.traces.push(Trace {
                parent: *parent,
                service,
                method,
                request,
                remote,
                ending: Ending::Call(code),
                began_ns,
                parts,
            });
        }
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
        let remote = context.client(id).0;
        let took_ns = now_ns.saturating_sub(began_ns);
        if took_ns > settings.slow_call_ns && now_ns >= self.next_line_ns {
            self.next_line_ns = now_ns + 1_000_000_000;
            SlowCall::native(remote, timing.parts(began_ns, now_ns)).warn(took_ns);
        }
        if timing.is_sampled && settings.traces.settings.is_enabled {
            settings.traces.push(Trace {
                parent: timing.parent.as_deref().map_or(Parent::NONE, native_parent),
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
