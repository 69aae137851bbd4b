//! The keys of a sleeping front's watches, by which the replica decides whether to wake that front.
//!
//! The replica records in the filter which revisions have changed none of these keys. Whenever the front runs, it
//! moves its head past those without reading their events, which may be purged by then.

use quoin_state::auth::KeySet;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

/// A front creates a filter, and only the replica changes it.
///
/// Invariant: no revision after `quiet_after`, up to `quiet_through`, has changed one of the keys.
#[derive(Debug)]
pub struct WatchFilter {
    keys: KeySet,
    quiet_after: OnceLock<i64>,
    quiet_through: AtomicI64,
    has_ended: AtomicBool,
}

impl WatchFilter {
    /// Creates a filter by which no revision has been checked.
    pub fn new(keys: KeySet) -> WatchFilter {
        WatchFilter {
            keys,
            quiet_after: OnceLock::new(),
            quiet_through: AtomicI64::new(0),
            has_ended: AtomicBool::new(false),
        }
    }

    /// Returns whether a watch may match one of these keys, which are sorted.
    pub fn matches_any(&self, sorted_keys: &[&[u8]]) -> bool {
        self.keys.contains_any(sorted_keys)
    }

    /// Records that the revisions after `after`, up to `through`, match no watch. They must follow those of the
    /// last call.
    pub fn record_quiet(&self, after: i64, through: i64) {
        let is_first = self.quiet_after.set(after).is_ok();
        let before = self.quiet_through.swap(through, Ordering::Release);
        assert!(is_first || before == after, "a revision was not checked");
    }

    /// Records that the replica reports every root to the front again.
    pub fn end(&self) {
        self.has_ended.store(true, Ordering::Release);
    }

    /// Returns whether [`WatchFilter::end`] was called. If so, [`WatchFilter::quiet_from`] is final.
    pub fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }

    /// Returns the revision up to which nothing after `head` matches a watch; at least `head`.
    pub fn quiet_from(&self, head: i64) -> i64 {
        let through = self.quiet_through.load(Ordering::Acquire);
        match self.quiet_after.get() {
            Some(after) if *after <= head => through.max(head),
            _ => head,
        }
    }
}
