//! The preferred leader: a leader hands over to a healthy voter with a higher priority.
//!
//! Priorities play no part in elections, so they cannot prevent one. Nothing is stored: each
//! response to a heartbeat reports the priority. Times are in ticks.
//!
//! Each member counts the others' failures in memory, and the leader uses its own counts. While the voter
//! with the highest priority waits out its delay, another voter that outranks the leader can take over. That
//! voter waits twice its own delay, so that one transfer is usually enough.

use super::RaftCore;
use crate::consensus::internals::Internals;
use raft::eraftpb::{Message, MessageType};

/// The election timeouts for which a voter with a higher priority must be stable before the leader
/// hands over to it.
const STABLE_ELECTION_TIMEOUTS: u64 = 5;
/// How often that time doubles at most: once for each short term of the voter, or failed handover.
const STABLE_DOUBLINGS: u32 = 7;
/// After a member has led for this many election timeouts, its earlier failures no longer count.
const LONG_TERM_ELECTION_TIMEOUTS: u64 = 600;

/// In the response to a heartbeat, above the 32 bits of the priority: the sender should not lead now.
const UNFIT: u64 = 1 << 32;

/// In a heartbeat: the receiver has a higher priority than the leader, or than another voter.
const PREFERRED: u64 = 1;

impl RaftCore {
    /// Hands over the leadership if a voter with a higher priority is ready for it. Call it after
    /// each tick. `is_healthy` says that nothing outside consensus keeps this member from leading,
    /// and `is_busy` that a handover has to wait.
    pub fn review_priorities(&mut self, is_healthy: bool, is_busy: bool) {
        let keeps_up = self.applied >= self.activity.commits[0];
        self.priorities.is_fit =
            is_healthy && keeps_up && self.hears_majority() && !self.has_stepped_down();
        self.observe_leader();
        self.observe_preferred();
        let now = self.activity.now;
        let ticks = self.config.election_ticks as u64;
        if now.is_multiple_of(ticks.div_ceil(2))
            && std::mem::take(&mut self.priorities.is_preferred)
        {
            self.probe_voters();
        }
        // Writes wait during a handover, and are repeated only within an election timeout. So the
        // next leader may lag by only a small part of one.
        let lag = ticks.div_ceil(4);
        if !now.is_multiple_of(lag) {
            return;
        }
        // A voter that has not applied a change of the members would not start the election.
        let may_begin = self.accepts_proposals() && !is_busy && !self.node.raft.has_pending_conf();
        if may_begin && let Some(to) = self.ready_voter(lag) {
            let last_term = self.term() + 1;
            let attempts = self.priorities.attempts.entry(to).or_default();
            attempts.count = attempts.count.saturating_add(1);
            attempts.last_term = last_term;
            // If the handover fails, the wait begins again.
            self.priorities.preferred.clear();
            self.transfer_leader(to);
        }
        self.priorities.commit = self.commit_index();
    }

    /// Adds what the receiver has to know about priorities to a message.
    pub(super) fn send_priority(&self, message: &mut Message) {
        match message.get_msg_type() {
            MessageType::MsgHeartbeat if self.may_prefer(message.to) => {
                message.reject_hint = PREFERRED;
            }
            MessageType::MsgHeartbeatResponse => {
                let flags = if self.priorities.is_fit { 0 } else { UNFIT };
                message.reject_hint = flags | u64::from(self.config.priority.cast_unsigned());
            }
            _ => {}
        }
    }

    /// Records what [`RaftCore::send_priority`] has added to a message.
    pub(super) fn receive_priority(&mut self, message: &Message) {
        let from = message.from;
        let hint = message.reject_hint;
        match message.get_msg_type() {
            _ if message.term != self.term() => {}
            MessageType::MsgHeartbeat => self.priorities.is_preferred = hint & PREFERRED != 0,
            MessageType::MsgHeartbeatResponse => {
                let priority = (hint as u32).cast_signed();
                let voters = &self.membership.roles.voters;
                // `reject` reports a full disk.
                let is_fit = hint & UNFIT == 0 && !message.reject;
                if voters.contains(&from) {
                    self.priorities.reported.insert(from, (priority, is_fit));
                }
                if priority <= self.config.priority || !voters.contains(&from) {
                    self.priorities.preferred.remove(&from);
                    return;
                }
                let voter = self.priorities.preferred.entry(from).or_default();
                voter.priority = priority;
                voter.is_fit = is_fit;
                if !voter.is_fit {
                    voter.stable = 0;
                }
            }
            _ => {}
        }
    }

    /// Like [`RaftCore::hand_over`], for a leader that stops or leaves. One with a failing disk ignores the
    /// priorities, because two such members would pass the leadership back and forth.
    pub fn retire(&mut self) -> bool {
        if self.accepts_proposals()
            && let Some(to) = self.preferred_successor()
        {
            self.transfer_leader(to);
        }
        self.hand_over()
    }

    /// Returns the healthy voter with the highest priority, unless that is the lowest of all.
    fn preferred_successor(&self) -> Option<u64> {
        let lag = (self.config.election_ticks as u64).div_ceil(4);
        let keeps_up = |id: u64| {
            let heard = self.activity.heard.get(&id);
            let progress = self.node.raft.prs().get(id);
            self.membership.roles.voters.contains(&id)
                && heard.is_some_and(|at| at + lag >= self.activity.now)
                && progress.is_some_and(|it| it.matched >= self.activity.commits[0])
        };
        let reported = self
            .priorities
            .reported
            .iter()
            .filter(|(id, _)| keeps_up(**id));
        let voters = reported.filter(|(id, (_, is_fit))| *is_fit && self.may_prefer(**id));
        voters
            .max_by_key(|(_, (priority, _))| *priority)
            .map(|(id, _)| *id)
    }

    /// Returns whether a voter has a higher priority than this member or another one.
    fn may_prefer(&self, id: u64) -> bool {
        let reported = &self.priorities.reported;
        let lowest = reported
            .values()
            .map(|(priority, _)| *priority)
            .fold(self.config.priority, i32::min);
        reported
            .get(&id)
            .is_some_and(|(priority, _)| *priority > lowest)
    }

    fn hears_majority(&self) -> bool {
        let voters = &self.membership.roles.voters;
        voters.iter().filter(|id| self.is_active(**id)).count() > voters.len() / 2
    }

    /// Makes the other followers send a message, to find out whether this member could win an
    /// election. Every member refuses a pre-vote for the first term, and changes nothing for it.
    fn probe_voters(&mut self) {
        let voters = &self.membership.roles.voters;
        // Among three voters, this member and the leader are a quorum.
        if voters.len() <= 3 || self.is_log_behind() {
            return;
        }
        let own = self.config.member;
        let Some(leader) = self.other_leader() else {
            return;
        };
        for to in voters.iter().filter(|id| ![own, leader].contains(id)) {
            let mut probe = Message::default();
            probe.set_msg_type(MessageType::MsgRequestPreVote);
            probe.from = own;
            probe.to = *to;
            probe.term = 1;
            self.node.enqueue(probe);
        }
    }

    /// Counts the term as an attempt of its leader, until it has lasted long enough.
    fn observe_leader(&mut self) {
        let term = self.term();
        let leader = self.leader();
        let leads = self.is_leader();
        let state = &mut self.priorities;
        let voters = &self.membership.roles.voters;
        let is_same = std::mem::replace(&mut state.term, term) == term;
        state.led = if is_same {
            state.led + u64::from(leader != 0)
        } else {
            0
        };
        state
            .preferred
            .retain(|id, _| leads && is_same && voters.contains(id));
        state.attempts.retain(|id, _| voters.contains(id));
        state.reported.retain(|id, _| voters.contains(id));
        if !voters.contains(&leader) {
            return;
        }
        let attempts = state.attempts.entry(leader).or_default();
        if std::mem::replace(&mut attempts.last_term, term) != term {
            attempts.count = attempts.count.saturating_add(1);
        }
        if state.led >= LONG_TERM_ELECTION_TIMEOUTS * self.config.election_ticks as u64 {
            attempts.count = 0;
        }
    }

    fn observe_preferred(&mut self) {
        let mut preferred = std::mem::take(&mut self.priorities.preferred);
        for (id, voter) in &mut preferred {
            let is_stable = voter.is_fit && self.is_in_sync(*id);
            voter.stable = if is_stable { voter.stable + 1 } else { 0 };
        }
        self.priorities.preferred = preferred;
    }

    /// Returns the voter with the highest priority among those that have been stable for long
    /// enough, and lag by at most `lag`.
    fn ready_voter(&self, lag: u64) -> Option<u64> {
        let state = &self.priorities;
        let stable = || state.preferred.iter().filter(|(_, voter)| voter.stable > 0);
        let highest = stable().map(|(_, voter)| voter.priority).max()?;
        let wait = STABLE_ELECTION_TIMEOUTS * self.config.election_ticks as u64;
        let ready = stable().filter(|(id, voter)| {
            let attempts = state.attempts.get(id).map_or(0, |attempts| attempts.count);
            // The second choice waits longer, so that one handover is usually enough.
            let doublings = attempts.min(STABLE_DOUBLINGS) + u32::from(voter.priority < highest);
            let heard = self.activity.heard.get(id);
            let progress = self.node.raft.prs().get(**id);
            voter.stable >= wait << doublings
                && heard.is_some_and(|at| at + lag >= self.activity.now)
                && progress.is_some_and(|progress| progress.matched >= state.commit)
        });
        let best = ready.max_by_key(|(_, voter)| voter.priority);
        best.map(|(id, _)| *id)
    }
}
