//! The requests of one connection that wait to be sent or answered.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use super::calls::{Call, ReceivedReply, Waiter};
use super::late_reply::result_not_kept;
use super::login::{Account, ConnectionLogin, LOGIN_ID};
use super::pending::{Pending, Queued};
use super::probe::{PATIENCE, PATIENCE_PER_BYTE, PROBE_INTERVAL};
use super::upload::Upload;
use super::write::Effect;
use crate::{ClientError, ClientOptions, raw::Receiver};
use quoin_protocol::api::Error;
use quoin_protocol::wire::Reply;
use quoin_transport::SendQueue;
use quoin_transport::sync::lock;

/// If a request has no reply after this time, its server may be cut off from the leader, even if it
/// answers other requests. Just below a second, so that requests with a deadline of a second count.
const ANSWER_TIME_MAX: Duration = Duration::from_millis(900);

/// Larger buffers are freed after their bytes have been sent.
const SPARE_BYTES_MAX: usize = 1 << 20;

/// Why a request should use another connection.
#[derive(Debug)]
pub struct Failure {
    pub error: ClientError,
    /// Whether the connection has served requests. If not, its failure counts as a failed attempt
    /// to connect.
    pub served: bool,
}

/// A request for whose result a call waits.
#[derive(Debug, Clone, Copy)]
pub struct Unanswered {
    queued: Queued,
    pub queued_at: Instant,
    pub deadline: Instant,
    pub write: bool,
    /// Whether it waits for a claim.
    pub is_wait: bool,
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
    /// Reused for the replies of each read.
    arrivals: Mutex<Vec<Arrival<W>>>,
}

/// A reply on its way to its waiter. It is decoded and passed on without the lock that calls need.
#[derive(Debug)]
struct Arrival<W> {
    id: u64,
    reply: ReceivedReply,
    waiter: Option<W>,
}

impl<W: Waiter> Requests<W> {
    /// Creates the record of a connection whose receiver has read the server's preamble.
    pub fn new(
        address: &Arc<str>,
        socket: Weak<dyn SendQueue>,
        receiver: &Receiver,
        account: Option<&Arc<Account>>,
        now: Instant,
        options: &ClientOptions,
    ) -> Requests<W> {
        let hello = receiver.hello();
        let in_flight_max = hello.map_or(1, |hello| hello.in_flight_max as usize);
        Requests {
            address: Arc::clone(address),
            term: AtomicU64::new(0),
            in_flight_max: in_flight_max.min(options.in_flight_max).max(1),
            silence_max: options.connect_timeout,
            pending: Mutex::new(Pending::new(receiver, account, Upload::new(socket), now)),
            arrivals: Mutex::default(),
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
        if self.is_gone(&mut pending, now) {
            self.retire_timed_out(&mut pending);
        }
        let no_leader = pending.no_leader.as_ref();
        let error = pending.refusal().or(no_leader.filter(|_| refused))?;
        Some(Failure {
            error: error.clone(),
            // A server without a leader still answers pings. If they counted as served requests,
            // the client would reconnect without pauses.
            served: pending.served && no_leader.is_none(),
        })
    }

    /// Whether this connection, which the client has left, may still deliver the result of a write.
    pub fn has_late_replies(&self, now: Instant) -> bool {
        lock(&self.pending).has_awaited_tickets(now)
    }

    /// Whether the server has shown no sign of life for too long while requests waited.
    fn is_gone(&self, pending: &mut Pending<W>, now: Instant) -> bool {
        let silence = |pending: &Pending<W>| {
            let since = pending.silent_since?;
            Some(now.saturating_duration_since(since))
        };
        let patience = pending.probe.patience(self.silence_max);
        // Each call comes here, and the further checks are costly.
        if silence(pending) < Some(patience) || pending.carries_waits {
            return false;
        }
        pending.observe_upload(now);
        silence(pending) >= Some(patience.saturating_add(upload_allowance(pending)))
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

    /// Makes new requests use another connection, although this one works.
    pub fn retire(&self) {
        let pending = &mut *lock(&self.pending);
        // So the next connection is opened without a pause.
        pending.served = true;
        let error = || ClientError::io(io::ErrorKind::ConnectionAborted).at(&self.address);
        pending.retirement.get_or_insert_with(error);
    }

    /// Whether the server has refused a request or a ping for lack of a leader.
    pub fn lacks_leader(&self) -> bool {
        lock(&self.pending).no_leader.is_some()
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

    /// Passes every complete reply to its waiter; returns whether that has left something to send.
    pub fn receive(&self, receiver: &mut Receiver, now: Instant) -> Result<bool, ClientError> {
        let mut arrivals = lock(&self.arrivals);
        let mut going_away = None;
        let ended: Result<(), ClientError> = loop {
            match receiver.next_reply() {
                Ok(Some(reply)) => match &reply.body {
                    Reply::GoingAway { unanswered } => going_away = Some(unanswered.clone()),
                    _ => {
                        let id = reply.id;
                        let reply = ReceivedReply::new(&reply);
                        let session = receiver
                            .session
                            .take()
                            .map(|it| ReceivedReply::of_session(reply.header, it));
                        arrivals.push(Arrival {
                            id,
                            reply: session.unwrap_or(reply),
                            waiter: None,
                        });
                    }
                },
                Ok(None) => break Ok(()),
                Err(fault) => break Err(fault.into()),
            }
        };
        if let Some(last) = arrivals.last() {
            self.term
                .store(last.reply.header.raft_term, Ordering::Relaxed);
        }
        let has_queued = {
            let mut pending = lock(&self.pending);
            pending.last_sign_of_life = now;
            pending.silent_since = None;
            for Arrival { id, reply, waiter } in arrivals.iter_mut() {
                if let (LOGIN_ID, Some(login)) = (*id, &mut pending.login) {
                    let token = reply
                        .error()
                        .cloned()
                        .map_or_else(|| Ok(receiver.take_token()), Err);
                    login.record_reply(token, now);
                    continue;
                }
                *waiter = pending.receive(*id, reply, &self.address, now);
            }
            pending.send_writes(now)
        };
        for Arrival { reply, waiter, .. } in arrivals.drain(..) {
            if let Some(waiter) = waiter {
                waiter.resolve(Ok(reply));
            }
        }
        if let Some(unanswered) = going_away {
            let error = ClientError::stopping().at(&self.address);
            let waiters = lock(&self.pending).retire(&unanswered, &error);
            for waiter in waiters {
                waiter.resolve(Err(error.clone().not_sent()));
            }
        }
        ended.map(|()| has_queued)
    }

    /// Takes over the session, with its writes, from the connection that this one replaces.
    pub fn take_over(&self, earlier: &Requests<W>, now: Instant) {
        let mut old = lock(&earlier.pending);
        let mut new = lock(&self.pending);
        old.retirement
            .get_or_insert_with(|| ClientError::Refused(Error::NoLeader).at(&earlier.address));
        new.probe = old
            .probe
            .successor(old.has_written || old.served && old.session.len() == 0);
        new.session = old.take_session(now);
        new.send_writes(now);
    }

    /// Sends the queued writes that are due, and a ping if a call has waited long. Returns whether the server is silent; then
    /// later requests use another connection. `since` is when the call was queued, and
    /// `has_choice` says whether the client knows other servers.
    pub fn check_server(&self, since: Instant, has_choice: bool, now: Instant) -> bool {
        let pending = &mut *lock(&self.pending);
        pending.send_writes(now);
        pending.observe_upload(now);
        // Calls with short deadlines add up their waits.
        let earlier = [pending.silent_since, pending.session.attaching_since()];
        let since = earlier.into_iter().flatten().fold(since, Instant::min);
        if pending.failure.is_none() && now >= since + PROBE_INTERVAL {
            pending.probe.send(now, &mut pending.out);
        }
        let patience = if has_choice {
            PATIENCE
        } else {
            self.silence_max
        };
        let is_overdue = |patience| {
            pending
                .probe
                .is_overdue(pending.last_sign_of_life, patience, now)
        };
        let is_silent =
            is_overdue(patience) && is_overdue(patience.saturating_add(upload_allowance(pending)));
        if is_silent {
            self.retire_timed_out(pending);
        }
        is_silent
    }

    /// Whether a request is a write that another connection can complete.
    pub fn may_move(&self, request: &Unanswered) -> bool {
        matches!(request.queued, Queued::InSession(key) if lock(&self.pending).plain_id(key).is_none())
    }

    /// Queues a request; see [`Pending::push`].
    pub fn push(
        pending: &mut Pending<W>,
        call: &Call<'_>,
        now: Instant,
        deadline: Instant,
        waiter: W,
    ) -> Result<Unanswered, ClientError> {
        let queued = pending.push(call, now, deadline, waiter)?;
        Ok(Unanswered {
            queued,
            queued_at: now,
            deadline,
            write: call.is_write(),
            is_wait: call.claim_wait().is_some(),
        })
    }

    /// Replaces the content of `batch` by the queued requests. From now on they count as possibly
    /// sent. Returns whether there are any.
    pub fn take_batch(&self, batch: &mut Vec<u8>, now: Instant) -> bool {
        let mut pending = lock(&self.pending);
        pending.upload.record_written();
        if pending.out.is_empty() {
            return false;
        }
        if batch.capacity() > SPARE_BYTES_MAX {
            *batch = Vec::new();
        }
        batch.clear();
        pending.draw_nonce();
        std::mem::swap(&mut pending.out, batch);
        pending.upload.record_batch(batch.len());
        pending.batch += 1;
        // If all requests were answered in the meantime, the batch contains only cancellations,
        // which get no reply.
        if pending.in_flight() > 0 || pending.session.attaching_since().is_some() {
            pending.silent_since.get_or_insert(now);
        }
        true
    }

    /// Records that a request was not answered in time. If the server is to blame, later requests use
    /// another connection. Those in flight keep waiting, because their deadlines may be later.
    /// Returns whether the connection should be closed, because the server counts as gone.
    pub fn record_timeout(&self, request: &Unanswered, now: Instant) -> bool {
        let mut pending = lock(&self.pending);
        if !self.is_to_blame(&pending, request.queued_at, now) {
            return false;
        }
        self.retire_timed_out(&mut pending);
        self.is_gone(&mut pending, now) && !pending.has_awaited_tickets(now)
    }

    /// Whether a request that was queued at this time, and has timed out, is a reason to leave the connection.
    /// Otherwise only the pings and [`Requests::is_gone`] show that the server has failed.
    fn is_to_blame(&self, pending: &Pending<W>, queued_at: Instant, now: Instant) -> bool {
        let time_since = |time: Instant| now.saturating_duration_since(time);
        // On another connection, a long request, a session request and a login would have to begin again.
        if pending.last_upload >= Some(queued_at) && pending.has_awaited_tickets(now) {
            return false;
        }
        if let Some(since) = pending.session.attaching_since() {
            return time_since(since) >= self.silence_max;
        }
        let was_patient = time_since(queued_at) >= ANSWER_TIME_MAX;
        if pending.last_sign_of_life >= queued_at {
            return was_patient;
        }
        let login = pending.login.as_ref();
        // The first requests may have spent nearly all their time waiting for the connection.
        (was_patient || pending.served) && !login.is_some_and(ConnectionLogin::is_unanswered)
    }

    /// Cancels a request that has no reply because of `cause`, and returns its error.
    pub fn give_up(&self, request: &Unanswered, cause: ClientError) -> ClientError {
        let effect = lock(&self.pending).cancel(request.queued);
        let cause = match cause {
            ClientError::NotSent { cause } => *cause,
            cause => cause.at(&self.address),
        };
        match effect {
            Effect::None => cause.not_sent(),
            Effect::Unknown => cause.for_request(request.write, true),
            Effect::Applied => result_not_kept(),
        }
    }
}

/// Returns the further patience for the longest sent write, which a proxy may have acknowledged early.
fn upload_allowance<W>(pending: &Pending<W>) -> Duration {
    let lengths = pending.session.sent().map(|it| it.write.frame.len());
    PATIENCE_PER_BYTE * lengths.max().unwrap_or(0) as u32
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_protocol::api::{ClaimPrefixes, ClaimWaitRequest, LeaseGrantRequest, Request};

    impl Waiter for () {
        fn resolve(self, _result: Result<ReceivedReply, ClientError>) {}
    }

    /// Returns the requests of an idle connection whose last reply arrived in this term.
    fn idle(term: u64) -> Requests<()> {
        let options = ClientOptions::default();
        let receiver = Receiver::new(&options.buffers);
        let requests = Requests::new(
            &"server:1".into(),
            Weak::<quoin_transport::BlockingStream>::new(),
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
    fn the_silence_after_a_wait_for_a_claim_is_no_failure() {
        let prefixes = ClaimPrefixes::new(b"q/", b"m/");
        let wait = Request::ClaimWait(ClaimWaitRequest::new(prefixes, 60_000));
        for (call, fails) in [(Call::Ping, true), (Call::Request(&wait), false)] {
            let (requests, now) = (idle(1), Instant::now());
            let later = now + 2 * requests.silence_max;
            lock(&requests.pending).has_atomic_ops = true;
            let queued = lock(&requests.pending).push(&call, now, later, ());
            queued.expect("it is short");
            assert!(requests.take_batch(&mut Vec::new(), now));
            assert_eq!(requests.failure(false, later).is_some(), fails);
        }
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
        let deadline = now + ClientOptions::default().deadline;
        let send = |call: &Call<'_>| lock(&busy.pending).push(call, now, deadline, ());
        send(&Call::Ping).expect("it is short");
        let grant = Request::LeaseGrant(LeaseGrantRequest { ttl: 1, id: 0 });
        let write = send(&Call::Request(&grant)).expect("it is short");
        assert!(!busy.retire_for(&leader), "a write has no result");
        assert_eq!(lock(&busy.pending).cancel(write), Effect::None);
        assert!(busy.retire_for(&leader));
        send(&Call::Ping).expect_err("new requests use the other connection");
    }
}
