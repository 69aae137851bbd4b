//! Reads at any retained revision.

use super::error::Error;
use super::event::{Event, KeyMetadata, KeyValue};
use super::find::{decode_key_put, entry, event_at, scan_events, try_scan};
use super::meta::Horizon;
use super::record::{EventView, LatestView};
use super::revision::Revision;
use super::value::Value;
use crate::tree::{Interval, ScanMode, TreeId, TreeRead};

/// At the newest revision, this many deleted keys take one step of a scan: a glance at the entry shows
/// that there is nothing else to read.
const DELETED_KEYS_PER_STEP: u64 = 16;

/// A store as of one published root: its trees, and how far its history reaches.
///
/// Methods that take a revision treat 0 or less as the newest.
#[derive(Debug)]
pub struct View<'a, T> {
    pub(super) tree: &'a T,
    horizon: Horizon,
}

impl<T> Clone for View<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for View<'_, T> {}

/// A live key found by a scan; its value is looked up only on request.
#[derive(Clone, Copy)]
pub struct ScanItem<'v> {
    /// The key.
    pub key: &'v [u8],
    /// Everything but the value.
    pub latest: KeyMetadata,
    pub(super) source: ValueSource<'v>,
}

#[derive(Clone, Copy)]
pub(super) enum ValueSource<'v> {
    Value(Value<'v>),
    /// The record of the event, which is not checked yet.
    Event(&'v [u8]),
    Tree(&'v dyn TreeRead),
}

impl<'v> ScanItem<'v> {
    /// Looks up the value.
    #[inline]
    pub fn value(&self) -> Result<Value<'v>, Error> {
        let at = self.latest.revision;
        let event = match self.source {
            ValueSource::Value(value) => return Ok(value),
            ValueSource::Event(event) => Some(event),
            ValueSource::Tree(tree) => tree.get_near(TreeId::Revision, &at.to_key())?,
        };
        Ok(decode_key_put(self.key, at, event)?.value)
    }

    /// Looks up the value and returns it with the key and its metadata.
    #[inline]
    pub fn key_value(&self) -> Result<KeyValue<'v>, Error> {
        Ok(self.latest.pair(self.key, self.value()?))
    }

    fn of_event(revision: Revision, event: &EventView<'v>) -> ScanItem<'v> {
        ScanItem {
            key: event.key,
            latest: event.latest_fields(revision).into(),
            source: ValueSource::Value(event.value),
        }
    }
}

impl<'a, T: TreeRead> View<'a, T> {
    /// Creates a view of the store in `tree`, whose meta record has this horizon.
    pub fn new(tree: &'a T, horizon: Horizon) -> View<'a, T> {
        View { tree, horizon }
    }

    /// Returns the underlying tree, for state that is stored next to the keys.
    pub fn tree(&self) -> &'a T {
        self.tree
    }

    /// Returns how far history reaches.
    pub fn horizon(&self) -> Horizon {
        self.horizon
    }

    /// Returns a view for a reader that began before a compaction: it can still read every revision
    /// that the purge has not reached.
    ///
    /// A purge that has reached some revision has removed only events that were superseded up to
    /// there. So every read at that revision or a later one is complete.
    #[must_use]
    pub fn unpurged(&self) -> View<'a, T> {
        let horizon = Horizon {
            compacted: self.horizon.kept,
            ..self.horizon
        };
        View { horizon, ..*self }
    }

    /// Returns the revision at which a read takes place: the newest if `revision` is 0 or less.
    /// Fails if it is not readable.
    pub fn resolve(&self, revision: i64) -> Result<i64, Error> {
        let Horizon {
            revision: current,
            compacted,
            ..
        } = self.horizon;
        if revision <= 0 {
            Ok(current)
        } else if revision > current {
            Err(Error::FutureRevision { current })
        } else if revision < compacted {
            Err(Error::Compacted { compacted })
        } else {
            Ok(revision)
        }
    }

    /// Returns the state of a key after its latest event; `None` if the key does not exist.
    #[inline]
    pub fn latest(&self, key: &[u8]) -> Result<Option<KeyMetadata>, Error> {
        let Some(entry) = entry(self.tree, key)? else {
            return Ok(None);
        };
        Ok((!entry.fields.tombstone).then(|| KeyMetadata::from(entry.fields)))
    }

    /// Returns the newest state of a key. A client's get tries [`View::get_together`] first.
    pub fn get(&self, key: &[u8]) -> Result<Option<KeyValue<'a>>, Error> {
        self.get_at(key, 0)
    }

    /// Returns the state of a key at a revision.
    pub fn get_at(&self, key: &[u8], revision: i64) -> Result<Option<KeyValue<'a>>, Error> {
        let revision = self.resolve(revision)?;
        let Some(entry) = entry(self.tree, key)? else {
            return Ok(None);
        };
        let Some((at, event)) = event_at(self.tree, key, &entry, revision, &mut 0)? else {
            return Ok(None);
        };
        Ok(Some(Event::of(at, &event).key_value()))
    }

    /// Like [`View::get_at`], but the value is looked up only on request.
    #[inline]
    pub fn item(&self, key: &'a [u8], revision: i64) -> Result<Option<ScanItem<'a>>, Error> {
        let revision = self.resolve(revision)?;
        match self.tree.get(TreeId::Key, key)? {
            Some(entry) => self.item_at(key, entry, revision),
            None => Ok(None),
        }
    }

    /// Returns an item that was found earlier with this metadata, without another look-up of its key.
    pub fn item_again(&self, key: &'a [u8], latest: KeyMetadata) -> ScanItem<'a> {
        ScanItem {
            key,
            latest,
            source: ValueSource::Tree(self.tree),
        }
    }

    /// Visits the live keys of an interval in ascending order until `visit` returns `false`.
    pub fn scan_at(
        &self,
        interval: Interval<'_>,
        revision: i64,
        visit: &mut dyn FnMut(&ScanItem<'_>) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        self.scan_part(interval, revision, false, &mut { u64::MAX }, visit)?;
        Ok(())
    }

    /// Visits the live keys of an interval, ascending or, if `reverse`, descending, until `steps`
    /// are used up: each entry of the tree that is read takes one step. At the newest revision, the
    /// entry of a deleted key takes only a sixteenth, and long sequences of them are skipped. At
    /// least one entry is read, if there is any.
    ///
    /// Returns the key at which to continue, or `None` at the end of the interval. If `visit` has
    /// returned `false`, the result is the key that was passed to it.
    pub fn scan_part(
        &self,
        interval: Interval<'_>,
        revision: i64,
        reverse: bool,
        steps: &mut u64,
        visit: &mut dyn FnMut(&ScanItem<'a>) -> Result<bool, Error>,
    ) -> Result<Option<Vec<u8>>, Error> {
        let revision = self.resolve(revision)?;
        let mode = ScanMode {
            reverse,
            // All keys that exist at the newest revision are counted.
            only_counted: revision == self.horizon.revision,
            with_removed: true,
        };
        let mut first = true;
        let mut rest = None;
        let mut deleted_keys = 0;
        let each = |key: &'a [u8], entry: &'a [u8]| -> Result<bool, Error> {
            if *steps == 0 && !first {
                rest = Some(key.to_vec());
                return Ok(false);
            }
            first = false;
            let item = self.item_at(key, entry, revision)?;
            if item.is_none() && mode.only_counted {
                // The first one takes the step, so that a series of short scans is not free.
                if deleted_keys % DELETED_KEYS_PER_STEP == 0 {
                    *steps = steps.saturating_sub(1);
                }
                deleted_keys += 1;
                return Ok(true);
            }
            *steps = steps.saturating_sub(1);
            let keep_going = item.map_or(Ok(true), |item| visit(&item))?;
            if !keep_going {
                rest = Some(key.to_vec());
            }
            Ok(keep_going)
        };
        try_scan(self.tree, TreeId::Key, interval, mode, each)?;
        Ok(rest)
    }

    /// Makes the look-ups of [`View::scan_part`] for as long as `goes_on`, which learns whether each has
    /// succeeded. Unlike that scan, it does not end at the first old version that cannot be read.
    pub fn probe_versions(
        &self,
        interval: Interval<'_>,
        revision: i64,
        reverse: bool,
        mut goes_on: impl FnMut(bool) -> bool,
    ) {
        let mode = ScanMode {
            reverse,
            ..ScanMode::WITH_REMOVED
        };
        let each = |key, entry| Ok(goes_on(self.item_at(key, entry, revision).is_ok()));
        let _ = try_scan(self.tree, TreeId::Key, interval, mode, each);
    }

    /// Returns the state that an entry of the key tree has at a revision; `None` if the key did not
    /// exist then.
    #[inline(always)]
    fn item_at(
        &self,
        key: &'a [u8],
        entry: &'a [u8],
        revision: i64,
    ) -> Result<Option<ScanItem<'a>>, Error> {
        if entry.is_empty() {
            // The removal of this key is still in the write buffer.
            return Ok(None);
        }
        let entry = LatestView::decode(key, entry)?;
        if entry.fields.latest.main > revision {
            let event = event_at(self.tree, key, &entry, revision, &mut 0)?;
            return Ok(event.map(|(at, event)| ScanItem::of_event(at, &event)));
        }
        Ok((!entry.fields.tombstone).then(|| ScanItem {
            key,
            latest: entry.fields.into(),
            source: ValueSource::Tree(self.tree),
        }))
    }

    /// Visits all changes from `from` on, in order, until `visit` returns `false`. Fails if `from`
    /// lies before the oldest readable revision.
    pub fn events(
        &self,
        from: Revision,
        visit: &mut dyn FnMut(&Event<'a>) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let compacted = self.horizon.compacted;
        if from.main < compacted {
            return Err(Error::Compacted { compacted });
        }
        self.unpurged_events(from, visit)
    }

    /// Like [`View::events`], but `from` may also lie before the compacted revision if the purge
    /// has not reached it yet: every change from [`Horizon::kept`] on still exists.
    pub fn unpurged_events(
        &self,
        from: Revision,
        visit: &mut dyn FnMut(&Event<'a>) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        if from.main < self.horizon.kept {
            let compacted = self.horizon.compacted;
            return Err(Error::Compacted { compacted });
        }
        let from = Revision {
            main: from.main.max(0),
            ..from
        };
        let end = Revision::first(self.horizon.revision + 1);
        scan_events(self.tree, from, end, |at, event| {
            visit(&Event::of(at, &event))
        })
    }

    /// Visits the changes that still exist from `from` up to and including the revision `through`,
    /// regardless of how far the purge has progressed. Stops when `visit` returns `false` or after
    /// `events_max` changes.
    ///
    /// Returns the position at which to continue, or `None` at the end. If `visit` has returned
    /// `false`, the result is the position of the change that was passed to it.
    pub fn history_part(
        &self,
        from: Revision,
        through: i64,
        events_max: usize,
        visit: &mut dyn FnMut(&Event<'a>) -> Result<bool, Error>,
    ) -> Result<Option<Revision>, Error> {
        let through = through.min(self.horizon.revision);
        if through < 0 {
            return Ok(None);
        }
        let mut events = 0;
        let mut rest = None;
        scan_events(
            self.tree,
            from,
            Revision::first(through + 1),
            |at, event| {
                let keep_going = events < events_max.max(1) && visit(&Event::of(at, &event))?;
                events += 1;
                if !keep_going {
                    rest = Some(at);
                }
                Ok(keep_going)
            },
        )?;
        Ok(rest)
    }

    /// Removes from `events` those up to the revision `through` that do not determine the value of their
    /// key at `revision`, which must be readable.
    ///
    /// The look-up of a key at an old revision takes longer the more versions the key has. So it is
    /// skipped for each event that another one in `events` has superseded.
    pub fn retain_live(
        &self,
        events: &mut Vec<Event<'_>>,
        through: i64,
        revision: i64,
    ) -> Result<(), Error> {
        let mut superseded: Vec<Revision> = events
            .iter()
            .filter(|event| event.revision.main <= revision)
            .map(|event| event.prev)
            .collect();
        superseded.sort_unstable();
        for event in std::mem::take(events) {
            if event.revision.main > through
                || superseded.binary_search(&event.revision).is_err()
                    && self.is_live_at(&event, revision)?
            {
                events.push(event);
            }
        }
        Ok(())
    }

    /// Returns whether `event` is the put that gave its key the value that it has at `revision`;
    /// `false` if the key does not exist then. The revision must be readable.
    pub(super) fn is_live_at(&self, event: &Event<'_>, revision: i64) -> Result<bool, Error> {
        let Some(entry) = entry(self.tree, event.key)? else {
            return Ok(false);
        };
        let found = event_at(self.tree, event.key, &entry, revision, &mut 0)?;
        Ok(found.is_some_and(|(at, _)| at == event.revision))
    }

    /// Returns the change at one position in history; `None` if there is none, or if it was purged.
    pub fn event(&self, at: Revision) -> Result<Option<Event<'a>>, Error> {
        let key = at.to_key();
        let Some(event) = self.tree.get_near(TreeId::Revision, &key)? else {
            return Ok(None);
        };
        Ok(Some(Event::of(at, &EventView::decode(at, event)?)))
    }
}
