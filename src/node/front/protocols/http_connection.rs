//! The calls of an HTTP connection, as HTTP/2 and the runtime's routes use them.

use super::calls::Calls;
use super::connection::FrontConnection;
use crate::access::check::Moment;
use crate::access::identity::{Credentials, Freshness};
use crate::connections::call_response::CallResponses;
use crate::connections::output::Taken;
use crate::flow_control::turn::TurnContext;
use crate::metrics::timed_call::TimedCall;
use crate::waiting::waiter::RequestInfo;
use quoin_etcd::{Code, Method};
use quoin_state::auth::Class;

/// A connection that uses HTTP; see [`FrontConnection::http`].
pub struct HttpConnection<'c, 'f> {
    front: &'c mut FrontConnection<'f>,
}

impl<'f> FrontConnection<'f> {
    /// Returns the calls of a connection whose [`SocketAction`](crate::SocketAction) has been `Http`.
    #[inline]
    pub fn http(&mut self) -> HttpConnection<'_, 'f> {
        HttpConnection { front: self }
    }
}

impl HttpConnection<'_, '_> {
    /// Records that a stream of the connection requires a leader.
    pub fn require_leader(&mut self) {
        let calls = self.front.client.connection.protocol.calls();
        calls.requires_leader = true;
    }

    /// Records that the connection has a watch of the JSON gateway, whose messages must not come in pieces.
    pub fn require_whole_watch_messages(&mut self) {
        let calls = self.front.client.connection.protocol.calls();
        calls.has_json_watches = true;
    }

    /// Returns whether the streams that require a leader have to end now, because there has been
    /// none for too long. The caller ends all of them, so the next result is `false`.
    pub fn take_leader_loss(&mut self) -> bool {
        let is_leaderless = self
            .front
            .router
            .member()
            .is_leaderless(self.front.client.shared.now_ns());
        let calls = self.front.client.connection.protocol.calls();
        is_leaderless && std::mem::take(&mut calls.requires_leader)
    }

    /// Counts a request whose first bytes have arrived as `weight` calls, until [`HttpConnection::close_calls`].
    /// Returns `false` if there are too many and it has to be refused.
    pub fn open_calls(&mut self, weight: usize) -> bool {
        let calls = self.front.client.connection.protocol.calls();
        calls.try_count(weight, &mut self.front.client.shared.budgets)
    }

    /// Counts a gRPC call as `weight` calls; returns `false` if it has to be refused.
    pub(crate) fn open_grpc_call(&mut self, method: Method, weight: usize) -> bool {
        let calls = self.front.client.connection.protocol.calls();
        calls.try_open_grpc(method, weight, &mut self.front.client.shared.budgets)
    }

    /// Undoes [`HttpConnection::open_grpc_call`].
    pub(crate) fn close_grpc_call(&mut self, method: Method, weight: usize) {
        let calls = self.front.client.connection.protocol.calls();
        calls.close_grpc(method, weight, &mut self.front.client.shared.budgets);
    }

    /// Records that `count` calls have ended.
    pub fn close_calls(&mut self, count: usize) {
        let calls = self.front.client.connection.protocol.calls();
        calls.close(count, &mut self.front.client.shared.budgets);
    }

    /// Changes what is charged to the budget for input for a partially received message, which the runtime keeps, from
    /// `before` bytes to `now` bytes. Returns `false` if the message has to be refused; none of its bytes are charged
    /// any more then.
    pub fn charge_input(&mut self, now: usize, before: usize) -> bool {
        if now < before {
            self.front.client.release_input(before - now);
        } else if now > before && !self.front.client.charge_input(now - before) {
            self.front.client.drop_input(before);
            return false;
        }
        true
    }

    /// Sets the time at which the oldest partially received message began.
    pub fn set_partial_since(&mut self, since_ns: Option<u64>) {
        let calls = self.front.client.connection.protocol.calls();
        calls.partial_since_ns = since_ns;
    }

    /// Returns whether the runtime may pass in another call now, which depends only on the connection's own limits. A
    /// stop does not make this `false`, because the front has to receive a call in order to refuse it.
    pub fn can_accept_call(&self) -> bool {
        !self.front.client.connection.is_full()
    }

    /// Like [`HttpConnection::can_accept_call`], for a further message of a client-streaming call.
    pub fn can_accept_message(&self) -> bool {
        !self.front.client.connection.is_full_for_streams()
    }

    /// Serves a call of etcd's API: its stream, method and message. [`HttpConnection::take_responses`]
    /// will return the response. Returns the cost of the call within a turn; see [`limits::QUANTUM`].
    pub fn call(
        &mut self,
        credentials: Credentials<'_>,
        stream: u64,
        method: Method,
        message: &[u8],
    ) -> usize {
        let now_ns = self.front.client.shared.now_ns();
        let client = &mut self.front.client;
        let mut turn = TurnContext::new(self.front.reader, now_ns);
        if !client.close_if_over_budget() {
            let caller = client
                .shared
                .access
                .caller(&mut client.connection.identity, credentials);
            let info = RequestInfo::new(stream, message.len(), caller.as_ref());
            Calls::new(self.front.gate, self.front.router).serve_call(
                client,
                info,
                method,
                message,
                Freshness::Unknown,
                &mut turn,
            );
        }
        turn.cost
    }

    /// Records a message of the call `number`, before it is served.
    pub fn record_message(&mut self, call: &mut TimedCall, number: u64, message: &[u8]) {
        self.front.client.record_message(call, number, message);
    }

    /// Counts the end of the call `number`, and reports it if it was sampled or slow.
    pub fn record_end(&mut self, call: &mut TimedCall, number: u64, code: Code) {
        self.front.client.record_end(call, number, code);
    }

    /// Returns the user for whom the last call with these credentials was made, if it has verified one.
    pub fn user(&mut self, credentials: Credentials<'_>) -> Option<String> {
        let identity = &mut self.front.client.connection.identity;
        self.front
            .client
            .shared
            .access
            .caller(identity, credentials)?
            .user()
    }

    /// Returns whether authentication is enabled, and the client's certificate names a user who does
    /// not exist.
    pub fn has_certificate_of_nobody(&mut self) -> bool {
        let now_ns = self.front.client.shared.now_ns();
        let mut turn = TurnContext::new(self.front.reader, now_ns);
        let caller = self.front.client.connection.identity.certificate.as_ref();
        let access = &mut self.front.client.shared.access;
        let check = |root| access.check(root, caller, Moment::Later, Class::User).ok();
        let authorization = turn.root().ok().and_then(check);
        authorization.is_some_and(|of| {
            of.permissions
                .is_some_and(|permissions| !permissions.exists)
        })
    }

    /// Asks for more of a partial response (see [`CallResponse::more`](crate::CallResponse::more)). The
    /// runtime calls this when the client has received the previous piece.
    pub fn continue_response(&mut self, stream: u64) {
        self.front
            .router
            .continue_response(&mut self.front.client, stream);
    }

    /// Ends everything that belongs to a call that has ended: its watches, its long response, its
    /// lock workflow, and its request if that waits for the replica.
    pub fn end_call(&mut self, stream: u64) {
        self.front.router.end_call(&mut self.front.client, stream);
    }

    /// Takes the finished calls. Their bytes count against the connection until
    /// [`FrontConnection::sent`] reports that they have been sent.
    pub fn take_responses(&mut self) -> CallResponses {
        self.front.client.take_responses().unwrap_or_default()
    }

    /// Records whether the client of a call has stopped reading its messages. Until it reads again,
    /// nothing more is written for the call's watches.
    pub(crate) fn set_stalled(&mut self, stream: u64, stalled: bool) {
        self.front
            .router
            .set_stalled(&mut self.front.client, stream, stalled);
    }

    /// Records what an HTTP/2 connection has yet to send, and continues the watches and long responses that need not
    /// wait for that.
    pub(crate) fn replace_taken(&mut self, taken: Taken) {
        let FrontConnection { client, router, .. } = &mut *self.front;
        let has_shrunk = client.replace_taken(taken);
        router.wake_watches(client);
        if has_shrunk || taken.blocked > 0 {
            router.wake_responses(client);
        }
    }
}
