//! What clients notice when the leader changes, or a member cannot work.

use super::clients::NOBODY;
use super::history::{Call, Operation, Outcome, check_clients};
use super::scenarios::{
    LEASE, assert_refused, begin_calls, grant_lease, healthy, leases, next_leader, pass_time,
    renew, wait_for,
};
use super::{Cluster, MS, SECOND};
use crate::node::CLUSTER;
use quoin_node_base::messages::{FrontId, FrontMessage};
use quoin_node_base::waiters::WaiterId;
use quoin_replica::peer::message::{PeerBody, PeerMessage};

/// Ends the leadership: the member hands over, or its process is killed.
fn depose(cluster: &mut Cluster, leader: usize, is_planned: bool) {
    let next = (leader + 1) % cluster.members.len();
    let to = cluster.members[next].id;
    let until_ns = cluster.now_ns + SECOND;
    if is_planned {
        cluster.members[leader].send(FrontMessage::TransferLeader { to })
    } else {
        cluster.members[leader].end_process(false, until_ns)
    }
}

/// Cuts the network between a member and all others.
pub fn isolate(cluster: &mut Cluster, alone: usize) {
    let alone = cluster.members[alone].id;
    for other in &cluster.members {
        cluster.network.cut(alone, other.id);
        cluster.network.cut(other.id, alone);
    }
}

#[test]
fn reads_wait_for_the_next_leader() {
    for seed in 0..20 {
        let (mut cluster, leader) = healthy(seed);
        let before = cluster.clients.operations().len();
        let is_planned = seed % 2 == 0;
        depose(&mut cluster, leader, is_planned);
        for _ in 0..20 {
            for at in (0..cluster.members.len()).filter(|at| is_planned || *at != leader) {
                let member = &mut cluster.members[at];
                cluster.clients.begin(0, member, &mut cluster.rng);
            }
            pass_time(&mut cluster, 100 * MS);
        }
        wait_for(&mut cluster, "all reads succeed", |cluster| {
            let mut calls = cluster.clients.operations()[before..].iter();
            calls.all(|call| call.call != Call::Get || matches!(call.outcome, Outcome::Done { .. }))
        });
    }
}

#[test]
fn no_call_through_another_member_fails_while_the_leader_stops() {
    for seed in 0..20 {
        let (mut cluster, leader) = healthy(seed);
        cluster.clients.pause();
        let until_ns = cluster.now_ns + SECOND;
        cluster.members[leader].stop(until_ns);
        for _ in 0..10 {
            let before = cluster.clients.operations().len();
            for at in (0..cluster.members.len()).filter(|at| *at != leader) {
                let member = &mut cluster.members[at];
                cluster.clients.begin(0, member, &mut cluster.rng);
            }
            wait_for(&mut cluster, "all calls end", |cluster| {
                let mut calls = cluster.clients.operations()[before..].iter();
                calls.all(|call| call.ended.is_some())
            });
            let calls = &cluster.clients.operations()[before..];
            let has_succeeded = |call: &Operation| matches!(call.outcome, Outcome::Done { .. });
            assert!(calls.iter().all(has_succeeded), "seed {seed}: {calls:?}");
        }
    }
}

/// A key that the random calls do not use.
const KEY: u8 = 99;

/// Returns the numbers that were written to [`KEY`], in this order.
fn written(cluster: &Cluster) -> Vec<usize> {
    let changes = cluster.history.changes.of_clients();
    let writers = changes.filter_map(|(_, (key, writer))| writer.filter(|_| key == KEY));
    writers.collect()
}

#[test]
fn a_write_is_not_repeated_after_its_client_has_given_up() {
    for seed in 0..20 {
        let (mut cluster, leader) = healthy(seed);
        cluster.clients.pause();
        // The leader refuses the next two puts because it stops, or never receives them.
        let stops = seed % 2 == 0;
        let until_ns = cluster.now_ns + 5 * SECOND;
        if stops {
            cluster.members[leader].stop(until_ns)
        } else {
            isolate(&mut cluster, leader)
        }
        let follower = (leader + 1) % cluster.members.len();
        cluster.members[follower].put(KEY, 1);
        cluster.step();
        cluster.members[follower].send(FrontMessage::Withdraw {
            front: FrontId(0),
            waiters: vec![WaiterId(NOBODY)],
        });
        cluster.members[follower].put(KEY, 2);
        let (next, _) = next_leader(&mut cluster, leader);
        cluster.members[next].put(KEY, 3);
        wait_for(&mut cluster, "the other puts", |cluster| {
            let written = written(cluster);
            written.contains(&3) && (written.contains(&2) || !stops)
        });
        pass_time(&mut cluster, SECOND);
        assert!(!written(&cluster).contains(&1), "seed {seed}");
    }
}

#[test]
fn a_leader_that_was_frozen_does_not_repeat_its_writes() {
    for seed in 0..10 {
        let (mut cluster, old) = healthy(seed);
        cluster.clients.pause();
        isolate(&mut cluster, old);
        cluster.members[old].put(KEY, 1);
        pass_time(&mut cluster, 100 * MS);
        let until_ns = cluster.now_ns + 10 * SECOND;
        cluster.members[old].pause(until_ns);
        cluster.network.join();
        let (next, _) = next_leader(&mut cluster, old);
        cluster.members[next].put(KEY, 2);
        wait_for(&mut cluster, "all members agree", |cluster| {
            cluster.now_ns > until_ns && cluster.agree()
        });
        pass_time(&mut cluster, SECOND);
        assert_eq!(written(&cluster), [2], "seed {seed}");
    }
}

#[test]
fn a_member_that_is_cut_off_refuses_requests_after_three_election_timeouts() {
    for seed in 0..5 {
        let (mut cluster, leader) = healthy(seed);
        let alone = (leader + 1) % cluster.members.len();
        isolate(&mut cluster, alone);
        // Within two election timeouts of its clock, which may be slow, the member notices that it
        // has no leader.
        pass_time(&mut cluster, 2_300 * MS);
        let first = begin_calls(&mut cluster, alone);
        renew(&mut cluster.members[alone], 1);
        pass_time(&mut cluster, 300 * MS);
        let calls = &cluster.clients.operations()[first..];
        assert!(calls.iter().all(|call| call.ended.is_none()), "{calls:?}");
        assert!(cluster.clients.refused.is_empty(), "seed {seed}");
        pass_time(&mut cluster, 3_400 * MS);
        assert_refused(&cluster, first);
        assert_eq!(cluster.clients.refused.len(), 1, "seed {seed}");
    }
}

#[test]
fn a_member_that_needs_a_snapshot_refuses_requests_at_once() {
    let (mut cluster, leader) = healthy(1);
    let behind = (leader + 1) % cluster.members.len();
    let truncated = PeerMessage {
        cluster: CLUSTER,
        from: cluster.members[leader].id,
        to: cluster.members[behind].id,
        body: PeerBody::LogTruncated(u64::MAX),
    };
    cluster.members[behind].receive(truncated);
    let first = begin_calls(&mut cluster, behind);
    renew(&mut cluster.members[behind], 1);
    pass_time(&mut cluster, 100 * MS);
    assert_refused(&cluster, first);
    assert_eq!(cluster.clients.refused.len(), 1);
    let front = cluster.members[behind].front();
    assert!(cluster.clients.behind.contains(&front));

    // While there is no leader, the member waits for the next one like any other.
    isolate(&mut cluster, behind);
    pass_time(&mut cluster, 2_300 * MS);
    let before = cluster.clients.operations().len();
    let member = &mut cluster.members[behind];
    cluster.clients.begin(0, member, &mut cluster.rng);
    pass_time(&mut cluster, 300 * MS);
    let calls = &cluster.clients.operations()[before..];
    assert!(calls.iter().all(|call| call.ended.is_none()), "{calls:?}");
}

#[test]
fn a_write_that_fails_because_the_leader_changes_never_takes_effect() {
    for seed in 0..10 {
        let mut cluster = Cluster::new(seed);
        cluster
            .faults
            .end(&mut cluster.members, &mut cluster.network);
        for round in 0..20 {
            pass_time(&mut cluster, 700 * MS);
            if let Some(leader) = cluster.leader() {
                depose(&mut cluster, leader, round % 2 == 0);
            }
        }
        cluster.recover();
        let checked = check_clients(cluster.clients.operations(), &cluster.history.changes);
        assert_eq!(checked, Ok(()), "seed {seed}");
    }
}

#[test]
fn renewals_wait_for_the_next_leader() {
    for seed in 0..20 {
        let (mut cluster, leader) = healthy(seed);
        grant_lease(&mut cluster.members[leader], LEASE);
        wait_for(&mut cluster, "the lease is granted", |cluster| {
            leases(cluster) == 1
        });
        let mut sent = 0;
        for round in 0..50 {
            if round == 10 {
                depose(&mut cluster, leader, seed % 2 == 0);
            }
            for at in (0..cluster.members.len()).filter(|at| *at != leader) {
                renew(&mut cluster.members[at], sent);
                sent += 1;
            }
            pass_time(&mut cluster, 100 * MS);
        }
        wait_for(&mut cluster, "all renewals succeed", |cluster| {
            cluster.clients.renewed.len() as u64 == sent
        });
    }
}

#[test]
fn renewals_succeed_through_a_member_whose_disk_hangs() {
    let (mut cluster, leader) = healthy(1);
    grant_lease(&mut cluster.members[leader], LEASE);
    wait_for(&mut cluster, "the lease is granted", |cluster| {
        leases(cluster) == 1
    });
    let follower = (leader + 1) % cluster.members.len();
    cluster.members[follower].hang_disk();
    // The follower cannot apply this entry, because its disk hangs. Renewals through it must still
    // succeed.
    grant_lease(&mut cluster.members[leader], LEASE + 1);
    wait_for(&mut cluster, "another lease is granted", |cluster| {
        leases(cluster) == 2
    });
    for number in 0..10 {
        renew(&mut cluster.members[follower], number);
        pass_time(&mut cluster, 500 * MS);
        assert_eq!(cluster.clients.renewed.len() as u64, number + 1);
    }
}
