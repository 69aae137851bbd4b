//! What the scheduler knows about the requests of one connection.

use quoin_state::limits;

/// A connection that has asked for much is not light for this long. The last turn alone would not tell, because even a
/// pipeline often brings only a few requests in one turn.
const HEAVY_NS: u64 = 100_000_000;

/// How much a connection's requests may cost before it has to stop, and how much they have.
#[derive(Debug, Default)]
#[must_use]
pub struct Allowance {
    pub(super) limit: usize,
    pub(super) spent: usize,
    /// The part of `spent` that [`Allowance::charge_framing`] has added.
    framing: usize,
    /// Whether this is a grant, such as the quantum for which the connection has waited in the backlog. Its cost does
    /// not count as work that was served on arrival.
    pub(super) is_granted: bool,
}

impl Allowance {
    /// Adds work; see [`limits::QUANTUM`] for the unit.
    #[inline]
    pub fn charge(&mut self, cost: usize) {
        self.spent += cost;
    }

    /// Adds the work of decoding frames. It uses the allowance like any other work, but does not keep the quanta
    /// short: a connection that only greets or pings has no request that would wait for the end of a long one.
    #[inline]
    pub fn charge_framing(&mut self, cost: usize) {
        self.charge(cost);
        self.framing += cost;
    }

    /// Returns whether some of the work was for requests.
    pub(super) fn has_requests(&self) -> bool {
        self.spent > self.framing
    }

    /// Lets `work` spend `limit` of the allowance, whatever is left of it.
    pub fn spend_part<R>(&mut self, limit: usize, work: impl FnOnce(&mut Allowance) -> R) -> R {
        let mut part = Allowance {
            limit,
            ..Allowance::default()
        };
        let result = work(&mut part);
        self.spent += part.spent;
        self.framing += part.framing;
        result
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

/// A *burst* is what a connection's requests cost in one turn.
#[derive(Debug, Default)]
pub struct Account {
    /// The turn of the last burst, and its cost.
    turn: u64,
    pub(super) burst: usize,
    heavy_until_ns: u64,
    was_light: bool,
    /// The next allowance, if the connection has waited for one.
    pub(super) grant: usize,
    /// By how much the last request has exceeded its allowance. The connection repays that in the backlog: its next
    /// grant is smaller, or it sits out rounds.
    pub(super) debt: usize,
    /// Whether the requests are in the backlog.
    pub(super) is_queued: bool,
}

impl Account {
    /// Returns whether the connection has asked for little.
    #[inline]
    pub fn is_light(&self, now_ns: u64) -> bool {
        now_ns >= self.heavy_until_ns
    }

    /// Returns whether the connection was light after its last requests. Unlike [`Account::is_light`], this is false
    /// for a new connection, and for a heavy one that has only paused: neither has shown that it asks for little.
    #[inline]
    pub fn was_light(&self) -> bool {
        self.was_light
    }

    /// Records that the connection has asked for much.
    #[inline]
    pub fn mark_heavy(&mut self, now_ns: u64) {
        self.heavy_until_ns = now_ns + HEAVY_NS;
        self.was_light = false;
    }

    pub fn is_queued(&self) -> bool {
        self.is_queued
    }

    /// Lets a connection that has waited for something else make a request without waiting again.
    pub fn let_pass(&mut self) {
        self.grant = self.grant.max(limits::LIGHT_COST);
    }

    /// Calls `take` while half of the grant is hidden from it, and then puts that half back. So the HTTP routes of a
    /// connection cannot use up a quantum that its gRPC calls have waited for, too.
    pub fn with_half_grant<R>(&mut self, take: impl FnOnce(&mut Account) -> R) -> R {
        let kept = self.grant / 2;
        self.grant -= kept;
        let taken = take(self);
        self.grant += kept;
        taken
    }

    pub(super) fn spent_in(&self, turn: u64) -> usize {
        if self.turn == turn { self.burst } else { 0 }
    }

    pub(super) fn charge(&mut self, allowance: &Allowance, turn: u64, now_ns: u64) {
        self.burst = self.spent_in(turn) + allowance.spent;
        self.turn = turn;
        if self.burst >= limits::LIGHT_COST {
            self.mark_heavy(now_ns);
        }
        if allowance.has_requests() {
            self.was_light = self.is_light(now_ns);
        }
    }
}
