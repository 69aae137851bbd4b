//! Reports new roots to the fronts whose watches they may concern.

use crate::messages::ReplicaOutput;
use quoin_node_base::messages::{FrontId, FrontInput};
use quoin_node_base::watch_filter::WatchFilter;
use quoin_state::auth::AuthState;
use quoin_storage::mvcc::{Horizon, Revision, View};
use quoin_storage::tree::{Reader, Snapshot};
use std::collections::btree_map::{BTreeMap, Entry};
use std::sync::Arc;

/// The events of one root that the replica matches with the filters. If there are more, it wakes the fronts.
const WATCH_FILTER_EVENTS: usize = 8_192;

/// A front with watches.
#[derive(Debug)]
struct Subscriber {
    /// Present while the front sleeps.
    filter: Option<Arc<WatchFilter>>,
}

/// The fronts with watches, and what they were last notified of.
#[derive(Debug, Default)]
pub struct Subscribers {
    fronts: BTreeMap<FrontId, Subscriber>,
    /// The fronts that the end of this turn notifies; a front may occur twice.
    due: Vec<FrontId>,
    revision: i64,
    compacted: i64,
    users: AuthState,
}

impl Subscribers {
    /// Records whether a front has watches.
    pub fn set_watching(&mut self, front: FrontId, has_watches: bool) {
        if !has_watches {
            self.fronts.remove(&front);
        } else if let Entry::Vacant(entry) = self.fronts.entry(front) {
            entry.insert(Subscriber { filter: None });
            // It may have read the store before the newest root was published.
            self.due.push(front);
        }
    }

    /// Replaces the filter of a front.
    pub fn set_filter(&mut self, front: FrontId, filter: Option<Arc<WatchFilter>>) {
        if let Some(subscriber) = self.fronts.get_mut(&front)
            && std::mem::replace(&mut subscriber.filter, filter).is_some()
        {
            // The old filter may have hidden the events of a new watch.
            self.due.push(front);
        }
    }

    /// Records the state of users and roles in the newest root; returns whether it is new.
    pub fn set_users(&mut self, users: AuthState) -> bool {
        let is_new = std::mem::replace(&mut self.users, users) != users;
        if is_new {
            // Any watch may have lost its permission.
            self.due.extend(self.fronts.keys());
        }
        is_new
    }

    /// Reports the root with this horizon. Without a `reader`, every revision wakes all fronts.
    pub fn notify(
        &mut self,
        horizon: &Horizon,
        reader: Option<&Reader>,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) {
        if self.revision != horizon.revision {
            let has_filters = self.fronts.values().any(|front| front.filter.is_some());
            let root = reader
                .filter(|_| has_filters)
                .map(|reader| reader.pin_in_place(now_ns));
            self.advance(horizon.revision, root.as_ref());
        }
        if self.compacted != horizon.compacted {
            self.compacted = horizon.compacted;
            // The purge waits until each front has reported the progress of its watches.
            self.due.extend(self.fronts.keys());
        }
        self.due.sort_unstable();
        self.due.dedup();
        for front in self.due.drain(..) {
            out.push(ReplicaOutput::Front(front, FrontInput::Published));
        }
    }

    /// Finds the fronts that the revisions up to `revision` may concern.
    fn advance(&mut self, revision: i64, root: Option<&Snapshot<'_>>) {
        let after = std::mem::replace(&mut self.revision, revision);
        let keys = root.and_then(|root| changed_keys(root, after, revision));
        for (front, subscriber) in &mut self.fronts {
            if let (Some(filter), Some(keys)) = (&subscriber.filter, &keys)
                && !filter.matches_any(keys)
            {
                filter.record_quiet(after, revision);
                continue;
            }
            if let Some(filter) = subscriber.filter.take() {
                filter.end();
            }
            self.due.push(*front);
        }
    }
}

/// Returns the sorted keys that the revisions after `after`, up to `through`, have changed; `None` if they are too
/// many, or cannot be read. The fronts then read the events themselves, and report any damage.
fn changed_keys<'r>(root: &'r Snapshot<'_>, after: i64, through: i64) -> Option<Vec<&'r [u8]>> {
    let horizon = Horizon::decode(root.user_data()).ok()?;
    let mut keys = Vec::new();
    let read = View::new(root, horizon).unpurged_events(Revision::first(after + 1), &mut |event| {
        keys.push(event.key);
        Ok(keys.len() <= WATCH_FILTER_EVENTS)
    });
    if read.is_err() || horizon.revision != through || keys.len() > WATCH_FILTER_EVENTS {
        return None;
    }
    keys.sort_unstable();
    Some(keys)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRONT: FrontId = FrontId(1);

    /// Returns the fronts that are notified of a root.
    fn notified(subscribers: &mut Subscribers, revision: i64, compacted: i64) -> Vec<FrontId> {
        let horizon = Horizon {
            revision,
            compacted,
            kept: -1,
        };
        let mut out = Vec::new();
        subscribers.notify(&horizon, None, 0, &mut out);
        let fronts = out.iter().map(|output| match output {
            ReplicaOutput::Front(front, FrontInput::Published) => *front,
            other => panic!("{other:?}"),
        });
        fronts.collect()
    }

    #[test]
    fn fronts_with_watches_are_notified_of_each_root_once() {
        let mut subscribers = Subscribers::default();
        assert_eq!(notified(&mut subscribers, 5, -1), []);
        subscribers.set_watching(FRONT, true);
        assert_eq!(notified(&mut subscribers, 5, -1), [FRONT]);
        subscribers.set_watching(FRONT, true);
        assert_eq!(notified(&mut subscribers, 5, -1), []);
        assert_eq!(notified(&mut subscribers, 6, -1), [FRONT]);
        assert_eq!(notified(&mut subscribers, 6, 3), [FRONT], "a compaction");
        subscribers.set_watching(FRONT, false);
        assert_eq!(notified(&mut subscribers, 7, 3), []);
    }
}
