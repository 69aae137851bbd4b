//! The log's content at the start of a member.

use super::entry::{EntryId, FIRST_ENTRY, LogEntry};
use super::unapplied::Unapplied;
use bytes::Bytes;
use quoin_storage::disk::Disk;
use quoin_storage::log::{Eviction, HardState, LogError, LogOptions, LogWriter, Terms};
use std::sync::Arc;

/// Returns what an initial member's log must contain before the member takes part in the cluster.
pub fn bootstrap_log() -> (HardState, LogEntry) {
    let hard_state = HardState {
        term: FIRST_ENTRY,
        vote: 0,
        commit: FIRST_ENTRY,
    };
    let entry = LogEntry {
        index: FIRST_ENTRY,
        term: FIRST_ENTRY,
        kind: 0,
        data: Bytes::new(),
        context: Bytes::new(),
    };
    (hard_state, entry)
}

/// The log's content at the start.
#[derive(Debug, Clone, Default)]
pub struct RecoveredLog {
    /// The last Raft hard state.
    pub hard_state: HardState,
    /// The terms of all entries. Their base is the entry before the first one; it is all zeros if
    /// the log is complete.
    pub terms: Terms,
    /// The index of the last entry.
    pub last_index: u64,
    /// The last entries: at least those that are neither applied nor known to be committed.
    pub entries: Vec<LogEntry>,
    /// Summarizes all entries that are not applied, also those before `entries`.
    pub unapplied: Unapplied,
}

impl RecoveredLog {
    /// Opens a log, and keeps about `tail_bytes` of its committed entries in memory.
    pub fn open(
        disk: Arc<dyn Disk>,
        options: LogOptions,
        tail_bytes: usize,
    ) -> Result<(LogWriter, RecoveredLog), LogError> {
        let mut unapplied = Unapplied::default();
        let eviction = Eviction {
            bytes_max: tail_bytes,
            visit: &mut |entry| unapplied.add(&entry.into()),
        };
        let (writer, found) = LogWriter::open_with(disk, options, Some(eviction))?;
        let entries = Vec::from_iter(found.entries.into_iter().map(LogEntry::from));
        entries.iter().for_each(|entry| unapplied.add(entry));
        let log = RecoveredLog {
            hard_state: found.hard_state,
            terms: found.terms,
            last_index: found.last_index,
            entries,
            unapplied,
        };
        Ok((writer, log))
    }

    /// Appends entries to the log; they are durable on return.
    pub fn append(
        &mut self,
        log: &mut LogWriter,
        hard_state: HardState,
        entries: Vec<LogEntry>,
    ) -> Result<(), LogError> {
        log.append(Some(&hard_state), entries.iter().map(LogEntry::as_ref))?;
        self.hard_state = hard_state;
        for entry in entries {
            let LogEntry { index, term, .. } = entry;
            self.terms.push(EntryId { index, term });
            self.last_index = index;
            self.unapplied.add(&entry);
            self.entries.push(entry);
        }
        Ok(())
    }

    /// Writes the first entry of an initial member's log; it is durable on return. A log that is
    /// not empty stays as it is.
    pub fn bootstrap(&mut self, log: &mut LogWriter) -> Result<(), LogError> {
        if self.hard_state == HardState::default() && self.last_index == 0 {
            let (hard_state, entry) = bootstrap_log();
            self.append(log, hard_state, vec![entry])?;
        }
        Ok(())
    }
}
