//! Reads that wait until their pages are in memory, or until there is memory for their responses.
//!
//! The size of a response is known only when it is read. A read whose response does not fit is tried
//! again when its client may receive twice as much. A read that has waited sees a newer root, which
//! contains every write that the read had to see.

use super::access::identity::Caller;
use super::connections::clients::{Client, Clients, Shared};
use super::fair_queue::FairQueue;
use super::ids::ConnectionId;
use super::requests::pending::{Pending, RequestInfo, Waiter, encode_body};
use super::requests::reads::Reads;
use super::timings::Part;
use super::turn::TurnContext;
use crate::loading::{PageWait, probes};
use crate::propose::waiters::WaiterId;
use quoin_protocol::api::{self, Request};
use quoin_protocol::wire::{self, Kind};
use quoin_state::audit::Call;
use quoin_state::limits;
use quoin_storage::tree::Reader;
use std::collections::VecDeque;
use std::rc::Rc;

const MS: u64 = 1_000_000;

/// The call of a read.
#[derive(Debug)]
pub struct ReadCall {
    /// The client's number for the request.
    number: u64,
    /// Whether the response is a stream of messages.
    streamed: bool,
    since_ns: u64,
    /// How long the client waits, in milliseconds; 0 if the server's limit applies.
    timeout_ms: u16,
    wait: PageWait,
    caller: Option<Rc<Caller>>,
    /// Whether its permissions were checked by the root that it is about to read.
    is_checked: bool,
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
            wait: PageWait::default(),
        }
    }
}

#[derive(Debug)]
struct DeferredRead {
    call: ReadCall,
    connection: ConnectionId,
    waiter: WaiterId,
    /// When this wait began.
    deferred_ns: u64,
    kind: Kind,
    body: Vec<u8>,
}

impl DeferredRead {
    fn bytes(&self) -> usize {
        size_of::<DeferredRead>() + self.body.len()
    }

    /// Copies a read, and registers it as unanswered.
    fn new(
        client: &mut Client<'_>,
        pending: &mut Pending,
        call: ReadCall,
        request: &Request<'_>,
    ) -> Result<DeferredRead, api::Error> {
        let mut body = Vec::new();
        let kind = encode_body(request, &mut body)?;
        let info = RequestInfo {
            timeout_ms: call.timeout_ms,
            ..RequestInfo::new(call.number, body.len(), None)
        };
        let deadline_ns = match call.timeout_ms {
            0 => u64::MAX,
            timeout_ms => call.since_ns + u64::from(timeout_ms) * MS,
        };
        Ok(DeferredRead {
            call,
            connection: client.id,
            deferred_ns: client.shared.now_ns,
            waiter: pending.add(client, Waiter::new(client, &info), deadline_ns)?,
            kind,
            body,
        })
    }
}

/// The reads that wait; see the module.
#[derive(Debug, Default)]
pub struct DeferredReads {
    /// The reads that wait for pages, in the order of their loads.
    cold: VecDeque<DeferredRead>,
    /// Their memory. One that is cancelled or overdue no longer counts for its client, but stays here
    /// until its load ends.
    cold_bytes: usize,
    /// The reads that wait for memory, each with the budget with which it is tried again. The other
    /// fields concern only these.
    queue: FairQueue<(DeferredRead, usize)>,
    count: usize,
    bytes: usize,
    /// The free memory for responses when a turn last found no read to serve.
    free_when_blocked: Option<usize>,
}

impl DeferredReads {
    pub fn len(&self) -> usize {
        self.count
    }

    /// Returns the bytes of the requests.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn has_work(&self, shared: &Shared) -> bool {
        let has_changed = |free| shared.budgets.free_output_bytes() > free;
        self.count > 0 && self.free_when_blocked.is_none_or(has_changed) || self.is_loaded(shared)
    }

    /// Returns whether the pages of the read that has waited longest were loaded.
    fn is_loaded(&self, shared: &Shared) -> bool {
        (self.cold.front()).is_some_and(|read| shared.loading.has_ended(read.call.wait))
    }

    /// Serves a range or a read-only transaction, or defers it.
    #[inline]
    pub fn serve(
        &mut self,
        client: &mut Client<'_>,
        reads: &mut Reads,
        pending: &mut Pending,
        mut call: ReadCall,
        request: &Request<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), api::Error> {
        let (number, caller) = (call.number, call.caller.as_ref());
        if !std::mem::take(&mut call.is_checked)
            && (client.check_or_deny(number, caller, Call::of(request), turn)).is_none()
        {
            return Ok(());
        }
        if self.cold_bytes < limits::COLD_READ_BYTES {
            let now_ns = client.shared.now_ns;
            let loading = &mut client.shared.loading;
            let is_cold = loading.must_wait(&mut call.wait, turn.reader, now_ns, |view| {
                probes::request(view, request)
            });
            turn.charge_entries(loading.visits());
            if is_cold {
                // Many short waits may add up to a long one.
                client
                    .shared
                    .timings
                    .open((client.id, number), call.since_ns);
                let read = DeferredRead::new(client, pending, call, request)?;
                (turn.cost, self.cold_bytes) = (turn.cost + 4, self.cold_bytes + read.bytes());
                self.cold.push_back(read);
                return Ok(());
            }
        }
        let before = client.connection.output.len();
        let served = match request {
            Request::Range(range) => reads.range(client, number, call.streamed, range, turn),
            Request::Txn(txn) => reads.txn(client, number, txn, turn),
            _ => Err(api::Error::Unimplemented),
        };
        match served {
            // A response that has begun cannot begin again.
            Err(api::Error::TooManyRequests) if client.connection.output.len() == before => {
                self.defer(client, pending, call, request)
            }
            served => served,
        }
    }

    #[cold]
    fn defer(
        &mut self,
        client: &mut Client<'_>,
        pending: &mut Pending,
        call: ReadCall,
        request: &Request<'_>,
    ) -> Result<(), api::Error> {
        let (budget, memory) = (client.response_budget(), client.shared.budgets.limits);
        // A front that serves other clients never has all of its memory free.
        let budget_max = memory.output_bytes.budget(0, 0) / 8 * 7;
        let is_full = self.count >= memory.calls.total
            || self.bytes >= memory.scale(limits::CLUSTER_WINDOW_BYTES);
        if budget >= budget_max || is_full {
            return Err(api::Error::TooManyRequests);
        }
        let read = DeferredRead::new(client, pending, call, request)?;
        self.count += 1;
        self.bytes += read.body.len();
        let budget_needed = (2 * budget).clamp(limits::CHUNK_BYTES, budget_max);
        self.queue.push(client.id, (read, budget_needed));
        Ok(())
    }

    /// Serves the reads whose pages were loaded, within the limits of a turn.
    pub fn serve_loaded(
        &mut self,
        clients: &mut Clients,
        reads: &mut Reads,
        pending: &mut Pending,
        reader: &Reader,
    ) {
        let turn = &mut TurnContext::new(reader, clients.shared.now_ns);
        while turn.cost < limits::TURN_COST
            && self.is_loaded(&clients.shared)
            && let Some(read) = self.cold.pop_front()
        {
            self.cold_bytes -= read.bytes();
            if pending.is_waiting(read.waiter)
                && let Some(mut client) = clients.get(read.connection)
            {
                client.waited(read.call.number, Part::ColdPages, read.deferred_ns);
            }
            turn.cost += 1;
            self.resume(clients, reads, pending, read, Ok(()), turn);
        }
    }

    /// Serves a read that has waited, unless its `verdict` is an error or its client has left.
    fn resume(
        &mut self,
        clients: &mut Clients,
        reads: &mut Reads,
        pending: &mut Pending,
        read: DeferredRead,
        verdict: Result<(), api::Error>,
        turn: &mut TurnContext<'_>,
    ) {
        let Some((_, mut client)) = pending.complete(clients, read.waiter) else {
            return;
        };
        let number = read.call.number;
        client.count_answer(number, |client| {
            let served = verdict.and_then(|()| {
                let request = wire::decode_request(read.kind, &read.body);
                let request = request.map_err(|_| api::Error::RequestTooLarge)?;
                self.serve(client, reads, pending, read.call, &request, turn)
            });
            client.finish(number, served);
        });
    }

    /// Serves the reads for whose responses there is memory, within the limits of a turn. Refuses
    /// those that have waited for too long, and all others if the server `is_stopping`.
    pub fn retry(
        &mut self,
        clients: &mut Clients,
        reads: &mut Reads,
        pending: &mut Pending,
        reader: &Reader,
        is_stopping: bool,
    ) {
        if self.count == 0 {
            return;
        }
        let (turn, mut is_blocked) = (&mut TurnContext::new(reader, clients.shared.now_ns), true);
        for _ in 0..self.count {
            let next = (turn.cost < limits::TURN_COST).then(|| self.queue.pop());
            let Some((read, budget_needed)) = next.flatten() else {
                break;
            };
            turn.cost += 1;
            let waited_ns = clients.shared.now_ns.saturating_sub(read.call.since_ns);
            let may_wait = !is_stopping && waited_ns < limits::DEFERRED_READ_MS * MS;
            let lacks_memory = clients.get(read.connection).is_some_and(|client| {
                client.response_budget() < budget_needed
                    || client.connection.unsent_bytes() >= client.connection.unsent_bytes_max()
            });
            if lacks_memory && may_wait {
                self.queue.push(read.connection, (read, budget_needed));
                continue;
            }
            is_blocked = false;
            self.count -= 1;
            self.bytes -= read.body.len();
            let verdict = match (lacks_memory, is_stopping) {
                (false, _) => Ok(()),
                (true, true) => Err(api::Error::Stopped),
                (true, false) => Err(api::Error::TooManyRequests),
            };
            self.resume(clients, reads, pending, read, verdict, turn);
        }
        self.free_when_blocked = is_blocked.then(|| clients.shared.budgets.free_output_bytes());
    }
}
