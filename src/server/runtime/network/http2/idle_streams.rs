//! Ends the streams that clients have leaked. A client at the limit on streams would hold back all further calls.
//!
//! A stream ends only when its place is needed, and never with OK. jetcd half-closes the stream of a refused watch,
//! resumes the watch on another, and applies the end of the first to that watch. So such *refused* streams end last,
//! and with a code after which jetcd closes the watch: after UNAVAILABLE it would deliver each event twice.

use super::call::{Call, Phase};
use super::connection::Http2Connection;
use quoin_etcd::{Code, Method, Status};
use quoin_state::limits;

const IDLE_NS: u64 = limits::IDLE_STREAM_MS * 1_000_000;

impl Http2Connection {
    /// Whether a call is a stream that can deliver nothing before its client sends another message.
    fn is_idle(&self, key: usize, call: &Call) -> bool {
        call.method.client_streaming()
            && call.phase != Phase::Ended
            && call.unanswered == 0
            && call
                .incoming
                .as_ref()
                .is_none_or(|incoming| incoming.is_between_messages())
            && !self.waiting.contains(key)
            && !self.handle.may_deliver(call.number)
    }

    /// Whether a call is a refused stream; see the module.
    fn is_refused(&self, call: &Call) -> bool {
        call.is_half_closed && !self.handle.has_had_watch(call.number)
    }

    /// Ends half-closed watch streams that are idle, because other connections need their places.
    #[cold]
    pub fn end_half_closed_streams(&mut self) {
        let mut idle = self.idle_streams(|call| call.is_half_closed);
        idle.retain(|key| !self.is_refused(&self.calls[*key]));
        self.end_idle(&idle, limits::FRAMES_PER_TURN);
    }

    /// Ends the watch streams that have been idle for the longest time, because another stream would be refused.
    #[cold]
    pub fn end_idle_watch_streams(&mut self) {
        // The search visits all calls. So it runs once in a turn, and ends as many as a turn can begin.
        if std::mem::replace(&mut self.has_searched_idle, true) {
            return;
        }
        let now_ns = self.handle.now_ns();
        let idle = self.idle_streams(|call| {
            call.method == Method::Watch
                && (call.phase == Phase::Started || now_ns >= call.active_ns + IDLE_NS)
        });
        self.end_idle(&idle, limits::FRAMES_PER_TURN / 2);
    }

    /// Ends streams that have been idle for long, if they leave too few to short calls.
    #[cold]
    pub fn end_surplus_streams(&mut self, now_ns: u64) {
        if self.calls.len() <= self.lasting_streams_max() {
            return;
        }
        let idle = self.idle_streams(|call| now_ns >= call.active_ns + IDLE_NS);
        let open_ended = self
            .calls
            .iter()
            .filter(|(_, call)| call.method.is_open_ended());
        let idle_renewals = idle
            .iter()
            .filter(|key| self.calls[**key].method == Method::LeaseKeepAlive);
        let lasting = open_ended.count() + idle_renewals.count();
        self.end_idle(&idle, lasting.saturating_sub(self.lasting_streams_max()));
        self.watch_for_surplus(now_ns);
    }

    /// Schedules [`Http2Connection::end_surplus_streams`] if the connection is near its limit.
    #[inline]
    pub fn watch_for_surplus(&mut self, now_ns: u64) {
        if self.calls.len() > self.lasting_streams_max() {
            self.add_deadline(now_ns + IDLE_NS);
        }
    }

    /// Open-ended calls leave some streams to the others, and idle streams for renewals leave half as many.
    fn lasting_streams_max(&self) -> usize {
        let streams_max = self.handle.context.access.streams_max;
        (streams_max - streams_max.div_ceil(2 * limits::STREAMS_KEPT_DIVISOR)).max(1) as usize
    }

    /// Returns the keys of the idle streams that satisfy `filter`, the longest idle first. If all are refused streams,
    /// returns only the newest: it is most likely that of a watch that is refused again and again.
    fn idle_streams(&mut self, filter: impl Fn(&Call) -> bool) -> Vec<usize> {
        // The last response of a stream may still be in the front.
        self.take_responses();
        let calls = self
            .calls
            .iter()
            .filter(|(key, call)| filter(call) && self.is_idle(*key, call));
        let (refused, mut idle): (Vec<_>, Vec<_>) =
            calls.partition(|(_, call)| self.is_refused(call));
        if idle.is_empty() {
            idle.extend(refused.into_iter().max_by_key(|(_, call)| call.active_ns));
        }
        idle.sort_unstable_by_key(|(_, call)| call.active_ns);
        idle.into_iter().map(|(key, _)| key).collect()
    }

    fn end_idle(&mut self, keys: &[usize], count: usize) {
        for &key in keys.iter().take(count) {
            // Clients open a stream again only after UNAVAILABLE.
            let code = if self.is_refused(&self.calls[key]) {
                Code::ResourceExhausted
            } else {
                Code::Unavailable
            };
            let text = "quoin: this stream was idle, and there are too many streams";
            self.end(key, Err(Status::new(code, text)));
            if self.calls.contains(key) {
                self.send(key);
            }
        }
    }
}
