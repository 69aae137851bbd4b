//! How the runtime serves the requests that are not gRPC. They share flow control, turns and budgets with the calls of
//! their connection. For a stream that has ended, these methods do nothing.

use super::connection::Http2;
use super::route_events::{RouteEvent, RouteState};
use super::stream::{Kind, Stream};
use crate::flow_control::scheduler::Allowance;
use bytes::Bytes;
use http::header::CONNECTION;
use http::response::Parts;
use quoin_http2::{ErrorCode, FRAME_BYTES_MAX, StreamId};
use std::task::Poll;

impl Http2<'_> {
    /// Takes the oldest event.
    pub fn next_event(&mut self) -> Option<RouteEvent> {
        let event = self.state.events.pop_front();
        if event.is_none() {
            self.state.events.shrink_to_fit();
        }
        event
    }

    /// Like [`FrontConnection::allowance`](crate::FrontConnection::allowance), for the requests to the routes. If the
    /// connection has waited for a quantum, they get only half of it, so that they cannot starve its gRPC calls.
    pub fn route_allowance(&mut self) -> Allowance {
        let now_ns = self.now_ns();
        let client = &mut self.front.client;
        let scheduler = &client.shared.scheduler;
        client
            .connection
            .account
            .with_half_grant(|account| scheduler.allowance(account, now_ns))
    }

    /// Takes the next part of a request's body; `None` at its end. After `Pending`, [`RouteEvent::Ready`] follows.
    pub fn read_body(&mut self, id: StreamId) -> Poll<Option<Bytes>> {
        let Some(Stream { incoming, .. }) = self.state.streams.get_mut(&id) else {
            return Poll::Pending;
        };
        let count = incoming.bytes().len().min(FRAME_BYTES_MAX);
        if count == 0 {
            return if incoming.has_ended {
                Poll::Ready(None)
            } else {
                Poll::Pending
            };
        }
        let part = Bytes::copy_from_slice(&incoming.bytes()[..count]);
        incoming.consume(count);
        self.front.client.drop_input(count);
        Poll::Ready(Some(part))
    }

    /// Records what the runtime holds for a request. It calls this whenever it has worked on one.
    pub fn update_route(&mut self, id: StreamId, state: RouteState) {
        if let Some(Stream {
            kind: Kind::Route(route),
            outgoing,
            ..
        }) = self.state.streams.get_mut(&id)
        {
            route.state = state;
            self.state.sender.set_held(
                id,
                outgoing,
                state.held_bytes,
                state.subscription.is_some(),
            );
            self.review_input(id);
            self.review_output(id);
        }
    }

    /// Sends the head of a response; `ends` if it has no body.
    pub fn send_head(&mut self, id: StreamId, head: &Parts, ends: bool) {
        // HTTP/2 forbids this header.
        let headers = head.headers.iter().filter(|(name, _)| **name != CONNECTION);
        let mut fields = vec![(&b":status"[..], head.status.as_str().as_bytes())];
        fields.extend(headers.map(|(name, value)| (name.as_str().as_bytes(), value.as_bytes())));
        if ends {
            self.send_last_headers(id, &fields);
        } else if let Some(stream) = self.state.streams.get_mut(&id) {
            stream.has_head = true;
            self.state.session.send_headers(id, &fields, false);
        }
    }

    /// Adds a piece of a response's body.
    pub fn send_body(&mut self, id: StreamId, piece: Bytes) {
        if let Some(stream) = self.state.streams.get_mut(&id) {
            self.state.sender.queue(id, &mut stream.outgoing, piece);
        }
    }

    /// Returns whether a response can take another piece. If not, [`RouteEvent::Ready`] follows.
    pub fn wants_body(&self, id: StreamId) -> bool {
        self.state
            .streams
            .get(&id)
            .is_some_and(|it| it.outgoing.queued_bytes() < FRAME_BYTES_MAX)
    }

    /// Ends a response after the pieces so far. The runtime holds nothing for its request any more.
    pub fn end_body(&mut self, id: StreamId) {
        self.update_route(id, RouteState::default());
        self.close_input(id);
        if let Some(stream) = self.state.streams.get_mut(&id) {
            self.state.sender.queue_end(id, &mut stream.outgoing);
        }
    }

    /// Ends a response that cannot be completed, so that its client sees that.
    pub fn abort_response(&mut self, id: StreamId) {
        self.reset(id, ErrorCode::Cancel);
    }

    /// Answers [`RouteEvent::Page`] with the fields of the response. The page passes through the front, so that it is
    /// counted like any response.
    pub fn send_page(&mut self, id: StreamId, page: &[u8]) {
        if let Some(call) = self.state.streams.get(&id).and_then(Stream::call) {
            self.front
                .http()
                .call(call.token.credentials(), id.0.into(), call.method(), page);
        }
    }
}
