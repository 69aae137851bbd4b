//! Ends the streams that clients have leaked. A client at the limit on streams would hold back all further calls.
//!
//! A stream is ended only when its place is needed, and never with OK.
//!
//! A *refused* stream is one that its client has half-closed, and on which no watch was ever created. Such streams need
//! care because of jetcd: it half-closes the stream of a refused watch, resumes the watch on another stream, and then
//! applies the end of the first stream to that watch. So refused streams are ended last, and with RESOURCE_EXHAUSTED,
//! after which jetcd closes the watch. After UNAVAILABLE it would deliver each event twice.

use super::connection::Http2;
use super::stream::{Call, Phase, Stream};
use quoin_etcd::{Code, Method, Status};
use quoin_http2::StreamId;
use quoin_state::limits;

/// A connection is near its limit on streams if only one of this many is free. Idle streams are then ended.
const STREAMS_KEPT_DIVISOR: u32 = 16;
/// A connection may be searched for idle streams once in this time multiplied by the number of its streams.
const PAUSE_NS_PER_STREAM: u64 = 1_000;

const IDLE_NS: u64 = limits::IDLE_STREAM_MS * 1_000_000;

impl Http2<'_> {
    /// Returns whether a call is a stream that can deliver nothing before its client sends another message.
    fn is_idle(&self, id: StreamId, stream: &Stream, call: &Call) -> bool {
        let (client, router) = (&self.front.client, &*self.front.router);
        call.method().client_streaming()
            && call.phase != Phase::Ended
            && call.unanswered == 0
            && stream.incoming.bytes().is_empty()
            && router.is_stream_idle(client, id.0.into())
    }

    /// Returns whether a call is a refused stream.
    fn is_refused(&self, id: StreamId) -> bool {
        let has_had_watch = self
            .front
            .client
            .connection
            .watches
            .get(id.0.into())
            .is_some();
        self.state.streams[&id].incoming.has_ended && !has_had_watch
    }

    /// Returns how many streams one search for idle ones ends. A search visits all streams of the connection, so the
    /// batch grows with their number, and the next search is not needed soon.
    fn batch_size(&self) -> usize {
        (self.state.streams.len() / 64).max(128)
    }

    /// Ends the idle streams whose places other connections need, or the connection's own short calls.
    pub(super) fn review_idle_streams(&mut self) {
        let calls = self.front.client.connection.protocol.calls();
        if std::mem::take(&mut calls.has_stream_shortage) {
            let mut idle = self.idle_streams(|stream, _| stream.incoming.has_ended);
            idle.retain(|id| !self.is_refused(*id));
            self.end_idle(&idle, 2 * self.batch_size());
        }
        let (now_ns, planned) = (self.now_ns(), &mut self.state.surplus_check_ns);
        if planned.take_if(|at_ns| *at_ns <= now_ns).is_some() {
            self.end_surplus_streams();
        }
    }

    /// Ends the watch streams that have been idle for the longest time, because another stream needs a place.
    /// Returns whether there were any.
    #[cold]
    pub(super) fn end_idle_watch_streams(&mut self) -> bool {
        let now_ns = self.now_ns();
        if now_ns < self.state.next_search_ns {
            return false;
        }
        let idle = self.idle_streams(|_, call| {
            call.method() == Method::Watch
                && (call.phase == Phase::Started || now_ns >= call.active_ns + IDLE_NS)
        });
        if idle.len() < self.batch_size() {
            self.state.next_search_ns =
                now_ns + self.state.streams.len() as u64 * PAUSE_NS_PER_STREAM;
        }
        self.end_idle(&idle, self.batch_size());
        !idle.is_empty()
    }

    /// Ends streams that have been idle for long, while lasting streams exceed [`Http2::lasting_streams_max`]. They
    /// would otherwise leave too few streams for short calls.
    #[cold]
    fn end_surplus_streams(&mut self) {
        let now_ns = self.now_ns();
        let idle = self.idle_streams(|_, call| now_ns >= call.active_ns + IDLE_NS);
        let streams = &self.state.streams;
        let open_ended = streams
            .values()
            .filter_map(Stream::call)
            .filter(|call| call.method().is_open_ended());
        let idle_renewals = idle
            .iter()
            .filter_map(|id| streams[id].call())
            .filter(|call| call.method() == Method::LeaseKeepAlive);
        // Further open-ended calls must not cost a client the stream on which it renews its leases.
        let lasting =
            open_ended.count().min(self.open_ended_streams_usual()) + idle_renewals.count();
        self.end_idle(&idle, lasting.saturating_sub(self.lasting_streams_max()));
        self.plan_surplus_check();
    }

    /// Plans [`Http2::end_surplus_streams`] if the connection is near its limit.
    #[inline]
    pub(super) fn plan_surplus_check(&mut self) {
        if self.state.streams.len() > self.lasting_streams_max() {
            let at_ns = self.now_ns() + IDLE_NS;
            self.state.surplus_check_ns.get_or_insert(at_ns);
        }
    }

    /// Returns how many streams open-ended calls may take before the idle ones among them are ended.
    pub(super) fn open_ended_streams_usual(&self) -> usize {
        let streams_max = self.state.streams_max;
        (streams_max - streams_max.div_ceil(STREAMS_KEPT_DIVISOR)) as usize
    }

    /// The same for them and the idle streams for renewals together, which may take half of the further streams.
    fn lasting_streams_max(&self) -> usize {
        let streams_max = self.state.streams_max;
        (streams_max - streams_max.div_ceil(2 * STREAMS_KEPT_DIVISOR)).max(1) as usize
    }

    /// Returns the idle streams that satisfy `filter`, the longest idle first. If all are refused streams, returns only
    /// the newest: it is most likely that of a watch that is refused again and again.
    fn idle_streams(&mut self, filter: impl Fn(&Stream, &Call) -> bool) -> Vec<StreamId> {
        // A stream whose last response is still in the front counts as unanswered, and would not be found idle.
        self.deliver_responses();
        let found = self.state.streams.iter().filter_map(|(id, stream)| {
            let call = stream
                .call()
                .filter(|call| filter(stream, call) && self.is_idle(*id, stream, call))?;
            Some((call.active_ns, *id))
        });
        let (refused, mut idle): (Vec<_>, Vec<_>) = found.partition(|(_, id)| self.is_refused(*id));
        if idle.is_empty() {
            idle.extend(refused.into_iter().max());
        }
        idle.sort_unstable();
        idle.into_iter().map(|(_, id)| id).collect()
    }

    fn end_idle(&mut self, streams: &[StreamId], count: usize) {
        for &id in streams.iter().take(count) {
            // Clients open a stream again only after UNAVAILABLE, so that is the usual code. A refused stream must not
            // get it; see the module.
            let code = if self.is_refused(id) {
                Code::ResourceExhausted
            } else {
                Code::Unavailable
            };
            let text = "quoin: this stream was idle, and there are too many streams";
            self.end_call(id, Err(Status::new(code, text)));
        }
    }
}
