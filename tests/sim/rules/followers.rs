//! Tests single rules of a follower. Each test writes the messages of the other members itself.

use super::{proposal, push, puts, replies, settings, settle, start};
use crate::node::{CLUSTER, Node, Settings, incarnation};
use quoin_etcd::ids::ClusterId;
use quoin_node_base::messages::{FrontId, FrontMessage, LeaseRequests, Renewal};
use quoin_node_base::waiters::WaiterId;
use quoin_protocol::api::{DeleteRangeRequest, Error, PutRequest, Request};
use quoin_replica::consensus::RaftMessage;
use quoin_replica::messages::{ReplicaInput, ReplicaOutput};
use quoin_replica::peer::message::{PeerBody, PeerMessage, RefusedWrites};
use quoin_state::apply::OutcomeKind;
use quoin_state::command::BatchBuilder;
use quoin_storage::disk::sim::SimDisk;

/// The numbers of Raft messages in docs/reference/peer-protocol.md.
const APPEND: u8 = 1;
const VOTE_RESPONSE: u8 = 4;
const HEARTBEAT: u8 = 7;
const TIME_OUT_NOW: u8 = 9;
const READ_INDEX: u8 = 10;

/// Returns a Raft message to the first member that contains only its term.
fn raft_message(kind: u8, from: u64, term: u64) -> ReplicaInput {
    let mut bytes = vec![kind, 0];
    bytes.extend_from_slice(&term.to_le_bytes());
    // Six more numbers, and the lengths of the context and of the list of entries.
    bytes.extend_from_slice(&[0; 6 * 8 + 2 * 4]);
    received(from, bytes)
}

/// Returns the message with which a leader commits an empty entry of its term. `index` and
/// `log_term` are those of the previous entry.
fn commit_entry(from: u64, term: u64, index: u64, log_term: u64) -> ReplicaInput {
    let mut bytes = vec![APPEND, 0];
    for number in [term, log_term, index, index + 1, 0, 0, 0] {
        bytes.extend_from_slice(&number.to_le_bytes());
    }
    // There is no context, and one entry.
    bytes.extend_from_slice(&[0, 0, 0, 0, 1, 0, 0, 0]);
    bytes.extend_from_slice(&term.to_le_bytes());
    bytes.extend_from_slice(&(index + 1).to_le_bytes());
    // Its type, and the lengths of its context and data.
    bytes.extend_from_slice(&[0; 1 + 2 * 4]);
    received(from, bytes)
}

/// Returns a Raft message that another member has sent to the first one.
fn received(from: u64, bytes: Vec<u8>) -> ReplicaInput {
    let message = RaftMessage::decode(from, 1, bytes.into());
    peer_message(from, PeerBody::Raft(message.expect("a complete message")))
}

/// Returns a message that another member has sent to the first one.
fn peer_message(from: u64, body: PeerBody) -> ReplicaInput {
    ReplicaInput::Peer(Box::new(PeerMessage {
        cluster: CLUSTER,
        from,
        to: 1,
        body,
    }))
}

/// Starts the first of three members.
fn start_member() -> Node {
    let settings = Settings {
        voters: vec![1, 2, 3],
        ..settings(1)
    };
    start(&SimDisk::new(1), &settings)
}

/// Returns whether a member has forwarded writes to the leader, and refused none.
fn has_forwarded(out: Vec<ReplicaOutput>) -> bool {
    let is_forwarded = |out: &ReplicaOutput| match out {
        ReplicaOutput::Peer(message) => matches!(message.body, PeerBody::Writes(_)),
        _ => false,
    };
    out.iter().any(is_forwarded) && replies(out).is_empty()
}

#[test]
fn a_follower_with_a_full_log_forwards_writes() {
    let mut node = start_member();
    node.send(raft_message(HEARTBEAT, 2, 2));
    node.send(ReplicaInput::LogFull(true));
    node.send(puts(1, 1, 1..4));
    assert!(has_forwarded(settle(&mut node, 0)));
}

#[test]
fn messages_of_another_cluster_or_for_another_member_are_ignored() {
    for (cluster, to) in [(ClusterId(78), 1), (CLUSTER, 2)] {
        let mut node = start_member();
        let ReplicaInput::Peer(mut message) = raft_message(HEARTBEAT, 2, 2) else {
            panic!("a message of another member");
        };
        (message.cluster, message.to) = (cluster, to);
        node.send(ReplicaInput::Peer(message));
        node.send(puts(1, 1, 1..4));
        assert!(!has_forwarded(settle(&mut node, 0)), "there is no leader");
    }
}

#[test]
fn a_follower_without_space_for_its_data_forwards_writes() {
    let disk = SimDisk::new(1);
    let mut settings = Settings {
        voters: vec![1, 2, 3],
        ..settings(1)
    };
    drop(start(&disk, &settings));
    disk.set_capacity(disk.used_bytes());
    // The disk has no space for this reserve.
    settings.tree.reserve_file_bytes = 64 << 20;
    settings.incarnation = incarnation(2);
    let mut node = start(&disk, &settings);
    node.send(raft_message(HEARTBEAT, 2, 2));
    node.send(puts(2, 1, 1..4));
    assert!(has_forwarded(settle(&mut node, 0)));
}

/// Lets a follower forward a batch, which the leader refuses for lack of space. Returns the waiters
/// and their errors.
fn forward_without_space(node: &mut Node, batch: ReplicaInput) -> Vec<(u64, Error)> {
    node.send(batch);
    let forwarded = settle(node, 0).into_iter().find_map(|output| match output {
        ReplicaOutput::Peer(message) => match &message.body {
            PeerBody::Writes(writes) => Some((message.to, writes.id)),
            _ => None,
        },
        _ => None,
    });
    let (leader, id) = forwarded.expect("there is a leader");
    let error = Error::NoSpace;
    let refused = PeerBody::WritesRefused(RefusedWrites { id, error });
    node.send(peer_message(leader, refused));
    let replies = replies(settle(node, 0)).into_iter();
    let errors = replies.map(|reply| match reply.outcome.kind {
        OutcomeKind::Failed(error) => (reply.waiter.0, error),
        other => panic!("{other:?}"),
    });
    errors.collect()
}

#[test]
fn a_put_can_be_repeated_if_the_leader_lacks_space_for_a_delete_in_its_batch() {
    let mut node = start_member();
    node.send(raft_message(HEARTBEAT, 2, 2));
    let mut builder = BatchBuilder::new(incarnation(1), 0, usize::MAX, u32::MAX);
    let put = Request::Put(PutRequest::new(b"a", b""));
    let delete = Request::DeleteRange(DeleteRangeRequest::new(b"a", b"b"));
    push(&mut builder, 1, &put);
    push(&mut builder, 2, &delete);
    let errors = forward_without_space(&mut node, proposal(builder));
    assert_eq!(errors, [(1, Error::LeaderChanged), (2, Error::NoSpace)]);
    // Without such a delete, the leader has no space for the put.
    let errors = forward_without_space(&mut node, puts(1, 2, 3..4));
    assert_eq!(errors, [(3, Error::NoSpace)]);
}

#[test]
fn a_member_that_has_led_for_a_moment_requests_no_barriers_for_leases() {
    let mut node = start_member();
    node.send(commit_entry(2, 2, 1, 1));
    // A member requests one read barrier after its start. This happens here, so that the test
    // counts only barriers for leases.
    settle(&mut node, 0);
    node.send(raft_message(TIME_OUT_NOW, 2, 2));
    settle(&mut node, 0);
    // Before its next turn, the member wins the election, accepts a renewal, and follows the next
    // leader.
    node.step(raft_message(VOTE_RESPONSE, 2, 3));
    assert_eq!(node.replica().led_term(), Some(3));
    let renewal = LeaseRequests {
        keep_alives: vec![Renewal {
            waiter: WaiterId(1),
            id: 7,
        }],
        ..LeaseRequests::new(FrontId(0))
    };
    node.step(FrontMessage::Leases(renewal));
    node.step(commit_entry(3, 4, 2, 2));
    let out = settle(&mut node, 0);
    let meta = node.replica().state_machine().meta();
    assert_eq!(meta.applied_term, 4, "it may send read requests now");
    let (mut renewals, mut reads) = (0, 0);
    for output in out {
        let ReplicaOutput::Peer(message) = output else {
            continue;
        };
        match &message.body {
            PeerBody::LeaseRequests(..) => renewals += 1,
            PeerBody::Raft(message) => {
                let mut bytes = Vec::new();
                let is_read = message.encode(&mut bytes) && bytes[0] == READ_INDEX;
                reads += usize::from(is_read);
            }
            _ => {}
        }
    }
    assert_eq!((renewals, reads), (1, 0));
}
