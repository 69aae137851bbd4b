//! Reads that wait until their pages are in memory, or until there is memory for their responses.
//!
//! The size of a response is known only when it is read. A read whose response does not fit is tried
//! again when its client may receive twice as much. If the memory runs out while a long response is being built,
//! the read is *evicted*: it drops what it has, so that the others can finish, and waits likewise.
//!
//! A read that has waited sees a newer root, which contains every write that the read had to see.

use super::access::identity::Caller;
use super::connections::clients::{Client, Clients, Shared};
use super::fair_queue::FairQueue;
use super::ids::ConnectionId;
use super::requests::pending::Pending;
use super::requests::waiter::{NO_DEADLINE, RequestInfo, Waiter, encode_body};
use super::response_streams::task::RepeatableRead;
use super::response_streams::{EvictedRead, ResponseStreams, has_much_unread};
use super::turn::TurnContext;
use crate::loading::{Loading, PageWait, probes};
use crate::propose::waiters::WaiterId;
use quoin_etcd::Method;
use quoin_protocol::api::{self, Request};
use quoin_protocol::wire::Kind;
use quoin_state::audit::Call;
use quoin_state::limits;
use std::collections::VecDeque;
use std::rc::Rc;

const MS: u64 = 1_000_000;

/// A read that waits for memory is tried again when its client may receive this many times as much.
const BUDGET_GROWTH: usize = 2;

/// The call of a read.
#[derive(Debug)]
pub struct ReadCall {
    /// The client's number for the request.
    pub number: u64,
    /// Whether the response is a stream of messages.
    pub streamed: bool,
    since_ns: u64,
    /// How long the client waits, in milliseconds; 0 if the server's limit applies.
    timeout_ms: u16,
    wait: PageWait,
    caller: Option<Rc<Caller>>,
    /// Whether its permissions were checked by the root that it is about to read.
    is_checked: bool,
    /// See [`RepeatableRead::expected_bytes`].
    expected_bytes: usize,
}

impl ReadCall {
    /// Describes a read that has just arrived.
    pub fn new(info: &RequestInfo<'_>, streamed: bool, now_ns: u64) -> ReadCall {
        ReadCall {
            number: info.number,
            streamed,
            since_ns: now_ns,
            timeout_ms: info.timeout_ms,
            caller: info.caller.cloned(),
            is_checked: true,
            expected_bytes: 0,
            wait: PageWait::default(),
        }
    }

    /// Describes a read that has waited for a barrier.
    pub fn after_barrier(waiter: &Waiter, streamed: bool) -> ReadCall {
        ReadCall {
            number: waiter.request,
            streamed,
            since_ns: waiter.since_ns,
            timeout_ms: waiter.timeout_ms,
            caller: waiter.caller.clone(),
            is_checked: false,
            expected_bytes: 0,
            wait: PageWait::default(),
        }
    }

    /// Describes a read that has to start over.
    fn after_eviction(evicted: &EvictedRead) -> ReadCall {
        let request = &evicted.request;
        ReadCall {
            number: evicted.number,
            streamed: request.streamed,
            since_ns: request.since_ns,
            timeout_ms: request.timeout_ms,
            caller: request.caller.clone(),
            is_checked: false,
            expected_bytes: request.expected_bytes.max(BUDGET_GROWTH * evicted.bytes),
            wait: PageWait::default(),
        }
    }

    pub fn into_repeatable(self, request: &Request<'_>, budget: usize) -> Option<RepeatableRead> {
        let mut body = Vec::new();
        Some(RepeatableRead {
            kind: encode_body(request, &mut body).ok()?,
            body,
            budget,
            streamed: self.streamed,
            since_ns: self.since_ns,
            timeout_ms: self.timeout_ms,
            caller: self.caller,
            expected_bytes: self.expected_bytes,
        })
    }

    fn waiter(&self, client: &Client<'_>, request: &SavedRequest) -> Waiter {
        let info = RequestInfo {
            timeout_ms: self.timeout_ms,
            ..RequestInfo::new(self.number, request.body.len(), self.caller.as_ref())
        };
        Waiter::new(client, &info)
    }

    /// Returns the waiter with which a read of leases asks the replica again. It reserves the expected memory.
    pub fn restart_waiter(&self, client: &Client<'_>, request: &SavedRequest) -> Waiter {
        Waiter {
            is_restart: true,
            since_ns: self.since_ns,
            response_bytes: self.expected_bytes,
            ..self.waiter(client, request)
        }
    }

    /// Returns when the client's timeout ends.
    pub fn deadline_ns(&self) -> u64 {
        match self.timeout_ms {
            0 => NO_DEADLINE,
            timeout_ms => self.since_ns + u64::from(timeout_ms) * MS,
        }
    }

    fn is_overdue(&self, now_ns: u64) -> bool {
        now_ns.saturating_sub(self.since_ns) >= limits::DEFERRED_READ_MS * MS
    }

    /// Checks the read's permissions unless that was just done, and sends a denial if they do not
    /// suffice. Returns whether the read may go on. After any wait it is checked again.
    #[inline]
    pub fn authorize<'a>(
        &mut self,
        client: &mut Client<'_>,
        describe: impl FnOnce() -> Call<'a>,
        turn: &mut TurnContext<'_>,
    ) -> bool {
        if self.is_checked {
            self.is_checked = false;
            return true;
        }
        let caller = self.caller.as_ref();
        let authorization = client.check_or_deny(self.number, caller, describe(), turn);
        authorization.is_some()
    }

    /// Requests the read's pages that are not in memory; returns whether it has to wait for them.
    #[inline]
    pub fn request_missing_pages(
        &mut self,
        client: &mut Client<'_>,
        request: &Request<'_>,
        turn: &mut TurnContext<'_>,
    ) -> bool {
        let now_ns = client.shared.now_ns;
        let loading = &mut client.shared.loading;
        let outcome = loading.request_missing_pages(&mut self.wait, turn.reader, now_ns, |view| {
            probes::request(view, request)
        });
        turn.charge_entries(outcome.visits);
        outcome.must_wait
    }
}

/// How the body of a [`SavedRequest`] is encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadKind {
    /// As in the native protocol.
    Store(Kind),
    /// As a message of the Auth service.
    Auth(Method),
}

/// The copy of a request that waits.
#[derive(Debug)]
pub struct SavedRequest {
    pub kind: ReadKind,
    pub body: Vec<u8>,
}

impl SavedRequest {
    pub fn of(request: &Request<'_>) -> Result<SavedRequest, api::Error> {
        let mut body = Vec::new();
        let kind = ReadKind::Store(encode_body(request, &mut body)?);
        Ok(SavedRequest { kind, body })
    }
}

/// A read that waits.
#[derive(Debug)]
pub struct DeferredRead {
    pub call: ReadCall,
    pub request: SavedRequest,
    pub connection: ConnectionId,
    pub waiter: WaiterId,
    /// When this wait began.
    pub deferred_ns: u64,
    /// The error for its client, if the wait has ended in vain.
    pub refusal: Option<api::Error>,
}

impl DeferredRead {
    fn bytes(&self) -> usize {
        size_of::<DeferredRead>() + self.request.body.len()
    }

    /// Registers a read as unanswered.
    fn new(
        client: &mut Client<'_>,
        pending: &mut Pending,
        call: ReadCall,
        request: SavedRequest,
    ) -> Result<DeferredRead, api::Error> {
        let waiter = pending.add(client, call.waiter(client, &request), call.deadline_ns())?;
        Ok(DeferredRead {
            call,
            request,
            connection: client.id,
            waiter,
            deferred_ns: client.shared.now_ns,
            refusal: None,
        })
    }
}

/// The reads that wait for pages, in the order of their loads.
#[derive(Debug, Default)]
struct ColdReads {
    reads: VecDeque<DeferredRead>,
    /// Their memory. One that is cancelled or overdue no longer counts for its client, but stays here
    /// until its load ends.
    bytes: usize,
}

impl ColdReads {
    #[inline]
    fn has_capacity(&self) -> bool {
        self.bytes < limits::COLD_READ_BYTES
    }

    fn push(&mut self, read: DeferredRead) {
        debug_assert!(self.has_capacity(), "other reads block at missing pages");
        self.bytes += read.bytes();
        self.reads.push_back(read);
    }

    /// Returns whether the pages of the read that has waited longest were loaded.
    fn has_loaded(&self, loading: &Loading) -> bool {
        let oldest = self.reads.front();
        oldest.is_some_and(|read| loading.has_ended(read.call.wait))
    }

    /// Removes the read that has waited longest, if its pages were loaded.
    fn pop_loaded(&mut self, loading: &Loading) -> Option<DeferredRead> {
        if !self.has_loaded(loading) {
            return None;
        }
        let read = self.reads.pop_front()?;
        self.bytes -= read.bytes();
        debug_assert_eq!(self.reads.is_empty(), self.bytes == 0);
        Some(read)
    }
}

/// A read that waits for memory for its response.
#[derive(Debug)]
struct LargeRead {
    read: DeferredRead,
    /// The budget of its client with which it is tried again.
    budget_needed: usize,
}

impl LargeRead {
    /// Returns whether its client is still connected, and cannot receive the response yet.
    fn lacks_memory(&self, clients: &mut Clients, streams: &ResponseStreams) -> bool {
        // If all evicted reads started over at once, they would evict each other again.
        let for_others = match self.read.call.expected_bytes {
            0 => 0,
            _ => streams.expected_bytes() + clients.shared.budgets.used().restart_bytes,
        };
        let reads_leases = matches!(
            self.read.request.kind,
            ReadKind::Store(Kind::Leases | Kind::LeaseTimeToLive)
        );
        clients.get(self.read.connection).is_some_and(|client| {
            client.response_budget() < self.budget_needed + for_others
                || client.connection.output.unsent_bytes()
                    >= client.connection.output.unsent_bytes_max()
                || reads_leases
                    && (client.connection.response_streams.has_restart || has_much_unread(&client))
        })
    }
}

/// The reads that wait for memory. Their clients take turns.
#[derive(Debug, Default)]
struct LargeReads {
    queue: FairQueue<LargeRead>,
    count: usize,
    /// The bytes of their requests.
    bytes: usize,
}

impl LargeReads {
    fn push(&mut self, large: LargeRead) {
        self.count += 1;
        self.bytes += large.read.request.body.len();
        self.queue.push(large.read.connection, large);
    }

    fn pop(&mut self) -> Option<LargeRead> {
        let large = self.queue.pop()?;
        self.count -= 1;
        self.bytes -= large.read.request.body.len();
        debug_assert!(self.count > 0 || self.bytes == 0, "bytes without a read");
        Some(large)
    }
}

/// The reads that wait; see the module.
#[derive(Debug, Default)]
pub struct DeferredReads {
    cold: ColdReads,
    large: LargeReads,
    /// The free memory for responses when a turn last found no large read to serve.
    free_when_blocked: Option<usize>,
}

impl DeferredReads {
    /// Returns the number of reads that wait for memory.
    pub fn len(&self) -> usize {
        self.large.count
    }

    /// Returns the bytes of the requests that wait for memory.
    pub fn bytes(&self) -> usize {
        self.large.bytes
    }

    /// Returns whether a read may be able to continue.
    pub fn has_work(&self, shared: &Shared) -> bool {
        let has_more_memory = |free| shared.budgets.free_output_bytes() > free;
        let may_retry = self.large.count > 0 && self.free_when_blocked.is_none_or(has_more_memory);
        may_retry || self.cold.has_loaded(&shared.loading)
    }

    /// Returns whether there is memory for another read that waits for pages.
    #[inline]
    pub fn can_wait_for_pages(&self) -> bool {
        self.cold.has_capacity()
    }

    /// Sets a read aside until its pages are loaded.
    #[cold]
    pub fn wait_for_pages(
        &mut self,
        client: &mut Client<'_>,
        pending: &mut Pending,
        call: ReadCall,
        request: SavedRequest,
    ) -> Result<(), api::Error> {
        // Many short waits may add up to a long one.
        let timings = &mut client.shared.timings;
        timings.open((client.id, call.number), call.since_ns);
        self.cold
            .push(DeferredRead::new(client, pending, call, request)?);
        Ok(())
    }

    /// Removes the read that has waited longest for pages, if they were loaded.
    pub fn pop_loaded(&mut self, loading: &Loading) -> Option<DeferredRead> {
        self.cold.pop_loaded(loading)
    }

    /// Sets a read aside until its client may receive more than `budget` bytes. Refuses it if waiting cannot
    /// help, or if too many reads wait.
    #[cold]
    pub fn wait_for_memory(
        &mut self,
        client: &mut Client<'_>,
        pending: &mut Pending,
        call: ReadCall,
        request: SavedRequest,
        budget: usize,
    ) -> Result<(), api::Error> {
        let memory = client.shared.budgets.limits;
        let budget_max = client.shared.budgets.awaitable_response_bytes();
        let is_full = self.large.count >= memory.calls.total
            || self.large.bytes >= memory.scale(limits::CLUSTER_WINDOW_BYTES);
        if budget >= budget_max || is_full || call.is_overdue(client.shared.now_ns) {
            return Err(api::Error::TooManyRequests);
        }
        let budget_needed = (BUDGET_GROWTH * budget).max(call.expected_bytes);
        self.large.push(LargeRead {
            read: DeferredRead::new(client, pending, call, request)?,
            budget_needed: budget_needed.clamp(limits::CHUNK_BYTES, budget_max),
        });
        Ok(())
    }

    /// Like [`DeferredReads::wait_for_memory`], for a read that has dropped its partial response.
    pub fn wait_after_eviction(
        &mut self,
        client: &mut Client<'_>,
        pending: &mut Pending,
        evicted: EvictedRead,
    ) -> Result<(), api::Error> {
        self.free_when_blocked = None;
        let call = ReadCall::after_eviction(&evicted);
        let request = SavedRequest {
            kind: ReadKind::Store(evicted.request.kind),
            body: evicted.request.body,
        };
        self.wait_for_memory(client, pending, call, request, evicted.bytes)
    }

    /// Removes the next read that waits for memory if there is enough, if it has waited for too long, or if the
    /// server `is_stopping`. Otherwise moves it behind the others.
    pub fn try_next_large(
        &mut self,
        clients: &mut Clients,
        streams: &ResponseStreams,
        is_stopping: bool,
    ) -> Option<DeferredRead> {
        let large = self.large.pop()?;
        let refusal = if !large.lacks_memory(clients, streams) {
            None
        } else if is_stopping {
            Some(api::Error::Stopped)
        } else if large.read.call.is_overdue(clients.shared.now_ns) {
            Some(api::Error::TooManyRequests)
        } else {
            self.large.push(large);
            return None;
        };
        Some(DeferredRead {
            refusal,
            ..large.read
        })
    }

    /// Records whether a turn has found no read whose wait for memory has ended.
    pub fn set_blocked(&mut self, is_blocked: bool, shared: &Shared) {
        self.free_when_blocked = is_blocked.then(|| shared.budgets.free_output_bytes());
    }
}
