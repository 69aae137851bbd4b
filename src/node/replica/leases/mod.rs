//! Leases on the leader: their deadlines, the fronts' lease requests, and the leader's own
//! proposals. Followers forward the requests of their fronts to the leader.

pub mod expiry_check;
pub mod forwarding;
mod held;
pub mod pending_revocations;
pub mod requests;
mod responses;

use self::held::HeldRequests;
use self::requests::UnansweredRequests;
use self::responses::{ForwardedResponses, LeaderResponses, Requester, TurnResponses};
use super::applier::TreeStateMachine;
use super::internal_commands::InternalCommands;
use crate::barrier_queue::{Barrier, BarrierOwner, BarrierToken, ReadBarriers};
use crate::lessor::{LeaseProposals, Lessor};
use crate::messages::ReplicaOutput;
use crate::peer::message::ForwardedLeaseResponses;
use quoin_node_base::messages::{
    FrontInput, LeaseRequests, LeaseResponses, LeaseTtlReply, Renewal, RenewalReply,
};
use quoin_node_base::waiters::WaiterId;
use quoin_protocol::api::{GrantedLease, LeaseCheckpointRequest, LeaseExpireRequest, Request};
use quoin_state::apply::{Failure, LeaseChange};
use quoin_state::command::Incarnation;
use quoin_state::limits;
use std::collections::BTreeSet;

/// The waiter for a renewal, with its front.
#[derive(Debug, Clone, Copy)]
struct RenewalWaiter {
    requester: Requester,
    waiter: WaiterId,
}

/// The replica's state for leases.
#[derive(Debug)]
pub struct Leases {
    /// The deadlines of all leases; present while this member leads and has applied an entry of its
    /// own term.
    lessor: Option<Lessor<RenewalWaiter>>,
    pub unanswered: UnansweredRequests,
    /// On the leader: the requests of all members that wait for a read barrier.
    held: HeldRequests,
    responses: TurnResponses,
    forwarded: ForwardedResponses,
    /// The changes of one turn; kept for its memory.
    changes: Vec<LeaseChange>,
    /// Renewals since the start.
    renewals: u64,
    /// How long the fronts' requests may wait.
    request_limit_ns: u64,
}

impl Leases {
    pub fn new(fronts: u16, request_limit_ns: u64) -> Leases {
        Leases {
            lessor: None,
            unanswered: UnansweredRequests::default(),
            held: HeldRequests::new(request_limit_ns),
            responses: TurnResponses::new(fronts),
            forwarded: ForwardedResponses::new(request_limit_ns),
            changes: Vec::new(),
            renewals: 0,
            request_limit_ns,
        }
    }

    /// Returns the number of leases whose deadlines this member keeps.
    pub fn count(&self) -> usize {
        self.lessor.as_ref().map_or(0, Lessor::len)
    }

    /// Returns the number of renewals since the start.
    pub fn renewals(&self) -> u64 {
        self.renewals
    }

    /// Returns whether this member keeps the deadlines of the leases, as the leader does.
    pub fn are_counted(&self) -> bool {
        self.lessor.is_some()
    }

    /// Accepts requests on the leader, and keeps them until a read barrier is confirmed. If they
    /// come from another member, `incarnation` identifies its process.
    ///
    /// Renewed leases get their full time at once, because the barrier may take longer than they
    /// last. If this member no longer leads, this has no effect.
    pub fn hold(&mut self, incarnation: Option<Incarnation>, requests: LeaseRequests, now_ns: u64) {
        if let Some(lessor) = &mut self.lessor {
            for renewal in &requests.keep_alives {
                lessor.extend(renewal.id, now_ns);
            }
        }
        self.held.push(incarnation, requests, now_ns);
    }

    /// Requests a read barrier for the held requests that have none, once they can be answered.
    pub fn request_barrier(&mut self, reads: &mut ReadBarriers) {
        if self.lessor.is_some()
            && let Some(token) = self.held.cover()
        {
            let owner = BarrierOwner::Leases;
            reads.push_own(Barrier { owner, token });
        }
    }

    /// Replies to the held requests that the barrier `token` covers. It began after their arrival,
    /// and is confirmed.
    pub fn answer_held(&mut self, token: BarrierToken, revision: i64, now_ns: u64) {
        while let Some(held) = self.held.pop_covered(token) {
            self.answer(held.incarnation, held.requests, revision, now_ns);
        }
    }

    /// Returns whether [`Leases::renew_held`] has not examined all requests that the barrier `token`
    /// covers.
    pub fn has_unexamined(&self, token: BarrierToken) -> bool {
        self.held.has_unexamined(token)
    }

    /// Replies to held renewals that the barrier `token` covers, although committed entries are not
    /// applied yet. These entries revoke the leases in `revoked`. Renewals of these leases continue to
    /// wait, and so do those of leases that the entries may grant, or whose remaining time is in the log.
    pub fn renew_held(
        &mut self,
        token: BarrierToken,
        revoked: &BTreeSet<i64>,
        revision: i64,
        now_ns: u64,
    ) {
        let Some(lessor) = &self.lessor else {
            return;
        };
        let is_certain = |it: &Renewal| lessor.can_renew(it.id) && !revoked.contains(&it.id);
        for certain in self.held.take_renewals(token, is_certain) {
            self.answer(certain.incarnation, certain.requests, revision, now_ns);
        }
    }

    /// Refuses the requests of one of this member's fronts.
    pub fn refuse(&mut self, requests: LeaseRequests) {
        if let Some(responses) = self.responses.of(Requester::own(requests.front)) {
            let times = requests.times.iter().map(|request| request.waiter);
            let renewed = requests.keep_alives.iter().map(|renewal| renewal.waiter);
            let refused = renewed.chain(times).chain(requests.lists);
            responses.refused.extend(refused);
        }
    }

    /// Replies to the requests of this member's fronts for the list of leases. No leader is needed
    /// for that: the store has the list, too.
    pub fn list(&mut self, requests: &mut LeaseRequests, revision: i64) {
        if let Some(responses) = self.responses.of(Requester::own(requests.front)) {
            responses.set_revision(revision);
            responses.lists.append(&mut requests.lists);
        }
    }

    /// Accepts the leader's responses for a front; `revision` is this member's newest revision.
    /// Renewals are already in effect, so the front receives their responses in this turn, even if
    /// this member cannot apply anything. Other responses wait until this member has applied what
    /// the leader had applied.
    pub fn answered_by_leader(
        &mut self,
        forwarded: ForwardedLeaseResponses,
        revision: i64,
        now_ns: u64,
    ) {
        let ForwardedLeaseResponses {
            front,
            applied,
            mut responses,
            ..
        } = forwarded;
        self.unanswered.answered(front, &responses);
        let renewed = LeaseResponses {
            // As in etcd, the header names no revision that this member has not applied.
            revision: responses.revision.min(revision),
            renewed: std::mem::take(&mut responses.renewed),
            ..LeaseResponses::default()
        };
        let forwarded = |needed, responses| LeaderResponses {
            needed,
            since_ns: now_ns,
            front,
            responses,
        };
        if !renewed.is_empty() {
            self.forwarded
                .push_front(forwarded(LeaderResponses::NO_ENTRY, renewed));
        }
        if !responses.is_empty() {
            self.forwarded.push_back(forwarded(applied, responses));
        }
    }

    /// Replies to the requests that need not wait for the log.
    pub fn answer(
        &mut self,
        incarnation: Option<Incarnation>,
        requests: LeaseRequests,
        revision: i64,
        now_ns: u64,
    ) {
        let Some(lessor) = &mut self.lessor else {
            return;
        };
        let requester = Requester {
            incarnation,
            front: requests.front,
        };
        let Some(responses) = self.responses.of(requester) else {
            return;
        };
        responses.set_revision(revision);
        for Renewal { waiter, id } in requests.keep_alives {
            if let Some(ttl) = lessor.keep_alive(id, RenewalWaiter { requester, waiter }, now_ns) {
                responses.renewed.push(RenewalReply { waiter, id, ttl });
                if ttl > 0 {
                    self.renewals += 1;
                }
            }
        }
        for request in requests.times {
            let left = lessor.seconds_left(request.id, now_ns);
            let ttl = left.unwrap_or(LeaseTtlReply::NO_LEASE);
            responses.times.push(LeaseTtlReply { request, ttl });
        }
        responses.lists.extend(requests.lists);
    }

    /// Drops the deadlines and everything that waits for them, because this member no longer leads
    /// or leads in another term. The members that have sent the requests will send them again.
    pub fn clear(&mut self) {
        self.lessor = None;
        self.held.clear();
    }

    /// Updates the deadlines with the lease changes that were applied. A new leader that has
    /// applied all entries of its predecessors first builds the deadlines from the store.
    pub fn apply_changes(
        &mut self,
        leads: bool,
        machine: &mut TreeStateMachine,
        now_ns: u64,
    ) -> Result<(), Failure> {
        self.changes.clear();
        machine.take_lease_changes(&mut self.changes);
        if !leads {
            self.lessor = None;
            return Ok(());
        }
        let Some(lessor) = &mut self.lessor else {
            // The store already contains this turn's changes.
            self.lessor = Some(read_lessor(machine, self.request_limit_ns, now_ns)?);
            return Ok(());
        };
        let revision = machine.meta().revision;
        for change in self.changes.drain(..) {
            apply_change(lessor, change, &mut self.responses, revision, now_ns);
        }
        Ok(())
    }

    /// Expires leases that are due, and returns the changes to propose. The caller must propose
    /// them ([`add_commands`]), or return them with [`Leases::put_back`] or [`Leases::postpone`].
    pub fn proposals(
        &mut self,
        machine: &mut TreeStateMachine,
        now_ns: u64,
    ) -> Result<LeaseProposals, Failure> {
        let Some(lessor) = &mut self.lessor else {
            return Ok(LeaseProposals::default());
        };
        lessor.expire_due(now_ns);
        let mut proposals = lessor.take_proposals();
        let fits = machine.leases_with_keys(&proposals.expire, limits::LEASE_KEYS_PER_GROUP)?;
        if fits < proposals.expire.len() {
            let expire = proposals.expire.split_off(fits);
            lessor.put_back(LeaseProposals {
                expire,
                write: Vec::new(),
            });
        }
        Ok(proposals)
    }

    /// Keeps proposals for a later turn, because they could not be made in this one.
    pub fn put_back(&mut self, proposals: LeaseProposals) {
        if let Some(lessor) = &mut self.lessor {
            lessor.put_back(proposals);
        }
    }

    /// Takes back expired leases that could not be proposed; see [`Lessor::postpone`].
    pub fn postpone(&mut self, expire: Vec<GrantedLease>) {
        if let Some(lessor) = &mut self.lessor {
            lessor.postpone(expire);
        }
    }

    /// Returns when leases have to be checked next.
    pub fn next_ns(&self) -> u64 {
        self.lessor.as_ref().map_or(u64::MAX, Lessor::next_ns)
    }

    /// Sends the replies of this turn to this member's fronts; `applied` is the last applied entry.
    pub fn send(&mut self, applied: u64, now_ns: u64, out: &mut Vec<ReplicaOutput>) {
        for (front, mut responses) in self.responses.take_own() {
            if !responses.lists.is_empty() {
                responses.deadlines = self.lessor.as_ref().map(Lessor::deadlines);
            }
            self.unanswered.answered(front, &responses);
            out.push(ReplicaOutput::Front(front, FrontInput::Leases(responses)));
        }
        while let Some(ready) = self.forwarded.pop_ready(applied, now_ns) {
            if self.responses.has_front(ready.front) {
                let input = FrontInput::Leases(ready.responses);
                out.push(ReplicaOutput::Front(ready.front, input));
            }
        }
    }
}

/// Builds the deadlines of all leases in the store, for a member that begins to lead now.
fn read_lessor(
    machine: &mut TreeStateMachine,
    request_limit_ns: u64,
    now_ns: u64,
) -> Result<Lessor<RenewalWaiter>, Failure> {
    let mut lessor = Lessor::new(request_limit_ns, now_ns);
    machine.leases(&mut |id, record| {
        let granted_at = record.granted_at;
        let lease = GrantedLease { id, granted_at };
        lessor.add(lease, record.ttl, record.seconds_left(), now_ns);
    })?;
    Ok(lessor)
}

/// Updates the deadlines with one applied change, and replies to the renewals that waited for it.
fn apply_change(
    lessor: &mut Lessor<RenewalWaiter>,
    change: LeaseChange,
    responses: &mut TurnResponses,
    revision: i64,
    now_ns: u64,
) {
    let mut reply = |id, RenewalWaiter { requester, waiter }, ttl| {
        if let Some(responses) = responses.of(requester) {
            responses.set_revision(revision);
            responses.renewed.push(RenewalReply { waiter, id, ttl });
        }
    };
    match change {
        LeaseChange::Granted { lease, ttl } => lessor.add(lease, ttl, ttl, now_ns),
        LeaseChange::Revoked { id } => lessor.revoked(id, |to, ttl| reply(id, to, ttl)),
        LeaseChange::Expired(lease) => lessor.expired(lease, |to, ttl| reply(lease.id, to, ttl)),
        LeaseChange::NotExpired { lease, was_alone } => lessor.not_expired(lease, was_alone),
        LeaseChange::Checkpointed { lease, remaining } => {
            lessor.written(lease, remaining, now_ns, |to, ttl| reply(lease.id, to, ttl));
        }
    }
}

/// Adds the commands that make these changes.
pub fn add_commands(proposals: &LeaseProposals, commands: &mut InternalCommands) {
    if !proposals.write.is_empty() {
        let leases = proposals.write.clone();
        let request = Request::LeaseCheckpoint(LeaseCheckpointRequest { leases });
        commands.add(&request);
    }
    if !proposals.expire.is_empty() {
        let leases = proposals.expire.clone();
        commands.add(&Request::LeaseExpire(LeaseExpireRequest { leases }));
    }
}

#[cfg(test)]
mod tests;
