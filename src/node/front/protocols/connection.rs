//! One connection of a front, as the runtime uses it.

use super::native_stop::LingeringConnections;
use crate::access::identity::Caller;
use crate::connections::clients::Client;
use crate::connections::connection::{HttpVersion, Phase, SocketAction};
use crate::flow_control::scheduler::{Allowance, Flow};
use crate::flow_control::turn::TurnContext;
use crate::gate::Gate;
use crate::services::router::Router;
use core::net::SocketAddr;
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
    pub fn allowance(&mut self) -> Allowance {
        let now_ns = self.client.shared.now_ns();
        let Client {
            connection, shared, ..
        } = &mut self.client;
        shared.scheduler.allowance(&mut connection.account, now_ns)
    }

    /// Records what was spent of an allowance.
    pub fn settle(&mut self, allowance: Allowance) {
        let Client {
            connection, shared, ..
        } = &mut self.client;
        shared
            .scheduler
            .settle(&mut connection.account, allowance, shared.now_ns());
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
                .grant(client.id, &mut client.connection.account, shared.now_ns())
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

    /// Returns the size limit of a call's message.
    pub fn message_bytes_max(&self) -> usize {
        self.client.shared.message_bytes_max
    }

    /// Returns whether new calls that require a leader are accepted: there is a leader, or there was one less than an
    /// election timeout ago. The grace period is for the clients of a leader whose process has ended. They resume their
    /// watches on other members long before the next leader is elected, and etcd's clients would give up a watch that
    /// is refused for lack of a leader.
    pub fn has_leader(&self) -> bool {
        let now_ns = self.client.shared.now_ns();
        !self.router.member().is_leaderless_for(1, now_ns)
    }

    /// Returns how many more bytes of responses the client may get now.
    pub fn response_budget(&self) -> usize {
        self.client.response_budget()
    }

    /// Returns the bytes to send.
    pub fn output(&self) -> &[u8] {
        self.client.connection.output.unsent()
    }

    /// Records that `count` bytes of [`FrontConnection::output`], or of
    /// [`HttpConnection::take_responses`], were sent.
    pub fn sent(&mut self, count: usize) {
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
