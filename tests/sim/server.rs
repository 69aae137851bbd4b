//! A member that is alone, with real fronts and no faults.

use crate::node::{Node, end_front_turn};
use crate::rules;
use crate::watching::front_config;
use quoin_front::{ConnectionId, Front, FrontConfig};
use quoin_node_base::messages::{FrontId, FrontInput, RaftStatus};
use quoin_replica::messages::ReplicaOutput;
use quoin_storage::disk::sim::SimDisk;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The settings of a [`Server`].
#[derive(Debug, Clone, Copy)]
pub struct ServerConfig {
    pub fronts: u16,
    pub watches_slow_writers: bool,
    /// Whether reads wait for barriers, as in a cluster.
    pub has_barriers: bool,
}

pub struct Server {
    pub node: Node,
    pub fronts: Vec<Front>,
    pub now_ns: u64,
    /// The connections that their fronts have woken, with the numbers of those.
    pub changed: BTreeSet<(usize, ConnectionId)>,
    has_barriers: bool,
    /// What the replica has last told the fronts.
    status: RaftStatus,
}

impl Server {
    pub fn start(config: ServerConfig) -> Server {
        let mut settings = rules::settings(1);
        (settings.fronts, settings.in_flight_bytes) = (config.fronts, 64 << 20);
        settings.segment_bytes = 8 << 20;
        let node = Node::start(&SimDisk::new(1), &settings, 1, 0).unwrap();
        let window = Arc::default();
        let new_front = |number| {
            let config = FrontConfig {
                watches_slow_writers: config.watches_slow_writers,
                window: Arc::clone(&window),
                ..front_config(FrontId(number), 1, 1, 1)
            };
            Front::new(config, node.another_reader(), 0)
        };
        let fronts = (0..settings.fronts).map(new_front).collect();
        let mut server = Server {
            node,
            fronts,
            now_ns: 0,
            changed: BTreeSet::new(),
            has_barriers: config.has_barriers,
            status: RaftStatus::default(),
        };
        server.run_replica();
        server
    }

    /// Runs one turn of a front.
    pub fn run_front(&mut self, number: usize) {
        let front = &mut self.fronts[number];
        front.begin_turn(self.now_ns);
        while let Some(message) = front.take_message() {
            self.node.send(message);
        }
        let changed = end_front_turn(front, Some(&self.node), self.now_ns);
        self.changed
            .extend(changed.into_iter().map(|id| (number, id)));
    }

    /// Tells the fronts that the member has lost its leader, or has it again.
    pub fn announce_leader(&mut self, has_leader: bool) {
        let mut status = self.status;
        if !has_leader {
            (status.leader, status.local_reads) = (0, false);
        }
        for front in &mut self.fronts {
            front.step(FrontInput::RaftStatus(status), self.now_ns);
        }
    }

    /// Runs the replica until it has no work.
    pub fn run_replica(&mut self) {
        while self.node.is_busy() || self.node.next.now {
            for output in self.node.turn(self.now_ns).unwrap() {
                if let ReplicaOutput::Front(front, mut input) = output {
                    if let FrontInput::RaftStatus(status) = &mut input {
                        status.local_reads &= !self.has_barriers;
                        self.status = *status;
                    }
                    self.fronts[usize::from(front.0)].step(input, self.now_ns);
                }
            }
            self.node.log_step(usize::MAX).unwrap();
            self.node.checkpoint_step().unwrap();
            self.node.load_step();
        }
    }
}
