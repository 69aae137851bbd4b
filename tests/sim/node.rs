//! One node on a simulated disk: the server's workers, with the real log and the real tree.

mod fronts;
mod mail;

pub use fronts::front_config;

use super::MS;
use fronts::{FrontWorker, take_inbox};
use mail::{Mail, load};
use quoin_etcd::ids::{ClusterId, HistoryId, MemberId};
use quoin_front::{Front, FrontConfig};
use quoin_node_base::membership::Membership;
use quoin_node_base::messages::FrontId;
use quoin_replica::cluster::force::{self, NewHistory};
use quoin_replica::cluster::install::{MemberFiles, install};
use quoin_replica::consensus::{LogEntry, RecoveredLog};
use quoin_replica::jobs::{Job, JobResult, JobRunner};
use quoin_replica::log_driver::{LogDriver, LogHost, LogTask};
use quoin_replica::messages::{ReplicaInput, ReplicaOutput};
use quoin_replica::{CheckpointConfig, NextTurn, Replica, ReplicaConfig};
use quoin_state::apply::{BatchLimits, StateMachine};
use quoin_state::command::Incarnation;
use quoin_storage::disk::Disk;
use quoin_storage::disk::sim::{Rng, SimDisk};
use quoin_storage::log::{LogError, LogOptions, LogWriter, SpareJob};
use quoin_storage::mvcc::Horizon;
use quoin_storage::tree::{self, CheckpointJob, CheckpointStep, Reader, Snapshot, TreeHandle};
use quoin_worker::Worker;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

pub const TREE: &str = "tree";
/// The number of fronts in tests that do not draw one.
pub const FRONTS: u16 = 2;

/// Returns the number of fronts for a seed: 1 to 16.
pub fn draw_fronts(seed: u64) -> u16 {
    1 + Rng::new(!seed).below(16) as u16
}

/// Why a node stopped.
#[derive(Debug)]
pub struct Stopped(pub String);

/// Passes the log's reports to the replica; ignores the measured times.
struct Inbox<'n>(&'n mut Vec<ReplicaInput>);

impl LogHost for Inbox<'_> {
    fn notify(&mut self, input: ReplicaInput) {
        self.0.push(input);
    }

    fn now_ns(&mut self) -> u64 {
        0
    }

    fn wrote(&mut self, _bytes: u64, _took_ns: u64) {}
}

pub struct Node {
    /// It has the replica, and perhaps a front.
    worker: Worker,
    front_workers: BTreeMap<FrontId, FrontWorker>,
    pub mail: Mail,
    /// When the replica's worker needs its next turn.
    pub next: NextTurn,
    pub reader: Reader,
    log: LogDriver,
    shared: TreeHandle,
    /// Work for the log thread.
    log_queue: VecDeque<LogTask>,
    /// A segment that is to be prepared.
    spare: Option<SpareJob>,
    /// The running checkpoint. The replica and the log continue to work between its writes.
    checkpoint: Option<Box<CheckpointJob>>,
    /// Jobs that have not begun, and results that the replica has not received.
    jobs: Vec<Job>,
    results: Vec<JobResult>,
    runner: JobRunner,
    /// Whether no job runs, as on a core that is overloaded.
    pub are_jobs_stalled: bool,
    rng: Rng,
    /// The index, term and checksum of each entry that the last turn handed to the log.
    logged: Vec<(u64, u64, u32)>,
    /// Number of entries that were in the log but not in the tree at start.
    pub replayed: u64,
    /// Whether these entries may make the store written.
    pub may_write: bool,
    /// The term in the log at the start.
    pub first_term: u64,
    /// The term and the index of the last entry in the log at the start.
    pub first_entry: (u64, u64),
    /// Number of checkpoints that found no space.
    pub refused_checkpoints: u64,
}

pub struct Settings {
    pub incarnation: Incarnation,
    pub fronts: u16,
    /// The fronts that are real. The test stands in for the others.
    pub real_fronts: Vec<FrontConfig>,
    /// The real front that runs on the replica's worker.
    pub shared_front: Option<FrontId>,
    /// An inbox with this many messages accepts only responses.
    pub inbox_capacity: usize,
    /// The voters of a new cluster.
    pub voters: Vec<u64>,
    pub bootstrap: bool,
    /// The member's own record, if it starts with `--force-new-cluster`.
    pub forced: Option<quoin_etcd::Member>,
    pub segment_bytes: u64,
    pub log_bytes_kept: u64,
    pub checkpoint: CheckpointConfig,
    pub in_flight_bytes: usize,
    /// The maximum number of bytes that may be proposed and not committed.
    pub uncommitted_bytes: u64,
    pub per_turn: usize,
    /// The number of keys that may be deleted in one turn; see [`BatchLimits::steps`]. With a low
    /// number, short commands take several turns, as long deletes do on a server.
    pub steps_per_turn: u64,
    /// Whether the node compares its data with that of the others after its start.
    pub checks_at_start: bool,
    pub priority: i32,
    pub quota_bytes: Option<u64>,
    pub tree: tree::TreeOptions,
}

pub const CLUSTER: ClusterId = ClusterId(77);

/// Identifies an incarnation of the only member by its number.
pub fn incarnation(boot: u64) -> Incarnation {
    Incarnation { member: 1, boot }
}

pub fn config(settings: &Settings) -> ReplicaConfig {
    let mut config = ReplicaConfig::single_member(CLUSTER, settings.incarnation, settings.fronts);
    config.voters.clone_from(&settings.voters);
    config.log_bytes_kept = settings.log_bytes_kept;
    // Only the newest 30 entries stay in memory, so that slow members need entries from the disk.
    config.core.tail_entries = 30;
    config.core.priority = settings.priority;
    config.checkpoint = settings.checkpoint;
    config.in_flight_bytes = settings.in_flight_bytes;
    config.core.max_uncommitted_bytes = settings.uncommitted_bytes;
    config.commands_per_turn = settings.per_turn;
    config.slice_changes = 1;
    // In every other incarnation, a few writes make the node busy, so that its purge and its flush
    // wait.
    if (settings.incarnation.boot ^ settings.incarnation.member) % 2 == 1 {
        (config.busy_changes, config.cheap_purge_bytes) = (5, 0);
    }
    config.look_up_commands_min = 1;
    config.quota_bytes = settings.quota_bytes;
    config.tick_ns = 100 * MS;
    config.corruption_check_ns = 1_000 * MS;
    config.corruption_check_at_start = settings.checks_at_start;
    config.hashed_per_turn = 100;
    config
}

fn new_reader(tree: &TreeHandle) -> Reader {
    tree.reader().expect("a reader's slot is free")
}

impl Node {
    pub fn start(
        disk: &SimDisk,
        settings: &Settings,
        seed: u64,
        now_ns: u64,
    ) -> Result<Node, Stopped> {
        Node::start_with(disk, settings, config(settings), seed, now_ns)
    }

    /// Starts a node whose replica has these settings, instead of those from [`config`].
    pub fn start_with(
        disk: &SimDisk,
        settings: &Settings,
        config: ReplicaConfig,
        seed: u64,
        now_ns: u64,
    ) -> Result<Node, Stopped> {
        let stopped = |what: &dyn std::fmt::Display| Stopped(what.to_string());
        let disk: Arc<dyn Disk> = Arc::new(disk.clone());
        let mut options = LogOptions::new(5, seed);
        options.segment_bytes = settings.segment_bytes;
        options.free_segments_max = 2;
        let files = MemberFiles {
            disk: &disk,
            tree: (TREE, &settings.tree),
            log: (&disk, &options),
            has_had_log: false,
        };
        install(&files, &mut || Ok(())).map_err(|e| stopped(&e))?;
        let (writer, shared) =
            tree::open(disk.clone(), TREE, settings.tree.clone()).map_err(|e| stopped(&e))?;
        let limits = BatchLimits {
            steps: settings.steps_per_turn,
            ..BatchLimits::default()
        };
        let applier = StateMachine::open(writer, limits).map_err(|e| stopped(&e))?;
        options.applied_index = applier.meta().applied_index;
        // Most starts replay entries from the disk.
        let tail_bytes = [0, 2_000, usize::MAX][(seed % 3) as usize];
        let (mut log, mut recovered) =
            RecoveredLog::open(disk, options, tail_bytes).map_err(|e| stopped(&e))?;
        let replayed = recovered
            .last_index
            .saturating_sub(applier.meta().applied_index);
        let may_write = recovered.unapplied.may_write;
        if settings.bootstrap {
            recovered.bootstrap(&mut log).map_err(|e| stopped(&e))?;
        }
        let first_term = recovered.hard_state.term;
        let last = recovered.last_index;
        let first_entry = (recovered.terms.term(last).unwrap_or(0), last);
        if let Some(own) = &settings.forced {
            let stored = Membership::decode(&applier.meta().conf_state);
            let ids = stored.map_or_else(|_| settings.voters.clone(), |stored| stored.ids());
            force::remove_others(
                &mut log,
                &mut recovered,
                own,
                ids.into_iter().map(MemberId).collect(),
                NewHistory {
                    id: HistoryId::from_random(seed),
                    // The survivor has every committed entry, and the checkers follow clients across the recovery.
                    bumps: false,
                },
            )
            .map_err(|e| stopped(&e))?;
        }
        let mut replica =
            Replica::new(config, recovered, applier, seed, now_ns).map_err(|e| stopped(&e))?;
        replica.probe_with(new_reader(&shared));
        Ok(Node {
            replayed,
            may_write,
            first_term,
            first_entry,
            ..Node::assemble(replica, log, shared, settings, seed, now_ns)
        })
    }

    /// Creates the workers and the other threads of a process.
    fn assemble(
        replica: Replica,
        log: LogWriter,
        shared: TreeHandle,
        settings: &Settings,
        seed: u64,
        now_ns: u64,
    ) -> Node {
        let file = shared.page_file();
        let mut mail = Mail::new(
            settings.inbox_capacity,
            new_reader(&shared),
            shared.page_file(),
        );
        let (mut shared_front, mut front_workers) = (None, BTreeMap::new());
        for config in &settings.real_fronts {
            let (id, is_shared) = (config.front, settings.shared_front == Some(config.front));
            let config = FrontConfig {
                has_own_worker: !is_shared,
                ..config.clone()
            };
            let front = Front::new(config, new_reader(&shared), now_ns);
            mail.for_fronts.insert(id, Vec::new());
            if is_shared {
                shared_front = Some(front);
            } else {
                front_workers.insert(id, FrontWorker::new(front));
            }
        }
        Node {
            jobs: Vec::new(),
            are_jobs_stalled: false,
            results: Vec::new(),
            rng: Rng::new(seed),
            runner: JobRunner::new(new_reader(&shared), move |pages| load(&*file, pages)),
            worker: Worker::new(shared_front, Some(replica)),
            front_workers,
            mail,
            next: NextTurn {
                now: true,
                at_ns: now_ns,
                timer_ns: None,
            },
            reader: new_reader(&shared),
            log: LogDriver::new(log),
            shared,
            log_queue: VecDeque::new(),
            spare: None,
            checkpoint: None,
            logged: Vec::new(),
            replayed: 0,
            may_write: false,
            first_term: 0,
            first_entry: (0, 0),
            refused_checkpoints: 0,
        }
    }

    pub fn replica(&self) -> &Replica {
        self.worker.replica().expect("it has the replica")
    }

    /// Returns the newest published state of the store.
    pub fn published(&self) -> (Snapshot<'_>, Horizon) {
        let snapshot = self.reader.pin();
        let horizon = Horizon::decode(snapshot.user_data()).expect("a horizon");
        (snapshot, horizon)
    }

    pub fn send(&mut self, input: impl Into<ReplicaInput>) {
        self.mail.for_replica.push(input.into());
    }

    /// Passes an input to the replica at once, as its worker does before a turn.
    pub fn step(&mut self, input: impl Into<ReplicaInput>) {
        self.worker.step_replica(input.into(), self.mail.now_ns);
    }

    /// Runs one turn of the replica's worker. Output for the real fronts and for the other threads is passed
    /// on; the rest is returned.
    pub fn turn(&mut self, now_ns: u64) -> Result<Vec<ReplicaOutput>, Stopped> {
        self.logged.clear();
        self.mail.now_ns = now_ns;
        for input in self.mail.for_replica.drain(..) {
            self.worker.step_replica(input, now_ns);
        }
        take_inbox(&mut self.worker, &mut self.mail);
        self.next = self.worker.turn(now_ns, &mut self.mail);
        let mut rest = Vec::new();
        for output in self.mail.outputs.drain(..) {
            match output {
                ReplicaOutput::Append(append) => {
                    let entry =
                        |entry: &LogEntry| (entry.index, entry.term, crc32fast::hash(&entry.data));
                    self.logged.extend(append.entries.iter().map(entry));
                    self.log_queue.push_back(LogTask::Append(append));
                }
                ReplicaOutput::ReadLog { first } => self.log_queue.push_back(LogTask::Read(first)),
                ReplicaOutput::TruncateLog { index, retention } => {
                    let task = LogTask::Truncate { index, retention };
                    self.log_queue.push_back(task)
                }
                ReplicaOutput::Checkpoint(job) => {
                    assert!(self.checkpoint.is_none(), "one checkpoint at a time");
                    self.checkpoint = Some(job);
                }
                ReplicaOutput::Job(job) => self.jobs.push(job),
                ReplicaOutput::Fatal(fatal) => return Err(Stopped(fatal.to_string())),
                other => rest.push(other),
            }
        }
        if !self.are_jobs_stalled {
            self.run_jobs(now_ns);
        }
        Ok(rest)
    }

    fn has_jobs(&self) -> bool {
        !self.jobs.is_empty() || !self.results.is_empty()
    }

    /// Lets some jobs run and some results arrive, so that they overtake each other and the entries.
    fn run_jobs(&mut self, now_ns: u64) {
        let begun = self.jobs.extract_if(.., |_| self.rng.happens(70));
        self.results
            .extend(begun.map(|job| self.runner.run(job, now_ns)));
        self.next.now |= self.has_jobs();
        let arrived = self.results.extract_if(.., |_| self.rng.happens(60));
        self.mail
            .for_replica
            .extend(arrived.map(Box::new).map(ReplicaInput::JobEnded));
    }

    /// Loads the pages that the replica waits for; returns whether there were any.
    pub fn load_step(&mut self) -> bool {
        let pages = self.mail.load.take();
        let loaded = pages.map(|pages| load(&*self.shared.page_file(), &pages));
        self.mail
            .for_replica
            .extend(loaded.map(ReplicaInput::PagesLoaded));
        loaded.is_some()
    }

    /// Returns the index, term and checksum of each entry that the last turn handed to the log.
    pub fn take_logged(&mut self) -> Vec<(u64, u64, u32)> {
        std::mem::take(&mut self.logged)
    }

    /// Returns the number of appends that wait for the log thread.
    pub fn appends_waiting(&self) -> usize {
        let append = |work: &&LogTask| matches!(work, LogTask::Append(_));
        self.log_queue.iter().filter(append).count()
    }

    /// Returns the number of all work items that wait for the log thread.
    pub fn log_tasks_waiting(&self) -> usize {
        self.log_queue.len()
    }

    /// Runs one turn of the log thread with up to `most` of its waiting work items. If there are
    /// none, runs a turn only to retry appends that could not be made durable.
    pub fn log_step(&mut self, most: usize) -> Result<bool, Stopped> {
        let count = most.min(self.log_queue.len());
        let mut work: Vec<_> = self.log_queue.drain(..count).collect();
        if let Some(job) = self.spare.take() {
            work.push(LogTask::Spare(job.run()));
        }
        if !work.is_empty() || self.log.has_unsynced() {
            self.log_turn(work)?;
        }
        Ok(count > 0)
    }

    /// Runs the log thread as it does when no work arrives before its timeout.
    pub fn log_idle(&mut self) -> Result<(), Stopped> {
        if self.log_queue.is_empty() && self.log.wait_timeout_ms().is_some() {
            self.log_turn(Vec::new())?;
        }
        Ok(())
    }

    fn log_turn(&mut self, mut work: Vec<LogTask>) -> Result<(), Stopped> {
        let done = self
            .log
            .turn(&mut work, &mut Inbox(&mut self.mail.for_replica));
        done.map_err(|error| Stopped(error.to_string()))?;
        self.spare = self.spare.take().or_else(|| self.log.spare());
        if let Some(job) = self.log.take_read() {
            let entries = match job.run() {
                Ok(entries) => Some(entries.into_iter().map(LogEntry::from).collect()),
                Err(LogError::Corrupt { .. }) => None,
                Err(error) => return Err(Stopped(error.to_string())),
            };
            self.mail
                .for_replica
                .push(ReplicaInput::EntriesRead(entries));
        }
        Ok(())
    }

    /// Lets the checkpoint continue to its next write.
    pub fn checkpoint_step(&mut self) -> Result<bool, Stopped> {
        let Some(checkpoint) = &mut self.checkpoint else {
            return Ok(false);
        };
        let step = checkpoint.step();
        if let CheckpointStep::Done(done) = step.map_err(|error| Stopped(error.to_string()))? {
            self.checkpoint = None;
            self.refused_checkpoints += u64::from(!done.durable());
            self.mail
                .for_replica
                .push(ReplicaInput::Checkpointed(Box::new(done)));
        }
        Ok(true)
    }

    pub fn is_busy(&self) -> bool {
        !self.mail.for_replica.is_empty()
            || !self.log_queue.is_empty()
            || self.log.has_unsynced()
            || self.checkpoint.is_some()
            || self.has_jobs() && !self.are_jobs_stalled
    }
}
