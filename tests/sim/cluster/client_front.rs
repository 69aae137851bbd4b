//! The real fronts through which clients call the members, each with one native connection.

use super::member::Member;
use super::{MS, order};
use crate::node::end_front_turn;
use crate::watching::client::receive;
use crate::watching::front_config;
use quoin_client::raw::{Connection, Options, RawReply};
use quoin_front::{ConnectionId, Front, SocketAction};
use quoin_node_base::messages::{FrontId, FrontInput};
use quoin_protocol::api::Request;
use quoin_protocol::wire;
use quoin_state::limits;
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
    pub fn of(&mut self, member: &Member) -> &mut ClientFront {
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
        inputs: Vec<FrontInput>,
        outcome: fn(&RawReply<'_>) -> T,
    ) -> Vec<(usize, T)> {
        if !member.is_up() {
            self.by_member.remove(&member.id);
            return Vec::new();
        }
        self.of(member).run(member, inputs, outcome)
    }
}

pub struct ClientFront {
    /// The process to which it belongs.
    process: order::Front,
    front: Front,
    connection: ConnectionId,
    decoder: Connection,
    /// The frames that the front has yet to receive.
    unsent: Vec<u8>,
    next_tick_ns: u64,
}

/// No request has the id 0.
fn request_id(number: usize) -> u64 {
    number as u64 + 1
}

impl ClientFront {
    /// Creates the front of a member that has just started.
    fn new(member: &Member, front: FrontId, decoder: Connection) -> ClientFront {
        let (id, boot) = member.front();
        let reader = member.node.as_ref().expect("it runs").another_reader();
        let mut front = Front::new(front_config(front, id, boot, id), reader, member.clock_ns);
        ClientFront {
            process: member.front(),
            connection: front
                .connect(None, member.clock_ns)
                .expect("it is the first"),
            front,
            unsent: decoder.to_send().to_vec(),
            decoder,
            next_tick_ns: 0,
        }
    }

    pub fn send(&mut self, request: &Request<'_>, number: usize) {
        let encoded = wire::encode_request(request, request_id(number), &mut self.unsent);
        encoded.expect("it is short");
    }

    pub fn cancel(&mut self, number: usize) {
        wire::encode_cancel(request_id(number), &mut self.unsent);
    }

    /// Runs turns until the front rests.
    fn run<T>(
        &mut self,
        member: &mut Member,
        mut inputs: Vec<FrontInput>,
        outcome: fn(&RawReply<'_>) -> T,
    ) -> Vec<(usize, T)> {
        let now_ns = member.clock_ns;
        if now_ns >= self.next_tick_ns {
            self.next_tick_ns = now_ns + limits::TICK_MS * MS;
            inputs.push(FrontInput::Tick);
        }
        let mut ended = Vec::new();
        let mut has_work = !inputs.is_empty() || !self.unsent.is_empty();
        for input in inputs {
            self.front.step(input, now_ns);
        }
        while has_work {
            let mut connection = self.front.connection(self.connection).expect("it is open");
            if connection.can_read() && !self.unsent.is_empty() {
                connection.received(&std::mem::take(&mut self.unsent), now_ns);
            }
            self.front.begin_turn(now_ns);
            while let Some(message) = self.front.take_message() {
                member.send(message);
            }
            end_front_turn(&mut self.front, member.node.as_ref(), now_ns);

            let mut connection = self.front.connection(self.connection).expect("it is open");
            assert_eq!(connection.socket_action(), SocketAction::Open);
            let bytes = connection.output().len();
            receive(&mut self.decoder, connection.output(), |reply| {
                ended.push((reply.id as usize - 1, outcome(reply)))
            });
            // As in the runtime. Each call offers held input again, which may be waiting for the replica.
            if bytes > 0 {
                connection.sent(bytes, now_ns);
            }
            has_work = self.front.has_work();
        }
        ended
    }
}
