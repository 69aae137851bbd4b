//! Whether the other members run and keep up, and how a member continues after a snapshot.

use super::{Activity, RaftCore};
use crate::consensus::internals::Internals;
use quoin_state::limits;
use raft::ProgressState;
use raft::eraftpb::{Message, MessageType};

/// An append with this many bytes may take longer than a heartbeat interval to arrive.
const LARGE_PROBE_BYTES: usize = 64 << 10;

fn entry_bytes(append: &Message) -> usize {
    append.entries.iter().map(|entry| entry.data.len()).sum()
}

impl RaftCore {
    pub(super) fn heard_from(&mut self, member: u64) {
        if self.node.raft.prs().get(member).is_some() {
            self.activity.heard.insert(member, self.activity.now);
        }
    }

    /// Records what the sender of a response to a heartbeat has applied.
    pub(super) fn receive_applied_index(&mut self, response: &Message) {
        if response.index > 0 && self.activity.heard.contains_key(&response.from) {
            self.activity.applied.insert(response.from, response.index);
        }
    }

    pub(super) fn tick_activity(&mut self) {
        let commit = self.commit_index();
        let ticks = self.config.election_ticks as u64;
        let Activity {
            now,
            heard,
            applied,
            commits,
            probes,
            in_flight,
        } = &mut self.activity;
        *now += 1;
        heard.retain(|_, at| *at + ticks >= *now);
        applied.retain(|member, _| heard.contains_key(member));
        probes.retain(|_, (_, at)| *at + ticks >= *now);
        in_flight.retain(|member, _| self.node.raft.prs().get(*member).is_some());
        if now.is_multiple_of(ticks.div_ceil(2)) {
            *commits = [commits[1], commit];
        }
    }

    /// Records an append, and fits the follower's window to a number of bytes. The crate counts only
    /// messages, so a follower that catches up would receive hundreds of megabytes at once.
    pub(super) fn limit_bytes_in_flight(&mut self, append: &Message) {
        let progress = self.node.raft.prs().get(append.to);
        let Some(progress) = progress.filter(|_| !append.entries.is_empty()) else {
            return;
        };
        let sizes = self.activity.in_flight.entry(append.to).or_default();
        sizes.push_front(entry_bytes(append));
        sizes.truncate(progress.ins.count().max(1));
        let bytes = sizes.iter().sum::<usize>().max(1);
        let window = sizes.len() * limits::APPEND_BYTES_IN_FLIGHT / bytes;
        self.node
            .raft
            .adjust_max_inflight_msgs(append.to, window.clamp(2, limits::APPENDS_IN_FLIGHT));
    }

    /// Takes the entries out of an append that repeats a large one. While the crate searches for the
    /// end of a follower's log, it repeats its append for each response to a heartbeat. Heartbeats
    /// overtake entries, so on a slow link the copies would pile up.
    pub(super) fn spare_slow_link(&mut self, append: &mut Message) {
        let progress = self.node.raft.prs().get(append.to);
        if progress.is_none_or(|known| known.state != ProgressState::Probe)
            || entry_bytes(append) < LARGE_PROBE_BYTES
        {
            return;
        }
        let position = (append.index, append.term);
        let probes = &mut self.activity.probes;
        if probes
            .get(&append.to)
            .is_some_and(|(sent, _)| *sent == position)
        {
            append.entries.clear();
        } else {
            probes.insert(append.to, (position, self.activity.now));
        }
    }

    /// Lets a large append be repeated if the follower has answered an empty one after it, and still lacks
    /// its entries: it has refused them, because it had a backlog.
    pub(super) fn note_refused_probe(&mut self, response: &Message) {
        let probes = &mut self.activity.probes;
        let probed = probes.get(&response.from).map(|((index, _), _)| *index);
        if !response.reject && probed == Some(response.index) {
            probes.remove(&response.from);
        }
    }

    /// Returns whether a member is this one, or has sent a message within an election timeout. Only
    /// a leader hears from all members.
    pub fn is_active(&self, member: u64) -> bool {
        member == self.config.member || self.activity.heard.contains_key(&member)
    }

    /// Returns whether this member leads, and another one has stored all that was committed an
    /// election timeout ago. A share of the index would mean nothing in an old cluster.
    pub fn is_in_sync(&self, member: u64) -> bool {
        let progress = self.node.raft.prs().get(member);
        let needed = self.activity.commits[0].max(self.first_index() - 1).max(1);
        self.is_leader()
            && self.is_active(member)
            && progress.is_some_and(|progress| progress.matched >= needed)
    }

    /// Returns the voters besides this member.
    pub fn other_voters(&self) -> impl Iterator<Item = u64> {
        let voters = self.membership.roles.voters.iter().copied();
        voters.filter(|member| *member != self.config.member)
    }

    /// Returns the last entry that a follower of this member has applied; until it has reported
    /// that, the last stored one. `None` if it is silent.
    pub fn applied_by(&self, member: u64) -> Option<u64> {
        let stored = self.node.raft.prs().get(member)?.matched;
        let applied = self.activity.applied.get(&member).map_or(stored, |it| *it);
        self.is_active(member).then_some(applied)
    }

    /// Returns the last committed entry that is durable in this member's log or tree.
    pub fn durable_commit(&self) -> u64 {
        let log = &self.node.raft.raft_log;
        log.committed.min(log.persisted)
    }

    /// Tells the leader how far this member's log is known to equal its own. A leader sends nothing
    /// to a member that lacks truncated entries, so it would never notice that the member has
    /// installed a snapshot.
    pub fn report_position(&mut self) {
        let Some(leader) = self.other_leader() else {
            return;
        };
        let mut response = self.message_to(leader, MessageType::MsgAppendResponse);
        response.index = self.durable_commit();
        response.commit = self.durable_commit();
        if !self.is_log_behind() {
            self.node.enqueue(response);
        }
    }
}
