//! Chooses the committed entries that a turn applies, and finds out who waits for each.

use super::Replica;
use crate::consensus::{Committed, CommittedData};

impl Replica {
    /// Passes committed entries to the applier, as many as it applies in one turn.
    pub(super) fn queue_committed(&mut self, now_ns: u64) {
        let repeated_since_ns = if self.drain.has_begun() {
            // A member that is about to stop does not repeat lost writes.
            u64::MAX
        } else {
            now_ns.saturating_sub(self.config.election_ns())
        };
        for _ in 0..self.entries_this_turn() {
            let committed = &mut self.raft_output.committed;
            let entry = committed.pop_front().expect("they were counted");
            self.proposals
                .reached_term(entry.term, repeated_since_ns, &mut self.applier);
            self.queue_entry(entry, now_ns);
        }
    }

    /// Returns how many of the committed entries this turn applies.
    fn entries_this_turn(&self) -> usize {
        let committed = &self.raft_output.committed;
        let applied = self.applier.meta().applied_index;
        // Under a steady load, a backlog that is applied in parts never ends. But the extra part of
        // the reserve is returned only when the whole log is applied, and states can be compared
        // only when the leader has applied all that is committed.
        let in_parts = self.applier.machine.store().extra_reserve() == 0
            && !self.corruption_check.compares_state();
        self.applier
            .accepts(committed, in_parts)
            .min(self.corruption_check.accepts(committed, applied))
            .min(self.applicable())
    }

    fn queue_entry(&mut self, entry: Committed, now_ns: u64) {
        let mut front = None;
        let mut change = None;
        match &entry.data {
            CommittedData::Empty => {}
            CommittedData::Batch(batch) => {
                let bytes = batch.len() as u64;
                self.proposals.pacing.committed(entry.index, bytes, now_ns);
                front = self
                    .proposals
                    .committed(entry.index, batch, &mut self.applier);
            }
            CommittedData::Change(data) => {
                let local_reads = &mut self.local_reads;
                change = Some(
                    self.members
                        .commit(entry.index, data, &mut self.raft, local_reads),
                );
            }
        }
        if front.is_none() {
            // A client of another member may wait for this entry.
            self.commit_notice.expect();
        }
        self.applier.queue(entry, change, front);
    }

    /// Returns how many of the committed entries come before a change that has to wait for the log.
    pub(super) fn applicable(&self) -> usize {
        let committed = &self.raft_output.committed;
        if self.raft.may_apply_changes() {
            return committed.len();
        }
        let is_change = |entry: &Committed| matches!(entry.data, CommittedData::Change(_));
        committed
            .iter()
            .position(is_change)
            .unwrap_or(committed.len())
    }
}
