//! What a connection does because time has passed or the server has changed: deadlines, replies to pings, the loss of
//! the leader, and the stop.

use super::connection::{Http2, Stage};
use super::route_events::RouteEvent;
use super::stream::{Call, Phase};
use quoin_etcd::{Code, timeout};
use quoin_http2::{ErrorCode, StreamId};
use quoin_protocol::api;
use quoin_state::limits;

/// The payload of the ping that follows the announcement of a stop.
const LAST_PING: [u8; 8] = *b"stopping";

impl Http2<'_> {
    /// Returns when the connection next has something to do, even if nothing arrives.
    pub fn due_ns(&self) -> Option<u64> {
        let state = &*self.state;
        let resumes_ns = Some(self.decodes_from_ns())
            .filter(|at_ns| state.kept.is_held && *at_ns > self.now_ns());
        let times = [
            state.deadlines.first().map(|(at_ns, _)| *at_ns),
            state.pong.map(|(_, at_ns)| at_ns),
            state.uploads.due_ns(),
            state.surplus_check_ns,
            resumes_ns,
        ];
        times.into_iter().flatten().min()
    }

    /// See the module.
    pub(super) fn upkeep(&mut self) {
        let now_ns = self.now_ns();
        if self.state.stage == Stage::Serving && self.front.gate.is_stopping() {
            self.announce_stop();
        }
        if self.front.take_leader_loss() {
            self.end_calls(api::Error::NoLeader, |call| call.head.requires_leader);
            self.state.events.push_back(RouteEvent::LeaderLost);
        }
        let calls = self.front.client.connection.http_calls();
        if calls.is_some_and(|calls| std::mem::take(&mut calls.has_stream_shortage)) {
            self.end_half_closed_streams();
        }
        if let Some((payload, _)) = self.state.pong.take_if(|(_, at_ns)| *at_ns <= now_ns) {
            self.state.session.send_pong(payload);
        }
        for _ in 0..limits::ENDED_CALLS_PER_TURN {
            if let Some((id, error)) = self.state.failing.pop() {
                self.end_call(id, Err(error.into()));
            } else if let Some(&(_, id)) = self.state.deadlines.first().filter(|it| it.0 <= now_ns)
            {
                self.expire(id);
            } else {
                self.state.failing = Vec::new();
                break;
            }
        }
    }

    fn expire(&mut self, id: StreamId) {
        let stream = &self.state.streams[&id];
        if stream.outgoing.is_empty() && stream.call().is_some_and(|call| call.missing_bytes == 0) {
            self.end_call(id, Err(timeout::deadline_exceeded()));
        } else {
            // Trailers can follow only after the rest of the response, which may take any time to send. So the stream
            // is reset instead.
            self.decide(id, Code::DeadlineExceeded);
            self.reset(id, ErrorCode::Cancel);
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

    /// Holds back the reply to a ping; docs/internals/decisions/http2.md has the reasons. Only one waits, so a flood
    /// takes no memory here.
    pub(super) fn receive_ping(&mut self, payload: [u8; 8]) {
        let due_ns = self.now_ns() + limits::PONG_DELAY_MS * 1_000_000;
        if let Some((earlier, _)) = self.state.pong.replace((payload, due_ns)) {
            self.state.session.send_pong(earlier);
        }
    }

    /// Asks the client to send its further calls to other servers.
    #[cold]
    fn announce_stop(&mut self) {
        self.state.stage = Stage::Announced;
        self.state.session.announce_shutdown(LAST_PING);
        // The front has ended the watches, and accepts no further message of any stream. Without this, the clients of
        // idle streams would notice that only when the connection closes.
        self.end_calls(api::Error::Stopped, |call| {
            call.phase == Phase::Started && call.unanswered == 0
        });
        self.state.events.push_back(RouteEvent::Stopping);
    }

    /// Completes the announcement of a stop when the reply to [`LAST_PING`] arrives. That ping follows the
    /// announcement, so the client has read the announcement by then, and no further call is on its way.
    pub(super) fn receive_pong(&mut self, payload: [u8; 8]) {
        if self.state.stage == Stage::Announced && payload == LAST_PING {
            self.state.stage = Stage::Draining;
            self.state.session.shut_down();
        }
    }
}
