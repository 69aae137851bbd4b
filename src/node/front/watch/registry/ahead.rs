//! The watches that begin after a cursor, and wait for it.

use crate::watch::collections::ids::WatchIndex;
use crate::watch::collections::lists::{Links, List};
use std::collections::BTreeMap;

/// Watches by the revision at which they begin.
#[derive(Debug, Default)]
pub struct WatchesAhead {
    /// Invariant: no list is empty.
    by_start: BTreeMap<i64, List>,
}

impl WatchesAhead {
    pub fn is_empty(&self) -> bool {
        self.by_start.is_empty()
    }

    /// Returns the first revision at which a watch begins.
    pub fn first_start(&self) -> Option<i64> {
        self.by_start.first_key_value().map(|(start, _)| *start)
    }

    /// Returns a watch that begins at this revision or before.
    pub fn first_reached(&self, revision: i64) -> Option<WatchIndex> {
        let (start, list) = self.by_start.first_key_value()?;
        list.first().filter(|_| *start <= revision)
    }

    pub fn insert(&mut self, start: i64, watch: WatchIndex, links: &mut impl Links) {
        self.by_start.entry(start).or_default().push(watch, links);
    }

    pub fn remove(&mut self, start: i64, watch: WatchIndex, links: &mut impl Links) {
        let list = self.by_start.get_mut(&start);
        let list = list.expect("a watch ahead is in the list of its revision");
        list.remove(watch, links);
        if list.is_empty() {
            self.by_start.remove(&start);
        }
    }
}
