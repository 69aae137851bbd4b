//! When the other members apply what the leader has committed. Here a member runs only if a message
//! has arrived, or if it has asked for a turn, as on a server between two clock ticks.

use super::node::{Node, Settings};
use super::{MS, rules};
use quoin_protocol::api::{PutRequest, Request};
use quoin_replica::messages::{ReplicaInput, ReplicaOutput};
use quoin_state::command::{BatchBuilder, Incarnation};
use quoin_state::limits::TICK_MS;
use quoin_storage::disk::sim::SimDisk;

struct Members {
    nodes: Vec<Node>,
    now_ns: u64,
}

fn incarnation(member: u64) -> Incarnation {
    Incarnation { member, boot: 1 }
}

impl Members {
    /// Starts this many voters, and waits until one leads. Returns the position of the leader, too.
    fn start(count: u64) -> (Members, usize) {
        let start = |id| {
            let settings = Settings {
                incarnation: incarnation(id),
                voters: (1..=count).collect(),
                ..rules::settings(1)
            };
            Node::start(&SimDisk::new(id), &settings, id, 0).expect("the node starts")
        };
        let mut members = Members {
            nodes: (1..=count).map(start).collect(),
            now_ns: 0,
        };
        for _ in 0..100 {
            members.now_ns += 100 * MS;
            members.settle();
            let leads = |node: &Node| node.replica().led_term().is_some();
            if let Some(leader) = members.nodes.iter().position(leads) {
                return (members, leader);
            }
        }
        panic!("no member leads");
    }

    /// Processes everything that can happen without time passing.
    fn settle(&mut self) {
        for _ in 0..1000 {
            let (mut is_busy, mut messages) = (false, Vec::new());
            for node in &mut self.nodes {
                for output in node.turn(self.now_ns).expect("nothing fails") {
                    if let ReplicaOutput::Peer(message) = output {
                        messages.push(message);
                    }
                }
                node.log_step(100).expect("nothing fails");
                node.checkpoint_step().expect("nothing fails");
                is_busy |= node.next.now || node.is_busy();
            }
            if !is_busy && messages.is_empty() {
                return;
            }
            for message in messages {
                let to = message.to as usize - 1;
                self.nodes[to].send(ReplicaInput::Peer(message));
            }
        }
        panic!("the members never come to rest");
    }

    /// Writes a key through the member at this position.
    fn put(&mut self, at: usize) {
        let mut builder = BatchBuilder::new(incarnation(at as u64 + 1), 0, usize::MAX, u32::MAX);
        let put = PutRequest::new(b"key", b"value");
        rules::push(&mut builder, 1, &Request::Put(put));
        self.nodes[at].send(rules::proposal(builder));
        self.settle();
    }

    /// Returns the newest revision of each member.
    fn revisions(&self) -> Vec<i64> {
        let machines = self.nodes.iter().map(|node| node.replica().state_machine());
        machines.map(|machine| machine.meta().revision).collect()
    }
}

#[test]
fn all_members_apply_the_last_write_before_the_next_clock_tick() {
    let (mut members, leader) = Members::start(3);
    members.put(leader);
    let written_ns = members.now_ns;
    while let Some(at_ns) = members.nodes[leader].next.timer_ns {
        assert!(at_ns > members.now_ns, "the leader asks for too many turns");
        members.now_ns = at_ns;
        members.settle();
    }
    assert_eq!(members.revisions(), [2; 3]);
    assert!(members.now_ns < written_ns + TICK_MS * MS);
}

#[test]
fn a_write_through_a_follower_waits_for_no_timer() {
    let (mut members, leader) = Members::start(3);
    members.put((leader + 1) % 3);
    assert_eq!(members.revisions(), [2; 3]);
}

#[test]
fn a_sole_voter_informs_nobody() {
    let (mut members, leader) = Members::start(1);
    members.put(leader);
    assert_eq!(members.revisions(), [2]);
    assert_eq!(members.nodes[leader].next.timer_ns, None);
}
