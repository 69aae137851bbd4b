//! Describes a read for an attempt to serve it, and keeps a copy of its request while the read is parked between
//! attempts.

use crate::connections::clients::Client;
use crate::connections::read_call::{ReadCall, SavedRead};
use crate::requests::parked::{Reason, Work};
use crate::waiting::pending::Pending;
use crate::waiting::waiter::{NO_DEADLINE, RequestInfo, Waiter};
use quoin_node_base::loading::PageWait;
use quoin_protocol::api::{self, Request};
use quoin_protocol::wire;
use quoin_state::limits;

/// Requests of a front that wait for memory for their responses; further reads that would have to are refused.
const PARKED_FOR_MEMORY: usize = limits::REQUESTS.total / 2;

impl ReadCall {
    /// Describes a read that has just arrived.
    #[inline]
    pub fn new(client: &Client<'_>, info: &RequestInfo<'_>, streamed: bool) -> ReadCall {
        ReadCall {
            number: info.number,
            streamed,
            since_ns: client.shared.now_ns(),
            timeout_ms: info.timeout_ms,
            caller: info.caller.cloned(),
            pages: PageWait::default(),
            reserved: 0,
            budget: client.reservable_bytes(),
        }
    }

    /// Describes a read whose waiter has just been removed.
    #[inline]
    pub fn after_wait(client: &Client<'_>, waiter: &Waiter, streamed: bool) -> ReadCall {
        ReadCall {
            number: waiter.request,
            streamed,
            since_ns: waiter.since_ns,
            timeout_ms: waiter.timeout_ms,
            caller: waiter.caller.clone(),
            pages: PageWait::default(),
            reserved: waiter.response_bytes,
            budget: client.reservable_bytes().max(waiter.response_bytes),
        }
    }

    /// Returns a waiter that keeps the reserved memory, for a request of `bytes`.
    pub fn waiter(&self, client: &Client<'_>, bytes: usize) -> Waiter {
        Waiter {
            since_ns: self.since_ns,
            timeout_ms: self.timeout_ms,
            response_bytes: self.reserved,
            ..Waiter::new(
                client,
                &RequestInfo::new(self.number, bytes, self.caller.as_ref()),
            )
        }
    }

    /// Returns when the client's timeout ends.
    pub fn deadline_ns(&self) -> u64 {
        match self.timeout_ms {
            0 => NO_DEADLINE,
            timeout_ms => self.since_ns + u64::from(timeout_ms) * 1_000_000,
        }
    }

    /// Adds a copy of the request.
    pub fn save(self, request: &Request<'_>) -> SavedRead {
        let mut body = Vec::new();
        wire::write_body(request, &mut body);
        let work = Work::Read {
            kind: wire::request_kind(request),
            streamed: self.streamed,
        };
        SavedRead {
            call: self,
            work,
            body,
        }
    }
}

impl SavedRead {
    /// Parks the read.
    #[cold]
    pub fn park(
        self,
        client: &mut Client<'_>,
        pending: &mut Pending,
        reason: Reason,
    ) -> Result<(), api::Error> {
        let waiter = self.call.waiter(client, self.body.len());
        let id = pending.add(client, waiter, self.call.deadline_ns())?;
        pending.park(id, reason, self.work, self.body, client.shared.now_ns());
        Ok(())
    }

    /// Parks a read for which `too_few` bytes did not suffice. Refuses it if waiting cannot help, or if the front is
    /// full.
    #[cold]
    pub fn park_for_memory(
        mut self,
        client: &mut Client<'_>,
        pending: &mut Pending,
        too_few: usize,
    ) -> Result<(), api::Error> {
        let memory = client.shared.budgets.limits;
        let parked = pending.parking().for_memory();
        let is_full = parked.requests
            >= memory.scale(limits::REQUESTS.total).min(PARKED_FOR_MEMORY)
            || parked.bytes >= memory.scale(limits::CLUSTER_WINDOW_BYTES);
        let too_few = too_few.max(std::mem::take(&mut self.call.reserved));
        let bytes_max = client.shared.budgets.awaitable_response_bytes();
        if is_full || too_few >= bytes_max {
            return Err(api::Error::TooManyRequests);
        }
        let bytes = (too_few / 3 * 4).clamp(limits::OUTPUT_BYTES_RESERVED, bytes_max);
        self.park(client, pending, Reason::Memory(bytes))?;
        client.connection.in_flight.reads_without_memory += 1;
        Ok(())
    }
}
