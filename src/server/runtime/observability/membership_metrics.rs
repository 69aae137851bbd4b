//! The metrics of the changes of the members, and of a server that manages itself.

use super::membership::MembershipMetrics;
use super::text_format::{family, gauge, label_value};
use quoin_etcd::http::put_metric;
use quoin_replica::cluster::self_managing::roster_changes::Change;
use std::fmt::Write as _;
use std::sync::atomic::Ordering::Relaxed;

/// Appends the metrics of this module.
pub fn put_membership(text: &mut String, metrics: &MembershipMetrics) {
    let name = "quoin_member_changes_total";
    let what = "Membership changes seen by this process: wanted, unwanted, added, promoted, replaced or removed.";
    family(text, name, "counter", what);
    for (change, count) in Change::ALL.iter().zip(&metrics.changes) {
        let change = change.name();
        let count = count.load(Relaxed);
        let _ = writeln!(text, "{name}{{change=\"{change}\"}} {count}");
    }
    gauge(
        text,
        "quoin_member_vacancies",
        "Desired members that have not joined the cluster yet.",
        metrics.vacancies.load(Relaxed),
    );
    gauge(
        text,
        "quoin_member_manages_itself",
        "1 if --initial-cluster-state is auto.",
        metrics.manages_itself.load(Relaxed).into(),
    );
    gauge(
        text,
        "quoin_member_old_stores",
        "Stores that this server has set aside in its data directory, and has not deleted.",
        metrics.old_stores.load(Relaxed),
    );
    gauge(
        text,
        "quoin_member_rival",
        "1 during a split brain: a listed server serves different data as a separate cluster.",
        metrics.has_rival.load(Relaxed).into(),
    );
    gauge(
        text,
        "quoin_member_misplaced",
        "1 while this server runs the store of another server in its list, as after a volume swap.",
        metrics.is_misplaced.load(Relaxed).into(),
    );
    let history = metrics.history();
    let id = history.map(|id| id.to_string()).unwrap_or_default();
    put_metric(
        text,
        "quoin_member_history",
        "gauge",
        "1 if this server manages itself and has a store; the label is the id of the store's history, or of a new cluster that has none yet.",
        &format!("{{id=\"{id}\"}}"),
        u64::from(history.is_some()),
    );
    let waiting = metrics.waiting();
    let (reason, detail) = waiting
        .as_ref()
        .map_or(("", ""), |it| (it.reason, &it.detail));
    let detail = label_value(detail);
    put_metric(
        text,
        "quoin_member_waiting",
        "gauge",
        "1 while this server waits to bootstrap or join a cluster, or for a vote; the labels say why.",
        &format!("{{reason=\"{reason}\",detail=\"{detail}\"}}"),
        u64::from(waiting.is_some()),
    );
}
