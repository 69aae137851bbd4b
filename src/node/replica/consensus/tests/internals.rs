//! The assumptions of the `internals` module, on the bare `raft` crate. The node is member 1 of three.

use crate::consensus::EntryId;
use crate::consensus::internals::Internals;
use raft::eraftpb::MessageType::{self, *};
use raft::eraftpb::{Entry, Message};
use raft::storage::MemStorage;
use raft::{RawNode, StateRole};

type Node = RawNode<MemStorage>;

fn follower() -> Node {
    let storage = MemStorage::new_with_conf_state((vec![1, 2, 3], vec![]));
    let config = super::net::config(1).raft(0);
    RawNode::new(
        &config,
        storage,
        &slog::Logger::root(slog::Discard, slog::o!()),
    )
    .unwrap()
}

fn message(msg_type: MessageType) -> Message {
    Message {
        msg_type,
        from: 2,
        to: 1,
        term: 1,
        ..Message::default()
    }
}

/// Returns an append of this term, whose entries follow the entry `after` of term 1.
fn append(term: u64, after: u64, count: u64) -> Message {
    let entries = (after + 1..=after + count).map(|index| Entry {
        index,
        term,
        ..Entry::default()
    });
    Message {
        term,
        index: after,
        log_term: after.min(1),
        entries: entries.collect(),
        ..message(MsgAppend)
    }
}

fn persist(node: &mut Node) {
    let ready = node.ready();
    node.store().wl().append(ready.entries()).unwrap();
    node.advance(ready);
}

fn follower_with_three_entries() -> Node {
    let mut node = follower();
    node.step(append(1, 0, 3)).unwrap();
    persist(&mut node);
    node
}

fn new_leader() -> Node {
    let mut node = follower();
    node.campaign().unwrap();
    node.step(message(MsgRequestPreVoteResponse)).unwrap();
    persist(&mut node);
    node.step(message(MsgRequestVoteResponse)).unwrap();
    node
}

#[test]
fn a_read_adds_heartbeats_at_the_end_and_needs_only_those_of_a_quorum() {
    let mut node = new_leader();
    persist(&mut node);
    node.step(Message {
        index: 1,
        ..message(MsgAppendResponse)
    })
    .unwrap();
    persist(&mut node);
    node.ping();
    let mark = node.mark_outbox();
    node.read_index(b"read".to_vec());
    assert_eq!(
        node.withdraw(mark, |sent| sent.to == 3 && sent.context == "read"),
        1
    );
    assert_eq!(node.take_outbox().len(), 3);
    assert_eq!(node.newest_pending_read().unwrap(), b"read");
    assert!(node.read_confirmations(b"read").unwrap().eq([1]));

    node.step(Message {
        context: "read".into(),
        ..message(MsgHeartbeatResponse)
    })
    .unwrap();
    assert!(node.read_confirmations(b"read").is_none());
    assert_eq!(node.ready().read_states().len(), 1);
}

#[test]
fn an_empty_append_gets_one_response_and_ignores_the_fields_of_the_lineage() {
    let mut node = follower_with_three_entries();
    let mark = node.mark_outbox();
    node.step(Message {
        commit: 3,
        request_snapshot: 7,
        context: "summary".into(),
        ..append(1, 3, 0)
    })
    .unwrap();
    assert_eq!(
        node.withdraw(mark, |sent| sent.msg_type == MsgAppendResponse
            && !sent.reject
            && sent.request_snapshot == 0),
        1
    );
    assert_eq!(node.ready().committed_entries().len(), 3);
}

#[test]
fn an_enqueued_message_of_a_follower_waits_for_its_log() {
    let mut node = follower_with_three_entries();
    assert!(!node.has_ready());
    node.enqueue(message(MsgAppendResponse));
    assert!(node.has_ready());
    let ready = node.ready();
    assert_eq!(ready.persisted_messages(), [message(MsgAppendResponse)]);
    assert!(ready.messages().is_empty());
}

#[test]
fn new_entries_begin_where_the_log_is_replaced() {
    let mut node = follower_with_three_entries();
    assert_eq!(node.new_entries(), None);
    let replacement = append(2, 1, 1);
    node.step(replacement.clone()).unwrap();
    assert_eq!(
        node.new_entries(),
        Some((EntryId { index: 1, term: 1 }, replacement.get_entries()))
    );
}

#[test]
fn every_copy_of_the_first_entry_of_a_term_is_filled() {
    let mut node = new_leader();
    node.fill_first_entry(|before| format!("after {}", before.index).into());
    let unstable = &node.raft.raft_log.unstable;
    assert_eq!(
        unstable.entries_size,
        raft::util::entry_approximate_size(&unstable.entries[0])
    );
    let ready = node.ready();
    let sent = ready.messages().iter().flat_map(|sent| sent.entries.iter());
    let copies = Vec::from_iter(sent.chain(ready.entries()).map(|entry| entry.data.clone()));
    assert_eq!(copies, ["after 0"; 3]);
}

#[test]
fn entries_that_are_committed_without_a_leader_are_delivered() {
    let mut node = follower_with_three_entries();
    node.commit_to(2);
    assert_eq!(node.ready().committed_entries().len(), 2);
}

#[test]
fn a_shortened_timeout_ends_at_its_tick() {
    let mut node = follower();
    node.campaign_after(2);
    for role in [StateRole::Follower, StateRole::PreCandidate] {
        node.tick();
        assert_eq!(node.raft.state, role);
    }
}
