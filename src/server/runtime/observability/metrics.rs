//! The counters of all threads, for `/metrics`.
//!
//! Each counter is written by only one thread and read for the metrics. Counting costs a load and a
//! store, without a lock or a shared cache line. Fronts and the replica count for themselves; their
//! workers publish these counts once per tick.

use super::disk_space::DiskMonitor;
use super::maintenance::{Purges, RECEIVED_VARIABLE, Transfers};
use super::membership::MembershipMetrics;
use super::reports::Reports;
use super::tracing::queue::TraceQueue;
use crate::config::{Feature, IoBackend};
use crate::runtime::tls::TlsContext;
use quoin_etcd::http::Check;
use quoin_front::{CallCounters, FrontCounts, PrefixCounts};
use quoin_node_base::counters::{Counter, DurationHistogram};
use quoin_replica::ReplicaCounts;
use quoin_transport::sync::lock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// How long the fronts continue to count calls by prefix after an operator has last read the
/// result.
const COUNT_PREFIXES_MS: u64 = 120_000;

/// The counters of one worker. Aligned so that no other thread's counters share its cache lines.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct WorkerMetrics {
    /// The core on which the worker has started.
    pub core: usize,
    /// The share of its core that the worker has used in the last second.
    pub busy_percent: AtomicU64,
    /// The calls of etcd's API, which the worker's front counts.
    pub calls: Arc<CallCounters>,
    /// The checks of `/livez` and `/readyz`, by check, path and whether they failed.
    pub checks: [[[Counter; 2]; 2]; Check::ALL.len()],
    /// The requests to `/health` that found the server healthy.
    pub healthy: Counter,
    /// The requests to `/health` that found it unhealthy.
    pub unhealthy: Counter,
    /// How late the event loop handled clock ticks.
    pub tick_delay: DurationHistogram,
    /// The durations of the replica's turns.
    pub replica_turns: DurationHistogram,
    /// The replica's turns that took too long.
    pub slow_turns: Counter,
    /// The time from the arrival of a write to the replica's reply. Measured on one write whenever
    /// replies arrive.
    pub write_latency: DurationHistogram,
    /// The time from the publication of a revision until live watches have received it. Measured on
    /// one revision at a time.
    pub watch_latency: DurationHistogram,
    front: Mutex<FrontCounts>,
    replica: Mutex<ReplicaCounts>,
    prefixes: Mutex<Vec<PrefixCounts>>,
}

impl WorkerMetrics {
    fn new(core: usize) -> WorkerMetrics {
        WorkerMetrics {
            core,
            ..WorkerMetrics::default()
        }
    }

    /// Publishes the front's own counters, once per tick.
    pub fn publish_front(&self, counts: FrontCounts) {
        *lock(&self.front) = counts;
    }

    /// Returns the front's own counters; zeros if the worker has no front.
    pub fn front(&self) -> FrontCounts {
        *lock(&self.front)
    }

    /// Publishes the front's counts by prefix, once per tick while it counts.
    pub fn publish_prefixes(&self, counts: &[PrefixCounts]) {
        counts.clone_into(&mut lock(&self.prefixes));
    }

    /// Returns the front's counts by prefix; empty unless it counts.
    pub fn prefixes(&self) -> Vec<PrefixCounts> {
        lock(&self.prefixes).clone()
    }

    /// Publishes the replica's own counters, once per tick.
    pub fn publish_replica(&self, counts: ReplicaCounts) {
        *lock(&self.replica) = counts;
    }

    /// Returns the replica's own counters; zeros if it runs on another worker.
    pub fn replica(&self) -> ReplicaCounts {
        *lock(&self.replica)
    }
}

/// The counters of a thread that writes to the disk.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct DiskMetrics {
    /// The durations of writes until they were durable.
    pub durations: DurationHistogram,
    /// The bytes that were made durable.
    pub bytes: Counter,
}

/// The counters of the scrub thread.
#[derive(Debug, Default)]
pub struct ScrubMetrics {
    /// Pages that were read and checked.
    pub pages: Counter,
    /// Damaged pages, counted again in each pass.
    pub damaged: Counter,
    /// Completed passes over the whole tree.
    pub passes: Counter,
}

/// The counters of the audit log.
#[derive(Debug, Default)]
pub struct AuditMetrics {
    /// Records that have reached the writer.
    pub records: AtomicU64,
    /// Records that did not fit into the queue.
    pub lost: AtomicU64,
    /// Gaps that were recorded.
    pub gaps: AtomicU64,
    /// Records of floods that were only counted.
    pub suppressed: AtomicU64,
    /// The memory of the records in the queue, and of those that the writer has taken.
    pub queued_bytes: AtomicU64,
    /// 1 while the file cannot be written.
    pub is_failing: AtomicU64,
}

/// The counters for one other member.
#[derive(Debug, Default)]
pub struct PeerMetrics {
    /// The other member.
    pub member: u64,
    /// 1 while this member is connected to the other one.
    pub is_connected: AtomicU64,
    /// The connections that have ended.
    pub disconnected: AtomicU64,
    /// Bytes of the messages that were sent to the other member.
    pub sent_bytes: AtomicU64,
    /// Bytes of the messages that were received from the other member.
    pub received_bytes: AtomicU64,
    /// Messages that could not be sent.
    pub failures: AtomicU64,
    /// Connections that have ended because a message could not be received.
    pub receive_failures: AtomicU64,
    /// The time from a heartbeat to the response. Only a leader sends heartbeats.
    pub round_trips: DurationHistogram,
    /// When the oldest heartbeat without a response was sent.
    heartbeat: Mutex<Option<Instant>>,
    /// When the link was created, or has last connected or disconnected.
    changed_at: Mutex<Option<Instant>>,
}

impl PeerMetrics {
    /// Creates zeroed counters for another member.
    pub fn new(member: u64) -> Arc<PeerMetrics> {
        Arc::new(PeerMetrics {
            member,
            changed_at: Mutex::new(Some(Instant::now())),
            ..PeerMetrics::default()
        })
    }

    /// Records that this member is connected to the other one, or no longer is.
    pub fn set_connected(&self, is_connected: bool) {
        let mut changed_at = lock(&self.changed_at);
        let before = self
            .is_connected
            .swap(u64::from(is_connected), Ordering::Relaxed);
        if before != u64::from(is_connected) {
            *changed_at = Some(Instant::now());
        }
        if !is_connected {
            self.disconnected.fetch_add(before, Ordering::Relaxed);
            self.take_heartbeat();
        }
    }

    /// Returns whether this member is connected to the other one; `None` if that has changed within `time`.
    pub fn lasting_connectivity(&self, time: Duration) -> Option<bool> {
        let changed_at = lock(&self.changed_at);
        let has_lasted = changed_at.is_some_and(|at| at.elapsed() >= time);
        has_lasted.then(|| self.is_connected.load(Ordering::Relaxed) != 0)
    }

    /// Records that a heartbeat was sent.
    pub fn heartbeat_sent(&self) {
        lock(&self.heartbeat).get_or_insert_with(Instant::now);
    }

    /// Records that the response to a heartbeat has arrived.
    pub fn heartbeat_answered(&self) {
        if let Some(sent) = self.take_heartbeat() {
            self.round_trips.record(sent.elapsed().as_nanos() as u64);
        }
    }

    fn take_heartbeat(&self) -> Option<Instant> {
        lock(&self.heartbeat).take()
    }
}

/// The counters of the whole server.
#[derive(Debug)]
pub struct Metrics {
    /// The workers. The first one runs the replica.
    pub workers: Vec<Arc<WorkerMetrics>>,
    /// The log thread.
    pub log: DiskMetrics,
    /// The checkpoint thread.
    pub checkpoint: DiskMetrics,
    /// How often background I/O has slowed down for the log.
    pub io_backoffs: Counter,
    /// The scrub thread.
    pub scrub: ScrubMetrics,
    /// The purges after compactions.
    pub purges: Mutex<Purges>,
    /// The snapshots for other members.
    pub snapshots_sent: Transfers,
    /// The snapshots from other members, also in the processes that this one has replaced.
    pub snapshots_received: Transfers,
    /// The requests for `/metrics` that have begun.
    pub scrapes_begun: AtomicU64,
    /// The requests for `/metrics` whose text is complete.
    pub scrapes_ended: AtomicU64,
    /// The connections to the other members.
    pub peers: Mutex<Vec<Arc<PeerMetrics>>>,
    /// The changes of the members, and why this one waits.
    pub membership: MembershipMetrics,
    /// How often the store was replaced because it was damaged, in all processes of this member.
    pub repairs: AtomicU64,
    /// Whether a read of a client has found damage.
    pub has_damaged_read: AtomicBool,
    /// The pages that were read from the disk in the background for work that waited.
    pub loaded_pages: AtomicU64,
    /// The reports of the members, for `/quoin/overview`.
    pub reports: Reports,
    /// The settings that decide what is reported.
    pub settings: MetricsSettings,
    /// Until when the fronts count calls by prefix; 0 if nobody has asked.
    count_prefixes_until_ns: AtomicU64,
}

/// The settings for metrics and for warnings about slow requests.
#[derive(Debug, Clone)]
pub struct MetricsSettings {
    /// The feature gates.
    pub features: Vec<Feature>,
    /// Whether the metrics include the durations of gRPC calls.
    pub extensive: bool,
    /// A turn of the replica that takes longer than this is logged.
    pub slow_turn_ns: u64,
    /// A call with a single response that takes longer than this is logged.
    pub slow_call_ns: u64,
    /// The sampled requests.
    pub traces: Arc<TraceQueue>,
    /// How the server accesses its sockets.
    pub io_backend: IoBackend,
    /// The certificates, whose expiry is a metric.
    pub tls: Vec<Arc<TlsContext>>,
    /// The counters that the audit log shares with the metrics.
    pub audit: Arc<AuditMetrics>,
    /// Measures the files of the store, and their volumes.
    pub disk: Arc<DiskMonitor>,
}

impl Metrics {
    /// Creates the counters for workers on these cores. All are zero, except those of
    /// [`RECEIVED_VARIABLE`].
    pub fn new(cores: impl Iterator<Item = usize>, settings: MetricsSettings) -> Metrics {
        let received = std::env::var(RECEIVED_VARIABLE).unwrap_or_default();
        Metrics {
            workers: cores
                .map(|core| Arc::new(WorkerMetrics::new(core)))
                .collect(),
            log: DiskMetrics::default(),
            io_backoffs: Counter::default(),
            checkpoint: DiskMetrics::default(),
            scrub: ScrubMetrics::default(),
            purges: Mutex::default(),
            snapshots_sent: Transfers::default(),
            snapshots_received: Transfers::decode(&received),
            scrapes_begun: AtomicU64::new(0),
            scrapes_ended: AtomicU64::new(0),
            peers: Mutex::default(),
            membership: MembershipMetrics::default(),
            repairs: AtomicU64::new(0),
            has_damaged_read: AtomicBool::new(false),
            loaded_pages: AtomicU64::new(0),
            reports: Reports::default(),
            settings,
            count_prefixes_until_ns: AtomicU64::new(0),
        }
    }

    /// Returns the replica's own counters, published at least once per tick.
    pub fn replica(&self) -> ReplicaCounts {
        self.workers[0].replica()
    }

    /// Returns whether the scrub thread or a read has found damage in the tree file.
    pub fn has_found_damage(&self) -> bool {
        self.scrub.damaged.get() > 0 || self.has_damaged_read.load(Ordering::Relaxed)
    }

    /// Returns the durations of the replica's turns.
    pub fn replica_turns(&self) -> &DurationHistogram {
        &self.workers[0].replica_turns
    }

    /// Makes the fronts count calls by prefix for some time.
    pub fn request_prefixes(&self, now_ns: u64) {
        let until_ns = now_ns + COUNT_PREFIXES_MS * 1_000_000;
        self.count_prefixes_until_ns
            .store(until_ns, Ordering::Relaxed);
    }

    /// Returns whether the fronts should count calls by prefix.
    pub fn counts_prefixes(&self, now_ns: u64) -> bool {
        now_ns < self.count_prefixes_until_ns.load(Ordering::Relaxed)
    }
}
