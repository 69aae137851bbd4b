//! Which member leads, since when, and whether this one can follow it.

use super::config::{MS, ReplicaConfig};
use super::messages::ProcessState;
use super::space::disks::Disks;
use crate::consensus::RaftCore;
use quoin_state::limits;

/// After this many election timeouts without a leader, a member that seems to be cut off sends its
/// gRPC clients away. It is more than [`limits::LEADERLESS_ELECTION_TIMEOUTS`], so they learn the reason first.
const CUT_OFF_ELECTION_TIMEOUTS: u64 = limits::LEADERLESS_ELECTION_TIMEOUTS + 1;
/// It does so for this long after it has refused a write.
const CUT_OFF_MS: u64 = 60_000;

/// This member's view of its leader.
#[derive(Debug, Default)]
pub struct Leadership {
    member: u64,
    election_ns: u64,
    /// The term at the last check, and the id of its leader; 0 if the leader was unknown.
    term: u64,
    leader: u64,
    /// When the current leader became known, or the last one was lost.
    since_ns: u64,
    changes: u64,
    /// The first entry of the leader's log, if this member has needed an older one; otherwise 0.
    log_first: u64,
    /// The other voters whose processes have ended.
    ended: Vec<u64>,
    /// Until when clients are taken to want to write, since this member has refused a write.
    writers_wait_until_ns: u64,
}

impl Leadership {
    pub fn new(config: &ReplicaConfig, now_ns: u64) -> Leadership {
        Leadership {
            member: config.core.member,
            election_ns: config.election_ns(),
            since_ns: now_ns,
            ..Leadership::default()
        }
    }

    /// Returns whether the term or its leader has changed since the last check.
    pub fn check(&mut self, raft: &RaftCore, now_ns: u64) -> bool {
        let term = raft.term();
        let leader = raft.leader();
        if (term, leader) == (self.term, self.leader) {
            return false;
        }
        if leader != self.leader {
            self.since_ns = now_ns;
            self.log_first = 0;
        }
        self.term = term;
        self.leader = leader;
        if leader != 0 {
            self.changes += 1;
        }
        true
    }

    /// Returns how many leaderships this member has seen.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Returns whether the leader has been known, or missing, for `count` election timeouts.
    pub fn has_lasted(&self, count: u64, now_ns: u64) -> bool {
        now_ns >= self.since_ns + count * self.election_ns
    }

    /// Returns whether this member cannot follow its leader, because it needs a snapshot, or because
    /// its disk has been full or has hung for too long.
    pub fn cannot_follow(&self, raft: &RaftCore, disks: &Disks) -> bool {
        let is_stalled = disks.has_stalled(limits::LEADERLESS_ELECTION_TIMEOUTS * self.election_ns);
        raft.other_leader().is_some() && (self.needs_snapshot(raft) || is_stalled)
    }

    /// Returns whether the leader no longer has the entries that this member is missing.
    pub fn needs_snapshot(&self, raft: &RaftCore) -> bool {
        raft.commit_index() + 1 < self.log_first
    }

    /// Returns the oldest entry with which a snapshot for this member may end.
    pub fn snapshot_min(&self, raft: &RaftCore) -> u64 {
        self.log_first.max(raft.first_index()) - 1
    }

    /// Handles a report of the member `from` that this one lacks entries before `first`, with which
    /// the log of that member begins.
    pub fn log_begins(&mut self, from: u64, first: u64, raft: &mut RaftCore) {
        if raft.other_leader() == Some(from) {
            self.log_first = first;
            if raft.durable_commit() + 1 >= first {
                raft.report_position();
            }
        }
    }

    /// Handles a report about the process of another member. A message from that member changes nothing here,
    /// because a kernel goes on sending what an ended process has written.
    pub fn set_process_state(&mut self, member: u64, state: ProcessState, raft: &mut RaftCore) {
        let voters = &raft.membership().roles.voters;
        self.ended.retain(|id| *id != member && voters.contains(id));
        if state == ProcessState::Ended {
            self.ended.push(member);
        }
        // A needless election does no harm, so a suspicion is enough.
        if state != ProcessState::MayRun {
            raft.member_ended(member);
        }
    }

    /// Records that writes were refused because they cannot reach a leader.
    pub fn writes_refused(&mut self, now_ns: u64) {
        self.writers_wait_until_ns = now_ns + CUT_OFF_MS * MS;
    }

    /// Returns whether this member has lost its leader long ago, and fails the writes of clients,
    /// although the others may have a leader. They may also be gone for good, and then an operator
    /// needs the data of this member. So the result is false if nobody writes, if too many of the
    /// others have ended, or if this process has never had a leader.
    pub fn seems_cut_off(&self, raft: &RaftCore, now_ns: u64) -> bool {
        let voters = &raft.membership().roles.voters;
        let may_run = |id: &&u64| **id != self.member && !self.ended.contains(id);
        raft.leader() == 0
            && self.changes > 0
            && now_ns < self.writers_wait_until_ns
            && self.has_lasted(CUT_OFF_ELECTION_TIMEOUTS, now_ns)
            && voters.iter().filter(may_run).count() > voters.len() / 2
    }
}
