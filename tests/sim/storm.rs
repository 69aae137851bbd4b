//! Storms: well-behaved clients send bursts of calls to fronts with tiny budgets. Some give up, and some have slow
//! links. Each step checks the promises of docs/reference/limits.md:
//!
//! - The renewed lease lives, and the other one expires on time.
//! - No call is refused, no connection is closed, and the server is never idle while a call is open.
//! - The small calls of a bystander are answered soon, and so is a renewal on each gRPC connection.
//!
//! `QUOIN_SIM_SEED` runs one seed. `QUOIN_SIM_SECONDS` sets how long seeds are tried; this test uses half of that time.

mod calls;
mod client;
mod grpc;
mod http2;
mod link;
mod overload;
mod proxy;

use crate::server::{Server, ServerConfig};
use crate::{MS, SECOND, budget, number};
use calls::{Call, KEYS, LEASE_SECONDS, RENEWED};
use client::{Client, Protocol};
use http2::Stack;
use link::Link;
use quoin_state::limits::{self, FrontMemory, MIB, MemoryPlan};
use quoin_state::rng::Rng;
use quoin_storage::mvcc::lease;
use std::time::Instant;

/// Each front has at most one turn in a step, which is about as long as a quantum.
const STEP_NS: u64 = MS / 5;
const SLOW: Link = Link::down(100_000);
const GO: Protocol = Protocol::Grpc(Stack::Go);
/// The lease that nobody renews.
const ABANDONED: i64 = 2;

/// Returns budgets with which about ten lists fill the memory for responses.
fn tiny_memory() -> FrontMemory {
    let mut memory = MemoryPlan::new(0, 1).front;
    (memory.output_bytes.total, memory.response_bytes_max) =
        (memory.output_bytes.kept + 4 * MIB, 3 * MIB);
    memory
}

struct Storm {
    server: Server,
    clients: Vec<Client>,
    /// It renews the lease, and makes a few other small calls.
    bystander: Client,
    replica_pauses_until_ns: u64,
    /// False once the server has been without a quorum for so long that no promise holds.
    has_quorum: bool,
    /// How long the timed renewal of a gRPC client may take.
    renewal_ns_max: u64,
    /// When anything last had work.
    active_ns: u64,
}

impl Storm {
    fn new(fronts: u16, has_barriers: bool) -> Storm {
        Storm::on(ServerConfig {
            fronts,
            has_barriers,
            ..ServerConfig::PLAIN
        })
    }

    fn on(config: ServerConfig) -> Storm {
        let mut server = Server::start(config);
        for front in 0..usize::from(config.fronts) {
            server.front(front).limit_memory(tiny_memory());
        }
        let mut bystander = Client::connect(&mut server, 0, Protocol::Native, Link::FAST);
        let first = [Call::Grant(RENEWED), Call::Grant(ABANDONED), Call::LargePut];
        first
            .into_iter()
            .chain((0..KEYS).map(Call::Put))
            .for_each(|call| {
                bystander.begin(call, 0, 0);
            });
        let mut storm = Storm {
            server,
            clients: Vec::new(),
            bystander,
            replica_pauses_until_ns: 0,
            has_quorum: true,
            renewal_ns_max: SECOND / 2,
            active_ns: 0,
        };
        while !storm.bystander.open.is_empty() {
            storm.step();
        }
        storm
    }

    fn connect(&mut self, protocol: Protocol, link: Link) {
        let front = self.clients.len() % usize::from(self.server.config.fronts);
        self.clients
            .push(Client::connect(&mut self.server, front, protocol, link));
    }

    fn burst(&mut self, client: usize, call: Call, count: u64, patience_ms: u16) {
        for _ in 0..count {
            self.clients[client].begin(call, patience_ms, self.server.now_ns);
        }
    }

    fn step(&mut self) {
        self.server.now_ns += STEP_NS;
        let now_ns = self.server.now_ns;
        let mut is_active = now_ns < self.replica_pauses_until_ns;
        for client in &mut self.clients {
            is_active |= client.step(&mut self.server);
        }
        self.bystander.step(&mut self.server);
        if now_ns.is_multiple_of(limits::TICK_MS * MS) {
            self.server.node.next.now = true;
        }
        if now_ns.is_multiple_of(250 * MS) && self.has_quorum {
            self.check_promises();
        }
        is_active |= self.server.run_fronts();
        if now_ns >= self.replica_pauses_until_ns {
            self.server.run_replica();
        }
        let open = self
            .clients
            .iter()
            .find_map(|client| client.open.values().next());
        if is_active || open.is_none() {
            self.active_ns = now_ns;
        }
        assert!(
            now_ns < self.active_ns + 5 * MS,
            "the server is idle beside {open:?}"
        );
    }

    /// Checks the leases and the small calls, and begins the next of those.
    fn check_promises(&mut self) {
        let now_ns = self.server.now_ns;
        for client in self.clients.iter_mut().filter(|it| it.grpc.is_some()) {
            match client.open.get(&client.timed_renewal) {
                Some(renewal) => assert!(
                    now_ns < renewal.since_ns + self.renewal_ns_max,
                    "a renewal is late"
                ),
                None => client.timed_renewal = client.begin(Call::Renew, 0, now_ns),
            }
        }
        assert!(self.bystander.open.is_empty(), "{:?}", self.bystander.open);
        for call in [Call::Renew, Call::Get, Call::Put(1)] {
            self.bystander.begin(call, 0, now_ns);
        }
        let mut leases = Vec::new();
        let mut add = |id| {
            leases.push(id);
            true
        };
        lease::ids(&self.server.node.reader.pin(), None, &mut add).unwrap();
        assert!(leases.contains(&RENEWED));
        assert!(now_ns < (LEASE_SECONDS as u64 + 1) * SECOND || !leases.contains(&ABANDONED));
    }

    fn run_until_answered(&mut self, client: usize) {
        while let Some(oldest) = self.clients[client].open.values().next() {
            assert!(
                self.server.now_ns < oldest.since_ns + 120 * SECOND,
                "{:?} starves",
                oldest.call
            );
            self.step();
        }
    }

    fn run_for(&mut self, ns: u64) {
        (0..ns / STEP_NS).for_each(|_| self.step());
    }

    /// Waits for all calls, and disconnects.
    fn end(mut self) -> Vec<u32> {
        (0..self.clients.len()).for_each(|client| self.run_until_answered(client));
        self.disconnect()
    }

    /// Returns a checksum of what each gRPC client has received. A front without connections checks that its budgets are
    /// unused.
    fn disconnect(mut self) -> Vec<u32> {
        let connections = self
            .clients
            .iter()
            .filter_map(|client| client.grpc.as_ref());
        let checksums = connections
            .map(|it| it.checksum.clone().finalize())
            .collect();
        for client in self.clients.into_iter().chain([self.bystander]) {
            client.disconnect(&mut self.server);
        }
        checksums
    }
}

fn random_storm(seed: u64) -> Vec<u32> {
    println!("QUOIN_SIM_SEED={seed}");
    let mut rng = Rng::new(seed);
    let mut storm = Storm::on(ServerConfig {
        fronts: 1 + rng.below(3) as u16,
        has_barriers: rng.one_in(2),
        inbox_capacity: [usize::MAX, 4][seed as usize % 2],
        ..ServerConfig::PLAIN
    });
    let clients = [1, 3, 30][rng.below(3) as usize];
    for _ in 0..clients {
        let protocol = [Protocol::Native, GO, Protocol::Grpc(Stack::Java)][rng.below(3) as usize];
        let link = [SLOW, Link::up(1_000_000), Link::FAST, Link::FAST][rng.below(4) as usize];
        storm.connect(protocol, link);
    }
    for _ in 0..8 + clients {
        let (call, limit) = Call::BURSTS[rng.below(Call::BURSTS.len() as u64) as usize];
        let count = [1, limit / 4, limit, limit + 1, 2 * limit][rng.below(5) as usize];
        let patience_ms = if rng.one_in(4) { 1 + rng.below(100) } else { 0 };
        storm.burst(rng.below(clients) as usize, call, count, patience_ms as u16);
        if rng.one_in(8) {
            storm.replica_pauses_until_ns = storm.server.now_ns + rng.below(50) * MS;
        }
        (0..rng.below(30)).for_each(|_| storm.step());
    }
    storm.end()
}

#[test]
fn random_storms_keep_the_promises() {
    if let Some(seed) = number("QUOIN_SIM_SEED") {
        random_storm(seed);
        return;
    }
    let began = Instant::now();
    (0..)
        .take_while(|seed| *seed < 6 || began.elapsed() < budget() / 2)
        .for_each(|seed| drop(random_storm(seed)));
}

#[test]
fn a_seed_replays_every_byte_of_http2() {
    let (seed, checksums) = (0..)
        .map(|seed| (seed, random_storm(seed)))
        .find(|(_, it)| it.len() > 1)
        .unwrap();
    assert_eq!(random_storm(seed), checksums);
}

#[test]
fn lists_do_not_wait_for_the_memory_of_transactions_behind_them() {
    let mut storm = Storm::new(1, false);
    storm.connect(GO, Link::FAST);
    storm.burst(0, Call::List, 400, 0);
    storm.burst(0, Call::ListTxn, 200, 0);
    storm.end();
}

#[test]
fn the_transactions_of_a_slow_client_leave_memory_to_others() {
    let time_beside = |slow_calls| {
        let mut storm = Storm::new(1, true);
        storm
            .server
            .front(0)
            .limit_memory(MemoryPlan::new(0, 1).front);
        storm.connect(GO, Link::down(10_000));
        storm.connect(GO, Link::FAST);
        storm.burst(0, Call::ListTxn, slow_calls, 0);
        (0..5_000).for_each(|_| storm.step());
        let began_ns = storm.server.now_ns;
        storm.burst(1, Call::ListTxn, 20, 0);
        storm.run_until_answered(1);
        storm.server.now_ns - began_ns
    };
    let (alone_ns, beside_ns) = (time_beside(0), time_beside(200));
    assert!(
        beside_ns < alone_ns * 5 / 4,
        "{beside_ns} ns instead of {alone_ns}"
    );
}
