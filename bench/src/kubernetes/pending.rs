//! Checks that every change reaches the watch of its resource.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

/// The changes for which either the response or the event has not arrived yet. Each change has a
/// revision of its own.
#[derive(Debug, Clone, Default)]
pub struct PendingChanges {
    /// The revisions of changes that the server has confirmed, and when it did.
    without_event: HashMap<i64, Instant>,
    /// The revisions of changes whose events have not arrived in time.
    overdue: HashSet<i64>,
    /// The revisions of events. If a call fails although its change was made, its event stays here.
    without_response: HashSet<i64>,
}

impl PendingChanges {
    /// Records that the server has confirmed a change.
    pub fn record_response(&mut self, revision: i64) {
        if !self.without_response.remove(&revision) {
            self.without_event.insert(revision, Instant::now());
        }
    }

    /// Records that the event of a change has arrived; returns whether it did in time.
    pub fn record_event(&mut self, revision: i64) -> bool {
        if self.overdue.remove(&revision) {
            return false;
        }
        if self.without_event.remove(&revision).is_none() {
            self.without_response.insert(revision);
        }
        true
    }

    /// Stops waiting for the events of changes that were confirmed at least `limit` ago; returns
    /// their number.
    pub fn expire(&mut self, limit: Duration) -> usize {
        let before = self.overdue.len();
        let expired = self
            .without_event
            .extract_if(|_, confirmed| confirmed.elapsed() >= limit);
        self.overdue.extend(expired.map(|(revision, _)| revision));
        self.overdue.len() - before
    }

    /// Returns the number of confirmed changes whose events may still arrive in time.
    pub fn missing_events(&self) -> usize {
        self.without_event.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_event_and_the_response_may_arrive_in_any_order() {
        let mut changes = PendingChanges::default();
        changes.record_response(5);
        changes.record_event(6);
        assert_eq!(changes.missing_events(), 1);
        changes.record_event(5);
        changes.record_response(6);
        assert_eq!(changes.missing_events(), 0);
        changes.record_response(7);
        assert_eq!(changes.missing_events(), 1);
    }

    #[test]
    fn an_event_may_arrive_too_late() {
        let mut changes = PendingChanges::default();
        changes.record_response(5);
        assert_eq!(changes.expire(Duration::from_secs(3600)), 0);
        assert_eq!(changes.expire(Duration::ZERO), 1);
        assert_eq!(
            (changes.missing_events(), changes.record_event(5)),
            (0, false)
        );
        assert!(changes.record_event(6));
    }
}
