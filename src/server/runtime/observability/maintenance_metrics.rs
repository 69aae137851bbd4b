//! The metrics of compactions, snapshots, hashes and promotions, under etcd's names.

use super::maintenance::{Distribution, TransferCounts, Transfers};
use super::metrics::Metrics;
use super::text_format::{buckets, counter, family, gauge, histogram, total};
use quoin_etcd::{Method, Status};
use quoin_replica::PromotionCounts;
use quoin_transport::sync::lock;
use std::fmt::Write as _;

/// Appends the metrics of this module.
pub fn put_maintenance(text: &mut String, metrics: &Metrics) {
    put_compactions(text, metrics);
    put_calls(text, metrics);
    put_promotions(text, &metrics.replica().promotions);
    put_transfers(text, metrics, &metrics.snapshots_sent, "send", "To");
    put_transfers(
        text,
        metrics,
        &metrics.snapshots_received,
        "receive",
        "From",
    );
    gauge(
        text,
        "etcd_server_snapshot_apply_in_progress_total",
        "1 while this member builds its store from a peer's snapshot.",
        u64::from(lock(&metrics.reports.transfer).is_some()),
    );
    // A snapshot is saved while it arrives.
    let mut saved = TransferCounts::default().durations;
    for TransferCounts { durations, .. } in metrics.snapshots_received.read().values() {
        saved.sum += durations.sum;
        for (count, more) in saved.counts.iter_mut().zip(&durations.counts) {
            *count += more;
        }
    }
    let name = "etcd_snap_db_save_total_duration_seconds";
    let what = "The time to receive and save a peer's snapshot.";
    family(text, name, "histogram", what);
    distribution(text, name, "", &saved);
}

fn distribution(text: &mut String, name: &str, labels: &str, values: &Distribution) {
    let bound = |bucket| values.bound(bucket);
    buckets(text, name, labels, &values.counts, bound, values.sum);
}

fn put_compactions(text: &mut String, metrics: &Metrics) {
    let purges = lock(&metrics.purges).clone();
    gauge(
        text,
        "etcd_debugging_mvcc_db_compaction_last",
        "The Unix time at which the last compaction's purge ended; 0 if none has since startup.",
        purges.last_unix_s,
    );
    for (name, what, values) in [
        (
            "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
            "The duration of the replica's turns in which it has removed compacted revisions.",
            &purges.pauses,
        ),
        (
            "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
            "The time to remove the revisions of a compaction. Writes continue meanwhile.",
            &purges.durations,
        ),
    ] {
        family(text, name, "histogram", what);
        distribution(text, name, "", values);
    }
}

/// The calls whose durations have metrics of their own.
#[rustfmt::skip]
const CALLS: [(&str, Method, &str); 4] = [
    ("etcd_mvcc_hash_duration_seconds", Method::Hash,
        "The duration of successful Hash calls."),
    ("etcd_mvcc_hash_rev_duration_seconds", Method::HashKv,
        "The duration of successful HashKV calls."),
    ("etcd_disk_backend_snapshot_duration_seconds", Method::Snapshot,
        "The time to send a whole backup to a client."),
    ("etcd_disk_backend_defrag_duration_seconds", Method::Defragment,
        "The duration of successful Defragment calls."),
];

fn put_calls(text: &mut String, metrics: &Metrics) {
    for (name, method, what) in CALLS {
        let workers = metrics.workers.iter();
        let durations = workers.map(|worker| &worker.calls.of(method).durations[0]);
        family(text, name, "histogram", what);
        histogram(text, name, "", &Vec::from_iter(durations));
    }
    let started = total(metrics, |worker| {
        &worker.calls.of(Method::Defragment).started
    });
    let ended = metrics
        .workers
        .iter()
        .flat_map(|worker| &worker.calls.of(Method::Defragment).handled)
        .map(|count| count.get());
    gauge(
        text,
        "etcd_disk_defrag_inflight",
        "1 while a Defragment call is in progress.",
        u64::from(started > ended.sum::<u64>()),
    );
}

fn put_promotions(text: &mut String, promotions: &PromotionCounts) {
    counter(
        text,
        "etcd_server_learner_promote_successes",
        "Learners that this member has promoted on request, as the leader.",
        promotions.successes,
    );
    let name = "etcd_server_learner_promote_failures";
    let what = "Promotions that this member has refused, as the leader.";
    family(text, name, "counter", what);
    for (refusal, count) in PromotionCounts::REFUSALS.iter().zip(promotions.refusals) {
        let reason = Status::from(*refusal).message;
        let _ = writeln!(text, "{name}{{Reason=\"{reason}\"}} {count}");
    }
}

/// The metrics of snapshots with one sample for each other member: the end of the name, the type, the
/// value, and the description.
type TransferMetric = (
    &'static str,
    &'static str,
    fn(&TransferCounts) -> u64,
    &'static str,
);

#[rustfmt::skip]
const TRANSFERS: [TransferMetric; 3] = [
    ("success", "counter", |counts| counts.durations.counts.iter().sum(),
        "Completed snapshot transfers."),
    ("failures", "counter", |counts| counts.failures,
        "Snapshot transfers that started but did not complete."),
    ("inflights_total", "gauge", |counts| counts.running,
        "Snapshot transfers in progress."),
];

/// Appends the snapshots in one direction; `label` is the one with the other member's id.
fn put_transfers(text: &mut String, metrics: &Metrics, of: &Transfers, verb: &str, label: &str) {
    let mut all = of.read();
    // Prometheus sees no increase in a series that begins above 0.
    for peer in lock(&metrics.peers).iter() {
        all.entry(peer.member).or_default();
    }
    if all.is_empty() {
        return;
    }
    for (end, kind, value, what) in TRANSFERS {
        let name = format!("etcd_network_snapshot_{verb}_{end}");
        family(text, &name, kind, what);
        for (member, counts) in &all {
            let _ = writeln!(text, "{name}{{{label}=\"{member:x}\"}} {}", value(counts));
        }
    }
    let name = format!("etcd_network_snapshot_{verb}_total_duration_seconds");
    let what = "The duration of completed snapshot transfers.";
    family(text, &name, "histogram", what);
    for (member, counts) in &all {
        let labels = format!("{label}=\"{member:x}\",");
        distribution(text, &name, &labels, &counts.durations);
    }
}
