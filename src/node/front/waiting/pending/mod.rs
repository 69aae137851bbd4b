//! The requests that a front has accepted and not answered: their waiters, and the batches of new writes.

mod runs;

use super::batches::Batches;
use super::parking::{Parking, Ready};
use super::waiter::{RequestInfo, Stage, Waiter};
use crate::config::FrontConfig;
use crate::connections::budget::Budgets;
use crate::connections::clients::{Client, Clients};
use crate::requests::ids::ConnectionId;
use crate::requests::parked::{Command, Parked, Reason, Work};
use quoin_node_base::messages::{FrontId, Replies, Reply};
use quoin_node_base::waiters::{WaiterId, Waiters};
use quoin_protocol::api::{self, Request};
use quoin_protocol::wire;
use quoin_state::apply::{Envelope, ReturnedCommand, SessionCommand, large_changes};
use quoin_state::auth::Change;
use quoin_state::command::{CommandKind, EncodedBatch};
use quoin_state::limits;
use std::collections::{BTreeMap, BTreeSet};

/// The requests for which a client no longer waits.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Cancellation {
    connection: ConnectionId,
    /// `None` stands for all requests of a connection that has closed.
    request: Option<u64>,
}

pub struct Pending {
    pub front: FrontId,
    waiters: Waiters<Waiter>,
    /// The number of unanswered requests. It can exceed the number of waiters, because one waiter stands for a whole
    /// run.
    requests: usize,
    batches: Batches,
    parking: Parking,
    /// Reused to encode the envelope of each command.
    envelope_buffer: Vec<u8>,
    /// Whether reads need no barrier: this member leads and has no other members, so its root is always current.
    local_reads: bool,
    /// Bytes of write replies received from the replica and not yet reported to it.
    received_bytes: usize,
    /// The requests that clients have cancelled since the last turn.
    cancelled: BTreeSet<Cancellation>,
    /// The waiters of requests that were cancelled or have expired. The replica refuses their
    /// writes if it has not proposed them yet.
    withdrawn: Vec<WaiterId>,
    /// How long writes have waited for the replica: one value for each message of replies, measured
    /// for the first write in it.
    write_waits_ns: Vec<u64>,
}

impl Pending {
    pub fn new(config: &FrontConfig, now_ns: u64) -> Pending {
        Pending {
            front: config.front,
            waiters: Waiters::new(limits::REQUESTS.total + limits::LOCK_CALLS.total, now_ns),
            requests: 0,
            batches: Batches::new(config),
            parking: Parking::new(config),
            envelope_buffer: Vec::new(),
            local_reads: false,
            received_bytes: 0,
            cancelled: BTreeSet::new(),
            withdrawn: Vec::new(),
            write_waits_ns: Vec::new(),
        }
    }

    /// Returns the number of unanswered requests.
    pub fn len(&self) -> usize {
        self.requests
    }

    pub fn has_work(&self) -> bool {
        self.batches.has_ready() || !self.cancelled.is_empty() || !self.withdrawn.is_empty()
    }

    // ---- waiters

    /// Returns whether a waiter has not been answered yet.
    pub fn is_waiting(&self, id: WaiterId) -> bool {
        self.waiters.get(id).is_some()
    }

    /// Returns a waiter that has not been answered yet.
    pub fn waiter(&self, id: WaiterId) -> Option<&Waiter> {
        self.waiters.get(id)
    }

    /// Returns the clients' numbers of the unanswered requests, by connection.
    pub fn requests(&self) -> BTreeMap<ConnectionId, Vec<u64>> {
        let mut requests: BTreeMap<_, Vec<u64>> = BTreeMap::new();
        for (_, waiter) in self.waiters.iter() {
            let of_connection = requests.entry(waiter.connection).or_default();
            of_connection.extend(waiter.numbers());
        }
        requests
    }

    /// Registers a waiter for the response to a client's request, until `deadline_ns` at most.
    pub fn add(
        &mut self,
        client: &mut Client<'_>,
        mut waiter: Waiter,
        deadline_ns: u64,
    ) -> Result<WaiterId, api::Error> {
        if matches!(waiter.stage, Stage::Accepted) && self.parking.lacks_memory_before(client) {
            waiter.stage = Stage::MustPark(Reason::Memory(0));
        }
        let bytes = waiter.bytes;
        let response_bytes = waiter.response_bytes;
        // If the client uses the id of an answered request again, an earlier cancellation was meant for that one, and
        // came too late. It is dropped, or it would cancel the new request.
        if !self.cancelled.is_empty() {
            for number in waiter.numbers() {
                self.cancelled.remove(&Cancellation {
                    connection: client.id,
                    request: Some(number),
                });
            }
        }
        let count = waiter.count();
        let connection = &mut *client.connection;
        // This refusal is only a last resort: the write window makes clients wait long before the front has this many
        // requests.
        if self.requests >= limits::REQUESTS.total
            && connection.in_flight.len() >= limits::REQUESTS.reserved
        {
            return Err(api::Error::TooManyRequests);
        }
        let budgets = &mut client.shared.budgets;
        let id = self.insert(
            budgets,
            waiter,
            connection.in_flight.request_bytes(),
            deadline_ns,
        )?;
        connection.in_flight.add(count, bytes, response_bytes);
        Ok(id)
    }

    /// Like [`Pending::add`], for a write to the store. Decides whether its command will be parked.
    #[inline]
    pub fn add_write(
        &mut self,
        client: &mut Client<'_>,
        mut waiter: Waiter,
        deadline_ns: u64,
    ) -> Result<WaiterId, api::Error> {
        let lacks_memory =
            waiter.response_bytes > 0 && waiter.response_bytes > client.reservable_bytes();
        if lacks_memory || self.parking.lacks_memory_before(client) {
            waiter.stage =
                Stage::MustPark(Reason::Memory(std::mem::take(&mut waiter.response_bytes)));
        } else if let Err(reason) = self.parking.pass_throttle(client, waiter.bytes) {
            waiter.stage = Stage::MustPark(reason);
        } else if client.connection.account.was_light() {
            // A client that pipelines is not light here, because the throttle has just marked it as heavy. A light one
            // waits for this write before it sends the next, so holding the batch would only delay it.
            self.batches.mark_urgent();
        }
        self.add(client, waiter, deadline_ns)
    }

    /// Registers a waiter, unless there is no memory for its request. `held` are the bytes that its
    /// client already holds. Requests that have not yet reached the replica count even after their
    /// clients have stopped waiting, because the replica may be stalled for longer than clients
    /// wait.
    pub fn insert(
        &mut self,
        budgets: &mut Budgets,
        mut waiter: Waiter,
        held: usize,
        deadline_ns: u64,
    ) -> Result<WaiterId, api::Error> {
        let bytes = waiter.bytes;
        let response_bytes = waiter.response_bytes;
        let kept = self.batches.bytes() + self.parking.bytes();
        let used = budgets.used().request_bytes.max(kept);
        if bytes > limits::REQUEST_BYTES.budget(used, held) {
            return Err(api::Error::TooManyRequests);
        }
        waiter.batch = self.batches.sequence();
        let count = waiter.count();
        let Ok(id) = self.waiters.insert(deadline_ns, waiter) else {
            return Err(api::Error::TooManyRequests);
        };
        self.requests += count;
        budgets.charge_request(bytes, response_bytes);
        Ok(id)
    }

    /// Removes a waiter, unless it has already been answered with a timeout.
    #[inline]
    pub fn take(&mut self, id: WaiterId, budgets: &mut Budgets) -> Option<Waiter> {
        let waiter = self.waiters.take(id)?;
        budgets.end_claim(id);
        self.release(&waiter, budgets);
        Some(waiter)
    }

    #[inline]
    fn release(&mut self, waiter: &Waiter, budgets: &mut Budgets) {
        self.requests -= waiter.count();
        budgets.release_request(waiter.bytes, waiter.response_bytes);
        if let Stage::Proposed = waiter.stage {
            self.parking.throttle.end_write();
        }
    }

    /// Removes the waiter of a client's request, and returns the client unless it has left.
    #[inline]
    pub fn complete<'c>(
        &mut self,
        clients: &'c mut Clients,
        id: WaiterId,
    ) -> Option<(Waiter, Client<'c>)> {
        let waiter = self.take(id, &mut clients.shared.budgets)?;
        let client = waiter.finish(clients)?;
        Some((waiter, client))
    }

    /// Removes and returns the waiters whose deadline has passed.
    pub fn take_expired(&mut self, budgets: &mut Budgets, now_ns: u64) -> Vec<Waiter> {
        let mut due = Vec::new();
        let withdrawn = &mut self.withdrawn;
        self.waiters.expire(now_ns, |id, waiter| {
            budgets.end_claim(id);
            // The command of a `no_space` waiter is the alarm, which was proposed instead of the write. The cluster
            // needs that alarm although the client has stopped waiting, so it is not withdrawn.
            if !waiter.no_space {
                withdrawn.push(id);
            }
            due.push(waiter);
        });
        for waiter in &due {
            self.release(waiter, budgets);
        }
        due
    }

    // ---- cancelled requests

    /// Records that a client no longer waits for a request, or for any if `request` is `None`. One
    /// pass over all waiters finds the cancelled requests of a turn, so they need no index.
    pub fn cancel(&mut self, connection: ConnectionId, request: Option<u64>) {
        self.cancelled.insert(Cancellation {
            connection,
            request,
        });
    }

    /// Removes the parked requests that were cancelled since the last call. The replica decides about the other
    /// cancelled requests; see [`Pending::take_withdrawn`].
    pub fn take_cancelled(&mut self, budgets: &mut Budgets) -> Vec<Waiter> {
        if self.cancelled.is_empty() {
            return Vec::new();
        }
        let cancelled = std::mem::take(&mut self.cancelled);
        let is_cancelled = |connection, number| {
            [Some(number), None].into_iter().any(|request| {
                cancelled.contains(&Cancellation {
                    connection,
                    request,
                })
            })
        };
        let mut parked = Vec::new();
        let withdrawn_before = self.withdrawn.len();
        for (id, waiter) in self.waiters.iter() {
            let is_still_needed = waiter.outlives_call || waiter.no_space;
            if !is_still_needed
                && waiter
                    .numbers()
                    .any(|number| is_cancelled(waiter.connection, number))
            {
                match waiter.stage {
                    Stage::ParkedRead(_) | Stage::ParkedCommand(_) => {
                        parked.push((id, waiter.connection))
                    }
                    Stage::Accepted | Stage::MustPark(_) | Stage::Proposed => {
                        self.withdrawn.push(id)
                    }
                }
            }
        }
        for id in &self.withdrawn[withdrawn_before..] {
            self.waiters
                .get_mut(*id)
                .expect("it was found")
                .is_withdrawn = true;
        }
        let take = |(id, connection)| {
            self.take_part(id, |number| is_cancelled(connection, number), budgets)
        };
        parked.into_iter().filter_map(take).collect()
    }

    /// Returns the waiters of writes that the replica should refuse if it has not proposed them
    /// yet.
    pub fn take_withdrawn(&mut self) -> Option<Vec<WaiterId>> {
        if self.withdrawn.is_empty() {
            return None;
        }
        Some(std::mem::take(&mut self.withdrawn))
    }

    // ---- writes

    /// Adds a write to the batch, or parks it. `body` is the request in the form that the log
    /// stores, if the caller has it.
    pub fn queue_write(
        &mut self,
        waiter: WaiterId,
        envelope: &Envelope<'_>,
        request: &Request<'_>,
        body: Option<&[u8]>,
    ) {
        let kind = CommandKind::from_wire(wire::request_kind(request)).expect("a write");
        self.queue_write_as(waiter, envelope, kind, request, body);
    }

    /// Like [`Pending::queue_write`], for a request that has several kinds of commands.
    pub fn queue_write_as(
        &mut self,
        waiter: WaiterId,
        envelope: &Envelope<'_>,
        kind: CommandKind,
        request: &Request<'_>,
        body: Option<&[u8]>,
    ) {
        let mut encoded = std::mem::take(&mut self.envelope_buffer);
        encoded.clear();
        envelope.encode(&mut encoded);
        let may_change_much = !large_changes(request).is_empty();
        if self.reason_to_park(waiter).is_some() {
            let mut copy = Vec::new();
            match body {
                Some(body) => copy.extend_from_slice(body),
                None => wire::write_body(request, &mut copy),
            }
            let command = Command {
                envelope: encoded.clone(),
                kind,
                may_change_much,
            };
            self.submit(waiter, command, copy);
        } else {
            self.batches.push(may_change_much, |batch| {
                batch.push_request_as(waiter.0, &encoded, kind, request, body)
            });
            self.mark_proposed(waiter);
        }
        self.envelope_buffer = encoded;
    }

    /// Proposes a change of users or roles, with its encoded envelope.
    pub fn propose_change(&mut self, waiter: WaiterId, envelope: &[u8], change: &Change) {
        let command = Command {
            envelope: envelope.to_vec(),
            kind: CommandKind::Auth,
            may_change_much: false,
        };
        self.submit(waiter, command, change.encode());
    }

    /// Proposes a command that concerns a session.
    pub fn queue_session_command(
        &mut self,
        waiter: WaiterId,
        envelope: &Envelope<'_>,
        command: &SessionCommand,
    ) {
        let mut encoded = Vec::new();
        envelope.encode(&mut encoded);
        let body = command.encode();
        let command = Command {
            envelope: encoded,
            kind: CommandKind::Session,
            may_change_much: false,
        };
        self.submit(waiter, command, body);
    }

    /// Proposes a command that the state machine has returned, with another envelope.
    pub fn propose_again(
        &mut self,
        waiter: WaiterId,
        envelope: Vec<u8>,
        returned: &ReturnedCommand,
        may_change_much: bool,
    ) {
        self.parking.throttle.end_write();
        let command = Command {
            envelope,
            kind: returned.kind,
            may_change_much,
        };
        self.add_to_batch(waiter, &command, &returned.body);
    }

    /// Returns why the command of a waiter cannot enter the batch yet.
    #[inline]
    fn reason_to_park(&self, id: WaiterId) -> Option<Reason> {
        let waiter = self.waiters.get(id)?;
        match waiter.stage {
            Stage::MustPark(reason) => Some(reason),
            _ => self
                .parking
                .is_at_throttle(waiter.connection)
                .then_some(Reason::Throttle),
        }
    }

    /// Parks a command, or adds it to the batch.
    fn submit(&mut self, id: WaiterId, command: Command, body: Vec<u8>) {
        match self.reason_to_park(id).zip(self.waiters.get(id)) {
            Some((reason, waiter)) => {
                self.park(id, reason, Work::Command(command), body, waiter.since_ns)
            }
            None => self.add_to_batch(id, &command, &body),
        }
    }

    fn add_to_batch(&mut self, id: WaiterId, command: &Command, body: &[u8]) {
        self.batches.push(command.may_change_much, |batch| {
            batch.push_with_envelope(id.0, &command.envelope, command.kind, body)
        });
        self.mark_proposed(id);
    }

    #[inline]
    fn mark_proposed(&mut self, id: WaiterId) {
        if let Some(waiter) = self.waiters.get_mut(id) {
            waiter.stage = Stage::Proposed;
            waiter.batch = self.batches.sequence();
            self.parking.throttle.begin_write();
        }
    }

    /// Decides whether the open batch waits for further writes; see [`Batches::review`]. That pays off only in a
    /// cluster, where each batch wakes every other member.
    pub fn review_open_batch(&mut self, has_other_members: bool, now_ns: u64) {
        let unanswered = self.parking.throttle.proposed();
        self.batches.review(has_other_members, unanswered, now_ns);
    }

    /// Returns until when the open batch waits for further writes, if it does.
    pub fn batch_held_until_ns(&self) -> Option<u64> {
        self.batches.held_until_ns()
    }

    /// Returns the next batch of writes to propose; `None` if there are no more.
    pub fn take_batch(&mut self) -> Option<EncodedBatch> {
        // The replica ignores the withdrawal of a write that it has not received, so the batch has to go first.
        if !self.withdrawn.is_empty() {
            self.batches.release();
        }
        self.batches.take()
    }

    /// Accounts for the replies of a message, and returns them.
    pub fn receive(&mut self, replies: &mut Replies, now_ns: u64) -> Vec<Reply> {
        self.received_bytes += replies.response_bytes;
        self.parking.throttle.observe(replies, now_ns);
        self.write_waits_ns
            .extend(self.wait_ns(&replies.list, now_ns));
        std::mem::take(&mut replies.list)
    }

    /// Returns how long the first of the answered writes has waited, if its client still waits.
    pub fn wait_ns(&self, replies: &[Reply], now_ns: u64) -> Option<u64> {
        let waiter = self.waiters.get(replies.first()?.waiter)?;
        Some(now_ns.saturating_sub(waiter.since_ns))
    }

    /// Returns the bytes of received replies that have not been reported to the replica, which counts them against its
    /// budget for responses until then. Returns `None` while there are only a few, to save messages.
    pub fn take_received_bytes(&mut self) -> Option<usize> {
        if self.received_bytes < limits::RESPONSE_BYTES_REPORTED {
            return None;
        }
        Some(std::mem::take(&mut self.received_bytes))
    }

    /// Returns the waits that were measured since the last call.
    pub fn take_write_waits_ns(&mut self) -> impl Iterator<Item = u64> {
        self.write_waits_ns.drain(..)
    }

    // ---- parked requests

    /// Returns whether reads need no barrier.
    pub fn has_local_reads(&self) -> bool {
        self.local_reads
    }

    pub fn set_local_reads(&mut self, local_reads: bool) {
        self.local_reads = local_reads;
    }

    /// Lets a client's call wait for the next barrier.
    pub fn await_barrier(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        work: Work,
        body: Vec<u8>,
        deadline_ns: u64,
    ) -> Result<WaiterId, api::Error> {
        let id = self.add(client, Waiter::new(client, info), deadline_ns)?;
        self.park(id, Reason::Barrier, work, body, client.shared.now_ns());
        Ok(id)
    }

    /// Parks the request of a waiter.
    #[inline]
    pub fn park(&mut self, id: WaiterId, reason: Reason, work: Work, body: Vec<u8>, since_ns: u64) {
        let waiter = self.waiters.get_mut(id).expect("it is unanswered");
        waiter.stage = match work {
            Work::Command(_) => Stage::ParkedCommand(reason),
            _ => Stage::ParkedRead(reason),
        };
        self.parking.park(Parked {
            waiter: id,
            connection: waiter.connection,
            reason,
            since_ns,
            work,
            body,
        });
    }

    /// Ends the waits that can end, and adds the commands among them to the batch.
    pub fn end_waits(&mut self, clients: &mut Clients) {
        self.parking.end_waits(&mut self.waiters, clients);
        while let Some(parked) = self.parking.next_command(clients.shared.now_ns()) {
            let Work::Command(command) = &parked.work else {
                unreachable!("only commands wait at the throttle");
            };
            if self.is_waiting(parked.waiter) {
                self.add_to_batch(parked.waiter, command, &parked.body);
            }
        }
    }

    /// Returns the parked requests, for questions about them.
    #[inline]
    pub fn parking(&self) -> &Parking {
        &self.parking
    }

    /// See [`Parking::begin_barrier`].
    pub fn begin_barrier(&mut self) -> Option<u64> {
        self.parking.begin_barrier()
    }

    /// See [`Parking::end_barrier`].
    pub fn end_barrier(&mut self, token: u64, is_confirmed: bool, clients: &mut Clients) {
        self.parking.end_barrier(token, is_confirmed, clients);
    }

    /// Opens or closes the throttle for watches.
    pub fn review_throttle(&mut self, is_far_behind: bool, now_ns: u64) {
        self.parking.throttle.review(is_far_behind, now_ns);
    }

    /// See [`Parking::next_ready_light`].
    pub fn next_ready_light(&mut self) -> Option<Ready> {
        self.parking.next_ready_light()
    }

    /// See [`Parking::next_ready_pipelined`].
    pub fn next_ready_pipelined(&mut self) -> Option<Ready> {
        self.parking.next_ready_pipelined()
    }

    /// Returns whether heavy writers wait for watches that fall behind.
    pub fn yields_to_watches(&self) -> bool {
        self.parking.throttle.watches_slow_writers
    }

    /// Returns whether a light client of any front has written recently.
    pub fn has_light_writer(&self, now_ns: u64) -> bool {
        self.parking.throttle.has_light_writer(now_ns)
    }

    /// See [`Parking::drop_abandoned`].
    pub fn drop_abandoned(&mut self) {
        self.parking.drop_abandoned(&self.waiters);
    }

    /// Returns the reads that wait for memory. That wait has no time limit, so a front that stops has to refuse them,
    /// or they could keep it from draining.
    pub fn reads_without_memory(&self) -> Vec<WaiterId> {
        let waiters = self.waiters.iter();
        waiters
            .filter_map(|(id, waiter)| {
                matches!(waiter.stage, Stage::ParkedRead(Reason::Memory(_))).then_some(id)
            })
            .collect()
    }
}
