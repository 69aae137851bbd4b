//! The requests of one connection that wait to be sent or answered.

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::calls::{Call, ReceivedReply};
use super::login::{Account, ConnectionLogin, LOGIN_ID};
use crate::{ClientError, ClientOptions, raw::Receiver};
use quoin_protocol::api::Error;
use quoin_protocol::wire::{self, Features, Reply};
use quoin_transport::sync::lock;

/// If a request has no reply after this time, its server may be cut off from the leader, even if it
/// answers other requests. Just below a second, so that requests with a deadline of a second count.
const ANSWER_TIME_MAX: Duration = Duration::from_millis(900);

/// Larger buffers are freed after their bytes have been sent.
const SPARE_BYTES_MAX: usize = 1 << 20;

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

/// The task or thread that waits for the reply to a request.
pub trait Waiter {
    /// Passes the result to the task or thread, unless that has stopped waiting.
    fn resolve(self, result: Result<ReceivedReply, ClientError>);
}

/// Why a request should use another connection.
#[derive(Debug)]
pub struct Failure {
    pub error: ClientError,
    /// Whether the connection has served requests. If not, its failure counts as a failed attempt
    /// to connect.
    pub served: bool,
    /// Whether the connection stays in use for other requests. Without a leader, the server still
    /// serves those that need none.
    pub serves_others: bool,
}

/// The requests of an open connection, shared by the calls and the reader of the socket.
#[derive(Debug)]
pub struct Requests<W> {
    /// The server's address.
    pub address: Arc<str>,
    /// The Raft term in the last reply; 0 before the first.
    term: AtomicU64,
    /// The maximum number of requests without a reply.
    pub in_flight_max: usize,
    /// A server that sends nothing for this long while requests wait counts as gone.
    silence_max: Duration,
    pub pending: Mutex<Pending<W>>,
}

impl<W: Waiter> Requests<W> {
    /// Creates the record of a connection whose receiver has read the server's preamble.
    pub fn new(
        address: &Arc<str>,
        receiver: &Receiver,
        account: Option<&Arc<Account>>,
        now: Instant,
        options: &ClientOptions,
    ) -> Requests<W> {
        let hello = receiver.hello();
        let in_flight_max = hello.map_or(1, |hello| hello.in_flight_max as usize);
        let pending = Pending {
            out: Vec::new(),
            frame_bytes_max: hello.map_or(0, |hello| hello.frame_bytes_max as usize),
            features: receiver.features(),
            login: ConnectionLogin::new(account, receiver.features()),
            batch: 0,
            slots: Vec::new(),
            free: Vec::new(),
            failure: None,
            retirement: None,
            last_received: now,
            silent_since: None,
            served: false,
            no_leader: None,
        };
        Requests {
            address: Arc::clone(address),
            term: AtomicU64::new(0),
            in_flight_max: in_flight_max.min(options.in_flight_max).max(1),
            silence_max: options.connect_timeout,
            pending: Mutex::new(pending),
        }
    }

    /// Returns the Raft term in the last reply; 0 before the first.
    pub fn term(&self) -> u64 {
        self.term.load(Ordering::Relaxed)
    }

    /// Returns why a new request should use another connection. If a server has already `refused`
    /// the request, a missing leader is a reason, too.
    pub fn failure(&self, refused: bool, now: Instant) -> Option<Failure> {
        let mut pending = lock(&self.pending);
        if self.is_gone(&pending, now) {
            self.retire_timed_out(&mut pending);
        }
        let no_leader = pending.no_leader.as_ref();
        let error = pending.refusal().or(no_leader.filter(|_| refused))?;
        Some(Failure {
            error: error.clone(),
            // A server without a leader still answers pings. If they counted as served requests,
            // the client would reconnect without pauses.
            served: pending.served && no_leader.is_none(),
            serves_others: pending.refusal().is_none(),
        })
    }

    /// Whether the server has sent nothing for too long while requests waited.
    fn is_gone(&self, pending: &Pending<W>, now: Instant) -> bool {
        let is_too_long = |since| now.saturating_duration_since(since) >= self.silence_max;
        pending.silent_since.is_some_and(is_too_long)
    }

    /// Makes new requests use another connection. Those in flight keep waiting for their replies.
    fn retire_timed_out(&self, pending: &mut Pending<W>) {
        let error = || ClientError::io(io::ErrorKind::TimedOut).at(&self.address);
        pending.retirement.get_or_insert_with(error);
    }

    /// If no write on this connection waits for a reply, makes new requests use the connection to
    /// the leader, and returns true. Nothing changes if the leader stops or its connection has ended,
    /// or if the two servers have replied in different terms, because then another member may lead.
    pub fn retire_for(&self, leader: &Requests<W>) -> bool {
        let serves = lock(&leader.pending).refusal().is_none();
        let mut pending = lock(&self.pending);
        let may_change = serves && !pending.has_writes() && self.term() == leader.term();
        if may_change {
            let error = || ClientError::Refused(Error::LeaderChanged).at(&self.address);
            pending.retirement.get_or_insert_with(error);
        }
        may_change
    }

    /// Whether the connection has ended. Until then it may still receive replies.
    pub fn is_closed(&self) -> bool {
        lock(&self.pending).failure.is_some()
    }

    /// Ends the connection and gives each waiter its error. Later calls change nothing.
    pub fn fail(&self, error: ClientError) {
        let waiters = lock(&self.pending).fail(&error.at(&self.address));
        for (waiter, error) in waiters {
            waiter.resolve(Err(error));
        }
    }

    /// Passes every complete reply to its waiter.
    pub fn receive(&self, receiver: &mut Receiver, now: Instant) -> Result<(), ClientError> {
        let mut replies = Vec::new();
        let mut going_away = None;
        let ended: Result<(), ClientError> = loop {
            match receiver.next_reply() {
                Ok(Some(reply)) => match &reply.body {
                    Reply::GoingAway { unanswered } => going_away = Some(unanswered.clone()),
                    _ => replies.push((reply.id, ReceivedReply::new(&reply))),
                },
                Ok(None) => break Ok(()),
                Err(fault) => break Err(fault.into()),
            }
        };
        if let Some((_, last)) = replies.last() {
            self.term.store(last.header.raft_term, Ordering::Relaxed);
        }
        let mut results = Vec::with_capacity(replies.len());
        {
            let mut pending = lock(&self.pending);
            pending.last_received = now;
            pending.silent_since = None;
            for (id, mut reply) in replies {
                if let (LOGIN_ID, Some(login)) = (id, &mut pending.login) {
                    login.record_reply(reply.result(false).map(|_| receiver.take_token()), now);
                    continue;
                }
                let Some(waiting) = pending.take(id) else {
                    continue;
                };
                pending.record_denial(&mut reply);
                if reply.refusal() == Some(Error::RequestTooLarge) {
                    log_too_large(waiting.bytes, pending.frame_bytes_max);
                }
                let error = |refusal| Some(ClientError::Refused(refusal).at(&self.address));
                match reply.refusal() {
                    // The caller stopped waiting, so the request may have failed only because its
                    // time was short.
                    Some(_) if waiting.cancelled => {}
                    // The server already has another leader, and can execute the write if it is
                    // sent again.
                    Some(Error::LeaderChanged) if waiting.write => {}
                    Some(refusal @ (Error::NoLeader | Error::LeaderChanged)) => {
                        pending.no_leader = error(refusal);
                    }
                    Some(refusal @ (Error::Stopped | Error::Timeout)) => {
                        pending.retirement = error(refusal);
                    }
                    _ => pending.served = true,
                }
                results.push((waiting.waiter, reply));
            }
        }
        for (waiter, reply) in results {
            waiter.resolve(Ok(reply));
        }
        if let Some(unanswered) = going_away {
            let error = ClientError::stopping().at(&self.address);
            let waiters = lock(&self.pending).retire(&unanswered, &error);
            for waiter in waiters {
                waiter.resolve(Err(error.clone().not_sent()));
            }
        }
        ended
    }

    /// Replaces the content of `batch` by the queued requests. From now on they count as possibly
    /// sent. Returns whether there are any.
    pub fn take_batch(&self, batch: &mut Vec<u8>, now: Instant) -> bool {
        let mut pending = lock(&self.pending);
        if pending.out.is_empty() {
            return false;
        }
        if batch.capacity() > SPARE_BYTES_MAX {
            *batch = Vec::new();
        }
        batch.clear();
        std::mem::swap(&mut pending.out, batch);
        pending.batch += 1;
        // If all requests were answered in the meantime, the batch contains only cancellations,
        // which get no reply.
        if pending.in_flight() > 0 {
            pending.silent_since.get_or_insert(now);
        }
        true
    }

    /// Records that a request queued at `queued_at` was not answered in time. If nothing has been
    /// received since then, or the request has waited for [`ANSWER_TIME_MAX`], later requests use
    /// another connection. Those in flight keep waiting, because their deadlines may be later.
    /// Returns whether the connection should be closed, because the server counts as gone.
    pub fn record_timeout(&self, queued_at: Instant, now: Instant) -> bool {
        let mut pending = lock(&self.pending);
        let was_patient = now.saturating_duration_since(queued_at) >= ANSWER_TIME_MAX;
        if pending.last_received >= queued_at && !was_patient {
            return false;
        }
        self.retire_timed_out(&mut pending);
        self.is_gone(&pending, now)
    }

    /// Returns the error of a request that was sent and has no reply because of `cause`.
    pub fn unanswered(&self, cause: ClientError, write: bool) -> ClientError {
        cause.at(&self.address).for_request(write, true)
    }
}

/// The queued and the unanswered requests. Each has a waiter `W`, which receives the outcome.
pub struct Pending<W> {
    /// Encoded requests that have not been passed to the system yet.
    out: Vec<u8>,
    /// The longest frame that the server accepts.
    frame_bytes_max: usize,
    /// The features of the protocol that the server supports.
    features: Features,
    /// `None` if the connection never logs in.
    pub login: Option<ConnectionLogin>,
    /// The number of the batch that is being collected in `out`; all earlier batches may have been
    /// sent.
    batch: u64,
    slots: Vec<Slot<W>>,
    free: Vec<u32>,
    /// The error that ended the connection, if one did.
    failure: Option<ClientError>,
    /// Why no more requests should be sent, although replies may still arrive.
    retirement: Option<ClientError>,
    /// When bytes were last received.
    last_received: Instant,
    /// When requests were sent for the first time after bytes were last received.
    silent_since: Option<Instant>,
    /// Whether any request was served.
    served: bool,
    /// The last refusal for lack of a leader.
    no_leader: Option<ClientError>,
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
    /// Whether nobody waits for the reply any more.
    cancelled: bool,
}

fn request_id(generation: u32, slot: u32) -> u64 {
    u64::from(generation) << 32 | u64::from(slot)
}

/// Returns the timeout for a frame's header. 0 stands for no timeout, and is also sent if the time is too
/// long for the field.
fn timeout_field(features: Features, time: Duration) -> u16 {
    match features.contains(Features::TIMEOUTS) {
        true => u16::try_from(time.as_millis() + 1).unwrap_or(0),
        false => 0,
    }
}

impl<W> Pending<W> {
    /// The number of requests without a response.
    pub fn in_flight(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Whether there is a write without a response, sent or not.
    pub fn has_writes(&self) -> bool {
        let mut waiting = self.slots.iter().filter_map(|slot| slot.waiting.as_ref());
        waiting.any(|waiting| waiting.write)
    }

    /// The number of bytes that wait to be sent.
    pub fn queued(&self) -> usize {
        self.out.len()
    }

    /// Why no more requests are accepted.
    fn refusal(&self) -> Option<&ClientError> {
        self.failure.as_ref().or(self.retirement.as_ref())
    }

    /// Accepts no more requests, because the server stops. The server still answers the requests
    /// with the given ids. Returns the waiters of all others, which it will never execute.
    fn retire(&mut self, unanswered: &[u64], error: &ClientError) -> Vec<W> {
        self.retirement = Some(error.clone());
        self.out.clear();
        let unanswered: BTreeSet<u64> = unanswered.iter().copied().collect();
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

    /// Queues a request whose reply is expected by `deadline`, after a login if it needs one. Returns its id.
    pub fn push(
        &mut self,
        call: &Call<'_>,
        now: Instant,
        deadline: Instant,
        waiter: W,
    ) -> Result<u64, ClientError> {
        if let Some(refusal) = self.refusal() {
            return Err(refusal.clone().not_sent());
        }
        if matches!(call, Call::Leader) && !self.features.contains(Features::LEADER) {
            return Err(ClientError::Refused(Error::Unimplemented));
        }
        if let (Call::Request(_) | Call::RequiringLeader(_), Some(login)) = (call, &mut self.login)
        {
            login.send_if_due(now, |login| {
                wire::encode_login(login, LOGIN_ID, &mut self.out)
            })?;
        }
        let slot = match self.free.pop() {
            Some(slot) => slot,
            None => {
                // The cast below is safe: there are at most as many slots as the server's in-flight
                // limit, a u32.
                self.slots.push(Slot {
                    generation: 0,
                    waiting: None,
                });
                (self.slots.len() - 1) as u32
            }
        };
        let entry = &mut self.slots[slot as usize];
        // Never 0, so that no request id is 0 either.
        entry.generation = entry.generation.wrapping_add(1).max(1);
        let id = request_id(entry.generation, slot);
        let start = self.out.len();
        let timeout_ms = timeout_field(self.features, deadline.saturating_duration_since(now));
        let encoded = call.encode(id, timeout_ms, &mut self.out).and_then(|()| {
            match self.out.len() - start <= self.frame_bytes_max {
                true => Ok(()),
                false => {
                    log_too_large(self.out.len() - start, self.frame_bytes_max);
                    Err(wire::Unencodable::TooLong)
                }
            }
        });
        match encoded {
            Ok(()) => {
                if matches!(call, Call::RequiringLeader(_))
                    && self.features.contains(Features::REQUIRE_LEADER)
                {
                    wire::require_leader(&mut self.out[start..]);
                }
                entry.waiting = Some(Waiting {
                    waiter,
                    write: call.is_write(),
                    batch: self.batch,
                    bytes: self.out.len() - start,
                    cancelled: false,
                });
                Ok(id)
            }
            Err(unencodable) => {
                self.out.truncate(start);
                self.free.push(slot);
                Err(unencodable.into())
            }
        }
    }

    /// Queues the cancellation of a request for which nobody waits any more; returns whether there
    /// is something to send. The server still answers the request.
    pub fn cancel(&mut self, id: u64) -> bool {
        let slot = self.slots.get_mut((id & u64::from(u32::MAX)) as usize);
        let slot = slot.filter(|slot| u64::from(slot.generation) == id >> 32);
        let Some(waiting) = slot.and_then(|slot| slot.waiting.as_mut()) else {
            return false;
        };
        waiting.cancelled = true;
        let may_cancel = self.features.contains(Features::CANCEL);
        if may_cancel {
            wire::encode_cancel(id, &mut self.out);
        }
        may_cancel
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
        self.free.push(slot);
        Some(waiting)
    }

    /// Ends the connection and returns each waiter with its error. Later calls change nothing.
    fn fail(&mut self, error: &ClientError) -> Vec<(W, ClientError)> {
        if self.failure.is_some() {
            return Vec::new();
        }
        self.failure = Some(error.clone());
        self.out = Vec::new();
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

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_protocol::api::{LeaseGrantRequest, Request};

    impl Waiter for () {
        fn resolve(self, _result: Result<ReceivedReply, ClientError>) {}
    }

    /// Returns the requests of an idle connection whose last reply arrived in this term.
    fn idle(term: u64) -> Requests<()> {
        let options = ClientOptions::default();
        let receiver = Receiver::new(&options.buffers);
        let requests = Requests::new(
            &"server:1".into(),
            &receiver,
            None,
            Instant::now(),
            &options,
        );
        requests.term.store(term, Ordering::Relaxed);
        lock(&requests.pending).frame_bytes_max = 1 << 10;
        requests
    }

    #[test]
    fn a_client_changes_to_the_leader_of_the_same_term_when_no_write_is_in_flight() {
        let leader = idle(1);
        assert!(!idle(2).retire_for(&leader), "there was an election");
        let stopping = idle(1);
        lock(&stopping.pending).retire(&[], &ClientError::stopping());
        assert!(!idle(1).retire_for(&stopping), "the leader stops");
        let busy = idle(1);
        let now = Instant::now();
        let send = |call: &Call<'_>| lock(&busy.pending).push(call, now, now, ());
        send(&Call::Ping).expect("it is short");
        let grant = Request::LeaseGrant(LeaseGrantRequest { ttl: 1, id: 0 });
        let write = send(&Call::Request(&grant)).expect("it is short");
        assert!(!busy.retire_for(&leader), "a write is in flight");
        lock(&busy.pending).take(write).expect("it is in flight");
        assert!(busy.retire_for(&leader));
        send(&Call::Ping).expect_err("new requests use the other connection");
    }
}
