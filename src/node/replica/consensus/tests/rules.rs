//! One test for each rule that a user of the raft crate must follow; the names of the tests state
//! the rules. The tests of rule 7 are in `recovery`.

use super::net::{Disk, Net, Node, batch, config};
use crate::barrier_queue::ReadContext;
use crate::consensus::{
    MemberChange, PeerError, ProposeError, RaftCoreConfig, RaftMessage, RaftOutput,
};
use quoin_node_base::membership::Membership;
use quoin_state::command::Incarnation;
use quoin_storage::log::HardState;
use raft::eraftpb::{Entry, Message, MessageType};

pub(super) fn sole() -> Node {
    Node::new(config(1), Disk::bootstrapped(), &[1], 1)
}

pub(super) fn settle(node: &mut Node) {
    for _ in 0..10 {
        assert!(node.turn().is_empty(), "a sole voter has nobody to talk to");
        while node.sync_one() {}
    }
}

pub fn context(member: u64, number: u64) -> ReadContext {
    ReadContext {
        incarnation: Incarnation { member, boot: 1 },
        number,
    }
}

#[test]
fn rule_1_promises_wait_for_the_disk_in_order() {
    let mut net = Net::new(&[1, 2, 3], 1);
    let leader = net.elect();
    let follower = if leader == 1 { 2 } else { 1 };
    net.propose(leader, 1, "a");
    let from_leader = net.node(leader).turn();
    assert!(
        !from_leader.is_empty(),
        "a leader sends while its own disk is still writing"
    );
    assert!(!net.node(leader).appends.is_empty());
    for message in from_leader.into_iter().filter(|m| m.to() == follower) {
        net.deliver(message);
    }
    assert!(
        net.node(follower).turn().is_empty(),
        "a follower promises nothing yet"
    );
    // A response to a heartbeat needs no write of its own, but still waits for the append.
    net.node(leader).core.tick();
    for message in net
        .node(leader)
        .turn()
        .into_iter()
        .filter(|m| m.to() == follower)
    {
        net.deliver(message);
    }
    assert!(net.node(follower).turn().is_empty(), "nothing overtakes");
    assert!(net.node(follower).sync_one());
    let kinds: Vec<_> = net
        .node(follower)
        .turn()
        .iter()
        .map(|m| m.message.get_msg_type())
        .collect();
    let expected = [
        MessageType::MsgAppendResponse,
        MessageType::MsgHeartbeatResponse,
    ];
    assert_eq!(kinds, expected, "first in, first out");
}

#[test]
fn rules_2_and_3_entries_are_readable_before_they_are_durable() {
    let mut node = sole();
    settle(&mut node);
    let before = node.core.tail().last();
    for sequence in 1..=3 {
        node.core
            .propose(std::iter::once(batch(1, sequence, "x")))
            .unwrap();
        node.turn();
        assert_eq!(node.core.tail().last(), before + sequence);
    }
    assert_eq!(node.appends.len(), 3, "three writes in flight");
    assert!(
        node.texts().is_empty(),
        "nothing is applied before it is durable"
    );
}

#[test]
fn rule_4_a_commit_is_handed_out_without_another_input() {
    let mut node = sole();
    settle(&mut node);
    node.core
        .propose(std::iter::once(batch(1, 1, "x")))
        .unwrap();
    node.turn();
    assert!(node.sync_one());
    node.turn();
    assert_eq!(node.texts(), ["x"]);
}

#[test]
fn rule_5_a_moved_commit_index_writes_nothing_alone_but_a_vote_does() {
    let mut node = sole();
    settle(&mut node);
    node.core
        .propose(std::iter::once(batch(1, 1, "x")))
        .unwrap();
    settle(&mut node);
    let commit = node.core.commit_index();
    assert!(
        node.appends.is_empty(),
        "the commit index alone is not worth a write"
    );
    assert!(node.disk.hard_state.commit < commit);
    node.core
        .propose(std::iter::once(batch(1, 2, "y")))
        .unwrap();
    node.turn();
    let hard_state = node.appends[0].hard_state.unwrap();
    assert_eq!(hard_state.commit, commit, "it travels with the next append");

    let mut net = Net::new(&[1, 2, 3], 5);
    net.settle();
    net.node(1).core.campaign();
    for message in net.node(1).turn() {
        net.deliver(message);
    }
    net.settle();
    assert_eq!(net.leaders(), [1]);
    for id in [2, 3] {
        let HardState { term, vote, .. } = net.node(id).disk.hard_state;
        assert_eq!((term, vote), (2, 1), "the vote is on disk");
    }
}

#[test]
fn the_commit_index_on_disk_never_names_an_entry_that_is_not() {
    let mut net = Net::new(&[1, 2, 3], 3);
    let leader = net.elect();
    for sequence in 1..20 {
        net.propose(leader, sequence, "x");
        net.settle();
    }
    let last = |node: &Node| node.disk.entries.last().unwrap().index;
    for node in net.nodes.values() {
        assert!(node.disk.hard_state.commit <= last(node));
        assert!(node.disk.hard_state.commit > 1);
    }
    // While its disk is stalled, a follower receives entries and learns that they are committed.
    let follower = if leader == 1 { 2 } else { 1 };
    for sequence in 20..25 {
        net.propose(leader, sequence, "y");
        for message in net.node(leader).turn() {
            net.deliver(message);
        }
        net.node(leader).sync_one();
        let ids: Vec<u64> = net.nodes.keys().copied().collect();
        for id in ids {
            for message in net.node(id).turn() {
                net.deliver(message);
            }
            if id != follower {
                net.node(id).sync_one();
            }
        }
    }
    let node = net.node(follower);
    assert!(node.appends.len() > 1);
    let mut written = last(node);
    for append in &node.appends {
        written = append.entries.last().map_or(written, |entry| entry.index);
        assert!(
            append
                .hard_state
                .is_none_or(|state| state.commit <= written)
        );
    }
}

#[test]
fn rule_6_what_is_never_reported_durable_is_never_committed() {
    let mut node = sole();
    settle(&mut node);
    let commit = node.core.commit_index();
    for sequence in 1..=5 {
        node.core
            .propose(std::iter::once(batch(1, sequence, "x")))
            .unwrap();
        node.turn();
        node.core.tick();
    }
    assert_eq!(node.core.commit_index(), commit);
    assert!(node.texts().is_empty() && !node.core.is_durable());
}

#[test]
#[should_panic(expected = "was never asked for")]
fn rule_6_a_report_of_what_was_never_written_is_a_broken_invariant() {
    let mut node = sole();
    settle(&mut node);
    node.core.persisted(1000, &mut RaftOutput::default());
}

/// Returns a cluster, its leader, and a member that lacks entries which the others have dropped.
fn with_member_behind_log() -> (Net, u64, u64) {
    let mut net = Net::new(&[1, 2, 3], 11);
    let leader = net.elect();
    let behind = if leader == 1 { 2 } else { 1 };
    net.isolate(behind);
    for sequence in 1..=50 {
        net.propose(leader, sequence, "x");
        net.settle();
    }
    // The others drop the entries that this member lacks.
    for id in (1..=3).filter(|id| *id != behind) {
        let node = net.node(id);
        node.checkpoint();
        let (disk, applied) = (node.disk.clone(), node.applied.len() as u64);
        let keeps_none = RaftCoreConfig {
            tail_entries: 0,
            ..config(id)
        };
        let mut node = Node::new(keeps_none, disk, &[1, 2, 3], id);
        node.core.log_truncated(applied);
        net.nodes.insert(id, node);
    }
    net.cuts.clear();
    let leader = net.elect();
    // `Net` panics if a member sends a snapshot.
    net.tick(50);
    (net, leader, behind)
}

#[test]
fn a_member_that_needs_a_snapshot_is_not_informed_of_each_commit() {
    let (mut net, leader, behind) = with_member_behind_log();
    let other = 6 - leader - behind;
    let before = net.node(leader).core.commit_index();
    net.propose(leader, 51, "x");
    for id in [leader, other] {
        // Another turn returns the responses that have waited for the disk.
        let mut messages = net.node(id).turn();
        net.node(id).sync_one();
        messages.extend(net.node(id).turn());
        for message in messages {
            net.deliver(message);
        }
    }
    // The next append informs the third member.
    net.propose(leader, 52, "x");
    let core = &mut net.node(leader).core;
    core.collect_ready(&mut RaftOutput::default());
    assert!(core.commit_index() > before);
    assert_eq!(core.sent_commit(), core.commit_index());
}

#[test]
fn rule_8_no_snapshot_goes_through_the_core() {
    let (mut net, leader, behind) = with_member_behind_log();
    let needs_snapshot: Vec<u64> = net.node(leader).core.members_behind_log().collect();
    assert_eq!(needs_snapshot, [behind]);
    assert!(net.node(behind).texts().is_empty());

    let mut message = Message::default();
    message.set_msg_type(MessageType::MsgSnapshot);
    (message.from, message.to, message.term) = (leader, behind, 99);
    let refused = net.node(behind).core.step(RaftMessage { message });
    assert_eq!(refused, Err(PeerError::Snapshot));
}

#[test]
fn a_late_rejection_does_not_send_a_follower_back() {
    let mut net = Net::new(&[1, 2, 3], 17);
    let leader = net.elect();
    net.propose(leader, 1, "x");
    net.settle();
    let follower = if leader == 1 { 2 } else { 1 };
    let matched = net.node(leader).core.last_index();
    let reject = |net: &mut Net, index, reject_hint| {
        let node = net.node(leader);
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgAppendResponse);
        (message.from, message.to, message.term) = (follower, leader, node.core.term());
        (message.index, message.reject, message.reject_hint) = (index, true, reject_hint);
        node.core.step(RaftMessage { message }).unwrap();
        let positions = node.turn().into_iter().map(|sent| sent.message.index);
        positions.collect::<Vec<_>>()
    };
    net.propose(leader, 2, "lost");
    net.node(leader).turn();
    // The follower lacks an entry, so the leader continues after the follower's last one.
    assert_eq!(reject(&mut net, matched + 1, matched), [matched]);
    // An older response, from before the follower had that last entry, changes nothing.
    assert!(reject(&mut net, matched, 1).is_empty());
}

#[test]
fn rule_9_a_leader_that_was_cut_off_confirms_no_read() {
    let mut net = Net::new(&[1, 2, 3], 7);
    let old = net.elect();
    net.propose(old, 1, "before");
    net.settle();
    net.node(old).core.read_index(context(old, 1));
    net.settle();
    assert_eq!(net.node(old).reads.len(), 1);
    let confirmed = net.node(old).reads.pop().unwrap();
    assert_eq!(confirmed.context, context(old, 1));
    assert!(confirmed.index >= net.node(old).applied.last().unwrap().0);

    net.isolate(old);
    net.node(old).core.read_index(context(old, 2));
    let new = net.elect_other(old);
    net.propose(new, 2, "after");
    net.settle();
    assert!(net.node(old).reads.is_empty());
    net.cuts.clear();
    net.tick(30);
    assert!(
        net.node(old).reads.is_empty(),
        "nor later: the question died with its term"
    );
}

#[test]
fn rule_9_a_follower_reads_through_the_leader() {
    let mut net = Net::new(&[1, 2, 3], 8);
    let leader = net.elect();
    let follower = if leader == 1 { 2 } else { 1 };
    net.propose(leader, 1, "x");
    net.settle();
    net.node(follower).core.read_index(context(follower, 1));
    net.settle();
    let read = net.node(follower).reads.pop().unwrap();
    assert_eq!(read.context, context(follower, 1));
    assert!(read.index >= net.node(leader).applied.last().unwrap().0);
}

#[test]
fn rule_9_a_follower_does_not_forward_the_request_of_another() {
    let mut net = Net::new(&[1, 2, 3], 8);
    let leader = net.elect();
    let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    let mut message = Message::default();
    message.set_msg_type(MessageType::MsgReadIndex);
    (message.from, message.to) = (others[0], others[1]);
    let entry = Entry {
        data: context(others[0], 1).encode().to_vec().into(),
        ..Entry::default()
    };
    message.entries = vec![entry].into();
    let node = net.node(others[1]);
    node.core.step(RaftMessage { message }).unwrap();
    // The leader would close the connection if the request of a third member arrived on it.
    assert!(node.turn().is_empty());
}

#[test]
fn rule_10_a_follower_forwards_nothing() {
    let mut net = Net::new(&[1, 2, 3], 9);
    let leader = net.elect();
    let follower = if leader == 1 { 2 } else { 1 };
    let refused = net
        .node(follower)
        .core
        .propose(std::iter::once(batch(follower, 1, "x")));
    assert_eq!(refused, Err(ProposeError::NotLeader));
    assert!(net.node(follower).turn().is_empty());
    assert_eq!(
        net.node(leader).core.propose(std::iter::empty()),
        Ok(()),
        "nothing is nothing"
    );
}

#[test]
fn rule_11_a_change_that_the_crate_replaces_is_an_error() {
    let mut net = Net::new(&[1, 2, 3], 10);
    let leader = net.elect();
    let core = &mut net.node(leader).core;
    core.propose_change(b"first", &[(4, MemberChange::Learner)])
        .unwrap();
    let second = core.propose_change(b"second", &[(5, MemberChange::Learner)]);
    assert_eq!(second, Err(ProposeError::ChangeRefused));
    net.settle();
    for node in net.nodes.values() {
        let conf = Membership::decode(&node.conf_state).unwrap().roles;
        assert_eq!(conf.learners, [4], "the first alone, on every member");
        assert!(
            node.disk
                .entries
                .iter()
                .any(|entry| entry.context == b"first"[..])
        );
    }
    // The entry is applied once: after a restart from a checkpoint that contains it, it is not
    // applied again.
    let ids: Vec<u64> = net.nodes.keys().copied().collect();
    for id in ids {
        net.node(id).checkpoint();
        net.restart(id);
        assert_eq!(net.node(id).core.members(), [1, 2, 3, 4]);
    }
    net.elect();
    assert!(
        net.nodes
            .values()
            .all(|node| node.core.members() == [1, 2, 3, 4])
    );
}

#[test]
fn rule_12_members_are_replaced_jointly_and_a_removed_leader_steps_down() {
    let mut net = Net::new(&[1, 2, 3], 12);
    let leader = net.elect();
    let core = &mut net.node(leader).core;
    let swap = [(leader, MemberChange::Remove), (4, MemberChange::Voter)];
    core.propose_change(b"swap", &swap).unwrap();
    net.settle();
    // The joint phase needs a majority of the old and of the new voters. Member 4 is not running,
    // and not needed for either.
    net.tick(3);
    let node = net.node(leader);
    let conf = Membership::decode(&node.conf_state).unwrap().roles;
    assert!(
        conf.voters_outgoing.is_empty(),
        "the transition has ended by itself: {conf:?}"
    );
    assert!(!conf.voters.contains(&leader) && conf.voters.contains(&4));
    assert!(!node.core.is_leader(), "a removed member does not lead");
    let next = net.elect();
    assert_ne!(next, leader);
    net.propose(next, 1, "goes on");
    net.settle();
    assert_eq!(net.node(next).texts(), ["goes on"]);
}

#[test]
fn rule_12_leadership_moves_on_request() {
    let mut net = Net::new(&[1, 2, 3], 13);
    let leader = net.elect();
    let other = if leader == 1 { 2 } else { 1 };
    net.node(leader).core.transfer_leader(other);
    let refused = net
        .node(leader)
        .core
        .propose(std::iter::once(batch(leader, 1, "x")));
    assert_eq!(refused, Err(ProposeError::NotLeader), "while it moves");
    net.settle();
    assert_eq!(net.leaders(), [other]);
}

#[test]
fn rule_12_a_leader_finds_a_successor_at_any_time() {
    for ticks in 0..20 {
        let mut net = Net::new(&[1, 2, 3], 13);
        let old = net.elect();
        net.tick(ticks);
        // The others have not responded to this heartbeat yet.
        net.node(old).core.tick();
        assert!(net.node(old).core.hand_over(), "after {ticks} ticks");
        net.settle();
        net.node(old).core.hand_over();
        net.settle();
        assert_ne!(net.leaders(), [old], "after {ticks} ticks");
    }
    let mut net = Net::new(&[1, 2, 3], 13);
    let alone = net.elect();
    net.isolate(alone);
    let has_ended = (0..30).any(|_| {
        net.tick(1);
        !net.node(alone).core.hand_over()
    });
    assert!(has_ended, "it does not wait for ever");
}

#[test]
fn rule_13_everything_is_bounded() {
    let raft = config(1).raft(0);
    assert!(raft.pre_vote && raft.check_quorum);
    assert!(raft.max_size_per_msg > 0 && raft.max_size_per_msg < 1 << 30);
    assert!(raft.max_uncommitted_size < 1 << 30);
    assert!(raft.max_committed_size_per_ready < 1 << 30);
    assert!(raft.validate().is_ok());

    let mut net = Net::new(&[1, 2, 3], 14);
    let leader = net.elect();
    net.isolate(leader);
    let big = batch(leader, 1, &"x".repeat(1 << 20));
    let mut taken = 0;
    let core = &mut net.node(leader).core;
    while core.propose(std::iter::once(big.clone())).is_ok() {
        taken += 1;
        assert!(taken < 1000, "the bound never bites");
    }
    assert_eq!(
        core.propose(std::iter::once(big)),
        Err(ProposeError::TooManyUncommitted)
    );
    assert!((60..=64).contains(&taken), "{taken}");
}

#[test]
fn rule_13_a_leader_without_a_quorum_steps_down_and_a_returning_member_disturbs_nobody() {
    let mut net = Net::new(&[1, 2, 3], 15);
    let old = net.elect();
    net.isolate(old);
    net.tick(25);
    assert!(!net.node(old).core.is_leader(), "check-quorum");
    let new = net.elect();
    let term = net.node(new).core.term();
    net.cuts.clear();
    net.tick(30);
    assert_eq!(net.leaders(), [new], "pre-vote");
    assert_eq!(net.node(new).core.term(), term);
}

#[test]
fn rule_14_a_crafted_message_is_an_error_not_a_panic() {
    let mut net = Net::new(&[1, 2, 3], 16);
    let leader = net.elect();
    let victim = if leader == 1 { 2 } else { 1 };
    let crafted = |kind, change: fn(&mut Message)| {
        let mut message = Message::default();
        message.set_msg_type(kind);
        (message.from, message.to, message.term) = (leader, victim, 2);
        change(&mut message);
        RaftMessage { message }
    };
    for message in [
        crafted(MessageType::MsgHeartbeat, |m| m.commit = 1 << 40),
        crafted(MessageType::MsgPropose, |m| m.term = 0),
        crafted(MessageType::MsgAppend, |m| m.from = 0),
        crafted(MessageType::MsgAppend, |m| m.index = u64::MAX),
        crafted(MessageType::MsgReadIndex, |m| m.term = 0),
        crafted(MessageType::MsgHup, |_| {}),
        crafted(MessageType::MsgSnapshot, |_| {}),
    ] {
        assert!(net.node(victim).core.step(message).is_err());
    }
    net.propose(leader, 1, "unharmed");
    net.settle();
    assert_eq!(net.node(victim).texts(), ["unharmed"]);
}

#[test]
fn rule_15_one_seed_gives_one_history() {
    let history = |seed| {
        let mut net = Net::new(&[1, 2, 3], seed);
        let mut history = Vec::new();
        for round in 0..6 {
            let leader = net.elect();
            net.propose(leader, round, "x");
            net.settle();
            net.isolate(leader);
            let next = net.elect_other(leader);
            net.cuts.clear();
            net.tick(7);
            let terms: Vec<_> = net.nodes.values().map(|n| n.core.term()).collect();
            history.push((leader, next, terms));
        }
        history
    };
    assert_eq!(history(1), history(1));
    assert_eq!(history(1), history(1));
    assert!((2..10).any(|seed| history(seed) != history(1)));
}

#[test]
fn a_member_that_joins_later_cannot_begin_from_the_log() {
    let mut net = Net::new(&[1], 17);
    net.settle();
    let first = &net.node(1).disk.entries[0];
    assert_eq!((first.index, first.term, first.data.len()), (1, 1, 0));
    for when in ["at first", "after a restart"] {
        let base = net.node(1).core.tail().base();
        assert!(base >= 1, "{when} it could be sent to others");
        net.restart(1);
        net.settle();
    }
}

#[test]
fn a_leader_whose_process_has_ended_is_replaced_at_once() {
    for seed in 0..20 {
        let mut net = Net::new(&[1, 2, 3, 4, 5], seed);
        let old = net.elect();
        let others = || (1..=5).filter(|id| *id != old);
        let term = net.node(old).core.term();
        // A single report may be wrong: the others keep the leader.
        let misled = others().next_back().unwrap();
        net.node(misled).core.member_ended(old);
        net.tick(2);
        assert_eq!(net.leaders(), [old]);
        assert_eq!(net.node(old).core.term(), term);

        net.isolate(old);
        others().for_each(|id| net.node(id).core.member_ended(old));
        net.tick(1);
        let successor = others().next().unwrap();
        assert!(net.node(successor).core.is_leader(), "{seed}");
        assert_eq!(net.node(successor).core.term(), term + 1);
    }
}
