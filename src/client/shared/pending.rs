//! What a connection has queued, and the requests that wait for their replies.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::{Instant, UNIX_EPOCH};

use super::calls::{Call, ReceivedReply, Waiter};
use super::late_reply::LateReply;
use super::login::{Account, ConnectionLogin, LOGIN_ID};
use super::probe::{PROBE_ID, Probe};
use super::session::{Outgoing, SentNonce, Session};
use super::upload::Upload;
use super::write::{Attempt, Effect, QueuedWrite};
use crate::{ClientError, raw::Receiver};
use quoin_protocol::api::{Error, Request};
use quoin_protocol::wire::{self, Features, Ticket};

/// What a server's longest frame has beyond its `--max-request-bytes`.
const FRAME_ALLOWANCE: usize = wire::FRAME_HEADER_BYTES + (512 << 10);

/// Logs the numbers for which the errors of a request that is too large have no field.
fn log_too_large(bytes: usize, frame_bytes_max: usize) {
    let limit = frame_bytes_max.saturating_sub(FRAME_ALLOWANCE);
    log::warn!(
        target: "quoin::sizes",
        "a request of {bytes} bytes is too large; the server's --max-request-bytes is {limit}"
    );
}

/// A request that is queued.
#[derive(Debug, Clone, Copy)]
pub enum Queued {
    /// It has this id, and ends with its connection.
    Plain(u64),
    /// It has this key in the session, which outlives the connection.
    InSession(u64),
}

/// The queued and the unanswered requests. Each has a waiter `W`, which receives the outcome.
pub struct Pending<W> {
    /// Encoded requests that have not been passed to the system yet.
    pub(super) out: Vec<u8>,
    /// The longest frame that the server accepts.
    pub(super) frame_bytes_max: usize,
    /// False for a server of release 0.10.0.
    pub(super) has_atomic_ops: bool,
    /// Whether this is the connection for the waits for claims. Its server owes prompt replies only to pings.
    pub(super) carries_waits: bool,
    /// `None` if the connection never logs in.
    pub login: Option<ConnectionLogin>,
    /// The number of the batch that is being collected in `out`; all earlier batches may have been
    /// sent.
    pub(super) batch: u64,
    pub(super) session: Session<W>,
    /// The ids of the writes that the session has left to this connection, by their keys.
    plain_writes: BTreeMap<u64, u64>,
    /// The writes that were sent when the session left this connection, by their ids.
    late_replies: BTreeMap<u64, Arc<LateReply<W>>>,
    /// Present if `out` ends with writes whose nonce is not drawn yet.
    blank_nonce: Option<BlankNonce>,
    pub(super) probe: Probe,
    pub(super) upload: Upload,
    slots: Vec<Slot<W>>,
    free: Vec<u32>,
    /// The error that ended the connection, if one did.
    pub(super) failure: Option<ClientError>,
    /// Why no more requests should be sent, although replies may still arrive.
    pub(super) retirement: Option<ClientError>,
    /// When bytes were last received, or a long request has last advanced.
    pub(super) last_sign_of_life: Instant,
    /// When a long request has last advanced.
    pub(super) last_upload: Option<Instant>,
    /// Since when requests have waited without a sign of life.
    pub(super) silent_since: Option<Instant>,
    /// Whether any request was served.
    pub(super) served: bool,
    /// Whether a write of the session was served.
    pub(super) has_written: bool,
    /// The last refusal for lack of a leader.
    pub(super) no_leader: Option<ClientError>,
}

impl<W> fmt::Debug for Pending<W> {
    /// Leaves out the queued bytes, which may contain a password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pending")
            .field("in_flight", &self.in_flight())
            .field("refusal", &self.refusal())
            .finish_non_exhaustive()
    }
}

/// A frame that gets its nonce when no more writes can join it.
struct BlankNonce {
    /// Its place in the output.
    at: usize,
    /// The number of the last write after it.
    last_number: u64,
}

struct Slot<W> {
    /// Part of the id, so that a late or repeated reply never matches another request.
    generation: u32,
    waiting: Option<Waiting<W>>,
}

struct Waiting<W> {
    waiter: W,
    write: bool,
    batch: u64,
    /// The length of the request's frame.
    bytes: usize,
    /// The key that the write had in the session.
    key: Option<u64>,
    /// Whether nobody waits for the reply any more.
    cancelled: bool,
}

fn request_id(generation: u32, slot: u32) -> u64 {
    u64::from(generation) << 32 | u64::from(slot)
}

/// Returns the timeout for a frame's header. 0 stands for no timeout, and is also sent if the time is too
/// long for the field.
fn timeout_field(deadline: Instant, now: Instant) -> u16 {
    u16::try_from(deadline.saturating_duration_since(now).as_millis() + 1).unwrap_or(0)
}

/// Checks the length of a call's frame, and sets its flags.
fn finish_frame(
    call: &Call<'_>,
    frame: &mut [u8],
    bytes_max: usize,
) -> Result<(), wire::Unencodable> {
    if frame.len() > bytes_max {
        log_too_large(frame.len(), bytes_max);
        return Err(wire::Unencodable::TooLong);
    }
    if matches!(call, Call::RequiringLeader(_)) {
        wire::require_leader(frame);
    }
    Ok(())
}

/// Appends a login if the next request needs one.
fn log_in(
    login: &mut Option<ConnectionLogin>,
    now: Instant,
    out: &mut Vec<u8>,
) -> Result<(), wire::Unencodable> {
    login.as_mut().map_or(Ok(()), |it| {
        it.send_if_due(now, |login| wire::encode_login(login, LOGIN_ID, out))
    })
}

/// Returns a number other than 0 that no copy of this process draws.
fn new_nonce() -> u64 {
    let mut random = [0; 8];
    getrandom::getrandom(&mut random).expect("the system has random numbers");
    // The clock helps if the system's generator was copied, too.
    let clock = UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos() as u64;
    (u64::from_ne_bytes(random) ^ clock).max(1)
}

/// Makes sure that the write with this ticket, which comes next, follows the frame for a nonce.
fn reserve_nonce(blank: &mut Option<BlankNonce>, ticket: Ticket, out: &mut Vec<u8>) {
    let last_number = ticket.number();
    if let Some(blank) = blank {
        blank.last_number = last_number;
        return;
    }
    let at = out.len();
    wire::encode_nonce(u64::MAX, out);
    *blank = Some(BlankNonce { at, last_number });
}

impl<W> Pending<W> {
    /// Creates the state of a connection whose receiver has read the server's preamble.
    pub fn new(
        receiver: &Receiver,
        account: Option<&Arc<Account>>,
        upload: Upload,
        now: Instant,
    ) -> Pending<W> {
        Pending {
            out: Vec::new(),
            frame_bytes_max: receiver
                .hello()
                .map_or(0, |hello| hello.frame_bytes_max as usize),
            has_atomic_ops: receiver.features().contains(Features::ATOMIC_OPS),
            carries_waits: false,
            login: account.map(ConnectionLogin::new),
            batch: 0,
            session: Session::new(now),
            plain_writes: BTreeMap::new(),
            late_replies: BTreeMap::new(),
            blank_nonce: None,
            probe: Probe::default(),
            upload,
            slots: Vec::new(),
            free: Vec::new(),
            failure: None,
            retirement: None,
            last_sign_of_life: now,
            last_upload: None,
            silent_since: None,
            served: false,
            has_written: false,
            no_leader: None,
        }
    }

    /// The number of requests without a response.
    pub fn in_flight(&self) -> usize {
        self.slots.len() - self.free.len() + self.session.len()
    }

    /// Whether there is a write without a response, sent or not.
    pub fn has_writes(&self) -> bool {
        let mut waiting = self.slots.iter().filter_map(|slot| slot.waiting.as_ref());
        self.session.len() > 0 || waiting.any(|waiting| waiting.write)
    }

    /// Whether the session holds back writes until earlier requests are answered.
    pub fn has_queued_writes(&self) -> bool {
        self.session.has_queued()
    }

    /// The number of bytes that wait to be sent.
    pub fn queued(&self) -> usize {
        self.out.len()
    }

    /// Why no more requests are accepted.
    pub fn refusal(&self) -> Option<&ClientError> {
        self.failure.as_ref().or(self.retirement.as_ref())
    }

    /// Accepts no more requests, because the server stops. The server still answers the requests
    /// with the given ids. Returns the waiters of all others, which it will never execute.
    pub(super) fn retire(&mut self, unanswered: &[u64], error: &ClientError) -> Vec<W> {
        self.retirement = Some(error.clone());
        self.out.clear();
        self.blank_nonce = None;
        let unanswered: BTreeSet<u64> = unanswered.iter().copied().collect();
        self.session
            .reject(|ticket, _| !unanswered.contains(&ticket.id()));
        let mut waiters = Vec::new();
        for (slot, entry) in (0..).zip(&mut self.slots) {
            if !unanswered.contains(&request_id(entry.generation, slot))
                && let Some(waiting) = entry.waiting.take()
            {
                self.free.push(slot);
                waiters.push(waiting.waiter);
            }
        }
        waiters
    }

    /// Gives the last queued writes their nonce. Their calls have begun, so a copy of the process that
    /// has other writes draws another one.
    pub(super) fn draw_nonce(&mut self) {
        if let Some(BlankNonce { at, last_number }) = self.blank_nonce.take() {
            let nonce = new_nonce();
            wire::renumber(&mut self.out[at..][..wire::FRAME_HEADER_BYTES], nonce, 0);
            self.session.record_nonce(SentNonce { nonce, last_number });
        }
    }

    /// Counts it as a sign of life if a long request has advanced.
    pub(super) fn observe_upload(&mut self, now: Instant) {
        if self.upload.has_advanced() {
            self.last_sign_of_life = now;
            self.last_upload = Some(now);
            if let Some(since) = &mut self.silent_since {
                *since = now;
            }
        }
    }

    /// Returns the frame that closes the session, if it is attached and the connection is idle.
    pub fn closing_frame(&self) -> Option<Vec<u8>> {
        if self.refusal().is_some() || self.in_flight() > 0 {
            return None;
        }
        let mut frame = Vec::new();
        wire::encode_session_close(self.session.closing_ticket()?, &mut frame);
        Some(frame)
    }

    /// If a request was refused for lack of a valid token, prepares the next login. If that is because a
    /// login has failed, its error replaces the reply.
    fn record_denial(&mut self, reply: &mut ReceivedReply) {
        if let Some(login) = &mut self.login
            && reply.needs_login()
            && let Some(error) = login.record_refusal()
        {
            reply.fail(error);
        }
    }
}

/// Processes a reply that arrives after the session has left; returns the waiter whose result it is.
fn receive_late<W: Waiter>(late: &LateReply<W>, reply: &mut ReceivedReply) -> Option<W> {
    if reply.needs_login()
        || reply
            .error()
            .is_some_and(ClientError::needs_another_connection)
    {
        // The session request shows whether the write has to be sent again.
        late.record_loss();
        return None;
    }
    reply.mark_as_late();
    late.take_waiter()
}

impl<W: Waiter> Pending<W> {
    /// Takes the session from this connection, for another one.
    pub(super) fn take_session(&mut self, now: Instant) -> Session<W> {
        self.draw_nonce();
        let mut session = std::mem::replace(&mut self.session, Session::new(now));
        self.late_replies = session.detach(now);
        if self.failure.is_some() {
            self.lose_late_replies();
        }
        session
    }

    fn lose_late_replies(&mut self) {
        for late in std::mem::take(&mut self.late_replies).values() {
            late.record_loss();
        }
    }

    /// Returns whether a caller waits for a write with a ticket that was sent on this connection.
    pub(super) fn has_awaited_tickets(&self, now: Instant) -> bool {
        self.session.sent().any(|attempt| attempt.is_awaited(now))
            || self.late_replies.values().any(|late| late.is_awaited(now))
    }

    /// Processes a reply from the server at this address; returns the waiter whose result it is.
    pub(super) fn receive(
        &mut self,
        id: u64,
        reply: &mut ReceivedReply,
        address: &Arc<str>,
        now: Instant,
    ) -> Option<W> {
        if id == PROBE_ID {
            self.probe.is_unanswered = false;
            let is_answer = !self.record_refusal(reply, address);
            self.served |= is_answer && self.carries_waits;
            return None;
        }
        if let Some(late) = self.late_replies.remove(&id) {
            return receive_late(&late, reply);
        }
        let (waiter, bytes) = if let Some(ticket) = Ticket::from_id(id) {
            self.record_denial(reply);
            let bytes = self.session.awaits(ticket, now);
            let is_answer = bytes.is_some() && !self.record_refusal(reply, address);
            let account = self.login.as_ref().map(ConnectionLogin::account);
            let waiter = self.session.receive(ticket, reply, account, now)?;
            self.served |= is_answer;
            self.has_written |= is_answer;
            (waiter, bytes)
        } else {
            let waiting = self.take(id)?;
            self.record_denial(reply);
            // If the caller stopped waiting, the request may have failed only because its time was short.
            let is_informative = !waiting.cancelled || reply.refusal().is_none();
            self.served |= is_informative && !self.record_refusal(reply, address);
            (waiting.waiter, Some(waiting.bytes))
        };
        if let (Some(Error::RequestTooLarge), Some(bytes)) = (reply.refusal(), bytes) {
            log_too_large(bytes, self.frame_bytes_max);
        }
        Some(waiter)
    }

    /// Records a refusal that is due to the state of the server; returns whether the reply is one.
    fn record_refusal(&mut self, reply: &ReceivedReply, address: &Arc<str>) -> bool {
        let error = |refusal| Some(ClientError::Refused(refusal).at(address));
        match reply.refusal() {
            // The server can execute the request if it is sent again.
            Some(Error::LeaderChanged) => {}
            Some(Error::NoLeader) => self.no_leader = error(Error::NoLeader),
            Some(refusal @ (Error::Stopped | Error::Timeout)) => self.retirement = error(refusal),
            _ => return false,
        }
        true
    }

    /// Queues a request whose reply is expected by `deadline`, after a login if it needs one.
    pub(super) fn push(
        &mut self,
        call: &Call<'_>,
        now: Instant,
        deadline: Instant,
        waiter: W,
    ) -> Result<Queued, ClientError> {
        if let Some(refusal) = self.refusal() {
            return Err(refusal.clone().not_sent());
        }
        let needs_atomic_ops = call.needs_atomic_ops();
        if needs_atomic_ops {
            if !self.has_atomic_ops {
                return Err(ClientError::lacks_atomic_ops());
            }
            self.carries_waits |= call.claim_wait().is_some();
        }
        if call.request().is_some() {
            log_in(&mut self.login, now, &mut self.out)?;
        }
        let write = call.is_write();
        if let Some(request) = call.request()
            && write
        {
            let mut frame = wire::encode_unnumbered(request)?;
            finish_frame(call, &mut frame, self.frame_bytes_max)?;
            let is_physical = matches!(request, Request::Compact(it) if it.physical);
            let key = self
                .session
                .queue(frame, waiter, deadline, !is_physical, needs_atomic_ops);
            self.send_writes(now);
            return Ok(Queued::InSession(key));
        }
        let id = self.next_id();
        let start = self.out.len();
        call.encode(id, timeout_field(deadline, now), &mut self.out)
            .and_then(|()| finish_frame(call, &mut self.out[start..], self.frame_bytes_max))
            .inspect_err(|_| self.out.truncate(start))?;
        self.occupy(waiter, write, self.out.len() - start);
        Ok(Queued::Plain(id))
    }

    /// Queues what the session can send; returns whether there was anything.
    pub(super) fn send_writes(&mut self, now: Instant) -> bool {
        let before = self.out.len();
        let timeout_ms = |deadline| timeout_field(deadline, now);
        while self.refusal().is_none()
            && let Some(next) = self.session.next(self.batch, self.has_atomic_ops, now)
        {
            // A login that cannot be encoded has failed the call before its write was queued.
            let _ = log_in(&mut self.login, now, &mut self.out);
            match next {
                Outgoing::Request { session, ticket } => self.request_session(session, ticket),
                Outgoing::Numbered(Attempt { write, ticket, .. }) => {
                    reserve_nonce(&mut self.blank_nonce, *ticket, &mut self.out);
                    wire::renumber(&mut write.frame, ticket.id(), timeout_ms(write.deadline));
                    self.out.extend_from_slice(&write.frame);
                    self.upload.record_request(write.frame.len());
                }
                Outgoing::Plain(QueuedWrite { mut write, waiter }) => {
                    let id = self.next_id();
                    self.plain_writes.insert(write.key, id);
                    wire::renumber(&mut write.frame, id, timeout_ms(write.deadline));
                    self.out.extend_from_slice(&write.frame);
                    self.occupy(waiter, true, write.frame.len()).key = Some(write.key);
                }
            }
        }
        self.out.len() > before
    }

    /// Queues the login that the first request of a new connection needs, and perhaps the session request.
    pub(super) fn prepare(&mut self, needs_session: bool, now: Instant) {
        // If the login cannot be encoded, the next call reports that.
        if log_in(&mut self.login, now, &mut self.out).is_ok()
            && needs_session
            && let Some(Outgoing::Request { session, ticket }) = self.session.attach(now)
        {
            self.request_session(session, ticket);
        }
    }

    fn request_session(&mut self, session: u64, ticket: Ticket) {
        self.draw_nonce();
        let own_writes = self.session.own_writes();
        wire::encode_long_session(session, &own_writes, ticket, &mut self.out);
    }

    /// Returns the id of the request for which [`Pending::occupy`] is called next.
    fn next_id(&mut self) -> u64 {
        if self.free.is_empty() {
            // There are at most as many slots as the server's in-flight limit, a u32.
            self.free.push(self.slots.len() as u32);
            self.slots.push(Slot {
                generation: 0,
                waiting: None,
            });
        }
        let slot = self.free[self.free.len() - 1];
        let entry = &mut self.slots[slot as usize];
        // So the id is neither 0 nor a ticket.
        entry.generation = entry.generation % (u32::MAX >> 1) + 1;
        request_id(entry.generation, slot)
    }

    fn occupy(&mut self, waiter: W, write: bool, bytes: usize) -> &mut Waiting<W> {
        self.upload.record_request(bytes);
        let slot = self.free.pop().expect("the request has an id");
        self.slots[slot as usize].waiting.insert(Waiting {
            waiter,
            write,
            batch: self.batch,
            bytes,
            key: None,
            cancelled: false,
        })
    }

    /// Cancels a request for which nobody waits any more. If its effect is unknown, the server still
    /// answers it.
    pub(super) fn cancel(&mut self, request: Queued) -> Effect {
        let id = match request {
            Queued::InSession(key) => match self.session.withdraw(key) {
                Effect::Unknown => self
                    .session
                    .ticket_of(key)
                    .map(Ticket::id)
                    .or_else(|| self.mark_cancelled(self.plain_id(key)?)),
                known => return known,
            },
            Queued::Plain(id) => self.mark_cancelled(id),
        };
        if let Some(id) = id
            && self.failure.is_none()
        {
            wire::encode_cancel(id, &mut self.out);
        }
        Effect::Unknown
    }

    /// Returns the id of a write that the session has left to this connection.
    pub(super) fn plain_id(&self, key: u64) -> Option<u64> {
        self.plain_writes.get(&key).copied()
    }

    fn mark_cancelled(&mut self, id: u64) -> Option<u64> {
        let slot = self.slots.get_mut((id & u64::from(u32::MAX)) as usize);
        slot.filter(|slot| u64::from(slot.generation) == id >> 32)?
            .waiting
            .as_mut()?
            .cancelled = true;
        Some(id)
    }

    /// Removes and returns the request that a reply belongs to; `None` if the id is unknown or was
    /// already answered.
    fn take(&mut self, id: u64) -> Option<Waiting<W>> {
        let slot = (id & u64::from(u32::MAX)) as u32;
        let entry = self.slots.get_mut(slot as usize)?;
        if u64::from(entry.generation) != id >> 32 {
            return None;
        }
        let waiting = entry.waiting.take()?;
        if let Some(key) = waiting.key {
            self.plain_writes.remove(&key);
        }
        self.free.push(slot);
        Some(waiting)
    }

    /// Ends the connection and returns each waiter outside the session with its error. Later calls change nothing.
    pub(super) fn fail(&mut self, error: &ClientError) -> Vec<(W, ClientError)> {
        if self.failure.is_some() {
            return Vec::new();
        }
        self.failure = Some(error.clone());
        self.out = Vec::new();
        self.blank_nonce = None;
        self.session.reject(|_, batch| batch == self.batch);
        self.lose_late_replies();
        let mut waiters = Vec::new();
        for slot in &mut self.slots {
            if let Some(waiting) = slot.waiting.take() {
                let left = waiting.batch < self.batch;
                waiters.push((waiting.waiter, error.for_request(waiting.write, left)));
            }
        }
        self.slots.clear();
        self.free.clear();
        waiters
    }
}
