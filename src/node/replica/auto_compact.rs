//! Automatic compaction, with the same rules as etcd.
//!
//! - *Periodic*: drops history older than the retention (plus a tenth of the interval). The
//!   interval is the retention, but at most an hour. The current revision is noted ten times per
//!   interval. Once per interval, history is compacted to the oldest noted revision, if that note
//!   is at least as old as the retention.
//! - *Revision*: drops all but the newest `n` revisions, every five minutes.
//!
//! Every member notes the revisions, so that a new leader can continue. Only the leader compacts.

use std::collections::VecDeque;

const SECOND: u64 = 1_000_000_000;
const HOUR: u64 = 3_600 * SECOND;
const REVISION_INTERVAL: u64 = 300 * SECOND;
/// Notes per interval.
const NOTES: u64 = 10;

/// Which history automatic compaction keeps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum AutoCompaction {
    /// All history; only clients compact.
    #[default]
    Off,
    /// The history of the given time, in nanoseconds.
    Periodic(u64),
    /// The given number of the newest revisions.
    Revision(i64),
}

/// The schedule of automatic compaction.
#[derive(Debug)]
pub struct AutoCompactor {
    keep: AutoCompaction,
    /// When to check next.
    next_ns: u64,
    /// Periodic mode: the revisions noted during the last retention period, with their times.
    notes: VecDeque<(u64, i64)>,
    /// Periodic mode: no compaction before this time.
    not_before_ns: u64,
}

impl AutoCompactor {
    /// Creates a schedule that begins now.
    pub fn new(keep: AutoCompaction, now_ns: u64) -> AutoCompactor {
        let first = match keep {
            AutoCompaction::Off => u64::MAX,
            AutoCompaction::Periodic(_) => 0,
            AutoCompaction::Revision(_) => REVISION_INTERVAL,
        };
        AutoCompactor {
            keep,
            next_ns: now_ns.saturating_add(first),
            notes: VecDeque::new(),
            not_before_ns: 0,
        }
    }

    /// Returns when to call [`AutoCompactor::take_due`] next.
    pub fn next_ns(&self) -> u64 {
        self.next_ns
    }

    /// Notes the current `revision` if that is due. Returns the revision to compact to, if this
    /// member `leads` and a compaction is due. If the proposal to compact is lost, a later call
    /// returns the revision again, because `compacted`, the oldest readable one, stays as it is.
    pub fn take_due(
        &mut self,
        leads: bool,
        now_ns: u64,
        revision: i64,
        compacted: i64,
    ) -> Option<i64> {
        if now_ns < self.next_ns {
            return None;
        }
        let is_newer = |revision: &i64| *revision > compacted.max(0);
        match self.keep {
            AutoCompaction::Off => None,
            AutoCompaction::Revision(keep) => {
                self.next_ns = now_ns + REVISION_INTERVAL;
                Some(revision.saturating_sub(keep)).filter(|revision| leads && is_newer(revision))
            }
            AutoCompaction::Periodic(retention) => {
                let interval = retention.min(HOUR);
                let pause = (interval / NOTES).max(1);
                self.next_ns = now_ns + pause;
                let is_due = leads && now_ns >= self.not_before_ns;
                let oldest = self.notes.front().copied();
                let found = oldest
                    .filter(|(noted_ns, _)| is_due && now_ns - noted_ns >= retention)
                    .map(|(_, oldest)| oldest)
                    .filter(is_newer);
                if found.is_some() {
                    self.not_before_ns = now_ns + interval;
                }
                self.notes.push_back((now_ns, revision));
                // Keep the revisions noted during one retention period. At the next check, the
                // oldest of them is old enough to compact to.
                if self.notes.len() as u64 > retention / pause + 1 {
                    self.notes.pop_front();
                }
                found
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs for some hours with one new revision per second. Returns the time and revision of each
    /// compaction.
    fn run(keep: AutoCompaction, hours: u64) -> Vec<(u64, i64)> {
        let begin = 77 * SECOND;
        let mut compactor = AutoCompactor::new(keep, begin);
        let (mut done, mut compacted) = (Vec::new(), -1);
        for second in 0..=hours * 3600 {
            let now = begin + second * SECOND;
            if let Some(revision) = compactor.take_due(true, now, second as i64 + 1, compacted) {
                done.push((second, revision));
                compacted = revision;
            }
            assert!(compactor.next_ns() > now);
        }
        done
    }

    #[test]
    fn off_is_off() {
        assert_eq!(run(AutoCompaction::Off, 100), []);
    }

    #[test]
    fn the_newest_revisions_stay() {
        let done = run(AutoCompaction::Revision(1000), 1);
        // At 300, 600 and 900 s there are fewer than a thousand revisions.
        let expected: Vec<_> = (4..=12)
            .map(|n| (n * 300, n as i64 * 300 + 1 - 1000))
            .collect();
        assert_eq!(done, expected);
    }

    #[test]
    fn a_retention_of_minutes_compacts_each_time_it_has_passed() {
        let done = run(AutoCompaction::Periodic(600 * SECOND), 1);
        // Each compaction is to the revision that was the newest 1.1 retention periods earlier, as
        // in etcd.
        let later = (2..=6).map(|n| (n * 600, (n as i64 - 1) * 600 - 60 + 1));
        let expected: Vec<_> = [(600, 1)].into_iter().chain(later).collect();
        assert_eq!(done, expected);
    }

    #[test]
    fn a_retention_of_hours_compacts_every_hour_after_the_first() {
        let done = run(AutoCompaction::Periodic(5 * HOUR), 9);
        let later = (6..=9).map(|n| (n * 3600, (n as i64 - 5) * 3600 - 360 + 1));
        let expected: Vec<_> = [(5 * 3600, 1)].into_iter().chain(later).collect();
        assert_eq!(done, expected);
    }

    #[test]
    fn what_stands_still_is_compacted_once_even_if_the_first_proposals_are_lost() {
        for keep in [AutoCompaction::Periodic(HOUR), AutoCompaction::Revision(10)] {
            let mut compactor = AutoCompactor::new(keep, 0);
            let (mut proposed, mut compacted) = (0, -1);
            for minute in 0..600 {
                let due = compactor.take_due(true, minute * 60 * SECOND, 50, compacted);
                if let Some(revision) = due {
                    proposed += 1;
                    compacted = if proposed == 3 { revision } else { -1 };
                }
            }
            assert_eq!(proposed, 3, "{keep:?}");
        }
    }

    #[test]
    fn a_stall_makes_up_for_nothing_and_keeps_enough() {
        let mut compactor = AutoCompactor::new(AutoCompaction::Periodic(HOUR), 0);
        assert_eq!(compactor.take_due(true, 0, 1, -1), None);
        assert_eq!(compactor.take_due(true, 50 * HOUR, 100, -1), Some(1));
        assert_eq!(compactor.take_due(true, 50 * HOUR + 1, 200, 1), None);
    }

    #[test]
    fn a_first_note_that_is_late_keeps_enough() {
        let mut compactor = AutoCompactor::new(AutoCompaction::Periodic(24 * HOUR), 0);
        let pause = HOUR / NOTES;
        assert_eq!(compactor.take_due(true, 100 * HOUR, 500, -1), None);
        assert_eq!(compactor.take_due(true, 100 * HOUR + pause, 501, -1), None);
        let due = compactor.take_due(true, 124 * HOUR, 900, -1);
        assert_eq!(due, Some(500), "after the retention");
    }

    #[test]
    fn a_new_leader_compacts_to_what_it_has_noted_before() {
        for (keep, expected) in [
            (AutoCompaction::Periodic(5 * HOUR), (20 - 5) * 60 - 6 + 1),
            (AutoCompaction::Revision(100), 20 * 60 + 1 - 100),
        ] {
            let mut compactor = AutoCompactor::new(keep, 0);
            for minute in 0..20 * 60 {
                let (now, revision) = (minute * 60 * SECOND, minute as i64 + 1);
                assert_eq!(compactor.take_due(false, now, revision, -1), None);
            }
            let due = compactor.take_due(true, 20 * HOUR, 20 * 60 + 1, -1);
            assert_eq!(due, Some(expected), "{keep:?}");
        }
    }
}
