//! The writes of a client, from their call until their result. A session numbers them, moves with them from
//! one connection to the next, and sends again those that have not taken place.
//! docs/reference/protocol.md has the rules.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::calls::{ReceivedReply, Waiter};
use super::late_reply::LateReply;
use super::login::Account;
use super::write::{Attempt, AttemptState, Caller, Effect, QueuedWrite, Write};
use crate::ClientError;
use quoin_protocol::api::Error;
use quoin_protocol::wire::{OwnWrites, Ticket};

/// The id of a session that is not open, and the one in the reply that reports a copy of the client.
const NO_SESSION: u64 = 0;
/// A session that was idle for this long may have been evicted. If a write found that out together with a
/// broken connection, its outcome would be unknown.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// The time after which a cluster that has refused sessions is asked again.
const REFUSAL_TIME: Duration = Duration::from_secs(1);
/// The time after which a member that is busy, or has no leader, is asked again.
const PAUSE: Duration = Duration::from_millis(100);

/// The state of a session.
#[derive(Clone, Copy, PartialEq)]
enum State {
    /// No write may be sent before a session request.
    Detached { asks_at: Instant },
    /// The client waits for the reply to this session request.
    Attaching { request: Ticket },
    /// Writes get tickets.
    Attached { used_at: Instant },
    /// Writes go without tickets.
    Unavailable { until: Instant },
}

/// What a connection has to send next.
pub enum Outgoing<'s, W> {
    /// A session request.
    Request { session: u64, ticket: Ticket },
    /// A write, which stays with the session.
    Numbered(&'s mut Attempt<W>),
    /// A write that the connection takes over.
    Plain(QueuedWrite<W>),
}

/// A nonce that the client has sent.
pub struct SentNonce {
    pub nonce: u64,
    /// The number of the last write that has it.
    pub last_number: u64,
}

/// A session.
pub struct Session<W> {
    id: u64,
    state: State,
    /// When the last session request was queued.
    requested_at: Instant,
    last_number: u64,
    last_key: u64,
    /// The writes up to this key have had a ticket.
    last_sent_key: u64,
    /// How often in a row the session was refused for lack of a valid token.
    logins: u32,
    /// The writes that are sent, in doubt or rejected. They are in the order of their calls, and all
    /// before those that are `queued`.
    attempts: VecDeque<Attempt<W>>,
    queued: VecDeque<QueuedWrite<W>>,
    /// The applied writes, by their keys.
    applied: BTreeMap<u64, Arc<LateReply<W>>>,
    /// Those of all writes from the first attempt on, and perhaps earlier ones.
    nonces: VecDeque<SentNonce>,
}

impl<W> Session<W> {
    pub fn new(now: Instant) -> Session<W> {
        Session {
            id: NO_SESSION,
            state: State::Detached { asks_at: now },
            requested_at: now,
            last_number: 0,
            last_key: 0,
            last_sent_key: 0,
            logins: 0,
            attempts: VecDeque::new(),
            queued: VecDeque::new(),
            applied: BTreeMap::new(),
            nonces: VecDeque::new(),
        }
    }

    /// Returns the number of writes that the session has to complete.
    pub fn len(&self) -> usize {
        self.attempts.len() + self.queued.len()
    }

    /// Returns the writes that the server of this connection may still answer.
    pub fn sent(&self) -> impl Iterator<Item = &Attempt<W>> {
        self.attempts.iter().filter(|it| it.is_sent())
    }

    /// Returns whether writes wait to be sent.
    pub fn has_queued(&self) -> bool {
        !self.queued.is_empty()
    }

    /// Returns since when a session request has had no reply, if there is one.
    pub fn attaching_since(&self) -> Option<Instant> {
        matches!(self.state, State::Attaching { .. }).then_some(self.requested_at)
    }

    /// Adds a write; returns its key.
    pub fn queue(
        &mut self,
        frame: Vec<u8>,
        waiter: W,
        deadline: Instant,
        may_have_ticket: bool,
        needs_atomic_ops: bool,
    ) -> u64 {
        self.last_key += 1;
        let write = Write {
            key: self.last_key,
            frame,
            deadline,
            may_have_ticket,
            needs_atomic_ops,
            logins: 0,
        };
        self.queued.push_back(QueuedWrite { write, waiter });
        self.last_key
    }

    /// Drops a write whose caller gives up, unless its effect is unknown.
    pub fn withdraw(&mut self, key: u64) -> Effect {
        if let Ok(at) = self.queued.binary_search_by_key(&key, |it| it.write.key) {
            self.queued.remove(at);
            return Effect::None;
        }
        if let Some(at) = self.position_of_key(key)
            && self.attempts[at].state == AttemptState::Rejected
        {
            self.attempts.remove(at);
            return Effect::None;
        }
        match self.applied.remove(&key) {
            Some(_) => Effect::Applied,
            None => Effect::Unknown,
        }
    }

    /// Returns the ticket with which a write can be cancelled on this connection.
    pub fn ticket_of(&self, key: u64) -> Option<Ticket> {
        let attempt = &self.attempts[self.position_of_key(key)?];
        attempt.is_sent().then_some(attempt.ticket)
    }

    /// Records which of the sent writes the server never executes, by their tickets and batches.
    pub fn reject(&mut self, is_rejected: impl Fn(Ticket, u64) -> bool) {
        for attempt in &mut self.attempts {
            if let AttemptState::Sent { batch } = attempt.state
                && is_rejected(attempt.ticket, batch)
            {
                attempt.state = AttemptState::Rejected;
            }
        }
    }

    /// Records the nonce of the newest writes.
    pub fn record_nonce(&mut self, sent: SentNonce) {
        let oldest = self.oldest_number();
        let outdated = self.nonces.partition_point(|it| it.last_number < oldest);
        self.nonces.drain(..outdated);
        self.nonces.push_back(sent);
    }

    /// Returns the further fields for the session request that has the last number.
    pub fn own_writes(&self) -> OwnWrites {
        let oldest = self.oldest_number();
        let current = self.nonces.iter().filter(|it| it.last_number >= oldest);
        let nonces = current.map(|it| it.nonce).collect();
        OwnWrites::new(oldest, nonces)
    }

    /// Returns the ticket with which to close the session, if it is attached.
    pub fn closing_ticket(&self) -> Option<Ticket> {
        let number = self.last_number + 1;
        matches!(self.state, State::Attached { .. }).then_some(Ticket::new(number, number))
    }

    /// Returns the number of the first attempt, or else the last number.
    fn oldest_number(&self) -> u64 {
        let first = self.attempts.front();
        first.map_or(self.last_number, |it| it.ticket.number())
    }

    fn position_of_key(&self, key: u64) -> Option<usize> {
        let found = self.attempts.binary_search_by_key(&key, |it| it.write.key);
        found.ok()
    }

    fn position_of_ticket(&self, ticket: Ticket) -> Option<usize> {
        let id = ticket.id();
        let found = self.attempts.binary_search_by_key(&id, |it| it.ticket.id());
        found.ok()
    }
}

impl<W: Waiter> Session<W> {
    /// Leaves the connection. Returns the replies that may still arrive on it, by their ids.
    pub fn detach(&mut self, now: Instant) -> BTreeMap<u64, Arc<LateReply<W>>> {
        self.state = State::Detached { asks_at: now };
        let mut late_replies = BTreeMap::new();
        for mut attempt in std::mem::take(&mut self.attempts) {
            if attempt.is_sent() {
                let waiter = attempt.caller.into_waiter();
                let waiter = waiter.expect("no other connection has a write that is sent");
                let late = LateReply::new(waiter, attempt.write.deadline);
                late_replies.insert(attempt.ticket.id(), Arc::clone(&late));
                attempt.caller = Caller::AlsoOnOldConnection(late);
                attempt.state = AttemptState::InDoubt;
            }
            self.attempts.push_back(attempt);
        }
        late_replies
    }

    /// Returns whether a reply with this ticket is awaited, and for a write the length of its frame.
    pub fn awaits(&self, ticket: Ticket, now: Instant) -> Option<usize> {
        if self.state == (State::Attaching { request: ticket }) {
            return Some(0);
        }
        let attempt = &self.attempts[self.position_of_ticket(ticket)?];
        attempt.is_awaited(now).then_some(attempt.write.frame.len())
    }

    /// Returns the next frame for this batch of the connection.
    pub fn next(
        &mut self,
        batch: u64,
        has_atomic_ops: bool,
        now: Instant,
    ) -> Option<Outgoing<'_, W>> {
        self.drop_unsendable(has_atomic_ops, now);
        if self.len() == 0 {
            return None;
        }
        match self.state {
            State::Attaching { .. } => None,
            State::Detached { asks_at } if now < asks_at => None,
            State::Detached { .. } => Some(self.request(now)),
            State::Unavailable { until } if now >= until => Some(self.request(now)),
            State::Unavailable { .. } => self.next_without_ticket(),
            State::Attached { used_at } if self.attempts.is_empty() && now > used_at + IDLE_MAX => {
                Some(self.request(now))
            }
            State::Attached { .. } if self.queued.front()?.write.may_have_ticket => {
                self.next_with_ticket(batch, now)
            }
            State::Attached { .. } => self.next_without_ticket(),
        }
    }

    /// Returns a session request if the session is detached, even if no write waits.
    pub fn attach(&mut self, now: Instant) -> Option<Outgoing<'_, W>> {
        match self.state {
            State::Detached { .. } => Some(self.request(now)),
            _ => None,
        }
    }

    /// Drops the first queued writes if their callers have given up, or if the session has moved with them to a
    /// server that cannot decode them.
    fn drop_unsendable(&mut self, has_atomic_ops: bool, now: Instant) {
        while let Some(first) = self.queued.front() {
            let error = if !first.is_awaited(now) {
                ClientError::Deadline.not_sent()
            } else if first.write.needs_atomic_ops && !has_atomic_ops {
                ClientError::lacks_atomic_ops()
            } else {
                return;
            };
            let first = self.queued.pop_front().expect("there is one");
            first.waiter.resolve(Err(error));
        }
    }

    fn request(&mut self, now: Instant) -> Outgoing<'_, W> {
        self.requested_at = now;
        self.last_number += 1;
        let ticket = Ticket::new(self.last_number, self.last_number);
        self.state = State::Attaching { request: ticket };
        let session = self.id;
        Outgoing::Request { session, ticket }
    }

    fn next_without_ticket(&mut self) -> Option<Outgoing<'_, W>> {
        if !self.attempts.is_empty() {
            // It could overtake a write that has to be sent again.
            return None;
        }
        self.queued.pop_front().map(Outgoing::Plain)
    }

    fn next_with_ticket(&mut self, batch: u64, now: Instant) -> Option<Outgoing<'_, W>> {
        if self.last_number - self.oldest_number() >= Ticket::OPEN_MAX {
            return None;
        }
        let QueuedWrite { write, waiter } = self.queued.pop_front()?;
        self.last_sent_key = self.last_sent_key.max(write.key);
        self.last_number += 1;
        self.state = State::Attached { used_at: now };
        self.attempts.push_back(Attempt {
            write,
            ticket: Ticket::new(self.last_number, self.oldest_number()),
            state: AttemptState::Sent { batch },
            caller: Caller::Waiting(waiter),
        });
        self.attempts.back_mut().map(Outgoing::Numbered)
    }

    /// Processes the reply with this ticket; returns the waiter whose result it is.
    pub fn receive(
        &mut self,
        ticket: Ticket,
        reply: &mut ReceivedReply,
        account: Option<&Account>,
        now: Instant,
    ) -> Option<W> {
        if self.state == (State::Attaching { request: ticket }) {
            match reply.session() {
                Some(id) => self.receive_session(id, now),
                None => self.receive_refusal(reply, account, now),
            }
            return None;
        }
        let at = self.position_of_ticket(ticket)?;
        let attempt = &mut self.attempts[at];
        if let Some(error) = reply.error()
            && attempt.is_awaited(now)
            && let Some(pause) = pause_after(error, account, &mut attempt.write.logins)
        {
            attempt.state = match reply.refusal() {
                Some(error) if error.has_unknown_outcome() => AttemptState::InDoubt,
                _ => AttemptState::Rejected,
            };
            if let State::Attached { .. } = self.state {
                self.state = State::Detached {
                    asks_at: now + pause,
                };
            }
            return None;
        }
        let attempt = self.attempts.remove(at)?;
        self.complete(attempt, reply, now)
    }

    /// Returns the waiter of a write that has got its result, unless a better one may still arrive.
    fn complete(
        &mut self,
        attempt: Attempt<W>,
        reply: &mut ReceivedReply,
        now: Instant,
    ) -> Option<W> {
        if attempt.state == AttemptState::InDoubt {
            reply.mark_as_late();
        }
        match attempt.caller {
            Caller::AlsoOnOldConnection(late)
                if reply.refusal() == Some(Error::ResponseTooLarge) =>
            {
                late.record_applied();
                self.applied.insert(attempt.write.key, late);
                self.applied.retain(|_, late| late.is_awaited(now));
                None
            }
            caller => caller.into_waiter(),
        }
    }

    fn receive_session(&mut self, id: u64, now: Instant) {
        if id == NO_SESSION {
            return self.leave_to_copy(now);
        }
        if id != self.id {
            let cause =
                io::Error::other("the cluster no longer knows this client, as after a restore");
            self.fail_writes_in_doubt(&cause.into());
        }
        self.queue_attempts_again();
        self.id = id;
        self.state = State::Attached { used_at: now };
    }

    /// Gives up a session that a copy of the process has used. The copy may have sent each write that
    /// has ever had a ticket.
    fn leave_to_copy(&mut self, now: Instant) {
        self.queue_attempts_again();
        let once_sent = self
            .queued
            .partition_point(|it| it.write.key <= self.last_sent_key);
        for queued in self.queued.drain(..once_sent) {
            let cause = io::Error::other("a copy of this process has used the same session");
            queued
                .waiter
                .resolve(Err(ClientError::from(cause).unknown()));
        }
        self.id = NO_SESSION;
        self.state = State::Detached { asks_at: now };
    }

    fn receive_refusal(&mut self, reply: &ReceivedReply, account: Option<&Account>, now: Instant) {
        let error = reply.error().unwrap_or(&ClientError::WrongReply);
        let pause = match error.root() {
            ClientError::Refused(Error::TooManyRequests) => Some(PAUSE),
            // A leader without space refuses a follower's batch as a whole, and may accept the next one.
            ClientError::Refused(Error::NoSpace) if self.attempts.iter().any(may_have_effect) => {
                Some(PAUSE)
            }
            _ => pause_after(error, account, &mut self.logins),
        };
        match pause {
            Some(pause) => {
                self.state = State::Detached {
                    asks_at: now + pause,
                }
            }
            None => self.become_unavailable(error, now),
        }
    }

    /// Goes on without tickets for a while, because the server has no session for the client.
    fn become_unavailable(&mut self, cause: &ClientError, now: Instant) {
        self.fail_writes_in_doubt(cause);
        self.queue_attempts_again();
        self.state = State::Unavailable {
            until: now + REFUSAL_TIME,
        };
    }

    fn fail_writes_in_doubt(&mut self, cause: &ClientError) {
        for attempt in std::mem::take(&mut self.attempts) {
            if !may_have_effect(&attempt) {
                self.attempts.push_back(attempt);
            } else if let Some(waiter) = attempt.caller.into_waiter() {
                waiter.resolve(Err(cause.clone().unknown()));
            }
        }
    }

    /// Queues all attempts before the other writes.
    fn queue_attempts_again(&mut self) {
        self.logins = 0;
        for Attempt { write, caller, .. } in self.attempts.drain(..).rev() {
            if let Some(waiter) = caller.into_waiter() {
                self.queued.push_front(QueuedWrite { write, waiter });
            }
        }
    }
}

fn may_have_effect<W>(attempt: &Attempt<W>) -> bool {
    attempt.state != AttemptState::Rejected
}

/// Returns how long to wait before the next session request; `None` if the error is a result.
fn pause_after(
    error: &ClientError,
    account: Option<&Account>,
    logins: &mut u32,
) -> Option<Duration> {
    if let Some(denial) = error.auth_error() {
        *logins += 1;
        return account?
            .may_repeat(denial, *logins - 1)
            .then_some(Duration::ZERO);
    }
    match error.root() {
        ClientError::Refused(Error::LeaderChanged) => Some(Duration::ZERO),
        error => error.needs_another_connection().then_some(PAUSE),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stopping_server_does_not_reject_a_write_that_it_has_left_in_doubt() {
        let (now, mut reply) = (
            Instant::now(),
            ReceivedReply::of_session(Default::default(), 7),
        );
        let mut session = Session::new(now);
        let keys = [(); 3].map(|()| session.queue(Vec::new(), (), now + IDLE_MAX, true, false));
        assert!(matches!(
            session.next(0, true, now),
            Some(Outgoing::Request { session: 0, .. })
        ));
        session.receive(Ticket::new(1, 1), &mut reply, None, now);
        while session.next(0, true, now).is_some() {}
        for (number, error) in [(2, Error::Stopped), (3, Error::NoLeader)] {
            reply.fail(ClientError::Refused(error));
            assert!(
                session
                    .receive(Ticket::new(number, 2), &mut reply, None, now)
                    .is_none()
            );
        }
        // Its notice lists only the writes that it has yet to answer.
        session.reject(|_, _| true);
        assert_eq!(
            keys.map(|key| session.withdraw(key)),
            [Effect::Unknown, Effect::None, Effect::None]
        );
    }

    #[test]
    fn an_atomic_operation_is_not_sent_again_to_a_server_that_lacks_them() {
        let now = Instant::now();
        let mut session = Session::new(now);
        for (frame, is_atomic) in [(1, false), (2, true), (3, false)] {
            session.queue(vec![frame], (), now + IDLE_MAX, true, is_atomic);
        }
        for (has_atomic_ops, expected) in [(true, vec![1, 2, 3]), (false, vec![1, 3])] {
            let Some(Outgoing::Request { ticket, .. }) = session.next(0, has_atomic_ops, now)
            else {
                panic!("the session is detached");
            };
            let mut reply = ReceivedReply::of_session(Default::default(), 7);
            session.receive(ticket, &mut reply, None, now);
            let mut sent = Vec::new();
            while let Some(Outgoing::Numbered(attempt)) = session.next(0, has_atomic_ops, now) {
                sent.push(attempt.write.frame[0]);
            }
            assert_eq!(sent, expected);
            session.detach(now);
        }
    }
}
