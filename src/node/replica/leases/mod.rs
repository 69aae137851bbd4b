//! Leases on the leader: their deadlines, the fronts' lease requests, and the leader's own
//! proposals. Followers forward the requests of their fronts to the leader.

pub mod expiry_check;
pub mod forwarding;
pub mod pending_revocations;
pub mod requests;

use self::requests::UnansweredRequests;
use super::applier::TreeStateMachine;
use super::internal_commands::InternalCommands;
use crate::api::{GrantedLease, LeaseCheckpointRequest, LeaseExpireRequest, Request};
use crate::apply::{Failure, LeaseChange};
use crate::lease::{LeaseProposals, Lessor};
use crate::limits;
use crate::node::messages::{
    ForwardedLeaseResponses, FrontId, FrontInput, LeaseRequests, LeaseResponses, ReplicaOutput,
};
use crate::propose::MemberRun;
use crate::propose::reads::ReadBarriers;
use crate::propose::waiters::WaiterId;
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
mod tests {
    use super::*;
    use crate::node::messages::{ClusterId, LeaseTtlRequest};
    use crate::node::replica::config::ReplicaConfig;

    const FRONT: FrontId = FrontId(1);
    const RUN: MemberRun = MemberRun { member: 2, boot: 1 };
    const LIMIT_NS: u64 = 7_000_000_000;

    fn requests(keep: &[(u64, i64)], times: &[u64], lists: &[u64]) -> LeaseRequests {
        let request = |waiter: &u64| LeaseTtlRequest {
            waiter: WaiterId(*waiter),
            id: 7,
            body: Vec::new(),
        };
        LeaseRequests {
            front: FRONT,
            keep_alives: keep.iter().map(|(who, id)| (WaiterId(*who), *id)).collect(),
            times: times.iter().map(request).collect(),
            lists: lists.iter().copied().map(WaiterId).collect(),
        }
    }

    /// Returns a lessor with lease 7. `logged_remaining` is as in [`Lessor::add`].
    fn lessor(ttl: i64, logged_remaining: i64) -> Lessor<RenewalWaiter> {
        let mut lessor = Lessor::new(LIMIT_NS, 0);
        let lease = GrantedLease {
            id: 7,
            granted_at: 1,
        };
        lessor.add(lease, ttl, logged_remaining, 0);
        lessor
    }

    /// Sends the replies of a turn, and returns them.
    fn responses(leases: &mut Leases, applied: u64, now_ns: u64) -> Option<LeaseResponses> {
        let mut out = Vec::new();
        leases.send(applied, now_ns, &mut out);
        let sent = out.pop()?;
        assert!(out.is_empty(), "{out:?}");
        match sent {
            ReplicaOutput::Front(FRONT, FrontInput::Leases(responses)) => Some(responses),
            other => panic!("{other:?}"),
        }
    }

    /// Sends the replies of a turn. Returns the refused waiters, and the number of answered ones.
    fn sent(leases: &mut Leases, applied: u64, now_ns: u64) -> (Vec<u64>, usize) {
        let responses = responses(leases, applied, now_ns).unwrap_or_default();
        let refused = responses.refused.iter().map(|waiter| waiter.0).collect();
        let answered = responses.renewed.len() + responses.times.len() + responses.lists.len();
        (refused, answered)
    }

    #[test]
    fn a_member_that_does_not_lead_leaves_the_list_to_its_front() {
        let mut leases = Leases::new(3, LIMIT_NS);
        let mut requests = requests(&[(1, 7)], &[], &[3, 4]);
        leases.list(&mut requests, 5);
        assert!(requests.lists.is_empty() && requests.keep_alives.len() == 1);
        let responses = responses(&mut leases, 0, 0).expect("it replies");
        assert_eq!(responses.lists, [WaiterId(3), WaiterId(4)]);
        assert_eq!((responses.revision, responses.deadlines), (5, None));
    }

    #[test]
    fn every_request_is_answered_or_refused() {
        let mut leases = Leases::new(3, LIMIT_NS);
        leases.refuse(requests(&[(1, 7)], &[2], &[3]));
        assert_eq!(sent(&mut leases, 0, 0), (vec![1, 2, 3], 0));

        // The logged remaining time is cleared before a renewal is acknowledged.
        leases.lessor = Some(lessor(100, 50));
        leases.answer(None, requests(&[(1, 7), (2, 8)], &[3], &[4]), 5, 0);
        assert_eq!(sent(&mut leases, 0, 0), (vec![], 3));
        assert_eq!(sent(&mut leases, 0, 0), (vec![], 0));
    }

    /// Between two replies of a turn, the lease of the first may be revoked.
    #[test]
    fn the_header_of_a_renewal_names_no_later_revision() {
        let mut leases = Leases::new(3, LIMIT_NS);
        leases.lessor = Some(lessor(100, 100));
        for (revisions, expected) in [([5, 6], 5), ([8, 9], 8)] {
            leases.refuse(requests(&[(2, 7)], &[], &[]));
            for revision in revisions {
                leases.answer(None, requests(&[(1, 7)], &[], &[]), revision, 0);
            }
            let responses = responses(&mut leases, 0, 0).expect("it replies");
            assert_eq!((responses.renewed.len(), responses.revision), (2, expected));
        }
    }

    #[test]
    fn a_renewed_lease_lives_on_while_no_quorum_confirms_the_leader() {
        const STEP_NS: u64 = 100_000_000;
        let mut leases = Leases::new(3, LIMIT_NS);
        leases.lessor = Some(lessor(3, 3));
        // The lease is renewed one step before it would expire.
        let expired = (0..100_u64).find(|step| {
            let now_ns = step * STEP_NS;
            if *step == 29 {
                leases.hold(None, requests(&[(1, 7)], &[], &[]), now_ns);
            }
            let lessor = leases.lessor.as_mut().expect("this member leads");
            lessor.expire_due(now_ns);
            !lessor.take_proposals().expire.is_empty()
        });
        assert_eq!(expired, Some(29 + 30));
    }

    #[test]
    fn no_barrier_is_requested_before_the_deadlines_are_known() {
        let mut reads = ReadBarriers::new(RUN, 100, 1000);
        let mut leases = Leases::new(3, LIMIT_NS);
        leases.hold(None, requests(&[(1, 7)], &[], &[]), 0);
        leases.request_barrier(&mut reads);
        assert!(reads.is_empty());
        leases.lessor = Some(Lessor::new(LIMIT_NS, 0));
        leases.request_barrier(&mut reads);
        assert!(!reads.is_empty());
    }

    /// During a long command, thousands of reads may wait for it.
    #[test]
    fn leases_are_renewed_however_many_reads_are_waiting() {
        let mut reads = ReadBarriers::new(RUN, 1, 1000);
        assert!(reads.push((FRONT, 1)) && !reads.push((FRONT, 2)));
        let mut leases = Leases::new(3, LIMIT_NS);
        leases.lessor = Some(Lessor::new(LIMIT_NS, 0));
        leases.hold(None, requests(&[(1, 7)], &[], &[]), 0);
        leases.request_barrier(&mut reads);
        let context = reads.request(0).expect("barriers are waiting");
        reads.confirmed(context, 5);
        assert_eq!(reads.newest_confirmed(LEASE_BARRIER), Some((1, 5)));
    }

    #[test]
    fn renewals_of_leases_that_live_need_not_wait_for_a_long_command() {
        let mut leases = Leases::new(3, LIMIT_NS);
        let mut lessor = Lessor::new(LIMIT_NS, 0);
        for (id, logged_remaining) in [(7, 100), (8, 100), (9, 50)] {
            let lease = GrantedLease { id, granted_at: 1 };
            lessor.add(lease, 100, logged_remaining, 0);
        }
        leases.lessor = Some(lessor);
        leases.hold(None, requests(&[(1, 7), (2, 8)], &[3], &[]), 0);
        leases.hold(None, requests(&[(4, 7), (5, 9), (6, 10)], &[], &[]), 0);
        leases.hold(None, requests(&[(7, 7)], &[], &[]), 0);
        let revoked = BTreeSet::from([8]);
        assert!(leases.has_unexamined(2));
        leases.renew_held(2, &revoked, 5, 0);
        assert!(!leases.has_unexamined(2) && leases.has_unexamined(3));
        // No quorum has confirmed the last renewal, and the others depend on the log.
        assert_eq!(sent(&mut leases, 0, 0), (vec![], 2));
        leases.answer_held(2, 5, 0);
        // The renewal of the lease whose remaining time is in the log waits for another entry.
        assert_eq!(sent(&mut leases, 0, 0), (vec![], 3));
    }

    #[test]
    fn no_message_to_another_member_has_too_many_replies() {
        let mut leases = Leases::new(3, LIMIT_NS);
        leases.lessor = Some(Lessor::new(LIMIT_NS, 0));
        let renewals: Vec<_> = (0..limits::LEASE_REPLIES_PER_MESSAGE as u64)
            .map(|waiter| (waiter, 7))
            .collect();
        for _ in 0..3 {
            leases.answer(Some(RUN), requests(&renewals, &[], &[]), 5, 0);
        }
        let messages = leases.take_for_others();
        let replies: Vec<_> = messages.map(|(.., replies)| replies.len()).collect();
        assert_eq!(replies, [renewals.len(); 3]);
    }

    #[test]
    fn unanswered_requests_are_sent_again_after_pauses_that_double() {
        const SECOND: u64 = 1_000_000_000;
        // Clients wait for 7 or 15 seconds.
        for (election_ticks, expected_repeats) in [(10, &[10, 30][..]), (50, &[10, 30, 70][..])] {
            let mut config = ReplicaConfig::single_member(ClusterId(1), RUN, 3);
            config.core.election_ticks = election_ticks;
            config.read_retry_ns = SECOND;
            let mut leases = Leases::new(3, config.request_limit_ns());
            let requests = requests(&[(1, 7), (2, 8)], &[3], &[4]);
            assert!(leases.unanswered.keep(&requests, 0));
            let expected = format!("{:?}", [&requests]);
            let repeats = (0..160_u64).filter(|tenths| {
                let now_ns = tenths * SECOND / 10;
                let found = leases.unanswered.overdue(&config, now_ns);
                assert!(found.is_empty() || format!("{found:?}") == expected);
                !found.is_empty()
            });
            assert_eq!(repeats.collect::<Vec<_>>(), expected_repeats);
            assert!(leases.unanswered.all().is_empty(), "no client waits");
        }
    }

    /// Returns responses of a leader that has applied this entry, and revision 9.
    fn forwarded(applied: u64, renewed: &[u64], times: &[u64]) -> ForwardedLeaseResponses {
        let renewed = renewed.iter().map(|waiter| (WaiterId(*waiter), 7, 60));
        let times = requests(&[], times, &[]).times.into_iter();
        ForwardedLeaseResponses {
            run: RUN,
            front: FRONT,
            applied,
            responses: LeaseResponses {
                revision: 9,
                renewed: renewed.collect(),
                times: times.map(|request| (request, 60)).collect(),
                ..LeaseResponses::default()
            },
        }
    }

    #[test]
    fn responses_wait_for_an_entry_only_as_long_as_clients_wait_for_them() {
        let mut leases = Leases::new(3, LIMIT_NS);
        leases.answered_by_leader(forwarded(10, &[], &[1]), 5, 0);
        assert_eq!(sent(&mut leases, 9, LIMIT_NS - 1), (vec![], 0));
        assert_eq!(sent(&mut leases, 10, LIMIT_NS - 1), (vec![], 1));
        leases.answered_by_leader(forwarded(20, &[], &[1]), 5, 0);
        assert_eq!(sent(&mut leases, 10, LIMIT_NS), (vec![], 0));
        assert!(leases.forwarded.is_empty());
    }

    #[test]
    fn renewals_do_not_wait_until_this_member_has_applied_what_the_leader_has() {
        for (own_revision, expected) in [(5, 5), (12, 9)] {
            let mut leases = Leases::new(3, LIMIT_NS);
            leases.answered_by_leader(forwarded(10, &[], &[1]), own_revision, 0);
            leases.answered_by_leader(forwarded(10, &[2, 3], &[4]), own_revision, 0);
            let responses = responses(&mut leases, 8, 0).expect("it replies");
            assert_eq!((responses.renewed.len(), responses.len()), (2, 2));
            assert_eq!(responses.revision, expected);
        }
    }
}
