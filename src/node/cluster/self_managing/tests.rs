//! The decisions that the simulator does not reach: it has one cluster, and one history.

use super::acceptor::Acceptor;
use super::empty::{Applicant, ApplicantStep};
use super::peer_statuses::{Answer, PeerStatuses};
use super::roster_changes::{Change, changes};
use super::stored::{StoredMember, StoredStep};
use super::wait::Wait;
use crate::cluster::roster::Roster;
use crate::peer::cluster_version::SUPPORTED;
use crate::peer::server_status::{ClusterView, ServerStatus, StoreState};
use quoin_etcd::Member;
use quoin_etcd::cluster::MemberRequest;

/// When the stores of the other servers were created, unless a test says otherwise.
const LATER: u64 = 2;

/// Returns the member with this id at the URL of a host; the id is also the number of its directory.
fn member(id: u64, host: &str) -> Member {
    Member {
        id,
        peer_urls: vec![format!("http://{host}:1")],
        directory: id as u32,
        is_added: true,
        ..Member::default()
    }
}

/// Returns a cluster that its only voter leads.
fn cluster(id: u64, history_id: u64, edit: impl FnOnce(&mut Roster)) -> ClusterView {
    let mut roster = Roster {
        members: vec![member(1, "a")],
        voters: vec![1],
        version: SUPPORTED,
        ..Roster::default()
    };
    edit(&mut roster);
    ClusterView {
        cluster: id,
        history_id,
        leader: 1,
        roster,
        created_ms: LATER,
        notice: String::new(),
    }
}

fn statuses(views: &[&ClusterView]) -> PeerStatuses {
    let answer = |view: &&ClusterView| Answer {
        asked: member(1, "a"),
        result: Ok(ServerStatus {
            server: member(1, "a"),
            state: StoreState::Store((*view).clone()),
        }),
    };
    PeerStatuses {
        list: Vec::new(),
        answers: views.iter().map(answer).collect(),
    }
}

fn stored() -> StoredMember {
    StoredMember {
        server: member(2, "b"),
        known: ClusterView {
            cluster: 7,
            history_id: 8,
            created_ms: LATER - 1,
            ..ClusterView::default()
        },
        is_alone: false,
        is_blank: false,
    }
}

fn wants_b(roster: &mut Roster) {
    roster.vacancies.push(Member {
        directory: 0,
        ..member(3, "b")
    });
}

#[test]
fn a_store_gives_way_only_to_a_cluster_that_has_a_leader_and_wants_its_server() {
    let step = |views: &[&ClusterView]| stored().next_step(&statuses(views));
    let (own, other) = (
        cluster(7, 8, |it| it.members.push(member(2, "b"))),
        cluster(9, 1, wants_b),
    );
    assert_eq!(step(&[&other]), StoredStep::SetAside(9));
    assert_eq!(step(&[&cluster(7, 1, wants_b)]), StoredStep::SetAside(7));
    assert_eq!(step(&[&other, &own]), StoredStep::Run);
    assert_eq!(step(&[&cluster(9, 1, |_| {})]), StoredStep::Run);
    assert_eq!(
        step(&[&cluster(7, 8, wants_b)]),
        StoredStep::Run,
        "it is behind"
    );
    let forced = cluster(7, 1, |it| it.removed.push(2));
    assert_eq!(step(&[&forced]), StoredStep::Wait(Wait::Removed));
    let alone = StoredMember {
        is_alone: true,
        ..stored()
    };
    assert_eq!(
        alone.next_step(&statuses(&[&other])),
        StoredStep::Wait(Wait::TwoClusters(9))
    );
}

#[test]
fn the_later_history_counts_whichever_has_a_leader() {
    let step = |views: &[&ClusterView]| stored().next_step(&statuses(views));
    let rival = |leader, created_ms| ClusterView {
        leader,
        created_ms,
        ..cluster(9, 1, wants_b)
    };
    let waits = StoredStep::Wait(Wait::TwoClusters(9));
    assert_eq!(step(&[&rival(0, LATER)]), waits);
    assert_eq!(step(&[&rival(1, 0)]), waits);
    assert_eq!(step(&[&rival(1, LATER), &rival(1, 0)]), waits);
    assert_eq!(step(&[&rival(0, 0)]), StoredStep::Run);

    // The survivor of --force-new-cluster counts even without a leader, and against an old majority.
    let own = cluster(7, 8, |it| it.members.push(member(2, "b")));
    let survivor = ClusterView {
        leader: 0,
        ..cluster(7, 1, |it| it.removed.push(2))
    };
    assert_eq!(step(&[&own, &survivor]), StoredStep::Wait(Wait::Removed));
    let mut forced = stored();
    forced.known.roster.removed.push(1);
    let old_majority = cluster(7, 1, wants_b);
    assert_eq!(
        forced.next_step(&statuses(&[&old_majority])),
        StoredStep::Run
    );
}

#[test]
fn a_store_without_a_snapshot_goes_when_all_others_are_empty() {
    let mut empty = statuses(&[&ClusterView::default()]);
    empty.answers[0].result = Ok(Applicant::default().status(&[]));
    let blank = StoredMember {
        is_blank: true,
        ..stored()
    };
    assert_eq!(blank.next_step(&empty), StoredStep::Discard);
    assert_eq!(stored().next_step(&empty), StoredStep::Run);
    empty.answers[0].result = Err(String::new());
    assert_eq!(blank.next_step(&empty), StoredStep::Run);
}

#[test]
fn an_empty_server_does_not_take_an_earlier_release_for_a_lost_majority() {
    let mut old = statuses(&[&ClusterView::default()]);
    old.answers[0].result.as_mut().unwrap().state = StoreState::Unknown;
    let step = Applicant::default().next_step(&old);
    assert_eq!(step, ApplicantStep::Wait(Wait::OldRelease("1".into())));
}

#[test]
fn only_the_log_of_the_same_history_makes_an_old_store_worthless() {
    let has_removed = |id, history_id| cluster(id, history_id, |it| it.removed.push(2));
    assert!(stored().is_needless_for(&has_removed(7, 8)));
    for view in [
        has_removed(9, 8),
        has_removed(7, 1),
        has_removed(7, 0),
        cluster(7, 8, |_| {}),
    ] {
        assert!(!stored().is_needless_for(&view), "{view:?}");
    }
    let mut unknown = stored();
    unknown.known.history_id = 0;
    assert!(!unknown.is_needless_for(&has_removed(7, 0)));
}

#[test]
fn a_copy_of_a_reservation_does_not_become_the_member_that_has_used_it() {
    let applicant = Applicant {
        server: member(2, "b"),
        ..Applicant::default()
    };
    let mut view = cluster(7, 8, |it| it.members.push(member(2, "b")));
    let step = applicant.next_step(&statuses(&[&view]));
    assert!(matches!(step, ApplicantStep::Join { id: 2, .. }));
    view.roster.voters.push(2);
    assert_eq!(
        applicant.next_step(&statuses(&[&view])),
        ApplicantStep::RenewDirectory
    );
}

#[test]
fn a_member_that_fetches_its_snapshot_keeps_its_place_and_its_turn() {
    let roster = cluster(7, 8, |it| {
        it.members.push(member(4, "c"));
        wants_b(it);
    })
    .roster;
    let mut acceptor = Acceptor::new(1);
    acceptor.follow(&roster, 0);
    acceptor.heard(4, 100);
    let request = |host, has_old_data, now_ns| {
        let server = member(9, host);
        let place = roster.place_of(&server).unwrap();
        acceptor
            .offer(&roster, place, &server, has_old_data, now_ns)
            .request
    };
    let replace = Some(MemberRequest::Replace(4));
    assert_eq!(
        [request("c", false, 101), request("c", false, 102)],
        [None, replace.clone()]
    );
    assert_eq!(
        [request("c", true, 119), request("c", true, 120)],
        [None, replace]
    );
    let overtake = MemberRequest::Admit {
        vacancy: 3,
        directory: 9,
        overtakes: true,
    };
    assert_eq!(
        [request("b", false, 119), request("b", false, 120)],
        [None, Some(overtake)]
    );
}

#[test]
fn each_step_of_a_member_has_its_name() {
    let roster = |edit: fn(&mut Roster)| cluster(7, 8, edit).roster;
    let (alone, vacant) = (roster(|_| {}), roster(wants_b));
    let joining = roster(|it| it.members.push(member(3, "b")));
    let voting = roster(|it| {
        it.members.push(member(2, "b"));
        it.voters.push(2);
    });
    for (before, after, expected) in [
        (&alone, &vacant, &[Change::Wanted][..]),
        (&vacant, &alone, &[Change::Unwanted]),
        (&vacant, &joining, &[Change::Added]),
        (&alone, &voting, &[Change::Added, Change::Promoted]),
        (&voting, &vacant, &[Change::Replaced]),
        (&voting, &joining, &[Change::Replaced, Change::Added]),
        (&voting, &alone, &[Change::Removed]),
        (&voting, &voting, &[]),
    ] {
        let found = Vec::from_iter(changes(before, after).into_iter().map(|(change, _)| change));
        assert_eq!(found, expected);
    }
}
