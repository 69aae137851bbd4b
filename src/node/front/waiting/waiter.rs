//! A request as it arrived, and what a front keeps of it until it is answered.

use crate::access::identity::Caller;
use crate::connections::clients::{Client, Clients};
use crate::metrics::timings::Timings;
use crate::metrics::timings::add_write;
use crate::requests::get::{Get, HeldGets};
use crate::requests::ids::{ConnectionId, LockWorkflowId};
use crate::requests::parked::Reason;
use quoin_node_base::messages::Replies;
use quoin_protocol::api::{self, Request};
use quoin_protocol::wire::{self, Kind};
use quoin_state::apply::{Envelope, Outcome, OutcomeKind};
use std::rc::Rc;

/// The deadline of a request that may wait for ever.
pub const NO_DEADLINE: u64 = u64::MAX;

const NS_PER_MS: u64 = 1_000_000;

/// A request as it arrived.
#[derive(Clone, Copy)]
pub struct RequestInfo<'a> {
    /// The client's number for the request.
    pub number: u64,
    /// The bytes that the request counts against the budgets.
    pub bytes: usize,
    /// How long the client waits, in milliseconds; 0 if the server's limit applies.
    pub timeout_ms: u16,
    /// The request's body as the log stores it, if it arrived in that form.
    pub body: Option<&'a [u8]>,
    /// The caller, if the request has credentials.
    pub caller: Option<&'a Rc<Caller>>,
    /// What a write takes to the log. Its origin is set when the request is admitted.
    pub envelope: Envelope<'a>,
}

impl<'a> RequestInfo<'a> {
    /// Describes a request of the native protocol.
    #[inline]
    pub fn from_frame(
        client: &Client<'_>,
        frame: &wire::Frame<'a>,
        caller: Option<&'a Rc<Caller>>,
    ) -> RequestInfo<'a> {
        let tag = client.connection.protocol.session_tag(frame.id);
        RequestInfo {
            number: frame.id,
            bytes: frame.body.len(),
            timeout_ms: frame.timeout_ms,
            body: Some(frame.body),
            caller,
            envelope: Envelope::default().with_tag(tag),
        }
    }

    /// Describes a later request of the same run, from its number and its body or message.
    #[inline]
    pub fn for_later(self, client: &Client<'_>, number: u64, body: &'a [u8]) -> RequestInfo<'a> {
        let tag = client.connection.protocol.session_tag(number);
        RequestInfo {
            number,
            bytes: body.len(),
            body: self.body.and(Some(body)),
            envelope: self.envelope.with_tag(tag),
            ..self
        }
    }

    /// Describes a request without a timeout of its own, which has not arrived in the form of the log.
    pub fn new(number: u64, bytes: usize, caller: Option<&'a Rc<Caller>>) -> RequestInfo<'a> {
        RequestInfo {
            number,
            bytes,
            timeout_ms: 0,
            body: None,
            caller,
            envelope: Envelope::default(),
        }
    }

    /// Returns the request's body in the form that the log stores.
    pub fn copy_body(&self, request: &Request<'_>) -> Result<Vec<u8>, api::Error> {
        let mut copy = Vec::new();
        match self.body {
            Some(body) => copy.extend_from_slice(body),
            None => {
                encode_body(request, &mut copy)?;
            }
        }
        Ok(copy)
    }

    /// Returns the deadline of the request, which has just arrived.
    pub fn deadline_ns(&self, request: &Request<'_>, request_limit_ns: u64, now_ns: u64) -> u64 {
        // A physical compaction has no fixed limit: it is answered when its space is reusable,
        // which takes longer the more there is to free.
        let limit_ns = match request {
            Request::Compact(compact) if compact.physical => u64::MAX,
            _ => request_limit_ns,
        };
        deadline_ns(now_ns, limit_ns, self.timeout_ms)
    }
}

/// Returns when the server's limit or the client's timeout ends.
fn deadline_ns(since_ns: u64, limit_ns: u64, timeout_ms: u16) -> u64 {
    let timeout_ns = match timeout_ms {
        0 => u64::MAX,
        timeout_ms => u64::from(timeout_ms) * NS_PER_MS,
    };
    since_ns.saturating_add(limit_ns.min(timeout_ns))
}

/// Appends a request's body in the form that the log stores.
pub fn encode_body(request: &Request<'_>, into: &mut Vec<u8>) -> Result<Kind, api::Error> {
    wire::encode_body(request, into).map_err(|_| api::Error::RequestTooLarge)
}

/// How far a request has come.
#[derive(Debug, Clone, Copy)]
pub enum Stage {
    /// The request is neither parked nor proposed, and nothing requires that it be parked.
    Accepted,
    /// The request is not parked yet. If it leads to a command, that command is parked for this reason, and does not
    /// enter the batch.
    MustPark(Reason),
    ParkedRead(Reason),
    ParkedCommand(Reason),
    /// Its command is in a batch.
    Proposed,
}

/// A client, or a lock workflow, that waits for a response.
#[derive(Debug)]
pub struct Waiter {
    pub connection: ConnectionId,
    /// The client's number for the request.
    pub request: u64,
    /// Bytes charged to the budgets until the request is answered.
    pub bytes: usize,
    /// Bytes reserved for the response.
    pub response_bytes: usize,
    pub stage: Stage,
    /// The lock workflow that sent the request, if any.
    pub lock_workflow: Option<LockWorkflowId>,
    /// Whether the request is still needed after the client has given up: a lock workflow then
    /// deletes its key, and may have to read before that.
    pub outlives_call: bool,
    /// Whether the write exceeds the quota. The alarm was proposed in its place, and the write is
    /// refused when the alarm has been raised.
    pub no_space: bool,
    /// Whether the client has cancelled the request, which therefore must not be repeated.
    pub is_withdrawn: bool,
    /// When the request arrived.
    pub since_ns: u64,
    /// The sequence number of the batch that has the request's command; until the command is proposed, that of the
    /// batch which was open when the waiter was added. [`Waiter::time_write`] finds the times of the write by it.
    pub batch: u64,
    /// See [`RequestInfo::timeout_ms`].
    pub timeout_ms: u16,
    /// See [`RequestInfo::caller`].
    pub caller: Option<Rc<Caller>>,
    /// Whether the later frames of a native connection wait for this request.
    pub pauses_input: bool,
    /// The encoded request, if it is needed for the response.
    pub body: Vec<u8>,
    /// Present if the waiter stands for a run. `request` is then its first get, and `bytes` counts all.
    pub gets: Option<Box<HeldGets>>,
}

impl Waiter {
    /// Creates the waiter for a request that has just arrived.
    pub fn new(client: &Client<'_>, info: &RequestInfo<'_>) -> Waiter {
        Waiter {
            connection: client.id,
            request: info.number,
            bytes: info.bytes,
            response_bytes: 0,
            stage: Stage::Accepted,
            lock_workflow: None,
            outlives_call: false,
            no_space: false,
            is_withdrawn: false,
            since_ns: client.shared.now_ns(),
            batch: 0,
            timeout_ms: info.timeout_ms,
            caller: info.caller.cloned(),
            pauses_input: false,
            body: Vec::new(),
            gets: None,
        }
    }

    /// Returns a waiter like this one that stands for a run of these gets.
    pub fn for_gets(&self, gets: &[Get<'_>]) -> Waiter {
        Waiter {
            request: gets[0].number,
            bytes: gets.iter().map(|get| get.bytes).sum(),
            gets: Some(Box::new(HeldGets::copy(gets))),
            caller: self.caller.clone(),
            body: Vec::new(),
            ..*self
        }
    }

    /// Returns the gets of its run, if it has one.
    pub fn gets(&self) -> impl Iterator<Item = Get<'_>> {
        self.gets.iter().flat_map(|gets| gets.iter())
    }

    /// Returns for how many requests it stands.
    #[inline]
    pub fn count(&self) -> usize {
        self.gets.as_ref().map_or(1, |gets| gets.iter().len())
    }

    /// Returns the client's numbers for them.
    pub fn numbers(&self) -> impl Iterator<Item = u64> {
        std::iter::once(self.request).chain(self.gets().skip(1).map(|get| get.number))
    }

    /// Returns the deadline of a request with the server's usual limit.
    pub fn deadline_ns(&self, request_limit_ns: u64) -> u64 {
        deadline_ns(self.since_ns, request_limit_ns, self.timeout_ms)
    }

    /// Returns the error for the client if no reply arrives in time.
    pub fn overdue(&self) -> api::Error {
        if self.no_space {
            api::Error::NoSpace
        } else if matches!(self.stage, Stage::ParkedCommand(Reason::Memory(_))) {
            api::Error::TooManyRequests
        } else {
            api::Error::Timeout
        }
    }

    /// Records the times of a write that these replies answer, if it is being timed.
    #[inline]
    pub fn time_write(
        &self,
        outcome: &Outcome,
        replies: &Replies,
        timings: &mut Timings,
        now_ns: u64,
    ) {
        let key = (self.connection, self.request);
        let now_ns = now_ns.max(replies.applied_ns);
        let Some(timing) = timings.after_wait(key, self.since_ns, now_ns) else {
            return;
        };
        let batches = &replies.batches;
        let at = batches.partition_point(|batch| batch.sequence < self.batch);
        if let Some(batch) = batches.get(at)
            && batch.sequence <= self.batch + 1
        {
            add_write(timing, self.since_ns, batch, replies.applied_ns);
        }
        timing.error = match &outcome.kind {
            OutcomeKind::Failed(error) => Some(error.message()),
            other => other.denial().map(|error| error.message()),
        };
    }

    /// Returns the client, unless it has left, and records that its request is answered.
    pub fn finish<'c>(&self, clients: &'c mut Clients) -> Option<Client<'c>> {
        let mut client = clients.get(self.connection)?;
        if self.pauses_input {
            client.connection.identity.is_paused = false;
        }
        if let Stage::ParkedRead(Reason::Memory(_)) = self.stage {
            client.connection.in_flight.reads_without_memory -= 1;
            client.connection.in_flight.reserved_for_reads -= self.response_bytes;
        }
        client.finish_requests(self.count(), self.bytes, self.response_bytes);
        Some(client)
    }
}
