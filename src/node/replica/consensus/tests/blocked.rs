//! A leader steps down if its entries reach no quorum, and only then.

use super::net::Net;
use raft::eraftpb::MessageType;

/// Makes the lanes for entries silent, from one member to some others.
fn silence(net: &mut Net, from: u64, to: impl IntoIterator<Item = u64>) {
    for member in to.into_iter().filter(|member| *member != from) {
        net.node(from).core.set_lane_silent(member, true);
    }
}

/// Lets a write of the leader wait for silent lanes, until the leader has given way.
fn block(net: &mut Net, leader: u64) {
    net.lost = Some(MessageType::MsgAppend);
    silence(net, leader, 1..=3);
    net.propose(leader, 1, "blocked");
    net.tick(20);
    assert!(net.node(leader).core.is_leader_blocked());
    assert!(net.node((leader + 1) % 3 + 1).core.is_leader_blocked());
    assert_eq!(net.leaders(), [leader]);
    net.tick(11);
    assert!(net.leaders().is_empty());
    assert_eq!(net.node(leader).core.times_stepped_down(), 1);
    net.lost = None;
}

#[test]
fn a_blocked_leader_lets_another_one_win_although_its_log_is_longer() {
    for seed in 0..50 {
        let mut net = Net::new(&[1, 2, 3], seed);
        let old = net.elect();
        block(&mut net, old);
        assert_ne!(net.elect(), old, "{seed}");
    }
}

#[test]
fn the_next_leader_hands_over_to_a_member_that_has_not_given_way() {
    for seed in 0..20 {
        let mut net = Net::new(&[1, 2, 3], seed);
        let old = net.elect();
        block(&mut net, old);
        let next = net.elect();
        assert!(
            net.nodes
                .values()
                .all(|node| !node.core.is_leader_blocked())
        );
        for _ in 0..20 {
            net.tick(1);
            for node in net.nodes.values_mut() {
                node.core.review_priorities(true, false);
            }
        }
        assert!(net.node(next).core.retire());
        net.settle();
        assert_eq!(net.leaders(), [6 - old - next], "{seed}");
    }
}

#[test]
fn it_leads_again_if_nobody_else_can_win() {
    for seed in 0..20 {
        let mut net = Net::new(&[1, 2, 3], seed);
        let old = net.elect();
        net.isolate(old % 3 + 1);
        block(&mut net, old);
        net.tick(50);
        assert_eq!(net.leaders(), [old], "{seed}");
        assert_eq!(net.node(old).texts(), ["blocked"]);
    }
}

#[test]
fn slow_disks_and_a_minority_of_silent_lanes_block_no_leader() {
    let mut net = Net::new(&[1, 2, 3, 4, 5], 1);
    let leader = net.elect();
    silence(&mut net, leader, [leader % 5 + 1, (leader + 1) % 5 + 1]);
    net.lost = Some(MessageType::MsgAppendResponse);
    net.propose(leader, 1, "waits");
    net.tick(200);
    assert_eq!(net.leaders(), [leader]);
    assert!(!net.node(leader).core.is_leader_blocked());
}

#[test]
fn a_leader_stays_while_it_has_nothing_to_send_or_its_entries_are_committed() {
    let mut net = Net::new(&[1, 2, 3], 1);
    let leader = net.elect();
    silence(&mut net, leader, 1..=3);
    net.tick(100);
    for sequence in 1..100 {
        net.propose(leader, sequence, "arrives");
        net.tick(1);
    }
    assert_eq!(net.leaders(), [leader]);
    assert_eq!(net.node(leader).core.times_stepped_down(), 0);
}
