//! A member whose disk or applier is behind accepts only a limited number of entries.

use super::net::{Disk, Net, Node, config};
use crate::consensus::{RaftCoreConfig, RaftMessage};
use quoin_state::limits;
use raft::eraftpb::{Entry, Message, MessageType};

#[test]
fn a_member_that_applies_nothing_accepts_a_limited_number_of_entries() {
    let mut net = Net::new(&[1, 2, 3], 18);
    net.settle();
    net.node(1).core.campaign();
    net.settle();
    let disk = net.node(3).disk.clone();
    let small = RaftCoreConfig {
        max_message_bytes: 1_000,
        tail_bytes: 2_000,
        max_uncommitted_bytes: 8_000,
        ..config(3)
    };
    let slow = Node::new(small, disk, &net.initial_members, 3);
    net.nodes.insert(3, slow);
    net.tick(2);
    net.node(3).applies = false;
    for round in 0..20 {
        net.propose(1, round, &"x".repeat(1_000));
        net.tick(1);
    }
    assert_eq!(net.node(1).texts().len(), 20, "the others go on");
    let bytes = net.node(3).core.tail().bytes();
    assert!((4_000..8_000).contains(&bytes), "{bytes} bytes");
    net.node(3).applies = true;
    net.tick(20);
    assert_eq!(net.node(3).texts().len(), 20);
}

#[test]
fn a_member_that_has_refused_large_entries_gets_them_again_within_a_few_heartbeats() {
    for refusing_ticks in 3..14 {
        let mut net = Net::new(&[1, 2, 3], 18);
        net.settle();
        net.node(1).core.campaign();
        net.settle();
        let small = RaftCoreConfig {
            max_message_bytes: 1_000,
            tail_bytes: 2_000,
            max_uncommitted_bytes: 8_000,
            ..config(3)
        };
        let slow = Node::new(small, net.node(3).disk.clone(), &net.initial_members, 3);
        net.nodes.insert(3, slow);
        net.tick(2);
        net.node(3).applies = false;
        for round in 0..4 {
            net.propose(1, round, &"x".repeat(100_000));
            net.settle();
        }
        net.tick(refusing_ticks);
        net.node(3).applies = true;
        net.tick(4);
        assert_eq!(net.node(3).texts().len(), 4, "{refusing_ticks}");
    }
}

#[test]
fn a_leader_sends_a_limited_number_of_bytes_without_an_acknowledgment() {
    let mut net = Net::new(&[1, 2, 3], 18);
    net.settle();
    net.node(1).core.campaign();
    net.settle();
    net.node(3).disk_works = false;
    for round in 0..24 {
        net.propose(1, round, &"x".repeat(limits::APPEND_BYTES_IN_FLIGHT / 16));
        net.settle();
    }
    assert_eq!(net.node(1).texts().len(), 24, "the others go on");
    let bytes = net.node(3).core.tail().bytes();
    assert!(bytes <= limits::APPEND_BYTES_IN_FLIGHT, "{bytes} bytes");
    net.node(3).disk_works = true;
    net.tick(2);
    assert_eq!(net.node(3).texts().len(), 24);
}

/// Returns a message of the second term, from its leader 1 to the member 2.
fn from_leader(kind: MessageType) -> RaftMessage {
    let mut message = Message::default();
    message.set_msg_type(kind);
    (message.from, message.to, message.term) = (1, 2, 2);
    RaftMessage { message }
}

/// Returns a message with the entry after `index`.
fn append(index: u64) -> RaftMessage {
    let mut append = from_leader(MessageType::MsgAppend);
    let message = &mut append.message;
    (message.index, message.log_term) = (index, 2.min(index));
    let entry = Entry {
        index: index + 1,
        term: 2,
        ..Entry::default()
    };
    message.entries = vec![entry].into();
    append
}

#[test]
fn a_member_whose_disk_hangs_keeps_a_limited_number_of_heartbeat_responses() {
    let mut node = Node::new(config(2), Disk::bootstrapped(), &[1, 2, 3], 1);
    node.core.step(append(1)).unwrap();
    node.turn();
    let heartbeat = || from_leader(MessageType::MsgHeartbeat);
    for _ in 0..3 * limits::LOG_QUEUE_REQUESTS {
        node.core.step(heartbeat()).unwrap();
        assert!(node.turn().is_empty(), "responses wait for the disk");
    }
    assert_eq!(node.core.leader(), 1);
    assert!(node.sync_one());
    let responses = node.turn().len();
    assert!(
        (500..=limits::LOG_QUEUE_REQUESTS).contains(&responses),
        "{responses}"
    );
    node.core.step(heartbeat()).unwrap();
    assert_eq!(node.turn().len(), 1, "the disk works again");
}

#[test]
fn a_member_whose_disk_hangs_accepts_a_limited_number_of_appends() {
    let mut node = Node::new(config(2), Disk::bootstrapped(), &[1, 2, 3], 1);
    for index in 1..2 * limits::LOG_QUEUE_REQUESTS as u64 {
        node.core.step(append(index)).unwrap();
        node.turn();
    }
    let appends = node.appends.len();
    assert!(
        (500..=limits::LOG_QUEUE_REQUESTS).contains(&appends),
        "{appends}"
    );
}
