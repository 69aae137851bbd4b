//! What is kept in memory about entries that only the log on disk still contains: their terms, and
//! copies of those that a follower far behind needs.

use super::entry::EntryId;
use quoin_storage::log::Terms;
use raft::eraftpb::Entry;
use raft::util::entry_approximate_size;
use raft::{GetEntriesContext, StorageError};
use std::cell::Cell;

/// The number of ticks after which entries that were read from disk are dropped if no follower has
/// needed them, and after which a failed read is repeated.
const IDLE_TICKS_MAX: u32 = 50;

/// The terms of older entries, and copies of some.
#[derive(Debug)]
pub struct OlderEntries {
    /// The terms; their base is the entry before the oldest one on disk.
    terms: Terms,
    /// Consecutive entries that were read from disk.
    read: Vec<Entry>,
    /// The entry that a follower needs, and that is not in memory.
    wanted: Cell<Option<u64>>,
    is_reading: bool,
    /// Whether the last read failed. This stays set until the read may be repeated.
    has_failed: bool,
    idle_ticks: Cell<u32>,
}

impl OlderEntries {
    pub fn new(terms: Terms) -> OlderEntries {
        OlderEntries {
            terms,
            read: Vec::new(),
            wanted: Cell::new(None),
            is_reading: false,
            has_failed: false,
            idle_ticks: Cell::new(0),
        }
    }

    /// Returns the index before the oldest entry on disk.
    pub fn base(&self) -> u64 {
        self.terms.base().index
    }

    /// Records that an entry is from now on only on disk.
    pub fn dropped(&mut self, entry: EntryId) {
        self.terms.push(entry);
    }

    /// Records that the log on disk no longer contains the entries up to `index`.
    pub fn truncated(&mut self, index: u64) {
        self.terms.truncate_front(index);
    }

    /// Returns the term of a dropped entry; `None` if the log no longer contains it.
    pub fn term(&self, index: u64) -> Option<u64> {
        self.terms.term(index)
    }

    /// Returns entries of the range `[low, high)` for a follower. If they have to be read first,
    /// the raft crate asks again later.
    pub fn entries(
        &self,
        low: u64,
        high: u64,
        max_bytes: u64,
        context: &GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.base() || !context.can_async() {
            return Err(StorageError::Compacted.into());
        }
        let first = self.read.first().map_or(u64::MAX, |entry| entry.index);
        let skipped = low.checked_sub(first).map_or(usize::MAX, |n| n as usize);
        let wanted = self.read.iter().skip(skipped);
        // The disk was read up to the end of the log. Entries that were not committed at that time
        // may since have been replaced by another leader.
        let is_current = |entry: &&Entry| self.term(entry.index) == Some(entry.term);
        let wanted = wanted
            .take_while(|entry| entry.index < high)
            .take_while(is_current);
        let found = take_up_to(wanted, max_bytes);
        if found.is_empty() {
            self.wanted.set(Some(low));
            return Err(StorageError::LogTemporarilyUnavailable.into());
        }
        self.idle_ticks.set(0);
        Ok(found)
    }

    /// Returns whether a read is in progress.
    pub fn is_reading(&self) -> bool {
        self.is_reading
    }

    /// Returns the first entry to read from disk, unless a read is in progress or none is needed.
    pub fn take_wanted(&mut self) -> Option<u64> {
        let wanted = self
            .wanted
            .take()
            .filter(|_| !self.is_reading && !self.has_failed);
        self.is_reading |= wanted.is_some();
        wanted
    }

    /// Accepts entries that were read.
    pub fn provide(&mut self, entries: Vec<Entry>) {
        self.read = entries;
        self.is_reading = false;
        self.idle_ticks.set(0);
    }

    /// Records that the entries could not be read.
    pub fn read_failed(&mut self) {
        self.read = Vec::new();
        self.is_reading = false;
        self.has_failed = true;
        self.idle_ticks.set(0);
    }

    /// Drops entries that nobody needs any more, and allows a failed read to be repeated.
    pub fn tick(&mut self) {
        if !self.read.is_empty() || self.has_failed {
            self.idle_ticks.set(self.idle_ticks.get() + 1);
            if self.idle_ticks.get() > IDLE_TICKS_MAX {
                self.read = Vec::new();
                self.has_failed = false;
            }
        }
    }
}

/// Returns the first entries with at most `max_bytes` in all, but at least one entry, if there are
/// any.
pub fn take_up_to<'e>(entries: impl Iterator<Item = &'e Entry>, max_bytes: u64) -> Vec<Entry> {
    let mut taken = Vec::new();
    let mut bytes = 0u64;
    for entry in entries {
        bytes = bytes.saturating_add(entry_approximate_size(entry) as u64);
        if !taken.is_empty() && bytes > max_bytes {
            break;
        }
        taken.push(entry.clone());
    }
    taken
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(index: u64, term: u64) -> EntryId {
        EntryId { index, term }
    }

    fn indexes(older: &OlderEntries, low: u64, high: u64) -> raft::Result<Vec<u64>> {
        let entries = older.entries(low, high, u64::MAX, &GetEntriesContext::empty(true))?;
        Ok(entries.into_iter().map(|entry| entry.index).collect())
    }

    #[test]
    fn terms_are_known_until_the_log_is_truncated() {
        let mut older = OlderEntries::new(Terms::new(id(4, 1)));
        for entry in [id(5, 1), id(6, 3), id(7, 3), id(8, 4)] {
            older.dropped(entry);
        }
        let terms = |older: &OlderEntries| [3, 4, 5, 6, 7, 8].map(|index| older.term(index));
        let all = [None, Some(1), Some(1), Some(3), Some(3), Some(4)];
        assert_eq!(terms(&older), all);
        older.truncated(7);
        assert_eq!(terms(&older), [None, None, None, None, Some(3), Some(4)]);
        assert_eq!(older.base(), 7);
    }

    #[test]
    fn missing_entries_are_read_once_and_kept_while_they_are_needed() {
        let mut older = OlderEntries::new(Terms::new(id(4, 1)));
        let later: raft::Result<Vec<u64>> = Err(StorageError::LogTemporarilyUnavailable.into());
        assert_eq!(indexes(&older, 4, 9), Err(StorageError::Compacted.into()));
        assert_eq!(indexes(&older, 6, 9), later);
        assert_eq!(older.take_wanted(), Some(6));
        assert_eq!(indexes(&older, 6, 9), later);
        assert_eq!(older.take_wanted(), None, "it is being read");
        let entry = |index| Entry {
            index,
            term: 1,
            ..Entry::default()
        };
        older.provide((6..=7).map(entry).collect());
        assert_eq!(indexes(&older, 6, 9), Ok(vec![6, 7]));
        assert_eq!(indexes(&older, 7, 8), Ok(vec![7]));
        assert_eq!(indexes(&older, 5, 9), later);
        assert_eq!(indexes(&older, 8, 9), later);
        assert_eq!(older.take_wanted(), Some(8));
        (0..=IDLE_TICKS_MAX).for_each(|_| older.tick());
        assert_eq!(indexes(&older, 6, 9), later);
    }

    #[test]
    fn a_failed_read_is_repeated_only_after_a_while() {
        let mut older = OlderEntries::new(Terms::new(id(4, 1)));
        let later: raft::Result<Vec<u64>> = Err(StorageError::LogTemporarilyUnavailable.into());
        assert_eq!(indexes(&older, 6, 9), later);
        assert_eq!(older.take_wanted(), Some(6));
        older.read_failed();
        for _ in 0..=IDLE_TICKS_MAX {
            assert_eq!(indexes(&older, 6, 9), later);
            assert_eq!(older.take_wanted(), None);
            older.tick();
        }
        assert_eq!(indexes(&older, 6, 9), later);
        assert_eq!(older.take_wanted(), Some(6));
    }

    #[test]
    fn entries_that_were_replaced_after_the_read_are_not_sent() {
        let mut older = OlderEntries::new(Terms::new(id(4, 1)));
        // Both entries were on disk, but only the first was committed. The next leader replaced the
        // second.
        let read = [(5, 1), (6, 1)].map(|(index, term)| Entry {
            index,
            term,
            ..Entry::default()
        });
        older.provide(read.to_vec());
        older.dropped(id(5, 1));
        older.dropped(id(6, 2));
        assert_eq!(indexes(&older, 5, 7), Ok(vec![5]));
        let later = Err(StorageError::LogTemporarilyUnavailable.into());
        assert_eq!(indexes(&older, 6, 7), later);
        assert_eq!(older.take_wanted(), Some(6), "it is read again");
    }
}
