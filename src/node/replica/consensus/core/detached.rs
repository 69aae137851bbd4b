//! A detached member applies its committed entries, and takes no part in its cluster.

use super::RaftCore;
use crate::consensus::internals::Internals;
use raft::GetEntriesContext;
use raft::eraftpb::EntryType;

impl RaftCore {
    /// Returns whether this member is kept from voting, acknowledging and campaigning.
    pub fn is_detached(&self) -> bool {
        self.config.is_detached
    }

    /// Lets a detached member take part.
    pub fn attach(&mut self) {
        if std::mem::take(&mut self.config.is_detached) && self.is_sole_voter() {
            self.campaign();
        }
    }

    /// Lets a detached sole voter commit its log up to the next change of the members, as its next term
    /// would. Its last acknowledged writes lie beyond the stored commit index.
    pub(super) fn commit_own_entries(&mut self) {
        if !self.is_detached() || !self.is_sole_voter() {
            return;
        }
        let log = &self.node.raft.raft_log;
        if self.applied < log.committed {
            return;
        }
        let entries = log.entries(log.committed + 1, None, GetEntriesContext::empty(false));
        let entries = entries.expect("entries that are not committed are in memory");
        let kinds = entries.iter().map(|entry| entry.get_entry_type());
        let count = kinds
            .take_while(|kind| *kind == EntryType::EntryNormal)
            .count();
        self.node.commit_to(log.committed + count as u64);
    }
}
