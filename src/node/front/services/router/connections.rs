//! What the services do when a connection has sent something, and when a call or a connection ends.

use super::Router;
use crate::connections::clients::{Client, Clients};
use crate::connections::connection::Connection;
use crate::requests::ids::ConnectionId;
use crate::services::lock_workflows::workflow::LockEvent;
use quoin_storage::tree::Reader;

impl Router {
    /// Continues the watches of a connection that have waited for its output.
    #[inline]
    pub fn wake_watches(&mut self, client: &mut Client<'_>) {
        self.watches.wake(client);
    }

    /// Continues the long responses of a connection that have waited for its output.
    #[inline]
    pub fn wake_responses(&mut self, client: &mut Client<'_>) {
        self.store.streams().queue(client);
    }

    /// Asks for more of a response whose last piece the client has received.
    pub fn continue_response(&mut self, client: &mut Client<'_>, stream: u64) {
        self.store.streams().start_waiting(client, stream);
    }

    /// Reads one slice of a connection's long responses; returns the cost.
    pub fn run_slice(&mut self, client: &mut Client<'_>, reader: &Reader) -> usize {
        self.store.streams().run_slice(client, reader)
    }

    /// Records whether the client of a call has stopped reading its messages. Until it reads again, nothing more is
    /// written for the call's watches.
    pub fn set_stalled(&mut self, client: &mut Client<'_>, stream: u64, is_stalled: bool) {
        self.watches.set_stalled(client, stream, is_stalled);
    }

    /// Returns whether a watch stream can deliver nothing before its client sends another message.
    pub fn is_stream_idle(&self, client: &Client<'_>, stream: u64) -> bool {
        let id = client.connection.watches.id_of(stream);
        id.is_none_or(|id| self.watches.matcher().is_idle(id))
            && !self.has_parked_message(client, stream)
    }

    /// Makes a native request that waits for a claim end when the cluster has no leader.
    pub fn require_leader_for_claim(&mut self, client: &Client<'_>, number: u64) {
        self.claim_waits.require_leader(client, number);
    }

    /// Ends the watches of a connection without a message.
    pub fn close_watches(&mut self, connection: &mut Connection) {
        self.watches.close_all(connection);
    }

    /// Ends everything that belongs to a call that has ended: its watches, its long response, its
    /// lock workflow, and its request if that waits for the replica.
    pub fn end_call(&mut self, client: &mut Client<'_>, stream: u64) {
        self.auth.cancel(client, &mut self.pending, stream);
        let has_begun = self.store.streams().cancel(client, stream);
        // Finding the request takes a pass over the requests of all clients, so it is skipped if
        // this client has none.
        let is_lock_call = client.connection.lock_workflows.contains_key(&stream);
        if !has_begun && (is_lock_call || !client.connection.in_flight.is_empty()) {
            self.pending.cancel(client.id, Some(stream));
        }
        self.cluster.end_call(client.id, stream);
        self.watches.close(client.connection, stream);
        client.connection.watches.parked_messages.remove(&stream);
        client.connection.watches.libraries.remove(&stream);
        self.locks.cancel(client, stream);
    }

    /// Ends a connection's native watch streams and waits that require a leader.
    pub fn end_without_leader(&mut self, client: &mut Client<'_>) {
        self.watches.end_without_leader(client);
        self.claim_waits
            .end_without_leader(client, &mut self.watches);
    }

    /// Answers the requests of a connection that wait for a claim, because it will send no further request.
    pub fn end_claim_waits(&mut self, client: &mut Client<'_>) {
        self.claim_waits.end_early(client, &mut self.watches);
    }

    /// Stops accepting requests of a connection.
    pub fn end_input(&mut self, client: &mut Client<'_>) {
        client.drop_input(client.connection.input.len());
        client.end_waiting();
        self.end_claim_waits(client);
        self.watches.close_all(client.connection);
        client.connection.close(client.shared.now_ns());
    }

    /// Ends everything that belongs to a closed connection.
    pub fn forget(&mut self, id: ConnectionId, mut connection: Connection, clients: &mut Clients) {
        if !connection.in_flight.is_empty() || !connection.lock_workflows.is_empty() {
            self.pending.cancel(id, None);
        }
        self.watches.close_all(&mut connection);
        self.claim_waits
            .forget(&mut connection, clients, &mut self.watches);
        for lock_workflow in std::mem::take(&mut connection.lock_workflows).into_values() {
            self.locks
                .workflows()
                .push_event(lock_workflow, LockEvent::Cancelled);
        }
        clients.shared.metrics.forget(id);
        let budgets = &mut clients.shared.budgets;
        self.store.streams().drop_all(&mut connection, budgets);
        clients.shared.release(connection);
    }
}
