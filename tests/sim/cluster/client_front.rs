//! The real fronts through which clients call the members, each with one native connection.

use super::member::Member;
use super::order;
use crate::watching::client::receive;
use quoin_client::raw::{Connection, Options, RawReply};
use quoin_front::{ConnectionId, SocketAction};
use quoin_node_base::messages::FrontId;
use quoin_protocol::api::Request;
use quoin_protocol::wire;
use std::collections::BTreeMap;

/// One front of each member that runs.
pub struct ClientFronts {
    id: FrontId,
    /// Creates the clients' side of a connection.
    open: fn(Options) -> Connection,
    by_member: BTreeMap<u64, ClientFront>,
}

impl ClientFronts {
    pub fn new(id: FrontId, open: fn(Options) -> Connection) -> ClientFronts {
        let by_member = BTreeMap::new();
        ClientFronts {
            id,
            open,
            by_member,
        }
    }

    /// Returns the front of a member that runs.
    pub fn of(&mut self, member: &mut Member) -> &mut ClientFront {
        self.by_member
            .retain(|id, front| *id != member.id || front.process == member.front());
        let (id, open) = (self.id, self.open);
        self.by_member
            .entry(member.id)
            .or_insert_with(|| ClientFront::new(member, id, open(Options::default())))
    }

    /// Lets the front of a member process new calls, and what its replica has sent. Returns the number of each call
    /// that has ended, and what `outcome` makes of its reply.
    pub fn run<T>(
        &mut self,
        member: &mut Member,
        outcome: fn(&RawReply<'_>) -> T,
    ) -> Vec<(usize, T)> {
        if !member.is_up() {
            self.by_member.remove(&member.id);
            return Vec::new();
        }
        self.of(member).run(member, outcome)
    }
}

pub struct ClientFront {
    /// The process to which it belongs.
    process: order::Front,
    id: FrontId,
    connection: ConnectionId,
    decoder: Connection,
    /// The frames that the front has yet to receive.
    unsent: Vec<u8>,
}

/// No request has the id 0.
fn request_id(number: usize) -> u64 {
    number as u64 + 1
}

impl ClientFront {
    /// Connects to the front of a member that has just started.
    fn new(member: &mut Member, id: FrontId, decoder: Connection) -> ClientFront {
        let front = member.node.as_mut().expect("it runs").front(id);
        let connection = front.at(member.clock_ns).connect(None);
        ClientFront {
            process: member.front(),
            id,
            connection: connection.expect("it is the first"),
            unsent: decoder.to_send().to_vec(),
            decoder,
        }
    }

    pub fn send(&mut self, request: &Request<'_>, number: usize) {
        let encoded = wire::encode_request(request, request_id(number), &mut self.unsent);
        encoded.expect("it is short");
    }

    pub fn cancel(&mut self, number: usize) {
        wire::encode_cancel(request_id(number), &mut self.unsent);
    }

    /// Runs turns until the front rests, or has to wait for the replica.
    fn run<T>(&mut self, member: &mut Member, outcome: fn(&RawReply<'_>) -> T) -> Vec<(usize, T)> {
        let (node, now_ns) = (member.node.as_mut().expect("it runs"), member.clock_ns);
        let mut ended = Vec::new();
        let mut has_work = true;
        while has_work {
            let front = node.front(self.id);
            let mut connection = front
                .at(now_ns)
                .connection(self.connection)
                .expect("it is open");
            if connection.can_read() && !self.unsent.is_empty() {
                connection.received(&std::mem::take(&mut self.unsent));
            }
            let has_run = node.run_front(self.id, now_ns);

            let front = node.front(self.id);
            let mut connection = front
                .at(now_ns)
                .connection(self.connection)
                .expect("it is open");
            assert_eq!(connection.socket_action(), SocketAction::Open);
            let bytes = connection.output().len();
            receive(&mut self.decoder, connection.output(), |reply| {
                ended.push((reply.id as usize - 1, outcome(reply)))
            });
            // As in the runtime. Each call offers held input again, which may be waiting for the replica.
            if bytes > 0 {
                connection.sent(bytes);
            }
            has_work = has_run && front.has_work() && !node.mail.is_replica_inbox_full();
        }
        ended
    }
}
