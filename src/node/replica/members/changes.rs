//! Changes of the members: from a request, through the leader's decision, to the reply.
//!
//! The leader decides about one request at a time, and only when it has applied all earlier changes.
//! So its store shows the members that the change will meet, and applying it needs no check.

use crate::apply::RosterChange;
use crate::etcd::cluster::{MemberRefusal, MemberRequest};
use crate::node::cluster::changes::{LeaderView, supports_changes};
use crate::node::cluster::context::{self, CallId};
use crate::node::cluster::roster::Roster;
use crate::node::fatal::Fatal;
use crate::node::messages::{MembershipRequest, PeerBody, ReplicaOutput};
use crate::node::replica::Replica;

impl Replica {
    /// Returns the members according to the store. No command may be suspended.
    pub(in crate::node::replica) fn roster(&mut self) -> Result<Roster, Fatal> {
        let conf_state = self.applier.meta().conf_state.clone();
        let tree = self.applier.machine.store_mut().begin();
        let known = (self.config.core.member, &self.config.members[..]);
        Roster::read(&tree, &conf_state, known).map_err(Fatal::Store)
    }

    /// Takes the next step with all requests.
    pub(in crate::node::replica) fn change_members(
        &mut self,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) -> Result<(), Fatal> {
        if !self.applier.machine.is_paused() {
            self.send_member_calls(now_ns)?;
            self.decide_about_members(now_ns)?;
        }
        self.own_calls
            .answer(self.applier.meta().applied_index, now_ns, out);
        Ok(())
    }

    fn send_member_calls(&mut self, now_ns: u64) -> Result<(), Fatal> {
        let (term, leader) = (self.raft.term(), self.raft.leader());
        if self.own_calls.is_empty() || leader == 0 || self.applier.meta().applied_term != term {
            return Ok(());
        }
        // A leader that was removed is about to step down, and its release is unknown.
        let roster = self.roster()?;
        if roster.member(leader).is_none() {
            return Ok(());
        }
        for (id, request) in self.own_calls.take_unsent(term) {
            if self.raft.is_leader() {
                self.accept_member_call((term, id), request, now_ns);
            } else if supports_changes(&roster, leader) {
                let call = PeerBody::MemberCall(term, id, request);
                self.proposals.messages.push((leader, call));
            } else {
                self.own_calls.refused(id, term, MemberRefusal::OldRelease);
            }
        }
        Ok(())
    }

    /// Accepts a request for the leader of `term`. Its sender learns from the log if it is lost.
    pub(in crate::node::replica) fn accept_member_call(
        &mut self,
        (term, id): (u64, CallId),
        request: MemberRequest,
        now_ns: u64,
    ) {
        // The term may have begun with an input of this turn.
        if self.led_term() != Some(term) || self.leader.0 != term {
            return;
        }
        let deadline_ns = now_ns + self.config.request_limit_ns();
        if let Err(refusal) = self.leader_calls.add(id, request, deadline_ns) {
            self.refuse_member_call(id, refusal);
        }
    }

    fn refuse_member_call(&mut self, id: CallId, refusal: MemberRefusal) {
        let term = self.raft.term();
        if id.run == self.config.run {
            return self.own_calls.refused(id, term, refusal);
        }
        let refused = PeerBody::MemberCallRefused(term, id, refusal);
        self.proposals.messages.push((id.run.member, refused));
    }

    /// Decides about the waiting requests until one leads to a change; without any, promotes a member
    /// that has caught up.
    fn decide_about_members(&mut self, now_ns: u64) -> Result<(), Fatal> {
        let applied = self.applier.meta().applied_index;
        if !self.leads()
            || !self.raft.accepts_proposals()
            || !self.may_propose()
            || self.local_reads.are_suspended(applied)
        {
            return Ok(());
        }
        let may_promote = std::mem::take(&mut self.is_promotion_due);
        let mut next = self.leader_calls.first(now_ns);
        if next.is_none() && !may_promote {
            return Ok(());
        }
        let roster = self.roster()?;
        while let Some((id, request)) = next {
            let is_new_leader = now_ns < self.leader_since_ns + self.election_timeouts_ns(1);
            match self.judge(&roster, |view| view.decide(id, &request)) {
                // This member has not had the time to hear from all others.
                Err(MemberRefusal::Unhealthy) if is_new_leader => return Ok(()),
                Err(refusal) => self.refuse_member_call(id, refusal),
                // The cluster would be without a leader until the next election. The sender repeats
                // its request to the next leader.
                Ok(_)
                    if request == MemberRequest::Remove(self.config.core.member)
                        && self.raft.hand_over() =>
                {
                    return Ok(());
                }
                Ok(change) => {
                    self.leader_calls.remove_first();
                    self.local_reads.request(change);
                    return Ok(());
                }
            }
            self.leader_calls.remove_first();
            next = self.leader_calls.first(now_ns);
        }
        if let Some(change) = self.judge(&roster, |view| view.due_promotion()) {
            self.local_reads.request(change);
        }
        Ok(())
    }

    fn judge<T>(&self, roster: &Roster, judge: impl FnOnce(&LeaderView<'_>) -> T) -> T {
        judge(&LeaderView {
            roster,
            rules: self.config.change_rules,
            is_active: &|member| self.raft.is_active(member),
            is_in_sync: &|member| self.raft.is_in_sync(member),
        })
    }

    /// Returns whether a change has been decided, and can be proposed now.
    pub(in crate::node::replica) fn can_propose_membership(&self) -> bool {
        // The fronts are notified in the turn of the decision, and confirm later that they no longer
        // read locally.
        let is_withdrawn = self.sent_status.is_some_and(|sent| !sent.local_reads);
        is_withdrawn && self.local_reads.is_ready() && self.raft.accepts_proposals()
    }

    /// Proposes the change that has been decided, once no front reads locally any more.
    pub(in crate::node::replica) fn propose_membership(&mut self) {
        if self.can_propose_membership()
            && let Some(MembershipRequest { context, changes }) = self.local_reads.take_waiting()
            && self.raft.propose_change(&context, &changes).is_ok()
        {
            self.local_reads.suspend_until(self.raft.last_index());
        }
    }

    /// Applies the committed change in the entry `index` to consensus; returns what the store has to
    /// record.
    pub(in crate::node::replica) fn commit_change(
        &mut self,
        index: u64,
        data: &[u8],
    ) -> (Vec<u8>, Option<RosterChange>) {
        let (conf_state, context) = self.raft.apply_change(data);
        // A member that leaves may still apply, and show to its clients, all that it has received.
        self.local_reads.suspend_until(self.raft.last_index());
        let change = context.and_then(|context| context::decode(&context));
        let change = change.map(|(id, change)| {
            self.own_calls.committed(id, index, change.member);
            change
        });
        (
            conf_state,
            change.filter(|change| change.version_floor != context::ROLES_ONLY),
        )
    }
}
