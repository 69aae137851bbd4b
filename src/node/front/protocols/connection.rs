//! One connection of a front, as the runtime uses it.

use super::calls::Calls;
use super::native_stop::LingeringConnections;
use crate::access::check::Moment;
use crate::access::identity::{Caller, Credentials, Freshness};
use crate::connections::call_response::CallResponses;
use crate::connections::clients::Client;
use crate::connections::connection::{HttpVersion, Phase, SocketAction};
use crate::connections::output::TakenParts;
use crate::flow_control::scheduler::{Allowance, Flow};
use crate::flow_control::turn::TurnContext;
use crate::gate::Gate;
use crate::metrics::timed_call::TimedCall;
use crate::services::router::Router;
use crate::waiting::waiter::RequestInfo;
use core::net::SocketAddr;
use quoin_etcd::{Code, Method};
use quoin_state::auth::Class;
use quoin_state::limits;
use quoin_storage::tree::Reader;

/// A connection of a front; see [`Front::connection`](crate::Front::connection).
pub struct FrontConnection<'f> {
    pub(crate) client: Client<'f>,
    pub(crate) gate: &'f mut Gate,
    pub(crate) router: &'f mut Router,
    pub(crate) lingering: &'f mut LingeringConnections,
    pub(crate) reader: &'f Reader,
}

/// Methods for the connection's socket. Those for the received bytes are in `native::input`.
impl FrontConnection<'_> {
    /// Records that the client will send nothing more.
    pub fn input_ended(&mut self) {
        self.client.connection.input.end();
        self.router.end_claim_waits(&mut self.client);
        self.client.mark_changed();
    }

    /// Records the client's address, for the auth contexts of its writes.
    pub fn set_address(&mut self, address: Option<SocketAddr>) {
        self.client.connection.identity.address = address;
    }

    /// Records the common name of the client's verified certificate. It is the user of requests without a
    /// token.
    pub fn set_common_name(&mut self, name: &str) {
        self.client.connection.identity.certificate =
            (!name.is_empty()).then(|| Caller::named(name));
    }

    /// Makes a new connection accept only HTTP. Until its first gRPC call, it counts as HTTP/1.1, whichever version it
    /// uses. A member that is behind closes only HTTP/2 connections, so it keeps this one open until then.
    pub fn require_http1(&mut self) {
        let memory = &self.client.shared.budgets.limits;
        self.client.connection.use_http(HttpVersion::One, memory);
    }

    /// Returns whether the runtime should read from the socket now.
    pub fn can_read(&self) -> bool {
        self.client.connection.can_read()
    }

    /// Returns how many more bytes of partial input the connection may take. If that is less than
    /// `needed`, the result is 0, and the connection is reported as changed when it may continue.
    pub fn input_capacity(&mut self, needed: usize) -> usize {
        let is_discarded = self.client.connection.phase() == Phase::Closing;
        if is_discarded || self.gate.is_stopping() {
            usize::MAX
        } else {
            self.client.input_capacity(needed)
        }
    }

    /// Returns whether the front accepts a request of `bytes` now. If not, the connection is reported
    /// as changed when it may try again.
    #[inline]
    pub fn has_capacity_for(&mut self, bytes: usize) -> bool {
        self.gate
            .has_capacity_for(self.router, &mut self.client, bytes)
    }

    /// Returns how many requests may be admitted together; at least one.
    pub(crate) fn run_length_max(&self, turn: &TurnContext<'_>) -> usize {
        let connection = &*self.client.connection;
        // Only the first request of a run waits for capacity, and only its freshness is looked up. So each request is
        // admitted alone while the front is congested, and while frames that the last barrier has covered are being
        // served: the next frame may have arrived after that barrier.
        if self
            .gate
            .congestion(self.router, &self.client.shared.budgets)
            .is_any()
            || connection.identity.covered.bytes > 0
        {
            return 1;
        }
        limits::RUN_REQUESTS
            .min(limits::REQUESTS_PER_CONNECTION.saturating_sub(connection.unanswered()))
            // Each request costs at least one unit of the turn. Decompressing the first request may have used up the
            // turn, but that request is served in any case.
            .min(turn.cost_max.saturating_sub(turn.cost))
            .max(1)
    }

    /// Returns what the connection's requests may cost now. The caller passes it to [`FrontConnection::settle`].
    pub fn allowance(&mut self, now_ns: u64) -> Allowance {
        let Client {
            connection, shared, ..
        } = &mut self.client;
        shared.now_ns = now_ns;
        shared.scheduler.allowance(&mut connection.account, now_ns)
    }

    /// Records what was spent of an allowance.
    pub fn settle(&mut self, allowance: Allowance) {
        let Client {
            connection, shared, ..
        } = &mut self.client;
        shared
            .scheduler
            .settle(&mut connection.account, allowance, shared.now_ns);
    }

    /// Puts the connection in the scheduler's backlog, so that its further requests wait for a quantum. When its
    /// quantum comes, an HTTP connection is reported as changed, and the runtime continues it.
    pub fn wait_for_quantum(&mut self) {
        let Client {
            id,
            connection,
            shared,
        } = &mut self.client;
        shared
            .scheduler
            .queue_requests(*id, &mut connection.account);
    }

    /// Continues one of the connection's flows; returns the cost.
    pub(crate) fn serve(&mut self, flow: Flow) -> usize {
        let client = &mut self.client;
        if let Flow::Responses(_) = flow {
            return self.router.run_slice(client, self.reader);
        }
        let shared = &mut *client.shared;
        let Some(expected_cost) =
            shared
                .scheduler
                .grant(client.id, &mut client.connection.account, shared.now_ns)
        else {
            return 0;
        };
        if client.connection.protocol.has_call_streams() {
            // The runtime's task for this connection serves the waiting requests, because some may be for the runtime's
            // routes. So the front only wakes that task, and counts the cost that it expects.
            client.mark_changed();
            return expected_cost;
        }
        self.resume();
        self.client
            .shared
            .scheduler
            .spent(&self.client.connection.account)
    }

    /// Returns the bytes to send.
    pub fn output(&self) -> &[u8] {
        self.client.connection.output.unsent()
    }

    /// Records that `count` bytes of [`FrontConnection::output`], or of
    /// [`FrontConnection::take_responses`], were sent.
    pub fn sent(&mut self, count: usize, now_ns: u64) {
        self.client.shared.now_ns = now_ns;
        self.client.sent(count);
        self.router.wake_watches(&mut self.client);
        self.router.wake_responses(&mut self.client);
    }

    /// Returns what to do with the socket once [`FrontConnection::output`] is empty.
    pub fn socket_action(&self) -> SocketAction {
        self.client.connection.socket_action()
    }

    /// Takes the bytes that an HTTP client has sent so far.
    pub fn take_preamble(&mut self) -> Vec<u8> {
        self.client.take_preamble()
    }
}

/// Methods for the calls of an HTTP connection.
impl FrontConnection<'_> {
    /// Returns the size limit of a call's message.
    pub fn message_bytes_max(&self) -> usize {
        self.client.shared.message_bytes_max
    }

    /// Returns whether new calls that require a leader are accepted: there is a leader, or there was one less than an
    /// election timeout ago. The grace period is for the clients of a leader whose process has ended. They resume their
    /// watches on other members long before the next leader is elected, and etcd's clients would give up a watch that
    /// is refused for lack of a leader.
    pub fn has_leader(&self) -> bool {
        let now_ns = self.client.shared.now_ns;
        !self.router.member().is_leaderless_for(1, now_ns)
    }

    /// Records that a stream of the connection requires a leader.
    pub fn require_leader(&mut self) {
        let calls = self.client.connection.protocol.calls();
        calls.requires_leader = true;
    }

    /// Records that the connection has a watch of the JSON gateway, whose messages must not come in pieces.
    pub fn require_whole_watch_messages(&mut self) {
        let calls = self.client.connection.protocol.calls();
        calls.has_json_watches = true;
    }

    /// Returns whether the streams that require a leader have to end now, because there has been
    /// none for too long. The caller ends all of them, so the next result is `false`.
    pub fn take_leader_loss(&mut self) -> bool {
        let is_leaderless = self
            .router
            .member()
            .is_leaderless(self.client.shared.now_ns);
        let calls = self.client.connection.protocol.calls();
        is_leaderless && std::mem::take(&mut calls.requires_leader)
    }

    /// Counts a request whose first bytes have arrived as `weight` calls, until [`FrontConnection::close_calls`].
    /// Returns `false` if there are too many and it has to be refused.
    pub fn open_calls(&mut self, weight: usize) -> bool {
        let calls = self.client.connection.protocol.calls();
        calls.try_count(weight, &mut self.client.shared.budgets)
    }

    /// Counts a gRPC call as `weight` calls; returns `false` if it has to be refused.
    pub(crate) fn open_grpc_call(&mut self, method: Method, weight: usize) -> bool {
        let calls = self.client.connection.protocol.calls();
        calls.try_open_grpc(method, weight, &mut self.client.shared.budgets)
    }

    /// Undoes [`FrontConnection::open_grpc_call`].
    pub(crate) fn close_grpc_call(&mut self, method: Method, weight: usize) {
        let calls = self.client.connection.protocol.calls();
        calls.close_grpc(method, weight, &mut self.client.shared.budgets);
    }

    /// Records that `count` calls have ended.
    pub fn close_calls(&mut self, count: usize) {
        let calls = self.client.connection.protocol.calls();
        calls.close(count, &mut self.client.shared.budgets);
    }

    /// Changes what is charged to the budget for input for a partially received message, which the runtime keeps, from
    /// `before` bytes to `now` bytes. Returns `false` if the message has to be refused; none of its bytes are charged
    /// any more then.
    pub fn charge_input(&mut self, now: usize, before: usize) -> bool {
        if now < before {
            self.client.release_input(before - now);
        } else if now > before && !self.client.charge_input(now - before) {
            self.client.drop_input(before);
            return false;
        }
        true
    }

    /// Returns how many more bytes of responses the client may get now.
    pub fn response_budget(&self) -> usize {
        self.client.response_budget()
    }

    /// Sets the time at which the oldest partially received message began.
    pub fn set_partial_since(&mut self, since_ns: Option<u64>) {
        let calls = self.client.connection.protocol.calls();
        calls.partial_since_ns = since_ns;
    }

    /// Returns whether the runtime may pass in another call now, which depends only on the connection's own limits. A
    /// stop does not make this `false`, because the front has to receive a call in order to refuse it.
    pub fn can_accept_call(&self) -> bool {
        !self.client.connection.is_full()
    }

    /// Like [`FrontConnection::can_accept_call`], for a further message of a client-streaming call.
    pub fn can_accept_message(&self) -> bool {
        !self.client.connection.is_full_for_streams()
    }

    /// Serves a call of etcd's API: its stream, method and message. [`FrontConnection::take_responses`]
    /// will return the response. Returns the cost of the call within a turn; see [`limits::QUANTUM`].
    pub fn call_as(
        &mut self,
        credentials: Credentials<'_>,
        stream: u64,
        method: Method,
        message: &[u8],
        now_ns: u64,
    ) -> usize {
        let client = &mut self.client;
        client.shared.now_ns = now_ns;
        let mut turn = TurnContext::new(self.reader, now_ns);
        if !client.close_if_over_budget() {
            let caller = client
                .shared
                .access
                .caller(&mut client.connection.identity, credentials);
            let info = RequestInfo::new(stream, message.len(), caller.as_ref());
            Calls::new(self.gate, self.router).serve_call(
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
    pub fn record_message(
        &mut self,
        call: &mut TimedCall,
        number: u64,
        message: &[u8],
        now_ns: u64,
    ) {
        self.client.shared.now_ns = now_ns;
        self.client.record_message(call, number, message);
    }

    /// Counts the end of the call `number`, and reports it if it was sampled or slow.
    pub fn record_end(&mut self, call: &mut TimedCall, number: u64, code: Code, now_ns: u64) {
        self.client.shared.now_ns = now_ns;
        self.client.record_end(call, number, code);
    }

    /// Returns the user for whom the last call with these credentials was made, if it has verified one.
    pub fn user(&mut self, credentials: Credentials<'_>) -> Option<String> {
        let identity = &mut self.client.connection.identity;
        self.client
            .shared
            .access
            .caller(identity, credentials)?
            .user()
    }

    /// Returns whether authentication is enabled, and the client's certificate names a user who does
    /// not exist.
    pub fn has_certificate_of_nobody(&mut self, now_ns: u64) -> bool {
        let mut turn = TurnContext::new(self.reader, now_ns);
        let caller = self.client.connection.identity.certificate.as_ref();
        let access = &mut self.client.shared.access;
        let check = |root| access.check(root, caller, Moment::Later, Class::User).ok();
        let authorization = turn.root().ok().and_then(check);
        authorization.is_some_and(|of| {
            of.permissions
                .is_some_and(|permissions| !permissions.exists)
        })
    }

    /// Like [`FrontConnection::call_as`], for a call without a token.
    pub fn call(&mut self, stream: u64, method: Method, message: &[u8], now_ns: u64) -> usize {
        self.call_as(Credentials::Certificate, stream, method, message, now_ns)
    }

    /// Asks for more of a partial response (see [`CallResponse::more`](crate::CallResponse::more)). The
    /// runtime calls this when the client has received the previous piece.
    pub fn continue_response(&mut self, stream: u64, now_ns: u64) {
        self.client.shared.now_ns = now_ns;
        self.router.continue_response(&mut self.client, stream);
    }

    /// Ends everything that belongs to a call that has ended: its watches, its long response, its
    /// lock workflow, and its request if that waits for the replica.
    pub fn end_call(&mut self, stream: u64) {
        self.router.end_call(&mut self.client, stream);
    }

    /// Returns whether [`FrontConnection::take_responses`] has finished calls to return.
    pub(crate) fn has_responses(&self) -> bool {
        self.client.connection.output.has_responses()
    }

    /// Takes the finished calls. Their bytes count against the connection until
    /// [`FrontConnection::sent`] reports that they have been sent.
    pub fn take_responses(&mut self) -> CallResponses {
        self.client.take_responses().unwrap_or_default()
    }

    /// Records whether the client of a call has stopped reading its messages. Until it reads again,
    /// nothing more is written for the call's watches.
    pub(crate) fn set_stalled(&mut self, stream: u64, stalled: bool) {
        self.router.set_stalled(&mut self.client, stream, stalled);
    }

    /// Records what the unsent bytes of [`FrontConnection::take_responses`] consist of, and continues the watches and
    /// long responses that need not wait for them.
    pub(crate) fn classify_taken(&mut self, parts: TakenParts) {
        self.client.connection.output.classify_taken(parts);
        self.router.wake_watches(&mut self.client);
        if parts.blocked > 0 {
            self.router.wake_responses(&mut self.client);
        }
    }
}
