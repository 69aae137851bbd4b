//! The replay: after a start, reads committed entries from the log as fast as they are applied.
//!
//! The raft crate needs all unapplied entries in memory. So it is told that those which recovery has left on disk are
//! applied, and the entries that it delivers wait here for them.

use super::entry::LogEntry;
use raft::eraftpb::Entry;

/// The log on disk has not returned a committed entry that is yet to be applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplayFailed {
    /// The index of the entry.
    pub index: u64,
}

/// The progress of the replay.
#[derive(Debug)]
pub struct Replay {
    /// The entries `next..=last` have to be read.
    next: u64,
    last: u64,
    /// The next read waits until this entry is applied. So at most two reads are in memory.
    due_at: u64,
    is_reading: bool,
    /// The committed entries after `last`.
    later: Vec<Entry>,
    /// See [`Replay::hides_member_change`].
    member_changes_end: u64,
}

impl Replay {
    /// Begins to replay the entries after `applied`, up to `last`.
    pub fn new(applied: u64, last: u64, last_member_change: Option<u64>) -> Replay {
        Replay {
            next: applied + 1,
            last,
            due_at: applied,
            is_reading: false,
            later: Vec::new(),
            member_changes_end: last_member_change.map_or(0, |index| index.min(last)),
        }
    }

    /// Returns the index that the raft crate treats as applied from the start.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// Returns whether all entries have been read.
    pub fn has_ended(&self) -> bool {
        self.next > self.last
    }

    pub fn is_reading(&self) -> bool {
        self.is_reading
    }

    /// Returns whether the raft crate may treat a change of the membership as applied, although it is not.
    pub fn hides_member_change(&self, applied: u64) -> bool {
        applied < self.member_changes_end
    }

    /// Returns the first entry to read, if a read is due. [`Replay::end_read`] must follow.
    pub fn begin_read(&mut self, applied: u64) -> Option<u64> {
        assert!(!self.is_reading, "one read runs at a time");
        self.is_reading = !self.has_ended() && applied >= self.due_at;
        self.is_reading.then_some(self.next)
    }

    /// Accepts the entries that were read; returns those to apply next.
    pub fn end_read(&mut self, read: Vec<LogEntry>) -> Result<Vec<Entry>, ReplayFailed> {
        self.is_reading = false;
        if read.is_empty() {
            return Err(ReplayFailed { index: self.next });
        }
        let wanted = read
            .into_iter()
            .take_while(|entry| entry.index <= self.last);
        let mut entries = Vec::from_iter(wanted.map(Entry::from));
        self.due_at = self.next - 1;
        self.next += entries.len() as u64;
        if self.has_ended() {
            entries.extend(std::mem::take(&mut self.later));
        }
        Ok(entries)
    }

    /// Accepts entries that the raft crate has delivered; returns them unless they have to wait for the replay.
    pub fn pass_or_hold(&mut self, mut committed: Vec<Entry>) -> Vec<Entry> {
        if !self.has_ended() {
            self.later.append(&mut committed);
        }
        committed
    }
}
