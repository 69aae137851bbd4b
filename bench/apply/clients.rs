//! Builds the batches that the load tool's default load causes: 50 connections with 32 writes each.

use bytes::Bytes;
use quoin_protocol::api::{
    CompactRequest, Compare, CompareTarget, DeleteRangeRequest, PutRequest, RangeRequest, Request,
    RequestOp, TxnRequest,
};
use quoin_protocol::wire::{self, Ticket};
use quoin_state::apply::{Envelope, SessionCommand, SessionTag, TagVersion};
use quoin_state::command::{BatchBuilder, CommandKind, Incarnation};
use quoin_state::rng::Rng;
use std::num::NonZeroU64;

const CONNECTIONS: u64 = 50;
const IN_FLIGHT: u64 = 32;
const VALUE: [u8; 256] = [b'v'; 256];
const WRITES_PER_BATCH: u64 = 125;
/// A turn of the replica applies about a sixth of the writes in flight.
pub const WRITES_PER_TURN: u64 = 2 * WRITES_PER_BATCH;
/// A compaction follows this many revisions, and keeps as many.
const COMPACTION_REVISIONS: i64 = 250_000;

/// A kind of write. Each makes one revision.
#[derive(Clone, Copy)]
pub enum Write {
    /// Creates the next key, in ascending order.
    Create,
    /// Overwrites a random key.
    Put,
    /// The same in a session.
    SessionPut,
    /// The same in kube-apiserver's transaction.
    Update,
    /// Alternately deletes a random key, and creates a new one in a random place.
    Churn,
}

/// Returns a key like those of the load tool.
pub fn key(number: u64) -> [u8; 24] {
    let mut key = [b'0'; 24];
    let mut rest = number;
    for digit in key.iter_mut().rev() {
        *digit += (rest % 10) as u8;
        rest /= 10;
    }
    key
}

/// A key that exists.
struct LiveKey {
    number: u64,
    mod_revision: i64,
}

/// The state of all clients.
pub struct Clients {
    rng: Rng,
    builder: BatchBuilder,
    keys: Vec<LiveKey>,
    /// The revision after all writes so far.
    revision: i64,
    compacted: i64,
    session_writes: u64,
}

impl Clients {
    pub fn new(keys: u64) -> Clients {
        let incarnation = Incarnation { member: 1, boot: 1 };
        Clients {
            rng: Rng::new(keys),
            builder: BatchBuilder::new(incarnation, 0, usize::MAX, u32::MAX),
            keys: Vec::with_capacity(keys as usize),
            revision: 1,
            compacted: 1,
            session_writes: 0,
        }
    }

    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Returns the batch that opens a session for each connection.
    pub fn open_sessions(&mut self) -> Bytes {
        for new_id in 1..=CONNECTIONS {
            let own_writes = None;
            let body = SessionCommand::Attach { new_id, own_writes }.encode();
            let envelope = envelope(new_id, Ticket::new(1, 1));
            self.builder
                .push_with_envelope(0, &envelope, CommandKind::Session, &body)
                .expect("the builder has no limits");
        }
        self.take_batch()
    }

    /// Returns the batches of [`WRITES_PER_TURN`] writes.
    pub fn next_turn(&mut self, kind: Write) -> [Bytes; 2] {
        if self.revision >= self.compacted + 2 * COMPACTION_REVISIONS {
            self.compacted += COMPACTION_REVISIONS;
            let compact = CompactRequest {
                revision: self.compacted,
                physical: false,
            };
            self.push(&Request::Compact(compact), &[]);
        }
        std::array::from_fn(|_| {
            for _ in 0..WRITES_PER_BATCH {
                self.revision += 1;
                self.write(kind);
            }
            self.take_batch()
        })
    }

    fn write(&mut self, kind: Write) {
        let random = self.rng.below(self.keys.len() as u64) as usize;
        match kind {
            Write::Create => self.create(self.keys.len() as u64),
            Write::Put => self.put(random, &[]),
            Write::SessionPut => {
                let envelope = self.next_envelope();
                self.put(random, &envelope);
            }
            Write::Update => self.update(random),
            Write::Churn if self.revision % 2 == 0 => {
                let key = key(self.keys.swap_remove(random).number);
                self.push(
                    &Request::DeleteRange(DeleteRangeRequest::new(&key, b"")),
                    &[],
                );
            }
            Write::Churn => {
                let number = self.rng.next_u64();
                self.create(number);
            }
        }
    }

    fn create(&mut self, number: u64) {
        let mod_revision = 0;
        self.keys.push(LiveKey {
            number,
            mod_revision,
        });
        self.put(self.keys.len() - 1, &[]);
    }

    fn put(&mut self, index: usize, envelope: &[u8]) {
        self.keys[index].mod_revision = self.revision;
        let key = key(self.keys[index].number);
        self.push(&Request::Put(PutRequest::new(&key, &VALUE)), envelope);
    }

    fn update(&mut self, index: usize) {
        let expected = std::mem::replace(&mut self.keys[index].mod_revision, self.revision);
        let key = key(self.keys[index].number);
        let update = TxnRequest {
            compare: vec![Compare::equal(&key, CompareTarget::Mod(expected))],
            success: vec![RequestOp::Put(PutRequest::new(&key, &VALUE))],
            failure: vec![RequestOp::Range(RangeRequest::new(&key, b""))],
        };
        self.push(&Request::Txn(update), &[]);
    }

    /// The connections take turns, each with all its writes in flight.
    fn next_envelope(&mut self) -> Vec<u8> {
        let turn = self.session_writes / IN_FLIGHT;
        // Number 1 has opened the session.
        let oldest = 2 + turn / CONNECTIONS * IN_FLIGHT;
        let ticket = Ticket::new(oldest + self.session_writes % IN_FLIGHT, oldest);
        self.session_writes += 1;
        envelope(1 + turn % CONNECTIONS, ticket)
    }

    fn push(&mut self, request: &Request<'_>, envelope: &[u8]) {
        let kind = CommandKind::from_wire(wire::request_kind(request)).expect("a write");
        self.builder
            .push_request_as(0, envelope, kind, request, None)
            .expect("the builder has no limits");
    }

    fn take_batch(&mut self) -> Bytes {
        self.builder.take().expect("commands were added").bytes
    }
}

fn envelope(session: u64, ticket: Ticket) -> Vec<u8> {
    let nonce = NonZeroU64::new(ticket.oldest());
    let tag = SessionTag {
        session,
        ticket,
        version: TagVersion::Five { nonce },
    };
    let mut bytes = Vec::new();
    Envelope::default().with_tag(Some(tag)).encode(&mut bytes);
    bytes
}
