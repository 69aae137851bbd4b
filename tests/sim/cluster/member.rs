//! A member on its simulated disk: it runs, stalls, crashes and starts again.

mod alter;

use super::clients::NOBODY;
use super::order::Front;
use super::{MS, SECOND};
use crate::node::{Node, Settings, Stopped, front_config};
use crate::values::value;
use quoin_etcd::cluster::MemberRefusal;
use quoin_etcd::ids::MemberId;
use quoin_front::FrontConfig;
use quoin_front::login::tokens::Tokens;
use quoin_node_base::cluster_version::{MINIMUM, SUPPORTED};
use quoin_node_base::messages::{FrontId, FrontInput};
use quoin_node_base::roster::Roster;
use quoin_node_base::waiters::WaiterId;
use quoin_protocol::api::{PublishMemberRequest, PutRequest, Request};
use quoin_replica::cluster::snapshot;
use quoin_replica::consensus::RaftMessage;
use quoin_replica::messages::{ReplicaInput, ReplicaOutput};
use quoin_replica::peer::message::{PeerBody, PeerMessage};
use quoin_replica::{CheckpointConfig, Replica};
use quoin_state::apply::member_record;
use quoin_state::command::{BatchBuilder, Incarnation};
use quoin_state::limits::APPLY_STEPS_PER_TURN;
use quoin_state::rng::Rng;
use quoin_storage::disk::Disk;
use quoin_storage::disk::sim::{Fault, SimDisk};
use quoin_storage::tree::{self, TreeOptions};
use std::sync::Arc;

/// The front for watches, or for the clients that some runs have in their place.
pub const WATCH_FRONT: FrontId = FrontId(1);

/// The front of the clients whose history is checked. Tests stand in for the first front.
pub const CLIENT_FRONT: FrontId = FrontId(2);

/// The size of a log segment.
pub const SEGMENT_BYTES: u64 = 64 * 4096;

/// The offset of the first batch in a log segment, after the header.
pub const FIRST_BATCH: u64 = 2 * 4096;

/// An entry handed to the log: its index and term, and a checksum of its data.
pub type LoggedEntry = (u64, u64, u32);

/// The outputs of a member.
#[derive(Default)]
pub struct Outputs {
    pub messages: Vec<PeerMessage>,
    /// The messages from the replica to the member's first front.
    pub inputs: Vec<FrontInput>,
    pub entries: Vec<LoggedEntry>,
    /// The replies to requests to change the members.
    pub changes: Vec<(WaiterId, Result<u64, MemberRefusal>)>,
    /// Whether the member has finished everything that it had accepted, and can stop.
    pub has_drained: bool,
    /// The loads of pages for which entries have waited.
    pub loads: u64,
}

/// What a member that is down has on its disk.
pub struct Stored {
    pub term: u64,
    /// The term and the index of the last entry in its log.
    pub last_entry: (u64, u64),
    /// Its own record; `None` if it has applied its removal.
    pub own: Option<quoin_etcd::Member>,
}

/// Whether a member can run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It has a store.
    Serving,
    /// It waits for its first snapshot.
    Joining,
    /// Its store is set aside as damaged. It waits for a snapshot with the first entry until the
    /// second time, and then tries the store again.
    Repairing(u64, u64),
    /// It was removed, and has stopped for good.
    Gone,
}

pub struct Member {
    pub id: u64,
    /// Its position in the cluster. A member that is added takes that of one that has left.
    pub place: usize,
    pub role: Role,
    voters: Vec<u64>,
    pub disk: SimDisk,
    pub node: Option<Node>,
    /// Whether the member has reported since its start that it is ready.
    pub is_ready: bool,
    /// Collects the writes that tests send straight to the replica.
    pub builder: BatchBuilder,
    boot: u64,
    /// Whether the member's log has ever contained the first entry.
    is_bootstrapped: bool,
    /// The member's own clock, and its speed in thousandths of the true speed.
    pub clock_ns: u64,
    clock_rate: u64,
    /// The member does nothing before this time: its process was paused, or has ended.
    idle_until_ns: u64,
    /// The disk works in one step out of this many.
    disk_in: u64,
    /// Checkpoints make no progress, as if the tree were on a disk of its own that hangs.
    pub has_hung_tree: bool,
    /// When the faults of the disk end.
    disk_works_at_ns: u64,
    /// The number of the first disk operation that fails; `u64::MAX` if none does.
    failing_operation: u64,
    /// The segment of the log in which a bit was flipped.
    damaged: Option<String>,
    /// The member was asked to stop, and starts again at this time.
    stops_until_ns: Option<u64>,
    pub checks_at_start: bool,
    /// Other applications take the space on the disk. They leave enough for a small tree to grow, but
    /// not for another segment of the log.
    pub has_full_disk: bool,
    /// Whether the disk was ever full. If so, the log may lack entries that other members need.
    pub had_full_disk: bool,
    /// The space that the member reserves for its tree from its next start on. Its disk counts as full
    /// if there is less.
    pub reserve_bytes: u64,
    /// How many bytes of the log the member keeps for others. By default it keeps everything.
    pub log_bytes_kept: u64,
    /// See [`Settings::steps_per_turn`].
    pub steps_per_turn: u64,
    /// See [`Settings::shared_front`].
    pub shared_front: Option<FrontId>,
    /// See [`Settings::inbox_capacity`].
    pub inbox_capacity: usize,
    /// The newest cluster version that its release supports.
    pub supported_version: u8,
    /// Its `--leader-priority` from its next start on.
    pub priority: i32,
    /// Whether it reports neither a priority nor that it should not lead, so that transfers to it may fail.
    pub hides_priority: bool,
    /// A value in its store was changed on purpose.
    pub is_altered: bool,
    /// What it publishes besides its id and its version.
    pub description: quoin_etcd::Member,
    /// Why the member has stopped by itself, or has refused to start.
    pub stopped: String,
}

fn builder(incarnation: Incarnation) -> BatchBuilder {
    BatchBuilder::new(incarnation, 0, 64 << 10, 100)
}

/// Clears the *reject hint* of a heartbeat or its response.
fn remove_priority(message: &mut PeerMessage) {
    if let PeerBody::Raft(raft) = &mut message.body
        && (raft.is_heartbeat() || raft.is_heartbeat_response())
    {
        let mut bytes = Vec::new();
        raft.encode(&mut bytes);
        bytes[42..50].fill(0);
        *raft = RaftMessage::decode(message.from, message.to, bytes.into()).expect("it is valid");
    }
}

impl Member {
    pub fn new(id: u64, voters: &[u64], rng: &mut Rng) -> Member {
        Member {
            id,
            place: voters.iter().position(|voter| *voter == id).unwrap_or(0),
            role: Role::Serving,
            voters: voters.to_vec(),
            disk: SimDisk::new(rng.next_u64()),
            node: None,
            is_ready: false,
            builder: builder(Incarnation {
                member: id,
                boot: 0,
            }),
            boot: 0,
            is_bootstrapped: false,
            clock_ns: rng.below(1_000 * SECOND),
            clock_rate: 950 + rng.below(100),
            idle_until_ns: 0,
            disk_in: 1 + rng.below(2),
            has_hung_tree: false,
            disk_works_at_ns: u64::MAX,
            failing_operation: u64::MAX,
            damaged: None,
            stops_until_ns: None,
            checks_at_start: true,
            has_full_disk: false,
            had_full_disk: false,
            reserve_bytes: 0,
            log_bytes_kept: u64::MAX,
            steps_per_turn: APPLY_STEPS_PER_TURN,
            shared_front: None,
            inbox_capacity: usize::MAX,
            supported_version: MINIMUM + rng.below(u64::from(SUPPORTED - MINIMUM) + 1) as u8,
            priority: 0,
            hides_priority: false,
            is_altered: false,
            description: quoin_etcd::Member::default(),
            stopped: String::new(),
        }
    }

    /// Creates a member that is added to a running cluster.
    pub fn joining(id: u64, place: usize, rng: &mut Rng) -> Member {
        Member {
            place,
            role: Role::Joining,
            is_bootstrapped: true,
            supported_version: SUPPORTED,
            ..Member::new(id, &[], rng)
        }
    }

    /// Returns whether its process exists, with or without a store, and is not about to end.
    pub fn is_awake(&self, now_ns: u64) -> bool {
        now_ns >= self.idle_until_ns && self.role != Role::Gone && self.stops_until_ns.is_none()
    }

    /// Returns whether its replica has turns.
    pub fn runs(&self, now_ns: u64) -> bool {
        self.is_up() && now_ns >= self.idle_until_ns
    }

    /// Returns the members according to its store; `None` if it is down.
    pub fn roster(&self) -> Option<Roster> {
        let node = self.node.as_ref()?;
        let conf_state = &node.replica().state_machine().meta().conf_state;
        let roster = Roster::read(&node.reader.pin(), conf_state, MemberId(self.id), &[]);
        (!conf_state.is_empty()).then_some(roster.expect("it is readable"))
    }

    /// Stores a snapshot, and starts again to install it. The disk may fail meanwhile.
    pub fn store_snapshot(&mut self, stream: &[u8], now_ns: u64) -> bool {
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        let mut flush = |writer: &mut tree::Writer, _| writer.checkpoint_now().map(drop);
        let received = snapshot::receive(&disk, stream, self.settings().tree, &mut flush);
        if let Err(error) = &received {
            let has_failed = self.disk.is_cut() || self.disk.operations() >= self.failing_operation;
            assert!(
                has_failed || self.had_full_disk,
                "member {}: {error}",
                self.id
            );
            if has_failed {
                self.end_process(true, now_ns);
            }
            return false;
        }
        self.role = Role::Serving;
        self.stop(now_ns);
        true
    }

    /// Identifies the member's front, which lives as long as the process.
    pub fn front(&self) -> Front {
        (self.id, self.boot)
    }

    /// Returns whether clients can reach the member.
    pub fn is_up(&self) -> bool {
        self.node.is_some()
    }

    pub fn receive(&mut self, mut message: PeerMessage) {
        if self.hides_priority {
            remove_priority(&mut message);
        }
        self.send(ReplicaInput::Peer(Box::new(message)));
    }

    /// Passes a message to the replica; it is lost if the process is gone.
    pub fn send(&mut self, input: impl Into<ReplicaInput>) {
        if let Some(node) = &mut self.node {
            node.send(input);
        }
    }

    /// Returns the replica of a member that runs.
    pub fn replica(&self) -> &Replica {
        self.node.as_ref().expect("it runs").replica()
    }

    /// Returns the newest revision that the member has applied.
    pub fn revision(&self) -> i64 {
        self.replica().state_machine().meta().revision
    }

    /// Sends a write to the member. No client waits for the response.
    pub fn write(&mut self, request: &Request<'_>) {
        let pushed = self.builder.push_request(NOBODY, request, None);
        pushed.expect("the batch has space");
    }

    /// Sends a put to the member; the value contains `number`.
    pub fn put(&mut self, key: u8, number: usize) {
        self.write(&Request::Put(PutRequest::new(&[key], &value(number))));
    }

    /// Ends the process until a time, by a kill, a power failure or a request to stop. Or plans a
    /// fault: a later operation of the disk fails, or the power fails during that operation.
    pub fn crash(&mut self, until_ns: u64, rng: &mut Rng) {
        let later = self.disk.operations() + 1 + rng.below(20);
        match rng.below(5) {
            0 => self.end_process(false, until_ns),
            1 => self.end_process(true, until_ns),
            2 => self.stop(until_ns),
            3 if self.is_up() => {
                let faults = [Fault::Eio, Fault::ShortWrite, Fault::FailedSync];
                self.disk.fail_at(later, faults[rng.below(3) as usize]);
                self.failing_operation = self.failing_operation.min(later);
            }
            _ => self.disk.cut_at(later),
        }
    }

    /// Returns the names of the log's segments, used or not.
    pub fn segments(&self) -> Vec<String> {
        let mut names = self.disk.list().expect("the disk works");
        names.retain(|name| name.starts_with("log-"));
        names
    }

    /// Asks the process to stop, as an operator does, and to start again at a time.
    pub fn stop(&mut self, until_ns: u64) {
        if self.is_up() {
            self.stops_until_ns = Some(until_ns);
            self.send(ReplicaInput::Drain);
        }
    }

    /// Ends the process until a time, by a kill or a power failure.
    pub fn end_process(&mut self, power_fails: bool, until_ns: u64) {
        self.node = None;
        self.stops_until_ns = None;
        // The disk for the next process has no planned faults.
        self.failing_operation = u64::MAX;
        self.disk = if power_fails || self.disk.is_cut() {
            self.disk.crash()
        } else {
            self.disk.kill()
        };
        self.idle_until_ns = until_ns;
    }

    /// Stops everything until a time.
    pub fn pause(&mut self, until_ns: u64) {
        self.idle_until_ns = until_ns;
    }

    /// Stops everything until a time, makes the disk slow, or lets it hang, be full or return wrong
    /// data until that time.
    pub fn stall(&mut self, until_ns: u64, rng: &mut Rng) {
        match rng.below(6) {
            0 | 1 => self.pause(until_ns),
            2 | 3 => self.disk_in = [1, 2, 20, 200][rng.below(4) as usize],
            4 => {
                self.hang_disk();
                self.disk_works_at_ns = until_ns;
            }
            _ if self.is_up() => {
                if self.may_have_full_disk() {
                    (self.has_full_disk, self.had_full_disk) = (true, true)
                } else {
                    self.damage_log(rng)
                }
                self.disk_works_at_ns = until_ns;
            }
            _ => {}
        }
    }

    /// Returns whether the disk may be full in random runs. The log of such a member reuses segments
    /// that others need, and not all runs have snapshots. So this is possible only on a minority.
    fn may_have_full_disk(&self) -> bool {
        self.place < self.voters.len().saturating_sub(1) / 2
    }

    /// Lets the disk work in one step out of this many.
    pub fn set_disk_pace(&mut self, steps: u64) {
        self.disk_in = steps;
    }

    /// Stops the disk for good: writes that have begun never end.
    pub fn hang_disk(&mut self) {
        self.disk_in = u64::MAX;
    }

    /// Flips a bit in a log segment that is full, if there is one. Damage to the newest write would
    /// look like a write that a power failure has interrupted.
    pub fn damage_log(&mut self, rng: &mut Rng) {
        let segments = self.segments();
        // The last ones are the segment that is being written, and spare ones.
        let full = segments.len().saturating_sub(4);
        // A log that is truncated would remove or reuse the segment.
        if full > 0 && self.damaged.is_none() && self.log_bytes_kept == u64::MAX {
            let segment = &segments[rng.below(full as u64) as usize];
            self.disk.flip_bit(segment, FIRST_BATCH, 0);
            self.damaged = Some(segment.clone());
        }
    }

    /// Corrects the data on the disk, as a mirror of the disk would.
    fn repair_log(&mut self) {
        if let Some(segment) = self.damaged.take() {
            self.disk.flip_bit(&segment, FIRST_BATCH, 0);
        }
    }

    /// Ends the faults of the disk.
    fn repair_disk(&mut self) {
        self.repair_log();
        if std::mem::take(&mut self.has_full_disk) {
            self.disk.set_capacity(u64::MAX);
        }
        (self.disk_in, self.disk_works_at_ns) = (1, u64::MAX);
    }

    /// Ends all faults, and upgrades a member that still runs an older release.
    pub fn heal(&mut self) {
        if self.supported_version < SUPPORTED {
            self.end_process(false, 0);
            self.supported_version = SUPPORTED;
        }
        self.repair_disk();
        (self.idle_until_ns, self.has_hung_tree) = (0, false);
    }

    /// Returns settings that differ between members: they must not affect what a command does.
    fn settings(&self) -> Settings {
        Settings {
            fronts: CLIENT_FRONT.0 + 1,
            real_fronts: vec![
                self.front_config(WATCH_FRONT, self.boot),
                self.front_config(CLIENT_FRONT, self.id),
            ],
            shared_front: self.shared_front,
            inbox_capacity: self.inbox_capacity,
            incarnation: Incarnation {
                member: self.id,
                boot: self.boot,
            },
            voters: self.voters.clone(),
            bootstrap: !self.is_bootstrapped,
            forced: None,
            segment_bytes: SEGMENT_BYTES,
            log_bytes_kept: self.log_bytes_kept,
            checkpoint: CheckpointConfig {
                interval_ns: (self.place as u64 + 1) * SECOND,
                log_bytes: 30_000,
                entries: 200,
                dirty_bytes: 300_000,
                dirty_bytes_pause: 600_000,
                retry_ns: 50 * MS,
                reserve_kept: self.reserve_bytes / 64,
            },
            in_flight_bytes: 1 << 20,
            uncommitted_bytes: 8 << 20,
            per_turn: 15 * (self.place + 1),
            steps_per_turn: self.steps_per_turn,
            checks_at_start: self.checks_at_start,
            priority: if self.hides_priority {
                0
            } else {
                self.priority
            },
            quota_bytes: None,
            tree: TreeOptions {
                address_space_bytes: 256 << 20,
                dirty_bytes_max: 4 << 20,
                reserve_file_bytes: self.reserve_bytes,
                write_buffer_bytes: 8 << 10 << self.place,
                ..TreeOptions::default()
            },
        }
    }

    fn front_config(&self, front: FrontId, seed: u64) -> FrontConfig {
        let mut config = front_config(front, self.id, self.boot, seed);
        config.auth.bcrypt_cost = 4;
        config.auth.secret.0[..8].copy_from_slice(&self.id.to_le_bytes());
        // The clocks of the members differ by many minutes.
        config.auth.tokens = Arc::new(Tokens::Simple(u64::MAX));
        config
    }

    /// Stops the threads that read for the replica, or lets them go on.
    pub fn stall_jobs(&mut self, are_stalled: bool) {
        self.node.as_mut().expect("it runs").are_jobs_stalled = are_stalled;
    }

    /// Publishes what the member supports, if the cluster does not know it yet.
    pub fn publish(&mut self) {
        let Some(node) = &self.node else {
            return;
        };
        let record = quoin_etcd::Member {
            id: MemberId(self.id),
            supported_version: self.supported_version,
            ..self.description.clone()
        };
        let record = record.encode();
        let stored = node.reader.pin();
        if member_record(&stored, self.id).expect("it is readable") != Some(&record) {
            let request = Request::PublishMember(PublishMemberRequest {
                member_id: self.id,
                record: &record,
            });
            // If the batch is full, a later call repeats it.
            let _ = self.builder.push_request(NOBODY, &request, None);
        }
    }

    /// Reads the disk of a member that is down.
    pub fn inspect(&mut self, rng: &mut Rng) -> Stored {
        self.start(rng);
        let node = self.node.as_ref().expect("its disk works");
        let initial_member = quoin_etcd::Member {
            id: MemberId(self.id),
            ..Default::default()
        };
        let stored = Stored {
            term: node.first_term,
            last_entry: node.first_entry,
            own: self.roster().map_or(Some(initial_member), |roster| {
                roster.member(MemberId(self.id)).cloned()
            }),
        };
        self.end_process(false, 0);
        stored
    }

    /// Does what `--force-new-cluster` does before a server serves. Then the power fails.
    pub fn force(&mut self, own: quoin_etcd::Member, rng: &mut Rng) {
        let settings = Settings {
            forced: Some(own),
            ..self.settings()
        };
        if let Err(Stopped(why)) = Node::start(&self.disk, &settings, rng.next_u64(), 0) {
            panic!("member {} cannot go on alone: {why}", self.id);
        }
        self.end_process(true, 0);
    }

    fn start(&mut self, rng: &mut Rng) {
        self.boot += 1;
        if rng.one_in(3) {
            self.supported_version = SUPPORTED;
        }
        let settings = self.settings();
        match Node::start(&self.disk, &settings, rng.next_u64(), self.clock_ns) {
            Ok(node) => {
                assert_eq!(self.damaged, None, "member {} ignores damage", self.id);
                self.node = Some(node);
                self.is_ready = false;
                self.is_bootstrapped = true;
                self.builder = builder(settings.incarnation);
            }
            Err(Stopped(_)) if self.disk.is_cut() => self.disk = self.disk.crash(),
            Err(Stopped(why)) => {
                let damaged = self.damaged.as_ref();
                let is_expected = damaged.is_some_and(|segment| why.contains(segment));
                assert!(is_expected, "member {} refuses to start: {why}", self.id);
                self.stopped = why;
                self.repair_log();
            }
        }
    }

    /// Lets the member work for a while; returns what it has produced.
    pub fn run(&mut self, now_ns: u64, passed_ns: u64, rng: &mut Rng) -> Outputs {
        self.clock_ns += passed_ns * self.clock_rate / 1_000;
        let mut outputs = Outputs::default();
        if now_ns >= self.disk_works_at_ns {
            self.repair_disk();
        }
        if matches!(self.role, Role::Repairing(_, until_ns) if now_ns >= until_ns) {
            self.role = Role::Serving;
        }
        if now_ns < self.idle_until_ns || self.role != Role::Serving {
            return outputs;
        }
        if self.has_full_disk {
            let used = self.disk.used_bytes();
            self.disk.set_capacity(used + SEGMENT_BYTES - 4096);
        }
        if self.node.is_none() {
            self.start(rng);
        }
        if let Err(Stopped(why)) = self.work(&mut outputs, rng) {
            let has_failed = self.disk.operations() >= self.failing_operation;
            let is_expected = self.disk.is_cut() || self.is_altered || has_failed;
            assert!(is_expected, "member {} stopped: {why}", self.id);
            self.stopped = why;
            // After a failed operation the machine may go on. Then writes survive even if they are not
            // on the disk yet.
            let power_fails = !has_failed || rng.one_in(2);
            self.end_process(power_fails, now_ns + rng.below(3 * SECOND));
            // Outputs that a process has not sent when it ends are lost.
            outputs = Outputs::default();
        }
        if self.hides_priority {
            outputs.messages.iter_mut().for_each(remove_priority);
        }
        if let Some(until_ns) = self.stops_until_ns.filter(|_| outputs.has_drained) {
            self.end_process(false, until_ns);
        }
        outputs
    }

    fn work(&mut self, outputs: &mut Outputs, rng: &mut Rng) -> Result<(), Stopped> {
        let Some(node) = &mut self.node else {
            return Ok(());
        };
        for output in node.turn(self.clock_ns)? {
            match output {
                ReplicaOutput::Peer(message) => outputs.messages.push(*message),
                ReplicaOutput::Front(_, FrontInput::MembersChanged(waiter, result)) => {
                    outputs.changes.push((waiter, result))
                }
                ReplicaOutput::Front(FrontId(0), input) => outputs.inputs.push(input),
                ReplicaOutput::Ready => self.is_ready = true,
                ReplicaOutput::Drained => outputs.has_drained = true,
                other => panic!("nobody has asked for {other:?}"),
            }
        }
        outputs.entries = node.take_logged();
        node.run_front(WATCH_FRONT, self.clock_ns);
        if rng.one_in(self.disk_in) {
            node.log_step(1 + rng.below(6) as usize)?;
            if !self.has_hung_tree {
                node.checkpoint_step()?;
                outputs.loads += u64::from(node.load_step());
            }
        }
        Ok(())
    }

    /// Returns the index of the last entry that the member has applied; `None` if it is down.
    pub fn applied(&self) -> Option<u64> {
        let node = self.node.as_ref()?;
        Some(node.replica().state_machine().meta().applied_index)
    }

    /// Returns how often the member has compared its data with that of the others since its start.
    pub fn comparisons(&self) -> u64 {
        let node = self.node.as_ref();
        node.map_or(0, |node| node.replica().counts().corruption_checks)
    }

    /// Describes the member for a report.
    pub fn describe(&self) -> String {
        match &self.node {
            None => format!("member {} is down: {:?}", self.id, self.role),
            Some(node) => {
                let meta = node.replica().state_machine().meta();
                format!(
                    "member {} leads in {:?}, has applied entry {} of term {}, revision {}, has \
                     compared {} times, and knows {:?}",
                    self.id,
                    node.replica().led_term(),
                    meta.applied_index,
                    meta.applied_term,
                    meta.revision,
                    self.comparisons(),
                    self.roster()
                )
            }
        }
    }
}
