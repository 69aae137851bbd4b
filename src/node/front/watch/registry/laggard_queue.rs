//! The order in which streams read for their laggards.

use crate::watch::collections::ids::{GroupId, StreamId};
use std::collections::VecDeque;

/// A stream whose first laggards have reached a large revision.
#[derive(Debug, Clone, Copy)]
pub struct WaitingStream {
    pub stream: StreamId,
    pub revision: i64,
    /// The group of watches (those with the same interest) whose events have to be encoded over
    /// several turns; `None` if the changes of the revision have to be divided into sorted segments first.
    pub group: Option<GroupId>,
}

/// The streams whose laggards do not wait for their clients. Some of them may have ended.
#[derive(Debug, Default)]
pub struct LaggardQueue {
    ready: VecDeque<StreamId>,
    /// The streams that wait for pages.
    cold: Vec<StreamId>,
    /// The streams that wait for large revisions.
    blocked: VecDeque<WaitingStream>,
}

impl LaggardQueue {
    pub fn is_empty(&self) -> bool {
        self.ready.is_empty() && self.cold.is_empty() && self.blocked.is_empty()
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

    pub fn wait_for_large_revision(&mut self, waiting: WaitingStream) {
        self.blocked.push_back(waiting);
    }

    pub fn first_blocked(&self) -> Option<WaitingStream> {
        self.blocked.front().copied()
    }

    pub fn pop_blocked(&mut self) -> Option<WaitingStream> {
        self.blocked.pop_front()
    }

    pub fn pages_loaded(&mut self) {
        self.ready.extend(self.cold.drain(..));
    }
}

/// What is known about all laggards together.
#[derive(Debug, Default)]
pub struct Backlog {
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

    /// Records that only the watches of slow clients lag. They do not count as undelivered, so the purge does not wait
    /// for them.
    pub fn mark_delivered(&mut self) {
        self.undelivered = None;
    }
}
