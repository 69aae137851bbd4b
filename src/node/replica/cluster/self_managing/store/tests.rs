//! The rules, case by case. The store under test is that of member 2, on the server `b`.

use super::*;
use crate::cluster::self_managing::peer_statuses::StatusResponse;
use crate::consensus::EntryId;
use crate::consensus::lineage::{Lineage, LogSummary, TermId, TermStart};
use crate::peer::server_status::{ClusterView, EmptyServer, ServerStatus, StoreState};
use quoin_etcd::cluster::MemberRequest;
use quoin_etcd::ids::{ClusterId, DirectoryId, HistoryId, MemberId};
use quoin_node_base::cluster_version::SUPPORTED;
use quoin_node_base::roster::Roster;
use std::num::NonZeroU64;

const NAMES: [&str; 3] = ["a", "b", "c"];
const OWN: ClusterId = ClusterId(7);
const OTHER: ClusterId = ClusterId(9);

fn history(id: u64) -> HistoryId {
    HistoryId::from_random(id)
}

/// Returns the member with this id on a server.
fn member(id: u64, name: &str) -> Member {
    Member {
        id: MemberId(id),
        name: name.to_owned(),
        peer_urls: vec![format!("http://{name}:1")],
        directory: DirectoryId::decode(id as u32),
        ..Member::default()
    }
}

/// Returns a log with terms that start at these indexes and have these ids.
fn log(began_ms: u64, starts: &[(u64, u64)], last: u64) -> Option<LogSummary> {
    let mut lineage = Lineage::default();
    lineage.began_ms = NonZeroU64::new(began_ms);
    for (term, (index, id)) in (2..).zip(starts.iter().copied()) {
        lineage.push(TermStart {
            entry: EntryId { index, term },
            previous_term: term - 1,
            id: TermId::new(id).unwrap(),
        });
    }
    let term = starts.len() as u64 + 1;
    Some(LogSummary {
        lineage,
        last: EntryId { index: last, term },
        committed: last,
    })
}

/// Returns a log whose entries up to this one are not known to be committed.
fn ending_at(index: u64, term: u64) -> Option<LogSummary> {
    Some(LogSummary {
        last: EntryId { index, term },
        ..log(100, &[(2, 20)], 5)?
    })
}

fn list() -> Vec<Member> {
    (1..).zip(NAMES).map(|(id, it)| member(id, it)).collect()
}

/// Returns a written store of the cluster with the members 1 to 3, without a leader.
fn own(id: u64, name: &str) -> LocalStore {
    LocalStore {
        server: member(id, name),
        view: ClusterView {
            cluster: OWN,
            history: Some(history(8)),
            roster: Roster {
                members: list(),
                voters: [1, 2, 3].map(MemberId).to_vec(),
                version: SUPPORTED,
                ..Roster::default()
            },
            log: log(100, &[(2, 20)], 10),
            list: list(),
            ..ClusterView::default()
        },
        records_urls: true,
        ..LocalStore::default()
    }
}

/// Returns a written store of a later cluster on the same servers, with the members 11 to 13.
fn other(id: u64, name: &str) -> LocalStore {
    own(id, name).with(|view| {
        view.cluster = OTHER;
        view.history = Some(history(1));
        view.roster.members = (11..).zip(NAMES).map(|(id, it)| member(id, it)).collect();
        view.roster.voters = [11, 12, 13].map(MemberId).to_vec();
        view.log = log(200, &[(2, 30)], 10);
    })
}

impl LocalStore {
    fn with(mut self, edit: impl FnOnce(&mut ClusterView)) -> LocalStore {
        edit(&mut self.view);
        self
    }

    fn live(self) -> LocalStore {
        self.with(|view| view.leader = view.roster.voters.first().copied())
    }

    fn unwritten(self) -> LocalStore {
        self.with(|view| view.contents = Contents::Unwritten)
    }

    fn alone(self) -> LocalStore {
        let id = self.server.id;
        self.with(|view| {
            view.roster.members.retain(|member| member.id == id);
            view.roster.voters = vec![id];
        })
    }

    /// Returns a round in which these servers answer, and the other listed ones are silent.
    fn ask(&self, others: &[&LocalStore]) -> PeerStatuses {
        let mut round = PeerStatuses::new(&self.server, list(), Vec::new());
        for StatusResponse { asked, result } in &mut round.responses {
            if let Some(other) = others.iter().find(|it| it.server.name == asked.name) {
                *result = Ok(other.status());
            }
        }
        round
    }

    fn step(&self, others: &[&LocalStore]) -> StoreStep {
        self.next_step(&self.ask(others))
    }
}

fn empty(name: &str) -> Result<ServerStatus, String> {
    Ok(ServerStatus {
        server: member(99, name),
        state: StoreState::Nothing(EmptyServer::default()),
    })
}

fn waits(wait: fn(String) -> Wait, name: &str) -> StoreStep {
    StoreStep::Wait(wait(format!("'{name}'")))
}

/// Makes a vacancy of member 2, without remembering its removal.
fn lacks_b(view: &mut ClusterView) {
    view.roster.members.remove(1);
    view.roster.voters.remove(1);
    view.roster.vacancies.push(member(5, "b"));
}

#[test]
fn a_member_that_is_behind_proves_no_removal() {
    let b = own(2, "b");
    let behind = |view: &mut ClusterView| view.log = log(100, &[(2, 20)], 9);
    let a = own(1, "a").live().with(lacks_b);
    assert_eq!(b.step(&[&a.clone().with(behind)]), StoreStep::Run);
    assert_eq!(
        b.step(&[&a.clone().with(|it| it.log = None)]),
        StoreStep::Run
    );
    assert_eq!(b.step(&[&a]), StoreStep::SetAside(OWN));
    let removed = own(1, "a").with(|it| it.roster.removed.push(MemberId(2)));
    assert_eq!(b.step(&[&removed]), StoreStep::Wait(Wait::Removed));
}

#[test]
fn an_unwritten_history_waits_for_a_written_one_and_displaces_none() {
    let (a, b) = (other(11, "a").unwritten().live(), own(2, "b"));
    assert_eq!(b.step(&[&a]), StoreStep::Run);
    assert_eq!(a.step(&[&b]), waits(Wait::Unwritten, "b"));
    assert_eq!(a.step(&[&b.clone().live()]), StoreStep::SetAside(OWN));
    let removed = b.clone().with(|it| it.roster.removed.push(MemberId(2)));
    assert_eq!(a.step(&[&removed]), StoreStep::Run);
    // The store is only behind its cluster.
    assert_eq!(a.step(&[&b.live(), &other(13, "c")]), StoreStep::Run);
}

#[test]
fn of_two_written_histories_the_older_waits_even_as_a_majority_and_so_does_a_sole_voter() {
    let (a, b, c) = (own(1, "a").live(), own(2, "b").live(), other(13, "c"));
    assert_eq!(b.step(&[&a, &c]), waits(Wait::TwoClusters, "c"));
    assert_eq!(c.step(&[&a, &b]), StoreStep::Run);
    assert_eq!(c.clone().alone().step(&[&b]), waits(Wait::TwoClusters, "b"));
    let of_older_release = c.clone().with(|it| it.log = None);
    assert_eq!(b.step(&[&a, &of_older_release]), StoreStep::Run);
    // Another cluster has got an address that the list still has.
    let unconcerned = c.alone().with(|it| it.list.clear());
    assert_eq!(b.step(&[&a, &unconcerned]), StoreStep::Run);
}

#[test]
fn a_store_that_waits_goes_on_waiting_while_its_rival_restarts() {
    let (b, c) = (own(2, "b"), other(13, "c").live());
    let mut round = b.ask(&[]);
    round.fill_in_from(&b.ask(&[&c]));
    assert_eq!(b.next_step(&round), waits(Wait::TwoClusters, "c"));
    assert_eq!(round.live_views().count(), 0);
}

#[test]
fn the_choice_of_the_operator_spreads_from_either_side() {
    let (b, c) = (own(2, "b"), other(13, "c"));
    let ended = b.histories_besides(history(8), &b.ask(&[&c])).unwrap();
    assert_eq!(Vec::from_iter(ended.clone()), [history(1)]);
    assert!(b.histories_besides(history(3), &b.ask(&[&c])).is_err());
    let knowing = |store: &LocalStore| store.clone().with(|it| it.ended.extend(&ended));

    assert_eq!(b.step(&[&knowing(&c)]), StoreStep::Run);
    assert_eq!(b.newly_ended(&b.ask(&[&knowing(&c)])), ended);
    assert_eq!(c.step(&[&knowing(&b)]), StoreStep::Wait(Wait::Ended));
    assert_eq!(c.step(&[&knowing(&b).live()]), StoreStep::SetAside(OWN));
    let peer = other(11, "a").live();
    assert_eq!(knowing(&c).step(&[&peer]), StoreStep::Wait(Wait::Ended));
    assert!(c.newly_ended(&c.ask(&[&knowing(&b)])).is_empty());
    assert_eq!(c.newly_ended(&c.ask(&[&knowing(&peer)])), ended);
    assert!(
        c.histories_besides(history(1), &c.ask(&[&knowing(&b)]))
            .is_err()
    );
}

#[test]
fn the_id_of_a_new_cluster_still_names_the_history_that_it_has_chosen() {
    let (a, c) = (own(1, "a"), other(13, "c"));
    let behind = own(2, "b").with(|it| it.history = None);
    let stand_in = behind.view.history_key();
    for statuses in [a.ask(&[&c]), a.ask(&[&behind, &c])] {
        assert_eq!(
            a.histories_besides(stand_in, &statuses),
            Ok([history(1)].into())
        );
    }
    assert!(a.histories_besides(stand_in, &a.ask(&[&behind])).is_err());
}

#[test]
fn a_history_with_authentication_ends_only_through_its_own_servers() {
    let b = own(2, "b").with(|it| it.has_authentication = true);
    let c = other(13, "c");
    assert_eq!(c.protected_histories(&c.ask(&[&b])), [history(8)].into());
    assert_eq!(b.protected_histories(&b.ask(&[&c])), [].into());
    assert!(b.histories_besides(history(8), &b.ask(&[])).is_err());
}

#[test]
fn two_survivors_that_were_both_forced_wait_for_the_operator() {
    let forced = |id, name, others: [u64; 2]| {
        own(id, name).alone().with(|view| {
            view.history = Some(history(20 + id));
            view.roster.removed = others.map(MemberId).to_vec();
        })
    };
    let (a, b) = (forced(1, "a", [2, 3]).live(), forced(2, "b", [1, 3]).live());
    assert_eq!(a.step(&[&b]), waits(Wait::TwoClusters, "b"));
    assert_eq!(b.step(&[&a]), StoreStep::Run);
    assert_eq!(b.step(&[&own(3, "c").live()]), StoreStep::Run);
}

#[test]
fn a_copy_waits_for_its_owner_and_joins_when_it_is_wanted() {
    let a = own(1, "a").alone();
    let copy = LocalStore {
        records_urls: false,
        ..own(1, "b").with(|view| {
            view.roster.members = vec![member(1, "b")];
            view.roster.voters = vec![MemberId(1)];
        })
    };
    assert_eq!(copy.step(&[]), waits(Wait::Owner, "a"));
    assert_eq!(copy.step(&[&a]), waits(Wait::Copy, "a"));
    assert_eq!(a.step(&[&copy.clone().live()]), StoreStep::Run);
    let wanting = a.live().with(|it| it.roster.vacancies.push(member(5, "b")));
    assert_eq!(copy.step(&[&wanting]), StoreStep::SetAside(OWN));
    let mut round = copy.ask(&[&wanting]);
    round.responses[0].result.as_mut().unwrap().state = StoreState::Unknown;
    assert_eq!(copy.next_step(&round), waits(Wait::Owner, "a"));
    // The store has moved.
    let mut round = copy.ask(&[]);
    round.responses[0].result = empty("a");
    assert_eq!(copy.next_step(&round), StoreStep::Run);
}

#[test]
fn an_old_snapshot_of_a_member_that_has_since_taken_another_place_is_a_copy() {
    let relocated = own(2, "a").live().with(|view| {
        view.roster.members = vec![member(2, "a"), member(3, "c"), member(4, "b")];
        view.log = log(100, &[(2, 20)], 50);
    });
    let old = own(2, "b");
    assert_eq!(old.step(&[&relocated]), StoreStep::SetAside(OWN));
    assert_eq!(relocated.step(&[&old]), StoreStep::Run);
}

#[test]
fn swapped_members_vote_and_only_one_leaves_when_all_are_healthy() {
    let [a, b, c] = [(1, "a"), (3, "b"), (2, "c")].map(|(id, name)| own(id, name).live());
    assert_eq!(b.step(&[&a, &c]), StoreStep::Run);
    assert_eq!(b.repair(&b.ask(&[&a, &c])), None);
    assert_eq!(c.repair(&c.ask(&[&a, &b])), Some(Repair::SetAside));
    assert_eq!(c.repair(&c.ask(&[&b])), None);
    assert_eq!(c.repair(&c.ask(&[&a, &own(3, "b")])), None);

    let mut round = b.ask(&[&a]);
    round.responses[1].result = empty("c");
    let request = |request| Some(Repair::Request(request));
    assert_eq!(
        b.repair(&round),
        request(MemberRequest::Replace(MemberId(2)))
    );
    let relocate = MemberRequest::Relocate {
        member: MemberId(3),
        vacancy: MemberId(5),
    };
    assert_eq!(b.with(lacks_b).repair(&round), request(relocate));
}

#[test]
fn a_fork_fences_the_side_without_a_quorum_and_a_sole_voter_that_is_behind() {
    let fence = |name: &str| StoreStep::Fence(format!("'{name}'"));
    let forked = |view: &mut ClusterView| view.log = log(100, &[(2, 20), (8, 21)], 9);
    let (a, b) = (own(1, "a").with(forked), own(2, "b"));
    assert_eq!(b.step(&[&a]), StoreStep::Run);
    assert_eq!(b.step(&[&a.clone().live()]), fence("a"));
    assert_eq!(
        b.step(&[&a.clone().alone().live(), &own(3, "c")]),
        StoreStep::Run
    );
    // The majority starts one by one.
    assert_eq!(b.step(&[&a.clone().alone().live()]), StoreStep::Run);
    assert_eq!(a.alone().live().step(&[&b]), fence("b"));

    let lone = |end| LocalStore {
        whole_log: ending_at(end, 2),
        ..own(1, "a")
            .alone()
            .with(|it| it.log = log(100, &[(2, 20)], 5))
    };
    assert_eq!(lone(9).step(&[&b]), fence("b"));
    assert_eq!(lone(10).step(&[&b]), StoreStep::Run);

    let fenced = b.with(|it| it.is_fenced = true);
    assert_eq!(fenced.step(&[&own(1, "a")]), StoreStep::Wait(Wait::Fenced));
    assert_eq!(
        fenced.step(&[&own(1, "a").live()]),
        StoreStep::SetAside(OWN)
    );
}

#[test]
fn only_a_cluster_with_all_entries_makes_an_old_store_needless() {
    let cluster = |starts: &[_]| own(1, "a").with(|it| it.log = log(100, starts, 50)).view;
    let entries = own(2, "b").entries_to_keep().unwrap();
    assert!(entries.are_in(&cluster(&[(2, 20), (11, 21)])));
    assert!(!entries.are_in(&cluster(&[(2, 20), (10, 21)])));
    let forced = own(1, "a").with(|it| it.history = Some(history(1)));
    assert!(!entries.are_in(&forced.view));

    let fenced = |index, term| LocalStore {
        whole_log: ending_at(index, term),
        ..own(2, "b").with(|it| it.is_fenced = true)
    };
    let entries = fenced(11, 2).entries_to_keep().unwrap();
    assert!(!entries.are_in(&cluster(&[(2, 20), (11, 21)])));
    assert_eq!(fenced(11, 3).entries_to_keep(), None);
}

#[test]
fn a_blank_store_goes_when_no_other_has_data() {
    let is_blank = |view: &mut ClusterView| view.contents = Contents::Blank;
    let (blank, c) = (own(2, "b").with(is_blank), own(3, "c").with(is_blank));
    let mut round = blank.ask(&[&c]);
    assert_eq!(blank.next_step(&round), StoreStep::Run);
    round.responses[0].result = empty("a");
    assert_eq!(blank.next_step(&round), StoreStep::Discard);
    assert_eq!(own(2, "b").next_step(&round), StoreStep::Run);
}

#[test]
fn a_blank_store_of_a_voter_has_gone_back() {
    let blank = own(2, "b").with(|it| it.contents = Contents::Blank);
    assert_eq!(
        blank.step(&[&own(1, "a").live()]),
        StoreStep::Fence("'a'".into())
    );
}

#[test]
fn a_removal_in_another_fork_proves_nothing() {
    let b = own(2, "b").live();
    let c = own(3, "c").with(|view| {
        view.log = log(100, &[(2, 20), (8, 21)], 20);
        view.roster.removed.push(MemberId(2));
    });
    assert_eq!(b.step(&[&own(1, "a").live(), &c]), StoreStep::Run);
}

#[test]
fn nothing_is_forced_while_a_majority_answers_and_can_vote() {
    let (a, b) = (own(1, "a"), own(2, "b"));
    let is_refused = |others: &[&LocalStore]| b.can_recover_unforced(&b.ask(others));
    assert!(is_refused(&[&a]));
    assert!(!is_refused(&[]));
    assert!(!is_refused(&[&a.clone().with(|it| it.is_fenced = true)]));
    let has_removed_a = own(4, "c").with(|it| it.roster.removed.push(MemberId(1)));
    assert!(!is_refused(&[&a, &has_removed_a]));
    assert!(!is_refused(&[&own(2, "c"), &other(11, "a")]));
    assert!(b.awaited_before_force(&b.ask(&[&a])).is_some());
    let forced = own(3, "c").with(|it| it.history = Some(history(1)));
    let round = b.ask(&[&other(11, "a"), &forced]);
    assert_eq!(b.awaited_before_force(&round), Some(list()[2].clone()));
    let lone = b.alone();
    assert!(!lone.can_recover_unforced(&lone.ask(&[])));
    assert_eq!(lone.awaited_before_force(&lone.ask(&[])), None);
}

/// Replaces the members on these servers by new ones.
fn replace(view: &mut ClusterView, servers: std::ops::Range<usize>) {
    for at in servers {
        let new = member(21 + at as u64, NAMES[at]);
        view.roster
            .removed
            .push(std::mem::replace(&mut view.roster.voters[at], new.id));
        view.roster.members[at] = new;
    }
}

#[test]
fn the_removals_of_an_earlier_restore_of_the_same_backup_prove_nothing() {
    for (replaced, has_id) in [(0..1, true), (0..3, true), (0..1, false)] {
        let earlier = own(21, "a")
            .live()
            .with(|view| replace(view, replaced.clone()));
        let on = |at: usize| LocalStore {
            server: earlier.view.roster.members[at].clone(),
            ..earlier.clone()
        };
        let current = own(1, "a").with(|view| {
            view.history = has_id.then(|| history(9));
            view.log = log(200, &[(2, 30)], 10);
        });
        assert_eq!(current.step(&[&on(1), &on(2)]), StoreStep::Run);
        assert_eq!(
            on(1).step(&[&current, &on(2)]),
            waits(Wait::TwoClusters, "a")
        );
    }
}

#[test]
fn a_forced_recovery_wins_without_a_record_of_the_history_that_it_has_ended() {
    let forced = own(1, "a").live().with(|view| {
        view.history = Some(history(9));
        replace(view, 1..3);
    });
    let mut upgraded_apart = log(300, &[], 10).unwrap();
    upgraded_apart.lineage.push(TermStart {
        entry: EntryId { index: 9, term: 4 },
        previous_term: 3,
        id: TermId::MIN,
    });
    for left_log in [
        own(2, "b").view.log,
        log(0, &[], 10),
        Some(upgraded_apart),
        None,
    ] {
        let left = own(2, "b").live().with(|view| view.log = left_log);
        assert_eq!(left.step(&[&forced]), StoreStep::SetAside(OWN));
        assert_eq!(forced.step(&[&left]), StoreStep::Run);
    }
}

#[test]
fn only_a_member_of_its_own_future_stops_a_sole_voter_that_has_gone_back() {
    let a = own(1, "a")
        .alone()
        .live()
        .with(|view| view.log = log(100, &[(2, 20), (8, 21)], 9));
    let b = own(2, "b");
    assert!(a.is_fenced_by_asker(&b.status()));
    assert_eq!(b.fenced_by(&b.ask(&[&a])), None);

    let unrelated = b.clone().with(|view| view.log = log(100, &[(2, 99)], 10));
    let of_a_clone = b
        .clone()
        .with(|view| view.roster.members[0] = member(1, "elsewhere"));
    let removed = b.clone().with(|view| view.roster.removed.push(MemberId(2)));
    for asker in [unrelated, other(12, "b"), own(1, "b"), of_a_clone, removed] {
        assert!(
            !a.is_fenced_by_asker(&asker.clone().live().status()),
            "{asker:?}"
        );
    }
    let shrunk = a.clone().with(|view| view.roster.removed.push(MemberId(2)));
    let forced = a.with(|view| view.history = Some(history(9)));
    for a in [shrunk, forced] {
        assert!(!a.is_fenced_by_asker(&b.clone().live().status()));
    }
}

#[test]
fn an_uncommitted_term_that_the_leader_has_used_again_fences() {
    let leader = own(1, "a")
        .live()
        .with(|view| view.log = log(100, &[(2, 20), (11, 21)], 12));
    let mut b = own(2, "b");
    assert_eq!(b.step(&[&leader]), StoreStep::Run);
    b.whole_log = log(100, &[(2, 20), (11, 22)], 11).map(|log| LogSummary {
        committed: 10,
        ..log
    });
    assert_eq!(b.step(&[&leader]), StoreStep::Fence("'a'".into()));
}

#[test]
fn a_sole_voter_that_has_gone_back_yields_to_its_learner() {
    let with_learners = |view: &mut ClusterView| view.roster.voters.truncate(1);
    let a = own(1, "a")
        .with(with_learners)
        .live()
        .with(|view| view.log = log(100, &[(2, 20), (8, 21)], 9));
    let b = own(2, "b").with(with_learners);
    assert_eq!(b.step(&[&a, &own(3, "c")]), StoreStep::Run);
    assert!(a.is_fenced_by_asker(&b.status()));
}

#[test]
fn a_leader_that_removed_members_have_elected_fences_no_majority() {
    let a = own(1, "a")
        .live()
        .with(|view| view.log = log(100, &[(2, 20), (8, 21)], 9));
    let current = |view: &mut ClusterView| {
        replace(view, 2..3);
        view.log = log(100, &[(2, 20), (8, 22)], 20);
    };
    let b = own(2, "b").with(current);
    assert_eq!(b.step(&[&a, &own(23, "c").with(current)]), StoreStep::Run);
    // Two of the three servers have been restored.
    assert_eq!(b.step(&[&a, &own(3, "c")]), StoreStep::Fence("'a'".into()));
}
