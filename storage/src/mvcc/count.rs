//! Counts the keys of an interval at a revision, in several steps. No root is pinned between steps.

use super::error::Error;
use super::find::{event_at, scan_events, try_scan};
use super::read::View;
use super::record::LatestView;
use super::revision::Revision;
use crate::tree::{Interval, ScanMode, TreeId, TreeRead};

/// A running count of the keys in an interval; the result is exact.
///
/// At the newest revision the tree's own counts give the result. At an older revision there are two
/// methods. Normally the current count is corrected by the events after that revision, some of
/// which created or deleted keys of the interval. If the interval has fewer keys than there were
/// events, its keys are visited instead.
#[derive(Debug, Clone)]
pub struct KeyCounter {
    revision: i64,
    /// The newest revision when the count began: later changes are ignored.
    through: i64,
    /// Number of keys in the interval at `through`.
    current_count: u64,
    method: CountMethod,
    /// Number of steps taken.
    steps: u64,
}

#[derive(Debug, Clone)]
enum CountMethod {
    /// Visits the keys from `next` on. After `left` more steps the counter changes to `Events`,
    /// because entries of deleted keys and searches for old revisions can take more steps than
    /// there are live keys.
    Keys {
        next: Vec<u8>,
        count: u64,
        left: u64,
    },
    /// Visits the events from `next` on.
    Events {
        next: Revision,
        created: u64,
        deleted: u64,
    },
    /// The finished count.
    Done(u64),
}

impl<T: TreeRead> View<'_, T> {
    /// Counts the keys of an interval at a revision exactly. See [`KeyCounter`] for the cost.
    pub fn count_at(&self, interval: Interval<'_>, revision: i64) -> Result<u64, Error> {
        let mut counter = KeyCounter::new(self, interval, revision)?;
        loop {
            if let Some(count) = counter.step(self, interval, u64::MAX)? {
                return Ok(count);
            }
        }
    }
}

impl KeyCounter {
    /// Begins to count the keys of an interval at a revision.
    pub fn new<T: TreeRead>(
        view: &View<'_, T>,
        interval: Interval<'_>,
        revision: i64,
    ) -> Result<KeyCounter, Error> {
        let revision = view.resolve(revision)?;
        let tree = view.tree();
        let through = view.horizon().revision;
        let mut walk = KeyCounter {
            revision,
            through,
            current_count: tree.count(TreeId::Key, interval)?,
            method: CountMethod::Done(0),
            steps: 0,
        };
        if revision == through {
            walk.method = CountMethod::Done(walk.current_count);
            return Ok(walk);
        }
        let first_since = Revision::first(revision + 1).to_key();
        let since = Interval {
            start: &first_since,
            end: None,
        };
        let events = tree.count(TreeId::Revision, since)?;
        if walk.current_count < events {
            walk.count_by_keys(interval, events)
        } else {
            walk.count_by_events()
        }
        Ok(walk)
    }

    pub(super) fn count_by_keys(&mut self, interval: Interval<'_>, steps_max: u64) {
        self.method = CountMethod::Keys {
            next: interval.start.to_vec(),
            count: 0,
            left: steps_max,
        };
    }

    pub(super) fn count_by_events(&mut self) {
        self.method = CountMethod::Events {
            next: Revision::first(self.revision + 1),
            created: 0,
            deleted: 0,
        };
    }

    /// Returns the number of steps taken.
    pub fn steps(&self) -> u64 {
        self.steps
    }

    /// Continues the count for about `steps_max` steps (at least one); a step reads one tree entry.
    /// Returns the count once it is known. The view may be of a later root, but the interval must
    /// be the same.
    pub fn step<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        interval: Interval<'_>,
        steps_max: u64,
    ) -> Result<Option<u64>, Error> {
        view.resolve(self.revision)?;
        match self.method {
            CountMethod::Done(count) => return Ok(Some(count)),
            CountMethod::Keys { .. } => self.walk_keys(view, interval, steps_max.max(1))?,
            CountMethod::Events { .. } => self.walk_events(view, interval, steps_max.max(1))?,
        }
        match self.method {
            CountMethod::Done(count) => Ok(Some(count)),
            CountMethod::Keys { .. } | CountMethod::Events { .. } => Ok(None),
        }
    }

    fn walk_keys<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        interval: Interval<'_>,
        steps_max: u64,
    ) -> Result<(), Error> {
        let CountMethod::Keys { next, count, left } = &mut self.method else {
            return Ok(());
        };
        let tree = view.tree();
        let revision = self.revision;
        let rest = Interval {
            start: next,
            end: interval.end,
        };
        let mut steps = 0;
        let mut beyond = None;
        try_scan(
            tree,
            TreeId::Key,
            rest,
            ScanMode::WITH_REMOVED,
            |key, entry| {
                if steps >= steps_max.min(*left) {
                    beyond = Some(key.to_vec());
                    return Ok(false);
                }
                steps += 1;
                if entry.is_empty() {
                    // The removal of this key is still in the write buffer.
                    return Ok(true);
                }
                let entry = LatestView::decode(key, entry)?;
                let live = if entry.fields.latest.main <= revision {
                    !entry.fields.tombstone
                } else if !entry.fields.tombstone && entry.fields.create <= revision {
                    // It was only updated since.
                    true
                } else {
                    event_at(tree, key, &entry, revision, &mut steps)?.is_some()
                };
                *count += u64::from(live);
                Ok(true)
            },
        )?;
        *left = left.saturating_sub(steps);
        self.steps += steps;
        match beyond {
            None => self.method = CountMethod::Done(*count),
            Some(_) if *left == 0 => self.count_by_events(),
            Some(key) => *next = key,
        }
        Ok(())
    }

    fn walk_events<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        interval: Interval<'_>,
        steps_max: u64,
    ) -> Result<(), Error> {
        let CountMethod::Events {
            next,
            created,
            deleted,
        } = &mut self.method
        else {
            return Ok(());
        };
        let mut steps = 0;
        let mut beyond = None;
        let end = Revision::first(self.through + 1);
        scan_events(view.tree(), *next, end, |at, event| {
            if steps == steps_max {
                beyond = Some(at);
                return Ok(false);
            }
            steps += 1;
            if interval.contains(event.key) {
                *created += u64::from(event.creates());
                *deleted += u64::from(event.fields.tombstone);
            }
            Ok(true)
        })?;
        self.steps += steps;
        if let Some(at) = beyond {
            *next = at;
            return Ok(());
        }
        let count = (self.current_count + *deleted).checked_sub(*created);
        self.method = CountMethod::Done(count.ok_or_else(|| {
            let what = "fewer keys than the events created";
            Error::corrupt(TreeId::Key, interval.start, what)
        })?);
        Ok(())
    }
}
