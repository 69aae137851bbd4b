//! The real front through which the clients of a member call it, with their native connection.

use super::history::{Call, Outcome};
use super::member::{CLIENT_FRONT, Member};
use super::{MS, order};
use crate::node::end_front_turn;
use crate::values::writer_of;
use crate::watching::client::receive;
use crate::watching::front_config;
use quoin_client::raw::{Connection, Options, RawReply};
use quoin_front::{ConnectionId, Front, SocketAction};
use quoin_node_base::messages::FrontInput;
use quoin_protocol::wire::{self, Reply};
use quoin_state::limits;

pub struct ClientFront {
    /// The process to which it belongs.
    pub process: order::Front,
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
    pub fn new(member: &Member) -> ClientFront {
        let (id, boot) = member.front();
        let reader = member.node.as_ref().expect("it runs").another_reader();
        let mut front = Front::new(
            front_config(CLIENT_FRONT, id, boot, id),
            reader,
            member.clock_ns,
        );
        let decoder = Connection::new(Options::default());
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

    pub fn send(&mut self, call: Call, key: u8, number: usize) {
        let encoded = call.with_request(key, number, |request| {
            wire::encode_request(request, request_id(number), &mut self.unsent)
        });
        encoded.expect("it is short");
    }

    pub fn cancel(&mut self, number: usize) {
        wire::encode_cancel(request_id(number), &mut self.unsent);
    }

    /// Runs turns until the front rests; returns the numbers and the outcomes of the calls that have ended.
    pub fn run(
        &mut self,
        member: &mut Member,
        mut inputs: Vec<FrontInput>,
    ) -> Vec<(usize, Outcome)> {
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
            connection.sent(bytes, now_ns);
            has_work = self.front.has_work();
        }
        ended
    }
}

fn outcome(reply: &RawReply<'_>) -> Outcome {
    let done = |changed, found| Outcome::Done {
        revision: reply.header.revision,
        changed,
        found,
    };
    match &reply.body {
        Reply::Range { kvs, .. } => {
            done(false, kvs.iter().next().map(|pair| writer_of(pair.value)))
        }
        Reply::Put { .. } => done(true, None),
        Reply::DeleteRange { deleted, .. } => done(*deleted > 0, None),
        Reply::Txn { succeeded, .. } => done(*succeeded, None),
        Reply::Refused(refusal)
            if refusal
                .error()
                .is_some_and(|error| error.has_unknown_outcome()) =>
        {
            Outcome::Unknown
        }
        Reply::Refused(_) => Outcome::Refused,
        other => panic!("nobody has asked for {other:?}"),
    }
}
