//! Lets a front sleep through the revisions that match none of its watches; see [`WatchFilter`].

use super::interest::NO_END;
use super::registry::Watches;
use quoin_node_base::watch_filter::WatchFilter;
use quoin_state::auth::KeySet;
use quoin_state::limits;
use std::sync::Arc;

/// A front sleeps after this many wake-ups in a row that have delivered nothing.
const IDLE_WAKE_UPS_MIN: usize = 2;
/// Building a filter of this many groups takes about as long as a wake-up. A front waits for one more wake-up for
/// each such number, so that filters never cost much more than they save.
const GROUPS_PER_WAKE_UP: usize = 16;

impl<O: Copy> Watches<O> {
    /// Returns the filter, while the front sleeps.
    pub fn filter(&self) -> Option<&Arc<WatchFilter>> {
        self.head.filter()
    }

    /// Builds a filter if that pays after this many wake-ups that have delivered nothing.
    pub fn sleep_if_idle(&mut self, idle_wake_ups: usize) {
        let groups = self.groups.len();
        let pays = idle_wake_ups >= IDLE_WAKE_UPS_MIN + groups / GROUPS_PER_WAKE_UP;
        let fits = (1..=limits::WATCH_FILTER_GROUPS).contains(&groups)
            && self.groups.key_bytes() <= limits::WATCH_FILTER_BYTES;
        // A watch that begins in the future needs a turn when the head reaches it.
        let can_sleep = self.ahead.is_empty() && !self.has_work();
        if self.filter().is_some() || !(pays && fits && can_sleep) {
            return;
        }
        let ranges = self.groups.interests().map(|interest| {
            let range_end = interest.end().unwrap_or(NO_END);
            (interest.start(), range_end)
        });
        self.head
            .set_filter(Some(WatchFilter::new(KeySet::new(ranges))));
    }

    /// Moves the head past the revisions that the filter has ruled out, but not beyond `revision_max`.
    ///
    /// Call this after a root is pinned, and before its events are read: the purge may have removed all quiet
    /// revisions from that root.
    pub fn skip_quiet_revisions(&mut self, revision_max: i64) {
        self.head.skip_quiet_revisions(revision_max);
    }
}
