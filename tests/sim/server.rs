//! A member that is alone, with real fronts and no faults.

mod peer;

use crate::node::{Node, front_config};
use crate::rules;
use quoin_front::{ConnectionId, Front, FrontConfig};
use quoin_node_base::messages::{FrontId, FrontInput, RaftStatus};
use quoin_storage::disk::sim::SimDisk;
use std::sync::Arc;

/// The settings of a [`Server`].
#[derive(Debug, Clone, Copy)]
pub struct ServerConfig {
    pub fronts: u16,
    /// Further fronts, for which the test stands in.
    pub stand_ins: u16,
    /// The front that runs on the replica's worker.
    pub shared_front: Option<FrontId>,
    pub inbox_capacity: usize,
    pub watches_slow_writers: bool,
    /// Whether the reads of fronts with their own workers wait for barriers, as in a cluster.
    pub has_barriers: bool,
}

impl ServerConfig {
    /// One front with a worker of its own.
    pub const PLAIN: ServerConfig = ServerConfig {
        fronts: 1,
        stand_ins: 0,
        shared_front: None,
        inbox_capacity: usize::MAX,
        watches_slow_writers: true,
        has_barriers: false,
    };
}

pub struct Server {
    pub node: Node,
    pub config: ServerConfig,
    pub now_ns: u64,
    /// What the replica has last told the fronts with their own workers.
    status: RaftStatus,
}

impl Server {
    pub fn start(config: ServerConfig) -> Server {
        let mut settings = rules::settings(1);
        (settings.fronts, settings.in_flight_bytes) = (config.fronts + config.stand_ins, 64 << 20);
        settings.segment_bytes = 8 << 20;
        (settings.shared_front, settings.inbox_capacity) =
            (config.shared_front, config.inbox_capacity);
        let window = Arc::default();
        let configure = |number| FrontConfig {
            watches_slow_writers: config.watches_slow_writers,
            window: Arc::clone(&window),
            ..front_config(FrontId(number), 1, 1, 1)
        };
        settings.real_fronts = (0..config.fronts).map(configure).collect();
        let mut server = Server {
            node: Node::start(&SimDisk::new(1), &settings, 1, 0).unwrap(),
            config,
            now_ns: 0,
            status: RaftStatus::default(),
        };
        server.run_replica();
        server.run_fronts();
        server
    }

    pub fn front(&mut self, number: usize) -> &mut Front {
        self.node.front(FrontId(number as u16))
    }

    /// Returns whether a front has woken a connection since the last call.
    pub fn take_wake_up(&mut self, front: usize, id: ConnectionId) -> bool {
        self.node.mail.changed.remove(&(FrontId(front as u16), id))
    }

    /// See [`Node::run_front`].
    pub fn run_front(&mut self, number: usize) -> bool {
        self.node.run_front(FrontId(number as u16), self.now_ns)
    }

    /// Runs a turn of a front, as if another of its clients had asked for one.
    pub fn force_front(&mut self, number: usize) {
        let inbox = self.node.mail.inbox(FrontId(number as u16));
        inbox.push(FrontInput::WindowOpened);
        self.run_front(number);
    }

    /// Gives each front a turn if it needs one; returns whether any did.
    pub fn run_fronts(&mut self) -> bool {
        let numbers = 0..usize::from(self.config.fronts);
        numbers.filter(|number| self.run_front(*number)).count() > 0
    }

    /// Tells the fronts that the member has lost its leader, or has it again.
    pub fn announce_leader(&mut self, has_leader: bool) {
        let mut status = self.status;
        if !has_leader {
            (status.leader, status.local_reads) = (0, false);
        }
        for inbox in self.node.mail.for_fronts.values_mut() {
            inbox.push(FrontInput::RaftStatus(status));
        }
    }

    /// Runs the replica until it has no work.
    pub fn run_replica(&mut self) {
        while self.node.is_busy() || self.node.next.now {
            self.replica_turn();
        }
    }

    /// Runs one turn of the replica's worker, and lets the other threads finish what it has asked for.
    pub fn replica_turn(&mut self) {
        self.node.turn(self.now_ns).unwrap();
        for input in self.node.mail.for_fronts.values_mut().flatten() {
            if let FrontInput::RaftStatus(status) = input
                && status.leader != 0
            {
                status.local_reads &= !self.config.has_barriers;
                self.status = *status;
            }
        }
        self.node.log_step(usize::MAX).unwrap();
        self.node.checkpoint_step().unwrap();
        self.node.load_step();
    }
}
