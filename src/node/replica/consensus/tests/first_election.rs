//! The election that follows a start.

use super::net::{Disk, Net, Node, config};
use crate::consensus::RaftCoreConfig;

const IDS: [u64; 3] = [1, 2, 3];

/// Returns members whose election timeout is 50 ticks.
fn started(advances_first_election: bool) -> Net {
    let mut net = Net::new(&IDS, 1);
    for id in IDS {
        *net.node(id) = member(id, Disk::bootstrapped(), advances_first_election);
    }
    net
}

fn member(id: u64, disk: Disk, advances_first_election: bool) -> Node {
    let config = RaftCoreConfig {
        election_ticks: 50,
        advances_first_election,
        ..config(id)
    };
    Node::new(config, disk, &IDS, id)
}

fn connect(net: &mut Net) {
    for id in IDS {
        net.node(id).core.member_connected(id % 3 + 1);
    }
}

#[test]
fn it_comes_early_once_a_quorum_has_connected_unless_that_is_turned_off() {
    for (is_on, is_first_full, leaders) in [
        (true, false, &[1][..]),
        (true, true, &[2]),
        (false, false, &[]),
    ] {
        let mut net = started(is_on);
        net.node(1).core.set_disk_full(is_first_full);
        net.tick(20);
        assert!(net.leaders().is_empty());
        connect(&mut net);
        net.tick(20);
        assert_eq!(net.leaders(), leaders);
    }
}

#[test]
fn it_comes_early_only_once() {
    let mut net = started(true);
    IDS.into_iter().for_each(|id| net.isolate(id));
    for _ in 0..2 {
        connect(&mut net);
        net.tick(20);
        net.cuts.clear();
    }
    assert!(net.leaders().is_empty());
}

#[test]
fn a_member_that_restarts_alone_disturbs_no_leader() {
    let mut net = started(true);
    connect(&mut net);
    net.tick(5);
    let term = net.node(1).core.term();
    net.cut(1, 2);
    *net.node(2) = member(2, net.node(2).disk.clone(), true);
    connect(&mut net);
    let has_campaigned = (0..20).any(|_| {
        net.node(2).core.tick();
        let sent = net.node(2).turn();
        let has_sent = !sent.is_empty();
        net.wire.extend(sent);
        has_sent
    });
    assert!(has_campaigned);
    net.tick(8);
    assert_eq!(net.leaders(), [1]);
    assert_eq!(IDS.map(|id| net.node(id).core.term()), [term; 3]);
}
