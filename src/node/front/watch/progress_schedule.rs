//! Which streams get a report of their progress, and when.

use super::ids::StreamId;
use quoin_state::rng::Rng;
use std::collections::{BTreeSet, VecDeque};

/// A stream adds a random time to the interval of progress notifications, of up to this part of it.
const JITTER_DIVISOR: u64 = 10;

/// The next progress notification of a stream. Timers are ordered by time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Timer {
    due_ns: u64,
    stream: StreamId,
}

/// See the module. Streams that have ended stay in the queues.
#[derive(Debug)]
pub(super) struct ProgressSchedule {
    interval_ns: u64,
    rng: Rng,
    timers: BTreeSet<Timer>,
    /// The streams whose clients have asked for a report.
    requested: VecDeque<StreamId>,
    /// The streams with a periodic report under way.
    reporting: VecDeque<StreamId>,
}

impl ProgressSchedule {
    pub fn new(interval_ns: u64, seed: u64) -> ProgressSchedule {
        ProgressSchedule {
            interval_ns,
            rng: Rng::new(seed),
            timers: BTreeSet::new(),
            requested: VecDeque::new(),
            reporting: VecDeque::new(),
        }
    }

    /// Returns the time between the notifications of a new stream.
    pub fn draw_period_ns(&mut self) -> u64 {
        self.interval_ns + self.rng.below((self.interval_ns / JITTER_DIVISOR).max(1))
    }

    pub fn start_timer(&mut self, stream: StreamId, due_ns: u64) {
        self.timers.insert(Timer { due_ns, stream });
    }

    pub fn stop_timer(&mut self, stream: StreamId, due_ns: u64) {
        self.timers.remove(&Timer { due_ns, stream });
    }

    /// Returns a stream whose timer is due.
    pub fn first_due(&self, now_ns: u64) -> Option<StreamId> {
        let timer = self.timers.first()?;
        (timer.due_ns <= now_ns).then_some(timer.stream)
    }

    pub fn has_requests(&self) -> bool {
        !self.requested.is_empty()
    }

    pub fn push_request(&mut self, stream: StreamId) {
        self.requested.push_back(stream);
    }

    pub fn pop_request(&mut self) -> Option<StreamId> {
        self.requested.pop_front()
    }

    pub fn begin_report(&mut self, stream: StreamId) {
        self.reporting.push_back(stream);
    }

    pub fn first_report(&self) -> Option<StreamId> {
        self.reporting.front().copied()
    }

    pub fn end_first_report(&mut self) {
        self.reporting.pop_front();
    }
}
