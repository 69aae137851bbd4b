//! Delays the refusals of a server that stops, until the calls over HTTP that are on their way have been served.
//!
//! Clients do not repeat a large write, even if they learn that it has had no effect. So its upload is completed.

use crate::connections::clients::Clients;
use crate::requests::ids::ConnectionId;
use quoin_state::limits;

#[derive(Debug)]
pub struct HttpStop {
    /// The connections that may still make calls.
    awaited: Vec<ConnectionId>,
    deadline_ns: u64,
}

impl HttpStop {
    /// Lets the HTTP connections tell their clients to turn to other servers.
    pub fn begin(clients: &mut Clients) -> HttpStop {
        let mut awaited = Vec::new();
        clients.for_each(|client| {
            if client.connection.protocol.has_call_streams() {
                awaited.push(client.id);
                client.mark_changed();
            }
        });
        // HTTP/2 connections refuse their remaining uploads a little earlier, so that their clients get an answer.
        let wait_ms = limits::STOP_UPLOADS_MS + limits::DEADLINE_SCAN_MS;
        HttpStop {
            awaited,
            deadline_ns: clients.shared.now_ns() + wait_ms * 1_000_000,
        }
    }

    /// Also waits for a connection that turns out to use HTTP/2 only now.
    pub fn add(&mut self, id: ConnectionId) {
        self.awaited.push(id);
    }

    /// Returns whether no further call has to be waited for.
    pub fn is_over(&mut self, clients: &mut Clients) -> bool {
        let mut is_done = |id: &mut ConnectionId| {
            let client = clients.get(*id);
            client.is_none_or(|client| !client.connection.expects_calls(client.shared.now_ns()))
        };
        while self.awaited.pop_if(&mut is_done).is_some() {}
        self.awaited.is_empty() || clients.shared.now_ns() >= self.deadline_ns
    }
}
