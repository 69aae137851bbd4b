//! Finds the changes of certain keys in a revision with very many changes.
//!
//! The changes of a revision are stored in the order in which they were made. Very many changes
//! usually come from deleting a range, and those are also in key order. So such a revision consists
//! of a few runs of sorted keys, and each run supports binary search.

use super::decompression::StoredEvent;
use super::history;
use super::interest::Interest;
use quoin_storage::mvcc::{Error, Revision, View};
use quoin_storage::tree::TreeRead;
use std::rc::Rc;

/// A look-up counts as this many changes, because it costs more than the next change of a scan.
const LOOKUP_COST: usize = 2;

/// A run of changes in key order: the number of the first one, and the exclusive end.
#[derive(Debug, Clone, Copy)]
struct Run {
    first: u32,
    end: u32,
}

/// A change: its number within its revision, and its key.
#[derive(Debug, Clone, Copy)]
struct Change<'v> {
    sub: u32,
    key: &'v [u8],
}

/// The runs of one revision, as far as they are known.
#[derive(Debug, Clone)]
pub(super) struct SortedRuns {
    revision: i64,
    runs_max: usize,
    runs: Vec<Run>,
    /// The first change after the last run; from there on the changes are treated as unsorted.
    unsorted_from: Option<u32>,
    /// The next change to examine; `None` when all are done.
    next: Option<u32>,
}

/// The events that match an interest in a part of a revision.
#[derive(Debug)]
pub(super) struct RevisionPart<'v> {
    pub events: Vec<StoredEvent<'v>>,
    pub bytes: usize,
    /// Where to continue; `None` at the end.
    pub next: Option<u32>,
}

/// The rest of a revision that a stream has begun to receive; see the `chunked_delivery` module.
#[derive(Debug)]
pub(super) struct ChunkedDelivery {
    pub runs: Rc<SortedRuns>,
    pub interest: Interest,
    /// The next change to read.
    pub next: u32,
    /// The number of matching events that are not sent yet; at least one.
    pub events_left: usize,
}

impl SortedRuns {
    /// Creates an empty set of runs. Changes beyond the first `runs_max` runs are treated as
    /// unsorted.
    pub fn new(revision: i64, runs_max: usize) -> SortedRuns {
        SortedRuns {
            revision,
            runs_max,
            runs: Vec::new(),
            unsorted_from: None,
            next: Some(0),
        }
    }

    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Returns whether all runs are known.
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
            let continues_run = last_key.is_some_and(|last_key| last_key < event.key);
            last_key = Some(event.key);
            match self.runs.last_mut() {
                Some(run) if continues_run => run.end = sub + 1,
                _ => self.begin_run(sub),
            }
            Ok(true)
        })
    }

    /// Begins a run with this change, or the unsorted part if there are enough runs.
    fn begin_run(&mut self, first: u32) {
        debug_assert!(
            self.runs.last().is_none_or(|run| run.end <= first),
            "runs are in order"
        );
        if self.runs.len() == self.runs_max {
            self.unsorted_from = Some(first);
        } else {
            self.runs.push(Run {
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
        debug_assert!(self.is_complete(), "a search needs all runs");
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
                let is_in_run = self
                    .unsorted_from
                    .is_none_or(|unsorted_from| sub < unsorted_from);
                let is_full = *left == 0 || part.bytes >= bytes;
                if is_full || (is_in_run && !matches_key) {
                    part.next = Some(sub);
                    return Ok(false);
                }
                *left -= 1;
                if matches_key && interest.matches_kind(event) {
                    let stored = history::stored_event(view, event, interest.prev_kv())?;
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
        let next = self.runs.partition_point(|run| run.end <= from);
        for run in &self.runs[next..] {
            if let Some(change) = self.search_run(view, *run, from, interest.start(), examined)?
                && interest.matches_key(change.key)
            {
                return Ok(Some(change.sub));
            }
        }
        Ok(self
            .unsorted_from
            .map(|unsorted_from| unsorted_from.max(from)))
    }

    /// Returns the first change of a run, at or after `from`, whose key is not before `key`. Adds the
    /// number of examined changes to `examined`.
    fn search_run<'v, T: TreeRead>(
        &self,
        view: &View<'v, T>,
        run: Run,
        from: u32,
        key: &[u8],
        examined: &mut usize,
    ) -> Result<Option<Change<'v>>, Error> {
        let mut look_up = |sub: u32| {
            *examined += LOOKUP_COST;
            self.change_from(view, sub, run.end)
        };
        let is_before_key = |change: Change<'_>| change.key < key;
        if look_up(run.end - 1)?.is_some_and(is_before_key) {
            return Ok(None);
        }
        let mut low = run.first.max(from);
        let mut high = run.end;
        while low < high {
            let middle = low + (high - low) / 2;
            if look_up(middle)?.is_some_and(is_before_key) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        self.change_from(view, low, run.end)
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
