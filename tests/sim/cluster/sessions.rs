//! Clients with sessions: each sends puts of its own key without waiting, and turns to another member
//! when one fails or is slow. The previous pair in each result shows what has taken place, and in which order.

use super::clients::send_batch;
use super::history::LEASED;
use super::member::Member;
use super::order::Front;
use super::{MS, SECOND};
use crate::values::{value, writer_of};
use quoin_node_base::messages::{FrontId, FrontInput, FrontMessage};
use quoin_node_base::waiters::WaiterId;
use quoin_protocol::api::{Error, PutRequest, Request, Response};
use quoin_protocol::wire::{self, OwnWrites, Ticket};
use quoin_state::apply::{Envelope, Outcome, OutcomeKind, SessionCommand, SessionTag, TagVersion};
use quoin_state::command::CommandKind;
use quoin_state::rng::Rng;
use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU64;

/// The waiters of these clients begin here. Each has its client in the lowest byte, and its number above.
const FIRST_WAITER: u64 = 1 << 40;
const CLIENTS: u8 = 3;
const WINDOW: usize = 6;

/// How a call has ended.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Ending {
    /// With the call that wrote the previous pair, and its version.
    Done(Option<(usize, i64)>),
    Refused,
    Unknown,
}

/// The state of a session, as in docs/reference/protocol.md. These clients wait while sessions are unavailable.
#[derive(Clone, Copy, Default)]
enum State {
    #[default]
    Detached,
    Attaching(Front),
    Attached(Front),
}

#[derive(Default)]
struct Client {
    id: u8,
    session: u64,
    /// How many disasters there had been when the session was requested.
    disasters: u64,
    number: u64,
    state: State,
    /// When it turns to another member.
    leaves_ns: u64,
    /// The calls that are sent or in doubt, by their numbers. These clients treat rejected ones as in doubt.
    attempts: BTreeMap<u64, usize>,
    queued: VecDeque<usize>,
    calls: Vec<Ending>,
    /// How many results it has got from a session request.
    recovered: u64,
}

/// Returns the nonce of a write. Several share one, as in a batch.
fn nonce_of(number: u64) -> u64 {
    1 + number / 3
}

impl Client {
    fn waiter(&self, number: u64) -> u64 {
        FIRST_WAITER | number << 8 | u64::from(self.id)
    }

    /// Returns the front to which it has a connection.
    fn front(&self) -> Option<Front> {
        match self.state {
            State::Detached => None,
            State::Attaching(front) | State::Attached(front) => Some(front),
        }
    }

    fn attach(&mut self, member: &mut Member, now_ns: u64, rng: &mut Rng) {
        self.state = State::Attaching(member.front());
        self.leaves_ns = now_ns + 100 * MS + rng.below(3 * SECOND);
        self.number += 1;
        let oldest = *self.attempts.keys().next().unwrap_or(&self.number);
        let nonces = (nonce_of(oldest)..=nonce_of(self.number)).collect();
        let attach = SessionCommand::Attach {
            new_id: rng.next_u64(),
            own_writes: Some(OwnWrites::new(oldest, nonces)),
        };
        self.send(member, self.number, CommandKind::Session, &attach.encode());
    }

    fn send(&self, member: &mut Member, oldest: u64, kind: CommandKind, body: &[u8]) {
        let nonce = NonZeroU64::new(nonce_of(self.number));
        let tag = SessionTag {
            session: self.session,
            ticket: Ticket::new(self.number, oldest),
            version: TagVersion::Five { nonce },
        };
        let mut envelope = Vec::new();
        Envelope::default()
            .with_tag(Some(tag))
            .encode(&mut envelope);
        while member
            .builder
            .push_with_envelope(self.waiter(self.number), &envelope, kind, body)
            .is_err()
        {
            send_batch(member);
        }
    }

    fn act(&mut self, members: &mut [Member], now_ns: u64, rng: &mut Rng) {
        let is_open = |it: &Member| it.is_up() && Some(it.front()) == self.front();
        let is_late = now_ns > self.leaves_ns || rng.one_in(100);
        let Some(at) = members.iter().position(is_open).filter(|_| !is_late) else {
            self.state = State::Detached;
            let member = &mut members[rng.below(members.len() as u64) as usize];
            if rng.one_in(4) && member.is_up() {
                self.attach(member, now_ns, rng);
            }
            return;
        };
        let member = &mut members[at];
        if rng.one_in(100)
            && let Some(&number) = self.attempts.keys().nth(rng.below(WINDOW as u64) as usize)
        {
            // Its caller gives up.
            self.attempts.remove(&number);
            member.send(FrontMessage::Withdraw {
                front: FrontId(0),
                waiters: vec![WaiterId(self.waiter(number))],
            });
        }
        while let State::Attached(_) = self.state
            && let Some(call) = self.queued.pop_front()
        {
            self.number += 1;
            self.attempts.insert(self.number, call);
            let (key, value, mut body) = ([LEASED + 50 + self.id], value(call), Vec::new());
            let put = PutRequest {
                prev_kv: true,
                ..PutRequest::new(&key, &value)
            };
            wire::encode_body(&Request::Put(put), &mut body).expect("it is short");
            // A front may refuse a write before the log, and the refusal may be lost.
            if !rng.one_in(50) {
                self.send(
                    member,
                    *self.attempts.keys().next().expect("it has one"),
                    CommandKind::Put,
                    &body,
                );
            }
        }
    }

    fn receive(&mut self, number: u64, outcome: &Outcome, disasters: u64) {
        let is_request = matches!(self.state, State::Attaching(_)) && number == self.number;
        let ending = match &outcome.kind {
            OutcomeKind::Session(reply) if is_request => {
                let before = self.attempts.len();
                for (ticket, outcome) in &reply.results {
                    self.receive(ticket.number(), outcome, disasters);
                }
                self.recovered += (before - self.attempts.len()) as u64;
                let rest = std::mem::take(&mut self.attempts).into_values();
                assert_eq!(
                    reply.session == self.session,
                    self.session != 0 && disasters == self.disasters,
                    "a session ends with its history, and only then"
                );
                if reply.session == self.session {
                    rest.rev().for_each(|call| self.queued.push_front(call));
                }
                (self.session, self.disasters) = (reply.session, disasters);
                self.state = self.front().map_or(State::Detached, State::Attached);
                return;
            }
            _ if !is_request && !self.attempts.contains_key(&number) => return,
            OutcomeKind::Done(response) => match &**response {
                Response::Put(put) => Ending::Done(
                    put.prev_kv
                        .as_ref()
                        .map(|it| (writer_of(&it.value), it.version)),
                ),
                other => panic!("nobody has asked for {other:?}"),
            },
            OutcomeKind::Failed(Error::NoSpace) if !is_request => Ending::Refused,
            _ => return self.state = State::Detached,
        };
        self.calls[self.attempts.remove(&number).expect("it waits")] = ending;
    }

    /// Checks that the calls have taken place once and in order, and no others but those that are unknown.
    fn check(&self) {
        let (mut last, mut version, mut unknown) = (None, 0, Vec::new());
        for (call, ending) in self.calls.iter().enumerate() {
            match *ending {
                Ending::Refused => {}
                Ending::Unknown => unknown.push(call),
                Ending::Done(previous) => {
                    let (writer, found) = (previous.map(|it| it.0), previous.map_or(0, |it| it.1));
                    let is_possible = match unknown.iter().position(|it| Some(*it) == writer) {
                        Some(at) => (1..=at as i64 + 1).contains(&(found - version)),
                        None => (writer, found) == (last, version),
                    };
                    assert!(
                        is_possible,
                        "write {call} of a session follows {previous:?}, not {last:?} with version {version}"
                    );
                    (last, version, unknown) = (Some(call), found + 1, Vec::new());
                }
            }
        }
    }
}

/// The clients; see the module.
pub struct SessionClients {
    clients: Vec<Client>,
    rng: Rng,
    /// Whether they begin no more calls.
    pub is_paused: bool,
}

impl SessionClients {
    pub fn new(seed: u64) -> SessionClients {
        let clients = (0..CLIENTS)
            .map(|id| Client {
                id,
                ..Client::default()
            })
            .collect();
        SessionClients {
            clients,
            rng: Rng::new(seed),
            is_paused: false,
        }
    }

    /// Begins calls, and sends what is due.
    pub fn act(&mut self, members: &mut [Member], now_ns: u64) {
        for client in &mut self.clients {
            let is_due = !self.is_paused && self.rng.one_in(20);
            while is_due
                && client.attempts.len() + client.queued.len() < WINDOW
                && !self.rng.one_in(4)
            {
                client.queued.push_back(client.calls.len());
                client.calls.push(Ending::Unknown);
            }
            if client.attempts.len() + client.queued.len() > 0 {
                client.act(members, now_ns, &mut self.rng);
            }
        }
    }

    /// Takes their replies from what a member sends to its front. Those on connections that they have left are lost.
    pub fn receive(&mut self, member: &Member, inputs: &mut [FrontInput], disasters: u64) {
        for input in inputs {
            let FrontInput::Replies(replies) = input else {
                continue;
            };
            for reply in replies
                .list
                .extract_if(.., |it| it.waiter.0 / FIRST_WAITER == 1)
            {
                let client = &mut self.clients[usize::from(reply.waiter.0 as u8)];
                if client.front() == Some(member.front()) {
                    client.receive(
                        (reply.waiter.0 - FIRST_WAITER) >> 8,
                        &reply.outcome,
                        disasters,
                    );
                }
            }
        }
    }

    /// Returns whether no call waits.
    pub fn are_served(&self) -> bool {
        self.clients
            .iter()
            .all(|it| it.attempts.is_empty() && it.queued.is_empty())
    }

    /// Checks all results; returns how many of them a session has kept for a lost reply.
    pub fn check(&self) -> u64 {
        self.clients.iter().for_each(Client::check);
        self.clients.iter().map(|client| client.recovered).sum()
    }
}
