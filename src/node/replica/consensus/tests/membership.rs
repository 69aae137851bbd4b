//! Changes of the membership while members restart, are away, or wait for their disks.

use super::net::{Net, Node, config};
use crate::consensus::{MemberChange, PeerError};
use quoin_node_base::membership::Membership;

/// Makes a member the leader.
fn lead(net: &mut Net, id: u64) {
    net.settle();
    net.node(id).core.campaign();
    net.settle();
    assert_eq!(net.leaders(), [id]);
}

/// Delivers the messages that a member sends now to one other member; all others are lost.
fn send(net: &mut Net, from: u64, to: u64) {
    let messages = net.node(from).turn();
    for message in messages.into_iter().filter(|message| message.to() == to) {
        net.deliver(message);
    }
}

/// Delivers the messages that a member sends now.
fn deliver_all(net: &mut Net, from: u64) {
    for message in net.node(from).turn() {
        net.deliver(message);
    }
}

/// Adds a learner that begins with a copy of member 1's state.
fn add_learner(net: &mut Net, id: u64) {
    let change = [(id, MemberChange::Learner)];
    let proposed = net.node(1).core.propose_change(b"learner", &change);
    proposed.unwrap();
    net.settle();
    net.node(1).checkpoint();
    let mut disk = net.node(1).disk.clone();
    disk.hard_state.vote = 0;
    let node = Node::new(config(id), disk, &net.initial_members, id);
    net.nodes.insert(id, node);
    net.tick(3);
}

#[test]
fn a_member_that_restarts_knows_the_membership_before_it_campaigns() {
    let mut net = Net::new(&[1, 2, 3], 1);
    lead(&mut net, 1);
    let swap = [(3, MemberChange::Remove), (4, MemberChange::Learner)];
    net.node(1).core.propose_change(b"swap", &swap).unwrap();
    deliver_all(&mut net, 1);
    net.node(2).turn();
    // Members 1 and 3 commit the change while the disk of member 2 is still writing it.
    net.node(3).turn();
    net.node(3).sync_one();
    net.node(1).sync_one();
    deliver_all(&mut net, 3);
    deliver_all(&mut net, 1);
    // The next append also stores on the disk of member 2 that the change is committed.
    net.propose(1, 1, "next");
    deliver_all(&mut net, 1);
    net.node(2).turn();
    assert_eq!(net.node(2).appends.len(), 2);
    while net.node(2).sync_one() {}
    net.restart(2);
    net.node(2).turn();
    let roles = Membership::decode(&net.node(2).conf_state).unwrap().roles;
    assert!(!roles.voters.contains(&3), "{roles:?}");
}

#[test]
fn a_member_that_was_away_hears_those_who_joined_meanwhile() {
    let mut net = Net::new(&[1, 2, 3], 2);
    lead(&mut net, 1);
    net.isolate(3);
    add_learner(&mut net, 4);
    add_learner(&mut net, 5);
    let swap = [
        (1, MemberChange::Remove),
        (2, MemberChange::Remove),
        (4, MemberChange::Voter),
        (5, MemberChange::Voter),
    ];
    net.node(1).core.propose_change(b"swap", &swap).unwrap();
    net.settle();
    net.tick(3);
    // The voters are now 3, 4 and 5. Members 3 and 4 can elect a leader if member 3 accepts
    // messages from member 4, which it does not know yet.
    for gone in [1, 2, 5] {
        net.nodes.remove(&gone);
    }
    net.cuts.clear();
    let leader = net.elect();
    net.propose(leader, 1, "goes on");
    net.tick(3);
    assert_eq!(net.node(3).texts(), ["goes on"]);
    let conf_state = net.node(3).conf_state.clone();
    assert_eq!(Membership::decode(&conf_state).unwrap().removed, [1, 2]);
}

#[test]
fn a_removed_member_is_refused() {
    let mut net = Net::new(&[1, 2, 3], 3);
    lead(&mut net, 1);
    net.isolate(3);
    let change = [(3, MemberChange::Remove)];
    net.node(1).core.propose_change(b"remove", &change).unwrap();
    net.settle();
    net.tick(3);
    let mut messages = Vec::new();
    while messages.is_empty() {
        net.node(3).core.tick();
        messages = net.node(3).turn();
        net.node(3).sync_one();
    }
    for message in messages {
        let to = message.to();
        let refused = net.node(to).core.step(message);
        assert_eq!(refused, Err(PeerError::NotAMember(3)));
    }
}

#[test]
fn a_sole_voter_sends_nothing_in_a_term_that_it_could_use_again() {
    let mut net = Net::new(&[1], 4);
    lead(&mut net, 1);
    add_learner(&mut net, 2);
    net.restart(1);
    let term = net.node(1).core.term();
    assert!(net.node(1).disk.hard_state.term < term);
    assert!(net.node(1).core.is_leader());
    assert!(net.node(1).turn().is_empty(), "the term is not durable");
    net.node(1).core.tick();
    assert!(net.node(1).turn().is_empty());
    while net.node(1).sync_one() {}
    assert_eq!(net.node(1).disk.hard_state.term, term);
    assert!(!net.node(1).turn().is_empty());
}

#[test]
fn the_last_voter_waits_for_its_disk_before_it_campaigns() {
    let mut net = Net::new(&[1, 2], 5);
    lead(&mut net, 1);
    let change = [(1, MemberChange::Remove)];
    net.node(1).core.propose_change(b"leave", &change).unwrap();
    send(&mut net, 1, 2);
    net.node(2).turn();
    net.node(2).sync_one();
    // Member 1 proposes more before it learns that the change is committed.
    net.propose(1, 1, "late");
    send(&mut net, 1, 2);
    send(&mut net, 2, 1);
    while net.node(1).sync_one() {}
    send(&mut net, 1, 2);
    net.node(2).turn();
    assert!(net.node(2).core.is_sole_voter());
    assert!(!net.node(2).core.is_durable());
    for _ in 0..50 {
        net.node(2).core.tick();
        net.node(2).turn();
    }
    assert!(!net.node(2).core.is_leader());
    net.nodes.remove(&1);
    net.settle();
    net.tick(25);
    assert_eq!(net.leaders(), [2]);
    assert_eq!(net.node(2).texts(), ["late"]);
}
