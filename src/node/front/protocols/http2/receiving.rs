//! Decodes the frames of a connection, and keeps the data of each stream until it is served.

use super::connection::Http2;
use super::head::are_valid_trailers;
use super::lanes::Lane;
use super::route_events::RouteEvent;
use super::stream::{Input, Kind};
use super::uploads::Need;
use crate::flow_control::scheduler::Allowance;
use quoin_http2::{ErrorCode, Event, Fields, StreamId};
use quoin_protocol::api;
use quoin_state::limits;

/// Each frame costs one unit of [`limits::QUANTUM`], and one more for each this many bytes of a body.
const DATA_BYTES_PER_COST: usize = 4 * limits::KIB;
/// Any other frame costs one more unit for each this many bytes of the frame and of its decoded fields.
const OTHER_BYTES_PER_COST: usize = 256;
/// New settings may change the window of every stream, so they cost one more unit for each this many streams.
const STREAMS_PER_COST: usize = 16;

impl Http2<'_> {
    /// Processes the `bytes` that were received, if any, and continues what has waited.
    pub fn receive(&mut self, bytes: &[u8], now_ns: u64) {
        self.begin(now_ns);
        self.deliver_responses();
        self.upkeep();
        let has_frames = !bytes.is_empty() || self.state.kept.is_held;
        if (has_frames || !self.state.lanes.is_empty()) && !self.state.session.has_ended() {
            let bytes = self.complete_kept_frame(bytes);
            self.decode_and_serve(bytes, has_frames);
        }
        // After a stall of the server, a stream in use looks idle until the frames that have arrived are decoded.
        self.run_due_surplus_check();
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
        let mut allowance = self.front.allowance(now_ns);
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

    /// Returns when decoding may continue after a burst of new settings; see `KeptFrames::settled_ns`.
    pub(super) fn decodes_from_ns(&self) -> u64 {
        self.state
            .kept
            .settled_ns
            .saturating_sub(limits::SETTINGS_BURST_MS * 1_000_000)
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
        let fits = replies < limits::OUTPUT_BYTES_RESERVED.max(bodies)
            || replies < limits::OUTPUT_BYTES_PER_CONNECTION.min(self.front.response_budget());
        fits && self.now_ns() >= self.decodes_from_ns()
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
            self.handle(event, &fields, allowance);
        };
        *self.fields = fields;
        is_limited
    }

    fn handle(&mut self, event: Event<'_>, fields: &Fields, allowance: &mut Allowance) {
        let now_ns = self.now_ns();
        let state = &mut *self.state;
        match event {
            Event::Headers { stream, ends } if !state.streams.contains_key(&stream) => {
                self.open(stream, fields, ends)
            }
            Event::Headers { stream, ends } if ends && are_valid_trailers(fields) => {
                self.receive_data(stream, &[], ends)
            }
            Event::Headers { stream, .. } => self.reset(stream, ErrorCode::Protocol),
            Event::Data {
                stream,
                payload,
                ends,
            } => self.receive_data(stream, payload, ends),
            Event::Reset(stream) => self.remove(stream),
            Event::WindowOpened(id) => {
                if let Some(stream) = state.streams.get_mut(&id) {
                    state.sender.unblock(id, &mut stream.outgoing);
                }
            }
            Event::SettingsChanged => {
                for (id, stream) in &mut state.streams {
                    state.sender.unblock(*id, &mut stream.outgoing);
                }
                // To apply the settings, nghttp2 has visited its whole table of streams. That can cost more than the
                // scheduler lets a connection owe, so `settled_ns` also limits the rate of such frames.
                let entries = state
                    .streams
                    .len()
                    .max(state.table_bytes / limits::STREAM_TABLE_BYTES);
                let pause_ns = entries as u64 * limits::PAUSE_NS_PER_STREAM;
                state.kept.settled_ns = state.kept.settled_ns.max(now_ns) + pause_ns;
                allowance.charge_framing(entries / STREAMS_PER_COST);
            }
            Event::Ping(payload) => self.receive_ping(payload),
            Event::Pong(payload) => self.receive_pong(payload),
            Event::Handled => {}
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
            state
                .uploads
                .record_progress(&stream.incoming.upload, now_ns);
            if !self.front.client.charge_input_or_slack(payload.len()) {
                let bytes = stream.incoming.bytes().len();
                stream.incoming.consume(bytes);
                self.front.client.free_input(bytes);
                return match stream.kind {
                    Kind::Call(_) => self.end_call(id, Err(api::Error::TooManyRequests.into())),
                    Kind::Route(_) => self.refuse_route(id),
                };
            }
            stream.incoming.append(payload);
        }
        self.review_input(id);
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
            Kind::Route(route) => route.need(&stream.incoming, 2 * bytes_max),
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
        if let Some(bytes) = stream.wanted_window(state.session.initial_window()) {
            state.session.open_window(id, bytes);
        }
    }

    /// Admits queued messages as far as there is memory, and adjusts the initial window. Also tells the front since
    /// when the client has left a frame or a message incomplete, so that the front can close a connection that stalls.
    pub(super) fn control_uploads(&mut self) {
        let (now_ns, state) = (self.now_ns(), &mut *self.state);
        if state.kept.is_held || self.front.client.waits_for_memory() {
            state.uploads.record_pause(now_ns);
        }
        while let Some(id) = self.state.uploads.next_to_admit(now_ns) {
            let stream = self
                .state
                .streams
                .get_mut(&id)
                .expect("a stream that ends leaves the queue");
            self.state
                .uploads
                .admit(&mut stream.incoming.upload, now_ns);
            self.review_input(id);
        }
        let state = &mut *self.state;
        if state
            .uploads
            .adjust_initial_window(&mut state.session, state.streams.len(), now_ns)
        {
            // A lower initial window also shrinks the window of every open stream. The streams that may go on sending,
            // such as those with an admitted message, get theirs back.
            for (id, stream) in &state.streams {
                if let Some(bytes) = stream.wanted_window(state.session.initial_window()) {
                    state.session.open_window(*id, bytes);
                }
            }
        }
        let of_frame = (!state.kept.bytes.is_empty()).then_some(state.kept.since_ns);
        let since_ns = of_frame
            .into_iter()
            .chain(state.uploads.waits_since_ns())
            .min();
        self.front
            .set_partial_since(since_ns.filter(|_| !state.kept.is_held));
    }
}
