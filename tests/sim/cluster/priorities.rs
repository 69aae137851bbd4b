//! The healthy member with the highest priority leads, and an unhealthy one disturbs nobody.

use super::full_disk::{fill_disk, make_leader};
use super::history::{Outcome, check_clients};
use super::member::Member;
use super::scenarios::{next_leader, pass_time, put, put_many, recovered, wait_for};
use super::{Cluster, MS, SECOND};
use quoin_etcd::cluster::MemberRequest;
use quoin_etcd::ids::MemberId;
use quoin_node_base::messages::FrontMessage;
use quoin_replica::messages::ReplicaInput;

/// Stands for the priority of a member with [`Member::hides_priority`].
const HIDDEN: i32 = i32::MIN;

/// Returns two healthy clusters whose members have these priorities. In each, the first member
/// has just begun to lead, and clients pause.
fn clusters(priorities: &[i32]) -> impl Iterator<Item = Cluster> {
    let all = (0..).map(Cluster::new);
    let fitting = all.filter(|cluster| cluster.members.len() == priorities.len());
    fitting.take(2).map(move |mut cluster| {
        for (member, priority) in cluster.members.iter_mut().zip(priorities) {
            (member.priority, member.hides_priority) = (*priority, *priority == HIDDEN);
        }
        let (mut cluster, _) = recovered(cluster);
        cluster.clients.pause();
        make_leader(&mut cluster, 0);
        pass_time(&mut cluster, 200 * MS);
        cluster
    })
}

fn wait_until_leads(cluster: &mut Cluster, at: usize) -> u64 {
    wait_for(cluster, "the preferred member leads", |cluster| {
        cluster.leader() == Some(at)
    })
}

/// Checks that there is no election for longer than a first handover waits, while a client writes.
fn assert_stays(cluster: &mut Cluster, leader: usize) {
    let term = cluster.members[leader].replica().led_term();
    assert!(term.is_some());
    put(cluster, leader, 30, 500 * MS);
    assert_eq!(cluster.members[leader].replica().led_term(), term);
}

fn restart_with(member: &mut Member, priority: i32) {
    member.priority = priority;
    member.stop(0);
}

/// Leaves the second member only its connection to the first.
fn cut_from_followers(cluster: &mut Cluster) {
    for other in 3..=5 {
        cluster.network.cut(2, other);
        cluster.network.cut(other, 2);
    }
}

#[test]
fn the_highest_priority_leads_and_no_call_fails() {
    let all: [&[i32]; 5] = [
        &[0, 2, 1],
        &[-3, -1, -2],
        &[0, 1, HIDDEN],
        &[-1, HIDDEN, -1],
        &[0, i32::MAX, HIDDEN, HIDDEN, HIDDEN],
    ];
    for mut cluster in all.into_iter().flat_map(clusters) {
        let (first, begun_ns) = (cluster.clients.operations().len(), cluster.now_ns);
        while cluster.leader() != Some(1) {
            assert!(cluster.now_ns < begun_ns + 30 * SECOND, "it never leads");
            let at = cluster.rng.below(cluster.members.len() as u64) as usize;
            cluster
                .clients
                .begin(0, &mut cluster.members[at], &mut cluster.rng);
            cluster.step();
        }
        assert_stays(&mut cluster, 1);
        let calls = cluster.clients.operations();
        for call in &calls[first..] {
            assert!(matches!(call.outcome, Outcome::Done { .. }), "{call:?}");
        }
        assert_eq!(check_clients(calls, &cluster.history.changes), Ok(()));
    }
}

#[test]
fn equal_priorities_cause_no_handover() {
    let all: [&[i32]; 2] = [&[7, 7, 7], &[0, HIDDEN, 0]];
    for mut cluster in all.into_iter().flat_map(clusters) {
        assert_stays(&mut cluster, 0);
    }
}

#[test]
fn a_restart_with_another_priority_or_none_takes_effect() {
    for mut cluster in clusters(&[1, 0, 0]) {
        restart_with(&mut cluster.members[1], 2);
        assert!(wait_until_leads(&mut cluster, 1) > 4 * SECOND);
        restart_with(&mut cluster.members[1], 0);
        wait_until_leads(&mut cluster, 0);
        assert_stays(&mut cluster, 0);
    }
}

#[test]
fn the_lowest_priority_is_elected_if_only_it_has_all_entries() {
    for mut cluster in clusters(&[9, 5, -5]) {
        let until_ns = cluster.now_ns + SECOND;
        cluster.members[1].end_process(false, until_ns);
        put(&mut cluster, 0, 2, 400 * MS);
        cluster.members[0].end_process(false, u64::MAX);
        let (next, took_ns) = next_leader(&mut cluster, 0);
        assert!(next == 2 && took_ns < 3 * SECOND, "{next} after {took_ns}");
        wait_until_leads(&mut cluster, 1);
    }
}

#[test]
fn a_member_that_keeps_restarting_leaves_the_role_to_the_second_choice() {
    for mut cluster in clusters(&[0, 2, 1]) {
        let terms = cluster.leaders.terms();
        for _ in 0..10 {
            let until_ns = cluster.now_ns + 200 * MS;
            cluster.members[1].end_process(false, until_ns);
            put(&mut cluster, 0, 3, SECOND);
        }
        assert_eq!(
            (cluster.leader(), cluster.leaders.terms()),
            (Some(2), terms + 1)
        );
    }
}

#[test]
fn a_member_that_crashes_when_it_leads_waits_twice_as_long_each_time() {
    for mut cluster in clusters(&[0, 1, 0]) {
        let mut last_ns = 0;
        for _ in 0..3 {
            let took_ns = wait_until_leads(&mut cluster, 1);
            assert!(took_ns > last_ns * 3 / 2, "{took_ns} after {last_ns}");
            last_ns = took_ns;
            pass_time(&mut cluster, SECOND);
            cluster.members[1].end_process(false, u64::MAX);
            next_leader(&mut cluster, 1);
            cluster.members[1].heal();
        }
    }
}

#[test]
fn a_moved_leadership_returns_and_sooner_after_a_long_term() {
    let mut cluster = clusters(&[1, 0, 0]).next().expect("there are some");
    make_leader(&mut cluster, 1);
    assert!(wait_until_leads(&mut cluster, 0) > 9 * SECOND);
    put(&mut cluster, 0, 13, 50 * SECOND);
    make_leader(&mut cluster, 1);
    let took_ns = wait_until_leads(&mut cluster, 0);
    assert!((4 * SECOND..7 * SECOND).contains(&took_ns), "{took_ns}");
}

#[test]
fn a_member_that_reaches_no_majority_causes_no_election() {
    for mut cluster in clusters(&[0, 1, 0, HIDDEN, 0]) {
        cut_from_followers(&mut cluster);
        assert_stays(&mut cluster, 0);
        cluster.network.join();
        wait_until_leads(&mut cluster, 1);
    }
}

/// The second member does not report that it reaches no quorum.
#[test]
fn handovers_that_fail_become_rare() {
    for mut cluster in clusters(&[-1, HIDDEN, -2, -2, -2]) {
        cut_from_followers(&mut cluster);
        let terms = cluster.leaders.terms();
        put(&mut cluster, 0, 12, 10 * SECOND);
        let terms = cluster.leaders.terms() - terms;
        assert!((1..=7).contains(&terms), "{terms} terms in two minutes");
    }
}

#[test]
fn a_member_whose_disk_is_full_or_hangs_causes_no_election() {
    let faults: [fn(&mut Member); 2] = [Member::hang_disk, |member| fill_disk(member, 4 << 20)];
    for fault in faults {
        for mut cluster in clusters(&[0, 1, 0]) {
            fault(&mut cluster.members[1]);
            assert_stays(&mut cluster, 0);
            cluster.members[1].heal();
            cluster.members[1].disk.set_capacity(u64::MAX);
            put(&mut cluster, 0, 1, SECOND);
            wait_until_leads(&mut cluster, 1);
        }
    }
}

#[test]
fn a_leader_that_has_left_because_its_tree_hangs_does_not_return() {
    for mut cluster in clusters(&[1, 0, 0]) {
        cluster.members[0].has_hung_tree = true;
        let until_ns = cluster.now_ns + 20 * SECOND;
        while !cluster.members[0].replica().counts().waits_for_checkpoint {
            assert!(cluster.now_ns < until_ns, "it needs no checkpoint");
            put_many(&mut cluster.members[0]);
            cluster.step();
        }
        put(&mut cluster, 0, 1, MS);
        let (next, _) = next_leader(&mut cluster, 0);
        assert_stays(&mut cluster, next);
    }
}

#[test]
fn a_member_that_stops_causes_no_election() {
    for mut cluster in clusters(&[0, 1, 0]) {
        // The process stays, as if its stop took long.
        cluster.members[1].send(ReplicaInput::Drain);
        assert_stays(&mut cluster, 0);
    }
}

#[test]
fn a_learner_leads_only_after_its_promotion() {
    let change = |cluster: &mut Cluster, request| {
        let waiter = None;
        cluster.members[0].send(FrontMessage::ChangeMembers { waiter, request });
    };
    for mut cluster in clusters(&[0, 0, 0]) {
        cluster.changes.insert(Default::default()).0.has_left = true;
        pass_time(&mut cluster, 3 * SECOND);
        let (peer_urls, is_learner) = (vec!["http://learner:1".to_owned()], true);
        change(
            &mut cluster,
            MemberRequest::Add {
                peer_urls,
                is_learner,
            },
        );
        wait_for(&mut cluster, "the learner runs", |cluster| {
            cluster.members.get(3).is_some_and(Member::is_up)
        });
        restart_with(&mut cluster.members[3], 1);
        assert_stays(&mut cluster, 0);
        let id = cluster.members[3].id;
        change(&mut cluster, MemberRequest::Promote(MemberId(id)));
        assert!(wait_until_leads(&mut cluster, 3) < 8 * SECOND);
    }
}
