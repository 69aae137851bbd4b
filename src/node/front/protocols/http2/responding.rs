//! Turns the front's responses into frames, and counts them until the socket has accepted them.

use super::connection::{Http2, Stage};
use super::route_events::RouteEvent;
use super::stream::{Kind, Phase};
use crate::connections::call_response::CallResponse;
use crate::connections::output::Taken;
use bytes::Bytes;
use quoin_etcd::{Status, message};
use quoin_http2::{ErrorCode, StreamId};
use quoin_state::limits;

impl Http2<'_> {
    /// Encodes what may be sent now, and returns the bytes for the socket. They begin with those that it has not
    /// accepted yet.
    pub fn output(&mut self) -> &[u8] {
        self.begin();
        self.deliver_responses();
        self.open_windows();
        for _ in 0..limits::ENDED_CALLS_PER_TURN {
            let Some(id) = self.state.sender.next_to_retry() else {
                break;
            };
            self.unblock(id);
        }
        while let Some(id) = self.state.sender.next(&self.state.session) {
            self.send_frame(id);
        }
        if self.state.stage < Stage::Ended && self.state.session.has_ended() && self.end_streams() {
            self.end_input();
        }
        self.report_output();
        self.report_input();
        &self.state.session.output()[self.state.sent_bytes..]
    }

    /// Records that the socket has accepted `count` bytes of [`Http2::output`]. A `count` of 0 records only that the
    /// client still reads, so that it does not count as stalled.
    pub fn sent(&mut self, count: usize) {
        self.state.sent_bytes += count;
        self.front.sent(0);
        self.report_output();
    }

    /// Reports all that the connection has yet to send, and what that consists of. The front charges the budget with it,
    /// and decides from it what has to pause.
    pub(super) fn report_output(&mut self) {
        let state = &mut *self.state;
        let client = &mut self.front.client;
        assert!(
            state.sent_bytes <= state.session.output().len(),
            "more was sent than encoded"
        );
        if state.sent_bytes == state.session.output().len() {
            client
                .shared
                .recycle(std::mem::take(state.session.output_mut()));
            state.sender.output_sent();
            state.sent_bytes = 0;
        }
        let (backlog, encoded_events) = state.sender.backlog();
        let unsent = backlog.total() + state.session.output().len();
        self.front.http().replace_taken(Taken {
            bytes: unsent,
            unwatched: unsent - backlog.events - backlog.blocked_events - encoded_events,
            blocked: backlog.blocked_events + backlog.blocked_other,
            blocked_events: backlog.blocked_events,
        });
    }

    /// Hands the front's responses to their streams.
    pub(super) fn deliver_responses(&mut self) {
        if !self.front.client.connection.output.has_responses() {
            return;
        }
        let mut responses = self.front.http().take_responses();
        // The events of a watch then share frames, instead of having one each.
        responses.join_unasked();
        let capacity = responses.bytes.capacity();
        let buffer = Bytes::from(responses.bytes);
        // A slice of `buffer` keeps the whole buffer allocated, but only its own bytes are charged. So a part that has
        // to wait is copied, unless it fills at least half of the buffer.
        let keep = |part: &[u8]| {
            if 2 * part.len() >= capacity {
                buffer.slice_ref(part)
            } else {
                Bytes::copy_from_slice(part)
            }
        };
        let mut start = 0;
        for response in responses.list {
            let bytes = &buffer[start..response.end];
            start = response.end;
            self.deliver(response, bytes, keep);
        }
        if let Ok(unshared) = buffer.try_into_mut() {
            self.front.client.shared.recycle(unshared.into());
        }
    }

    fn deliver(&mut self, response: CallResponse, bytes: &[u8], keep: impl Fn(&[u8]) -> Bytes) {
        let (now_ns, state) = (self.now_ns(), &mut *self.state);
        let id = StreamId(response.stream as u32);
        let Some(stream) = state.streams.get_mut(&id) else {
            return;
        };
        let call = match &mut stream.kind {
            Kind::Call(call) => call,
            Kind::Route(route) => {
                let held = stream.outgoing.held_bytes() + bytes.len();
                state.sender.set_held(
                    id,
                    &mut stream.outgoing,
                    held,
                    route.state.subscription.is_some(),
                );
                state
                    .events
                    .push_back(RouteEvent::Response(id, response, keep(bytes)));
                return self.review_output(id);
            }
        };
        if std::mem::take(&mut call.needs_page) && response.refused.is_none() {
            return state.events.push_back(RouteEvent::Page(id, call.method()));
        }
        call.needs_chunk = response.more;
        if !response.unsolicited && !response.more {
            call.unanswered = call.unanswered.saturating_sub(1);
        }
        if let Some(status) = response.refused {
            return self.deliver_refusal(id, status);
        }
        let counters = &self.front.client.shared.metrics.call_counters;
        counters.sent_bytes.add(bytes.len() as u64);
        if !response.more || call.method().server_streaming() {
            counters.of(call.method()).sent.add(response.count as u64);
        }
        call.missing_bytes = message::missing_bytes(bytes, call.missing_bytes);
        if !stream.has_head && stream.outgoing.is_empty() {
            call.timed.response_bytes =
                (bytes.len() + call.missing_bytes).saturating_sub(message::PREFIX_BYTES);
            call.timed.first_chunk_ns = if response.more { now_ns } else { 0 };
        }
        let is_answered = call.unanswered == 0 && stream.incoming.is_closed;
        // Otherwise the head waits with the body. Too many encoded heads would keep the connection from being read.
        if state.session.output().len() < limits::ENCODED_BYTES {
            stream.send_head(id, &mut state.session);
        }
        let rest = state
            .sender
            .send_now(&mut state.session, id, &stream.outgoing, bytes);
        if !rest.is_empty() {
            state.sender.queue(id, &mut stream.outgoing, keep(rest));
        }
        if is_answered {
            self.end_call(id, Ok(()));
        } else {
            self.review_output(id);
        }
    }

    /// Ends a call of which the front has refused a message: at once, or after the responses to its other messages.
    fn deliver_refusal(&mut self, id: StreamId, status: Status) {
        let Some(Kind::Call(call)) = self.state.streams.get_mut(&id).map(|it| &mut it.kind) else {
            return;
        };
        let method = call.method();
        if call.phase != Phase::Ended {
            let first = call.error.get_or_insert_with(|| Box::new(status));
            if call.unanswered > 0 && method.answers_others_before(first) {
                return self.close_input(id);
            }
            self.end_call(id, Ok(()));
        }
    }

    /// Records that the window of a stream may have opened.
    pub(super) fn unblock(&mut self, id: StreamId) {
        if let Some(stream) = self.state.streams.get_mut(&id) {
            self.state.sender.unblock(id, &mut stream.outgoing);
        }
    }

    fn send_frame(&mut self, id: StreamId) {
        let (now_ns, state) = (self.now_ns(), &mut *self.state);
        if let Some(stream) = state.streams.get_mut(&id) {
            stream.send_head(id, &mut state.session);
            state
                .sender
                .send_frame(&mut state.session, id, &mut stream.outgoing, now_ns);
            if stream.outgoing.is_empty() && stream.call().is_none() {
                state.events.push_back(RouteEvent::Ready(id));
            }
            self.review_output(id);
        }
    }

    /// Acts on what a stream has left to send: ends it, asks for more of its response, or pauses its watches.
    pub(super) fn review_output(&mut self, id: StreamId) {
        let Some(stream) = self.state.streams.get_mut(&id) else {
            return;
        };
        let is_sent = stream.outgoing.is_empty();
        let subscription = match &mut stream.kind {
            Kind::Call(call) if is_sent && call.phase == Phase::Ended => {
                return self.send_trailers(id);
            }
            Kind::Route(_) if is_sent && stream.incoming.is_closed => {
                return self.reset(id, ErrorCode::NoError);
            }
            Kind::Call(call) => {
                if is_sent && std::mem::take(&mut call.needs_chunk) {
                    self.front.http().continue_response(id.0.into());
                }
                call.method().is_subscription().then_some(id.0.into())
            }
            Kind::Route(route) => route.state.subscription,
        };
        if let Some(number) = subscription
            && stream.is_stalled != stream.outgoing.is_stalled()
        {
            stream.is_stalled = !stream.is_stalled;
            self.front.http().set_stalled(number, stream.is_stalled);
        }
    }
}
