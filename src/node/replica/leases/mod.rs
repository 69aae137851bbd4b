//! Leases on the leader: their deadlines, the fronts' lease requests, and the leader's own
//! proposals. Followers forward the requests of their fronts to the leader.

pub mod expiry_check;
pub mod forwarding;
pub mod pending_revocations;
pub mod requests;

use self::requests::UnansweredRequests;
use super::applier::TreeStateMachine;
use super::internal_commands::InternalCommands;
use crate::lease::{LeaseProposals, Lessor};
use crate::messages::{
    ForwardedLeaseResponses, FrontId, FrontInput, LeaseRequests, LeaseResponses, ReplicaOutput,
};
use crate::propose::reads::ReadBarriers;
use crate::propose::waiters::WaiterId;
use quoin_protocol::api::{GrantedLease, LeaseCheckpointRequest, LeaseExpireRequest, Request};
use quoin_state::apply::{Failure, LeaseChange};
use quoin_state::command::MemberRun;
use quoin_state::limits;
use std::collections::{BTreeSet, VecDeque};

/// Stands for the front when lease requests wait for a read barrier; no front has this number.
pub const LEASE_BARRIER: FrontId = FrontId(u16::MAX);
const _: () = assert!(limits::FRONTS_MAX < LEASE_BARRIER.0);

/// The front that sent lease requests, and the run of the member that it belongs to; `None` means
/// this member.
pub type Requester = (Option<MemberRun>, FrontId);

/// The waiter for a renewal, with its front.
type RenewalWaiter = (Requester, WaiterId);

/// The responses of this turn.
#[derive(Debug)]
struct TurnResponses {
    /// The responses for this member's fronts, by the front's number.
    own: Vec<LeaseResponses>,
    /// The responses for fronts of other members.
    others: Vec<(MemberRun, FrontId, LeaseResponses)>,
}

impl TurnResponses {
    fn new(fronts: u16) -> TurnResponses {
        TurnResponses {
            own: (0..fronts).map(|_| LeaseResponses::default()).collect(),
            others: Vec::new(),
        }
    }

    /// Returns the responses for a front, to which more can be added; `None` if this member does
    /// not have the front.
    fn of(&mut self, (run, front): Requester) -> Option<&mut LeaseResponses> {
        let Some(run) = run else {
            return self.own.get_mut(usize::from(front.0));
        };
        let others = &mut self.others;
        let known = others.iter().position(|(other, at, responses)| {
            (*other, *at) == (run, front) && responses.len() < limits::LEASE_REPLIES_PER_MESSAGE
        });
        let at = known.unwrap_or(others.len());
        if known.is_none() {
            others.push((run, front, LeaseResponses::default()));
        }
        others.get_mut(at).map(|(_, _, responses)| responses)
    }
}

/// Lease requests that wait for a read barrier.
#[derive(Debug)]
struct HeldRequests {
    /// Increases with each item.
    number: u64,
    since_ns: u64,
    run: Option<MemberRun>,
    requests: LeaseRequests,
}

/// The leader's responses to requests that this member has forwarded.
#[derive(Debug)]
struct ForwardedResponses {
    /// The entry that must be applied before the front receives these responses.
    needed: u64,
    since_ns: u64,
    front: FrontId,
    responses: LeaseResponses,
}

/// The replica's state for leases.
#[derive(Debug)]
pub struct Leases {
    /// The deadlines of all leases; present while this member leads and has applied an entry of its
    /// own term.
    lessor: Option<Lessor<RenewalWaiter>>,
    pub unanswered: UnansweredRequests,
    /// On the leader: the requests of all members that wait for a read barrier.
    held: VecDeque<HeldRequests>,
    newest_held: u64,
    /// The number of the newest held requests for which a barrier was requested. The barrier covers
    /// all earlier requests.
    newest_covered: u64,
    /// The number of the newest held requests that [`Leases::renew_held`] has examined.
    newest_examined: u64,
    responses: TurnResponses,
    /// On a follower: responses that wait until this member has applied enough entries.
    forwarded: VecDeque<ForwardedResponses>,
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
            held: VecDeque::new(),
            newest_held: 0,
            newest_covered: 0,
            newest_examined: 0,
            responses: TurnResponses::new(fronts),
            forwarded: VecDeque::new(),
            changes: Vec::new(),
            renewals: 0,
            request_limit_ns,
        }
    }

    /// Returns the number of leases, and the number of renewals since the start.
    pub fn counts(&self) -> (usize, u64) {
        let leases = self.lessor.as_ref().map_or(0, Lessor::len);
        (leases, self.renewals)
    }

    /// Returns whether this member keeps the deadlines of the leases, as the leader does.
    pub fn are_counted(&self) -> bool {
        self.lessor.is_some()
    }

    /// Accepts requests on the leader, and keeps them until a read barrier is confirmed. If they
    /// come from another member, `run` identifies its process.
    ///
    /// Renewed leases get their full time at once, because the barrier may take longer than they
    /// last. If this member no longer leads, this has no effect.
    pub fn hold(&mut self, run: Option<MemberRun>, requests: LeaseRequests, now_ns: u64) {
        if let Some(lessor) = &mut self.lessor {
            let ids = requests.keep_alives.iter().map(|(_, id)| *id);
            ids.for_each(|id| lessor.extend(id, now_ns));
        }
        let limit_ns = self.request_limit_ns;
        let is_over = |held: &HeldRequests| now_ns >= held.since_ns + limit_ns;
        while self.held.front().is_some_and(is_over) {
            self.held.pop_front();
        }
        self.newest_held += 1;
        self.held.push_back(HeldRequests {
            number: self.newest_held,
            since_ns: now_ns,
            run,
            requests,
        });
    }

    /// Requests a read barrier for the held requests that have none, once they can be answered.
    pub fn request_barrier(&mut self, reads: &mut ReadBarriers) {
        if self.lessor.is_some() && !self.held.is_empty() && self.newest_covered < self.newest_held
        {
            reads.push_own((LEASE_BARRIER, self.newest_held));
            self.newest_covered = self.newest_held;
        }
    }

    /// Replies to the held requests up to this number, because a barrier that began after their
    /// arrival is confirmed.
    pub fn answer_held(&mut self, number: u64, revision: i64, now_ns: u64) {
        while self.held.front().is_some_and(|held| held.number <= number)
            && let Some(held) = self.held.pop_front()
        {
            self.answer(held.run, held.requests, revision, now_ns);
        }
    }

    /// Returns whether [`Leases::renew_held`] has not examined all requests up to this number.
    pub fn has_unexamined(&self, number: u64) -> bool {
        self.newest_examined < number
    }

    /// Replies to held renewals up to this number, although committed entries are not applied yet.
    /// These entries revoke the leases in `revoked`. Renewals of these leases continue to wait, and
    /// so do those of leases that the entries may grant, or whose remaining time is in the log.
    pub fn renew_held(&mut self, number: u64, revoked: &BTreeSet<i64>, revision: i64, now_ns: u64) {
        let Some(lessor) = &self.lessor else {
            return;
        };
        let examined = std::mem::replace(&mut self.newest_examined, number);
        let is_certain = |(_, id): &(WaiterId, i64)| lessor.can_renew(*id) && !revoked.contains(id);
        let first = self.held.partition_point(|held| held.number <= examined);
        let unexamined = self.held.range_mut(first..);
        let mut certain = Vec::new();
        for held in unexamined.take_while(|held| held.number <= number) {
            let (front, renewals) = (held.requests.front, &mut held.requests.keep_alives);
            let (keep_alives, others) = std::mem::take(renewals).into_iter().partition(is_certain);
            *renewals = others;
            let requests = LeaseRequests {
                keep_alives,
                ..LeaseRequests::new(front)
            };
            certain.push((held.run, requests));
        }
        for (run, requests) in certain {
            self.answer(run, requests, revision, now_ns);
        }
    }

    /// Refuses the requests of one of this member's fronts.
    pub fn refuse(&mut self, requests: LeaseRequests) {
        if let Some(responses) = self.responses.of((None, requests.front)) {
            let times = requests.times.iter().map(|request| request.waiter);
            let renewed = requests.keep_alives.iter().map(|(waiter, _)| *waiter);
            let refused = renewed.chain(times).chain(requests.lists);
            responses.refused.extend(refused);
        }
    }

    /// Replies to the requests of this member's fronts for the list of leases. No leader is needed
    /// for that: the store has the list, too.
    pub fn list(&mut self, requests: &mut LeaseRequests, revision: i64) {
        if let Some(responses) = self.responses.of((None, requests.front)) {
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
        // Members of earlier releases refuse requests while they do not lead. These refusals are
        // ignored, because this member sends the requests again.
        responses.refused.clear();
        self.unanswered.answered(front, &responses);
        let renewed = LeaseResponses {
            // As in etcd, the header names no revision that this member has not applied.
            revision: responses.revision.min(revision),
            renewed: std::mem::take(&mut responses.renewed),
            ..LeaseResponses::default()
        };
        let forwarded = |needed, responses| ForwardedResponses {
            needed,
            since_ns: now_ns,
            front,
            responses,
        };
        if !renewed.is_empty() {
            self.forwarded.push_front(forwarded(0, renewed));
        }
        if !responses.is_empty() {
            self.forwarded.push_back(forwarded(applied, responses));
        }
    }

    /// Replies to the requests that need not wait for the log.
    pub fn answer(
        &mut self,
        run: Option<MemberRun>,
        requests: LeaseRequests,
        revision: i64,
        now_ns: u64,
    ) {
        let Some(lessor) = &mut self.lessor else {
            return;
        };
        let requester = (run, requests.front);
        let Some(responses) = self.responses.of(requester) else {
            return;
        };
        responses.set_revision(revision);
        for (waiter, id) in requests.keep_alives {
            if let Some(ttl) = lessor.keep_alive(id, (requester, waiter), now_ns) {
                responses.renewed.push((waiter, id, ttl));
                self.renewals += u64::from(ttl > 0);
            }
        }
        for request in requests.times {
            let left = lessor.seconds_left(request.id, now_ns).unwrap_or(-1);
            responses.times.push((request, left));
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
            let mut lessor = Lessor::new(self.request_limit_ns, now_ns);
            machine.leases(&mut |id, record| {
                let granted_at = record.granted_at;
                let lease = GrantedLease { id, granted_at };
                lessor.add(lease, record.ttl, record.seconds_left(), now_ns);
            })?;
            self.lessor = Some(lessor);
            return Ok(());
        };
        let (responses, revision) = (&mut self.responses, machine.meta().revision);
        for change in self.changes.drain(..) {
            let id = match change {
                LeaseChange::Granted { lease, .. }
                | LeaseChange::Expired(lease)
                | LeaseChange::NotExpired { lease, .. }
                | LeaseChange::Checkpointed { lease, .. } => lease.id,
                LeaseChange::Revoked { id } => id,
            };
            let respond = |(requester, waiter): RenewalWaiter, ttl| {
                if let Some(responses) = responses.of(requester) {
                    responses.set_revision(revision);
                    responses.renewed.push((waiter, id, ttl));
                }
            };
            match change {
                LeaseChange::Granted { lease, ttl } => lessor.add(lease, ttl, ttl, now_ns),
                LeaseChange::Revoked { id } => lessor.revoked(id, respond),
                LeaseChange::Expired(lease) => lessor.expired(lease, respond),
                LeaseChange::NotExpired { lease, was_alone } => {
                    lessor.not_expired(lease, was_alone)
                }
                LeaseChange::Checkpointed { lease, remaining } => {
                    lessor.written(lease, remaining, now_ns, respond);
                }
            }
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
        for (front, slot) in self.responses.own.iter_mut().enumerate() {
            if slot.is_empty() {
                continue;
            }
            let mut responses = std::mem::take(slot);
            if !responses.lists.is_empty() {
                responses.deadlines = self.lessor.as_ref().map(Lessor::deadlines);
            }
            let front = FrontId(front as u16);
            self.unanswered.answered(front, &responses);
            out.push(ReplicaOutput::Front(front, FrontInput::Leases(responses)));
        }
        let fronts = self.responses.own.len();
        // A member that cannot catch up must not collect responses for which no client waits any
        // more.
        let limit_ns = self.request_limit_ns;
        let is_over = |first: &ForwardedResponses| now_ns >= first.since_ns + limit_ns;
        let is_ready = |first: &ForwardedResponses| first.needed <= applied || is_over(first);
        while self.forwarded.front().is_some_and(is_ready)
            && let Some(first) = self.forwarded.pop_front()
        {
            if usize::from(first.front.0) < fronts && !is_over(&first) {
                let input = FrontInput::Leases(first.responses);
                out.push(ReplicaOutput::Front(first.front, input));
            }
        }
    }

    /// Returns the replies of this turn for other members.
    pub fn take_for_others(
        &mut self,
    ) -> impl Iterator<Item = (MemberRun, FrontId, LeaseResponses)> {
        let others = std::mem::take(&mut self.responses.others);
        let is_answer = |(_, _, responses): &(_, _, LeaseResponses)| !responses.is_empty();
        others.into_iter().filter(is_answer)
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
