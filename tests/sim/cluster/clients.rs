//! Clients: each sends one call after the other, through the real front of any member.

use super::client_front::ClientFronts;
use super::history::{Call, LEASED, Operation, Outcome};
use super::member::{CLIENT_FRONT, Member};
use super::order::Front;
use super::{MS, SECOND};
use crate::values::{value, writer_of};
use quoin_client::raw::{Connection, RawReply};
use quoin_node_base::messages::{
    FrontId, FrontInput, FrontMessage, LeaseRequests, LeaseTtlRequest, Renewal,
};
use quoin_node_base::waiters::WaiterId;
use quoin_protocol::api::{
    AlarmAction, AlarmKind, AlarmRequest, CompactRequest, Error, LeaseGrantRequest,
    LeaseRevokeRequest, PutRequest, Request,
};
use quoin_protocol::wire::Reply;
use quoin_state::apply::OutcomeKind;
use quoin_state::rng::Rng;
use std::collections::{BTreeMap, BTreeSet};

/// A client gives up after this time.
const PATIENCE: u64 = 5 * SECOND;

/// If some clients are hasty, they give up on every fourth call after this time.
const SHORT_PATIENCE: u64 = 250 * MS;

/// The pause after a refused call. Most refusals happen while there is no leader.
const RETRY_AFTER: u64 = 100 * MS;

/// Compactions keep this many of the newest revisions. No member applies that many in a turn, so
/// the checker can read all changes after each turn.
const HISTORY: i64 = 500;

struct Client {
    /// The client's unanswered call, the member that received it, and when.
    waits_for: Option<(usize, u64, u64)>,
    next_ns: u64,
    /// The time at which the client last received a response.
    served_ns: u64,
}

pub struct Clients {
    clients: Vec<Client>,
    operations: Vec<Operation>,
    /// The front that received each operation.
    fronts: Vec<Front>,
    /// Orders the beginnings and ends of calls.
    clock: u64,
    keys: u64,
    /// The longest pause between two calls, in milliseconds.
    pause_ms: u64,
    now_ns: u64,
    is_paused: bool,
    pub some_are_hasty: bool,
    /// The newest term that each front knows.
    terms: BTreeMap<Front, u64>,
    /// The writes on which clients have given up, each with the term that its front knew then.
    pub withdrawn: BTreeMap<usize, u64>,
    /// The newest revision in any response.
    revision: i64,
    /// The waiters whose lease renewals were successful.
    pub renewed: BTreeSet<WaiterId>,
    /// The waiters whose lease requests were refused.
    pub refused: BTreeSet<WaiterId>,
    /// The errors of the writes for whose response no client waits.
    pub errors: Vec<Error>,
    /// The fronts that serve no gRPC clients, because their members are behind the leader.
    pub behind: BTreeSet<Front>,
    connected: ClientFronts,
}

/// [`Clients::send_background`] grants and revokes the leases from 1 to this one.
pub const BACKGROUND_LEASES: u64 = 4;

/// The member that clients name when they raise an alarm.
pub const ALARMED: u64 = 1;

/// The waiter of commands whose response no client waits for.
pub const NOBODY: u64 = u64::MAX;

impl Clients {
    pub fn new(rng: &mut Rng) -> Clients {
        let client = |_| Client {
            waits_for: None,
            next_ns: 0,
            served_ns: 0,
        };
        Clients {
            clients: (0..2 + rng.below(12)).map(client).collect(),
            operations: Vec::new(),
            fronts: Vec::new(),
            clock: 0,
            keys: [1, 4, 40][rng.below(3) as usize],
            pause_ms: [1, 20, 300][rng.below(3) as usize],
            now_ns: 0,
            is_paused: false,
            some_are_hasty: false,
            terms: BTreeMap::new(),
            withdrawn: BTreeMap::new(),
            revision: 0,
            renewed: BTreeSet::new(),
            refused: BTreeSet::new(),
            errors: Vec::new(),
            behind: BTreeSet::new(),
            connected: ClientFronts::new(CLIENT_FRONT, Connection::new),
        }
    }

    pub fn count(&self) -> usize {
        self.clients.len()
    }

    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    pub fn fronts(&self) -> &[Front] {
        &self.fronts
    }

    pub fn acknowledged(&self) -> usize {
        let done = |operation: &&Operation| matches!(operation.outcome, Outcome::Done { .. });
        self.operations.iter().filter(done).count()
    }

    /// Returns how many clients have been served since a time.
    pub fn served_since(&self, since_ns: u64) -> usize {
        let served = |client: &&Client| client.served_ns > since_ns;
        self.clients.iter().filter(served).count()
    }

    /// Prevents clients from beginning further calls.
    pub fn pause(&mut self) {
        self.is_paused = true;
    }

    fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    /// Abandons calls that have waited too long, and begins new ones.
    pub fn act(&mut self, members: &mut [Member], now_ns: u64, rng: &mut Rng) {
        self.now_ns = now_ns;
        for at in 0..self.clients.len() {
            if let Some((number, id, since_ns)) = self.clients[at].waits_for
                && now_ns > since_ns + self.patience_ns(number)
            {
                // The outcome stays unknown.
                self.clients[at].waits_for = None;
                if let Some(member) = members.iter_mut().find(|member| member.id == id) {
                    self.withdraw(number, member);
                }
            }
            let client = &self.clients[at];
            if self.is_paused || client.waits_for.is_some() || now_ns < client.next_ns {
                continue;
            }
            // Most calls go to the leader, because clients prefer it once they have found it.
            let leads = |member: &Member| {
                let node = member.node.as_ref();
                node.is_some_and(|node| node.replica().led_term().is_some())
            };
            let leader = members.iter().position(leads).filter(|_| !rng.one_in(4));
            let chosen = leader.unwrap_or_else(|| rng.below(members.len() as u64) as usize);
            self.clients[at].next_ns = now_ns + rng.below(self.pause_ms * MS);
            if members[chosen].is_up() {
                self.begin(at, &mut members[chosen], rng);
            }
        }
        for member in members {
            send_batch(member);
            self.run_front(member);
        }
    }

    fn patience_ns(&self, number: usize) -> u64 {
        if self.some_are_hasty && number.is_multiple_of(4) {
            SHORT_PATIENCE
        } else {
            PATIENCE
        }
    }

    /// Notifies a member that its client no longer waits for a write.
    fn withdraw(&mut self, number: usize, member: &mut Member) {
        let front = self.fronts[number];
        let Some(term) = self.terms.get(&front) else {
            return;
        };
        if self.operations[number].call == Call::Get || member.front() != front || !member.is_up() {
            return;
        }
        self.withdrawn.insert(number, *term);
        self.connected.of(member).cancel(number);
    }

    /// Sends something that no client waits for: a command about a lease or its key, a compaction, an
    /// alarm, or requests about a lease that need no command.
    pub fn send_background(&self, member: &mut Member, rng: &mut Rng) {
        let lease = rng.below(BACKGROUND_LEASES);
        let (id, key) = (1 + lease as i64, [LEASED + lease as u8]);
        if rng.one_in(4) {
            let mut waiter = || WaiterId(rng.next_u64());
            return member.send(FrontMessage::Leases(LeaseRequests {
                front: FrontId(0),
                keep_alives: vec![Renewal {
                    waiter: waiter(),
                    id,
                }],
                times: vec![LeaseTtlRequest {
                    waiter: waiter(),
                    id,
                }],
                lists: vec![waiter()],
            }));
        }
        let new = value(self.operations.len());
        let request = match rng.below(9) {
            0 if self.revision > HISTORY => Request::Compact(CompactRequest {
                revision: self.revision - HISTORY,
                physical: false,
            }),
            0 | 1 => Request::LeaseRevoke(LeaseRevokeRequest { id }),
            2 | 3 => Request::LeaseGrant(LeaseGrantRequest { ttl: 2, id }),
            4 => Request::Alarm(AlarmRequest {
                action: if rng.one_in(8) {
                    AlarmAction::Activate
                } else {
                    AlarmAction::Deactivate
                },
                member_id: ALARMED,
                alarm: Some(AlarmKind::NoSpace),
            }),
            _ => Request::Put(PutRequest {
                key: &key,
                value: &new,
                lease: id,
                ..PutRequest::default()
            }),
        };
        // If the batch is full, the command is dropped.
        let _ = member.builder.push_request(NOBODY, &request, None);
    }

    /// Begins a random call of a client on a member.
    pub fn begin(&mut self, client: usize, member: &mut Member, rng: &mut Rng) {
        let key = rng.below(self.keys) as u8;
        let number = self.operations.len();
        let call = match rng.below(20) {
            0..=7 => Call::Get,
            8..=15 => Call::Put,
            16 => Call::Delete,
            17 => Call::Clear,
            _ => Call::Swap {
                expected: self.last_value(key),
            },
        };
        if member.is_up() {
            let front = self.connected.of(member);
            call.with_request(key, number, |request| front.send(request, number));
        }
        let begun = self.tick();
        self.fronts.push(member.front());
        self.operations.push(Operation {
            call,
            key,
            begun,
            ended: None,
            outcome: Outcome::Unknown,
        });
        self.clients[client].waits_for = Some((number, member.id, self.now_ns));
    }

    /// Lets the front of a member process new calls, and what its replica has sent.
    pub fn run_front(&mut self, member: &mut Member) {
        for (number, outcome) in self.connected.run(member, outcome) {
            self.end(number, outcome);
        }
    }

    /// Returns the last operation known to have written a key.
    fn last_value(&self, key: u8) -> usize {
        let wrote = |operation: &Operation| {
            operation.key == key
                && operation.call == Call::Put
                && matches!(operation.outcome, Outcome::Done { .. })
        };
        self.operations.iter().rposition(wrote).unwrap_or(0)
    }

    /// Processes what a member sends to its first front.
    pub fn receive(&mut self, member: &mut Member, inputs: Vec<FrontInput>) {
        if member.node.is_none() {
            // The connections are closed.
            for client in &mut self.clients {
                if client.waits_for.is_some_and(|(_, id, _)| id == member.id) {
                    client.waits_for = None;
                }
            }
            return;
        }
        for input in inputs {
            match input {
                FrontInput::Replies(replies) => {
                    for reply in replies.list {
                        assert_eq!(reply.waiter.0, NOBODY);
                        if let OutcomeKind::Failed(error) = reply.outcome.kind {
                            self.errors.push(error);
                        }
                    }
                    member.send(FrontMessage::ResponsesReceived {
                        front: FrontId(0),
                        bytes: replies.response_bytes,
                    });
                }
                FrontInput::RaftStatus(status) => {
                    let front = member.front();
                    if !status.local_reads {
                        member.send(FrontMessage::LocalReadsEnded { front: FrontId(0) });
                    }
                    self.terms.insert(front, status.term);
                    if status.is_behind {
                        self.behind.insert(front)
                    } else {
                        self.behind.remove(&front)
                    };
                }
                FrontInput::Leases(responses) => {
                    self.refused.extend(&responses.refused);
                    let renewed = responses.renewed.iter().filter(|reply| reply.ttl > 0);
                    self.renewed.extend(renewed.map(|reply| reply.waiter));
                }
                other => panic!("nobody has asked for {other:?}"),
            }
        }
    }

    /// Records the outcome of an operation; its client may have given up.
    fn end(&mut self, number: usize, outcome: Outcome) {
        let now = self.tick();
        let operation = &mut self.operations[number];
        assert_eq!(operation.ended, None, "operation {number} ends twice");
        (operation.ended, operation.outcome) = (Some(now), outcome);
        if let Outcome::Done { revision, .. } = outcome {
            self.revision = self.revision.max(revision);
        }
        let waits = |client: &&mut Client| client.waits_for.is_some_and(|(n, ..)| n == number);
        if let Some(client) = self.clients.iter_mut().find(waits) {
            client.waits_for = None;
            match outcome {
                Outcome::Done { .. } => client.served_ns = self.now_ns,
                _ => client.next_ns = self.now_ns + RETRY_AFTER,
            }
        }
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

/// Passes the waiting writes of a member's clients to its replica.
pub fn send_batch(member: &mut Member) {
    if let Some(batch) = member.builder.take() {
        member.send(FrontMessage::Propose(batch));
    }
}
