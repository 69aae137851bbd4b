//! Tells the replica how far the watches of a front are behind, so that it can pace the writers.

use crate::front::recent::{RecentSum, RecentWrites};
use quoin_state::limits;

const PERIOD_NS: u64 = limits::WATCH_LAG_PERIOD_MS * 1_000_000;

/// A connection causes its own lag if it makes one of this many revisions. A client of three members divides its
/// writes among them.
const OWN_REVISIONS_DIVISOR: u64 = 4;
/// With more slices of long responses in a period, it is those that take the watches' time.
const SLICES_MAX: u64 = 100;

/// The largest lag in each period.
#[derive(Debug, Default)]
pub struct LagMeter {
    period_ends_ns: u64,
    /// The number of slices before this period.
    slices: u64,
    lag: u64,
    reported: u64,
    is_report_due: bool,
    /// The newest revision, and how quickly it grows, in the unit of [`RecentWrites::count`].
    revision: Option<i64>,
    recent_revisions: RecentSum,
}

impl LagMeter {
    /// Records the revision of the newest root.
    pub fn advance(&mut self, revision: i64, now_ns: u64) {
        let before = self.revision.replace(revision).unwrap_or(revision);
        self.recent_revisions
            .add(revision.abs_diff(before) * RecentWrites::ONE, now_ns);
    }

    /// Returns whether a connection makes so many of the revisions that it can read faster by writing less.
    pub fn is_main_writer(&self, writes: RecentWrites, now_ns: u64) -> bool {
        OWN_REVISIONS_DIVISOR * writes.count.get(now_ns) > self.recent_revisions.get(now_ns)
    }

    /// Records that a watch lacks this many revisions.
    pub fn record(&mut self, lag: u64) {
        self.lag = self.lag.max(lag);
    }

    /// Ends the period, if it is over. `slices` is the number that the front has processed since its start.
    pub fn tick(&mut self, slices: u64, now_ns: u64) {
        if now_ns < self.period_ends_ns {
            return;
        }
        self.period_ends_ns = now_ns + PERIOD_NS;
        let has_lists = slices - std::mem::replace(&mut self.slices, slices) > SLICES_MAX;
        let lag = std::mem::take(&mut self.lag);
        let lag = if has_lists { 0 } else { lag };
        self.is_report_due |= lag > 0 || self.reported > 0;
        self.reported = lag;
    }

    /// Returns the lag of the last period, unless the replica knows it.
    pub fn take_report(&mut self) -> Option<u64> {
        std::mem::take(&mut self.is_report_due).then_some(self.reported)
    }
}
