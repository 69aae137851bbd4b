//! Finds the changes of certain keys in a revision with very many changes.
//!
//! The changes of a revision are stored in the order in which they were made. Very many changes
//! usually come from deleting a range, and those are also in key order. So such a revision consists
//! of a few segments of sorted keys, and each segment supports binary search.

use super::decompression::StoredEvent;
use super::stored_event;
use crate::watch::groups::interest::Interest;
use quoin_storage::mvcc::{Error, Revision, View};
use quoin_storage::tree::TreeRead;
use std::rc::Rc;

/// A look-up counts as this many changes, because it costs more than the next change of a scan.
const LOOKUP_COST: usize = 2;

/// A segment of changes in key order: the number of the first one, and the exclusive end.
#[derive(Debug, Clone, Copy)]
struct Segment {
    first: u32,
    end: u32,
}

/// A change: its number within its revision, and its key.
#[derive(Debug, Clone, Copy)]
struct Change<'v> {
    sub: u32,
    key: &'v [u8],
}

/// The segments of one revision, as far as they are known.
#[derive(Debug, Clone)]
pub struct SortedSegments {
    revision: i64,
    segments_max: usize,
    segments: Vec<Segment>,
    /// The first change after the last segment; from there on the changes are treated as unsorted.
    unsorted_from: Option<u32>,
    /// The next change to examine; `None` when all are done.
    next: Option<u32>,
}

/// The events that match an interest in a part of a revision.
#[derive(Debug)]
pub struct RevisionPart<'v> {
    pub events: Vec<StoredEvent<'v>>,
    pub bytes: usize,
    /// Where to continue; `None` at the end.
    pub next: Option<u32>,
}

/// The rest of a revision that a stream has begun to receive; see `laggards::chunked_delivery`.
#[derive(Debug)]
pub struct ChunkedDelivery {
    pub segments: Rc<SortedSegments>,
    pub interest: Interest,
    /// The next change to read.
    pub next: u32,
    /// The number of matching events that are not sent yet; at least one.
    pub events_left: usize,
}

impl SortedSegments {
    /// Creates an empty set of segments. Changes beyond the first `segments_max` segments are treated as
    /// unsorted.
    pub fn new(revision: i64, segments_max: usize) -> SortedSegments {
        SortedSegments {
            revision,
            segments_max,
            segments: Vec::new(),
            unsorted_from: None,
            next: Some(0),
        }
    }

    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Returns whether all segments are known.
    pub fn is_complete(&self) -> bool {
        self.next.is_none()
    }

    /// Examines up to `left` more changes.
    pub fn scan<T: TreeRead>(&mut self, view: &View<'_, T>, left: &mut usize) -> Result<(), Error> {
        let Some(from) = self.next.take() else {
            return Ok(());
        };
        let mut last_key = match from {
            0 => None,
            from => view.event(self.at(from - 1))?.map(|event| event.key),
        };
        view.unpurged_events(self.at(from), &mut |event| {
            let sub = event.revision.sub;
            if event.revision.main != self.revision || self.unsorted_from.is_some() {
                return Ok(false);
            }
            if *left == 0 {
                self.next = Some(sub);
                return Ok(false);
            }
            *left -= 1;
            let continues_segment = last_key.is_some_and(|last_key| last_key < event.key);
            last_key = Some(event.key);
            match self.segments.last_mut() {
                Some(segment) if continues_segment => segment.end = sub + 1,
                _ => self.begin_segment(sub),
            }
            Ok(true)
        })
    }

    /// Begins a segment with this change, or the unsorted part if there are enough segments.
    fn begin_segment(&mut self, first: u32) {
        debug_assert!(
            self.segments
                .last()
                .is_none_or(|segment| segment.end <= first),
            "segments are in order"
        );
        if self.segments.len() == self.segments_max {
            self.unsorted_from = Some(first);
        } else {
            self.segments.push(Segment {
                first,
                end: first + 1,
            });
        }
    }

    /// Reads the events that match an interest, starting at the change `from`, until `left` changes
    /// were examined or the events have `bytes` bytes.
    pub fn read<'v, T: TreeRead>(
        &self,
        view: &View<'v, T>,
        interest: &Interest,
        from: u32,
        left: &mut usize,
        bytes: usize,
    ) -> Result<RevisionPart<'v>, Error> {
        debug_assert!(self.is_complete(), "a search needs all segments");
        let mut part = RevisionPart {
            events: Vec::new(),
            bytes: 0,
            next: Some(from),
        };
        while let Some(from) = part.next
            && *left > 0
            && part.bytes < bytes
        {
            let mut searched = 0;
            part.next = None;
            let Some(first) = self.find(view, interest, from, &mut searched)? else {
                break;
            };
            view.unpurged_events(self.at(first), &mut |event| {
                let sub = event.revision.sub;
                if event.revision.main != self.revision {
                    return Ok(false);
                }
                let matches_key = interest.matches_key(event.key);
                let is_in_segment = self
                    .unsorted_from
                    .is_none_or(|unsorted_from| sub < unsorted_from);
                let is_full = *left == 0 || part.bytes >= bytes;
                if is_full || (is_in_segment && !matches_key) {
                    part.next = Some(sub);
                    return Ok(false);
                }
                *left -= 1;
                if matches_key && interest.matches_kind(event) {
                    let stored = stored_event(view, event, interest.prev_kv())?;
                    part.bytes += stored.bytes();
                    part.events.push(stored);
                }
                Ok(true)
            })?;
            *left = left.saturating_sub(searched);
        }
        Ok(part)
    }

    /// Returns the first change at or after `from` whose key matches the interest. In the unsorted
    /// part it returns the first change, whatever its key. Adds the number of examined changes to
    /// `examined`.
    fn find<T: TreeRead>(
        &self,
        view: &View<'_, T>,
        interest: &Interest,
        from: u32,
        examined: &mut usize,
    ) -> Result<Option<u32>, Error> {
        let next = self.segments.partition_point(|segment| segment.end <= from);
        for segment in &self.segments[next..] {
            if let Some(change) =
                self.search_segment(view, *segment, from, interest.start(), examined)?
                && interest.matches_key(change.key)
            {
                return Ok(Some(change.sub));
            }
        }
        Ok(self
            .unsorted_from
            .map(|unsorted_from| unsorted_from.max(from)))
    }

    /// Returns the first change of a segment, at or after `from`, whose key is not before `key`. Adds the
    /// number of examined changes to `examined`.
    fn search_segment<'v, T: TreeRead>(
        &self,
        view: &View<'v, T>,
        segment: Segment,
        from: u32,
        key: &[u8],
        examined: &mut usize,
    ) -> Result<Option<Change<'v>>, Error> {
        let mut look_up = |sub: u32| {
            *examined += LOOKUP_COST;
            self.change_from(view, sub, segment.end)
        };
        let is_before_key = |change: Change<'_>| change.key < key;
        if look_up(segment.end - 1)?.is_some_and(is_before_key) {
            return Ok(None);
        }
        let mut low = segment.first.max(from);
        let mut high = segment.end;
        while low < high {
            let middle = low + (high - low) / 2;
            if look_up(middle)?.is_some_and(is_before_key) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        self.change_from(view, low, segment.end)
    }

    fn at(&self, sub: u32) -> Revision {
        Revision {
            main: self.revision,
            sub,
        }
    }

    /// Returns the first change at or after `sub` and before `end`. Some numbers may be missing: if
    /// a transaction changed a key twice, the purge has removed the first of the two changes.
    fn change_from<'v, T: TreeRead>(
        &self,
        view: &View<'v, T>,
        sub: u32,
        end: u32,
    ) -> Result<Option<Change<'v>>, Error> {
        let mut found = None;
        view.unpurged_events(self.at(sub), &mut |event| {
            let at = event.revision;
            found = (at.main == self.revision && at.sub < end).then_some(Change {
                sub: at.sub,
                key: event.key,
            });
            Ok(false)
        })?;
        Ok(found)
    }
}
