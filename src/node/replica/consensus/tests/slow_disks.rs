//! A leader whose disk hangs is replaced, but a cluster in which all disks are slow keeps its
//! leader.

use super::net::Net;
use raft::eraftpb::MessageType;

/// Returns a cluster, and its leader, whose disk hangs during a write.
fn with_hung_leader(seed: u64) -> (Net, u64) {
    let mut net = Net::new(&[1, 2, 3], seed);
    let leader = net.elect();
    net.node(leader).disk_works = false;
    net.propose(leader, 1, "during");
    (net, leader)
}

#[test]
fn a_leader_whose_disk_hangs_hands_over() {
    for seed in 0..20 {
        let (mut net, old) = with_hung_leader(seed);
        net.tick(15);
        let leaders = net.leaders();
        assert!(
            leaders.len() == 1 && leaders != [old],
            "{seed}: {leaders:?}"
        );
        net.propose(leaders[0], 2, "after");
        net.settle();
        assert_eq!(net.node(leaders[0]).texts(), ["during", "after"]);
    }
}

#[test]
fn a_leader_whose_disk_hangs_steps_down_if_nobody_takes_over() {
    for seed in 0..20 {
        let (mut net, old) = with_hung_leader(seed);
        net.lost = Some(MessageType::MsgTimeoutNow);
        net.tick(25);
        assert!(!net.node(old).core.is_leader());
        assert_ne!(net.elect(), old);
    }
}

#[test]
fn a_member_with_a_full_disk_lets_another_one_lead() {
    for seed in 0..20 {
        let mut net = Net::new(&[1, 2, 3], seed);
        let old = net.elect();
        let full = old % 3 + 1;
        net.node(full).core.set_disk_full(true);
        net.isolate(old);
        if seed < 10 {
            (1..=3).for_each(|id| net.node(id).core.member_ended(old));
        }
        assert_ne!(net.elect_other(old), full, "{seed}");
    }
}

#[test]
fn members_with_space_lead_as_long_as_a_majority_has_some() {
    for seed in 0..20 {
        let mut net = Net::new(&[1, 2, 3, 4, 5], seed);
        net.elect();
        let mut full = Vec::new();
        for _ in 0..3 {
            // The others respond to a heartbeat.
            net.tick(1);
            let leader = net.leaders()[0];
            assert!(!full.contains(&leader), "{seed}: {leader} of {full:?}");
            assert_eq!(net.node(leader).core.member_without_space(), None);
            net.node(leader).core.set_disk_full(true);
            net.settle();
            full.push(leader);
        }
        let last = full[2];
        assert_eq!(net.leaders(), [last], "{seed}: nobody can replace it");
        let named = net.node(last).core.member_without_space();
        assert_eq!(named, full.into_iter().min());
    }
}

#[test]
fn a_cluster_in_which_all_disks_are_slow_keeps_its_leader() {
    let mut net = Net::new(&[1, 2, 3], 1);
    let leader = net.elect();
    for node in net.nodes.values_mut() {
        node.disk_works = false;
    }
    // The number of appends in the current write of each disk.
    let mut writing = [0; 3];
    for tick in 0..1_000 {
        net.propose(leader, tick, "x");
        net.tick(1);
        for (&id, node) in &mut net.nodes {
            // A write takes eight ticks, and contains what has arrived before it began.
            if (tick + 3 * id).is_multiple_of(8) {
                let writing = &mut writing[id as usize - 1];
                (0..*writing).for_each(|_| assert!(node.sync_one()));
                *writing = node.appends.len();
            }
        }
        net.settle();
        assert_eq!(net.leaders(), [leader], "after {tick} ticks");
    }
    assert!(net.node(leader).texts().len() > 950);
}
