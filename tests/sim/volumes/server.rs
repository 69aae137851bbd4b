//! A machine with a volume, and the process that runs on it.

use super::volume::{Store, Volume};
use crate::node::{self, Node, Settings, Stopped};
use crate::{MS, SECOND};
use quoin_etcd::Member;
use quoin_etcd::ids::{DirectoryId, MemberId};
use quoin_node_base::cluster_version::SUPPORTED;
use quoin_node_base::messages::{FrontInput, FrontMessage};
use quoin_node_base::roster::Roster;
use quoin_protocol::api::{PublishMemberRequest, PutRequest, Request};
use quoin_replica::CheckpointConfig;
use quoin_replica::cluster::self_managing::acceptor::Acceptor;
use quoin_replica::cluster::self_managing::peer_statuses::PeerStatuses;
use quoin_replica::cluster::self_managing::store::LocalStore;
use quoin_replica::cluster::self_managing::wait::Wait;
use quoin_replica::messages::{ReplicaInput, ReplicaOutput};
use quoin_replica::peer::message::PeerMessage;
use quoin_replica::peer::server_status::{ClusterView, Contents};
use quoin_state::apply::{history_id, set_history_id};
use quoin_state::command::{BatchBuilder, INTERNAL_FRONT, Incarnation};
use quoin_state::limits::APPLY_STEPS_PER_TURN;
use quoin_state::rng::Rng;
use quoin_storage::mvcc::View;
use quoin_storage::tree::{Interval, TreeOptions};
use std::num::NonZeroU64;

pub struct Server {
    at: usize,
    /// The number of servers in its list.
    pub listed: usize,
    /// How far its clock is ahead.
    skew_ms: u64,
    pub volume: Volume,
    pub process: Option<Process>,
    /// It does not start before this time.
    pub down_until_ns: u64,
    /// Whether it has `--force-new-cluster`, and that is not used up.
    pub is_to_force: bool,
    /// Whether it lacks `--initial-cluster-state=auto`.
    pub is_static: bool,
    /// Whether it has been a voter of a healthy cluster, and nobody has tampered with it since.
    pub is_untouched: bool,
}

pub struct Process {
    /// `None` without a store, or with a blank one.
    pub node: Option<Node>,
    builder: Option<BatchBuilder>,
    pub started_ns: u64,
    pub is_attached: bool,
    /// The directory that it reserves if its volume has no agreement.
    pub reserved: DirectoryId,
    pub acceptor: Acceptor,
    /// The servers that have asked it, and want it.
    pub askers: Vec<Member>,
    /// The members that have answered at other URLs than their own.
    pub found_elsewhere: Vec<Member>,
    /// The responses of its last round, and why it waits after them.
    pub statuses: PeerStatuses,
    pub wait: Option<Wait>,
}

/// Returns the entry of a server in the list.
pub fn listed(at: usize) -> Member {
    Member {
        id: MemberId(at as u64 + 1),
        name: format!("m{at}"),
        peer_urls: vec![format!("http://m{at}:1")],
        ..Member::default()
    }
}

pub fn tree_options() -> TreeOptions {
    TreeOptions {
        address_space_bytes: 64 << 20,
        dirty_bytes_max: 4 << 20,
        reserve_file_bytes: 0,
        ..TreeOptions::default()
    }
}

fn settings(store: &Store, boot: u64) -> Settings {
    Settings {
        fronts: crate::node::FRONTS,
        real_fronts: Vec::new(),
        shared_front: None,
        inbox_capacity: usize::MAX,
        incarnation: Incarnation {
            member: store.member.0,
            boot,
        },
        voters: store.initial_members.iter().map(|id| id.0).collect(),
        bootstrap: !store.initial_members.is_empty(),
        forced: None,
        segment_bytes: 16 * 4096,
        log_bytes_kept: 100_000,
        checkpoint: CheckpointConfig {
            interval_ns: 3 * SECOND,
            log_bytes: 30_000,
            entries: 200,
            dirty_bytes: 300_000,
            dirty_bytes_pause: 600_000,
            retry_ns: 50 * MS,
            reserve_kept: 0,
        },
        in_flight_bytes: 1 << 20,
        uncommitted_bytes: 8 << 20,
        per_turn: 100,
        steps_per_turn: APPLY_STEPS_PER_TURN,
        checks_at_start: false,
        priority: 0,
        quota_bytes: None,
        tree: tree_options(),
    }
}

impl Server {
    pub fn new(at: usize, listed: usize, rng: &mut Rng) -> Server {
        Server {
            at,
            listed,
            skew_ms: rng.below(60_000),
            volume: Volume::default(),
            process: None,
            down_until_ns: 0,
            is_to_force: false,
            is_static: false,
            is_untouched: false,
        }
    }

    pub fn list(&self) -> Vec<Member> {
        (0..self.listed).map(listed).collect()
    }

    /// Returns its name and its peer URLs.
    pub fn description(&self) -> Member {
        Member {
            id: MemberId::NONE,
            ..listed(self.at)
        }
    }

    pub fn member(&self) -> Option<MemberId> {
        Some(self.volume.store.as_ref()?.member)
    }

    pub fn node(&self) -> Option<&Node> {
        self.process.as_ref()?.node.as_ref()
    }

    pub fn is_attached(&self) -> bool {
        self.process.as_ref().is_some_and(|it| it.is_attached)
    }

    pub fn wait(&self) -> Option<&Wait> {
        self.process.as_ref()?.wait.as_ref()
    }

    pub fn leader(&self) -> Option<MemberId> {
        MemberId::decode(self.node()?.replica().counts().leader)
    }

    pub fn leads(&self) -> bool {
        self.node()
            .is_some_and(|it| it.replica().led_term().is_some())
    }

    /// Returns the keys that it has applied, in the order of their revisions.
    pub fn keys(&self) -> Vec<u32> {
        let Some((snapshot, horizon)) = self.node().map(Node::published) else {
            return Vec::new();
        };
        let mut keys = Vec::new();
        let scanned = View::new(&snapshot, horizon).scan_at(Interval::ALL, 0, &mut |item| {
            let key = u32::from_be_bytes(item.key.try_into().expect("a number"));
            keys.push((item.latest.create_revision, key));
            Ok(true)
        });
        scanned.expect("the store is sound");
        keys.sort_unstable();
        keys.into_iter().map(|(_, key)| key).collect()
    }

    /// Returns what it says about its store, if it runs and has one.
    pub fn view(&self) -> Option<ClusterView> {
        let store = self.process.as_ref().and(self.volume.store.as_ref())?;
        let lone_history = (!store.has_had_others).then(|| store.first_history());
        let known = ClusterView {
            cluster: store.cluster,
            history: store.history.or(lone_history),
            leader: self.leader(),
            roster: Roster {
                members: store.known.clone(),
                removed: store.removed.clone(),
                ..Roster::default()
            },
            contents: match self.node() {
                None => Contents::Blank,
                Some(node) if node.may_write => Contents::Written,
                Some(_) => Contents::Unwritten,
            },
            is_fenced: store.is_fenced,
            ended: self.volume.ended.clone(),
            list: self.list(),
            ..ClusterView::default()
        };
        Some(match self.node() {
            None => known,
            Some(node) => known
                .with_store(&node.reader, store.member)
                .expect("it is sound"),
        })
    }

    /// Returns its store, once it has applied what it knows to be committed.
    pub fn store(&self) -> Option<LocalStore> {
        let (store, view) = (self.volume.store.as_ref()?, self.view()?);
        let counts = self.node().map(|node| node.replica().counts());
        let counts = counts.filter(|_| !self.is_attached());
        if counts.is_some_and(|it| it.applied_index < it.commit_index) {
            return None;
        }
        Some(LocalStore {
            server: Member {
                id: store.member,
                directory: Some(store.directory),
                ..self.description()
            },
            view,
            is_attached: self.is_attached(),
            whole_log: self
                .node()
                .map(|node| node.replica().log_status().whole_log),
            records_urls: store.has_had_others,
        })
    }

    /// Starts the process if that is due; returns whether there is one.
    pub fn is_due(&mut self, now_ns: u64, rng: &mut Rng) -> bool {
        if self.process.is_none() && now_ns >= self.down_until_ns {
            self.start(now_ns, rng);
        }
        self.process.is_some()
    }

    fn start(&mut self, now_ns: u64, rng: &mut Rng) {
        let mut process = Process {
            node: None,
            builder: None,
            started_ns: now_ns,
            is_attached: false,
            reserved: DirectoryId::from_random(rng.next_u64()),
            acceptor: Acceptor::new(SECOND),
            askers: Vec::new(),
            found_elsewhere: Vec::new(),
            statuses: PeerStatuses::default(),
            wait: Some(Wait::Starting),
        };
        let description = self.description();
        if let Some(store) = self.volume.store.as_mut().filter(|store| !store.is_blank) {
            for own in store.known.iter_mut().filter(|it| it.id == store.member) {
                own.name.clone_from(&description.name);
                own.supported_version = SUPPORTED;
                if !store.has_had_others {
                    own.peer_urls.clone_from(&description.peer_urls);
                }
            }
            let settings = settings(store, rng.next_u64());
            let mut config = node::config(&settings);
            config.cluster = store.cluster;
            config.members = store.known.clone().into();
            config.corruption_check_ns = 3_600 * SECOND;
            process.is_attached = self.is_static && !store.is_fenced;
            config.core.is_detached = !process.is_attached;
            config.core.started_ms = NonZeroU64::new(now_ns / MS + self.skew_ms);
            let node = Node::start_with(&store.disk, &settings, config, rng.next_u64(), now_ns);
            process.node = Some(node.expect("the store opens"));
            process.builder = Some(BatchBuilder::new(
                settings.incarnation,
                INTERNAL_FRONT,
                64 << 10,
                100,
            ));
        }
        self.process = Some(process);
    }

    /// Ends the process. It starts again at once, unless the caller says otherwise.
    pub fn stop(&mut self, power_fails: bool) {
        self.process = None;
        if let Some(Store { disk, .. }) = &mut self.volume.store {
            *disk = if power_fails {
                disk.crash()
            } else {
                disk.kill()
            };
        }
    }

    pub fn fence(&mut self) {
        self.volume.store.as_mut().expect("it has one").is_fenced = true;
        self.stop(false);
    }

    /// Does what `--force-new-cluster` does at the next start.
    pub fn force(&mut self, rng: &mut Rng) {
        let ended = self.view().and_then(|view| view.history);
        self.stop(false);
        self.volume.ended.extend(ended);
        let store = self.volume.store.as_mut().expect("it has one");
        store.directory = DirectoryId::from_random(rng.next_u64());
        store.known.retain(|member| member.id == store.member);
        store.known[0].directory = Some(store.directory);
        store.removed.clear();
        store.history = None;
        store.has_had_others = true;
        store.is_fenced = false;
        let settings = Settings {
            forced: Some(store.known[0].clone()),
            ..settings(store, 0)
        };
        Node::start(&store.disk, &settings, rng.next_u64(), 0).expect("the store opens");
        self.stop(false);
    }

    pub fn send(&mut self, input: impl Into<ReplicaInput>) {
        if let Some(node) = self.process.as_mut().and_then(|it| it.node.as_mut()) {
            node.send(input);
        }
    }

    fn propose(&mut self, request: &Request<'_>) {
        let has_leader = self.leader().is_some();
        let builder = self.process.as_mut().and_then(|it| it.builder.as_mut());
        if let Some(builder) = builder.filter(|_| has_leader) {
            builder
                .push_request(0, request, None)
                .expect("it has space");
            let batch = builder.take().expect("it has a command");
            self.send(FrontMessage::Propose(batch));
        }
    }

    pub fn put(&mut self, key: u32) {
        self.propose(&Request::Put(PutRequest::new(&key.to_be_bytes(), b"")));
    }

    /// Does what the first front and the thread that follows the members do for an attached store.
    pub fn follow_members(&mut self, view: &ClusterView) {
        let store = self.volume.store.as_mut().expect("it has one");
        let own = store.member;
        store.removed.clone_from(&view.roster.removed);
        if view.roster.member(own).is_none() {
            return;
        }
        store.known.clone_from(&view.roster.members);
        store.history = view.history;
        store.has_had_others |= store.known.len() > 1;
        let history = store.first_history().get().to_le_bytes();
        let Some(node) = self.node().filter(|_| view.roster.members.len() > 1) else {
            return;
        };
        let tree = node.reader.pin();
        let unpublished = view.roster.unpublished_record(&tree, own);
        let applied_term = node.replica().state_machine().meta().applied_term;
        let names_history = node.replica().led_term() == Some(applied_term)
            && history_id(&tree).expect("it is sound").is_none();
        drop(tree);
        if let Some(record) = unpublished.expect("it is sound") {
            self.propose(&Request::PublishMember(PublishMemberRequest {
                member_id: own.0,
                record: &record,
            }));
        }
        if names_history {
            self.propose(&set_history_id(&history));
        }
    }

    /// Runs a turn of the replica and of its disk; returns its messages, or why it has stopped.
    pub fn run(&mut self, now_ns: u64) -> Result<Vec<PeerMessage>, String> {
        let Some(node) = self.process.as_mut().and_then(|it| it.node.as_mut()) else {
            return Ok(Vec::new());
        };
        let mut messages = Vec::new();
        for output in node.turn(now_ns).map_err(|Stopped(why)| why)? {
            match output {
                ReplicaOutput::Peer(message) => messages.push(*message),
                ReplicaOutput::Front(front, FrontInput::RaftStatus(status))
                    if !status.local_reads =>
                {
                    node.send(FrontMessage::LocalReadsEnded { front });
                }
                _ => {}
            }
        }
        node.log_step(8).expect("the disk works");
        node.checkpoint_step().expect("the disk works");
        node.load_step();
        Ok(messages)
    }

    pub fn describe(&self) -> String {
        let view = self.view().unwrap_or_default();
        let places = |places: &[Member]| {
            let place = |it: &Member| format!("{:x} '{}' at {:?}", it.id, it.name, it.peer_urls);
            Vec::from_iter(places.iter().map(place)).join(", ")
        };
        format!(
            "m{}: member {:x?}, attached: {}, waits: {:?}, leader {:x?}, history {}, ended {:x?}, {:?} up to {:?} of {:?}\n  \
             members: {}; vacancies: {}; voters {:x?}; removed {:x?}",
            self.at,
            self.member(),
            self.is_attached(),
            self.wait(),
            view.leader,
            view.history_key(),
            view.ended,
            view.contents,
            view.log.map(|log| log.last),
            self.node().map(|node| node.replica().counts().log_end),
            places(&view.roster.members),
            places(&view.roster.vacancies),
            view.roster.voters,
            view.roster.removed,
        )
    }
}
