//! An operator who adds, removes, updates and promotes members at random, provides their machines, and
//! has their stores repaired. Also checks what must hold for these changes.

use super::SECOND;
use super::member::{Member, Role};
use quoin_etcd::cluster::{MemberRefusal, MemberRequest};
use quoin_etcd::ids::MemberId;
use quoin_node_base::messages::{FrontId, FrontMessage};
use quoin_node_base::roster::Roster;
use quoin_node_base::waiters::WaiterId;
use quoin_state::rng::Rng;
use std::collections::BTreeSet;

/// How many bytes of its log a member keeps for others: so few that they often need snapshots.
pub const LOG_BYTES_KEPT: u64 = 30_000;

#[derive(Default)]
pub struct Operator {
    /// The members after the newest entry that any member has applied, and its index.
    newest: (u64, Roster),
    /// The requests by their waiters, each with whether it was refused.
    calls: Vec<(MemberRequest, bool)>,
    /// Every peer URL that was ever in a store. Each request has a URL of its own.
    urls: BTreeSet<String>,
    next_ns: u64,
    /// The size up to which members are added; 0 until it is chosen.
    size: usize,
    /// When the leader is killed, so that a request is still undecided.
    kill_ns: Option<u64>,
    /// Whether the operator only provides machines for members that were added.
    pub has_left: bool,
    /// Whether the operator does not even that, because the members manage themselves.
    is_absent: bool,
    /// The last entry before the newest recovery from a disaster.
    pub forced_after: u64,
    /// The acknowledged changes, the repairs that have begun, and the recoveries from a disaster.
    pub disasters: u64,
    pub changes: u64,
    pub repairs: u64,
}

impl Operator {
    /// Returns an operator who only observes.
    pub fn absent() -> Operator {
        Operator {
            is_absent: true,
            ..Operator::default()
        }
    }

    /// Returns the members after the newest entry that any member has applied.
    pub fn roster(&self) -> &Roster {
        &self.newest.1
    }

    /// Returns whether a member belongs to the cluster.
    pub fn lists(&self, member: &Member) -> bool {
        self.newest.1.member(MemberId(member.id)).is_some()
    }

    /// Returns whether every member has a machine, and votes if it was meant to.
    pub fn is_settled(&self, members: &[Member]) -> bool {
        let roster = &self.newest.1;
        let is_settled = |listed: &quoin_etcd::Member| {
            members.iter().any(|member| member.id == listed.id.0)
                && listed.is_learner != roster.voters.contains(&listed.id)
        };
        roster.members.iter().all(is_settled)
    }

    fn is_recovering(&self, members: &[Member]) -> bool {
        let is_lost = |member: &Member| member.role == Role::Gone && self.lists(member);
        self.newest.0 <= self.forced_after || members.iter().any(is_lost)
    }

    /// Takes the next step.
    pub fn act(&mut self, members: &mut Vec<Member>, now_ns: u64, rng: &mut Rng) {
        if self.is_absent {
            return;
        }
        self.provide_machines(members, rng);
        if self.kill_ns.take_if(|kill_ns| now_ns >= *kill_ns).is_some() {
            let leads =
                |member: &&mut Member| member.is_up() && member.replica().led_term().is_some();
            members
                .iter_mut()
                .filter(leads)
                .for_each(|leader| leader.end_process(false, now_ns + SECOND));
        }
        if self.size == 0 {
            self.size = [2, 4, 6][rng.below(3) as usize];
        }
        if self.has_left || now_ns < self.next_ns || self.newest.0 == 0 {
            return;
        }
        // Now and then requests follow each other at once.
        self.next_ns = now_ns + rng.below(4 * SECOND) * rng.below(3) / 2;
        let at = rng.below(members.len() as u64) as usize;
        let member = &mut members[at];
        if !member.is_up() {
            return;
        }
        if rng.one_in(8) {
            let log_base = member.replica().counts().snapshot_min;
            member.end_process(rng.one_in(2), now_ns);
            member.role = Role::Repairing(log_base * rng.below(2), now_ns + 10 * SECOND);
            self.repairs += 1;
            return;
        }
        let (number, listed) = (self.calls.len() as u64, &self.newest.1.members);
        let id = listed[rng.below(listed.len() as u64) as usize].id;
        let peer_urls = vec![format!("http://m{number}:1")];
        let request = match rng.below(8) {
            0..=2 if listed.len() < self.size => MemberRequest::Add {
                peer_urls,
                is_learner: rng.one_in(3),
            },
            0..=4 => MemberRequest::Remove(id),
            5 => MemberRequest::Update(id, peer_urls),
            _ => MemberRequest::Promote(
                listed
                    .iter()
                    .find(|member| member.is_learner)
                    .map_or(id, |member| member.id),
            ),
        };
        self.calls.push((request.clone(), false));
        self.kill_ns = rng.one_in(4).then(|| now_ns + rng.below(SECOND / 10));
        let waiter = Some((FrontId(0), WaiterId(number)));
        member.send(FrontMessage::ChangeMembers { waiter, request });
    }

    /// Starts members that were added, and ends those that were removed, both after a while.
    fn provide_machines(&self, members: &mut Vec<Member>, rng: &mut Rng) {
        let roster = &self.newest.1;
        for at in 0..members.len() {
            let id = members[at].id;
            let knows = |other: &Member| {
                other.id != id
                    && roster.voters.contains(&MemberId(other.id))
                    && other
                        .roster()
                        .is_some_and(|known| known.removed.contains(&MemberId(id)))
            };
            // A real member stops when a voter that has applied the removal says so.
            if members[at].role != Role::Gone
                && roster.removed.contains(&MemberId(id))
                && rng.one_in(100)
                && members.iter().any(knows)
            {
                members[at].end_process(false, 0);
                members[at].role = Role::Gone;
            }
        }
        // The survivor of a disaster still has to remove the members that are lost.
        if self.is_recovering(members) {
            return;
        }
        let has_machine = |id: u64| members.iter().any(|member| member.id == id);
        let new = roster
            .members
            .iter()
            .find(|listed| !has_machine(listed.id.0));
        if let Some(new) = new.filter(|_| rng.one_in(100)) {
            let free = members.iter().position(|member| member.role == Role::Gone);
            let mut member = Member::joining(new.id.0, free.unwrap_or(members.len()), rng);
            member.log_bytes_kept = LOG_BYTES_KEPT;
            match free {
                Some(place) => members[place] = member,
                None => members.push(member),
            }
        }
    }

    /// Checks the store of the member at `at` after its turn, and the replies that it has sent.
    pub fn observe(
        &mut self,
        members: &[Member],
        at: usize,
        replies: &[(WaiterId, Result<u64, MemberRefusal>)],
    ) {
        let Some(applied) = members[at].applied() else {
            return;
        };
        for (waiter, result) in replies {
            let (request, is_refused) = &mut self.calls[waiter.0 as usize];
            match result {
                Ok(id) => check_change(
                    request,
                    MemberId(*id),
                    &members[at].roster().expect("it runs"),
                ),
                Err(_) => *is_refused = true,
            }
            self.changes += u64::from(result.is_ok());
        }
        if applied > self.newest.0
            && let Some(roster) = members[at].roster()
        {
            if roster != self.newest.1 {
                check_roster(&roster, members);
                self.urls.extend(
                    roster
                        .members
                        .iter()
                        .flat_map(|member| member.peer_urls.clone()),
                );
            }
            self.newest = (applied, roster);
        }
    }

    /// Checks that no request has had an effect although it was refused.
    pub fn check_refusals(&self) {
        for (request, _) in self.calls.iter().filter(|(_, is_refused)| *is_refused) {
            if let MemberRequest::Add { peer_urls, .. } | MemberRequest::Update(_, peer_urls) =
                request
            {
                assert!(
                    !self.urls.contains(&peer_urls[0]),
                    "refused, but carried out: {request:?}"
                );
            }
        }
    }
}

/// Checks that the store of the member that acknowledges a change contains it. Later changes may have
/// been applied in the same turn.
fn check_change(request: &MemberRequest, id: MemberId, roster: &Roster) {
    let is_done = match request {
        _ if roster.removed.contains(&id) => true,
        MemberRequest::Remove(_) => false,
        MemberRequest::Promote(_) => roster.voters.contains(&id),
        _ => roster
            .member(id)
            .is_some_and(|member| !member.peer_urls.is_empty()),
    };
    assert!(is_done, "acknowledged, but not carried out: {request:?}");
}

fn check_roster(roster: &Roster, members: &[Member]) {
    let learners = roster.members.iter().filter(|member| member.is_learner);
    assert!(learners.count() <= 1, "too many learners");
    for listed in &roster.members {
        let member = members.iter().find(|member| member.id == listed.id.0);
        let has_store = member.is_some_and(|member| member.role != Role::Joining);
        assert!(
            has_store || !roster.voters.contains(&listed.id),
            "member {:x} votes without a store",
            listed.id
        );
    }
}
