//! Which member leads, whether this one can follow it, and the status that the fronts receive.

use super::Replica;
use super::config::MS;
use super::members::calls::LeaderCalls;
use crate::api::Error;
use crate::limits;
use crate::node::messages::{FrontId, FrontInput, RaftStatus, ReplicaOutput};

impl Replica {
    /// Returns the term in which this member leads; `None` if it does not lead.
    pub fn led_term(&self) -> Option<u64> {
        self.raft.is_leader().then(|| self.raft.term())
    }

    /// Returns whether this member leads and has applied all entries of its predecessors, because
    /// it has applied one of its own term.
    pub(super) fn leads(&self) -> bool {
        self.raft.is_leader() && self.applier.meta().applied_term == self.raft.term()
    }

    /// Handles a change of the leader. Reads and lease requests are sent to the next one. Proposed
    /// writes continue to wait: the log of the next leader decides whether they are repeated.
    pub(super) fn check_leadership(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        let leader = (self.raft.term(), self.raft.leader());
        let before = std::mem::replace(&mut self.leader, leader);
        if before == leader {
            return;
        }
        if before.1 != leader.1 {
            (self.leader_since_ns, self.leader_log_first) = (now_ns, 0);
        }
        self.leader_changes += u64::from(leader.1 != 0);
        self.proposals.leader_changed(&mut self.applier);
        self.reads.leader_changed();
        self.local_reads.leader_changed();
        self.leader_calls = LeaderCalls::default();
        // This member may have led for a moment since the last check, and held lease requests.
        self.leader_tasks.leases.clear();
        let unanswered = &self.leader_tasks.leases.unanswered;
        for requests in unanswered.all() {
            self.send_to_leader(requests, now_ns, out);
        }
    }

    /// Refuses the requests that need the leader if this member cannot catch up with it, or if
    /// there has been none for too long, so that clients go on to another member. A member that is
    /// about to stop does not wait for a leader.
    pub(super) fn refuse_if_cut_off(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        let limit_ns = self.election_timeouts_ns(limits::LEADERLESS_ELECTION_TIMEOUTS);
        let may_wait = self.draining.is_none() && now_ns < self.leader_since_ns + limit_ns;
        let is_leaderless = self.raft.leader() == 0 && !may_wait;
        if !is_leaderless && !self.cannot_follow() {
            return;
        }
        let refused = self.proposals.refused();
        self.proposals
            .refuse_queued(Error::NoLeader, &mut self.applier);
        if self.proposals.refused() > refused {
            self.writers_wait_until_ns = now_ns + limits::CUT_OFF_MS * MS;
        }
        self.own_calls.refuse_unsent();
        // The fronts must know the leader before their read barriers fail: without a leader, they
        // accept that a backup contains old data.
        self.send_status(now_ns, out);
        self.fail_reads(out);
        // If only the disk of this member hangs, the leader can still renew leases for its clients.
        // A full disk stays full until an operator acts, so clients have to use another member.
        if !is_leaderless && !self.needs_snapshot() && !self.is_disk_full() {
            return;
        }
        let leases = &mut self.leader_tasks.leases;
        for requests in leases.unanswered.all() {
            leases.refuse(requests);
        }
    }

    /// Returns whether this member cannot follow its leader, because it needs a snapshot, or because
    /// its disk has been full or has hung for too long.
    pub(super) fn cannot_follow(&self) -> bool {
        let limit_ns = self.election_timeouts_ns(limits::LEADERLESS_ELECTION_TIMEOUTS);
        let is_stalled = self.disk_stall.has_lasted(limit_ns);
        self.raft.other_leader().is_some() && (self.needs_snapshot() || is_stalled)
    }

    /// Returns whether the leader no longer has the entries that this member is missing.
    pub(super) fn needs_snapshot(&self) -> bool {
        self.raft.commit_index() + 1 < self.leader_log_first
    }

    /// Handles a report of the member `from` that this one lacks entries before `first`, with which
    /// the log of that member begins.
    pub(super) fn leader_log_begins(&mut self, from: u64, first: u64) {
        if self.raft.other_leader() == Some(from) {
            self.leader_log_first = first;
            if self.raft.durable_commit() + 1 >= first {
                self.raft.report_position();
            }
        }
    }

    /// Handles a report that the process of another member has ended.
    pub(super) fn member_ended(&mut self, member: u64) {
        let voters = &self.raft.membership().roles.voters;
        self.ended.retain(|id| *id != member && voters.contains(id));
        self.ended.push(member);
        self.raft.member_ended(member);
    }

    /// Returns whether this member has lost its leader long ago, and fails the writes of clients,
    /// although the others may have a leader. They may also be gone for good, and then an operator
    /// needs the data of this member. So the result is false if nobody writes, if too many of the
    /// others have ended, or if this process has never had a leader.
    fn seems_cut_off(&self, now_ns: u64) -> bool {
        let limit_ns = self.election_timeouts_ns(limits::CUT_OFF_ELECTION_TIMEOUTS);
        let voters = &self.raft.membership().roles.voters;
        let may_run = |id: &&u64| **id != self.config.core.member && !self.ended.contains(id);
        self.raft.leader() == 0
            && self.leader_changes > 0
            && now_ns < self.writers_wait_until_ns
            && now_ns >= self.leader_since_ns + limit_ns
            && voters.iter().filter(may_run).count() > voters.len() / 2
    }

    /// Returns whether another member leads, and this one cannot follow it or has not caught up
    /// since its start. After the leader has been found, it first has a little time to catch up.
    fn is_behind(&self, now_ns: u64) -> bool {
        let is_starting = !self.start_barrier.has_passed()
            && now_ns >= self.leader_since_ns + self.election_timeouts_ns(1);
        is_starting && self.raft.other_leader().is_some() || self.cannot_follow()
    }

    /// Returns how long `count` election timeouts take.
    pub(super) fn election_timeouts_ns(&self, count: u64) -> u64 {
        count * self.config.election_ns()
    }

    /// Returns whether the published root contains every acknowledged write, and will continue to
    /// do so until all fronts have confirmed that they no longer read locally.
    fn can_serve_local_reads(&self) -> bool {
        let applied = self.applier.meta().applied_index;
        self.raft.is_alone() && self.leads() && !self.local_reads.are_suspended(applied)
    }

    /// Sends the status of Raft to the fronts if it has changed.
    pub(super) fn send_status(&mut self, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        let status = RaftStatus {
            term: self.raft.term(),
            leader: self.raft.leader(),
            local_reads: self.can_serve_local_reads(),
            needs_snapshot: self.needs_snapshot(),
            is_behind: self.is_behind(now_ns) || self.seems_cut_off(now_ns),
        };
        if self.sent_status.replace(status) == Some(status) {
            return;
        }
        if !status.local_reads {
            self.local_reads.withdrawn();
        }
        let fronts = (0..self.config.fronts).map(FrontId);
        out.extend(fronts.map(|front| ReplicaOutput::Front(front, FrontInput::RaftStatus(status))));
    }
}
