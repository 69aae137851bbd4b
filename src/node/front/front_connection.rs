//! One connection of a front, as the runtime uses it.

use super::access::check::Moment;
use super::access::identity::{Caller, Credentials, Freshness};
use super::connections::call_response::CallResponses;
use super::connections::clients::Client;
use super::connections::connection::{HttpVersion, Phase, SocketAction};
use super::requests::waiter::RequestInfo;
use super::router::Router;
use super::scheduler::Allowance;
use super::turn::TurnContext;
use core::net::SocketAddr;
use quoin_etcd::Method;
use quoin_etcd::client_library::ClientLibrary;
use quoin_state::auth::Class;
use quoin_state::limits;
use quoin_storage::tree::Reader;

/// A connection of a front; see [`Front::connection`](super::Front::connection).
pub struct FrontConnection<'f> {
    pub(super) client: Client<'f>,
    pub(super) router: &'f mut Router,
    pub(super) reader: &'f Reader,
}

/// Methods for the connection's socket. Those for the received bytes are in `native_input`.
impl FrontConnection<'_> {
    /// Records that the client will send nothing more.
    pub fn input_ended(&mut self) {
        self.client.connection.input.end();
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

    /// Accepts only HTTP on a new connection. Until [`FrontConnection::begin_grpc`], it is treated as
    /// one of HTTP/1.1, whichever version the runtime serves: a member that is behind keeps it open.
    pub fn require_http1(&mut self) {
        let memory = &self.client.shared.budgets.limits;
        self.client.connection.use_http(HttpVersion::One, memory);
    }

    /// Records that a connection of [`FrontConnection::require_http1`] has begun a gRPC call. The
    /// front may close it for that.
    pub fn begin_grpc(&mut self) {
        if self.client.connection.upgrade_to_http2() {
            self.router.member.close_if_behind(&mut self.client);
        }
    }

    /// Returns whether the runtime should read from the socket now.
    pub fn can_read(&self) -> bool {
        self.client.connection.can_read()
    }

    /// Returns how many more bytes of partial input the connection may take. If that is less than
    /// `needed`, the result is 0, and the connection is reported as changed when it may continue.
    pub fn input_capacity(&mut self, needed: usize) -> usize {
        let is_discarded = self.client.connection.phase() == Phase::Closing;
        if is_discarded || self.router.admission.is_stopping() {
            usize::MAX
        } else {
            self.client.input_capacity(needed)
        }
    }

    /// Returns whether the front accepts a request of `bytes` now. If not, the connection is reported
    /// as changed when it may try again.
    #[inline]
    pub fn has_capacity_for(&mut self, bytes: usize) -> bool {
        if !self.fits_window(bytes) {
            return false;
        }
        let usage = self.router.window_usage(&self.client.shared.budgets);
        let has_announced = self.router.window.announce_request(usage, bytes);
        // Other fronts may have found the same free capacity at the same time.
        !has_announced || self.fits_window(bytes)
    }

    #[inline]
    fn fits_window(&mut self, bytes: usize) -> bool {
        let congestion = self.router.congestion(&self.client.shared.budgets);
        self.client.has_capacity_for(bytes, congestion)
    }

    /// Returns whether there is memory to read messages ahead that cannot be served yet.
    pub fn has_spare_input(&self) -> bool {
        let budgets = &self.client.shared.budgets;
        budgets.used().input_bytes < budgets.limits.input_bytes.budget(0, 0) / 2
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

    /// Lets further requests wait for a quantum. An HTTP connection is then reported as changed.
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

    /// Returns the sizes of the front's budgets.
    pub fn memory(&self) -> limits::FrontMemory {
        self.client.shared.budgets.limits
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
        self.router.watches.wake(&mut self.client);
        self.router.reads.streams.queue(&mut self.client);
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

    /// Returns whether a write that is lost when the leader changes may be sent to the next leader.
    /// If so, the caller ends a write's call as soon as the client has cancelled it, so that the
    /// write is not repeated after that.
    pub fn repeats_writes(&self) -> bool {
        self.router.member.has_others()
    }

    /// Returns whether new calls that require a leader are accepted: there is a leader, or there was
    /// one less than an election timeout ago. After the leader's process has ended, its clients
    /// continue their watches on other members long before the next leader is elected, and etcd's
    /// clients give up a watch that is refused for lack of a leader.
    pub fn has_leader(&self) -> bool {
        let now_ns = self.client.shared.now_ns;
        !self.router.member.is_leaderless_for(1, now_ns)
    }

    /// Records that a stream of the connection requires a leader.
    pub fn require_leader(&mut self) {
        if let Some(calls) = self.client.connection.http_calls() {
            calls.requires_leader = true;
        }
    }

    /// Records which library has opened a gRPC watch stream.
    pub fn set_watch_library(&mut self, stream: u64, library: ClientLibrary) {
        self.client
            .connection
            .watches
            .libraries
            .insert(stream, library);
    }

    /// Records that the connection has a watch of the JSON gateway, whose messages must not come in pieces.
    pub fn require_whole_watch_messages(&mut self) {
        if let Some(calls) = self.client.connection.http_calls() {
            calls.has_json_watches = true;
        }
    }

    /// Returns whether the streams that require a leader have to end now, because there has been
    /// none for too long. The caller ends all of them, so the next result is `false`.
    pub fn take_leader_loss(&mut self) -> bool {
        let is_leaderless = self.router.member.is_leaderless(self.client.shared.now_ns);
        let calls = self.client.connection.http_calls();
        calls.is_some_and(|calls| is_leaderless && std::mem::take(&mut calls.requires_leader))
    }

    /// Returns whether the front has become short of places for streams since the last call. The caller then ends
    /// those that its client has abandoned.
    pub fn take_stream_shortage(&mut self) -> bool {
        let calls = self.client.connection.http_calls();
        calls.is_some_and(|calls| std::mem::take(&mut calls.has_stream_shortage))
    }

    /// Counts a new call, whose first bytes have arrived, until [`FrontConnection::close_calls`].
    /// Returns `false` if there are too many and it has to be refused.
    pub fn open_call(&mut self) -> bool {
        let calls = self.client.connection.http_calls();
        calls.is_some_and(|calls| calls.try_open(&mut self.client.shared.budgets))
    }

    /// Counts a gRPC call as `weight` calls, on a connection of at most `streams_max` streams; returns `false` if it has
    /// to be refused.
    pub fn open_grpc_call(&mut self, method: Method, weight: usize, streams_max: u32) -> bool {
        let calls = self.client.connection.http_calls();
        calls.is_some_and(|calls| {
            calls.try_open_grpc(method, weight, streams_max, &mut self.client.shared.budgets)
        })
    }

    /// Undoes [`FrontConnection::open_grpc_call`].
    pub fn close_grpc_call(&mut self, method: Method, weight: usize) {
        if let Some(calls) = self.client.connection.http_calls() {
            calls.close_grpc(method, weight, &mut self.client.shared.budgets);
        }
    }

    /// Records that `count` calls have ended.
    pub fn close_calls(&mut self, count: usize) {
        if let Some(calls) = self.client.connection.http_calls() {
            calls.close(count, &mut self.client.shared.budgets);
        }
    }

    /// Counts `now` bytes of a partially received message, which the runtime keeps, instead of
    /// `before`. If the message has to be refused, none of its bytes are counted any more, and the
    /// result is `false`.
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

    /// Counts `bytes` of a response that the runtime has made itself, until
    /// [`FrontConnection::sent`] reports them.
    pub fn charge_output(&mut self, bytes: usize, now_ns: u64) {
        let output = &mut self.client.connection.output;
        output.charge_external(bytes, now_ns, &mut self.client.shared.budgets);
    }

    /// Sets the time at which the oldest partially received message began.
    pub fn set_partial_since(&mut self, since_ns: Option<u64>) {
        if let Some(calls) = self.client.connection.http_calls() {
            calls.partial_since_ns = since_ns;
        }
    }

    /// Returns whether the runtime may pass in another call now. This is also true while the front
    /// is stopping, because the calls are then refused.
    pub fn can_accept_call(&self) -> bool {
        !self.client.connection.is_full()
    }

    /// Like [`FrontConnection::can_accept_call`], for a further message of a client-streaming call.
    pub fn can_accept_message(&self) -> bool {
        !self.client.connection.is_full_for_streams()
    }

    /// The same for a renewal, which waits for no other call. The runtime limits its unread responses.
    pub fn can_accept_renewal(&self) -> bool {
        !self.client.connection.is_full_for_renewals()
    }

    /// Returns whether a stream may get a response without a further message.
    pub fn may_deliver(&self, stream: u64) -> bool {
        let id = self.client.connection.watches.id_of(stream);
        id.is_some_and(|id| !self.router.watches.registry.is_idle(id))
            || self.router.has_parked_message(&self.client, stream)
            || self.client.connection.output.has_response_for(stream)
    }

    /// Returns whether the user of a stream was ever permitted a watch on it.
    pub fn has_had_watch(&self, stream: u64) -> bool {
        self.client.connection.watches.get(stream).is_some()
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
            self.router
                .serve_call(client, info, method, message, Freshness::Unknown, &mut turn);
        }
        turn.cost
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

    /// Asks for more of a partial response (see [`CallResponse::more`](super::CallResponse::more)). The
    /// runtime calls this when the client has received the previous piece.
    pub fn continue_response(&mut self, stream: u64, now_ns: u64) {
        self.client.shared.now_ns = now_ns;
        self.router
            .reads
            .streams
            .start_waiting(&mut self.client, stream);
    }

    /// Ends everything that belongs to a call that has ended: its watches, its long response, its
    /// lock workflow, and its request if that waits for the replica.
    pub fn end_call(&mut self, stream: u64) {
        let client = &mut self.client;
        let router = &mut *self.router;
        router.auth.cancel(client, &mut router.pending, stream);
        let has_begun = router.reads.streams.cancel(client, stream);
        // Finding the request takes a pass over the requests of all clients, so it is skipped if
        // this client has none.
        let is_lock_call = client.connection.lock_workflows.contains_key(&stream);
        if !has_begun && (is_lock_call || !client.connection.in_flight.is_empty()) {
            router.pending.cancel(client.id, Some(stream));
        }
        router.leader_transfers.remove(client.id, stream);
        router.watches.close(client.connection, stream);
        client.connection.watches.parked_messages.remove(&stream);
        client.connection.watches.libraries.remove(&stream);
        router.locks.cancel(client, stream);
    }

    /// Returns whether [`FrontConnection::take_responses`] has finished calls to return.
    pub fn has_responses(&self) -> bool {
        self.client.connection.output.has_responses()
    }

    /// Takes the finished calls. Their bytes count against the connection until
    /// [`FrontConnection::sent`] reports that they have been sent.
    pub fn take_responses(&mut self) -> CallResponses {
        self.client.take_responses().unwrap_or_default()
    }

    /// Records whether the client of a call has stopped reading its messages. Until it reads again,
    /// nothing more is written for the call's watches.
    pub fn set_stalled(&mut self, stream: u64, stalled: bool) {
        let connection = &mut *self.client.connection;
        self.router.watches.set_stalled(connection, stream, stalled);
    }

    /// Reports how the unsent bytes of [`FrontConnection::take_responses`] affect watches.
    /// `watch_exempt_bytes` of them are ignored when the front decides whether the client keeps up
    /// with its watches: they belong to no watch, or to streams whose flow-control window is
    /// closed. `stalled_watch_bytes` of them are watch messages in streams whose window is closed.
    pub fn set_watch_backlog(&mut self, watch_exempt_bytes: usize, stalled_watch_bytes: usize) {
        if self.client.connection.is_http() {
            let output = &mut self.client.connection.output;
            output.classify_taken(watch_exempt_bytes, stalled_watch_bytes);
            self.router.watches.wake(&mut self.client);
        }
    }
}
