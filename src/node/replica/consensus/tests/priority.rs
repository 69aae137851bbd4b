//! The bytes with which heartbeats and their responses carry priorities.

use super::net::{Disk, Net, Node, config};
use crate::consensus::{RaftCoreConfig, RaftMessage};

/// Delivers the only message of a member; returns its type, and the bytes of its *reject hint*.
fn pass_on(net: &mut Net, from: u64) -> (u8, Vec<u8>) {
    let [message]: [RaftMessage; 1] = net.node(from).turn().try_into().unwrap();
    let mut bytes = Vec::new();
    message.encode(&mut bytes);
    net.deliver(message);
    (bytes[0], bytes[42..50].to_vec())
}

#[test]
fn priorities_have_these_bytes() {
    let mut net = Net::new(&[1, 2], 1);
    for (id, priority) in [(1, -3), (2, -2)] {
        let config = RaftCoreConfig {
            priority,
            ..config(id)
        };
        *net.node(id) = Node::new(config, Disk::bootstrapped(), &[1, 2], id);
    }
    net.node(1).core.campaign();
    net.settle();
    net.tick(2);
    for (is_healthy, unfit) in [(true, 0), (false, 1)] {
        net.node(2).core.review_priorities(is_healthy, false);
        net.node(1).core.tick();
        assert_eq!(pass_on(&mut net, 1), (7, vec![1, 0, 0, 0, 0, 0, 0, 0]));
        assert_eq!(
            pass_on(&mut net, 2),
            (8, vec![0xfe, 0xff, 0xff, 0xff, unfit, 0, 0, 0])
        );
    }
}

#[test]
fn a_leader_that_stops_hands_over_to_the_healthy_voter_with_the_highest_priority() {
    for (priorities, unfit, expected) in [
        ([10, -1, 5, 2], 0, 3),
        ([0, -3, -2, -1], 0, 4),
        ([10, -1, 5, 2], 3, 4),
    ] {
        let ids = [1, 2, 3, 4];
        let mut net = Net::new(&ids, 1);
        for (id, priority) in ids.into_iter().zip(priorities) {
            let config = RaftCoreConfig {
                priority,
                ..config(id)
            };
            *net.node(id) = Node::new(config, Disk::bootstrapped(), &ids, id);
        }
        net.node(1).core.campaign();
        net.settle();
        for _ in 0..30 {
            for id in ids {
                net.node(id).core.review_priorities(id != unfit, false);
            }
            net.tick(1);
        }
        assert!(net.node(1).core.retire());
        net.settle();
        assert_eq!(net.leaders(), [expected]);
    }
}
