//! The bytes that a native client sends: the preamble, then frames. Each complete frame is a
//! request, or one of the `control_frames`.

use super::control_frames::serve_control_frame;
use super::requests;
use crate::connections::clients::{Client, Notice};
use crate::connections::connection::{HttpVersion, Phase};
use crate::flow_control::turn::TurnContext;
use crate::gate::Disposition;
use crate::protocols::connection::FrontConnection;
use crate::requests::get::Get;
use crate::requests::ids::NO_REQUEST;
use crate::requests::operation::Operation;
use quoin_protocol::api;
use quoin_protocol::wire::{
    self, Decoded, Features, FrameDecoder, HelloStatus, Kind, Malformed, ServerHello,
    SniffedProtocol,
};
use quoin_state::limits;

/// The number of bytes that identify any protocol: the length of the preface of HTTP/2.
const SNIFFED_BYTES_MAX: usize = 24;

/// What has become of the next frame of a connection.
enum NextFrame {
    /// It was dispatched or refused, perhaps with further frames of its run.
    Handled { bytes: usize },
    /// See [`Disposition::RecheckAfterBarrier`].
    RecheckAfterBarrier,
    /// It is incomplete or invalid, or waits for memory. No later frame can be served either.
    Unserved,
}

impl NextFrame {
    fn after(disposition: Disposition, bytes: usize) -> NextFrame {
        match disposition {
            Disposition::Handled => NextFrame::Handled { bytes },
            Disposition::RecheckAfterBarrier => NextFrame::RecheckAfterBarrier,
        }
    }

    /// Converts the number of bytes that were handled of a run. The gate handles at least the first frame unless that
    /// needs a barrier, so 0 means that the run must be checked again.
    fn after_run(handled_bytes: usize) -> NextFrame {
        match handled_bytes {
            0 => NextFrame::RecheckAfterBarrier,
            bytes => NextFrame::Handled { bytes },
        }
    }
}

impl FrontConnection<'_> {
    /// Processes bytes received from the client.
    pub fn received(&mut self, bytes: &[u8]) {
        // Every native reply has a revision in its header, even a refusal that reads no root. So the header is brought
        // up to date before any frame is served.
        self.client.shared.refresh_header(self.reader);
        match self.client.connection.phase() {
            Phase::Closing | Phase::Http(_) => {}
            Phase::Preamble => self.receive_preamble(bytes),
            Phase::Serving => self.receive_frames(bytes),
        }
    }

    /// Processes the first bytes of a connection, then serves the rest of `bytes`.
    fn receive_preamble(&mut self, bytes: &[u8]) {
        // Preambles are short, so only a few bytes are kept. If they include the beginning of a
        // frame, the frame is read from `bytes` below.
        let before = self.client.connection.input.len();
        let taken = bytes
            .len()
            .min(wire::CLIENT_PREAMBLE_BYTES.max(SNIFFED_BYTES_MAX));
        self.client.keep_input(&bytes[..taken]);
        match wire::sniff(self.client.connection.input.bytes()) {
            SniffedProtocol::NeedMore => {}
            SniffedProtocol::Native => self.begin_native(bytes, before),
            SniffedProtocol::Http1 => self.begin_http(HttpVersion::One, &bytes[taken..]),
            SniffedProtocol::Http2 => self.begin_http(HttpVersion::Two, &bytes[taken..]),
            other => self.refuse_protocol(other),
        }
    }

    fn begin_http(&mut self, version: HttpVersion, rest: &[u8]) {
        // The HTTP codec needs all bytes of the connection, from the first one on.
        self.client.keep_input(rest);
        let memory = &self.client.shared.budgets.limits;
        self.client.connection.use_http(version, memory);
        self.client.mark_changed();
        self.router.member().close_if_behind(&mut self.client);
    }

    fn refuse_protocol(&mut self, protocol: SniffedProtocol) {
        let client = &mut self.client;
        client.send(wire::refusal(protocol));
        let notice = Notice::UnsupportedProtocol(client.id, protocol);
        client.shared.notice(notice);
        self.router.end_input(client);
    }

    /// Answers the client's preamble if it is complete, and serves the frames after it. `before`
    /// bytes of the preamble have arrived earlier than `bytes`.
    fn begin_native(&mut self, bytes: &[u8], before: usize) {
        let client = &mut self.client;
        let status = match wire::read_client_preamble(client.connection.input.bytes()) {
            Ok(None) => return,
            Ok(Some(())) if self.gate.is_stopping() => HelloStatus::Stopping,
            Ok(Some(())) => HelloStatus::Accepted,
            Err(malformed) => {
                client
                    .shared
                    .notice(Notice::Malformed(client.id, malformed));
                wire::refused_status(malformed)
            }
        };
        let header = client.shared.header;
        client.send(&wire::server_preamble(&ServerHello {
            status,
            frame_bytes_max: u32::try_from(frame_bytes_max(client)).unwrap_or(u32::MAX),
            in_flight_max: limits::REQUESTS_PER_CONNECTION as u32,
            cluster_id: header.cluster_id,
            member_id: header.member_id,
        }));
        if status != HelloStatus::Accepted {
            self.router.end_input(client);
            return;
        }
        client.take_preamble();
        client.connection.use_native();
        self.receive_frames(&bytes[wire::CLIENT_PREAMBLE_BYTES - before..]);
    }

    /// Processes received frames, and keeps the bytes that cannot be used yet.
    fn receive_frames(&mut self, mut bytes: &[u8]) {
        if self.client.connection.input.is_held() {
            // The connection has stopped at a limit, but these bytes were read from the socket before that. They wait
            // behind the frames that are held.
            self.keep_within_budget(bytes);
            return;
        }
        bytes = self.complete_kept_frame(bytes);
        if self.client.connection.phase() != Phase::Serving {
            return;
        }
        if self.client.connection.input.is_empty() {
            let used = self.serve_frames(bytes);
            bytes = &bytes[used..];
        }
        if !bytes.is_empty() && self.client.connection.phase() == Phase::Serving {
            self.keep_within_budget(bytes);
        }
    }

    /// Completes a partially received frame from `bytes`, and serves it. Returns the rest of `bytes`.
    fn complete_kept_frame<'b>(&mut self, mut bytes: &'b [u8]) -> &'b [u8] {
        while !self.client.connection.input.is_empty() && !bytes.is_empty() {
            let input = self.client.connection.input.bytes();
            let total = match self.decoder().decode(input) {
                Ok(Decoded::NeedMore { total }) => total,
                // Not possible: a complete frame would have been served, and invalid bytes would
                // have ended the connection.
                Ok(Decoded::Frame { .. } | Decoded::Unsupported { .. }) | Err(_) => break,
            };
            let (more, rest) = bytes.split_at((total - input.len()).min(bytes.len()));
            self.keep_within_budget(more);
            bytes = rest;
            if self.client.connection.input.len() == total {
                self.serve_kept();
            }
        }
        bytes
    }

    /// Keeps bytes that cannot be used yet.
    fn keep_within_budget(&mut self, bytes: &[u8]) {
        if !self.client.try_keep_input(bytes) {
            self.client.refuse(NO_REQUEST, api::Error::TooManyRequests);
            self.router.end_input(&mut self.client);
        }
    }

    /// Processes the input that the connection has kept.
    fn serve_kept(&mut self) {
        let mut input = self.client.connection.input.take();
        let used = self.serve_frames(&input);
        let client = &mut self.client;
        if client.connection.phase() != Phase::Serving || used == input.len() {
            client.release_input(input.len());
            client.shared.recycle(input);
            return;
        }
        if used > 0 {
            input.drain(..used);
            client.release_input(used);
            client.connection.begin_frame(client.shared.now_ns());
        }
        client.connection.input.put_back(input);
    }

    /// Continues a connection that stopped at a limit.
    pub(crate) fn resume(&mut self) {
        if !self.client.connection.resume_input() {
            return;
        }
        self.serve_kept();
        if !self.client.connection.input.is_held() {
            self.client.mark_changed();
        }
    }

    /// Serves the complete frames at the start of `bytes`, as far as the scheduler allows; returns the
    /// number of bytes used.
    fn serve_frames(&mut self, bytes: &[u8]) -> usize {
        let mut decoder = self.decoder();
        let mut turn = TurnContext::new(self.reader, self.client.shared.now_ns());
        let mut allowance = self.allowance();
        turn.cost_max = allowance.left();
        let mut used = 0;
        while self.client.connection.phase() == Phase::Serving && used < bytes.len() {
            if self.client.close_if_over_budget() {
                break;
            }
            if self.client.connection.must_hold_input() {
                self.client.connection.input.hold();
                break;
            }
            if turn.is_over() {
                self.client.connection.input.hold();
                self.wait_for_quantum();
                break;
            }
            let rest = &bytes[used..];
            match self.serve_next(rest, &mut decoder, &mut turn) {
                NextFrame::Handled { bytes } => {
                    used += bytes;
                    self.client.connection.identity.covered.consume(bytes);
                }
                NextFrame::RecheckAfterBarrier => {
                    self.router.hold_frames(&mut self.client, rest.len())
                }
                NextFrame::Unserved => break,
            }
        }
        allowance.charge(turn.cost);
        self.settle(allowance);
        used
    }

    /// Decodes and serves the first frame of `bytes`.
    #[inline]
    fn serve_next(
        &mut self,
        bytes: &[u8],
        decoder: &mut FrameDecoder,
        turn: &mut TurnContext<'_>,
    ) -> NextFrame {
        match decoder.decode(bytes) {
            Ok(Decoded::Frame { frame, .. }) => {
                if frame.kind != Kind::LeaseKeepAlive && !self.has_capacity_for(frame.body.len()) {
                    self.client.connection.input.hold();
                    return NextFrame::Unserved;
                }
                if wire::requires_leader(bytes) {
                    self.serve_with_leader(&frame, bytes, turn)
                } else {
                    self.serve_frame(&frame, bytes, turn)
                }
            }
            Ok(Decoded::Unsupported { id, consumed, what }) => {
                turn.charge_request(consumed);
                let disposition = serve_control_frame(self, id, &bytes[..consumed], what, turn);
                // A negotiation may have enabled the flag that requires a leader, which the decoder has to accept from
                // the next frame on.
                *decoder = self.decoder();
                NextFrame::after(disposition, consumed)
            }
            Ok(Decoded::NeedMore { .. }) => NextFrame::Unserved,
            Err(malformed) => {
                self.refuse_malformed(malformed);
                NextFrame::Unserved
            }
        }
    }

    /// Responds to bytes in which no further frame can be found, and stops accepting requests of
    /// the connection.
    fn refuse_malformed(&mut self, malformed: Malformed) {
        let client = &mut self.client;
        let header = client.shared.header;
        client.write(|connection| {
            wire::encode_malformed(&header, malformed, 0, connection.output.buffer());
        });
        client
            .shared
            .notice(Notice::Malformed(client.id, malformed));
        self.router.end_input(client);
    }

    /// Serves the frame with which `input` begins, or the run that it begins.
    #[inline]
    fn serve_frame(
        &mut self,
        frame: &wire::Frame<'_>,
        input: &[u8],
        turn: &mut TurnContext<'_>,
    ) -> NextFrame {
        let bytes = wire::FRAME_HEADER_BYTES + frame.body.len();
        let connection = &mut *self.client.connection;
        connection.protocol.native_mut().infer_features(frame);
        if self.gate.is_stopping() {
            turn.charge_request(bytes);
            self.lingering
                .hold_late_request(self.router, &mut self.client, frame);
            return NextFrame::Handled { bytes };
        }
        let freshness = connection.identity.freshness(bytes);
        if let Some(get) = decode_get(frame) {
            let later = self.rest_of_run(frame, input, turn);
            let later = later.map_while(|frame| decode_get(&frame));
            return NextFrame::after_run(requests::serve_gets(
                self,
                (frame, get),
                later,
                freshness,
                turn,
            ));
        }
        if matches!(frame.kind, Kind::Put | Kind::Add | Kind::Append)
            && let Ok(put) = Operation::from_frame(frame)
        {
            let later = self.rest_of_run(frame, input, turn);
            return NextFrame::after_run(requests::serve_puts(
                self,
                (frame, &put),
                later,
                freshness,
                turn,
            ));
        }
        let disposition = requests::serve_request(self, frame, freshness, turn);
        NextFrame::after(disposition, bytes)
    }

    /// Like [`Self::serve_frame`], for a frame that requires a leader.
    fn serve_with_leader(
        &mut self,
        frame: &wire::Frame<'_>,
        input: &[u8],
        turn: &mut TurnContext<'_>,
    ) -> NextFrame {
        // Only a frame that begins a request or a stream is refused for lack of a leader. Other frames, such as a
        // cancellation, have the id of an earlier request or stream, and the client would take an error with that id as
        // the end of that one.
        let has_new_id = match frame.kind {
            Kind::WatchCreate => self.client.connection.watches.id_of(frame.id).is_none(),
            kind => kind != Kind::Cancel && !wire::is_watch(kind),
        };
        if has_new_id && !self.has_leader() {
            let bytes = wire::FRAME_HEADER_BYTES + frame.body.len();
            turn.charge_request(bytes);
            self.client.refuse(frame.id, api::Error::NoLeader);
            return NextFrame::Handled { bytes };
        }
        let served = self.serve_frame(frame, input, turn);
        if has_new_id
            && frame.kind == Kind::WatchCreate
            && let Some(stream) = self.client.connection.watches.get_mut(frame.id)
        {
            stream.requires_leader = true;
        }
        if frame.kind == Kind::ClaimWait {
            self.router.require_leader_for_claim(&self.client, frame.id);
        }
        served
    }

    /// Returns the frames that may join the run of `first`, with which `input` begins.
    #[inline]
    fn rest_of_run<'i>(
        &self,
        first: &wire::Frame<'_>,
        input: &'i [u8],
        turn: &TurnContext<'_>,
    ) -> impl Iterator<Item = wire::Frame<'i>> + use<'i> {
        let (decoder, kind, timeout_ms) = (self.decoder(), first.kind, first.timeout_ms);
        let mut rest = &input[wire::FRAME_HEADER_BYTES + first.body.len()..];
        let frames = std::iter::from_fn(move || {
            // A look at the header saves the checksum of a frame that cannot join.
            if wire::peek_requests(rest, kind).next()?.len() <= limits::RUN_REQUEST_BYTES
                && wire::requires_leader(rest) == wire::requires_leader(input)
                && let Ok(Decoded::Frame { frame, consumed }) = decoder.decode(rest)
                && frame.timeout_ms == timeout_ms
            {
                rest = &rest[consumed..];
                return Some(frame);
            }
            None
        });
        frames.take(self.run_length_max(turn) - 1)
    }

    fn decoder(&self) -> FrameDecoder {
        let decoder = FrameDecoder::requests(frame_bytes_max(&self.client));
        if self
            .client
            .connection
            .protocol
            .native()
            .has_feature(Features::REQUIRE_LEADER)
        {
            decoder.with_leader_flag()
        } else {
            decoder
        }
    }
}

fn frame_bytes_max(client: &Client<'_>) -> usize {
    wire::FRAME_HEADER_BYTES + client.shared.message_bytes_max
}

#[inline]
fn decode_get<'a>(frame: &wire::Frame<'a>) -> Option<Get<'a>> {
    if frame.kind != Kind::Range {
        return None;
    }
    let request = wire::decode_request(Kind::Range, frame.body).ok()?;
    Get::of(frame.id, frame.body.len(), &request)
}
