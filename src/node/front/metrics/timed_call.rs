//! Times a call of etcd's API from its headers to its end. The front reports it if it is sampled or slow.

use super::logged_request::LoggedRequest;
use super::timings::{Sample, Timing, Timings};
use crate::requests::ids::ConnectionId;
use quoin_etcd::{Code, Method};

/// The times of a call over gRPC or JSON.
#[derive(Debug)]
pub struct TimedCall {
    method: Method,
    sample: Option<Box<Sample>>,
    began_ns: u64,
    /// When its first message was served.
    served_ns: Option<u64>,
    request: Option<LoggedRequest>,
    /// When the first chunk of its response was ready; 0 if that has no chunks.
    pub first_chunk_ns: u64,
    /// The length of the first message of its response.
    pub response_bytes: usize,
}

/// A call that has ended, and was sampled or slow.
#[derive(Debug)]
pub struct EndedCall {
    /// Its method.
    pub method: Method,
    /// Its status.
    pub code: Code,
    /// Present if it needs a trace.
    pub sample: Option<Box<Sample>>,
    /// Whether it took longer than the threshold for slow requests. Streams, and methods that are expected to take
    /// long, never count as slow.
    pub is_slow: bool,
    /// When its headers arrived.
    pub began_ns: u64,
    /// When its response began. The log counts the time until then, because the rest depends on the client.
    pub answered_ns: u64,
    /// When it ended.
    pub ended_ns: u64,
    /// Where that time went.
    pub timing: Timing,
    /// Its request, if that concerns keys.
    pub request: Option<LoggedRequest>,
    /// The length of the first message of its response.
    pub response_bytes: usize,
}

impl TimedCall {
    /// Begins a call whose headers have arrived.
    pub fn new(method: Method, sample: Option<Box<Sample>>, began_ns: u64) -> TimedCall {
        TimedCall {
            method,
            sample,
            began_ns,
            served_ns: None,
            request: None,
            first_chunk_ns: 0,
            response_bytes: 0,
        }
    }

    pub(crate) fn is_sampled(&self) -> bool {
        self.sample.is_some()
    }

    /// Records a message of the call that has this `key`. For a sampled call, this creates the record of its times, so
    /// it must be called before the message is served, or short waits would not be recorded.
    pub(crate) fn record_message(
        &mut self,
        timings: &mut Timings,
        key: (ConnectionId, u64),
        message: &[u8],
        now_ns: u64,
    ) {
        self.served_ns.get_or_insert(now_ns);
        self.request = LoggedRequest::new(self.method, message);
        if self.is_sampled() && !self.method.is_stream() {
            timings.sample(key, None, now_ns);
        }
    }

    /// Returns the method of the call, and for how long it has been open.
    pub(crate) fn elapsed(&self, now_ns: u64) -> (Method, u64) {
        (self.method, now_ns.saturating_sub(self.began_ns))
    }

    /// Ends the call that has this `key`, and returns it if it has to be reported.
    pub(crate) fn end(
        &mut self,
        timings: &mut Timings,
        key: (ConnectionId, u64),
        code: Code,
        now_ns: u64,
    ) -> Option<EndedCall> {
        let (method, timing) = (self.method, timings.take(key));
        let answered_ns = if self.first_chunk_ns == 0 {
            now_ns
        } else {
            self.first_chunk_ns
        };
        let is_slow = answered_ns.saturating_sub(self.began_ns) > timings.slow_ns
            && !method.is_stream()
            && !method.is_long_running();
        (is_slow || self.is_sampled()).then(|| EndedCall {
            method,
            code,
            sample: self.sample.take(),
            is_slow,
            began_ns: self.began_ns,
            answered_ns,
            ended_ns: now_ns,
            timing: timing.unwrap_or_else(|| Timing::since(self.served_ns.unwrap_or(now_ns))),
            request: self.request.take(),
            response_bytes: self.response_bytes,
        })
    }
}
