//! One slowdown for one voter: its pauses, and whether they help.
//!
//! The leader proposes the queued batches in small groups, at half the full rate. Clients that wait for
//! their responses then write half as much. The delay of a write has a limit, so other clients keep
//! their rate and fill no queue; the load then does not fall, and the slowdown ends.

use super::load::Load;
use crate::writes::in_flight::InFlightBatch;

/// A voter that will have caught up after this many periods needs no help.
const SOON_PERIODS: u64 = 10;
/// A voter with less than this part of the leader's rate is not worth a try. The part is below a half
/// because the voter may share something with the writers, such as the leader's CPU or network.
const HOPELESS_DIVISOR: u64 = 4;
/// The load has to fall, and the lag has to shrink, by this part of the full rate.
const EFFECT_DIVISOR: u64 = 8;
/// The first period is this part of an election timeout, so that a useless try is brief.
const TRY_DIVISOR: u64 = 4;
/// A voter has caught up when it lacks the writes of this part of an election timeout, besides those
/// in flight. That is well below the lag at which a slowdown begins.
const CAUGHT_UP_DIVISOR: u64 = 4;
/// The longest delay, in latencies at the full rate. Two would halve the rate if clients waited only for
/// the replica; but they also wait for its turns to begin and end, and for the fronts.
const DELAY_LATENCIES: u64 = 8;
/// A group has the writes of this part of such a latency. Single batches would each cost a sync. All at
/// once would move in lockstep long after the slowdown, with the leader and its followers taking turns.
const GROUP_DIVISOR: u64 = 2;
/// The leader gives up when the periods without a gain outnumber the later ones with a gain by this
/// many. A single one may be a checkpoint of the voter, or its restart after a snapshot.
const MISSES_MAX: u32 = 3;

/// What a voter has achieved in a period.
#[derive(Debug)]
pub struct Progress {
    pub member: u64,
    /// The bytes of entries that it has applied, and of a snapshot that it has received.
    pub bytes: u64,
    /// The bytes of the entries that it still lacks.
    pub lag: u64,
}

impl Progress {
    /// Returns whether the voter needs a slowdown and may gain by it, after a period at the full rate.
    pub fn needs_help(&self, load: &Load) -> bool {
        let gain = self.bytes.saturating_sub(load.bytes);
        self.lag > load.bytes.max(gain * SOON_PERIODS) && self.bytes > load.bytes / HOPELESS_DIVISOR
    }
}

/// The result of a review.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    GoOn,
    CaughtUp,
    GiveUp,
}

/// A running slowdown.
#[derive(Debug)]
pub struct Slowdown {
    /// The voter that is to catch up.
    pub member: u64,
    /// The load before the slowdown.
    full: Load,
    election_ns: u64,
    /// When the first queued batch may be proposed.
    resume_ns: u64,
    queued_bytes: u64,
    is_try: bool,
    misses: u32,
}

impl Slowdown {
    pub fn new(member: u64, full: Load, election_ns: u64) -> Slowdown {
        assert!(full.bytes > 0, "only a load can be slowed");
        Slowdown {
            member,
            full,
            election_ns,
            resume_ns: 0,
            queued_bytes: 0,
            is_try: true,
            // The voter has yet to show that it gains.
            misses: 1,
        }
    }

    fn delay_max_ns(&self) -> u64 {
        (DELAY_LATENCIES * self.full.latency_ns).min(self.election_ns)
    }

    /// Returns how long this many bytes take at half the full rate.
    fn slow_ns(&self, bytes: u64) -> u64 {
        (2 * bytes).saturating_mul(self.full.ns) / self.full.bytes
    }

    /// Returns how many of the queued batches may be proposed now.
    pub fn admit(&mut self, queued: &[InFlightBatch], now_ns: u64) -> usize {
        let sizes = queued.iter().map(|batch| batch.bytes.len() as u64);
        self.queued_bytes = sizes.clone().sum();
        let group_ns = self.delay_max_ns() / DELAY_LATENCIES / GROUP_DIVISOR;
        // A late turn is made up for, an idle time is not; and the last batch leaves in time.
        let earliest_ns = now_ns.saturating_sub(group_ns);
        let last_ns = now_ns + self.delay_max_ns();
        let latest_ns = last_ns.saturating_sub(self.slow_ns(self.queued_bytes));
        self.resume_ns = self.resume_ns.max(earliest_ns).min(latest_ns);
        if now_ns < self.resume_ns {
            return 0;
        }
        let mut ahead = 0;
        let is_in_group = |bytes: &u64| {
            let due_ns = self.resume_ns + self.slow_ns(ahead);
            ahead += bytes;
            due_ns <= now_ns + group_ns
        };
        sizes.take_while(is_in_group).count()
    }

    /// Begins the pause after a proposal of this many of the queued bytes.
    pub fn pause(&mut self, bytes: u64, now_ns: u64) {
        self.queued_bytes = self.queued_bytes.saturating_sub(bytes);
        self.resume_ns = (self.resume_ns + self.slow_ns(bytes)).min(now_ns + self.delay_max_ns());
    }

    /// Returns when the pause ends; `None` if it has.
    pub fn paused_until(&self, now_ns: u64) -> Option<u64> {
        (now_ns < self.resume_ns).then_some(self.resume_ns)
    }

    /// Returns the length of the running period. The try leaves the writers time to react to the delay.
    pub fn period_ns(&self) -> u64 {
        if self.is_try {
            (self.election_ns / TRY_DIVISOR).max(2 * self.delay_max_ns())
        } else {
            self.election_ns
        }
    }

    /// Judges a period with this load, and this progress of the voter; `None` if it is silent.
    pub fn review(&mut self, load: &Load, voter: Option<&Progress>) -> Verdict {
        // The queue fills during the try, which is no fall of the load.
        let is_try = std::mem::take(&mut self.is_try);
        let accepted = load.bytes + if is_try { self.queued_bytes } else { 0 };
        let caught_up_ns = self.election_ns / CAUGHT_UP_DIVISOR + self.full.latency_ns;
        if voter.is_some_and(|it| it.lag <= self.full.bytes_in(caught_up_ns)) {
            return Verdict::CaughtUp;
        }
        let full_bytes = self.full.bytes_in(load.ns);
        let effect = full_bytes / EFFECT_DIVISOR;
        // Far below half the rate, the writers that have saturated the leader are gone.
        if !(effect..full_bytes - effect).contains(&accepted) {
            return Verdict::GiveUp;
        }
        if voter.is_some_and(|it| it.bytes > load.bytes + effect) {
            self.misses = self.misses.saturating_sub(1);
        } else {
            self.misses += 1;
        }
        if self.misses == MISSES_MAX {
            Verdict::GiveUp
        } else {
            Verdict::GoOn
        }
    }
}
