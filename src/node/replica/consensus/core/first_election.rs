//! After a start, a member that reaches a quorum and finds no leader does not wait for its election timeout.

use super::RaftCore;

/// The time in which a leader usually connects to a member that has started.
const GRACE_TICKS: usize = 2;
/// The voters campaign this part of the election timeout apart, which is about a round trip.
const TURNS_PER_TIMEOUT: usize = 10;

impl RaftCore {
    /// Records that this member has connected to another one.
    pub fn member_connected(&mut self, member: u64) {
        if let Some(first) = &mut self.first_election {
            first.reached.insert(member);
        }
    }

    /// Campaigns once, in the order of the ids. Members that have a leader refuse the pre-vote, so it disturbs none.
    pub(super) fn tick_first_election(&mut self) {
        let Some(mut first) = self.first_election.take() else {
            return;
        };
        let has_leader = self.node.raft.leader_id != raft::INVALID_ID;
        if has_leader || self.term() > first.term_at_start || self.disk_full {
            return;
        }
        let has_quorum = self
            .node
            .raft
            .prs()
            .has_quorum(&first.reached.iter().copied().collect());
        first.ticks_with_quorum +=
            usize::from(has_quorum && self.is_voter() && self.may_campaign());
        let voters = self.membership.roles.voters.iter();
        let earlier = voters.filter(|id| **id < self.config.member).count();
        let turn_ticks = self.config.election_ticks.div_ceil(TURNS_PER_TIMEOUT);
        if first.ticks_with_quorum > GRACE_TICKS + earlier * turn_ticks {
            self.campaign();
        } else {
            self.first_election = Some(first);
        }
    }
}
