//! Informs the followers of the commit index.
//!
//! The crate would send an empty append to every follower each time the commit index advances.
//! While clients write, the next append follows soon and contains the index anyway, so the empty
//! appends would only wake every member twice as often. They are therefore switched off
//! (`skip_bcast_commit`), except while the membership changes, and the leader decides when to send
//! one: see `CommitNotice` of the replica. If a message is lost, the next heartbeat contains the
//! index. A follower that waits for a read needs no other message: the response with the index of the
//! read also commits that entry.

use super::RaftCore;
use crate::consensus::internals::{Internals, OutboxMark};
use raft::eraftpb::MessageType;

impl RaftCore {
    /// Returns the commit index that all followers were sent, except those that do not respond or
    /// lack entries. Returns the commit index itself if this member does not lead.
    pub fn sent_commit(&self) -> u64 {
        self.uninformed()
            .map(|member| self.newest_sent(member))
            .min()
            .unwrap_or(self.commit_index())
    }

    /// Sends the commit index to the followers that were not sent it yet.
    pub fn send_commit(&mut self) {
        let commit = self.commit_index();
        let members = self.uninformed().collect::<Vec<_>>();
        for member in members {
            self.node.raft.send_append(member);
            // The message may have to wait until this member's vote is durable, and is recorded only
            // then. It must not be repeated meanwhile.
            self.sent_commits.insert(member, commit);
        }
    }

    /// Takes back the response to an empty append that has advanced this follower's commit index. It
    /// would usually only repeat the response to the last entries, and wake the leader. A leader that
    /// does need it sends an empty append after each heartbeat, and the first one without a new commit
    /// index is answered.
    pub(super) fn drop_response_to_notice(&mut self, earlier_messages: OutboxMark) {
        let withdrawn = self.node.withdraw(earlier_messages, |response| {
            response.get_msg_type() == MessageType::MsgAppendResponse && !response.reject
        });
        assert_eq!(
            withdrawn, 1,
            "an append that advances the commit index is accepted"
        );
    }

    fn newest_sent(&self, member: u64) -> u64 {
        self.sent_commits.get(&member).copied().unwrap_or(0)
    }

    /// Returns the followers that were sent every committed entry, but not the newest commit index.
    /// Those that lack entries receive the index together with them.
    fn uninformed(&self) -> impl Iterator<Item = u64> {
        let raft = &self.node.raft;
        let leads = self.is_leader();
        let commit = raft.raft_log.committed;
        let others = raft.prs().iter().filter(move |&(&member, progress)| {
            leads
                && member != self.config.member
                && !progress.is_paused()
                && progress.next_idx > commit
                && self.newest_sent(member) < commit
        });
        others.map(|(&member, _)| member)
    }
}
