//! The requests that wait for the replica: their waiters, the batch of this turn's writes, and the
//! reads that wait for a barrier.

use super::batches::Batches;
use super::deferred_writes::DeferredWrites;
use super::waiter::{RequestInfo, Waiter};
use super::write_queue::{QueuedWrite, WritePath, WriteQueue};
use crate::front::config::{FrontConfig, SnapshotFormat};
use crate::front::connections::budget::Budgets;
use crate::front::connections::clients::{Client, Clients};
use crate::front::fair_queue::FairQueue;
use crate::front::ids::ConnectionId;
use crate::messages::{FrontId, Replies, Reply};
use crate::propose::waiters::{WaiterId, Waiters};
use quoin_etcd::Method;
use quoin_protocol::api::{self, Request};
use quoin_protocol::wire::{self, Kind};
use quoin_state::apply::{Envelope, SessionCommand, large_changes};
use quoin_state::auth::Change;
use quoin_state::command::{CommandKind, EncodedBatch};
use quoin_state::limits;
use std::collections::{BTreeMap, BTreeSet};

/// What a held read asks for.
#[derive(Debug, Clone, Copy)]
pub enum HeldKind {
    /// Keys, with a request of this kind in its body.
    Keys(Kind),
    /// A snapshot of the store.
    Snapshot(SnapshotFormat),
    /// The list of members.
    Members,
    /// The last compaction, whose space a defragmentation frees.
    Defragment,
    /// The newest users and roles, to judge a call of this method whose message is the body.
    Call(Method),
    /// The same, for this many bytes of native frames, which wait in the connection's input.
    Frames(usize),
}

/// A read that waits for its barrier.
#[derive(Debug)]
pub struct HeldRead {
    pub waiter: WaiterId,
    pub kind: HeldKind,
    pub body: Vec<u8>,
    /// Whether the response to a range is a stream.
    pub streamed: bool,
}

impl HeldRead {
    /// Describes a read whose response is not a stream.
    pub fn new(waiter: WaiterId, kind: HeldKind, body: Vec<u8>) -> HeldRead {
        HeldRead {
            waiter,
            kind,
            body,
            streamed: false,
        }
    }

    /// Returns the bytes of memory that the read uses while it waits.
    fn memory(&self) -> usize {
        self.body.len() + size_of::<HeldRead>()
    }
}

/// A barrier that the replica has been asked for, and the reads that wait for it.
struct Barrier {
    token: u64,
    reads: Vec<HeldRead>,
}

/// A read whose barrier has ended.
pub struct ReleasedRead {
    pub held: HeldRead,
    /// Whether the barrier has succeeded.
    pub is_confirmed: bool,
}

/// The requests for which a client no longer waits.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Cancellation {
    connection: ConnectionId,
    /// `None` stands for all requests of a connection that has closed.
    request: Option<u64>,
}

/// The requests that wait for the replica; see the module.
pub struct Pending {
    pub front: FrontId,
    waiters: Waiters<Waiter>,
    batches: Batches,
    pub queue: WriteQueue,
    pub deferred_writes: DeferredWrites,
    /// Reused to encode the envelope of each command.
    envelope_buffer: Vec<u8>,
    /// Whether reads need no barrier.
    local_reads: bool,
    next_barrier_reads: Vec<HeldRead>,
    barriers: Vec<Barrier>,
    released_reads: FairQueue<ReleasedRead>,
    /// Memory of the reads that wait for a barrier or have waited for one.
    held_bytes: usize,
    next_token: u64,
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
            batches: Batches::new(config),
            queue: WriteQueue::new(config.window.clone()),
            deferred_writes: DeferredWrites::default(),
            envelope_buffer: Vec::new(),
            local_reads: false,
            next_barrier_reads: Vec::new(),
            barriers: Vec::new(),
            released_reads: FairQueue::default(),
            held_bytes: 0,
            next_token: 1,
            received_bytes: 0,
            cancelled: BTreeSet::new(),
            withdrawn: Vec::new(),
            write_waits_ns: Vec::new(),
        }
    }

    /// Returns the number of unanswered requests.
    pub fn len(&self) -> usize {
        self.waiters.len()
    }

    pub fn has_work(&self) -> bool {
        !self.batches.is_empty()
            || !self.next_barrier_reads.is_empty()
            || !self.released_reads.is_empty()
            || !self.cancelled.is_empty()
            || !self.withdrawn.is_empty()
    }

    // ---- waiters

    /// Returns whether a waiter has not been answered yet.
    pub fn is_waiting(&self, id: WaiterId) -> bool {
        self.waiters.get(id).is_some()
    }

    /// Returns the clients' numbers of the unanswered requests, by connection.
    pub fn requests(&self) -> BTreeMap<ConnectionId, Vec<u64>> {
        let mut requests: BTreeMap<_, Vec<u64>> = BTreeMap::new();
        for (_, waiter) in self.waiters.iter() {
            let of_connection = requests.entry(waiter.connection).or_default();
            of_connection.push(waiter.request);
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
        waiter.follows_deferred = self.deferred_writes.holds_back(client);
        let bytes = waiter.bytes;
        let response_bytes = waiter.response_bytes;
        // If the client uses the id of an answered request again, an earlier cancellation was meant
        // for that one, and came too late.
        self.cancelled.remove(&Cancellation {
            connection: client.id,
            request: Some(waiter.request),
        });
        let connection = &mut *client.connection;
        if limits::REQUESTS.budget(self.waiters.len(), connection.in_flight.len()) == 0 {
            return Err(api::Error::TooManyRequests);
        }
        let budgets = &mut client.shared.budgets;
        let id = self.insert(
            budgets,
            waiter,
            connection.in_flight.request_bytes(),
            deadline_ns,
        )?;
        connection.in_flight.add(bytes, response_bytes);
        Ok(id)
    }

    /// Like [`Pending::add`], for a write to the store, which may have to wait in the queue.
    #[inline]
    pub fn add_write(
        &mut self,
        client: &mut Client<'_>,
        waiter: Waiter,
        deadline_ns: u64,
    ) -> Result<WaiterId, api::Error> {
        let id = self.add(client, waiter, deadline_ns)?;
        let waiter = self.waiters.get_mut(id).expect("it was just added");
        if !waiter.is_deferred() {
            waiter.write_path = Some(self.queue.admit(client, waiter.bytes));
        }
        Ok(id)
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
        let kept = self.batches.bytes() + self.deferred_writes.bytes() + self.held_bytes;
        let used = budgets.used().request_bytes.max(kept);
        if bytes > limits::REQUEST_BYTES.budget(used, held) {
            return Err(api::Error::TooManyRequests);
        }
        waiter.batch = self.batches.sequence();
        let Ok(id) = self.waiters.insert(deadline_ns, waiter) else {
            return Err(api::Error::TooManyRequests);
        };
        budgets.charge_request(bytes, response_bytes);
        Ok(id)
    }

    /// Removes a waiter, unless it has already been answered with a timeout.
    #[inline]
    pub fn take(&mut self, id: WaiterId, budgets: &mut Budgets) -> Option<Waiter> {
        let waiter = self.waiters.take(id)?;
        waiter.release(budgets, &mut self.queue);
        Some(waiter)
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
            waiter.release(budgets, &mut self.queue);
            // If the alarm was proposed instead of the write, it is still needed.
            if !waiter.no_space {
                withdrawn.push(id);
            }
            due.push(waiter);
        });
        for waiter in &due {
            self.release_writes_of(waiter.connection);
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

    /// Returns the cancelled reads that wait for a barrier or have waited for one, and the deferred writes. The replica
    /// decides about the other cancelled requests; see [`Pending::take_withdrawn`].
    pub fn take_cancelled_reads(&mut self) -> Vec<WaiterId> {
        if self.cancelled.is_empty() {
            return Vec::new();
        }
        let mut cancelled = self.take_cancelled_waiters();
        let mut reads = Vec::new();
        for held in self.held_reads() {
            if cancelled.remove(&held.waiter) {
                reads.push(held.waiter);
            }
        }
        for id in cancelled {
            let waiter = self.waiters.get(id).expect("it was just found");
            if waiter.deferred_for.is_some() {
                reads.push(id);
                continue;
            }
            self.release_writes_of(waiter.connection);
            self.withdrawn.push(id);
        }
        reads
    }

    /// Returns the waiters that the cancellations since the last call affect.
    fn take_cancelled_waiters(&mut self) -> BTreeSet<WaiterId> {
        let cancelled = std::mem::take(&mut self.cancelled);
        let waiters = self.waiters.iter().filter(|(_, waiter)| {
            let is_cancelled = |request| {
                cancelled.contains(&Cancellation {
                    connection: waiter.connection,
                    request,
                })
            };
            let is_still_needed = waiter.outlives_call || waiter.no_space;
            !is_still_needed && (is_cancelled(Some(waiter.request)) || is_cancelled(None))
        });
        waiters.map(|(id, _)| id).collect()
    }

    /// Returns the reads that wait for a barrier or have waited for one.
    fn held_reads(&self) -> impl Iterator<Item = &HeldRead> {
        let waiting = self.barriers.iter().flat_map(|barrier| &barrier.reads);
        let released = self.released_reads.iter().map(|read| &read.held);
        self.next_barrier_reads
            .iter()
            .chain(waiting)
            .chain(released)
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

    /// Adds a write to the batch or to the queue. `body` is the request in the form that the log
    /// stores, if the caller has it.
    pub fn propose(
        &mut self,
        waiter: WaiterId,
        envelope: &Envelope<'_>,
        request: &Request<'_>,
        body: Option<&[u8]>,
    ) {
        let kind = CommandKind::from_wire(wire::request_kind(request)).expect("a write");
        self.propose_as(waiter, envelope, kind, request, body);
    }

    /// Like [`Pending::propose`], for a request that has several kinds of commands.
    pub fn propose_as(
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
        if self.must_queue(waiter) {
            let mut copy = Vec::new();
            match body {
                Some(body) => copy.extend_from_slice(body),
                None => wire::write_body(request, &mut copy),
            }
            self.submit(QueuedWrite {
                waiter,
                envelope: encoded.clone(),
                kind,
                body: copy,
                may_change_much,
            });
        } else {
            self.batches.push(may_change_much, |batch| {
                batch.push_request_as(waiter.0, &encoded, kind, request, body)
            });
        }
        self.envelope_buffer = encoded;
    }

    /// Proposes a change of users or roles, with its encoded envelope.
    pub fn propose_change(&mut self, waiter: WaiterId, envelope: &[u8], change: &Change) {
        self.submit(QueuedWrite {
            waiter,
            envelope: envelope.to_vec(),
            kind: CommandKind::Auth,
            body: change.encode(),
            may_change_much: false,
        });
    }

    /// Proposes a command that concerns a session.
    pub fn propose_session(
        &mut self,
        waiter: WaiterId,
        envelope: &Envelope<'_>,
        command: &SessionCommand,
    ) {
        let mut encoded = Vec::new();
        envelope.encode(&mut encoded);
        self.submit(QueuedWrite {
            waiter,
            envelope: encoded,
            kind: CommandKind::Session,
            body: command.encode(),
            may_change_much: false,
        });
    }

    /// Returns whether the command of a waiter is held back, or would overtake one of the same connection.
    #[inline]
    fn must_queue(&self, id: WaiterId) -> bool {
        self.waiters
            .get(id)
            .is_some_and(|waiter| match waiter.write_path {
                _ if waiter.is_deferred() => true,
                Some(path) => path == WritePath::Queued,
                None => self.queue.has_writes_of(waiter.connection),
            })
    }

    /// Adds a command to the queue if it has to wait, and otherwise to the batch.
    fn submit(&mut self, write: QueuedWrite) {
        if let Some(waiter) = self.waiters.get_mut(write.waiter)
            && waiter.is_deferred()
        {
            waiter.deferred_for.get_or_insert(0);
            return self.deferred_writes.push(waiter.connection, write);
        }
        match self.waiters.get(write.waiter) {
            Some(waiter) if self.must_queue(write.waiter) => {
                self.queue.push(waiter.connection, waiter.since_ns, write)
            }
            _ => self.add_to_batch(&write),
        }
    }

    fn add_to_batch(&mut self, write: &QueuedWrite) {
        self.batches.push(write.may_change_much, |batch| {
            batch.push_with_envelope(write.waiter.0, &write.envelope, write.kind, &write.body)
        });
        if let Some(waiter) = self.waiters.get_mut(write.waiter) {
            waiter.batch = self.batches.sequence();
        }
    }

    /// Moves the writes that are due from the queue to the batch.
    pub fn release_writes(&mut self, clients: &mut Clients) {
        let now_ns = clients.shared.now_ns;
        for write in self.deferred_writes.release(&mut self.waiters, clients) {
            let waiter = self
                .waiters
                .get(write.waiter)
                .expect("the others are dropped");
            // Earlier commands of its connection may be in the queue.
            self.queue.push(waiter.connection, waiter.since_ns, write);
        }
        while let Some(write) = self.queue.pop(now_ns) {
            self.add_to_batch(&write);
        }
    }

    /// Moves all queued writes of a connection to the batch. A withdrawal needs this, because it must not reach the
    /// replica before its write.
    pub fn release_writes_of(&mut self, connection: ConnectionId) {
        for write in self.queue.remove(connection) {
            self.add_to_batch(&write);
        }
    }

    /// Returns the next batch of writes to propose; `None` if there are no more.
    pub fn take_batch(&mut self) -> Option<EncodedBatch> {
        self.batches.take()
    }

    /// Accounts for the replies of a message, and returns them.
    pub fn receive(&mut self, replies: &mut Replies, now_ns: u64) -> Vec<Reply> {
        self.received_bytes += replies.response_bytes;
        self.queue.observe(replies, now_ns);
        self.write_waits_ns
            .extend(self.wait_ns(&replies.list, now_ns));
        std::mem::take(&mut replies.list)
    }

    /// Returns how long the first of the answered writes has waited, if its client still waits.
    pub fn wait_ns(&self, replies: &[Reply], now_ns: u64) -> Option<u64> {
        let waiter = self.waiters.get(replies.first()?.waiter)?;
        Some(now_ns.saturating_sub(waiter.since_ns))
    }

    /// Returns the bytes of received replies that have not been reported to the replica; `None`
    /// while there are only a few.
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

    // ---- reads that need a barrier

    /// Returns whether reads need no barrier.
    pub fn has_local_reads(&self) -> bool {
        self.local_reads
    }

    pub fn set_local_reads(&mut self, local_reads: bool) {
        self.local_reads = local_reads;
    }

    /// Lets a client's call wait for the next barrier, with a copy of `body`.
    pub fn hold(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        kind: HeldKind,
        body: &[u8],
        deadline_ns: u64,
    ) -> Result<WaiterId, api::Error> {
        let waiter = self.add(client, Waiter::new(client, info), deadline_ns)?;
        self.hold_read(HeldRead::new(waiter, kind, body.to_vec()));
        Ok(waiter)
    }

    /// Lets a read wait for the next barrier.
    pub fn hold_read(&mut self, held: HeldRead) {
        self.held_bytes += held.memory();
        self.next_barrier_reads.push(held);
    }

    /// Returns the token of a new barrier for the reads that were held since the last call; `None`
    /// if there are none.
    pub fn take_barrier(&mut self) -> Option<u64> {
        if self.next_barrier_reads.is_empty() {
            return None;
        }
        let token = self.next_token;
        self.next_token += 1;
        let reads = std::mem::take(&mut self.next_barrier_reads);
        self.barriers.push(Barrier { token, reads });
        Some(token)
    }

    /// Records that the barrier with this token has ended, and whether it has succeeded.
    pub fn release_reads(&mut self, token: u64, is_confirmed: bool) {
        let Some(at) = self.barriers.iter().position(|it| it.token == token) else {
            return;
        };
        let barrier = self.barriers.swap_remove(at);
        for held in barrier.reads {
            match self.waiters.get(held.waiter) {
                Some(waiter) => self
                    .released_reads
                    .push(waiter.connection, ReleasedRead { held, is_confirmed }),
                None => self.held_bytes -= held.memory(),
            }
        }
    }

    /// Returns the next read whose barrier has ended. Connections take turns.
    pub fn next_released_read(&mut self) -> Option<ReleasedRead> {
        let read = self.released_reads.pop()?;
        self.held_bytes -= read.held.memory();
        Some(read)
    }
}
