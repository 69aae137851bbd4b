//! Changes of the members: from a request, through the leader's decision, to the reply.
//!
//! The leader decides about one request at a time, and only when it has applied all earlier changes.
//! So its store shows the members that the change will meet, and applying it needs no check.

use super::calls::{LeaderCall, LeaderCalls, OwnCalls};
use crate::applier::{Applier, CommittedChange};
use crate::cluster::changes::LeaderView;
use crate::cluster::context::{self, CallId};
use crate::config::ReplicaConfig;
use crate::consensus::{MemberChange, RaftCore};
use crate::fatal::Fatal;
use crate::messages::MembershipRequest;
use crate::peer::message::PeerBody;
use crate::reads::local_reads::LocalReads;
use quoin_etcd::cluster::{MemberRefusal, MemberRequest};
use quoin_etcd::ids::MemberId;
use quoin_node_base::roster::Roster;
use quoin_protocol::api::Request;
use quoin_state::command::{Batch, CommandKind, Incarnation};

/// The requests to promote a learner that this member has decided as the leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PromotionCounts {
    /// Promotions that were committed.
    pub successes: u64,
    /// Refusals, in the order of [`PromotionCounts::REFUSALS`].
    pub refusals: [u64; 4],
}

impl PromotionCounts {
    /// The reasons for which a leader refuses a promotion.
    pub const REFUSALS: [MemberRefusal; 4] = [
        MemberRefusal::NotInSync,
        MemberRefusal::NotLearner,
        MemberRefusal::NotFound,
        MemberRefusal::OldRelease,
    ];

    fn record_refusal(&mut self, refusal: MemberRefusal) {
        for (reason, count) in Self::REFUSALS.iter().zip(&mut self.refusals) {
            *count += u64::from(*reason == refusal);
        }
    }
}

/// The requests to change the members. Its methods add messages for other members to `messages`.
#[derive(Debug)]
pub struct MemberChanges {
    incarnation: Incarnation,
    request_limit_ns: u64,
    pub own_calls: OwnCalls,
    leader_calls: LeaderCalls,
    /// The term to which `leader_calls` belong.
    term: u64,
    /// Whether a learner was in sync at the last tick.
    is_promotion_due: bool,
    /// The last request for a promotion that this member has granted, until it is committed.
    promotion: Option<CallId>,
    pub promotions: PromotionCounts,
}

impl MemberChanges {
    pub fn new(config: &ReplicaConfig) -> MemberChanges {
        MemberChanges {
            incarnation: config.incarnation,
            request_limit_ns: config.request_limit_ns(),
            own_calls: OwnCalls::new(config.incarnation),
            leader_calls: LeaderCalls::default(),
            term: 0,
            is_promotion_due: false,
            promotion: None,
            promotions: PromotionCounts::default(),
        }
    }

    /// Records whether a learner has caught up.
    pub fn tick(&mut self, raft: &RaftCore) {
        let mut learners = raft.membership().roles.learners.iter();
        self.is_promotion_due = learners.any(|learner| raft.is_in_sync(*learner));
    }

    /// Forgets the requests that this member has accepted as the leader.
    pub fn leader_changed(&mut self, term: u64) {
        (self.leader_calls, self.term) = (LeaderCalls::default(), term);
    }

    /// Sends this member's requests to the leader. No command may be suspended.
    pub fn send(
        &mut self,
        config: &ReplicaConfig,
        raft: &RaftCore,
        applier: &mut Applier,
        messages: &mut Vec<(u64, PeerBody)>,
        now_ns: u64,
    ) -> Result<(), Fatal> {
        let term = raft.term();
        let leader = raft.leader();
        if self.own_calls.is_empty() || leader == 0 || applier.meta().applied_term != term {
            return Ok(());
        }
        // A leader that was removed is about to step down.
        if roster(config, applier)?.member(MemberId(leader)).is_none() {
            return Ok(());
        }
        for (id, request) in self.own_calls.take_unsent(term) {
            if raft.is_leader() {
                self.accept(term, id, request, raft, messages, now_ns);
            } else {
                messages.push((leader, PeerBody::MemberCall(term, id, request)));
            }
        }
        Ok(())
    }

    /// Accepts a request for the leader of `term`. Its sender learns from the log if it is lost.
    pub fn accept(
        &mut self,
        term: u64,
        id: CallId,
        request: MemberRequest,
        raft: &RaftCore,
        messages: &mut Vec<(u64, PeerBody)>,
        now_ns: u64,
    ) {
        // The term may have begun with an input of this turn.
        if !raft.is_leader() || raft.term() != term || self.term != term {
            return;
        }
        let call = LeaderCall {
            id,
            request,
            arrived_ns: now_ns,
        };
        if let Err(refusal) = self.leader_calls.add(call) {
            self.refuse(term, id, refusal, messages);
        }
    }

    fn refuse(
        &mut self,
        term: u64,
        id: CallId,
        refusal: MemberRefusal,
        messages: &mut Vec<(u64, PeerBody)>,
    ) {
        if id.incarnation == self.incarnation {
            return self.own_calls.refused(id, term, refusal);
        }
        let refused = PeerBody::MemberCallRefused(term, id, refusal);
        messages.push((id.incarnation.member, refused));
    }

    /// Decides about the waiting requests until one leads to a change, and returns that; without any,
    /// promotes a member that has caught up. Only a leader that has applied all changes may call this.
    pub fn decide(
        &mut self,
        is_new_leader: bool,
        config: &ReplicaConfig,
        raft: &mut RaftCore,
        applier: &mut Applier,
        messages: &mut Vec<(u64, PeerBody)>,
        now_ns: u64,
    ) -> Result<Option<MembershipRequest>, Fatal> {
        let may_promote = std::mem::take(&mut self.is_promotion_due);
        let mut next = self.leader_calls.first(self.request_limit_ns, now_ns);
        if next.is_none() && !may_promote {
            return Ok(None);
        }
        let roster = roster(config, applier)?;
        let own_removal = [(config.core.member, MemberChange::Remove)];
        while let Some(LeaderCall {
            id,
            request,
            arrived_ns,
        }) = next
        {
            // A member counts as active for an election timeout after its end.
            let is_recent = now_ns <= arrived_ns + config.election_ns() + 2 * config.tick_ns;
            let is_want_request = matches!(request, MemberRequest::Want(_));
            let is_early = is_new_leader || is_want_request && is_recent;
            let is_promotion = matches!(request, MemberRequest::Promote(_));
            match judge(config, raft, &roster, is_early, |view| {
                view.decide(id, &request)
            }) {
                // The request waits until this member can tell who runs.
                Err(MemberRefusal::Unhealthy) if is_early => return Ok(None),
                Err(refusal) => {
                    if is_promotion {
                        self.promotions.record_refusal(refusal);
                    }
                    self.refuse(raft.term(), id, refusal, messages);
                }
                // The cluster would be without a leader until the next election. The sender repeats
                // its request to the next leader.
                Ok(change) if change.changes == own_removal && raft.retire() => {
                    return Ok(None);
                }
                // The request stays until the members are as it wants them.
                Ok(change) if is_want_request => return Ok(Some(change)),
                Ok(change) => {
                    self.promotion = is_promotion.then_some(id);
                    self.leader_calls.remove_first();
                    return Ok(Some(change));
                }
            }
            self.leader_calls.remove_first();
            next = self.leader_calls.first(self.request_limit_ns, now_ns);
        }
        Ok(judge(config, raft, &roster, is_new_leader, |view| {
            view.due_promotion()
        }))
    }

    /// Applies the committed change in the entry `index` to consensus; returns what the store has to
    /// record.
    pub fn commit(
        &mut self,
        index: u64,
        data: &[u8],
        raft: &mut RaftCore,
        local_reads: &mut LocalReads,
    ) -> CommittedChange {
        let (conf_state, context) = raft.apply_change(data);
        // A member that leaves may still apply, and show to its clients, all that it has received.
        local_reads.suspend_until(raft.last_index());
        let change = context.and_then(|context| context::decode(&context));
        let change = change.map(|(id, change)| {
            if let Some(changed) = change.member.as_ref().or(change.vacancy.as_ref()) {
                self.own_calls.committed(id, index, changed.id);
            }
            let promoted = self.promotion.take_if(|granted| *granted == id);
            self.promotions.successes += u64::from(promoted.is_some());
            change
        });
        let roster = change.filter(|change| change.version_floor != context::ROLES_ONLY);
        CommittedChange { conf_state, roster }
    }
}

/// Returns the members according to the store. No command may be suspended.
pub fn roster(config: &ReplicaConfig, applier: &mut Applier) -> Result<Roster, Fatal> {
    let conf_state = applier.meta().conf_state.clone();
    let tree = applier.machine.store_mut().begin();
    Roster::read(
        &tree,
        &conf_state,
        MemberId(config.core.member),
        &config.members,
    )
    .map_err(Fatal::Store)
}

/// Returns the cluster version that the store has once the whole log is applied. The log must have no unapplied change
/// of the members, and no command may be suspended.
pub fn version_after_log(
    config: &ReplicaConfig,
    raft: &RaftCore,
    applier: &mut Applier,
) -> Result<u8, Fatal> {
    let batches = raft.unapplied_batches();
    // A command that cannot be decoded is reported when it is applied.
    let decoded = batches.iter().filter_map(|batch| Batch::decode(batch).ok());
    let published: Vec<_> = decoded
        .flat_map(|batch| batch.commands())
        .filter(|command| command.kind == CommandKind::PublishMember)
        .filter_map(|command| match command.request() {
            Ok(Request::PublishMember(request)) => Some(request),
            _ => None,
        })
        .collect();
    let roster = roster(config, applier)?;
    let tree = applier.machine.store_mut().begin();
    roster
        .version_after(&tree, &published)
        .map_err(Fatal::Store)
}

fn judge<T>(
    config: &ReplicaConfig,
    raft: &RaftCore,
    roster: &Roster,
    is_early: bool,
    judge: impl FnOnce(&LeaderView<'_>) -> T,
) -> T {
    judge(&LeaderView {
        roster,
        leader: MemberId(config.core.member),
        rules: config.change_rules,
        is_active: &|member| raft.is_active(member.0),
        is_in_sync: &|member| raft.is_in_sync(member.0),
        is_early,
    })
}
