//! The order in which streams read for their laggards.

use super::ids::StreamId;
use std::collections::VecDeque;

/// The streams whose laggards do not wait for their clients. Some of them may have ended.
#[derive(Debug, Default)]
pub(super) struct LaggardQueue {
    ready: VecDeque<StreamId>,
    /// The streams that wait for pages.
    cold: Vec<StreamId>,
}

impl LaggardQueue {
    pub fn is_empty(&self) -> bool {
        self.ready.is_empty() && self.cold.is_empty()
    }

    pub fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    pub fn push(&mut self, stream: StreamId) {
        self.ready.push_back(stream);
    }

    pub fn pop(&mut self) -> Option<StreamId> {
        self.ready.pop_front()
    }

    pub fn wait_for_pages(&mut self, stream: StreamId) {
        self.cold.push(stream);
    }

    pub fn pages_loaded(&mut self) {
        self.ready.extend(self.cold.drain(..));
    }
}

/// What is known about all laggards together.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    watches: usize,
    undelivered: Option<i64>,
}

impl Backlog {
    /// Returns the number of laggards.
    pub fn watches(&self) -> usize {
        self.watches
    }

    /// Returns the revision before which all watches that have been live, and whose clients keep up, have received
    /// their events. `None` if none of these watches lags.
    pub fn undelivered(&self) -> Option<i64> {
        self.undelivered
    }

    /// Counts a laggard that needs the revision `next`.
    pub fn add(&mut self, next: i64, was_live: bool) {
        self.watches += 1;
        if was_live && self.undelivered.is_none_or(|oldest| next < oldest) {
            self.undelivered = Some(next);
        }
    }

    pub fn remove(&mut self) {
        self.watches -= 1;
    }

    /// Records that only the watches of slow clients lag.
    pub fn mark_delivered(&mut self) {
        self.undelivered = None;
    }
}
