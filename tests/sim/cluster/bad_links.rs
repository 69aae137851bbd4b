//! Connections that swallow bytes, pass only short messages, or are cut while they are idle.

use super::clients::NOBODY;
use super::lanes::{Lanes, LinkFault};
use super::scenarios::{next_leader, pass_time, put_many, recovered, wait_for};
use super::{Cluster, MS, SECOND};
use quoin_node_base::messages::{FrontId, FrontMessage};
use quoin_node_base::waiters::WaiterId;
use quoin_protocol::api::Error;
use quoin_replica::messages::ReplicaInput;
use quoin_replica::peer::member_frame::Lane;

/// A key that the random calls do not use.
const KEY: u8 = 99;

/// The value of this number has 3000 bytes; those of the numbers from 1 up to it are short.
const LONG: usize = 37;

/// Returns an idle cluster with lanes, and the positions of its leader and of a follower.
fn connected(seed: u64) -> (Cluster, usize, usize) {
    let mut cluster = Cluster::new(seed);
    cluster.lanes = Some(Lanes::reliable());
    let (mut cluster, leader) = recovered(cluster);
    pass_time(&mut cluster, 2 * SECOND);
    cluster.clients.errors.clear();
    let follower = (leader + 1) % cluster.members.len();
    (cluster, leader, follower)
}

fn lanes(cluster: &mut Cluster) -> &mut Lanes {
    cluster.lanes.as_mut().expect("the cluster has lanes")
}

/// Returns the numbers that were written to [`KEY`], in this order.
fn written(cluster: &Cluster) -> Vec<usize> {
    let changes = cluster.history.changes.of_clients();
    let writers = changes.filter_map(|(_, (key, writer))| writer.filter(|_| key == KEY));
    writers.collect()
}

/// Writes a number through a member, again and again, and returns how long that took.
fn write_until_done(cluster: &mut Cluster, at: usize, number: usize) -> u64 {
    let begun_ns = cluster.now_ns;
    while !written(cluster).contains(&number) {
        assert!(cluster.now_ns < begun_ns + 60 * SECOND, "no write works");
        cluster.members[at].put(KEY, number);
        pass_time(cluster, 250 * MS);
    }
    cluster.now_ns - begun_ns
}

fn are_writes_blocked(cluster: &Cluster, at: usize) -> bool {
    cluster.members[at].replica().counts().are_writes_blocked
}

#[test]
fn writes_go_on_a_few_election_timeouts_after_all_connections_were_forgotten() {
    for seed in 0..10 {
        let (mut cluster, _, follower) = connected(seed);
        lanes(&mut cluster).inflict(LinkFault::Swallows, |_, _, _| true);
        let took_ns = write_until_done(&mut cluster, follower, 1);
        assert!(took_ns < 8 * SECOND, "seed {seed}: {} ms", took_ns / MS);
    }
}

#[test]
fn a_leader_tries_new_connections_before_it_steps_down() {
    for seed in 0..10 {
        let (mut cluster, leader, _) = connected(seed);
        let terms = cluster.leaders.terms();
        lanes(&mut cluster).inflict(LinkFault::Swallows, |_, _, lane| lane == Lane::Data);
        let took_ns = write_until_done(&mut cluster, leader, LONG);
        assert!(took_ns < 5 * SECOND, "seed {seed}: {} ms", took_ns / MS);
        pass_time(&mut cluster, 5 * SECOND);
        assert_eq!(cluster.leaders.terms(), terms, "seed {seed}");
    }
}

#[test]
fn a_leader_that_can_send_only_short_messages_says_so_and_steps_down() {
    for seed in 0..10 {
        let (mut cluster, old, follower) = connected(seed);
        let id = cluster.members[old].id;
        lanes(&mut cluster).lengths_max.insert(id, 1_400);
        cluster.members[old].put(KEY, LONG);
        let noticed_ns = wait_for(&mut cluster, "it notices", |it| are_writes_blocked(it, old));
        assert!(
            noticed_ns < 5 * SECOND,
            "seed {seed}: {} ms",
            noticed_ns / MS
        );
        pass_time(&mut cluster, 200 * MS);
        assert!(are_writes_blocked(&cluster, follower), "seed {seed}");
        let (new, took_ns) = next_leader(&mut cluster, old);
        assert!(took_ns < 6 * SECOND, "seed {seed}: {} ms", took_ns / MS);
        assert_eq!(
            cluster.members[old].replica().counts().times_stepped_down,
            1
        );
        write_until_done(&mut cluster, new, 2 * LONG);
        assert!(!are_writes_blocked(&cluster, new));
        cluster.members[old].put(KEY, 3 * LONG);
        wait_for(&mut cluster, "it cannot forward", |it| {
            are_writes_blocked(it, old)
        });
        wait_for(&mut cluster, "that write expires", |it| {
            !are_writes_blocked(it, old)
        });
        assert_eq!(cluster.leader(), Some(new), "seed {seed}");
    }
}

#[test]
fn a_preferred_leader_that_has_given_way_pauses_before_it_leads_again() {
    let mut cluster = Cluster::new(3);
    cluster.members[0].priority = 1;
    cluster.lanes = Some(Lanes::reliable());
    let (mut cluster, _) = recovered(cluster);
    wait_for(&mut cluster, "it leads", |it| it.leader() == Some(0));
    let id = cluster.members[0].id;
    lanes(&mut cluster).lengths_max.insert(id, 1_400);
    cluster.members[0].put(KEY, LONG);
    let (new, _) = next_leader(&mut cluster, 0);
    pass_time(&mut cluster, 50 * SECOND);
    assert_eq!(cluster.leader(), Some(new));
    wait_for(&mut cluster, "it leads again", |it| it.leader() == Some(0));
}

#[test]
fn one_bad_link_slow_disks_and_overload_cause_no_election() {
    for seed in 0..4 {
        let (mut cluster, leader, follower) = connected(seed);
        let terms = cluster.leaders.terms();
        let (from, to) = (cluster.members[leader].id, cluster.members[follower].id);
        for at in (0..cluster.members.len()).filter(|at| *at != leader) {
            // A follower answers heartbeats only after its earlier writes, so no write may take an election timeout.
            cluster.members[at].set_disk_pace(50);
        }
        for _ in 0..200 {
            let is_hit =
                |sender, receiver, lane| (sender, receiver, lane) == (from, to, Lane::Data);
            lanes(&mut cluster).inflict(LinkFault::Swallows, is_hit);
            put_many(&mut cluster.members[leader]);
            pass_time(&mut cluster, 100 * MS);
            assert!(!are_writes_blocked(&cluster, leader), "seed {seed}");
        }
        assert!(lanes(&mut cluster).given_up >= 3, "the link stays bad");
        assert_eq!(cluster.leaders.terms(), terms, "seed {seed}");
    }
}

#[test]
fn writes_that_a_cut_connection_loses_happen_once_and_in_their_order() {
    for seed in 0..10 {
        let (mut cluster, _, follower) = connected(seed);
        let terms = cluster.leaders.terms();
        for number in 1..LONG {
            if number % 6 == 1 {
                pass_time(&mut cluster, 300 * MS);
            }
            // The writes before the cut have arrived, but some are not applied yet.
            if number % 6 == 4 {
                lanes(&mut cluster).inflict(LinkFault::Cut, |_, _, _| true);
                lanes(&mut cluster).refuses_until_ns = cluster.now_ns + seed % 2 * 100 * MS;
            }
            cluster.members[follower].put(KEY, number);
            pass_time(&mut cluster, (seed % 5) * 10 * MS + 1);
        }
        pass_time(&mut cluster, SECOND);
        assert_eq!(
            written(&cluster),
            (1..LONG).collect::<Vec<_>>(),
            "seed {seed}"
        );
        assert_eq!(cluster.clients.errors, [], "seed {seed}");
        assert_eq!(cluster.leaders.terms(), terms, "seed {seed}");
    }
}

#[test]
fn a_lost_write_is_not_sent_again_after_its_client_has_given_up() {
    let (mut cluster, _, follower) = connected(1);
    lanes(&mut cluster).inflict(LinkFault::Swallows, |_, _, lane| lane == Lane::Data);
    cluster.members[follower].put(KEY, 1);
    cluster.step();
    cluster.members[follower].send(FrontMessage::Withdraw {
        front: FrontId(0),
        waiters: vec![WaiterId(NOBODY)],
    });
    cluster.members[follower].put(KEY, 2);
    wait_for(&mut cluster, "the second put", |it| {
        written(it).contains(&2)
    });
    assert_eq!(written(&cluster), [2]);
}

#[test]
fn a_write_is_not_refused_because_its_copy_cannot_be_sent() {
    let (mut cluster, leader, follower) = connected(1);
    let (to, from) = (cluster.members[leader].id, cluster.members[follower].id);
    // The write arrives, but the follower does not learn that.
    lanes(&mut cluster).inflict(LinkFault::Swallows, |_, receiver, lane| {
        receiver == from && lane == Lane::Data
    });
    cluster.members[follower].put(KEY, 1);
    wait_for(&mut cluster, "the put", |it| written(it) == [1]);
    // A connection ends right after it was opened, so the copy waits in vain for the next one.
    lanes(&mut cluster).refuses_until_ns = cluster.now_ns + 2 * SECOND;
    lanes(&mut cluster).inflict(LinkFault::Cut, |sender, _, lane| {
        sender == from && lane == Lane::Data
    });
    cluster.members[follower].put(KEY, 2);
    cluster.step();
    cluster.members[follower].send(ReplicaInput::Reconnected { member: to });
    cluster.step();
    cluster.members[follower].put(KEY, 3);
    pass_time(&mut cluster, 6 * SECOND);
    assert_eq!(written(&cluster), [1, 2]);
    assert_eq!(
        cluster.clients.errors,
        [Error::NoLeader],
        "only the last one was never sent"
    );
}
