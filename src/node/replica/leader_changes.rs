//! What a member does when its leader changes or is out of reach, and what it tells its fronts of that.

use super::{Replica, SETTLING_ELECTION_TIMEOUTS};
use crate::messages::ReplicaOutput;
use quoin_node_base::messages::{LeaseRequests, RaftStatus};
use quoin_protocol::api::Error;
use quoin_state::limits;

impl Replica {
    /// Handles a change of the leader. Reads and lease requests are sent to the next one. Proposed
    /// writes continue to wait: the log of the next leader decides whether they are repeated.
    pub(super) fn check_leadership(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        if !self.leadership.check(&self.raft, now_ns) {
            return;
        }
        self.proposals.leader_changed(&mut self.applier);
        self.reads.leader_changed();
        self.local_reads.leader_changed();
        self.members.leader_changed(self.raft.term());
        // This member may have led for a moment since the last check, and held lease requests.
        self.leader_tasks.leases.clear();
        let unanswered = self.leader_tasks.leases.unanswered.all();
        self.repeat_lease_requests(unanswered, now_ns, out);
    }

    pub(super) fn repeat_lease_requests(
        &mut self,
        all: Vec<LeaseRequests>,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) {
        let leases = &mut self.leader_tasks.leases;
        let revision = self.applier.meta().revision;
        for requests in all {
            leases.send_to_leader(requests, &self.config, &self.raft, revision, now_ns, out);
        }
    }

    /// Refuses the requests that need the leader if this member cannot catch up with it, or if
    /// there has been none for too long, so that clients go on to another member. A member that is
    /// about to stop does not wait for a leader.
    pub(super) fn refuse_if_cut_off(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        let limit = limits::LEADERLESS_ELECTION_TIMEOUTS;
        let may_wait = !self.drain.has_begun() && !self.leadership.has_lasted(limit, now_ns);
        let is_leaderless = self.raft.leader() == 0 && !may_wait;
        if !is_leaderless && !self.leadership.cannot_follow(&self.raft, &self.disks) {
            return;
        }
        self.refuse_queued_writes(now_ns);
        self.members.own_calls.refuse_unsent();
        // The fronts must know the leader before their read barriers fail, because the refusal of a
        // backup names it.
        self.send_status(now_ns, out);
        self.fail_reads(out);
        // If only the disk of this member hangs, the leader can still renew leases for its clients.
        // A full disk stays full until an operator acts, so clients have to use another member.
        let needs_snapshot = self.leadership.needs_snapshot(&self.raft);
        if is_leaderless || needs_snapshot || self.disks.is_full(&self.applier) {
            self.refuse_lease_requests();
        }
    }

    fn refuse_queued_writes(&mut self, now_ns: u64) {
        let refused_before = self.proposals.refused();
        self.proposals
            .refuse_queued(Error::NoLeader, &mut self.applier);
        if self.proposals.refused() > refused_before {
            self.leadership.writes_refused(now_ns);
        }
    }

    fn refuse_lease_requests(&mut self) {
        let leases = &mut self.leader_tasks.leases;
        for requests in leases.unanswered.all() {
            leases.refuse(requests);
        }
    }

    /// Returns whether writes have waited for silent lanes for an election timeout.
    pub(super) fn are_writes_blocked(&self) -> bool {
        let has_waited = self
            .proposals
            .has_waited(self.config.election_ns(), self.ticker.last_ns());
        self.raft.is_leader_blocked() || self.raft.is_lane_to_leader_silent() && has_waited
    }

    /// Sends the status of Raft to the fronts if it has changed.
    pub(super) fn send_status(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        let raft = &self.raft;
        let leadership = &self.leadership;
        // After the leader has been found, a member that starts has a little time to catch up.
        let is_starting = !self.start_barrier.has_passed()
            && leadership.has_lasted(SETTLING_ELECTION_TIMEOUTS, now_ns);
        let status = RaftStatus {
            term: raft.term(),
            leader: raft.leader(),
            local_reads: self.can_serve_local_reads(),
            needs_snapshot: leadership.needs_snapshot(raft),
            is_behind: (is_starting && raft.other_leader().is_some())
                || leadership.cannot_follow(raft, &self.disks)
                || leadership.seems_cut_off(raft, now_ns),
            is_detached: raft.is_detached(),
        };
        self.local_reads.send_status(status, out);
    }

    /// Returns whether the published root contains every acknowledged write, and will continue to
    /// do so until all fronts have confirmed that they no longer read locally.
    fn can_serve_local_reads(&self) -> bool {
        let meta = self.applier.meta();
        self.raft.is_alone()
            && self.leads()
            && !meta.is_bump_due()
            && !self.local_reads.are_suspended(meta.applied_index)
    }
}
