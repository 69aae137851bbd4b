//! The requests that wait for memory for their responses. Connections take turns, and each keeps its order.

use crate::connections::budget::Budgets;
use crate::connections::clients::Clients;
use crate::flow_control::fair_queue::FairQueue;
use crate::flow_control::write_window::Usage;
use crate::requests::ids::ConnectionId;
use crate::requests::parked::{Parked, Reason, Work};
use crate::waiting::waiter::Waiter;
use quoin_node_base::waiters::Waiters;
use quoin_state::limits;

/// A waiting request claims the memory that it lacks for this long in each `CLAIM_PERIOD_NS`; see [`Budgets::claim`].
/// The claim is not permanent, because slow clients may hold that memory, and all other requests would then wait for
/// them, too. A read that has waited this long also stops waiting for the [`generous`] amount, and continues once the
/// least that it needs is free.
const CLAIM_NS: u64 = 1_000_000_000;
const CLAIM_PERIOD_NS: u64 = 8 * CLAIM_NS;

#[derive(Debug, Default)]
pub struct MemoryQueue {
    queue: FairQueue<Parked>,
    usage: Usage,
    /// The number of connections whose first request has found too little memory since some was last freed. When that
    /// is all of them, another attempt would fail, too, so the queue asks for no further turn.
    blocked: usize,
    /// The value of [`Budgets::releases`] at the last attempt. Another value means that memory may have been freed.
    releases: u64,
}

impl MemoryQueue {
    pub fn usage(&self) -> Usage {
        self.usage
    }

    #[inline]
    pub fn contains(&self, connection: ConnectionId) -> bool {
        self.queue.contains(connection)
    }

    pub fn has_work(&self, budgets: &Budgets) -> bool {
        !self.queue.is_empty()
            && (self.blocked < self.queue.connections() || self.releases != budgets.releases())
    }

    pub fn push(&mut self, parked: Parked) {
        self.usage.requests += 1;
        self.usage.bytes += parked.body.len();
        self.blocked = 0;
        self.queue.push(parked.connection, parked);
    }

    /// Takes the requests whose responses fit, within the limits of a turn, and reserves their memory.
    pub fn admit(&mut self, waiters: &mut Waiters<Waiter>, clients: &mut Clients) -> Vec<Parked> {
        let releases = clients.shared.budgets.releases();
        if releases != std::mem::replace(&mut self.releases, releases) {
            self.blocked = 0;
        }
        let mut admitted = Vec::new();
        for _ in 0..limits::QUANTUM {
            let Some(first) = self
                .queue
                .peek()
                .filter(|_| self.blocked < self.queue.connections())
            else {
                break;
            };
            if waiters
                .get_mut(first.waiter)
                .is_none_or(|waiter| try_reserve(first, waiter, clients))
            {
                self.usage.requests -= 1;
                self.usage.bytes -= first.body.len();
                self.blocked = 0;
                admitted.extend(self.queue.pop());
            } else {
                self.blocked += 1;
                self.queue.skip();
            }
        }
        admitted
    }

    /// Takes the records whose waiters are gone. [`MemoryQueue::admit`] sees only the first record of a connection, so
    /// they could otherwise pile up behind a request that waits for long. The remaining requests are tried again even
    /// if no memory was freed, because what they need and claim depends on how long they have waited.
    pub fn take_abandoned(&mut self, waiters: &Waiters<Waiter>) -> Vec<Parked> {
        let abandoned = self
            .queue
            .extract_if(|parked| waiters.get(parked.waiter).is_none());
        for parked in &abandoned {
            self.usage.requests -= 1;
            self.usage.bytes -= parked.body.len();
        }
        self.blocked = 0;
        abandoned
    }
}

/// Reserves the memory for a response; returns whether its request may continue.
fn try_reserve(parked: &Parked, waiter: &mut Waiter, clients: &mut Clients) -> bool {
    let (Reason::Memory(least @ 1..), Some(client)) =
        (parked.reason, clients.get(parked.connection))
    else {
        return true;
    };
    client.shared.budgets.end_claim(parked.waiter);
    let is_read = !matches!(parked.work, Work::Command(_));
    let wanted = if is_read {
        generous(least, &client.shared.budgets)
    } else {
        least
    };
    let waited_ns = client.shared.now_ns().saturating_sub(parked.since_ns);
    let needed = if waited_ns < CLAIM_NS { wanted } else { least };
    let bytes = wanted.min(client.reservable_bytes());
    if bytes < needed || is_read && client.has_reserved_much() {
        if waited_ns % CLAIM_PERIOD_NS < CLAIM_NS && !client.holds_much() {
            client.shared.budgets.claim(parked.waiter, needed);
        }
        return false;
    }
    waiter.response_bytes += bytes;
    client.connection.in_flight.reserve(bytes);
    client.shared.budgets.charge_request(0, bytes);
    if is_read {
        client.connection.in_flight.reserved_for_reads += bytes;
    }
    true
}

/// Returns what to reserve for a read that needs `least` bytes or more. The size of a response is known only when it is
/// read, and a read whose reservation is too small has to start over. So it gets up to eight times as much.
fn generous(least: usize, budgets: &Budgets) -> usize {
    let bytes_max = budgets.awaitable_response_bytes();
    (8 * least)
        .min(bytes_max / 4)
        .max(least / 2 * 3)
        .min(bytes_max)
}
