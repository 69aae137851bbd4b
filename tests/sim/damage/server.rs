//! A node with one front and one client, and the damage to its tree file.

use crate::node::{Node, Stopped, TREE, front_config};
use crate::watching::client::receive;
use crate::{MS, rules};
use quoin_client::raw::{Connection, Options};
use quoin_front::ConnectionId;
use quoin_node_base::messages::FrontId;
use quoin_protocol::api::{Error, Request};
use quoin_protocol::wire::Reply;
use quoin_replica::cluster::install::INSTALL;
use quoin_replica::cluster::snapshot::{self, SnapshotSource};
use quoin_replica::messages::ReplicaOutput;
use quoin_state::rng::Rng;
use quoin_storage::disk::Disk;
use quoin_storage::disk::sim::SimDisk;
use quoin_storage::mvcc::{Horizon, Revision, View};
use quoin_storage::page::{PAGE_SIZE, PageId};
use quoin_storage::tree::{self, TreeOptions};
use std::collections::BTreeMap;
use std::sync::Arc;

const FRONT: FrontId = FrontId(0);

pub type Pairs = BTreeMap<Vec<u8>, Vec<u8>>;

#[derive(Debug, PartialEq, Eq)]
pub enum CallResult {
    /// A write has succeeded; the store had this revision afterwards.
    Written(i64),
    Pairs(Pairs),
    Refused(Option<Error>),
}

/// A flipped bit, and its page as it was afterwards.
struct Flip {
    at: usize,
    bit: u8,
    page: Vec<u8>,
}

pub struct Server {
    pub disk: SimDisk,
    pub now_ns: u64,
    /// When the file was last damaged.
    pub damaged_ns: u64,
    /// Whether a write or the purge has met damage since the start.
    pub has_reported_damage: bool,
    /// The responses that have arrived, by the ids of their requests.
    pub answers: BTreeMap<u64, CallResult>,
    node: Node,
    id: ConnectionId,
    client: Connection,
    sent: u64,
    unanswered: u64,
    boot: u64,
    is_ready: bool,
    flips: Vec<Flip>,
}

impl Server {
    pub fn new(seed: u64) -> Server {
        Server::start(SimDisk::new(seed), 1, 0).expect("it starts")
    }

    /// Starts a process, and runs it until it serves.
    pub fn start(disk: SimDisk, boot: u64, now_ns: u64) -> Result<Server, Stopped> {
        let mut settings = rules::settings(boot);
        (settings.bootstrap, settings.in_flight_bytes) = (boot == 1, 4 << 20);
        (settings.steps_per_turn, settings.tree.extent_bytes) = (10, 16 << 10);
        settings.checkpoint.interval_ns = 100 * MS;
        settings.real_fronts = vec![front_config(FRONT, 1, boot, boot)];
        settings.shared_front = Some(FRONT);
        let mut node = Node::start(&disk, &settings, boot, now_ns)?;
        let id = node.front(FRONT).at(now_ns).connect(None);
        let mut server = Server {
            disk,
            now_ns,
            damaged_ns: 0,
            has_reported_damage: false,
            answers: BTreeMap::new(),
            node,
            id: id.expect("below the connection limit"),
            client: Connection::new(Options::default()),
            sent: 0,
            unanswered: 0,
            boot,
            is_ready: false,
            flips: Vec::new(),
        };
        while !server.is_ready {
            server.try_step()?;
        }
        Ok(server)
    }

    /// Ends the process, restores the damaged pages that were not written again, and starts.
    pub fn restart(&mut self, power_fails: bool) {
        while let Some(Flip { at, bit, page }) = self.flips.pop() {
            if self.file()[at / PAGE_SIZE * PAGE_SIZE..][..PAGE_SIZE] == page {
                self.disk.flip_bit(TREE, at as u64, bit);
            }
        }
        let disk = if power_fails {
            self.disk.crash()
        } else {
            self.disk.kill()
        };
        *self = Server::start(disk, self.boot + 1, self.now_ns).expect("it starts");
    }

    fn file(&self) -> Vec<u8> {
        self.disk.bytes(TREE).expect("there is a tree")
    }

    fn flip(&mut self, at: usize, bit: u8) {
        self.disk.flip_bit(TREE, at as u64, bit);
        let page = self.file()[at / PAGE_SIZE * PAGE_SIZE..][..PAGE_SIZE].to_vec();
        self.flips.push(Flip { at, bit, page });
        self.damaged_ns = self.now_ns;
    }

    /// Flips a bit of any page but the meta pages, often among its slots.
    pub fn damage(&mut self, rng: &mut Rng) {
        let pages = (self.file().len() / PAGE_SIZE) as u64 - PageId::FIRST.number();
        let within = [64, PAGE_SIZE as u64][rng.below(2) as usize];
        if pages > 0 {
            let at = PageId::FIRST.plus(rng.below(pages)).offset() + rng.below(within);
            self.flip(at as usize, rng.below(8) as u8);
        }
    }

    /// Damages the leaves of the key tree that contain a key.
    pub fn damage_leaves_with(&mut self, key: &[u8]) {
        let file = self.file();
        for at in (2..file.len() - key.len()).filter(|at| file[*at..].starts_with(key)) {
            // In a leaf of the key tree, the key follows its length and that of its value.
            if file[at - 4..at - 2] == (key.len() as u16).to_le_bytes() {
                self.flip(at, 0);
            }
        }
        assert!(!self.flips.is_empty(), "no checkpoint contains the key");
    }

    pub fn send(&mut self, request: &Request<'_>) -> u64 {
        (self.sent, self.unanswered) = (self.sent + 1, self.unanswered + 1);
        self.client
            .request(request, self.sent)
            .expect("it fits a frame");
        self.sent
    }

    /// Runs until all requests are answered.
    pub fn finish(&mut self) {
        let limit_ns = self.now_ns + 20_000 * MS;
        while self.unanswered > 0 {
            assert!(self.now_ns < limit_ns, "a request is not answered");
            self.step();
        }
    }

    pub fn answer(&mut self, id: u64) -> CallResult {
        self.finish();
        self.answers.remove(&id).expect("it was sent")
    }

    pub fn call(&mut self, request: &Request<'_>) -> CallResult {
        let id = self.send(request);
        self.answer(id)
    }

    pub fn run_for(&mut self, ns: u64) {
        (0..ns / MS).for_each(|_| self.step());
    }

    pub fn step(&mut self) {
        self.try_step().expect("the server goes on");
    }

    /// Runs everything once, for a millisecond.
    fn try_step(&mut self) -> Result<(), Stopped> {
        self.now_ns += MS;
        let (now_ns, front) = (self.now_ns, self.node.front(FRONT));
        let mut connection = front
            .at(now_ns)
            .connection(self.id)
            .expect("it is connected");
        if self.is_ready && connection.can_read() {
            let count = self.client.to_send().len();
            connection.received(self.client.to_send());
            self.client.sent(count);
        }
        for output in self.node.turn(now_ns)? {
            match output {
                ReplicaOutput::Ready => self.is_ready = true,
                ReplicaOutput::Damage(_) => self.has_reported_damage = true,
                _ => {}
            }
        }
        self.node.log_step(10)?;
        self.node.checkpoint_step()?;
        let front = self.node.front(FRONT);
        let mut connection = front
            .at(now_ns)
            .connection(self.id)
            .expect("it is connected");
        let bytes = connection.output().to_vec();
        connection.sent(bytes.len());
        receive(&mut self.client, &bytes, |reply| {
            let answer = match &reply.body {
                Reply::Range { kvs, .. } => {
                    let pairs = kvs.iter().map(|kv| (kv.key.to_vec(), kv.value.to_vec()));
                    CallResult::Pairs(pairs.collect())
                }
                Reply::Refused(refusal) => CallResult::Refused(refusal.error()),
                _ => CallResult::Written(reply.header.revision),
            };
            self.answers.insert(reply.id, answer);
            self.unanswered -= 1;
        });
        Ok(())
    }

    /// Returns the values of the published puts after a revision; `None` if they are damaged.
    pub fn puts_after(&self, revision: i64) -> Option<Vec<Vec<u8>>> {
        let ((tree, horizon), mut values) = (self.node.published(), Vec::new());
        let read = View::new(&tree, horizon).events(Revision::first(revision + 1), &mut |event| {
            values.push(
                event
                    .value
                    .decompress(event.key)
                    .expect("a sound value")
                    .into_owned(),
            );
            Ok(true)
        });
        read.ok().map(|_| values)
    }

    /// Sends a snapshot to a new member, and returns its pairs; `None` if the sender meets damage.
    pub fn snapshot(&self) -> Option<Pairs> {
        let (reader, mut stream) = (&self.node.reader, Vec::new());
        let mut source = SnapshotSource::begin(reader, 1, 1, 0).ok()??;
        while source.remaining() > 0 {
            source.step(reader, &mut stream).ok()?;
        }
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
        let options = TreeOptions {
            address_space_bytes: 1 << 30,
            ..TreeOptions::default()
        };
        snapshot::receive(&disk, &stream[..], options, &mut |_, _| Ok(())).expect("it is valid");
        let copy = tree::open_read_only(&*disk, INSTALL).expect("it was received");
        let reader = copy.reader().expect("a slot");
        let (tree, mut pairs) = (reader.pin(), Pairs::new());
        let view = View::new(&tree, Horizon::decode(tree.user_data()).expect("a horizon"));
        let read = view.unpurged_events(Revision::NONE, &mut |event| {
            if event.tombstone {
                pairs.remove(event.key)
            } else {
                pairs.insert(
                    event.key.to_vec(),
                    event
                        .value
                        .decompress(event.key)
                        .expect("a sound value")
                        .into_owned(),
                )
            };
            Ok(true)
        });
        read.expect("the copy is sound");
        Some(pairs)
    }
}
