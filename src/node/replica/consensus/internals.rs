//! All that reaches past the `raft` crate's interface: into its outbox, its unstable log, its commit index, its
//! election timer and its pending reads.
//!
//! The crate promises nothing about these fields. So each method states what it assumes, and has a test that fails if
//! another version of the crate breaks that assumption. `tests/tidy` keeps other modules away from the fields.

use super::entry::EntryId;
use bytes::Bytes;
use raft::eraftpb::{Entry, Message};
use raft::util::entry_approximate_size;
use raft::{RawNode, Storage};

/// A position in the outbox, which is valid until the next `Ready`.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct OutboxMark(usize);

pub(super) trait Internals {
    /// Returns the end of the outbox.
    fn mark_outbox(&self) -> OutboxMark;

    /// Takes back some of the messages after a mark; returns their number.
    ///
    /// Assumes that the crate only appends to its outbox, and treats a withdrawn message as a lost one.
    fn withdraw(&mut self, since: OutboxMark, is_withdrawn: impl Fn(&Message) -> bool) -> usize;

    /// Sends a message for which the crate has no method.
    ///
    /// Assumes that the next `Ready` has it, and that a follower's waits there until its log is durable.
    fn enqueue(&mut self, message: Message);

    /// Takes all messages out, for the caller to edit and [enqueue](Internals::enqueue) them.
    fn take_outbox(&mut self) -> Vec<Message>;

    /// Returns the entries that the next `Ready` stores, after the id of the entry before them.
    ///
    /// Assumes that they begin with the first entry that has replaced another one.
    fn new_entries(&self) -> Option<(EntryId, &[Entry])>;

    /// Gives data to the empty entry with which a leader has begun its term. `data` gets the id of the entry before it.
    ///
    /// Assumes that until the next `Ready` the entry is only in the unstable log and in the outbox.
    fn fill_first_entry(&mut self, data: impl FnOnce(EntryId) -> Bytes);

    /// Commits entries without a leader. Assumes that the next `Ready` delivers them.
    fn commit_to(&mut self, index: u64);

    /// Lets the election timeout end after this many ticks. Assumes that a tick compares it with a counter.
    fn campaign_after(&mut self, ticks: usize);

    /// Returns the context of the newest read that waits for a quorum.
    fn newest_pending_read(&self) -> Option<Vec<u8>>;

    /// Returns the members that have confirmed a read, while it waits. Assumes that these include the leader.
    fn read_confirmations(&self, context: &[u8]) -> Option<impl Iterator<Item = u64>>;
}

impl<S: Storage> Internals for RawNode<S> {
    fn mark_outbox(&self) -> OutboxMark {
        OutboxMark(self.raft.msgs.len())
    }

    fn withdraw(&mut self, since: OutboxMark, is_withdrawn: impl Fn(&Message) -> bool) -> usize {
        self.raft
            .msgs
            .extract_if(since.0.., |message| is_withdrawn(message))
            .count()
    }

    fn enqueue(&mut self, message: Message) {
        self.raft.msgs.push(message);
    }

    fn take_outbox(&mut self) -> Vec<Message> {
        std::mem::take(&mut self.raft.msgs)
    }

    fn new_entries(&self) -> Option<(EntryId, &[Entry])> {
        let log = &self.raft.raft_log;
        let entries = log.unstable_entries();
        let index = entries.first()?.index - 1;
        let term = log.term(index).expect("the log has no gap");
        Some((EntryId { index, term }, entries))
    }

    fn fill_first_entry(&mut self, data: impl FnOnce(EntryId) -> Bytes) {
        let term = self.raft.term;
        let log = &mut self.raft.raft_log;
        let at = log
            .unstable
            .entries
            .iter()
            .position(|entry| entry.term == term);
        let at = at.expect("a leader begins its term with an entry");
        let index = log.unstable.entries[at].index;
        let data = data(EntryId {
            index: index - 1,
            term: log.term(index - 1).expect("the log has no gap"),
        });

        let entry = &mut log.unstable.entries[at];
        assert!(entry.data.is_empty(), "entry {index} is in use");
        log.unstable.entries_size -= entry_approximate_size(entry);
        entry.data = data.clone();
        log.unstable.entries_size += entry_approximate_size(entry);
        let copies = self
            .raft
            .msgs
            .iter_mut()
            .flat_map(|message| message.entries.iter_mut());
        for copy in copies.filter(|copy| (copy.index, copy.term) == (index, term)) {
            copy.data = data.clone();
        }
    }

    fn commit_to(&mut self, index: u64) {
        self.raft.raft_log.commit_to(index);
    }

    fn campaign_after(&mut self, ticks: usize) {
        self.raft.election_elapsed = self
            .raft
            .randomized_election_timeout()
            .saturating_sub(ticks);
    }

    fn newest_pending_read(&self) -> Option<Vec<u8>> {
        self.raft.read_only.last_pending_request_ctx()
    }

    fn read_confirmations(&self, context: &[u8]) -> Option<impl Iterator<Item = u64>> {
        let read = self.raft.read_only.pending_read_index.get(context)?;
        Some(read.acks.iter().copied())
    }
}
