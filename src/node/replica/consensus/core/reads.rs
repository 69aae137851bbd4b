//! Lets a quorum confirm reads. [`ReadQuorum`] chooses its members.

use super::RaftCore;
use crate::barrier_queue::ReadContext;
use crate::consensus::internals::{Internals, OutboxMark};
use crate::consensus::read_quorum::{PATIENCE_NS, ReadQuorum, TimedRead};
use raft::eraftpb::{Message, MessageType};

impl RaftCore {
    /// Asks the quorum for the index that this member must apply before reads are linearizable. The
    /// response, if there is one, arrives in `RaftOutput::reads`. `context` must not have been
    /// used before.
    pub fn read_index(&mut self, context: ReadContext) {
        let earlier_messages = self.node.mark_outbox();
        self.node.read_index(context.encode().to_vec());
        self.drop_spare_heartbeats(earlier_messages);
    }

    /// Asks all members to confirm the waiting reads if the chosen ones are late. Call this at the
    /// end of each turn, and at [`RaftCore::reads_due_ns`].
    pub fn repeat_late_reads(&mut self, now_ns: u64) {
        let ReadQuorum::Quickest { timed, .. } = &mut self.read_quorum else {
            return;
        };
        let is_waiting = |read: &TimedRead| self.node.read_confirmations(&read.context).is_some();
        if !timed.as_ref().is_some_and(is_waiting) {
            *timed = self.node.newest_pending_read().map(|context| TimedRead {
                context,
                due_ns: now_ns + PATIENCE_NS,
            });
        }
        if self.reads_due_ns().is_some_and(|due_ns| now_ns >= due_ns) {
            self.read_quorum = ReadQuorum::Everyone;
            // These heartbeats name the newest read, whose confirmation includes all earlier ones.
            self.node.ping();
        }
    }

    /// Returns when the members that were asked to confirm a read are late.
    pub fn reads_due_ns(&self) -> Option<u64> {
        self.read_quorum.due_ns()
    }

    /// Returns whether a member has acknowledged every committed entry.
    pub(super) fn has_committed_entries(&self, member: u64) -> bool {
        let progress = self.node.raft.prs().get(member);
        progress.is_some_and(|progress| progress.matched >= self.commit_index())
    }

    /// For a read, the crate has added a heartbeat for every member after its earlier messages. Takes
    /// back those for the members that are not asked.
    pub(super) fn drop_spare_heartbeats(&mut self, earlier_messages: OutboxMark) {
        let is_spare = |message: &Message| {
            message.get_msg_type() == MessageType::MsgHeartbeat
                && !self.read_quorum.asks(message.to)
        };
        self.node.withdraw(earlier_messages, is_spare);
    }

    /// Notes the members that have confirmed a read, if this response to a heartbeat completes a
    /// majority. The crate forgets them when it processes the response.
    pub(super) fn note_read_majority(&mut self, response: &Message) {
        if !matches!(self.read_quorum, ReadQuorum::Undecided) {
            return;
        }
        let Some(confirmed) = self.node.read_confirmations(&response.context) else {
            return;
        };
        let members = confirmed.chain([response.from]).collect();
        if self.node.raft.prs().has_quorum(&members) {
            self.read_quorum = ReadQuorum::Quickest {
                members: members.into_iter().collect(),
                timed: None,
            };
        }
    }
}
