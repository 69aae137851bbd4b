//! The metrics of the store, its leases, its watches and its clients.

use super::metrics::Metrics;
use super::text_format::{buckets, counter, family, gauge, histogram, total};
use crate::config::IoBackend;
use quoin_front::FrontCounts;
use quoin_replica::ReplicaCounts;

/// The counts of all workers.
struct Totals<'m> {
    metrics: &'m Metrics,
    replica: ReplicaCounts,
    fronts: Vec<FrontCounts>,
    /// The number of keys in the store.
    keys: u64,
}

impl Totals<'_> {
    /// Adds up one count over all fronts.
    fn sum(&self, of: fn(&FrontCounts) -> u64) -> u64 {
        self.fronts.iter().map(of).sum()
    }
}

/// A metric with one sample: its name, its value, and its description.
type Metric = (&'static str, fn(&Totals<'_>) -> u64, &'static str);

#[rustfmt::skip]
const COUNTERS: &[Metric] = &[
    ("etcd_server_leader_changes_seen_total", |t| t.replica.leader_changes,
        "The number of leader changes seen."),
    ("etcd_server_heartbeat_send_failures_total", |t| t.replica.late_heartbeats,
        "How often the leader has sent its heartbeats more than one interval late."),
    ("quoin_blocked_leaderships_total", |t| t.replica.times_stepped_down,
        "How often this member stepped down as leader because its entries did not reach a quorum."),
    ("etcd_server_slow_read_indexes_total", |t| t.replica.slow_reads,
        "Read barriers that took longer than half a second."),
    ("etcd_server_read_indexes_failed_total", |t| t.replica.failed_reads,
        "Read barriers that failed."),
    ("etcd_server_proposals_failed_total", |t| t.replica.refused,
        "Commands that were refused before they reached the log."),
    ("etcd_server_health_success", |t| total(t.metrics, |worker| &worker.healthy),
        "The total number of successful health checks."),
    ("etcd_server_health_failures", |t| total(t.metrics, |worker| &worker.unhealthy),
        "The total number of failed health checks."),
    ("etcd_server_slow_apply_total", |t| total(t.metrics, |worker| &worker.slow_turns),
        "Turns of the replica that took longer than --warning-apply-duration."),
    ("etcd_mvcc_range_total", |t| t.sum(|front| front.reads) + t.replica.applied.ranges,
        "Ranges seen by this member."),
    ("etcd_mvcc_put_total", |t| t.replica.applied.puts,
        "Puts seen by this member."),
    ("etcd_mvcc_delete_total", |t| t.replica.applied.deletes,
        "Deletes seen by this member."),
    ("etcd_mvcc_txn_total", |t| t.replica.applied.txns,
        "Transactions seen by this member."),
    ("quoin_adds_total", |t| t.replica.applied.adds,
        "Adds that have written their sum, including those in transactions."),
    ("quoin_adds_out_of_bounds_total", |t| t.replica.applied.out_of_bounds,
        "Adds and transactions that a floor or a ceiling has cancelled."),
    ("quoin_appends_total", |t| t.replica.applied.appends,
        "Appends, including those in transactions."),
    ("quoin_claims_total", |t| t.replica.applied.claims,
        "Claims, including empty ones and those in transactions."),
    ("quoin_claimed_items_total", |t| t.replica.applied.claimed_items,
        "Items that claims have deleted or marked."),
    ("quoin_compression_input_bytes_total", |t| t.sum(|front| front.compression.input_bytes),
        "Bytes of client values that this member compressed, before compression."),
    ("quoin_compression_output_bytes_total", |t| t.sum(|front| front.compression.output_bytes),
        "Bytes of client values that this member compressed, after compression."),
    ("etcd_debugging_mvcc_events_total", |t| t.sum(|front| front.events),
        "Events sent to watches by this member."),
    ("etcd_debugging_lease_granted_total", |t| t.replica.applied.leases_granted,
        "The number of granted leases."),
    ("etcd_debugging_lease_revoked_total", |t| t.replica.applied.leases_revoked + t.replica.applied.leases_expired,
        "The number of revoked leases."),
    ("etcd_debugging_lease_renewed_total", |t| t.replica.renewals,
        "The number of renewed leases seen by the leader."),
    ("etcd_debugging_server_lease_expired_total", |t| t.replica.applied.leases_expired,
        "The number of expired leases."),
    ("quoin_native_requests_total", |t| t.sum(|front| front.native),
        "Requests over the native protocol."),
    ("etcd_disk_wal_write_bytes_total", |t| t.metrics.log.bytes.get(),
        "Bytes of entries written to the log."),
    ("quoin_purge_revisions_total", |t| t.replica.purge.removed,
        "Revisions that were removed after compactions."),
    ("etcd_debugging_mvcc_db_compaction_keys_total", |t| t.replica.purge.removed,
        "Revisions that were removed after compactions."),
    ("quoin_purge_changed_bytes_total", |t| t.replica.purge.changed_bytes,
        "Bytes of pages dirtied by removing compacted revisions; checkpoints must write them."),
    ("quoin_checkpoint_bytes_total", |t| t.metrics.checkpoint.bytes.get(),
        "Bytes of pages written by checkpoints."),
    ("quoin_background_io_backoffs_total", |t| t.metrics.io_backoffs.get(),
        "How often background I/O slowed down because the log's syncs were delayed; at most twice a second."),
    ("quoin_corruption_checks_total", |t| t.replica.corruption_checks,
        "How often this member has compared its data with that of the others."),
    ("quoin_writer_slowdowns_total", |t| t.replica.slowdowns,
        "How often this member, as leader, began to apply backpressure so that a voter could catch up."),
    ("quoin_watch_pause_requests_total", |t| t.sum(|front| front.lag_reports),
        "Turns after which a front had watches far behind, for which heavy writers wait."),
    ("quoin_watch_turns_total", |t| t.sum(|front| front.paced_turns),
        "Turns after which writes waited so that watches keep up."),
    ("quoin_scrub_pages_total", |t| t.metrics.scrub.pages.get(),
        "Pages of the tree file that the scrub thread has read and checked."),
    ("quoin_scrub_damaged_total", |t| t.metrics.scrub.damaged.get(),
        "Damaged pages of the tree file that the scrub thread has found; counted in each pass."),
    ("quoin_loaded_pages_total", |t| t.metrics.loaded_pages.load(std::sync::atomic::Ordering::Relaxed),
        "Pages of the tree file that were not in memory, and were read for requests that waited."),
    ("quoin_repairs_total", |t| t.metrics.repairs.load(std::sync::atomic::Ordering::Relaxed),
        "How often this server has repaired its tree file: by rebuilding damaged pages, or with a snapshot from another member."),
    ("quoin_spans_exported_total", |t| t.metrics.settings.traces.exported.load(std::sync::atomic::Ordering::Relaxed),
        "Spans accepted by the trace collector."),
    ("quoin_spans_dropped_total", |t| t.metrics.settings.traces.dropped.load(std::sync::atomic::Ordering::Relaxed),
        "Spans lost because the collector was slow, was unreachable or refused them."),
    ("quoin_scrub_passes_total", |t| t.metrics.scrub.passes.get(),
        "How often the scrub thread has read the whole tree file."),
];

#[rustfmt::skip]
const GAUGES: &[Metric] = &[
    ("etcd_server_proposals_pending", |t| t.replica.pending,
        "The number of pending proposals."),
    ("etcd_debugging_mvcc_keys_total", |t| t.keys,
        "The number of keys."),
    ("etcd_debugging_mvcc_total_put_size_in_bytes", |t| t.replica.applied.put_bytes,
        "Bytes of the keys and values of puts outside transactions."),
    ("etcd_debugging_mvcc_watch_stream_total", |t| t.sum(|front| front.watch_streams),
        "The number of watch streams."),
    ("etcd_debugging_mvcc_watcher_total", |t| t.sum(|front| front.watches),
        "The number of watches."),
    ("etcd_debugging_mvcc_slow_watcher_total", |t| t.sum(|front| front.lagging),
        "The number of watches that lag."),
    ("quoin_log_last_index", |t| t.replica.log_end.index,
        "The index of the last entry in this member's log, committed or not."),
    ("quoin_log_last_term", |t| t.replica.log_end.term,
        "The term of the last entry in this member's log."),
    ("quoin_waiting_changes_bytes", |t| t.replica.write_buffer_bytes,
        "The memory of the write buffer: changes that are not yet flushed to the key tree."),
    ("quoin_purge_dead_bytes", |t| t.replica.purge.dead_bytes,
        "Bytes still counted as in use that the purge has found dead but not yet removed."),
    ("quoin_leases", |t| t.replica.leases,
        "Leases that the leader keeps."),
    ("quoin_connections", |t| t.sum(|front| front.connections),
        "Open client connections."),
    ("quoin_requests_waiting", |t| t.sum(|front| front.waiting),
        "Requests without a response."),
    ("quoin_claim_waiters", |t| t.sum(|front| front.claim_waits),
        "Consumers that wait for an item to claim. They are not among the requests without a response."),
    ("quoin_unsent_bytes", |t| t.sum(|front| front.unsent_bytes),
        "Bytes of responses that clients have not read."),
    ("quoin_writers_slowed", |t| u64::from(t.replica.slows_writers),
        "Whether this member, as leader, is applying backpressure so that a voter can catch up."),
    ("quoin_disk_full", |t| u64::from(t.replica.disk_full),
        "Whether the disk has no space for more data."),
    ("quoin_io_uring_enabled", |t| u64::from(t.metrics.settings.io_backend == IoBackend::IoUring),
        "Whether the server uses io_uring; 0: it uses epoll."),
];

/// Appends the metrics of this module; `keys` is the number of keys in the store.
pub fn put_store(text: &mut String, metrics: &Metrics, keys: u64) {
    let workers = metrics.workers.iter();
    let totals = Totals {
        metrics,
        replica: metrics.replica(),
        fronts: workers.map(|worker| worker.front()).collect(),
        keys,
    };
    for (name, value, what) in COUNTERS {
        counter(text, name, what, value(&totals));
    }
    for (name, value, what) in GAUGES {
        gauge(text, name, what, value(&totals));
    }
    let name = "etcd_debugging_lease_ttl_total";
    let applied = &totals.replica.applied;
    let what = "The TTLs of the granted leases, in seconds.";
    family(text, name, "histogram", what);
    let bound = |bucket: usize| (1u64 << bucket) as f64;
    let sum = applied.ttl_sum_s as f64;
    buckets(text, name, "", &applied.ttls, bound, sum);
    put_disk(text, metrics);
}

/// Appends the durations of the writes to the log and to the tree file.
fn put_disk(text: &mut String, metrics: &Metrics) {
    for (name, what, durations) in [
        (
            "etcd_disk_wal_fsync_duration_seconds",
            "The latency distributions of the log's synced writes.",
            &metrics.log.durations,
        ),
        (
            "etcd_disk_wal_write_duration_seconds",
            "The duration of the log's writes, each of which is synced.",
            &metrics.log.durations,
        ),
        (
            "etcd_debugging_snap_save_total_duration_seconds",
            "The duration of checkpoints, after which the log can be truncated.",
            &metrics.checkpoint.durations,
        ),
        (
            "etcd_debugging_disk_backend_commit_write_duration_seconds",
            "The duration of checkpoints, which write the changed pages to the tree file.",
            &metrics.checkpoint.durations,
        ),
        (
            "etcd_disk_backend_commit_duration_seconds",
            "How long a commit holds up other writes: the duration of a turn of the replica.",
            metrics.replica_turns(),
        ),
        (
            "quoin_checkpoint_duration_seconds",
            "The duration of checkpoints. Writes continue meanwhile.",
            &metrics.checkpoint.durations,
        ),
    ] {
        family(text, name, "histogram", what);
        histogram(text, name, "", &[durations]);
    }
}
