//! The disk of a member hangs.

use super::full_disk::{delete_many, with_many_keys};
use super::history::LEASED;
use super::member::Member;
use super::scenarios::{
    assert_refused, begin_calls, grant_lease, healthy, next_leader, pass_time, put_many, wait_for,
};
use super::{Cluster, MS, SECOND};

pub fn put(member: &mut Member) {
    member.put(LEASED, 0);
}

/// Sends a put to the leader `old`, whose disk hangs, and another one to the next leader.
fn write_through_next_leader(cluster: &mut Cluster, old: usize, seed: u64) {
    put(&mut cluster.members[old]);
    let (new, took_ns) = next_leader(cluster, old);
    assert!(took_ns < 2 * SECOND, "seed {seed}: {} ms", took_ns / MS);

    let replica = |cluster: &Cluster| {
        let replica = cluster.members[new].replica();
        let meta = replica.state_machine().meta();
        (meta.revision, replica.led_term() == Some(meta.applied_term))
    };
    wait_for(cluster, "the first put", |cluster| replica(cluster).1);
    let before = replica(cluster).0;
    put(&mut cluster.members[new]);
    let is_written = |cluster: &Cluster| replica(cluster).0 > before;
    let took_ns = wait_for(cluster, "another put", is_written);
    assert!(took_ns < SECOND, "seed {seed}: {} ms", took_ns / MS);
}

#[test]
fn writes_go_on_when_the_disk_of_the_leader_hangs() {
    for seed in 0..20 {
        let (mut cluster, old) = healthy(seed);
        cluster.clients.pause();
        cluster.members[old].hang_disk();
        write_through_next_leader(&mut cluster, old, seed);
    }
}

#[test]
fn writes_go_on_when_the_log_of_the_leader_works_but_the_disk_with_its_tree_hangs() {
    for seed in 0..5 {
        let (mut cluster, old) = healthy(seed);
        cluster.clients.pause();
        cluster.members[old].has_hung_tree = true;
        // The leader goes on until there are too many changes that no checkpoint has written.
        let until_ns = cluster.now_ns + 20 * SECOND;
        while !cluster.members[old].replica().counts().waits_for_checkpoint {
            assert!(cluster.now_ns < until_ns, "seed {seed}: it needs none");
            put_many(&mut cluster.members[old]);
            cluster.step();
        }
        write_through_next_leader(&mut cluster, old, seed);
        let front = cluster.members[old].front();
        wait_for(&mut cluster, "its gRPC clients leave", |cluster| {
            cluster.clients.behind.contains(&front)
        });
    }
}

#[test]
fn a_leader_whose_writes_wait_for_a_hung_job_hands_over() {
    let (mut cluster, old) = healthy(1);
    cluster.clients.pause();
    cluster.members[old].stall_jobs(true);
    let until_ns = cluster.now_ns + 20 * SECOND;
    while cluster.members[old].replica().led_term().is_some() {
        assert!(cluster.now_ns < until_ns, "it still leads");
        put_many(&mut cluster.members[old]);
        pass_time(&mut cluster, 50 * MS);
    }
    assert!(!cluster.members[old].replica().counts().waits_for_checkpoint);
}

/// Returns whether committed entries wait for the member's next checkpoint.
fn is_stuck(member: &Member) -> bool {
    let counts = member.replica().counts();
    counts.waits_for_checkpoint && counts.applied_index < counts.commit_index
}

#[test]
fn members_whose_trees_all_hang_do_not_hand_over_again_and_again() {
    for seed in 0..3 {
        let (mut cluster, _) = healthy(seed);
        cluster.clients.pause();
        for member in &mut cluster.members {
            member.has_hung_tree = true;
        }
        let until_ns = cluster.now_ns + 60 * SECOND;
        while !cluster.members.iter().all(is_stuck) {
            assert!(cluster.now_ns < until_ns, "seed {seed}: not all are stuck");
            if let Some(leader) = cluster.leader() {
                put_many(&mut cluster.members[leader]);
            }
            cluster.step();
        }
        let terms = cluster.leaders.terms();
        pass_time(&mut cluster, 10 * SECOND);
        let terms = cluster.leaders.terms() - terms;
        assert!(terms <= 15, "seed {seed}: {terms} terms in ten seconds");

        // The members take turns as leaders, so the healed one soon leads.
        let healed = seed as usize % cluster.members.len();
        cluster.members[healed].heal();
        let took_ns = wait_for(&mut cluster, "the healed member leads", |cluster| {
            cluster.leader() == Some(healed)
        });
        assert!(took_ns < 10 * SECOND, "seed {seed}: {} ms", took_ns / MS);
        pass_time(&mut cluster, 3 * SECOND);
        assert_eq!(cluster.leader(), Some(healed), "seed {seed}");
    }
}

#[test]
fn writes_go_on_when_the_disk_hangs_while_a_delete_waits_for_a_larger_reserve() {
    for seed in 0..3 {
        let (mut cluster, old) = with_many_keys(seed);
        let before = cluster.members[old].revision();
        // These leases expire one after the other, during the next three seconds.
        for id in 10..40 {
            grant_lease(&mut cluster.members[old], id);
            pass_time(&mut cluster, 100 * MS);
        }
        // The delete waits for a checkpoint, and later writes wait for the delete. The log is on
        // another disk, and receives only the ends of the leases. They are applied, which does not
        // show that the disk hangs.
        cluster.members[old].has_hung_tree = true;
        delete_many(&mut cluster.members[old]);
        let (new, took_ns) = next_leader(&mut cluster, old);
        assert!(took_ns < 2 * SECOND, "seed {seed}: {} ms", took_ns / MS);
        wait_for(&mut cluster, "the delete", |cluster| {
            cluster.members[new].revision() > before
        });
        cluster.members[old].heal();
        for at in [old, new] {
            wait_for(&mut cluster, "the larger reserve is given up", |cluster| {
                let machine = cluster.members[at].replica().state_machine();
                machine.store().extra_reserve() == 0
            });
        }
    }
}

#[test]
fn a_member_whose_disk_hangs_leaves_its_clients_to_others_until_it_has_caught_up() {
    for seed in 0..10 {
        let (mut cluster, leader) = healthy(seed);
        cluster.clients.pause();
        // With even seeds, it is the disk of the leader.
        let hung = (leader + seed as usize % 2) % cluster.members.len();
        let front = cluster.members[hung].front();
        cluster.members[hung].hang_disk();
        put(&mut cluster.members[leader]);
        let took_ns = wait_for(&mut cluster, "its gRPC clients leave", |cluster| {
            cluster.clients.behind.contains(&front)
        });
        assert!(took_ns < 4 * SECOND, "seed {seed}: {} ms", took_ns / MS);

        let first = begin_calls(&mut cluster, hung);
        pass_time(&mut cluster, 100 * MS);
        assert_refused(&cluster, first);

        cluster.members[hung].heal();
        wait_for(&mut cluster, "it accepts gRPC clients again", |cluster| {
            !cluster.clients.behind.contains(&front)
        });
        wait_for(&mut cluster, "all members agree", Cluster::agree);
    }
}

/// The leader may hand its role to another member that is stopping. That member then hands it on,
/// although it still waits for its checkpoint.
#[test]
fn a_leader_that_stops_does_not_wait_for_another_member_that_stops() {
    for seed in 0..10 {
        let (mut cluster, old) = healthy(seed);
        cluster.clients.pause();
        let next = (old + 1) % cluster.members.len();
        cluster.members[next].has_hung_tree = true;
        put(&mut cluster.members[old]);
        // After these six seconds, every member has begun a checkpoint.
        pass_time(&mut cluster, 6 * SECOND);
        let until_ns = cluster.now_ns + 60 * SECOND;
        cluster.members[next].stop(until_ns);
        pass_time(&mut cluster, 100 * MS);
        assert!(cluster.members[next].is_up(), "seed {seed}: it waits");

        cluster.members[old].stop(until_ns);
        let is_healthy = |at: usize| at != old && at != next;
        let took_ns = wait_for(&mut cluster, "a healthy leader", |cluster| {
            cluster.leader().is_some_and(is_healthy)
        });
        assert!(took_ns < 500 * MS, "seed {seed}: {} ms", took_ns / MS);
    }
}
