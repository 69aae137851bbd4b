//! Entries that are not applied at once: deletes of many keys, and writes to pages that are not in
//! memory.

use super::Cluster;
use super::full_disk::delete_many;
use super::history::LEASED;
use super::scenarios::{LEASE, grant_lease, healthy, leases, put_keys, wait_for};
use quoin::api::{LeaseRevokeRequest, Request};
use quoin::node::messages::{FrontId, LeaseRequests, ReplicaInput};
use quoin::propose::waiters::WaiterId;
use std::collections::BTreeSet;

/// A lease that is revoked after the delete, by the same log entry.
const REVOKED: i64 = LEASE + 1;

#[test]
fn leases_are_renewed_during_a_long_delete_unless_they_are_revoked_after_it() {
    let (mut cluster, leader) = healthy(1);
    cluster.clients.pause();
    // Deleting these 60 000 keys takes fifteen turns.
    for number in 0..250 {
        let keys: Vec<_> = (0..240).map(|sub| vec![LEASED, number, sub]).collect();
        let before = cluster.members[leader].revision();
        put_keys(&mut cluster.members[leader], &keys);
        wait_for(&mut cluster, "the keys are written", |cluster| {
            cluster.members[leader].revision() > before
        });
    }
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
        cluster.members[at].send(ReplicaInput::Leases(LeaseRequests {
            keep_alives: vec![(WaiterId(waiter), LEASE), (WaiterId(waiter + 1), REVOKED)],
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
    let quiet_ns = cluster.now_ns + 2 * super::SECOND;
    wait_for(&mut cluster, "the store is in its file", |cluster| {
        let store = cluster.members[leader].replica().state_machine().store();
        cluster.now_ns > quiet_ns && !store.changed() && !store.is_checkpointing()
    });
    let member = &mut cluster.members[leader];
    member.disk.evict();
    member.has_hung_tree = true;
    member.put(1, 2);
    let (revision, committed_ns) = (member.revision(), cluster.now_ns + super::SECOND / 5);
    wait_for(&mut cluster, "the put is committed", |cluster| {
        cluster.now_ns > committed_ns
    });
    cluster.members[leader].send(ReplicaInput::Leases(LeaseRequests {
        keep_alives: vec![(WaiterId(1), LEASE)],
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
