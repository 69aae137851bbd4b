//! Tests watches on a whole node, through its real fronts: bytes in, bytes out. Clients write;
//! watch keys, ranges and everything, from the past, the present and the future; read late or not
//! at all; cancel and reconnect. History is compacted, the process is killed, and the power fails.
//!
//! `QUOIN_SIM_SEED` runs one seed. `QUOIN_SIM_SECONDS` sets how long seeds are tried (10 by
//! default); this test uses half of that time.

pub mod client;

pub mod history;

mod pacing;
mod sleeping;

use super::node::{Node, Settings, Stopped, draw_fronts, front_config};
use super::{MS, budget, number, rules};
use client::{MessageCounts, Spec, Watcher, receive};
use history::History;
use quoin_client::raw::{Connection, Options};
use quoin_front::{ConnectionId, FrontConfig};
use quoin_node_base::messages::FrontId;
use quoin_protocol::api::{
    CompactRequest, DeleteRangeRequest, LeaseGrantRequest, PutRequest, Request, RequestOp,
    TxnRequest,
};
use quoin_protocol::wire::Reply;
use quoin_replica::CheckpointConfig;
use quoin_replica::messages::ReplicaOutput;
use quoin_state::rng::Rng;
use quoin_storage::disk::sim::SimDisk;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Instant;

const KEYS: u64 = 24;

/// A client that writes.
struct Writer {
    id: ConnectionId,
    raw: Connection,
    /// Puts that have not been answered.
    puts: BTreeMap<u64, (Vec<u8>, Vec<u8>)>,
    last: u64,
}

struct WatchSimulation {
    rng: Rng,
    kills: bool,
    cuts: bool,
    disk: SimDisk,
    node: Option<Node>,
    front_count: u16,
    /// Whether there is a further front, which a test runs itself.
    has_sleeper: bool,
    shared_front: Option<FrontId>,
    inbox_capacity: usize,
    /// How many messages have met a full inbox in the processes that have ended.
    refusals: u64,
    /// Whether clients may connect: the old log must be completely applied.
    is_ready: bool,
    writers: Vec<Writer>,
    watchers: Vec<Watcher>,
    history: History,
    now_ns: u64,
    boot: u64,
    bootstrapped: bool,
    value: u64,
    leases: i64,
    acknowledged: u64,
    /// Whether the run is about to end: then clients read everything at once.
    ending: bool,
}

impl WatchSimulation {
    fn new(seed: u64, front_count: u16) -> WatchSimulation {
        let mut rng = Rng::new(seed);
        let disk = SimDisk::new(rng.next_u64());
        let watchers = (0..6).map(|n| Watcher::new(n % usize::from(front_count)));
        WatchSimulation {
            kills: seed % 3 == 1,
            cuts: seed % 3 == 2,
            disk,
            node: None,
            front_count,
            has_sleeper: false,
            shared_front: (seed % 4 == 3).then_some(FrontId(0)),
            inbox_capacity: [usize::MAX, 1][seed as usize % 2],
            refusals: 0,
            is_ready: false,
            writers: Vec::new(),
            watchers: watchers.collect(),
            history: History::default(),
            now_ns: 1_000 * MS,
            boot: 0,
            bootstrapped: false,
            value: 0,
            leases: 0,
            acknowledged: 0,
            ending: false,
            rng,
        }
    }

    fn settings(&mut self) -> Settings {
        let mut settings = rules::settings(self.boot);
        settings.fronts = self.front_count + u16::from(self.has_sleeper);
        let window = Arc::default();
        let configure = |number| FrontConfig {
            window: Arc::clone(&window),
            ..front_config(FrontId(number), 1, self.boot, self.rng.next_u64())
        };
        settings.real_fronts = (0..settings.fronts).map(configure).collect();
        (settings.shared_front, settings.inbox_capacity) = (self.shared_front, self.inbox_capacity);
        settings.bootstrap = !self.bootstrapped;
        settings.segment_bytes = 4 << 20;
        settings.in_flight_bytes = 4 << 20;
        settings.checkpoint = CheckpointConfig {
            interval_ns: 300 * MS,
            log_bytes: 300_000,
            entries: 200,
            dirty_bytes: 6 << 20,
            dirty_bytes_pause: 12 << 20,
            retry_ns: 50 * MS,
            reserve_kept: 0,
        };
        settings
    }

    fn start(&mut self) {
        self.boot += 1;
        let node = loop {
            let (settings, seed) = (self.settings(), self.rng.next_u64());
            match Node::start(&self.disk, &settings, seed, self.now_ns) {
                Ok(node) => break node,
                Err(Stopped(why)) => {
                    assert!(self.disk.is_cut(), "the node refuses to start: {why}");
                    self.disk = self.disk.crash();
                }
            }
        };
        self.is_ready = false;
        self.writers.clear();
        self.node = Some(node);
    }

    fn end_process(&mut self, power: bool) {
        for watcher in &mut self.watchers {
            watcher.drop_connection(None);
        }
        self.writers.clear();
        self.refusals += self.node.take().map_or(0, |node| node.mail.refusals);
        self.disk = if power || self.disk.is_cut() {
            self.disk.crash()
        } else {
            self.disk.kill()
        };
    }

    fn step(&mut self) {
        if self.node.is_none() {
            self.start();
        }
        if self.kills && self.rng.one_in(700) {
            self.end_process(false);
            return;
        }
        if self.cuts && self.rng.one_in(700) {
            let next = self.disk.operations() + 1;
            self.disk.cut_at(next + self.rng.below(20));
        }
        let done = match self.rng.below(100) {
            0..=17 => {
                self.write();
                Ok(())
            }
            18..=27 => {
                self.change_watches();
                Ok(())
            }
            28..=39 => {
                self.deliver_requests();
                Ok(())
            }
            40..=59 => self.turn(),
            60..=69 => {
                let most = 1 + self.rng.below(6) as usize;
                self.node().log_step(most).map(|_| ())
            }
            70..=75 => self.node().checkpoint_step().map(|_| ()),
            76..=94 => {
                self.deliver_responses();
                Ok(())
            }
            _ => {
                self.now_ns += self.rng.below(120) * MS;
                Ok(())
            }
        };
        if let Err(Stopped(why)) = done {
            assert!(self.disk.is_cut(), "the node stopped: {why}");
            self.end_process(true);
        }
    }

    fn node(&mut self) -> &mut Node {
        self.node.as_mut().expect("the node runs")
    }

    fn key(&mut self) -> Vec<u8> {
        format!("key-{:02}", self.rng.below(KEYS)).into_bytes()
    }

    fn next_value(&mut self) -> Vec<u8> {
        self.value += 1;
        let mut value = self.value.to_le_bytes().to_vec();
        let length = match self.rng.below(40) {
            0 => 80_000,
            1..=5 => 5_000,
            _ => 40,
        };
        value.resize(length, b'v');
        value
    }

    /// Lets some client request a write.
    fn write(&mut self) {
        if self.writers.is_empty() {
            return;
        }
        let (key, value) = (self.key(), self.next_value());
        // The largest key comes first, as `History` expects.
        let many: Vec<Vec<u8>> = (0..8).map(|n| format!("many-{}", 8 - n).into()).collect();
        let big = vec![b'b'; 80_000];
        let request = match self.rng.below(100) {
            0..=69 => Request::Put(PutRequest::new(&key, &value)),
            70..=81 => Request::DeleteRange(DeleteRangeRequest::new(&key, b"")),
            82 => Request::DeleteRange(DeleteRangeRequest::new(b"key-", b"key.")),
            83 => Request::Txn(TxnRequest {
                success: many
                    .iter()
                    .map(|key| RequestOp::Put(PutRequest::new(key, &big)))
                    .collect(),
                ..TxnRequest::default()
            }),
            84..=88 => {
                let other = [b"other-", &key[..]].concat();
                let both = [&other, &key].map(|key| RequestOp::Put(PutRequest::new(key, &value)));
                self.send(
                    &Request::Txn(TxnRequest {
                        success: both.into(),
                        ..TxnRequest::default()
                    }),
                    None,
                );
                return;
            }
            89..=91 => {
                self.leases += 1;
                let id = self.leases;
                self.send(&Request::LeaseGrant(LeaseGrantRequest { ttl: 2, id }), None);
                for _ in 0..3 {
                    let key = self.key();
                    let put = PutRequest {
                        key: &key,
                        value: &value,
                        lease: id,
                        ..PutRequest::default()
                    };
                    self.send(&Request::Put(put), None);
                }
                return;
            }
            92..=95 if self.history.revision > self.history.compacted.max(1) => {
                let from = self.history.compacted.max(1);
                let span = self.history.revision - from;
                let revision = from + 1 + self.rng.below(span as u64) as i64;
                Request::Compact(CompactRequest {
                    revision,
                    physical: self.rng.one_in(2),
                })
            }
            _ => return,
        };
        let pending = matches!(request, Request::Put(_)).then(|| (key.clone(), value.clone()));
        self.send(&request, pending);
    }

    fn send(&mut self, request: &Request<'_>, put: Option<(Vec<u8>, Vec<u8>)>) {
        let at = self.rng.below(self.writers.len() as u64) as usize;
        let writer = &mut self.writers[at];
        writer.last += 1;
        let sent = writer.raw.request(request, writer.last);
        sent.expect("a small request");
        if let Some(put) = put {
            writer.puts.insert(writer.last, put);
        }
    }

    /// Lets some watcher create or cancel watches.
    fn change_watches(&mut self) {
        let at = self.rng.below(self.watchers.len() as u64) as usize;
        let stream = 1 + self.rng.below(3);
        match self.rng.below(20) {
            0..=7 if self.watchers[at].watches() < 12 => {
                let spec = self.spec();
                let start = match self.rng.below(4) {
                    0 => None,
                    1 => Some(self.history.revision + 1 + self.rng.below(20) as i64),
                    // The start revision may be compacted.
                    _ => Some(1 + self.rng.below(self.history.revision.max(1) as u64) as i64),
                };
                self.watchers[at].watch(spec, start, stream);
            }
            8..=9 => self.watchers[at].cancel(&mut self.rng),
            10..=12 => self.watchers[at].request_progress(stream),
            13 => {
                let id = FrontId(self.watchers[at].front() as u16);
                let front = self.node.as_mut().map(|node| node.front(id));
                self.watchers[at].drop_connection(front);
            }
            14 => {
                let until = self.now_ns + self.rng.below(3_000) * MS;
                self.watchers[at].stalled_until_ns = until;
                self.watchers[at].read_one_in = 1 + self.rng.below(8);
            }
            _ => {}
        }
    }

    fn spec(&mut self) -> Spec {
        let (key, range_end): (Vec<u8>, Vec<u8>) = match self.rng.below(6) {
            0 => (self.key(), Vec::new()),
            1 => (b"key-05".to_vec(), b"key-15".to_vec()),
            2 => (b"other-".to_vec(), b"other.".to_vec()),
            3 => (self.key(), vec![0]),
            4 => (b"\0".to_vec(), vec![0]),
            _ => (b"key-".to_vec(), b"n".to_vec()),
        };
        let filter = self.rng.below(6);
        Spec {
            key,
            range_end,
            prev_kv: self.rng.one_in(2),
            no_put: filter == 0,
            no_delete: filter == 1,
            fragment: self.rng.one_in(2),
            progress: self.rng.one_in(2),
        }
    }

    /// Connects disconnected clients, and delivers some of what clients have sent.
    fn deliver_requests(&mut self) {
        if !self.is_ready {
            return;
        }
        let node = self.node.as_mut().expect("the node runs");
        for number in 0..usize::from(self.front_count) {
            let front = node.front(FrontId(number as u16));
            if self.writers.len() <= number {
                let id = front.at(self.now_ns).connect(None);
                self.writers.push(Writer {
                    id: id.expect("below the connection limit"),
                    raw: Connection::new(Options::default()),
                    puts: BTreeMap::new(),
                    last: 0,
                });
            }
            let writer = &mut self.writers[number];
            let mut connection = front
                .at(self.now_ns)
                .connection(writer.id)
                .expect("it is connected");
            if connection.can_read() {
                let bytes = writer.raw.to_send();
                let count = bytes.len().min(1 + self.rng.below(200_000) as usize);
                connection.received(&bytes[..count]);
                writer.raw.sent(count);
            }
        }
        for watcher in &mut self.watchers {
            let front = node.front(FrontId(watcher.front() as u16));
            if !watcher.is_connected() && self.rng.one_in(4) {
                watcher.connect(front, self.now_ns);
            }
            let most = 1 + self.rng.below(300) as usize;
            watcher.send_requests(front, most, self.now_ns);
        }
    }

    /// Delivers some of what the fronts have sent.
    fn deliver_responses(&mut self) {
        let node = self.node.as_mut().expect("the node runs");
        for (writer, number) in self.writers.iter_mut().zip(0..) {
            let front = node.front(FrontId(number));
            let mut connection = front
                .at(self.now_ns)
                .connection(writer.id)
                .expect("it is connected");
            let bytes = connection.output().to_vec();
            connection.sent(bytes.len());
            let Writer { raw, puts, .. } = writer;
            receive(raw, &bytes, |reply| {
                let put = puts.remove(&reply.id);
                if let (Some((key, value)), Reply::Put { .. }) = (put, &reply.body) {
                    let revision = reply.header.revision;
                    assert!(self.history.has_put(revision, &key, &value), "it is lost");
                    self.acknowledged += 1;
                }
            });
        }
        for watcher in &mut self.watchers {
            let late =
                watcher.stalled_until_ns > self.now_ns || !self.rng.one_in(watcher.read_one_in);
            if (late && !self.ending) || !watcher.is_connected() {
                continue;
            }
            let most = if self.ending {
                usize::MAX
            } else {
                1 + self.rng.below(100_000) as usize
            };
            let front = node.front(FrontId(watcher.front() as u16));
            watcher.receive_responses(front, most, self.now_ns, &self.history);
        }
    }

    /// Runs one turn of the replica's worker, and then of most other workers.
    fn turn(&mut self) -> Result<(), Stopped> {
        let node = self.node.as_mut().expect("the node runs");
        let was_ready = self.is_ready;
        for output in node.turn(self.now_ns)? {
            assert!(matches!(output, ReplicaOutput::Ready), "{output:?}");
            (self.is_ready, self.bootstrapped) = (true, true);
        }
        if self.is_ready {
            let (snapshot, horizon) = node.published();
            self.history.observe(&snapshot, horizon);
        }
        for number in 0..self.front_count {
            if !was_ready || self.ending || !self.rng.one_in(3) {
                node.run_front(FrontId(number), self.now_ns);
            }
        }
        Ok(())
    }

    /// From now on every client reads and nothing fails, until all events are delivered.
    fn finish(&mut self) -> MessageCounts {
        self.ending = true;
        if self.disk.is_cut() || self.cuts {
            self.end_process(true);
            self.start();
        }
        if self.node.is_none() {
            self.start();
        }
        for _ in 0..4_000 {
            self.now_ns += MS;
            self.deliver_requests();
            self.turn().expect("nothing fails any more");
            self.node().log_step(10).expect("nothing fails any more");
            self.node().checkpoint_step().expect("nothing fails");
            self.deliver_responses();
        }
        let mut all = MessageCounts::default();
        for watcher in &self.watchers {
            watcher.check_all(&self.history);
            all.add(&watcher.counts);
        }
        all
    }
}

fn run(seed: u64) -> (MessageCounts, [u64; 3]) {
    let steps = number("QUOIN_SIM_STEPS").unwrap_or(4_000);
    let mut simulation = WatchSimulation::new(seed, draw_fronts(seed));
    for _ in 0..steps {
        simulation.step();
    }
    let counts = simulation.finish();
    simulation.end_process(false);
    let revisions = simulation.history.len() as u64;
    (
        counts,
        [simulation.acknowledged, revisions, simulation.refusals],
    )
}

#[test]
fn watches_tell_everything_once_in_order_and_whole() {
    let check = |seed: u64| {
        let once = catch_unwind(AssertUnwindSafe(|| {
            let once = run(seed);
            assert_eq!(once, run(seed), "one seed, two histories");
            once
        }));
        once.unwrap_or_else(|_| panic!("seed {seed} failed: QUOIN_SIM_SEED={seed} runs it alone"))
    };
    if let Some(seed) = number("QUOIN_SIM_SEED") {
        println!("{:?}", check(seed));
        return;
    }
    let budget = budget() / 2;
    let begun = Instant::now();
    let (mut seeds, mut sums, mut all) = (0, [0; 3], MessageCounts::default());
    while seeds < 6 || begun.elapsed() < budget {
        let (one, added) = check(seeds);
        seeds += 1;
        sums = std::array::from_fn(|at| sums[at] + added[at]);
        all.add(&one);
    }
    let [writes, revisions, refusals] = sums;
    println!("{seeds} seeds, twice each: {writes} puts, {revisions} revisions, {all:?}");
    // Every kind of case has occurred.
    assert!(refusals > 100, "{refusals} messages have met a full inbox");
    assert!(all.events > 1_000 && all.resumed > 10, "{all:?}");
    assert!(
        all.progress > 10 && all.compacted > 0 && all.fragmented > 0,
        "{all:?}"
    );
}
