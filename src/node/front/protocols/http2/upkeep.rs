//! What a connection does because time has passed or the server has changed: deadlines, streams whose clients have
//! stopped, the loss of the leader, and the stop.

use super::connection::{Http2, Stage};
use super::route_events::RouteEvent;
use super::stream::{Call, Kind, Phase};
use quoin_etcd::{Code, Status, timeout};
use quoin_http2::{ErrorCode, StreamId};
use quoin_protocol::api;
use quoin_state::limits;

const MS: u64 = 1_000_000;
/// The payload of the ping that follows the announcement of a stop. Its reply shows that no further call is on its way.
pub const LAST_PING: [u8; 8] = *b"stopping";

/// What a stream may take too long for.
#[derive(Clone, Copy)]
enum Overdue {
    Call,
    Upload,
    Reading,
}

impl Http2<'_> {
    /// Returns when the connection next has something to do, even if nothing arrives.
    pub fn due_ns(&self) -> Option<u64> {
        let state = &*self.state;
        let times = [
            self.next_overdue().map(|(at_ns, ..)| at_ns),
            state.pings.due_ns(),
            state.uploads.stalls_at_ns(state.free_ns),
            state.surplus_check_ns,
            self.drains_at_ns(),
        ];
        times.into_iter().flatten().min()
    }

    /// Call this after the decoding, because after a stall of the server, a stream in use looks silent
    /// until the frames that have arrived are decoded.
    pub(super) fn upkeep(&mut self) {
        let is_paused =
            self.front.client.is_input_paused() || self.state.kept.is_held && !self.may_decode();
        let (now_ns, state) = (self.now_ns(), &mut *self.state);
        if std::mem::replace(&mut state.is_paused, is_paused) || is_paused {
            state.free_ns = now_ns;
            state.pings.hear(now_ns);
        }
        if !state.pings.send_due(&mut state.session, now_ns) {
            let why = "it has not answered a ping within --grpc-keepalive-timeout";
            self.front.client.abandon(why);
        }
        if self.state.stage == Stage::Serving && self.stop_began_ns().is_some() {
            self.announce_stop();
        }
        if self.drains_at_ns().is_some_and(|at_ns| at_ns <= now_ns) {
            self.drain();
        }
        if self.front.http().take_leader_loss() {
            self.end_calls(api::Error::NoLeader, |call| call.head.requires_leader);
            self.state.events.push_back(RouteEvent::LeaderLost);
        }
        self.review_idle_streams();
        for _ in 0..limits::ENDED_CALLS_PER_TURN {
            if let Some((id, error)) = self.state.failing.pop() {
                self.end_call(id, Err(error.into()));
            } else if let Some((_, id, overdue)) = self.next_overdue().filter(|it| it.0 <= now_ns) {
                self.expire(id, overdue);
            } else {
                self.state.failing = Vec::new();
                break;
            }
        }
    }

    /// Returns the stream whose time is over first, and when.
    fn next_overdue(&self) -> Option<(u64, StreamId, Overdue)> {
        let state = &*self.state;
        let after = |since_ns: u64, limit_ms: u64| since_ns.max(state.free_ns) + limit_ms * MS;
        let call = state.deadlines.first();
        let call = call.map(|&(at_ns, id)| (at_ns, id, Overdue::Call));
        let upload = state.uploads.longest_silent().map(|(since_ns, id)| {
            let at_ns = match self.stop_began_ns() {
                None => after(since_ns, limits::FRAME_DEADLINE_MS),
                Some(began_ns) => after(since_ns, limits::STOP_CALLS_MS)
                    .min(began_ns + limits::STOP_UPLOADS_MS * MS),
            };
            (at_ns, id, Overdue::Upload)
        });
        let reading = state.sender.longest_blocked().and_then(|(since_ns, id)| {
            let at_ns = after(since_ns, self.front.client.patience_with_blocked_ms()?);
            Some((at_ns, id, Overdue::Reading))
        });
        let all = [call, upload, reading].into_iter().flatten();
        all.min_by_key(|(at_ns, ..)| *at_ns)
    }

    fn expire(&mut self, id: StreamId, overdue: Overdue) {
        let stream = &self.state.streams[&id];
        // Trailers can follow only after the rest of the response, which may take any time to send.
        let can_end = |call: &Call| stream.outgoing.is_empty() && call.missing_bytes == 0;
        match (overdue, &stream.kind) {
            (Overdue::Call, Kind::Call(call)) if can_end(call) => {
                self.end_call(id, Err(timeout::deadline_exceeded()));
            }
            (Overdue::Call, _) => self.abort(id, Code::DeadlineExceeded, ErrorCode::Cancel),
            (Overdue::Upload, _) if self.state.stage > Stage::Serving => self.turn_away(id),
            (Overdue::Upload, Kind::Call(_)) => {
                let text = "quoin: the rest of the request did not arrive in time";
                self.end_call(id, Err(Status::new(Code::Unavailable, text)));
            }
            (Overdue::Upload, Kind::Route(_)) => self.reset(id, ErrorCode::Cancel),
            // After this code, etcd's clients resume their watches.
            (Overdue::Reading, _) => {
                self.abort(id, Code::ResourceExhausted, ErrorCode::Internal);
                self.report_output();
            }
        }
    }

    /// Lets the calls that are affected end in the next turns, each after what it has left to send.
    #[cold]
    fn end_calls(&mut self, error: api::Error, is_affected: impl Fn(&Call) -> bool) {
        let streams = self.state.streams.iter();
        let affected = streams.filter(|(_, stream)| stream.call().is_some_and(&is_affected));
        self.state
            .failing
            .extend(affected.map(|(id, _)| (*id, error)));
    }

    fn stop_began_ns(&self) -> Option<u64> {
        self.front.gate.admission().stop_began_ns
    }

    /// Asks the client to send its further calls to other servers, and ends the streams that would go on for ever.
    #[cold]
    fn announce_stop(&mut self) {
        self.state.stage = Stage::Announced;
        self.state.session.announce_shutdown();
        self.state.session.send_ping(LAST_PING);
        self.end_calls(api::Error::Stopped, |call| {
            call.phase == Phase::Started && call.unanswered == 0
        });
        self.state.events.push_back(RouteEvent::Stopping);
    }

    /// Returns when the connection stops waiting for the reply to [`LAST_PING`].
    fn drains_at_ns(&self) -> Option<u64> {
        let began_ns = self.stop_began_ns()?;
        (self.state.stage == Stage::Announced).then_some(began_ns + limits::STOP_CALLS_MS * MS)
    }

    /// Accepts no further streams, if a stop was announced.
    pub(super) fn drain(&mut self) {
        if self.state.stage == Stage::Announced {
            self.state.stage = Stage::Draining;
            self.state.session.shut_down();
        }
    }
}
