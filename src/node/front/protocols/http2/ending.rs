//! Ends streams, and returns what they have held to the front's budgets.

use super::connection::{Http2, Stage};
use super::head::ContentType;
use super::lanes::Lane;
use super::route_events::RouteEvent;
use super::stream::{Kind, Phase};
use super::uploads::Need;
use quoin_etcd::{Code, Status};
use quoin_http2::{ErrorCode, StreamId};
use quoin_protocol::api;
use quoin_state::limits;

impl Http2<'_> {
    /// Drops what a stream has received, and all that still arrives.
    pub(super) fn close_input(&mut self, id: StreamId) {
        let now_ns = self.now_ns();
        let stream = self.state.streams.get_mut(&id);
        let Some(incoming) = stream.map(|it| &mut it.incoming).filter(|it| !it.is_closed) else {
            return;
        };
        incoming.is_closed = true;
        self.state
            .uploads
            .update(id, &mut incoming.upload, Need::Nothing, now_ns);
        let bytes = incoming.bytes().len();
        if bytes > 0 {
            incoming.consume(bytes);
            self.front.client.release_input(bytes);
        }
        self.take_decompressed(id);
    }

    /// Settles the outcome of a call: records it in the metrics, and removes the call's deadline. Only the first
    /// outcome counts, so this does nothing for a call that has one.
    fn decide(&mut self, id: StreamId, code: Code) {
        if let Some(Kind::Call(call)) = self.state.streams.get_mut(&id).map(|it| &mut it.kind)
            && call.phase != Phase::Ended
        {
            let has_started = std::mem::replace(&mut call.phase, Phase::Ended) == Phase::Started;
            self.state.started[Lane::of(call.method()) as usize] -= usize::from(has_started);
            self.state.deadlines.remove(&(call.deadline_ns, id));
            self.front
                .client
                .record_end(&mut call.timed, id.0.into(), code);
        }
    }

    /// Ends a call after what it has left to send. An earlier refusal of one of its messages takes precedence.
    pub(super) fn end_call(&mut self, id: StreamId, outcome: Result<(), Status>) {
        if let Some(Kind::Call(call)) = self.state.streams.get_mut(&id).map(|it| &mut it.kind)
            && call.phase != Phase::Ended
        {
            call.error = call.error.take().or_else(|| outcome.err().map(Box::new));
            let code = call.error.as_ref().map_or(Code::Ok, |status| status.code);
            self.decide(id, code);
            self.close_input(id);
        }
        self.review_output(id);
    }

    /// Sends the status of a call that has nothing else left to send.
    pub(super) fn send_trailers(&mut self, id: StreamId) {
        let stream = self.state.streams.get_mut(&id).expect("it is open");
        let Kind::Call(call) = &mut stream.kind else {
            unreachable!("only calls have trailers");
        };
        match call.error.take() {
            // A message was sent only in part, and clients ignore a status that follows an incomplete message.
            Some(_) if call.missing_bytes > 0 => self.reset(id, ErrorCode::Internal),
            Some(status) if !stream.has_head => {
                let content_type = std::mem::take(&mut call.content_type);
                self.refuse_call(id, b"200", &content_type, &status)
            }
            Some(status) => self.send_status(id, &[], &status),
            None => {
                stream.send_head(id, &mut self.state.session);
                self.send_last_headers(id, &[(b"grpc-status", b"0"), (b"grpc-message", b"")]);
            }
        }
    }

    /// Ends a stream for which the server has no time left before it stops. Only a call that has had no effect may get
    /// the code after which clients repeat it.
    pub(super) fn turn_away(&mut self, id: StreamId) {
        match self.state.streams[&id].call().map(|call| call.phase) {
            Some(Phase::Opened) => self.abort(id, Code::Unavailable, ErrorCode::RefusedStream),
            Some(_) => self.end_call(id, Err(api::Error::Stopped.into())),
            None => self.reset(id, ErrorCode::Cancel),
        }
    }

    /// Resets a stream, and counts its call with this `outcome`.
    pub(super) fn abort(&mut self, id: StreamId, outcome: Code, code: ErrorCode) {
        self.decide(id, outcome);
        self.reset(id, code);
    }

    /// Ends a call that has sent nothing yet. One set of headers carries both the HTTP status `http` and the gRPC
    /// `status`.
    pub(super) fn refuse_call(
        &mut self,
        id: StreamId,
        http: &[u8],
        content_type: &ContentType,
        status: &Status,
    ) {
        self.send_status(
            id,
            &[
                (b":status", http),
                (b"content-type", content_type.as_bytes()),
            ],
            status,
        );
    }

    fn send_status(&mut self, id: StreamId, head: &[(&[u8], &[u8])], status: &Status) {
        let (code, mut text) = ((status.code as u8).to_string(), status.percent_encoded());
        // The text may quote a request of any length, so it is cut to the limit on headers. Percent-encoding has made
        // it ASCII, so the cut cannot fall inside a character.
        text.truncate(limits::HEADER_BYTES_MAX as usize);
        let trailers = [
            (&b"grpc-status"[..], code.as_bytes()),
            (b"grpc-message", text.as_bytes()),
        ];
        self.send_last_headers(id, &[head, &trailers].concat());
    }

    /// Ends a request for the routes because the front lacks the capacity for it.
    pub(super) fn refuse_route(&mut self, id: StreamId) {
        let session = &mut self.state.session;
        let text = quoin_etcd::http::error_json(&api::Error::TooManyRequests.into());
        let is_sent = !self.state.streams.get(&id).is_some_and(|it| it.has_head) && {
            session.send_headers(
                id,
                &[(b":status", b"429"), (b"content-type", b"application/json")],
                false,
            );
            session.send_data(id, text.as_bytes(), true) == Ok(text.len())
        };
        self.reset(
            id,
            if is_sent {
                ErrorCode::NoError
            } else {
                ErrorCode::EnhanceYourCalm
            },
        );
    }

    /// Ends a response with these fields, and frees its stream.
    pub(super) fn send_last_headers(&mut self, id: StreamId, fields: &[(&[u8], &[u8])]) {
        self.state.session.send_headers(id, fields, true);
        // If the client is still sending its request, a reset with NO_ERROR tells it to stop and to keep the response.
        // etcd does the same.
        self.reset(id, ErrorCode::NoError);
    }

    /// Frees a stream, and resets it unless both sides have ended it.
    pub(super) fn reset(&mut self, id: StreamId, code: ErrorCode) {
        self.state.session.reset(id, code);
        self.remove(id);
    }

    /// Frees a stream that the session has closed, and ends what the front does for it.
    pub(super) fn remove(&mut self, id: StreamId) {
        self.decide(id, Code::Canceled);
        self.close_input(id);
        let state = &mut *self.state;
        let Some(stream) = state.streams.remove(&id) else {
            return;
        };
        state.sender.remove(&stream.outgoing);
        let (open, is_open) = (state.streams.len(), |id: &StreamId| {
            state.streams.contains_key(id)
        });
        state.lanes.prune(open, is_open);
        state.sender.prune(open, is_open);
        match stream.kind {
            Kind::Call(call) => {
                self.front
                    .http()
                    .close_grpc_call(call.method(), stream.weight);
                if call.unanswered > 0 || call.method().is_long_running() {
                    self.front.http().end_call(id.0.into());
                }
            }
            Kind::Route(_) => {
                self.front.http().close_calls(stream.weight);
                state.events.push_back(RouteEvent::Ended(id));
            }
        }
    }

    /// Frees as many streams of a connection that has ended as one turn allows; returns whether none is left. The
    /// runtime repeats this before it removes the connection, because the removal would free all streams at once, and
    /// so make one turn long.
    pub fn end_streams(&mut self) -> bool {
        for _ in 0..limits::ENDED_CALLS_PER_TURN {
            match self.state.streams.first_key_value() {
                Some((&id, _)) => self.remove(id),
                None => break,
            }
        }
        self.state.streams.is_empty()
    }

    /// Stops reading when the session has ended. The client then has a short time to close the connection.
    pub(super) fn end_input(&mut self) {
        self.state.stage = Stage::Ended;
        let kept = std::mem::take(&mut self.state.kept);
        self.front.client.drop_input(kept.bytes.len());
        self.front.router.end_input(&mut self.front.client);
    }
}
