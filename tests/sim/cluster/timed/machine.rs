//! A member of a timed cluster: when it runs, and how long its work takes.

use crate::node::{CLUSTER, FRONTS, Node, Settings};
use crate::{MS, rules};
use quoin_node_base::messages::FrontMessage;
use quoin_protocol::api::Request;
use quoin_replica::ReplicaConfig;
use quoin_replica::cluster::snapshot;
use quoin_replica::messages::{ReplicaInput, ReplicaOutput};
use quoin_state::command::{BatchBuilder, Incarnation};
use quoin_state::limits;
use quoin_storage::disk::Disk;
use quoin_storage::disk::sim::SimDisk;
use quoin_storage::tree::{self, TreeOptions};
use std::sync::Arc;

/// The time of a turn that applies nothing.
const TURN_NS: u64 = 20_000;
/// About the time of a server's longest turn of puts.
const TURN_MAX_NS: u64 = 100 * MS;

/// How long things take.
#[derive(Debug, Clone, Copy)]
pub struct Hardware {
    /// To apply one put.
    pub put_ns: u64,
    /// To make the waiting appends durable.
    pub sync_ns: u64,
    /// To reach another member.
    pub latency_ns: u64,
}

/// A member with its disk and its CPU.
pub struct Machine {
    pub id: u64,
    pub hardware: Hardware,
    pub node: Option<Node>,
    /// The worker does nothing else before this time.
    pub turn_ends_ns: u64,
    adjust: fn(&mut ReplicaConfig),
    disk: SimDisk,
    boot: u64,
    builder: BatchBuilder,
    next_tick_ns: u64,
    /// When the running write of the log ends, and how many work items it has taken.
    sync: Option<(u64, usize)>,
}

fn builder(incarnation: Incarnation) -> BatchBuilder {
    let commands = limits::BATCH_COMMANDS_MAX as u32;
    BatchBuilder::new(incarnation, 0, limits::BATCH_BYTES_MAX, commands)
}

impl Machine {
    /// Starts an initial member.
    pub fn new(id: u64, hardware: Hardware, adjust: fn(&mut ReplicaConfig)) -> Machine {
        let mut machine = Machine {
            id,
            hardware,
            node: None,
            turn_ends_ns: 0,
            adjust,
            disk: SimDisk::new(id),
            boot: 0,
            builder: builder(Incarnation {
                member: id,
                boot: 0,
            }),
            next_tick_ns: 0,
            sync: None,
        };
        machine.start(0);
        machine
    }

    fn settings(&self) -> Settings {
        Settings {
            incarnation: Incarnation {
                member: self.id,
                boot: self.boot,
            },
            bootstrap: self.boot == 1,
            tree: TreeOptions {
                address_space_bytes: 1 << 30,
                reserve_file_bytes: 0,
                ..TreeOptions::default()
            },
            ..rules::settings(self.boot)
        }
    }

    pub fn start(&mut self, now_ns: u64) {
        self.boot += 1;
        let settings = self.settings();
        let mut config = ReplicaConfig::single_member(CLUSTER, settings.incarnation, FRONTS);
        config.voters = vec![1, 2, 3];
        config.core.priority = i32::from(self.id == 1);
        // Slow machines stand for fast ones with more load, so their turns must not be longer.
        let puts_per_turn = (TURN_MAX_NS / self.hardware.put_ns) as usize;
        config.commands_per_turn = config.commands_per_turn.min(puts_per_turn);
        (self.adjust)(&mut config);
        let node = Node::start_with(&self.disk, &settings, config, self.id, now_ns);
        self.node = Some(node.expect("the node starts"));
        self.builder = builder(settings.incarnation);
    }

    pub fn kill(&mut self) {
        (self.node, self.sync) = (None, None);
        self.disk = self.disk.kill();
    }

    /// Stores a snapshot, and starts again to install it.
    pub fn install(&mut self, stream: &[u8], now_ns: u64) {
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        let mut flush = |writer: &mut tree::Writer, _| writer.checkpoint_now().map(drop);
        snapshot::receive(&disk, stream, self.settings().tree, &mut flush).expect("it is stored");
        self.kill();
        self.start(now_ns);
    }

    pub fn leads(&self) -> bool {
        let node = self.node.as_ref();
        node.is_some_and(|node| node.replica().led_term().is_some())
    }

    pub fn slows_writers(&self) -> bool {
        let node = self.node.as_ref();
        node.is_some_and(|node| node.replica().counts().slows_writers)
    }

    /// Passes a message to the replica; it is lost if the process is gone.
    pub fn send(&mut self, input: impl Into<ReplicaInput>) {
        if let Some(node) = &mut self.node {
            node.send(input);
        }
    }

    /// Adds a write to the batch of the next turn.
    pub fn write(&mut self, waiter: u64, request: &Request<'_>) {
        if self.builder.push_request(waiter, request, None).is_err() {
            self.close_batch();
            rules::push(&mut self.builder, waiter, request);
        }
    }

    fn close_batch(&mut self) {
        if let Some(batch) = self.builder.take() {
            self.send(FrontMessage::Propose(batch));
        }
    }

    /// Returns when the worker has a reason for a turn; `None` if the process is gone.
    fn next_turn_ns(&self) -> Option<u64> {
        let node = self.node.as_ref()?;
        let due_ns =
            if node.next.now || !node.mail.for_replica.is_empty() || !self.builder.is_empty() {
                0
            } else {
                node.next
                    .timer_ns
                    .unwrap_or(u64::MAX)
                    .min(self.next_tick_ns)
            };
        Some(due_ns.max(self.turn_ends_ns))
    }

    /// Returns when [`Machine::run`] has something to do.
    pub fn next_due_ns(&self) -> Option<u64> {
        let synced_ns = self.sync.map_or(u64::MAX, |(ends_ns, _)| ends_ns);
        Some(self.next_turn_ns()?.min(synced_ns))
    }

    /// Does what is due; returns the outputs for the fronts and the other members.
    pub fn run(&mut self, now_ns: u64) -> Vec<ReplicaOutput> {
        let mut outputs = Vec::new();
        if self.next_turn_ns().is_some_and(|due_ns| due_ns <= now_ns) {
            outputs = self.turn(now_ns);
        }
        if let Some(node) = &mut self.node {
            if let Some((_, tasks)) = self.sync.take_if(|(ends_ns, _)| *ends_ns <= now_ns) {
                node.log_step(tasks).expect("the disk works");
            }
            let tasks = node.log_tasks_waiting();
            if self.sync.is_none() && tasks > 0 {
                self.sync = Some((now_ns + self.hardware.sync_ns, tasks));
            }
        }
        outputs
    }

    fn turn(&mut self, now_ns: u64) -> Vec<ReplicaOutput> {
        self.close_batch();
        let node = self.node.as_mut().expect("it runs");
        if now_ns >= self.next_tick_ns {
            self.next_tick_ns = now_ns + limits::TICK_MS * MS;
            // Checkpoints and new segments have threads of their own, which delay nobody.
            while node.checkpoint_step().expect("the disk works") {}
            node.log_step(0).expect("the disk works");
            node.load_step();
        }
        let revision = |node: &Node| node.replica().state_machine().meta().revision;
        let before = revision(node);
        let outputs = node.turn(now_ns).expect("nothing fails");
        let puts = (revision(node) - before).cast_unsigned();
        self.turn_ends_ns = now_ns + TURN_NS + puts * self.hardware.put_ns;
        outputs
    }
}
