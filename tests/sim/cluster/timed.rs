//! A cluster in which everything takes time: applying a command, syncing the log, sending a byte.
//!
//! The members have the settings of a server, and run only when a server would: for an input, a tick of
//! the clock, or because [`NextTurn`] asks for it. A turn takes all requests that have arrived, so
//! batches come from the load. The latencies that clients see are thus results of the real code.
//!
//! [`NextTurn`]: quoin_replica::NextTurn

mod clients;
mod machine;
mod snapshot;

pub use clients::{Call, GroupId, Latencies};
pub use machine::Hardware;

use super::network::Network;
use crate::{MS, SECOND};
use clients::Clients;
use machine::Machine;
use quoin_replica::ReplicaConfig;
use quoin_replica::messages::{ReplicaInput, ReplicaOutput};
use quoin_state::rng::Rng;
use snapshot::SnapshotTransfer;

/// The positions of the members. The first has the highest priority, so it leads.
pub const LEADER: usize = 0;
pub const FOLLOWER: usize = 1;
pub const THIRD: usize = 2;

/// Three members, their network and their clients.
pub struct TimedCluster {
    pub now_ns: u64,
    pub machines: Vec<Machine>,
    pub clients: Clients,
    /// The transfer of a snapshot to [`THIRD`], if the test needs one.
    pub snapshot: Option<SnapshotTransfer>,
    network: Network,
    /// For how long the leader has slowed its writers.
    slowed_ns: u64,
    rng: Rng,
}

/// What has happened in a span of time.
#[derive(Debug)]
pub struct Span {
    from_ns: u64,
    to_ns: u64,
    /// For how long the leader has slowed its writers.
    pub slowed_ms: u64,
}

impl Span {
    /// Returns the length of the span.
    pub fn ms(&self) -> u64 {
        (self.to_ns - self.from_ns) / MS
    }
}

impl TimedCluster {
    /// Starts the members with settings that `adjust` may change, and waits until [`LEADER`] leads.
    pub fn start(hardware: Hardware, adjust: fn(&mut ReplicaConfig)) -> TimedCluster {
        let machine = |id| Machine::new(id, hardware, adjust);
        let mut cluster = TimedCluster {
            now_ns: 0,
            machines: (1..=3).map(machine).collect(),
            clients: Clients::default(),
            snapshot: None,
            network: Network::reliable(hardware.latency_ns),
            slowed_ns: 0,
            rng: Rng::new(1),
        };
        cluster.run_until("the first member leads", |it| it.machines[LEADER].leads());
        cluster.run(SECOND);
        cluster
    }

    /// Limits the bandwidth from one member to another.
    pub fn limit(&mut self, from: usize, to: usize, bytes_per_second: u64) {
        let (from, to) = (self.machines[from].id, self.machines[to].id);
        self.network.limit(from, to, bytes_per_second);
    }

    /// Lets the leader send a snapshot at this rate as soon as [`THIRD`] needs one.
    pub fn allow_snapshot(&mut self, bytes_per_second: u64) {
        self.snapshot = Some(SnapshotTransfer::new(bytes_per_second));
    }

    /// Kills a member, and starts it again after this time.
    pub fn run_without(&mut self, at: usize, ns: u64) -> Span {
        self.machines[at].kill();
        let span = self.run(ns);
        self.machines[at].start(self.now_ns);
        span
    }

    /// Lets this much time pass.
    pub fn run(&mut self, ns: u64) -> Span {
        let until_ns = self.now_ns + ns;
        self.run_while(|cluster| cluster.now_ns < until_ns)
    }

    /// Lets time pass until a condition holds, which has to happen within a minute.
    pub fn run_until(&mut self, what: &str, holds: impl Fn(&TimedCluster) -> bool) -> Span {
        let until_ns = self.now_ns + 60 * SECOND;
        self.run_while(|cluster| {
            assert!(cluster.now_ns < until_ns, "not within a minute: {what}");
            !holds(cluster)
        })
    }

    fn run_while(&mut self, goes_on: impl Fn(&TimedCluster) -> bool) -> Span {
        let (from_ns, slowed_ns) = (self.now_ns, self.slowed_ns);
        while goes_on(self) {
            self.step();
        }
        Span {
            from_ns,
            to_ns: self.now_ns,
            slowed_ms: (self.slowed_ns - slowed_ns).div_ceil(MS),
        }
    }

    /// Returns the latencies of the calls of a group that have ended in a span.
    pub fn latencies(&self, group: GroupId, span: &Span) -> Latencies {
        self.clients.latencies(group, span.from_ns..span.to_ns)
    }

    /// Advances the clock to the next event, and carries out all that are due.
    fn step(&mut self) {
        let machines = self.machines.iter().filter_map(Machine::next_due_ns);
        let others = [self.network.next_due_ns(), self.clients.next_due_ns()];
        let due_ns = machines.chain(others.into_iter().flatten()).min();
        let now_ns = due_ns.expect("clocks tick").max(self.now_ns);
        if self.machines.iter().any(Machine::slows_writers) {
            self.slowed_ns += now_ns - self.now_ns;
        }
        self.now_ns = now_ns;
        for message in self.network.take_due(now_ns) {
            self.machines[message.to as usize - 1].send(ReplicaInput::Peer(Box::new(message)));
        }
        self.clients.send(&mut self.machines, now_ns, &mut self.rng);
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.step(&mut self.machines, now_ns);
        }
        for machine in &mut self.machines {
            for output in machine.run(now_ns) {
                match output {
                    ReplicaOutput::Peer(message) => {
                        self.network.send(*message, now_ns, &mut self.rng)
                    }
                    ReplicaOutput::Front(_, input) => {
                        self.clients
                            .receive(input, machine.turn_ends_ns, &mut self.rng)
                    }
                    _ => {}
                }
            }
        }
    }
}
