//! Changes of the leader: when this member starts an election, and when it gives up or transfers
//! its own leadership.

use super::{DiskLag, RaftCore};
use crate::consensus::internals::Internals;
use crate::consensus::read_quorum::ReadQuorum;
use std::cmp::Reverse;

impl RaftCore {
    /// Starts an election. A sole voter first waits until its log is durable.
    pub fn campaign(&mut self) {
        if !self.may_campaign() {
            return;
        }
        // This fails only while a committed configuration change waits to be applied. The election
        // timeout starts another election later.
        let _ = self.node.campaign();
        self.update_election_timeout();
    }

    /// Returns whether an election may begin. A sole voter wins it at once, and the crate panics if
    /// part of its log is not durable at that moment. That can happen when the other voters have
    /// just been removed: the disk may still be writing entries that one of them sent.
    ///
    /// Nor may a member campaign with an outdated membership. The crate checks that only for the entries in memory.
    pub(super) fn may_campaign(&self) -> bool {
        let log = &self.node.raft.raft_log;
        !self.is_detached()
            && !self.replay.hides_member_change(self.applied)
            && (!self.is_sole_voter() || self.is_leader() || log.persisted == log.last_index())
    }

    /// Advances the raft crate's clock by one tick.
    pub fn tick(&mut self) {
        if self.may_campaign() {
            self.node.tick();
        } else if self.replay.hides_member_change(self.applied) {
            self.tick_without_campaign();
        }
        self.tick_first_election();
        // The other voters may just have been removed.
        if self.is_sole_voter() && !self.is_leader() {
            self.campaign();
        }
        // A learner starts no election, so the crate would let it follow a dead leader for ever.
        let is_silent = self.node.raft.election_elapsed >= 2 * self.config.election_ticks;
        if is_silent && !self.is_voter() && self.other_leader().is_some() {
            self.step_down();
        }
        // The heartbeats of this tick ask all members to confirm the reads that wait.
        self.read_quorum = ReadQuorum::Undecided;
        self.tick_activity();
        self.node.mut_store().older.tick();
        self.update_election_timeout();
        self.check_disk();
        self.check_blockage();
    }

    /// Lets the leader time out, but starts no election. As long as a member follows a leader, it refuses its vote
    /// to others.
    fn tick_without_campaign(&mut self) {
        if self.node.raft.election_elapsed + 1 < self.config.election_ticks {
            self.node.tick();
        } else if self.other_leader().is_some() {
            self.step_down();
        }
    }

    /// Steps down if this member's disk hangs while those of a majority work.
    /// Heartbeats do not depend on the disk, so without this check a leader that can apply nothing
    /// would go on leading.
    ///
    /// The disk is only compared with those of the others. If all disks are slow, another leader
    /// would not be better.
    fn check_disk(&mut self) {
        let log = &self.node.raft.raft_log;
        if !self.is_leader() || log.persisted >= self.disk_lag.index {
            self.disk_lag = DiskLag {
                index: log.committed,
                ticks: 0,
            };
            return;
        }
        self.disk_lag.ticks += 1;
        match self.disk_lag.ticks / self.config.election_ticks {
            0 => {}
            1 => {
                self.hand_over();
            }
            // No other member has taken over the leadership. Without a leader, the others start an
            // election.
            _ => self.step_down(),
        }
    }

    /// Records whether this member's disk is full. If it is, a member with space should lead: this
    /// member hands over its leadership if a majority has space, and as a follower it waits longer
    /// before it starts an election.
    pub fn set_disk_full(&mut self, is_full: bool) {
        if std::mem::replace(&mut self.disk_full, is_full) != is_full {
            self.timeout_set_for = None;
            self.update_election_timeout();
        }
        let has_space = |member| self.has_full_disk(member) == Some(false);
        if is_full
            && self.member_without_space().is_none()
            && self.successor().is_some_and(has_space)
        {
            self.hand_over();
        }
    }

    /// Returns a member whose disk is full, if fewer than a majority of the voters have space.
    /// Voters that have not reported to this leader count as having space.
    pub fn member_without_space(&self) -> Option<u64> {
        let members = self.node.raft.prs();
        let ids = || self.membership.roles.voters.iter().copied();
        let is_full = |id: &u64| self.has_full_disk(*id) == Some(true);
        let full = ids().filter(is_full).min()?;
        let has_majority = members.has_quorum(&ids().filter(|id| !is_full(id)).collect());
        (!has_majority).then_some(full)
    }

    /// Forgets whether the disks of the other members are full, until their next responses to heartbeats.
    /// The report of a silent member stays, because no newer one would replace it.
    pub fn forget_disk_reports(&mut self) {
        let mut reports = std::mem::take(&mut self.disk_reports);
        reports.retain(|member, _| !self.is_active(*member));
        self.disk_reports = reports;
    }

    /// Returns whether the disk of a member is full; `None` if the member has not reported it in
    /// this term.
    fn has_full_disk(&self, member: u64) -> Option<bool> {
        if member == self.config.member {
            return Some(self.disk_full);
        }
        let (term, is_full) = self.disk_reports.get(&member)?;
        (*term == self.term()).then_some(*is_full)
    }

    /// Makes this member a follower that has no leader.
    pub(super) fn step_down(&mut self) {
        let term = self.node.raft.term;
        self.node.raft.become_follower(term, raft::INVALID_ID);
        // The crate has just chosen a timeout of its own. This makes `update_election_timeout`
        // replace it, even if term and role are as before.
        self.timeout_set_for = None;
        self.update_election_timeout();
    }

    /// Handles a report that the process of another member has ended. If that member led, the
    /// others elect a new leader now and do not wait for the election timeout. They start elections
    /// one tick after the other, so that they do not split the votes. A wrong report does no harm:
    /// another member can win an election only if most members have received such a report.
    pub fn member_ended(&mut self, member: u64) {
        if self.other_leader() != Some(member) {
            return;
        }
        let voters = &self.membership.roles.voters;
        let is_earlier = |id: &&u64| **id != member && **id < self.config.member;
        let ticks_left = if self.disk_full || self.has_stepped_down() {
            1 + voters.len()
        } else {
            1 + voters.iter().filter(is_earlier).count()
        };
        // As long as a member follows a leader, it refuses its vote to others.
        self.step_down();
        self.node.campaign_after(ticks_left);
    }

    /// Transfers leadership to the voter `to`, as soon as that voter has caught up. Proposals are
    /// refused meanwhile. If the transfer takes longer than an election timeout, this member
    /// continues to lead.
    pub fn transfer_leader(&mut self, to: u64) {
        self.node.transfer_leader(to);
        self.update_election_timeout();
    }

    /// Transfers leadership to another voter that has responded recently. Returns whether the
    /// caller should wait: for the end of the transfer, or for a voter to respond.
    pub fn hand_over(&mut self) -> bool {
        if !self.is_leader() {
            return false;
        }
        if self.node.raft.lead_transferee.is_some() {
            return true;
        }
        let Some(successor) = self.successor() else {
            // Once per election timeout, the crate forgets which voters have responded. Their next
            // responses follow soon after that.
            return self.node.raft.election_elapsed < self.config.election_ticks / 2;
        };
        self.transfer_leader(successor);
        true
    }

    /// Returns the voter that has most of the committed entries, among those that have responded
    /// recently. Among equals, voters with disk space come first, then those that report that they
    /// could lead, and then the next id after that of this member. So if each leader hands over in turn, every voter leads once before any
    /// leads again.
    fn successor(&self) -> Option<u64> {
        let voters = &self.membership.roles.voters;
        let others = self.node.raft.prs().iter().filter(|(id, progress)| {
            **id != self.config.member && voters.contains(id) && progress.recent_active
        });
        let committed = self.commit_index();
        let successor = others.max_by_key(|(id, progress)| {
            let has_space = self.has_full_disk(**id) == Some(false);
            let is_fit = matches!(self.priorities.reported.get(id), Some((_, true)));
            let is_after = **id > self.config.member;
            let matched = progress.matched.min(committed);
            (matched, has_space, is_fit, is_after, Reverse(**id))
        });
        successor.map(|(id, _)| *id)
    }

    /// Replaces the election timeout. The crate chooses a new one after each change of term or
    /// role, with the thread's random number generator. Using our own generator makes a run
    /// reproducible from its seed.
    pub(super) fn update_election_timeout(&mut self) {
        let now = Some((self.node.raft.term, self.node.raft.state));
        if now != self.timeout_set_for {
            self.timeout_set_for = now;
            let ticks = self.config.election_ticks as u64;
            let earliest = if self.has_stepped_down() {
                // Its log is the longest, so it would win. The others get the time for two attempts.
                4 * ticks
            } else if self.disk_full {
                2 * ticks
            } else {
                ticks
            };
            let timeout = earliest + self.rng.below(ticks);
            self.node
                .raft
                .set_randomized_election_timeout(timeout as usize);
        }
    }
}
