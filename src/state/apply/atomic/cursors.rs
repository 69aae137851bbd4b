//! Finds the items that have no mark.
//!
//! A queue has its open claims and any number of deleted keys in front of its next item. A *cursor* lets the
//! search begin after them. It is a cache of one member, so it changes the work, and never the result.

use crate::apply::failure::Failure;
use crate::apply::replicated_limits::{CLAIM_KEY_BYTES_MAX, MARKED_ITEM_STEPS, TXN_KEYS_MAX};
use crate::limits;
use quoin_protocol::api::{ClaimPrefixes, Error};
use quoin_storage::mvcc::state::prefix_end;
use quoin_storage::mvcc::{self, Event, Revision, ScanItem, View};
use quoin_storage::tree::{Interval, TreeRead};
use std::collections::BTreeMap;

/// With more cursors than this, all are dropped. Each holds at most three keys.
const CURSORS_MAX: usize = 256;
/// A cursor that is more events behind than this starts again at the first item.
const EVENTS_MAX: u64 = 1_024;
/// Looking a key up takes about as long as scanning this many.
const READS_PER_LOOK_UP: u64 = 8;

/// The cursors of the queues that were searched last.
///
/// They are valid for one history. If a view had changes that are not committed in the end, the cursors must be
/// dropped, because its revisions will be used again.
#[derive(Debug, Default)]
pub struct ClaimCursors {
    /// By the prefix of the marks, because several kinds of consumers may mark the same items.
    by_marks: BTreeMap<Vec<u8>, Cursor>,
}

/// A position among the items. Invariant: at `revision`, each item before it had a mark.
#[derive(Debug, Default)]
struct Cursor {
    /// The prefix of the items.
    items: Vec<u8>,
    /// The position, without that prefix.
    rest: Vec<u8>,
    revision: i64,
    /// The number of items before the position at that revision, if it is known.
    items_before: Option<u64>,
}

impl ClaimCursors {
    /// Returns whether a claim could succeed in this state, because an item has no mark. Fails like a claim if
    /// too many marked items come first. Adds the work to `reads`, in tree entries.
    pub fn can_claim<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        prefixes: ClaimPrefixes<'_>,
        reads: &mut u64,
    ) -> Result<bool, Failure> {
        self.has_unmarked(view, prefixes, reads, &mut |_| true)
    }

    /// Like [`ClaimCursors::can_claim`], but passes over the items for which `is_wanted` returns `false`.
    pub fn has_unmarked<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        prefixes: ClaimPrefixes<'_>,
        reads: &mut u64,
        is_wanted: &mut dyn FnMut(&ScanItem<'_>) -> bool,
    ) -> Result<bool, Failure> {
        let skipped_max = TXN_KEYS_MAX / MARKED_ITEM_STEPS;
        let mut has_found = false;
        self.visit_unmarked(view, prefixes, skipped_max, reads, &mut |item| {
            has_found = is_wanted(item);
            !has_found
        })?;
        Ok(has_found)
    }

    /// Visits the items without a mark in order, until `visit` returns `false`. Returns the number of marked items
    /// before that point, including those before the cursor, and fails if it exceeds `skipped_max`. Adds the work
    /// to `reads`.
    pub(super) fn visit_unmarked<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        prefixes: ClaimPrefixes<'_>,
        skipped_max: u64,
        reads: &mut u64,
        visit: &mut dyn FnMut(&ScanItem<'_>) -> bool,
    ) -> Result<u64, Failure> {
        let cursor = self.cursor_at(view, prefixes, reads);
        let start = [prefixes.items, cursor.rest.as_slice()].concat();
        let end = prefix_end(prefixes.items);
        let interval = Interval {
            start: &start,
            end: end.as_deref(),
        };
        let count = || view.count_at(Interval::new(prefixes.items, &start), 0);
        let mut skipped = cursor.items_before.map_or_else(count, Ok)?;
        debug_assert!(count().ok().is_none_or(|count| count == skipped));
        cursor.items_before = Some(skipped);
        let mut has_found = false;
        let mut mark = prefixes.marks.to_vec();
        let mut entries_left = u64::MAX;
        view.scan_part(interval, 0, false, &mut entries_left, &mut |item| {
            let rest = item.key.get(prefixes.items.len()..).unwrap_or_default();
            if !has_found {
                cursor.move_to(rest, Some(skipped));
            }
            mark.truncate(prefixes.marks.len());
            mark.extend_from_slice(rest);
            *reads += READS_PER_LOOK_UP;
            if view.latest(&mark)?.is_some() {
                skipped += 1;
                return Ok(skipped <= skipped_max);
            }
            has_found = true;
            Ok(visit(item))
        })?;
        *reads += u64::MAX - entries_left;
        if skipped > skipped_max {
            return Err(Error::TooManyMarks.into());
        }
        Ok(skipped)
    }

    /// Returns the cursor of a queue, valid for the view's revision.
    fn cursor_at<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        prefixes: ClaimPrefixes<'_>,
        reads: &mut u64,
    ) -> &mut Cursor {
        if !self.by_marks.contains_key(prefixes.marks) {
            if self.by_marks.len() >= CURSORS_MAX {
                self.by_marks.clear();
            }
            let marks = prefixes.marks.to_vec();
            self.by_marks.insert(marks, Cursor::default());
        }
        let cursor = self.by_marks.get_mut(prefixes.marks).expect("it exists");
        // Damage in the events of other keys must not fail a claim.
        let is_valid = cursor.items == prefixes.items
            && cursor.follow_events(view, prefixes, reads).unwrap_or(false);
        if !is_valid {
            prefixes.items.clone_into(&mut cursor.items);
            cursor.move_to(b"", Some(0));
        }
        cursor.revision = view.horizon().revision;
        cursor
    }
}

impl Cursor {
    /// Moves to a position, or before it if it is long: the invariant holds for every earlier one, too.
    fn move_to(&mut self, rest: &[u8], items_before: Option<u64>) {
        rest[..rest.len().min(CLAIM_KEY_BYTES_MAX)].clone_into(&mut self.rest);
        self.items_before = items_before.filter(|_| self.rest.len() == rest.len());
    }

    /// Updates the number of items before the position, if the event has created or deleted one of them.
    fn count(&mut self, event: &Event<'_>) {
        let rest = event.key.strip_prefix(self.items.as_slice());
        if rest.is_some_and(|rest| rest < self.rest.as_slice()) {
            let change = i64::from(event.creates()) - i64::from(event.tombstone);
            self.items_before = self
                .items_before
                .and_then(|it| it.checked_add_signed(change));
        }
    }

    /// Moves back to the first item that was put, or has lost its mark, since the cursor's revision, and has no
    /// mark now. Returns `false` if these events are too many, or are compacted.
    fn follow_events<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        prefixes: ClaimPrefixes<'_>,
        reads: &mut u64,
    ) -> Result<bool, mvcc::Error> {
        let horizon = view.horizon();
        let behind = u64::try_from(horizon.revision - self.revision).unwrap_or(u64::MAX);
        if self.rest.is_empty() || self.revision < horizon.compacted || behind > EVENTS_MAX {
            return Ok(false);
        }
        let mut events = 0;
        view.events(Revision::first(self.revision + 1), &mut |event| {
            events += 1 + (event.value.stored().len() / limits::VALUE_BYTES_PER_ENTRY) as u64;
            self.count(event);
            let prefix = if event.tombstone {
                prefixes.marks
            } else {
                prefixes.items
            };
            if let Some(rest) = event.key.strip_prefix(prefix)
                && rest < self.rest.as_slice()
                && view.latest(&[prefixes.items, rest].concat())?.is_some()
                && view.latest(&[prefixes.marks, rest].concat())?.is_none()
            {
                self.move_to(rest, None);
            }
            Ok(events <= EVENTS_MAX)
        })?;
        *reads += events;
        Ok(events <= EVENTS_MAX)
    }
}
