//! Starts whose committed entries are only on disk.

use super::net::{Net, Node, config, start};
use crate::consensus::{MemberChange, RaftCore, ReplayFailed};

/// Returns a sole voter that has committed twenty writes.
fn written() -> Net {
    let mut net = Net::new(&[1], 1);
    net.elect();
    for number in 1..=20 {
        net.propose(1, number, &number.to_string());
        net.settle();
    }
    net
}

/// Restarts member 1 without any committed entry in memory.
fn restart(net: &mut Net) -> &mut Node {
    net.restart(1);
    let members = net.initial_members.clone();
    let node = net.node(1);
    let mut start = start(&node.disk, &members);
    start
        .log
        .entries
        .drain(..node.disk.hard_state.commit as usize);
    node.handled = Default::default();
    node.core = RaftCore::new(config(1), start, 1, &mut node.handled).unwrap();
    node
}

/// Serves each read that is due with up to three entries; returns the number of reads.
fn serve_log_reads(node: &mut Node) -> usize {
    let mut reads = 0;
    while let Some(first) = node.core.take_log_read() {
        assert_eq!(node.core.take_log_read(), None, "one read runs at a time");
        let entries = node.disk.entries[first as usize - 1..].iter().take(3);
        let entries = Some(entries.cloned().collect());
        node.core.entries_read(entries, &mut node.handled).unwrap();
        reads += 1;
    }
    reads
}

#[test]
fn entries_are_read_as_they_are_applied_and_new_ones_wait_for_them() {
    let mut net = written();
    restart(&mut net);
    net.propose(1, 21, "21");
    net.settle();
    let node = net.node(1);
    assert_eq!(node.core.commit_index(), node.core.last_index());
    assert!(node.texts().is_empty());
    while node.core.is_replaying() {
        assert!((1..=2).contains(&serve_log_reads(node)));
        node.turn();
    }
    assert_eq!(
        node.texts(),
        Vec::from_iter((1..=21).map(|it| it.to_string()))
    );
}

#[test]
fn a_member_does_not_lead_alone_while_its_second_voter_is_only_on_disk() {
    let mut net = written();
    let change = [(2, MemberChange::Voter)];
    net.node(1).core.propose_change(b"add", &change).unwrap();
    net.settle();
    restart(&mut net);
    for _ in 0..10 {
        net.tick(30);
        assert!(net.leaders().is_empty());
        serve_log_reads(net.node(1));
    }
    assert_eq!(net.node(1).core.members(), [1, 2]);
}

#[test]
fn an_entry_that_cannot_be_read_again_is_never_skipped() {
    for read in [None, Some(Vec::new())] {
        let mut net = written();
        let node = restart(&mut net);
        let index = node.core.take_log_read().unwrap();
        let result = node.core.entries_read(read, &mut node.handled);
        assert_eq!(result, Err(ReplayFailed { index }));
    }
}

#[test]
fn a_member_that_may_not_campaign_yet_votes_when_its_leader_is_gone() {
    let mut net = Net::new(&[1, 2, 3], 1);
    net.node(2).core.campaign();
    net.settle();
    let change = [(4, MemberChange::Learner)];
    net.node(2).core.propose_change(b"add", &change).unwrap();
    net.tick(3);
    restart(&mut net);
    net.tick(30);
    assert_eq!(net.node(1).core.leader(), 2);
    net.isolate(2);
    assert_eq!(net.elect_other(2), 3);
    assert!(net.node(1).core.is_replaying());
}
