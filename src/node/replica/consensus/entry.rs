//! Entries of the log.

use super::confchange::KIND_CHANGE;
use bytes::Bytes;
pub use quoin_storage::log::EntryId;
use quoin_storage::log::{Entry, EntryRef, HardState};
use raft::eraftpb;

/// The index and term of the first entry of every cluster. Each initial member writes this entry
/// itself. It is never sent to others, so a member that joins later has to begin with a snapshot,
/// which contains the membership.
pub(super) const FIRST_ENTRY: u64 = 1;

/// A request for one durable write to the log.
#[derive(Debug)]
pub struct AppendRequest {
    /// The number of the request; increases by one each time.
    pub number: u64,
    /// The Raft hard state, if it changed.
    pub hard_state: Option<HardState>,
    /// New entries; the first one may replace a suffix of the log.
    pub entries: Vec<LogEntry>,
}

/// A Raft entry as the log stores it.
#[derive(Debug, Clone)]
pub struct LogEntry {
    /// The entry's index in the log.
    pub index: u64,
    /// The term of the leader that created it.
    pub term: u64,
    /// The Raft entry type (0 normal, 1 and 2 configuration changes).
    pub kind: u8,
    /// The payload.
    pub data: Bytes,
    /// The context of a configuration change.
    pub context: Bytes,
}

impl From<Entry> for LogEntry {
    fn from(entry: Entry) -> LogEntry {
        LogEntry {
            index: entry.index,
            term: entry.term,
            kind: entry.kind,
            data: entry.data.into(),
            context: entry.context.into(),
        }
    }
}

impl From<&eraftpb::Entry> for LogEntry {
    fn from(entry: &eraftpb::Entry) -> LogEntry {
        LogEntry {
            index: entry.index,
            term: entry.term,
            kind: entry.get_entry_type() as u8,
            data: entry.data.clone(),
            context: entry.context.clone(),
        }
    }
}

impl From<LogEntry> for eraftpb::Entry {
    fn from(entry: LogEntry) -> eraftpb::Entry {
        let mut raft = eraftpb::Entry {
            index: entry.index,
            term: entry.term,
            data: entry.data,
            context: entry.context,
            ..eraftpb::Entry::default()
        };
        if entry.kind == KIND_CHANGE {
            raft.set_entry_type(eraftpb::EntryType::EntryConfChangeV2);
        }
        raft
    }
}

impl LogEntry {
    /// Returns the entry in the form in which the log writes it.
    pub fn as_ref(&self) -> EntryRef<'_> {
        EntryRef {
            index: self.index,
            term: self.term,
            kind: self.kind,
            data: &self.data,
            context: &self.context,
        }
    }
}
