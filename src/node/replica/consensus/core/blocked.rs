//! A leader steps down if its entries cannot reach a quorum.
//!
//! Heartbeats are short and have a lane of their own, so they may pass where entries do not. Only
//! the silence of the lanes for entries counts. Missing acknowledgments do not, because they also
//! wait for disks, and another leader would have the same ones. Times are in ticks.

use super::RaftCore;
use raft::eraftpb::{Message, MessageType};

/// A leader steps down after its entries have waited for silent lanes for this many election timeouts.
/// That leaves time to try new connections first.
const BLOCKED_ELECTION_TIMEOUTS: u64 = 3;
/// For this many election timeouts it then leads only if no other member wins an election.
const STEPPED_DOWN_ELECTION_TIMEOUTS: u64 = 60;

/// In the *reject hint* of a heartbeat, beside the bit for priorities: the sender is blocked.
const BLOCKED: u64 = 2;

impl RaftCore {
    /// Records whether the lane for entries to a member is silent.
    pub fn set_lane_silent(&mut self, member: u64, is_silent: bool) {
        if is_silent {
            self.blockage.silent.insert(member);
        } else {
            self.blockage.silent.remove(&member);
        }
    }

    /// Returns whether the lane for entries to the leader is silent.
    pub fn is_lane_to_leader_silent(&self) -> bool {
        self.blockage.silent.contains(&self.leader())
    }

    /// Returns whether the leader's entries have waited for silent lanes for an election timeout.
    pub fn is_leader_blocked(&self) -> bool {
        match self.other_leader() {
            Some(_) => self.blockage.reported_in == Some(self.term()),
            None => self.blockage.ticks >= self.config.election_ticks as u64,
        }
    }

    /// Tells a follower in a heartbeat whether this member is blocked.
    pub(super) fn send_blockage(&self, message: &mut Message) {
        if message.get_msg_type() == MessageType::MsgHeartbeat && self.is_leader_blocked() {
            message.reject_hint |= BLOCKED;
        }
    }

    /// Records what [`RaftCore::send_blockage`] has added to a message.
    pub(super) fn receive_blockage(&mut self, message: &Message) {
        if message.get_msg_type() == MessageType::MsgHeartbeat && message.term >= self.term() {
            self.blockage.reported_in =
                (message.reject_hint & BLOCKED != 0).then_some(message.term);
        }
    }

    /// Returns how often this member has given up its leadership because it was blocked.
    pub fn times_stepped_down(&self) -> u64 {
        self.blockage.count
    }

    /// Returns whether this member has given way recently, and so should not lead if another one can.
    pub(super) fn has_stepped_down(&self) -> bool {
        self.blockage.pause_ticks > 0
    }

    /// Gives up the leadership if this member has been blocked for too long. A handover is impossible,
    /// because the next leader would need the entries that cannot reach it.
    pub(super) fn check_blockage(&mut self) {
        let commit = self.commit_index();
        let waits = self.is_leader()
            && commit == self.blockage.commit
            && commit < self.last_index()
            && !self.can_reach_majority();
        let blockage = &mut self.blockage;
        blockage.commit = commit;
        blockage.ticks = if waits { blockage.ticks + 1 } else { 0 };
        blockage.pause_ticks = blockage.pause_ticks.saturating_sub(1);
        let election_ticks = self.config.election_ticks as u64;
        if blockage.ticks >= BLOCKED_ELECTION_TIMEOUTS * election_ticks {
            blockage.ticks = 0;
            blockage.pause_ticks = STEPPED_DOWN_ELECTION_TIMEOUTS * election_ticks;
            blockage.count += 1;
            self.step_down();
        }
    }

    fn can_reach_majority(&self) -> bool {
        let silent = &self.blockage.silent;
        if silent.is_empty() {
            return true;
        }
        let members = self.node.raft.prs();
        let ids = members.iter().map(|(id, _)| *id);
        members.has_quorum(&ids.filter(|id| !silent.contains(id)).collect())
    }
}
