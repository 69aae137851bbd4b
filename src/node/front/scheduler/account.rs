//! What the scheduler knows about the requests of one connection.

use quoin_state::limits;

/// After this time without a request, a connection is light again.
const IDLE_NS: u64 = 100_000_000;

/// How much a connection's requests may cost before it has to stop, and how much they have.
#[derive(Debug, Default)]
#[must_use]
pub struct Allowance {
    pub(super) limit: usize,
    pub(super) spent: usize,
    /// Whether the connection has waited for this.
    pub(super) is_granted: bool,
}

impl Allowance {
    /// Adds work; see [`limits::QUANTUM`] for the unit.
    #[inline]
    pub fn charge(&mut self, cost: usize) {
        self.spent += cost;
    }

    /// Returns the cost after which no further request may begin.
    pub fn left(&self) -> usize {
        self.limit.saturating_sub(self.spent)
    }

    /// Returns whether no further request may begin.
    #[inline]
    pub fn is_used(&self) -> bool {
        self.left() == 0
    }
}

/// See the module. A *burst* is what a connection's requests cost in one turn.
#[derive(Debug, Default)]
pub struct Account {
    /// The last burst: its turn, its time and its cost.
    turn: u64,
    burst_ns: u64,
    burst: usize,
    /// The largest burst, which fades with each later one. Even a pipeline sometimes brings only a few requests.
    peak: usize,
    /// The next allowance, if the connection has waited for one.
    pub(super) grant: usize,
    /// By how much the last request has exceeded its allowance.
    pub(super) debt: usize,
    /// Whether the requests are in the backlog.
    pub(super) is_queued: bool,
}

impl Account {
    /// Returns whether the connection has asked for little.
    #[inline]
    pub fn is_light(&self, now_ns: u64) -> bool {
        self.peak(now_ns) < limits::LIGHT_COST
    }

    pub fn is_queued(&self) -> bool {
        self.is_queued
    }

    /// Lets a connection that has waited for something else make a request without waiting again.
    pub fn let_pass(&mut self) {
        self.grant = self.grant.max(limits::LIGHT_COST);
    }

    #[inline]
    pub(super) fn peak(&self, now_ns: u64) -> usize {
        if now_ns < self.burst_ns + IDLE_NS {
            self.peak
        } else {
            0
        }
    }

    pub(super) fn spent_in(&self, turn: u64) -> usize {
        if self.turn == turn { self.burst } else { 0 }
    }

    pub(super) fn charge(&mut self, cost: usize, turn: u64, now_ns: u64) {
        if self.turn != turn {
            self.peak = self.peak(now_ns) * 3 / 4;
        }
        self.burst = self.spent_in(turn) + cost;
        self.peak = self.peak.max(self.burst.min(limits::LONG_QUANTUM));
        self.turn = turn;
        self.burst_ns = now_ns;
    }
}
