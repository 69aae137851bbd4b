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
        *net.node(id) = Node::new(config, Disk::founded(), &[1, 2], id);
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
