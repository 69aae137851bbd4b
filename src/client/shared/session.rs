//! The writes of a client, from their call until their result. A session numbers them, moves with them from
//! one connection to the next, and sends again those that have not taken place.
//! docs/reference/protocol.md has the rules.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::calls::{ReceivedReply, Waiter};
use super::login::Account;
use crate::ClientError;
use quoin_protocol::api::Error;
use quoin_protocol::wire::Ticket;

/// A session that was idle for this long may have been evicted. If a write found that out together with a
/// broken connection, its outcome would be unknown.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// The time after which a cluster that has refused sessions is asked again.
const REFUSAL_TIME: Duration = Duration::from_secs(1);
/// The time after which a member that is busy, or has no leader, is asked again.
const PAUSE: Duration = Duration::from_millis(100);

/// A write without a result.
pub struct Write<W> {
    /// Grows with each call, and stays when the write is sent again.
    pub key: u64,
    pub frame: Vec<u8>,
    pub waiter: W,
    pub deadline: Instant,
    /// Whether it may have a ticket.
    is_numbered: bool,
    /// How often it was refused for lack of a valid token.
    logins: u32,
}

impl<W: Waiter> Write<W> {
    fn is_wanted(&self, now: Instant) -> bool {
        now < self.deadline && !self.waiter.is_abandoned()
    }
}

/// A write that has got a number.
struct Attempt<W> {
    write: Write<W>,
    ticket: Ticket,
    /// The batch of the connection that has it; `None` if it was answered, or sent on an earlier connection.
    batch: Option<u64>,
    /// Whether it is known that this attempt has had no effect.
    is_void: bool,
}

/// Whether the connection has the session.
#[derive(Clone, Copy, PartialEq)]
enum Link {
    /// It has to ask, but not before this time.
    Needed(Instant),
    /// It has asked with this ticket.
    Requested(Ticket),
    /// It has, and has last used it at this time.
    Made(Instant),
    /// Writes go without tickets until this time.
    Refused(Instant),
}

/// What a connection has to send next.
pub enum Outgoing<'s, W> {
    /// The request for the session with this id.
    Request(u64, Ticket),
    /// A write, which stays with the session.
    Numbered(&'s mut Write<W>, Ticket),
    /// A write that the connection takes over.
    Plain(Write<W>),
}

/// A session; see the module.
pub struct Session<W> {
    /// 0 until a server has opened it.
    id: u64,
    last_number: u64,
    last_key: u64,
    link: Link,
    /// How often in a row the session was refused for lack of a valid token.
    logins: u32,
    /// In the order of their calls, and all before those that are `held`.
    sent: VecDeque<Attempt<W>>,
    held: VecDeque<Write<W>>,
}

impl<W> Session<W> {
    pub fn new(now: Instant) -> Session<W> {
        Session {
            id: 0,
            last_number: 0,
            last_key: 0,
            link: Link::Needed(now),
            logins: 0,
            sent: VecDeque::new(),
            held: VecDeque::new(),
        }
    }

    /// Returns the number of writes without a result.
    pub fn len(&self) -> usize {
        self.sent.len() + self.held.len()
    }

    /// Returns the lengths of the writes that the server of this connection may still answer.
    pub fn unanswered_bytes(&self) -> impl Iterator<Item = usize> {
        let unanswered = self
            .sent
            .iter()
            .filter(|it| it.batch.is_some() && !it.is_void);
        unanswered.map(|it| it.write.frame.len())
    }

    /// Returns whether writes wait to be sent.
    pub fn has_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// Adds a write; returns the key for [`Session::cancel`].
    pub fn hold(&mut self, frame: Vec<u8>, waiter: W, deadline: Instant, is_numbered: bool) -> u64 {
        self.last_key += 1;
        self.held.push_back(Write {
            key: self.last_key,
            frame,
            waiter,
            deadline,
            is_numbered,
            logins: 0,
        });
        self.last_key
    }

    /// Drops a write that has had no effect so far; returns whether there was one.
    pub fn withdraw(&mut self, key: u64) -> bool {
        if let Ok(at) = self.held.binary_search_by_key(&key, |write| write.key) {
            return self.held.remove(at).is_some();
        }
        let at = self.sent.binary_search_by_key(&key, |it| it.write.key);
        at.is_ok_and(|at| self.sent[at].is_void && self.sent.remove(at).is_some())
    }

    /// Returns the ticket with which a write can be cancelled on this connection.
    pub fn ticket_of(&self, key: u64) -> Option<Ticket> {
        let attempt = &self.sent[self
            .sent
            .binary_search_by_key(&key, |it| it.write.key)
            .ok()?];
        attempt.batch.and(Some(attempt.ticket))
    }

    /// Records which writes of this connection its server never executes, by their ids and batches.
    pub fn record_void(&mut self, is_void: impl Fn(u64, u64) -> bool) {
        for attempt in &mut self.sent {
            attempt.is_void |= attempt
                .batch
                .is_some_and(|batch| is_void(attempt.ticket.id(), batch));
        }
    }

    /// Takes the session from its connection, for another one.
    pub fn take(&mut self, now: Instant) -> Session<W> {
        self.sent
            .iter_mut()
            .for_each(|attempt| attempt.batch = None);
        self.link = Link::Needed(now);
        std::mem::replace(self, Session::new(now))
    }

    /// Returns whether a reply with this ticket is awaited, and for a write the length of its frame.
    pub fn awaits(&self, ticket: Ticket, now: Instant) -> Option<usize>
    where
        W: Waiter,
    {
        let write = self
            .position(ticket)
            .map(|at| &self.sent[at].write)
            .filter(|it| it.is_wanted(now));
        write
            .map(|it| it.frame.len())
            .or((self.link == Link::Requested(ticket)).then_some(0))
    }

    fn position(&self, ticket: Ticket) -> Option<usize> {
        self.sent
            .binary_search_by_key(&ticket.id(), |it| it.ticket.id())
            .ok()
    }
}

impl<W: Waiter> Session<W> {
    /// Returns the next frame for this batch of the connection.
    pub fn next(&mut self, batch: u64, now: Instant) -> Option<Outgoing<'_, W>> {
        while self.held.front().is_some_and(|write| !write.is_wanted(now)) {
            self.held
                .pop_front()?
                .waiter
                .resolve(Err(ClientError::Deadline.not_sent()));
        }
        let number = self.last_number + 1;
        let must_ask = match self.link {
            _ if self.len() == 0 => return None,
            Link::Requested(_) => return None,
            Link::Needed(from) if now < from => return None,
            Link::Needed(_) => true,
            Link::Made(used_at) => self.sent.is_empty() && now > used_at + IDLE_MAX,
            Link::Refused(until) => now >= until,
        };
        if must_ask {
            let ticket = Ticket::new(number, number);
            (self.last_number, self.link) = (number, Link::Requested(ticket));
            return Some(Outgoing::Request(self.id, ticket));
        }
        if !self.held.front()?.is_numbered || matches!(self.link, Link::Refused(_)) {
            // Otherwise it could overtake a write that has to be sent again.
            return self
                .sent
                .is_empty()
                .then(|| self.held.pop_front())?
                .map(Outgoing::Plain);
        }
        let oldest = self.sent.front().map_or(number, |it| it.ticket.number());
        let write = (number - oldest <= Ticket::OPEN_MAX).then(|| self.held.pop_front())??;
        let ticket = Ticket::new(number, oldest);
        (self.last_number, self.link) = (number, Link::Made(now));
        self.sent.push_back(Attempt {
            write,
            ticket,
            batch: Some(batch),
            is_void: false,
        });
        Some(Outgoing::Numbered(&mut self.sent.back_mut()?.write, ticket))
    }

    /// Processes the reply with this ticket; returns the waiter whose result it is.
    pub fn receive(
        &mut self,
        ticket: Ticket,
        reply: &ReceivedReply,
        account: Option<&Account>,
        now: Instant,
    ) -> Option<W> {
        if self.link == Link::Requested(ticket) {
            self.receive_session(reply, account, now);
            return None;
        }
        let at = self.position(ticket)?;
        let Attempt {
            write,
            is_void,
            batch,
            ..
        } = &mut self.sent[at];
        *batch = None;
        let error = reply.error().filter(|_| write.is_wanted(now));
        let Some(pause) = error.and_then(|error| pause_after(error, account, &mut write.logins))
        else {
            return self.sent.remove(at).map(|attempt| attempt.write.waiter);
        };
        *is_void = !reply.refusal().is_some_and(Error::has_unknown_outcome);
        if let Link::Made(_) = self.link {
            self.link = Link::Needed(now + pause);
        }
        None
    }

    fn receive_session(&mut self, reply: &ReceivedReply, account: Option<&Account>, now: Instant) {
        let Some(id) = reply.session() else {
            let error = reply.error().unwrap_or(&ClientError::WrongReply);
            let is_busy = match error.root() {
                // A leader without space refuses a follower's batch as a whole, and may accept the next one.
                ClientError::Refused(Error::NoSpace) => self.sent.iter().any(|it| !it.is_void),
                error => matches!(error, ClientError::Refused(Error::TooManyRequests)),
            };
            match pause_after(error, account, &mut self.logins).or(is_busy.then_some(PAUSE)) {
                Some(pause) => self.link = Link::Needed(now + pause),
                None => self.refuse(error, now),
            }
            return;
        };
        let forgotten = || {
            std::io::Error::other("the cluster no longer knows this client, as after a restore")
                .into()
        };
        self.settle((id != self.id).then(forgotten).as_ref());
        (self.id, self.link) = (id, Link::Made(now));
    }

    /// Goes on without tickets for a while, because the server has no session for the client.
    pub fn refuse(&mut self, cause: &ClientError, now: Instant) {
        self.settle(Some(cause));
        self.link = Link::Refused(now + REFUSAL_TIME);
    }

    /// Prepares to send the writes again. With a `doubt`, only those that are known to be void.
    fn settle(&mut self, doubt: Option<&ClientError>) {
        self.logins = 0;
        for Attempt { write, is_void, .. } in self.sent.drain(..).rev() {
            match doubt.filter(|_| !is_void) {
                Some(cause) => write.waiter.resolve(Err(cause.clone().unknown())),
                None => self.held.push_front(write),
            }
        }
    }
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
    fn a_stopping_server_does_not_void_a_write_that_it_has_left_in_doubt() {
        let (now, mut reply) = (
            Instant::now(),
            ReceivedReply::of_session(Default::default(), 7),
        );
        let mut session = Session::new(now);
        let keys = [(); 3].map(|()| session.hold(Vec::new(), (), now + IDLE_MAX, true));
        assert!(matches!(
            session.next(0, now),
            Some(Outgoing::Request(0, _))
        ));
        session.receive(Ticket::new(1, 1), &reply, None, now);
        while session.next(0, now).is_some() {}
        for (number, error) in [(2, Error::Stopped), (3, Error::NoLeader)] {
            reply.fail(ClientError::Refused(error));
            assert!(
                session
                    .receive(Ticket::new(number, 2), &reply, None, now)
                    .is_none()
            );
        }
        // Its notice lists only the writes that it has yet to answer.
        session.record_void(|_, _| true);
        assert_eq!(keys.map(|key| session.withdraw(key)), [false, true, true]);
    }
}
