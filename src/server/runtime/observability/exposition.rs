//! `/metrics` in Prometheus' text format, with etcd's names where etcd has the metric.
//!
//! The cost depends only on the number of workers, not on anything that clients can increase.

use super::access_metrics::put_access;
use super::audit_metrics::put_audit;
use super::call_metrics::{put_calls, put_requests};
use super::certificate_metrics::put_certificates;
use super::disk_space_metrics::put_disk_space;
use super::link_metrics::put_links;
use super::maintenance_metrics::put_maintenance;
use super::membership_metrics::put_membership;
use super::metrics::{Metrics, WorkerMetrics};
use super::peer_metrics::put_peers;
use super::store_metrics::put_store;
use super::text_format::{family, gauge, histogram, total};
use crate::runtime::machine::process;
use crate::version::VERSION;
use quoin_etcd::MemberStatus;
use quoin_etcd::http::{self as pages, Check, MemberMetrics};
use quoin_node_base::counters::DurationHistogram;
use quoin_transport::sync::lock;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::atomic::Ordering;

/// The content type.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Returns all metrics; `keys` is the number of keys in the store.
pub fn text(metrics: &Metrics, member_metrics: &MemberMetrics, keys: u64) -> String {
    metrics.scrapes_begun.fetch_add(1, Ordering::SeqCst);
    let mut text = pages::metrics(member_metrics, VERSION);
    put_store(&mut text, metrics, keys);
    put_disk_space(&mut text, &metrics.settings.disk.last());
    put_maintenance(&mut text, metrics);
    put_membership(&mut text, &metrics.membership);
    put_links(&mut text, &metrics.reports);
    put_calls(&mut text, metrics);
    put_requests(&mut text, metrics);
    put_access(&mut text, metrics);
    put_checks(&mut text, metrics, &member_metrics.member_status);
    put_threads(&mut text, metrics);
    put_peers(&mut text, &lock(&metrics.peers), member_metrics.member_id);
    put_certificates(&mut text, &metrics.settings.tls);
    put_audit(&mut text, &metrics.settings.audit);
    process::put_metrics(&mut text);
    put_scrapes(&mut text, metrics);
    text
}

/// Appends the requests for `/metrics`, and counts this one as ended.
fn put_scrapes(text: &mut String, metrics: &Metrics) {
    let ended = metrics.scrapes_ended.fetch_add(1, Ordering::SeqCst);
    let running = metrics.scrapes_begun.load(Ordering::SeqCst) - ended;
    let name = "promhttp_metric_handler_requests_in_flight";
    let what = "Scrapes currently being served.";
    gauge(text, name, what, running);
    let name = "promhttp_metric_handler_requests_total";
    let what = "Scrapes served.";
    family(text, name, "counter", what);
    // The page never fails, but a query for the share of failures needs their series.
    for (code, count) in [(200, ended), (500, 0), (503, 0)] {
        let _ = writeln!(text, "{name}{{code=\"{code}\"}} {count}");
    }
}

/// Appends the checks of `/livez` and `/readyz`, and etcd's feature gates.
fn put_checks(text: &mut String, metrics: &Metrics, member_status: &MemberStatus) {
    let checks = || {
        let all = Check::ALL.iter().flat_map(|check| {
            let paths = ["readyz", "livez"].iter().enumerate();
            paths.map(move |(path, name)| (*check, path, *name))
        });
        all.filter(|(check, path, _)| *path == 0 || check.is_liveness_check())
    };
    let name = "etcd_server_healthcheck";
    let what = "The result of each kind of healthcheck, as it would be now.";
    family(text, name, "gauge", what);
    for (check, _, path) in checks() {
        let healthy = u8::from(match check {
            Check::DataCorruption => !member_status.is_corrupt,
            Check::LinearizableRead => member_status.leader != 0,
            Check::NonLearner => !member_status.is_learner,
            // A server that answers can read its own state.
            Check::SerializableRead => true,
        });
        let check = check.name();
        let _ = writeln!(text, "{name}{{name=\"{check}\",type=\"{path}\"}} {healthy}");
    }
    let name = "etcd_server_healthchecks_total";
    let what = "The total number of each kind of healthcheck.";
    family(text, name, "counter", what);
    for (check, at, path) in checks() {
        for (failed, status) in ["success", "error"].iter().enumerate() {
            let count = total(metrics, |worker| &worker.checks[check as usize][at][failed]);
            let check = check.name();
            let _ = writeln!(
                text,
                "{name}{{name=\"{check}\",status=\"{status}\",type=\"{path}\"}} {count}"
            );
        }
    }
    let name = "etcd_server_feature_enabled";
    let what = "Whether or not a feature is enabled. 1 is enabled, 0 is not.";
    family(text, name, "gauge", what);
    for (feature, stage, is_on) in &metrics.settings.features {
        let is_on = u8::from(*is_on);
        let _ = writeln!(
            text,
            "{name}{{name=\"{feature}\",stage=\"{stage}\"}} {is_on}"
        );
    }
}

/// Appends the delays of the workers' event loops, and the duration of the replica's turns.
fn put_threads(text: &mut String, metrics: &Metrics) {
    let name = "quoin_loop_late_seconds";
    let what = "How late a worker's event loop handled clock ticks.";
    family(text, name, "histogram", what);
    put_by_core(text, name, metrics, |worker| &worker.tick_delay);
    for (name, what) in [
        (
            "quoin_replica_turn_seconds",
            "The duration of the replica's non-idle turns.",
        ),
        (
            "quoin_order_turn_seconds",
            "An alias of quoin_replica_turn_seconds, which the next release removes.",
        ),
    ] {
        family(text, name, "histogram", what);
        histogram(text, name, "", &[metrics.replica_turns()]);
    }
    for (name, what, of) in [
        (
            "quoin_write_answer_seconds",
            "Write latency from arrival to response; sampled on one write per batch of responses.",
            (|worker| &worker.write_latency) as fn(&WorkerMetrics) -> &DurationHistogram,
        ),
        (
            "quoin_watch_delivery_seconds",
            "Latency from publishing a revision until live watches receive it; sampled on one revision at a time.",
            |worker| &worker.watch_latency,
        ),
    ] {
        family(text, name, "histogram", what);
        put_by_core(text, name, metrics, of);
    }
}

/// Appends a histogram for each core. Workers may share one, and Prometheus refuses a series that occurs twice.
fn put_by_core(
    text: &mut String,
    name: &str,
    metrics: &Metrics,
    of: fn(&WorkerMetrics) -> &DurationHistogram,
) {
    let mut by_core = BTreeMap::<usize, Vec<&DurationHistogram>>::new();
    for worker in &metrics.workers {
        by_core.entry(worker.core).or_default().push(of(worker));
    }
    for (core, histograms) in by_core {
        histogram(text, name, &format!("core=\"{core}\","), &histograms);
    }
}
