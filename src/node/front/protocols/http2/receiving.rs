//! Decodes the frames of a connection, and keeps the data of each stream until it is served.

use super::connection::{Http2, Stage};
use super::lanes::Lane;
use super::route_events::RouteEvent;
use super::stream::{Input, Kind};
use super::upkeep::LAST_PING;
use super::uploads::Need;
use crate::flow_control::scheduler::Allowance;
use quoin_http2::{ErrorCode, Event, Fields, StreamId};
use quoin_protocol::api;
use quoin_state::limits;

/// Each frame costs one unit of [`limits::QUANTUM`], and one more for each this many bytes of a body.
const DATA_BYTES_PER_COST: usize = 4 * limits::KIB;
/// Any other frame costs one more unit for each this many bytes of the frame and of its decoded fields.
const OTHER_BYTES_PER_COST: usize = 256;

impl Http2<'_> {
    /// Processes the `bytes` that were received, if any, and continues what has waited.
    pub fn receive(&mut self, bytes: &[u8]) {
        let now_ns = self.now_ns();
        self.begin();
        self.deliver_responses();
        if !bytes.is_empty() {
            self.state.pings.hear(now_ns);
        }
        let has_frames = !bytes.is_empty() || self.state.kept.is_held;
        if (has_frames || !self.state.lanes.is_empty()) && !self.state.session.has_ended() {
            let bytes = self.complete_kept_frame(bytes);
            self.decode_and_serve(bytes, has_frames);
        }
        self.upkeep();
        self.note_full_lanes();
    }

    /// Adds to the kept frames what must be decoded with them, and returns the rest of `bytes`, which needs no copy.
    fn complete_kept_frame<'b>(&mut self, mut bytes: &'b [u8]) -> &'b [u8] {
        while !self.state.kept.bytes.is_empty() && !bytes.is_empty() {
            let missing = if self.state.kept.is_held {
                bytes.len()
            } else {
                self.state.session.missing_bytes(&self.state.kept.bytes)
            };
            if missing == 0 {
                break;
            }
            let (more, rest) = bytes.split_at(missing.min(bytes.len()));
            self.keep(more);
            bytes = rest;
        }
        bytes
    }

    /// Keeps bytes that cannot be decoded yet. They cannot be dropped without ending all streams of the connection, so
    /// they are kept even beyond the budget for input: up to about one frame, or one read from the socket while the
    /// input is held. A connection whose incomplete frame needs more than that is closed.
    fn keep(&mut self, bytes: &[u8]) {
        let (kept, client) = (&mut self.state.kept, &mut self.front.client);
        kept.bytes.extend_from_slice(bytes);
        if !client.charge_input(bytes.len()) {
            client.count_input(bytes.len());
            if !kept.is_held && kept.bytes.len() > limits::INPUT_SLACK_BYTES {
                client.abandon("no memory is left for the headers of its request");
            }
        }
    }

    /// Decodes the kept frames and then `new` ones, and serves calls, as far as the scheduler allows. Decoding gets up
    /// to half of the allowance before any call is served. Otherwise expensive calls could use all of it, and a renewal
    /// that has arrived behind them would not be found.
    fn decode_and_serve(&mut self, mut new: &[u8], mut has_frames: bool) {
        let now_ns = self.now_ns();
        let mut allowance = self.front.allowance();
        let mut kept = std::mem::take(&mut self.state.kept.bytes);
        let mut old = &kept[..];
        while !allowance.is_used() {
            has_frames = allowance.spend_part(allowance.left().div_ceil(2), |half| {
                self.decode(&mut old, half) || old.is_empty() && self.decode(&mut new, half)
            });
            self.serve_lanes(&mut allowance);
            if !has_frames || !self.may_decode() {
                break;
            }
        }
        let used = kept.len() - old.len();
        if used > 0 {
            self.front.client.free_input(used);
            kept = old.to_vec();
        }
        let frames = &mut self.state.kept;
        if used > 0 || kept.is_empty() || frames.is_held {
            frames.since_ns = now_ns;
        }
        (frames.is_held, frames.bytes) = (has_frames, kept);
        if !new.is_empty() {
            self.keep(new);
        }
        if allowance.is_used() && (has_frames || !self.state.lanes.is_empty()) {
            self.front.wait_for_quantum();
        }
        self.front.settle(allowance);
    }

    /// Returns whether further frames may be decoded. Many frames, such as a ping or the headers of a refused call, add
    /// a reply to the output. So decoding stops while too many of these replies are unsent: otherwise a client that
    /// reads nothing could make the output grow without a bound.
    pub(super) fn may_decode(&self) -> bool {
        let bodies = self.state.sender.encoded_bytes();
        let replies = self.state.session.output().len() - bodies;
        // `replies` also includes the headers and trailers of ordinary responses. The limit therefore grows with their
        // bodies, so that responses which wait for the socket do not keep a renewal from being decoded.
        // The replies of this turn are not yet deducted from the budget, so they have to fit into what is left of it.
        // Those of earlier turns thus count twice, which only makes a client that does not read wait sooner.
        replies < limits::OUTPUT_BYTES_RESERVED.max(bodies)
            || replies < limits::OUTPUT_BYTES_PER_CONNECTION.min(self.front.response_budget())
    }

    /// Decodes frames, and removes them from `bytes`. Returns whether a limit has kept it from looking for more.
    fn decode(&mut self, bytes: &mut &[u8], allowance: &mut Allowance) -> bool {
        let mut fields = std::mem::take(self.fields);
        let is_limited = loop {
            let before = bytes.len();
            if before > 0 && (allowance.is_used() || !self.may_decode()) {
                break true;
            }
            let Some(event) = self.state.session.receive(bytes, &mut fields) else {
                break false;
            };
            let bytes_per_cost = match event {
                Event::Data { .. } => DATA_BYTES_PER_COST,
                _ => OTHER_BYTES_PER_COST,
            };
            let decoded_bytes = before - bytes.len() + fields.text_bytes();
            allowance.charge_framing(1 + decoded_bytes / bytes_per_cost);
            self.handle(event, &fields);
        };
        *self.fields = fields;
        is_limited
    }

    fn handle(&mut self, event: Event<'_>, fields: &Fields) {
        let now_ns = self.now_ns();
        let state = &mut *self.state;
        match event {
            Event::Headers { stream, ends } => self.open(stream, fields, ends),
            Event::Data {
                stream,
                payload,
                ends,
            } => self.receive_data(stream, payload, ends),
            Event::Reset(stream) => self.remove(stream),
            Event::WindowOpened(id) => self.unblock(id),
            Event::WindowsOpened => state.sender.retry_all(),
            Event::Ping(payload) => state.pings.receive(&mut state.session, payload, now_ns),
            Event::Pong(LAST_PING) => self.drain(),
            Event::Pong(_) | Event::Handled => {}
        }
    }

    fn receive_data(&mut self, id: StreamId, payload: &[u8], ends: bool) {
        let (now_ns, state) = (self.now_ns(), &mut *self.state);
        let Some(stream) = state.streams.get_mut(&id) else {
            return;
        };
        stream.incoming.has_ended |= ends;
        if let Kind::Route(route) = &mut stream.kind {
            route.received_bytes += payload.len();
            if !route.has_valid_length(ends) {
                return self.reset(id, ErrorCode::Protocol);
            }
            state.events.push_back(RouteEvent::Ready(id));
        }
        if !stream.incoming.is_closed && !payload.is_empty() {
            let incoming = &mut stream.incoming;
            state
                .uploads
                .record_progress(id, &mut incoming.upload, now_ns);
            // Nothing can hold back the beginnings of long messages, so memory is borrowed while some are queued. If that
            // fails, too, the newest are refused, so that the others end.
            let (client, queued) = (&mut self.front.client, state.uploads.last_queued());
            let is_charged = client.charge_input_or_slack(payload.len())
                || queued.is_some() && client.borrow_input(payload.len());
            if !is_charged {
                let last = queued.unwrap_or(id);
                self.refuse_upload(last);
                if last == id {
                    return;
                }
                self.front.client.count_input(payload.len());
            }
            let stream = self.state.streams.get_mut(&id).expect("it is open");
            stream.incoming.append(payload);
        }
        self.review_input(id);
    }

    /// Ends a stream for whose message there is no memory.
    #[cold]
    fn refuse_upload(&mut self, id: StreamId) {
        let stream = self.state.streams.get_mut(&id).expect("it is open");
        let bytes = stream.incoming.bytes().len();
        stream.incoming.consume(bytes);
        self.front.client.free_input(bytes);
        match stream.kind {
            Kind::Call(_) => self.end_call(id, Err(api::Error::TooManyRequests.into())),
            Kind::Route(_) => self.refuse_route(id),
        }
    }

    /// Acts on what a stream has received: lets it wait for its turn, asks for more, or ends it.
    pub(super) fn review_input(&mut self, id: StreamId) {
        let (now_ns, bytes_max) = (self.now_ns(), self.front.message_bytes_max());
        let state = &mut *self.state;
        let Some(stream) = state
            .streams
            .get_mut(&id)
            .filter(|it| !it.incoming.is_closed)
        else {
            return;
        };
        let need = match &stream.kind {
            // JSON is longer than its message, because base64 turns three bytes into four.
            Kind::Route(route) => route.need(stream, 2 * bytes_max),
            Kind::Call(call) => match call.inspect(&stream.incoming, bytes_max) {
                Ok(Input::Wait(need)) => need,
                Ok(Input::Serve(need)) => {
                    if !std::mem::replace(&mut stream.incoming.is_in_lane, true) {
                        state.lanes.of_mut(Lane::of(call.method())).push_back(id);
                    }
                    need
                }
                // In a call such as a watch, messages come without being asked for. So the call goes on after its
                // client has half-closed the stream.
                Ok(Input::End) if !call.method().has_response_per_message() => Need::Nothing,
                Ok(Input::End) if call.unanswered > 0 => return self.close_input(id),
                Ok(Input::End) => return self.end_call(id, Ok(())),
                Err(status) => return self.end_call(id, Err(status)),
            },
        };
        state
            .uploads
            .update(id, &mut stream.incoming.upload, need, now_ns);
        if let Some(bytes) = stream.wanted_window() {
            state.session.open_window(id, bytes);
        }
    }

    /// Admits queued messages, and opens the connection's window, as far as there is memory.
    pub(super) fn open_windows(&mut self) {
        let now_ns = self.now_ns();
        while let Some(id) = self.state.uploads.next_to_admit(self.state.free_ns, now_ns) {
            let stream = self.state.streams.get_mut(&id).expect("it is queued");
            let upload = &mut stream.incoming.upload;
            self.state.uploads.await_rest(id, upload, now_ns);
            self.review_input(id);
        }
        if let Some(bytes) = self.state.uploads.wanted_window() {
            self.state.session.open_connection_window(bytes);
        }
    }

    /// Tells the front since when the client has left a frame incomplete, and whether a stop has to wait for its calls.
    pub(super) fn report_input(&mut self) {
        let (state, kept) = (&*self.state, &self.state.kept);
        let calls = self.front.client.connection.protocol.calls();
        calls.partial_since_ns = (!kept.bytes.is_empty() && !kept.is_held).then_some(kept.since_ns);
        calls.expects_calls = state.stage < Stage::Draining
            || !state.failing.is_empty()
            || !state.events.is_empty()
            || state.uploads.longest_silent().is_some();
    }
}
