//! Lets a front sleep through the revisions that match none of its watches; see [`WatchFilter`].

use crate::watch::groups::interest::NO_END;
use crate::watch::registry::Registry;
use quoin_node_base::watch_filter::WatchFilter;
use quoin_state::auth::KeySet;
use quoin_state::limits;

/// A front with more different watches than this is woken for every root, because building its filter would
/// take longer than a turn.
const WATCH_FILTER_GROUPS: usize = 4_096;
/// The same for the bytes of their keys.
const WATCH_FILTER_BYTES: usize = limits::MIB;

/// A front sleeps after this many wake-ups in a row that have delivered nothing.
const IDLE_WAKE_UPS_MIN: usize = 2;
/// Building a filter of this many groups takes about as long as a wake-up. A front waits for one more wake-up for
/// each such number, so that filters never cost much more than they save.
const GROUPS_PER_WAKE_UP: usize = 16;

/// Builds a filter if that pays after this many wake-ups that have delivered nothing.
pub fn sleep_if_idle<O: Copy>(registry: &mut Registry<O>, idle_wake_ups: usize) {
    let groups = registry.groups().len();
    let pays = idle_wake_ups >= IDLE_WAKE_UPS_MIN + groups / GROUPS_PER_WAKE_UP;
    let fits = (1..=WATCH_FILTER_GROUPS).contains(&groups)
        && registry.groups().key_bytes() <= WATCH_FILTER_BYTES;
    // A watch that begins in the future needs a turn when the head reaches it, which a sleeping front would not get if
    // that revision matches no watch. So the front stays awake while it has one.
    let can_sleep = registry.first_start_ahead().is_none() && !registry.has_work();
    if registry.head().filter().is_some() || !(pays && fits && can_sleep) {
        return;
    }
    let ranges = registry.groups().interests().map(|interest| {
        let range_end = interest.end().unwrap_or(NO_END);
        (interest.start(), range_end)
    });
    let filter = WatchFilter::new(KeySet::new(ranges));
    registry.head_mut().set_filter(Some(filter));
}
