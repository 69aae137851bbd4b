//! Divides a front's time, so that a small request waits for one quantum of bulk work at most.
//!
//! A *light* connection is served as its requests arrive. So is any other while nothing waits, until the turn's quantum
//! is used. Further requests, and all long responses, are *flows* in the backlog, which is served round-robin. Each turn
//! ends with one quantum for the backlog, and one for lagging watches. docs/internals/decisions/scheduler.md has the
//! reasons.

mod account;

pub use account::{Account, Allowance};

use crate::requests::ids::ConnectionId;
use quoin_state::limits::{self, LIGHT_COST, LONG_QUANTUM, QUANTUM};
use std::collections::VecDeque;

/// The most rounds that a flow sits out for a request that was too expensive.
const DEBT_ROUNDS_MAX: usize = 8;
/// What it costs to receive a burst of requests, and to send its responses.
const SOCKET_COST: usize = 8;

/// Bulk work of one connection. Its requests and its long responses are separate flows, so that the requests need not
/// wait for the end of those responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flow {
    Requests(ConnectionId),
    Responses(ConnectionId),
}

#[derive(Debug, Default)]
pub struct Scheduler {
    turn: u64,
    /// Each flow is in it at most once. Its connection may have closed.
    backlog: VecDeque<Flow>,
    /// Until when quanta are short.
    short_until_ns: u64,
    /// What light connections have cost in this turn, and the others that did not wait.
    light_cost: usize,
    bulk_cost: usize,
    /// Whether the last turn has ended without a quantum, so that responses could leave first. The next turn then does
    /// not skip its quantum, or steady output would starve the backlog.
    has_yielded: bool,
}

impl Scheduler {
    pub fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// Keeps the quanta short for a while. Long ones give pipelines more throughput, but the caller has seen work, such
    /// as a light client's, that would have to wait for the end of each.
    pub fn shorten(&mut self, now_ns: u64) {
        self.short_until_ns = now_ns + limits::LIGHT_CLIENT_MS * 1_000_000;
    }

    /// Returns the size of a quantum that begins now.
    pub fn quantum(&self, now_ns: u64) -> usize {
        if now_ns < self.short_until_ns {
            QUANTUM
        } else {
            LONG_QUANTUM
        }
    }

    /// Returns what a connection's requests may cost now. [`Scheduler::settle`] has to follow.
    #[inline]
    pub fn allowance(&self, account: &mut Account, now_ns: u64) -> Allowance {
        let mut allowance = Allowance::default();
        if account.grant > 0 {
            allowance.limit = std::mem::take(&mut account.grant);
            allowance.is_granted = true;
        } else if !account.is_queued {
            allowance.limit = self.unclaimed(now_ns);
            if account.is_light(now_ns) {
                let own = LIGHT_COST.saturating_sub(account.spent_in(self.turn));
                allowance.limit = allowance.limit.max(own);
            }
        }
        allowance
    }

    /// Returns the part of this turn's quantum that requests may use as they arrive. That is nothing while flows wait
    /// in the backlog, because new requests would overtake them.
    fn unclaimed(&self, now_ns: u64) -> usize {
        if self.has_backlog() {
            return 0;
        }
        self.quantum(now_ns).saturating_sub(self.bulk_cost)
    }

    /// Records what a connection's requests have cost.
    #[inline]
    pub fn settle(&mut self, account: &mut Account, allowance: Allowance, now_ns: u64) {
        let cost = allowance.spent;
        if cost == 0 {
            return;
        }
        account.charge(&allowance, self.turn, now_ns);
        account.debt = cost
            .saturating_sub(allowance.limit)
            .min(DEBT_ROUNDS_MAX * QUANTUM);
        let cost = cost + SOCKET_COST;
        if allowance.is_granted {
            return;
        }
        if account.is_light(now_ns) {
            self.light_cost += cost;
            if allowance.has_requests() {
                self.shorten(now_ns);
            }
        } else {
            self.bulk_cost += cost;
        }
    }

    /// Lets the further requests of a connection wait in the backlog.
    pub fn queue_requests(&mut self, id: ConnectionId, account: &mut Account) {
        if !std::mem::replace(&mut account.is_queued, true) {
            self.backlog.push_back(Flow::Requests(id));
        }
    }

    /// Lets the long responses of a connection wait in the backlog, which they must not do already.
    pub fn queue_responses(&mut self, id: ConnectionId, now_ns: u64) {
        self.backlog.push_back(Flow::Responses(id));
        // A long response gets one slice in each round, which costs a short quantum. With long quanta, the flows of
        // requests would get far more time than it does.
        self.shorten(now_ns);
    }

    /// Ends the turn, and returns the size of its quanta; `None` if it has none. `has_output` says that responses
    /// wait to be sent.
    pub fn end_turn(&mut self, has_output: bool, now_ns: u64) -> Option<usize> {
        self.turn += 1;
        let light_cost = std::mem::take(&mut self.light_cost);
        let has_had_bulk_work = std::mem::take(&mut self.bulk_cost) > 0;
        // Thousands of light clients make a turn long, and a fixed quantum would leave bulk work almost none of the
        // time. So the quantum grows to half of what the light clients have cost.
        let size = self.quantum(now_ns).max(light_cost / 2);
        self.has_yielded =
            !self.has_yielded && size == QUANTUM && (has_output || has_had_bulk_work);
        (!self.has_yielded).then_some(size)
    }

    /// Takes the flow that is served next.
    pub fn next_flow(&mut self) -> Option<Flow> {
        self.backlog.pop_front()
    }

    /// Grants a quantum to the requests that [`Scheduler::next_flow`] has returned, and returns their expected cost.
    /// `None` if they repay a debt in this round.
    pub fn grant(&mut self, id: ConnectionId, account: &mut Account, now_ns: u64) -> Option<usize> {
        let quantum = self.quantum(now_ns);
        if account.debt >= quantum {
            account.debt -= quantum;
            self.backlog.push_back(Flow::Requests(id));
            return None;
        }
        account.is_queued = false;
        account.grant = quantum - std::mem::take(&mut account.debt);
        Some(account.burst.clamp(QUANTUM, quantum))
    }

    /// Returns what a connection's requests have cost since the end of the last turn.
    pub fn spent(&self, account: &Account) -> usize {
        account.spent_in(self.turn)
    }
}
