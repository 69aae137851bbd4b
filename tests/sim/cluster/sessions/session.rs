//! A client's side of a session. It sends writes without waiting, straight to a replica, and turns to another
//! member when one fails or is slow.

use crate::cluster::clients::send_batch;
use crate::cluster::member::Member;
use crate::cluster::order::Front;
use crate::{MS, SECOND};
use quoin_node_base::messages::{FrontId, FrontInput, FrontMessage};
use quoin_node_base::waiters::WaiterId;
use quoin_protocol::api::{Error, Request, Response};
use quoin_protocol::wire::{self, OwnWrites, Ticket};
use quoin_state::apply::{Envelope, Outcome, OutcomeKind, SessionCommand, SessionTag, TagVersion};
use quoin_state::command::CommandKind;
use quoin_state::rng::Rng;
use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU64;

/// The waiters of sessions begin here. Each has its client in the lowest byte, and its number above.
const FIRST_WAITER: u64 = 1 << 40;
const WINDOW: usize = 6;

/// A request in the form of the log.
pub struct Write {
    kind: CommandKind,
    body: Vec<u8>,
}

impl Write {
    pub fn new(request: &Request<'_>) -> Write {
        let mut body = Vec::new();
        let kind = wire::encode_body(request, &mut body).expect("it is short");
        let kind = CommandKind::from_wire(kind).expect("it is a write");
        Write { kind, body }
    }
}

/// The revision and the response of a write; `None` if it was refused.
pub type WriteResult = Option<(i64, Response)>;

/// The state of a session, as in docs/reference/protocol.md. These clients wait while sessions are unavailable.
#[derive(Clone, Copy, Default)]
enum State {
    #[default]
    Detached,
    Attaching(Front),
    Attached(Front),
}

/// The owner of a session identifies each call by a number of its own.
#[derive(Default)]
pub struct Session {
    /// The client; unique in a cluster.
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
    /// The calls whose results the owner has yet to receive.
    ended: Vec<(usize, WriteResult)>,
    /// How many results it has got from a session request.
    pub recovered: u64,
}

/// Returns the nonce of a write. Several share one, as in a batch.
fn nonce_of(number: u64) -> u64 {
    1 + number / 3
}

impl Session {
    pub fn new(id: u8) -> Session {
        Session {
            id,
            ..Session::default()
        }
    }

    /// Returns whether no call waits.
    pub fn is_idle(&self) -> bool {
        self.attempts.is_empty() && self.queued.is_empty()
    }

    /// Now and then queues a few calls, which `begin` creates.
    pub fn begin_calls(&mut self, rng: &mut Rng, mut begin: impl FnMut(&mut Rng) -> usize) {
        let is_due = rng.one_in(20);
        while is_due && self.attempts.len() + self.queued.len() < WINDOW && !rng.one_in(4) {
            self.queued.push_back(begin(rng));
        }
    }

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

    /// Sends what is due. `write_of` returns the request of a call.
    pub fn act(
        &mut self,
        members: &mut [Member],
        now_ns: u64,
        rng: &mut Rng,
        write_of: impl Fn(usize) -> Write,
    ) {
        if self.is_idle() {
            return;
        }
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
            // A front may refuse a write before the log, and the refusal may be lost.
            if !rng.one_in(50) {
                let oldest = *self.attempts.keys().next().expect("it has one");
                let write = write_of(call);
                self.send(member, oldest, write.kind, &write.body);
            }
        }
    }

    /// Takes its replies from what a member sends to its first front, and returns the calls that have ended.
    /// Replies on connections that it has left are lost.
    pub fn receive(
        &mut self,
        member: &Member,
        inputs: &mut [FrontInput],
        disasters: u64,
    ) -> Vec<(usize, WriteResult)> {
        let id = self.id;
        let is_own = |waiter: WaiterId| waiter.0 / FIRST_WAITER == 1 && waiter.0 as u8 == id;
        for input in inputs {
            let FrontInput::Replies(replies) = input else {
                continue;
            };
            for reply in replies.list.extract_if(.., |it| is_own(it.waiter)) {
                if self.front() == Some(member.front()) {
                    let number = (reply.waiter.0 - FIRST_WAITER) >> 8;
                    self.handle(number, &reply.outcome, disasters);
                }
            }
        }
        std::mem::take(&mut self.ended)
    }

    fn handle(&mut self, number: u64, outcome: &Outcome, disasters: u64) {
        let is_request = matches!(self.state, State::Attaching(_)) && number == self.number;
        let result = match &outcome.kind {
            OutcomeKind::Session(reply) if is_request => {
                let before = self.attempts.len();
                for (ticket, outcome) in &reply.results {
                    self.handle(ticket.number(), outcome, disasters);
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
            OutcomeKind::Done(response) => Some((outcome.revision, (**response).clone())),
            OutcomeKind::Failed(Error::NoSpace | Error::LeaseNotFound) if !is_request => None,
            _ => return self.state = State::Detached,
        };
        let call = self.attempts.remove(&number).expect("it waits");
        self.ended.push((call, result));
    }
}
