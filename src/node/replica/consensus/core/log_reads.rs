//! Reads from the log on disk: for the replay, and for followers that are far behind. One runs at a time.

use super::RaftCore;
use crate::consensus::{LogEntry, RaftOutput, ReplayFailed};
use raft::eraftpb::Entry;

impl RaftCore {
    /// Returns the first of the entries that must be read from the log on disk, if there are any.
    /// [`RaftCore::entries_read`] must follow.
    pub fn take_log_read(&mut self) -> Option<u64> {
        if self.replay.is_reading() {
            return None;
        }
        let older = &mut self.node.mut_store().older;
        if !older.is_reading()
            && let Some(first) = self.replay.begin_read(self.applied)
        {
            return Some(first);
        }
        older.take_wanted()
    }

    /// Accepts entries that were read from the log on disk; `None` if the disk could not return them.
    pub fn entries_read(
        &mut self,
        entries: Option<Vec<LogEntry>>,
        out: &mut RaftOutput,
    ) -> Result<(), ReplayFailed> {
        if self.replay.is_reading() {
            for entry in self.replay.end_read(entries.unwrap_or_default())? {
                out.committed.push_back(self.deliver(entry));
            }
        } else {
            self.send_older_entries(entries);
        }
        Ok(())
    }

    /// Returns whether committed entries are yet to be read from the log.
    pub fn is_replaying(&self) -> bool {
        !self.replay.has_ended()
    }

    fn send_older_entries(&mut self, entries: Option<Vec<LogEntry>>) {
        let Some(entries) = entries else {
            self.node.mut_store().older.read_failed();
            // Another member may still have them.
            self.hand_over();
            return;
        };
        let was_truncated = entries.is_empty();
        let entries = entries.into_iter().map(Entry::from).collect();
        self.node.mut_store().older.provide(entries);
        if self.is_leader() && !was_truncated {
            self.node.raft.bcast_append();
        }
    }
}
