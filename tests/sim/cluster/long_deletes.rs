//! Entries that are not applied at once: deletes of many keys, and writes to pages that are not in
//! memory.

use super::Cluster;
use super::full_disk::delete_many;
use super::history::LEASED;
use super::member::Member;
use super::scenarios::{LEASE, grant_lease, healthy, leases, next_leader, pass_time, wait_for};
use quoin_node_base::messages::{FrontId, FrontMessage, LeaseRequests, Renewal};
use quoin_node_base::waiters::WaiterId;
use quoin_protocol::api::{
    CompactRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest, Request, RequestOp,
    TxnRequest,
};
use quoin_state::limits::APPLY_STEPS_PER_TURN;
use std::collections::BTreeSet;

/// A lease that is revoked after the delete, by the same log entry.
const REVOKED: i64 = LEASE + 1;

/// The groups of keys whose delete takes fifteen turns.
const SOME: u8 = (15 * APPLY_STEPS_PER_TURN / 240) as u8;
/// The groups of keys that fill hundreds of leaves.
const MANY: u8 = 250;

/// Writes groups of 240 keys.
fn put_many(cluster: &mut Cluster, leader: usize, groups: u8, lease: i64) {
    for number in 0..groups {
        let keys: Vec<_> = (0..240).map(|sub| [LEASED, number, sub]).collect();
        let puts = keys.iter().map(|key| PutRequest {
            lease,
            ..PutRequest::new(key, &[0; 8])
        });
        let before = cluster.members[leader].revision();
        cluster.members[leader].write(&Request::Txn(TxnRequest {
            success: puts.map(RequestOp::Put).collect(),
            ..TxnRequest::default()
        }));
        wait_for(cluster, "the keys are written", |cluster| {
            cluster.members[leader].revision() > before
        });
    }
}

fn wait_for_checkpoints(cluster: &mut Cluster, at: usize) {
    let quiet_ns = cluster.now_ns + 2 * super::SECOND;
    wait_for(cluster, "the store is in its file", |cluster| {
        let store = cluster.members[at].replica().state_machine().store();
        cluster.now_ns > quiet_ns && !store.changed() && !store.is_checkpointing()
    });
}

/// Evicts all pages, and lets no load end. Work that goes on after that would block a real worker.
fn lose_pages(member: &mut Member) {
    member.disk.evict();
    member.has_hung_tree = true;
}

/// Returns a cluster whose leader has many keys of [`LEASE`], none of which are in memory.
fn with_cold_keys() -> (Cluster, usize) {
    let (mut cluster, leader) = healthy(1);
    cluster.clients.pause();
    let grant = LeaseGrantRequest {
        ttl: 600,
        id: LEASE,
    };
    cluster.members[leader].write(&Request::LeaseGrant(grant));
    put_many(&mut cluster, leader, MANY, LEASE);
    wait_for_checkpoints(&mut cluster, leader);
    cluster.members[leader].disk.evict();
    (cluster, leader)
}

fn revoke_many(member: &mut Member) {
    member.write(&Request::LeaseRevoke(LeaseRevokeRequest { id: LEASE }));
}

#[test]
fn each_turn_of_a_long_delete_waits_for_its_pages() {
    for delete in [delete_many, revoke_many] {
        let (mut cluster, leader) = with_cold_keys();
        let before = cluster.members[leader].revision();
        delete(&mut cluster.members[leader]);
        wait_for(&mut cluster, "the delete begins", |cluster| {
            cluster.members[leader]
                .replica()
                .state_machine()
                .is_paused()
        });
        lose_pages(&mut cluster.members[leader]);
        next_leader(&mut cluster, leader);
        assert_eq!(cluster.members[leader].revision(), before);
        cluster.members[leader].has_hung_tree = false;
        wait_for(&mut cluster, "the delete ends", |cluster| {
            cluster.members[leader].revision() > before && cluster.agree()
        });
    }
}

#[test]
fn a_long_delete_loads_the_pages_of_many_turns_together() {
    for delete in [delete_many, revoke_many] {
        let (mut cluster, leader) = with_cold_keys();
        let before = cluster.members[leader].revision();
        delete(&mut cluster.members[leader]);
        wait_for(&mut cluster, "the delete begins", |cluster| {
            cluster.members[leader]
                .replica()
                .state_machine()
                .is_paused()
        });
        cluster.members[leader].disk.evict();
        let loads_before = cluster.loads;
        wait_for(&mut cluster, "the delete ends", |cluster| {
            cluster.members[leader].revision() > before
        });
        let loads = cluster.loads - loads_before;
        let turns = u64::from(MANY) * 240 / APPLY_STEPS_PER_TURN;
        println!("{loads} loads in {turns} turns");
        assert!((1..turns / 4).contains(&loads));
    }
}

#[test]
fn the_check_of_the_space_for_a_delete_waits_for_its_pages() {
    let (mut cluster, leader) = with_cold_keys();
    let loads = cluster.loads;
    lose_pages(&mut cluster.members[leader]);
    delete_many(&mut cluster.members[leader]);
    let committed = |cluster: &Cluster| cluster.members[leader].replica().counts().commit_index;
    let before = committed(&cluster);
    pass_time(&mut cluster, super::SECOND / 5);
    assert_eq!(committed(&cluster), before);
    assert_eq!(
        cluster.members[leader]
            .replica()
            .state_machine()
            .store()
            .extra_reserve(),
        0
    );
    next_leader(&mut cluster, leader);
    cluster.members[leader].has_hung_tree = false;
    wait_for(&mut cluster, "the pages are read", |cluster| {
        cluster.loads > loads
    });
}

#[test]
fn each_stage_of_the_purge_waits_alone_for_a_hung_disk() {
    for removes in [false, true] {
        let (mut cluster, leader) = healthy(1);
        cluster.clients.pause();
        (0..2).for_each(|_| put_many(&mut cluster, leader, 10, 0));
        wait_for_checkpoints(&mut cluster, leader);
        let counts = |cluster: &Cluster| cluster.members[leader].replica().purge_counts();
        let (revision, physical) = (cluster.members[leader].revision(), false);
        cluster.members[leader].write(&Request::Compact(CompactRequest { revision, physical }));
        wait_for(&mut cluster, "the stage begins", |cluster| {
            counts(cluster).slices > 100 && (counts(cluster).removed > 0) == removes
        });
        lose_pages(&mut cluster.members[leader]);
        cluster.members[leader].stall_jobs(true);
        pass_time(&mut cluster, 2 * super::SECOND);
        let stopped = counts(&cluster);
        pass_time(&mut cluster, super::SECOND);
        assert_eq!((counts(&cluster), stopped.completed), (stopped, 0));
        assert_eq!(stopped.removed > 0, removes);
        assert_eq!(cluster.leader(), Some(leader), "no write has waited");
        cluster.members[leader].has_hung_tree = false;
        cluster.members[leader].stall_jobs(false);
        wait_for(&mut cluster, "the purge ends", |cluster| {
            counts(cluster).completed > 0
        });
    }
}

#[test]
fn leases_are_renewed_during_a_long_delete_unless_they_are_revoked_after_it() {
    let (mut cluster, leader) = healthy(1);
    cluster.clients.pause();
    put_many(&mut cluster, leader, SOME, 0);
    grant_lease(&mut cluster.members[leader], LEASE);
    grant_lease(&mut cluster.members[leader], REVOKED);
    wait_for(&mut cluster, "the leases are granted", |cluster| {
        leases(cluster) == 2
    });

    let is_deleting = |cluster: &Cluster| {
        let replica = cluster.members[leader].replica();
        replica.state_machine().is_paused()
    };
    let revoke = Request::LeaseRevoke(LeaseRevokeRequest { id: REVOKED });
    delete_many(&mut cluster.members[leader]);
    cluster.members[leader].write(&revoke);
    wait_for(&mut cluster, "the delete begins", is_deleting);
    let follower = (leader + 1) % cluster.members.len();
    for (at, waiter) in [(leader, 1), (follower, 3)] {
        cluster.members[at].send(FrontMessage::Leases(LeaseRequests {
            keep_alives: vec![
                Renewal {
                    waiter: WaiterId(waiter),
                    id: LEASE,
                },
                Renewal {
                    waiter: WaiterId(waiter + 1),
                    id: REVOKED,
                },
            ],
            ..LeaseRequests::new(FrontId(0))
        }));
    }
    let renewed = BTreeSet::from([WaiterId(1), WaiterId(3)]);
    wait_for(&mut cluster, "the lease is renewed", |cluster| {
        cluster.clients.renewed == renewed
    });
    assert!(is_deleting(&cluster), "the renewals have waited");
    wait_for(&mut cluster, "the delete ends", |cluster| {
        leases(cluster) == 1 && cluster.agree()
    });
    assert_eq!(cluster.clients.renewed, renewed);
}

#[test]
fn leases_are_renewed_while_entries_wait_for_pages() {
    let (mut cluster, leader) = healthy(1);
    cluster.clients.pause();
    grant_lease(&mut cluster.members[leader], LEASE);
    cluster.members[leader].put(1, 1);
    wait_for_checkpoints(&mut cluster, leader);
    let member = &mut cluster.members[leader];
    lose_pages(member);
    member.put(1, 2);
    let (revision, committed_ns) = (member.revision(), cluster.now_ns + super::SECOND / 5);
    wait_for(&mut cluster, "the put is committed", |cluster| {
        cluster.now_ns > committed_ns
    });
    cluster.members[leader].send(FrontMessage::Leases(LeaseRequests {
        keep_alives: vec![Renewal {
            waiter: WaiterId(1),
            id: LEASE,
        }],
        ..LeaseRequests::new(FrontId(0))
    }));
    wait_for(&mut cluster, "the lease is renewed", |cluster| {
        !cluster.clients.renewed.is_empty()
    });
    assert_eq!(
        cluster.leader(),
        Some(leader),
        "the renewal has waited for another leader"
    );
    assert_eq!(
        cluster.members[leader].revision(),
        revision,
        "the put has not waited"
    );
    wait_for(&mut cluster, "the leader hands over", |cluster| {
        cluster.leader().is_some_and(|next| next != leader)
    });
}
