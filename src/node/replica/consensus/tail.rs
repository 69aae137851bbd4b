//! The end of the log, kept in memory for the raft crate.
//!
//! It contains every entry that is not yet applied, except those of the `Replay`, and as many applied
//! ones as the limits allow, for followers that are slightly behind. The log on disk usually keeps
//! more, and `OlderEntries` has copies of what was read from there. If the disk no longer has an entry
//! either, the follower that needs it has to fetch a snapshot.

use super::entry::EntryId;
use super::older::{OlderEntries, take_up_to};
use quoin_storage::log::Terms;
use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::util::entry_approximate_size;
use raft::{GetEntriesContext, RaftState, Storage, StorageError};
use std::collections::VecDeque;

/// The in-memory end of the log.
///
/// Invariant: `entries` is contiguous and starts at `base.index + 1`, and its terms never fall;
/// `bytes` is the sum of the approximate sizes of its entries.
#[derive(Debug)]
pub struct LogTail {
    /// The entry before the oldest one in memory.
    base: EntryId,
    entries: VecDeque<Entry>,
    bytes: usize,
    /// The entries before `entries`, read again from disk.
    pub(super) older: OlderEntries,
    /// Read by the raft crate once, when it starts.
    initial_hard_state: HardState,
    initial_conf_state: ConfState,
}

impl LogTail {
    /// Creates a tail that continues after the entry `base`. `terms` has the terms of the entries
    /// on disk, at least up to that one.
    ///
    /// # Panics
    /// If the log on disk begins after `base`.
    pub(super) fn new(
        terms: Terms,
        base: u64,
        hard_state: HardState,
        conf_state: ConfState,
    ) -> LogTail {
        let term = terms.term(base).expect("the log on disk begins earlier");
        LogTail {
            base: EntryId { index: base, term },
            entries: VecDeque::new(),
            bytes: 0,
            older: OlderEntries::new(terms),
            initial_hard_state: hard_state,
            initial_conf_state: conf_state,
        }
    }

    /// Returns the index of the newest entry.
    pub fn last(&self) -> u64 {
        self.base.index + self.entries.len() as u64
    }

    /// Returns the index of the first entry that a follower can get, from memory or from the disk.
    pub fn first(&self) -> u64 {
        self.older.base().min(self.base.index) + 1
    }

    /// Returns the index before the oldest entry in memory.
    pub fn base(&self) -> u64 {
        self.base.index
    }

    /// Returns the approximate size of all entries in memory.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends entries; the first one may replace a suffix.
    ///
    /// # Panics
    /// If this would leave a gap, let the terms fall, or replace entries that were dropped. The
    /// raft crate never does that.
    pub(super) fn append(&mut self, entries: Vec<Entry>) {
        let Some(first) = entries.first() else {
            return;
        };
        assert!(
            first.index > self.base.index && first.index <= self.last() + 1,
            "entry {} does not continue the log ({}, {}]",
            first.index,
            self.base.index,
            self.last()
        );
        let keep = (first.index - self.base.index - 1) as usize;
        for replaced in self.entries.drain(keep..) {
            self.bytes -= entry_approximate_size(&replaced);
        }
        for entry in entries {
            let index = entry.index;
            let term = entry.term;
            assert_eq!(index, self.last() + 1, "the entries have a gap");
            let before = self.entries.back().map_or(self.base.term, |last| last.term);
            assert!(
                term >= before,
                "entry {index} has term {term} after term {before}"
            );
            self.bytes += entry_approximate_size(&entry);
            self.entries.push_back(entry);
        }
    }

    /// Drops the oldest entries while the limits are exceeded, but none after `applied`.
    pub(super) fn shrink(&mut self, applied: u64, max_entries: usize, max_bytes: usize) {
        while self.base.index < applied
            && (self.entries.len() > max_entries || self.bytes > max_bytes)
        {
            let Some(dropped) = self.entries.pop_front() else {
                return;
            };
            self.bytes -= entry_approximate_size(&dropped);
            self.base.index = dropped.index;
            self.base.term = dropped.term;
            self.older.dropped(self.base);
        }
        assert!(
            !self.entries.is_empty() || self.bytes == 0,
            "{} bytes without an entry",
            self.bytes
        );
    }

    fn at(&self, index: u64) -> Option<&Entry> {
        let at = index.checked_sub(self.base.index + 1)?;
        self.entries.get(usize::try_from(at).ok()?)
    }
}

impl Storage for LogTail {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(
            self.initial_hard_state.clone(),
            self.initial_conf_state.clone(),
        ))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let max = max_size.into().unwrap_or(u64::MAX);
        if low <= self.base.index {
            let high = high.min(self.base.index + 1);
            return self.older.entries(low, high, max, &context);
        }
        if high > self.last() + 1 {
            return Err(StorageError::Unavailable.into());
        }
        let skipped = (low - self.base.index - 1) as usize;
        let wanted = self.entries.iter().skip(skipped);
        Ok(take_up_to(
            wanted.take((high.saturating_sub(low)) as usize),
            max,
        ))
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.base.index {
            return Ok(self.base.term);
        }
        if index < self.base.index {
            let term = self.older.term(index);
            return term.ok_or(StorageError::Compacted.into());
        }
        match self.at(index) {
            Some(entry) => Ok(entry.term),
            None => Err(StorageError::Unavailable.into()),
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.first())
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, _request_index: u64, _to: u64) -> raft::Result<Snapshot> {
        // A follower fetches its snapshot itself, outside consensus. After this error the crate only
        // asks again later.
        Err(StorageError::SnapshotTemporarilyUnavailable.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64, term: u64, len: usize) -> Entry {
        Entry {
            index,
            term,
            data: vec![0; len].into(),
            ..Entry::default()
        }
    }

    fn tail(from: u64, to: u64) -> LogTail {
        let base = from - 1;
        let terms = Terms::new(EntryId {
            index: base,
            term: 1,
        });
        let mut tail = LogTail::new(terms, base, HardState::default(), ConfState::default());
        tail.append((from..=to).map(|index| entry(index, 2, 100)).collect());
        tail
    }

    fn indices(tail: &LogTail, low: u64, high: u64, max: u64) -> raft::Result<Vec<u64>> {
        let entries = tail.entries(low, high, max, GetEntriesContext::empty(false))?;
        Ok(entries.into_iter().map(|entry| entry.index).collect())
    }

    #[test]
    fn reads_within_and_refuses_without() {
        let tail = tail(5, 9);
        assert_eq!(
            (tail.first_index().unwrap(), tail.last_index().unwrap()),
            (5, 9)
        );
        assert_eq!(indices(&tail, 5, 10, u64::MAX).unwrap(), [5, 6, 7, 8, 9]);
        assert_eq!(indices(&tail, 6, 9, 0).unwrap(), [6], "at least one");
        assert_eq!(indices(&tail, 6, 9, 250).unwrap(), [6, 7]);
        assert_eq!(indices(&tail, 4, 6, 0), Err(StorageError::Compacted.into()));
        assert_eq!(
            indices(&tail, 9, 11, 0),
            Err(StorageError::Unavailable.into())
        );
        assert_eq!(
            tail.term(4).unwrap(),
            1,
            "the term of the entry before the first is known"
        );
        assert_eq!(tail.term(5).unwrap(), 2);
        assert_eq!(tail.term(3), Err(StorageError::Compacted.into()));
        assert_eq!(tail.term(10), Err(StorageError::Unavailable.into()));
    }

    #[test]
    fn a_suffix_is_replaced_and_its_bytes_forgotten() {
        let mut tail = tail(5, 9);
        tail.append(vec![entry(7, 3, 10)]);
        assert_eq!(tail.last(), 7);
        assert_eq!(tail.term(7).unwrap(), 3);
        assert_eq!(tail.bytes(), 2 * 112 + 22);
    }

    #[test]
    fn only_applied_entries_are_dropped() {
        let mut tail = tail(5, 9);
        tail.shrink(7, 0, 0);
        assert_eq!((tail.base(), tail.last()), (7, 9));
        assert_eq!(tail.term(7).unwrap(), 2);
        tail.shrink(9, 1, usize::MAX);
        assert_eq!(tail.base(), 8);
        tail.shrink(9, usize::MAX, 0);
        assert_eq!((tail.base(), tail.bytes()), (9, 0));
        tail.append(vec![entry(10, 4, 1)]);
        assert_eq!(tail.last(), 10);
    }

    #[test]
    fn entries_in_memory_are_sent_although_the_log_on_disk_was_truncated() {
        let mut tail = tail(5, 9);
        tail.older.truncated(8);
        assert_eq!(tail.first_index().unwrap(), 5);
        assert_eq!(indices(&tail, 5, 10, u64::MAX).unwrap(), [5, 6, 7, 8, 9]);
        assert_eq!(tail.term(4).unwrap(), 1);
        tail.shrink(7, 0, 0);
        assert_eq!(tail.first_index().unwrap(), 8);
        assert_eq!(tail.term(7).unwrap(), 2);
        assert_eq!(indices(&tail, 7, 9, 0), Err(StorageError::Compacted.into()));
        tail.shrink(9, 0, 0);
        assert_eq!(tail.first_index().unwrap(), 9);
        assert_eq!(tail.term(8).unwrap(), 2);
    }

    #[test]
    #[should_panic(expected = "entry 8 has term 1 after term 2")]
    fn a_falling_term_is_a_broken_invariant() {
        tail(5, 9).append(vec![entry(8, 1, 0)]);
    }

    #[test]
    #[should_panic(expected = "does not continue the log")]
    fn a_gap_is_a_broken_invariant() {
        tail(5, 9).append(vec![entry(11, 2, 0)]);
    }
}
