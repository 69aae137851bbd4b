//! Which members a leader asks to confirm a read.

use super::net::Net;
use super::rules::context;
use crate::consensus::read_quorum::PATIENCE_NS;

/// Begins a read on a member, and delivers all messages. Returns the members that the leader has asked.
fn read(net: &mut Net, leader: u64, reader: u64, number: u64) -> Vec<u64> {
    net.node(reader).core.read_index(context(reader, number));
    if reader != leader {
        for request in net.node(reader).turn() {
            net.deliver(request);
        }
    }
    let heartbeats = net.node(leader).turn();
    let asked = heartbeats.iter().map(|message| message.to()).collect();
    net.wire.extend(heartbeats);
    net.settle();
    asked
}

#[test]
fn only_the_first_read_after_a_tick_asks_all_members() {
    for size in 2..=5 {
        let mut net = Net::new(&Vec::from_iter(1..=size), 7);
        let leader = net.elect();
        for reader in 1..=size {
            net.tick(1);
            let asked = [1, 2, 3].map(|number| read(&mut net, leader, reader, number).len() as u64);
            assert_eq!(asked, [size - 1, size / 2, size / 2]);
            assert_eq!(net.node(reader).reads.len(), 3);
        }
    }
}

#[test]
fn a_silent_member_delays_one_read_for_a_moment() {
    let mut net = Net::new(&[1, 2, 3], 7);
    let leader = net.elect();
    read(&mut net, leader, leader, 1);
    let quickest = read(&mut net, leader, leader, 2)[0];
    net.isolate(quickest);
    read(&mut net, leader, leader, 3);
    for now_ns in [0, PATIENCE_NS - 1] {
        net.node(leader).core.repeat_late_reads(now_ns);
        net.settle();
        assert_eq!(net.node(leader).core.reads_due_ns(), Some(PATIENCE_NS));
        assert_eq!(net.node(leader).reads.len(), 2);
    }
    net.node(leader).core.repeat_late_reads(PATIENCE_NS);
    net.settle();
    assert_eq!(net.node(leader).core.reads_due_ns(), None);
    assert_eq!(net.node(leader).reads.len(), 3);

    assert_eq!(read(&mut net, leader, leader, 4).len(), 2);
    net.tick(1);
    read(&mut net, leader, leader, 5);
    assert!(!read(&mut net, leader, leader, 6).contains(&quickest));
    assert_eq!(net.node(leader).reads.len(), 6);
}

#[test]
fn a_slow_member_is_late_although_it_confirms_earlier_reads() {
    let mut net = Net::new(&[1, 2, 3], 7);
    let leader = net.elect();
    read(&mut net, leader, leader, 1);
    net.node(leader).core.read_index(context(leader, 2));
    net.node(leader).core.read_index(context(leader, 3));
    net.node(leader).core.repeat_late_reads(0);
    let first_heartbeat = net.node(leader).turn().remove(0);
    net.deliver(first_heartbeat);
    net.settle();
    assert_eq!(net.node(leader).reads.len(), 2);
    net.node(leader).core.repeat_late_reads(PATIENCE_NS);
    net.settle();
    assert_eq!(net.node(leader).reads.len(), 3);
}

#[test]
fn a_read_brings_its_member_the_entries_that_were_lost() {
    let mut net = Net::new(&[1, 2, 3], 7);
    let leader = net.elect();
    let reader = leader % 3 + 1;
    net.isolate(reader);
    net.propose(leader, 1, "lost");
    net.settle();
    read(&mut net, leader, leader, 1);
    net.cuts.clear();
    read(&mut net, leader, reader, 1);
    assert_eq!(net.node(reader).texts(), ["lost"]);
}
