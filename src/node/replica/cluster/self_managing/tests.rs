//! The decisions of empty servers, and of the members that admit them.

use super::acceptor::Acceptor;
use super::empty::{Applicant, ApplicantStep};
use super::peer_statuses::{PeerStatuses, StatusResponse};
use super::roster_changes::{Change, changes};
use super::wait::Wait;
use crate::peer::server_status::{ClusterView, ServerStatus, StoreState};
use quoin_etcd::Member;
use quoin_etcd::cluster::MemberRequest;
use quoin_etcd::ids::{DirectoryId, MemberId};
use quoin_node_base::cluster_version::SUPPORTED;
use quoin_node_base::roster::Roster;

/// Returns the member with this id at the URL of a host; the id is also the number of its directory.
fn member(id: u64, host: &str) -> Member {
    Member {
        id: MemberId(id),
        peer_urls: vec![format!("http://{host}:1")],
        directory: DirectoryId::decode(id as u32),
        is_added: true,
        ..Member::default()
    }
}

/// Returns a cluster that its only voter leads.
fn cluster(edit: impl FnOnce(&mut Roster)) -> ClusterView {
    let mut roster = Roster {
        members: vec![member(1, "a")],
        voters: vec![MemberId(1)],
        version: SUPPORTED,
        ..Roster::default()
    };
    edit(&mut roster);
    ClusterView {
        leader: Some(MemberId(1)),
        roster,
        ..ClusterView::default()
    }
}

fn statuses(views: &[&ClusterView]) -> PeerStatuses {
    let response = |view: &&ClusterView| StatusResponse {
        asked: member(1, "a"),
        result: Ok(ServerStatus {
            server: member(1, "a"),
            state: StoreState::Store((*view).clone().into()),
        }),
    };
    PeerStatuses {
        list: Vec::new(),
        responses: views.iter().map(response).collect(),
    }
}

fn wants_b(roster: &mut Roster) {
    roster.vacancies.push(Member {
        directory: None,
        ..member(3, "b")
    });
}

#[test]
fn an_empty_server_does_not_take_an_earlier_release_for_quorum_loss() {
    let mut old = statuses(&[&ClusterView::default()]);
    old.responses[0].result.as_mut().unwrap().state = StoreState::Unknown;
    let applicant = Applicant {
        server: member(2, "b"),
        ..Applicant::default()
    };
    let step = applicant.next_step(&old);
    assert_eq!(step, ApplicantStep::Wait(Wait::OldRelease("1".into())));
}

#[test]
fn a_copy_of_a_reservation_does_not_become_the_member_that_has_used_it() {
    let applicant = Applicant {
        server: member(2, "b"),
        ..Applicant::default()
    };
    let mut view = cluster(|it| it.members.push(member(2, "b")));
    let step = applicant.next_step(&statuses(&[&view]));
    assert!(matches!(
        step,
        ApplicantStep::Join {
            id: MemberId(2),
            ..
        }
    ));
    view.roster.voters.push(MemberId(2));
    assert_eq!(
        applicant.next_step(&statuses(&[&view])),
        ApplicantStep::RenewDirectory
    );
}

#[test]
fn a_member_that_fetches_its_snapshot_keeps_its_place_and_its_turn() {
    let roster = cluster(|it| {
        it.members.push(member(4, "c"));
        wants_b(it);
    })
    .roster;
    let mut acceptor = Acceptor::new(1);
    acceptor.follow(&roster, 0);
    acceptor.heard(MemberId(4), 100);
    let directory = DirectoryId::from_random(9);
    let request = |host, has_old_data, now_ns| {
        let server = member(9, host);
        let place = roster.place_of(&server).unwrap();
        acceptor
            .offer(&roster, place, directory, has_old_data, now_ns)
            .request
    };
    let replace = Some(MemberRequest::Replace(MemberId(4)));
    assert_eq!(
        [request("c", false, 101), request("c", false, 102)],
        [None, replace.clone()]
    );
    assert_eq!(
        [request("c", true, 119), request("c", true, 120)],
        [None, replace]
    );
    let overtake = MemberRequest::Admit {
        vacancy: MemberId(3),
        directory,
        overtakes: true,
    };
    assert_eq!(
        [request("b", false, 119), request("b", false, 120)],
        [None, Some(overtake)]
    );
}

#[test]
fn each_step_of_a_member_has_its_name() {
    let roster = |edit: fn(&mut Roster)| cluster(edit).roster;
    let (alone, vacant) = (roster(|_| {}), roster(wants_b));
    let joining = roster(|it| it.members.push(member(3, "b")));
    let voting = roster(|it| {
        it.members.push(member(2, "b"));
        it.voters.push(MemberId(2));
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
