//! Ends the native connections of a server that stops, so that no client is left with a write whose
//! outcome is unknown.
//!
//! A client that supports the notice *going away* receives it. Other clients would report the
//! notice as a malformed reply, so their connections *linger*: the front reads their requests and
//! neither executes nor answers them, until the client has nothing more on the way. Then the front
//! refuses the writes among them, and closes the connection.

use crate::connections::clients::{Client, Clients};
use crate::connections::connection::Phase;
use crate::requests::ids::ConnectionId;
use crate::services::router::Router;
use quoin_protocol::api::Error;
use quoin_protocol::api::{AlarmAction, Request};
use quoin_protocol::wire::{self, Features, Frame};
use quoin_state::{apply, limits};
use std::collections::BTreeMap;

/// A connection that stays open for requests that may be on their way.
#[derive(Debug)]
struct Lingering {
    /// The ids of the writes that have arrived since the stop began.
    writes: Vec<u64>,
    /// When the last request arrived; 0 if none has since the stop began.
    last_request_ns: u64,
    /// When the connection is closed even if its client is not quiet.
    deadline_ns: u64,
}

/// The connections that linger; empty unless the server stops.
#[derive(Debug, Default)]
pub struct LingeringConnections {
    connections: BTreeMap<ConnectionId, Lingering>,
}

impl LingeringConnections {
    pub fn is_empty(&self) -> bool {
        self.connections.is_empty()
    }

    /// Begins to end a native connection. The requests with the ids `in_flight` are still answered.
    pub fn stop(&mut self, router: &mut Router, client: &mut Client<'_>, in_flight: &[u64]) {
        if supports_notice(client) {
            return go_away(router, client, in_flight);
        }
        router.close_watches(client.connection);
        let lingering = Lingering {
            writes: Vec::new(),
            last_request_ns: 0,
            deadline_ns: client.shared.now_ns() + limits::STOP_CALLS_MS * 1_000_000,
        };
        self.linger(router, client, lingering);
    }

    /// Records a request that arrives while the server stops. It is never executed.
    #[cold]
    pub fn hold_late_request(
        &mut self,
        router: &mut Router,
        client: &mut Client<'_>,
        frame: &Frame<'_>,
    ) {
        let Some(mut lingering) = self.connections.remove(&client.id) else {
            return router.end_input(client);
        };
        lingering.last_request_ns = client.shared.now_ns();
        let request = wire::decode_request(frame.kind, frame.body);
        if request.is_ok_and(|request| is_write(&request)) {
            lingering.writes.push(frame.id);
        }
        self.linger(router, client, lingering);
    }

    /// Closes the lingering connections whose clients have become quiet.
    pub fn close_quiet(&mut self, router: &mut Router, clients: &mut Clients) {
        for (id, lingering) in std::mem::take(&mut self.connections) {
            if let Some(mut client) = clients.get(id)
                && client.connection.phase() == Phase::Serving
            {
                self.linger(router, &mut client, lingering);
            }
        }
    }

    /// Keeps the connection open if more requests may arrive, and closes it otherwise.
    fn linger(&mut self, router: &mut Router, client: &mut Client<'_>, lingering: Lingering) {
        // A late request may have shown that the client supports the notice.
        if supports_notice(client) && client.connection.in_flight.is_empty() {
            return go_away(router, client, &[]);
        }
        let now_ns = client.shared.now_ns();
        let (is_busy, last_use_ns) = client.connection.last_use();
        let quiet_ns = now_ns.saturating_sub(last_use_ns.max(lingering.last_request_ns));
        let may_send = is_busy
            || !client.connection.input.is_empty()
            || quiet_ns < limits::STOP_QUIET_MS * 1_000_000;
        // A client that follows the protocol has no more requests in flight than this.
        let has_capacity = lingering.writes.len() <= limits::REQUESTS_PER_CONNECTION;
        if may_send && has_capacity && now_ns < lingering.deadline_ns {
            self.connections.insert(client.id, lingering);
            return;
        }
        // The late writes are refused with `NoLeader`. It is the only error after which all clients are certain that a
        // write has had no effect, and it makes some of them turn to another server. Reads stay unanswered: clients
        // repeat them after a lost connection, but not all do so after an error.
        for id in &lingering.writes {
            client.refuse(*id, Error::NoLeader);
        }
        if !lingering.writes.is_empty() && client.connection.in_flight.is_empty() {
            // An error with the id 0 concerns the whole connection. It arrives together with the refusals, so the
            // client sends its next write to another server.
            client.refuse(0, Error::Stopped);
        }
        router.end_input(client);
        client.mark_changed();
    }
}

fn go_away(router: &mut Router, client: &mut Client<'_>, unanswered: &[u64]) {
    let header = client.shared.header;
    client.write(|connection| {
        wire::encode_going_away(&header, unanswered, connection.output.buffer());
    });
    router.end_input(client);
}

fn supports_notice(client: &Client<'_>) -> bool {
    client
        .connection
        .protocol
        .native()
        .has_feature(Features::GOING_AWAY)
}

/// Returns whether a client must not repeat this request while its outcome is unknown.
fn is_write(request: &Request<'_>) -> bool {
    match request {
        Request::Put(_)
        | Request::DeleteRange(_)
        | Request::Add(_)
        | Request::Append(_)
        | Request::Claim(_)
        | Request::Compact(_)
        | Request::LeaseGrant(_)
        | Request::LeaseRevoke(_) => true,
        Request::Txn(txn) => !apply::is_read_only(txn),
        Request::Alarm(alarm) => alarm.action != AlarmAction::Get,
        Request::Range(_)
        | Request::ClaimWait(_)
        | Request::LeaseKeepAlive(_)
        | Request::LeaseTimeToLive(_)
        | Request::Leases
        | Request::LeaseExpire(_)
        | Request::LeaseCheckpoint(_)
        | Request::PublishMember(_) => false,
    }
}
