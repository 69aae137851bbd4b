//! Combines the records of the live segments in order.

use super::api::{Entry, EntryId, EntryRef, Eviction, HardState};
use super::format::{SegmentHeader, State};
use super::scan::LogRecord;
use super::terms::Terms;
use std::collections::VecDeque;

/// The log as read so far.
pub(super) struct Replay {
    pub(super) hard_state: HardState,
    /// The newest truncation point seen.
    pub(super) truncation: EntryId,
    pub(super) last: EntryId,
    /// The terms of all entries that were read.
    pub(super) terms: Terms,
    /// All entries after this index, up to `last`, were read.
    complete_after: u64,
    /// The last entries after `keep_after`, without a gap.
    pub(super) entries: VecDeque<Entry>,
    /// The memory of `entries`.
    entry_bytes: usize,
    /// Entries up to this index are checked, but not kept.
    keep_after: u64,
}

impl Replay {
    /// Begins with the oldest segment. Only entries after `keep_after` are kept.
    pub(super) fn new(oldest: &SegmentHeader, keep_after: u64) -> Replay {
        Replay {
            hard_state: oldest.hard_state,
            truncation: oldest.truncation,
            last: oldest.last,
            terms: Terms::new(oldest.last),
            complete_after: oldest.last.index,
            entries: VecDeque::new(),
            entry_bytes: 0,
            keep_after,
        }
    }

    /// Continues with the next segment, whose header records what the previous segments contained.
    pub(super) fn segment(&mut self, header: &SegmentHeader) -> Result<(), &'static str> {
        if header.last != self.last {
            return Err("the last entry before this segment is not the one that its header names");
        }
        if header.hard_state != self.hard_state {
            return Err("the hard state before this segment is not the one in its header");
        }
        self.advance_truncation(header.truncation)
    }

    pub(super) fn record(&mut self, record: LogRecord<'_>) -> Result<(), &'static str> {
        match record {
            LogRecord::State(state) => self.state(&state),
            LogRecord::Entry(entry) => self.entry(entry),
        }
    }

    fn state(&mut self, state: &State) -> Result<(), &'static str> {
        self.hard_state = state.hard_state;
        self.advance_truncation(state.truncation)?;
        if state.reset {
            self.entries.clear();
            self.entry_bytes = 0;
            self.last = state.truncation;
            self.terms = Terms::new(self.last);
            self.complete_after = self.last.index;
        }
        Ok(())
    }

    fn advance_truncation(&mut self, truncation: EntryId) -> Result<(), &'static str> {
        if truncation.index < self.truncation.index {
            return Err("the truncation point moved backwards");
        }
        self.truncation = truncation;
        Ok(())
    }

    fn entry(&mut self, entry: EntryRef<'_>) -> Result<(), &'static str> {
        if entry.index > self.last.index + 1 {
            return Err("entries are missing before this one");
        }
        if entry.index <= self.truncation.index {
            return Err("an entry that was truncated is written again");
        }
        // An entry whose index exists already replaces that entry and all later ones.
        while self
            .entries
            .back()
            .is_some_and(|last| last.index >= entry.index)
        {
            let replaced = self.entries.pop_back().expect("it was just seen");
            self.entry_bytes -= memory_of(&replaced);
        }
        self.last = entry.id();
        self.terms.push(self.last);
        self.complete_after = self.complete_after.min(entry.index - 1);
        if entry.index > self.keep_after {
            let entry = entry.to_entry();
            self.entry_bytes += memory_of(&entry);
            self.entries.push_back(entry);
        }
        Ok(())
    }

    /// Drops the oldest committed entries. Call this only after a whole batch: within one, the commit index precedes
    /// the entries to which it refers, and these may replace others.
    pub(super) fn evict(&mut self, eviction: &mut Eviction<'_>) {
        let is_committed = |entry: &Entry| entry.index <= self.hard_state.commit;
        while self.entry_bytes > eviction.bytes_max
            && self.entries.front().is_some_and(is_committed)
        {
            let oldest = self.entries.pop_front().expect("it was just seen");
            self.entry_bytes -= memory_of(&oldest);
            (eviction.visit)(oldest);
        }
    }

    /// Checks the invariants that must hold once everything is read, and removes the terms of
    /// truncated entries.
    pub(super) fn finish(&mut self) -> Result<(), &'static str> {
        if self.hard_state.commit > self.last.index {
            return Err("entries are missing that were committed");
        }
        let truncated = self.truncation.index;
        if truncated < self.complete_after || truncated > self.last.index {
            return Err("entries are missing after the truncation point");
        }
        self.terms.truncate_front(truncated);
        if self.terms.base() != self.truncation {
            return Err("the truncated entry has another term than the truncation point");
        }
        Ok(())
    }
}

fn memory_of(entry: &Entry) -> usize {
    size_of::<Entry>() + entry.data.len() + entry.context.len()
}
