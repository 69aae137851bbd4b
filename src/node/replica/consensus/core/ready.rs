//! The outputs of the raft crate. Some of them have to wait until the log is durable.

use super::{PendingReady, RaftCore};
use crate::barrier_queue::ReadContext;
use crate::consensus::{
    AppendRequest, Committed, CommittedData, EntryId, LogEntry, RaftMessage, RaftOutput,
    ReadConfirmed,
};
use quoin_state::limits;
use quoin_storage::log::HardState;
use raft::Ready;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

impl RaftCore {
    /// Collects everything that the raft crate has ready. The crate must not be called by anything
    /// else between `ready` and `advance`.
    pub fn collect_ready(&mut self, out: &mut RaftOutput) {
        while self.node.has_ready() {
            self.add_lineage();
            let ready = self.node.ready();
            self.handle_ready(ready, out);
        }
    }

    fn handle_ready(&mut self, mut ready: Ready, out: &mut RaftOutput) {
        // See `RaftCore::may_apply_changes`.
        let is_change = |entry: &Entry| entry.get_entry_type() != EntryType::EntryNormal;
        let commits_change = ready.committed_entries().iter().any(is_change);
        for entry in self.replay.pass_or_hold(ready.take_committed_entries()) {
            out.committed.push_back(self.deliver(entry));
        }
        for state in ready.take_read_states() {
            if let Some(context) = ReadContext::decode(&state.request_ctx) {
                out.reads.push(ReadConfirmed {
                    context,
                    index: state.index,
                });
            }
        }
        // `message_check` refuses all snapshots, and the crate does not create any.
        assert!(
            ready.snapshot().is_empty(),
            "a snapshot arrived inside a message"
        );

        let entries = ready.take_entries();
        self.check_append(&entries);
        self.hard_state_due |= ready.hs().is_some();
        let must_sync = ready.must_sync() || commits_change && self.hard_state_due;
        let append = (must_sync || !entries.is_empty()).then(|| {
            let number = self.next_append;
            self.next_append += 1;
            let state = &self.node.raft;
            if self.written_term != state.term || self.written_vote != state.vote {
                self.written_term = state.term;
                self.written_vote = state.vote;
                self.vote_append = number;
            }
            out.appends.push(AppendRequest {
                number,
                hard_state: std::mem::take(&mut self.hard_state_due).then(|| self.hard_state()),
                entries: entries.iter().map(LogEntry::from).collect(),
            });
            number
        });
        if commits_change {
            self.change_append = self.next_append - 1;
        }
        // A leader may send messages before its entries are durable, but not before its term is. A
        // sole voter leads as soon as it has voted for itself. If it crashed before the term was
        // durable, it would use the same term again for other entries, which its learners could not
        // tell from the first ones.
        let mut messages = ready.take_persisted_messages();
        if self.vote_append <= self.durable_append {
            self.send(ready.take_messages(), &mut out.messages)
        } else {
            messages.append(&mut ready.take_messages())
        }
        self.pending.push_back(PendingReady {
            ready: ready.number(),
            append,
            messages,
        });
        // From `advance_append_async` on, the crate reads these entries from the tail.
        self.node.mut_store().append(entries);
        self.node.advance_append_async(ready);
        // If there is nothing to write, and no earlier write is in progress, this `Ready` is
        // already durable.
        if append.is_none() && self.pending.len() == 1 {
            self.persisted(self.next_append - 1, out);
        }
    }

    /// Converts the next committed entry for the caller, who receives each entry once, in order,
    /// and only when it is durable here.
    pub(super) fn deliver(&mut self, entry: Entry) -> Committed {
        let index = entry.index;
        let term = entry.term;
        let before = std::mem::replace(&mut self.delivered, EntryId { index, term });
        assert_eq!(index, before.index + 1, "the committed entries have a gap");
        assert!(
            term >= before.term,
            "entry {index} has term {term} after {before:?}"
        );
        let log = &self.node.raft.raft_log;
        assert!(index <= log.committed, "entry {index} is not committed");
        assert!(index <= log.persisted, "entry {index} is not durable");
        committed(entry)
    }

    /// Checks that writing these entries, with the current term and vote, takes back nothing that
    /// other members rely on.
    fn check_append(&self, entries: &[Entry]) {
        let term = self.node.raft.term;
        let vote = self.node.raft.vote;
        let written_term = self.written_term;
        let written_vote = self.written_vote;
        assert!(
            term >= written_term,
            "the term falls from {written_term} to {term}"
        );
        assert!(
            term > written_term || written_vote == 0 || vote == written_vote,
            "a second vote in term {term}: for {vote} after {written_vote}"
        );
        if let (Some(first), Some(last)) = (entries.first(), entries.last()) {
            let delivered = self.delivered.index;
            assert!(
                first.index > delivered,
                "entry {} replaces a committed one",
                first.index
            );
            assert!(
                last.term <= term,
                "an entry of term {} in term {term}",
                last.term
            );
        }
    }

    /// Adds messages of the crate to `out`. A response to a heartbeat also reports whether this
    /// member's disk is full, and what it has applied, in fields that the crate uses only in other
    /// messages.
    fn send(&mut self, messages: Vec<Message>, out: &mut Vec<RaftMessage>) {
        out.extend(messages.into_iter().map(|mut message| {
            match message.get_msg_type() {
                MessageType::MsgAppend => {
                    self.sent_commits.insert(message.to, message.commit);
                    self.spare_slow_link(&mut message);
                    self.limit_bytes_in_flight(&message);
                }
                MessageType::MsgHeartbeatResponse => {
                    message.reject = self.disk_full;
                    message.index = self.applied;
                }
                _ => {}
            }
            self.send_priority(&mut message);
            self.send_blockage(&mut message);
            RaftMessage { message }
        }));
    }

    /// Returns the hard state to write. Its commit index may refer to entries of the same append,
    /// because the log keeps an append completely or not at all.
    ///
    /// The commit index must be the newest one. After a restart, a member applies the committed
    /// changes of the membership before it campaigns. With an older commit index it would miss some
    /// of them, and might ask removed members for their votes.
    fn hard_state(&self) -> HardState {
        let state = self.node.raft.hard_state();
        HardState {
            term: state.term,
            vote: state.vote,
            commit: state.commit,
        }
    }

    /// Records that every append up to `number` is durable, and releases the messages that waited
    /// for it.
    pub fn persisted(&mut self, number: u64, out: &mut RaftOutput) {
        assert!(
            number < self.next_append,
            "append {number} was never asked for"
        );
        self.durable_append = self.durable_append.max(number);
        let mut last_ready = None;
        while let Some(first) = self.pending.front() {
            if first.append.is_some_and(|append| append > number) {
                break;
            }
            let Some(done) = self.pending.pop_front() else {
                break;
            };
            last_ready = Some(done.ready);
            self.send(done.messages, &mut out.messages);
        }
        if let Some(ready) = last_ready {
            self.node.on_persist_ready(ready);
            self.update_election_timeout();
        }
    }

    /// Returns whether the log has the maximum number of appends that are not yet durable. New
    /// writes are then collected for the next append, which follows when the log reports progress.
    pub fn is_log_behind(&self) -> bool {
        self.pending.len() >= limits::LOG_QUEUE_REQUESTS
    }

    /// Returns whether the log durably records that the committed changes of the membership are
    /// committed. A removed member stops when this one has applied its removal. If this one then
    /// restarted without that record, it might wait for the vote of that member for ever.
    pub fn may_apply_changes(&self) -> bool {
        self.durable_append >= self.change_append
    }

    /// Returns whether every append requested so far is durable.
    pub fn is_durable(&self) -> bool {
        self.pending.iter().all(|pending| pending.append.is_none())
    }
}

fn committed(entry: Entry) -> Committed {
    let data = match entry.get_entry_type() {
        EntryType::EntryNormal if entry.data.is_empty() => CommittedData::Empty,
        EntryType::EntryNormal => CommittedData::Batch(entry.data),
        EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
            CommittedData::Change(entry.data)
        }
    };
    Committed {
        index: entry.index,
        term: entry.term,
        data,
    }
}
