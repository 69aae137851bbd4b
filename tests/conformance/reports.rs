//! Compares what a new etcd and a new quoin report about themselves: versions, the fields of
//! responses, and the labels of metrics.

use crate::http1::ask;
use crate::server::{open_tcp, read_all};
use quoin_testkit::{Etcd, EtcdServer, free_address, wait_until};
use serde_json::Value;
use std::collections::BTreeSet;
use std::io::Write as _;
use std::net::SocketAddr;

/// Calls of the gateway with their requests; the first ones meet an empty store.
const CALLS: &[(&str, &str)] = &[
    ("kv/range", r#"{"key":"aw=="}"#),
    ("maintenance/status", "{}"),
    ("maintenance/hash", "{}"),
    ("maintenance/hashkv", "{}"),
    ("maintenance/alarm", "{}"),
    ("maintenance/defragment", "{}"),
    ("maintenance/downgrade", r#"{"version":"3.6"}"#),
    ("auth/status", "{}"),
    ("cluster/member/list", "{}"),
    ("lease/leases", "{}"),
    ("lease/timetolive", r#"{"ID":7}"#),
    ("lease/grant", r#"{"ID":7,"TTL":600}"#),
    ("kv/put", r#"{"key":"aw==","lease":7}"#),
    ("lease/timetolive", r#"{"ID":7,"keys":true}"#),
    ("kv/txn", r#"{"success":[{"requestRange":{"key":"aw=="}}]}"#),
    ("lease/revoke", r#"{"ID":7}"#),
    ("kv/compaction", r#"{"revision":3,"physical":true}"#),
    ("maintenance/status", "{}"),
];

/// Adds the path of each field, with its value if that is a version of etcd.
fn add_fields(path: &str, value: &Value, fields: &mut BTreeSet<String>) {
    match value {
        Value::Object(map) => map
            .iter()
            .for_each(|(name, value)| add_fields(&format!("{path}.{name}"), value, fields)),
        Value::Array(items) => items.iter().for_each(|item| add_fields(path, item, fields)),
        Value::String(text) if text.starts_with("3.") => {
            _ = fields.insert(format!("{path}={text}"))
        }
        _ => {}
    }
    fields.insert(path.to_owned());
}

fn fields(address: SocketAddr, method: &str, path: &str, body: &str) -> BTreeSet<String> {
    let (status, text) = ask(address, method, path, body);
    assert_eq!(status, 200, "{path}: {text}");
    let mut fields = BTreeSet::new();
    add_fields("", &serde_json::from_str(&text).expect("JSON"), &mut fields);
    fields
}

/// Starts etcd, and waits until it has decided the versions of its cluster and its storage.
fn start_etcd() -> Option<EtcdServer> {
    let etcd = Etcd::find()?.start_at(free_address(), &[]);
    wait_until("etcd has its versions", || {
        let (_, versions) = ask(etcd.address, "GET", "/version", "");
        versions.matches("3.7.0").count() == 2
    });
    Some(etcd)
}

/// Returns the name of each metric, alone and with each of its labels.
fn labels(address: SocketAddr) -> BTreeSet<(String, String)> {
    // With HTTP/1.1, etcd would send the page in chunks.
    let mut stream = open_tcp(address);
    let request = b"GET /metrics HTTP/1.0\r\n\r\n";
    stream.write_all(request).expect("it is read");
    let response = String::from_utf8(read_all(&mut stream)).expect("text");
    let (_, page) = response.split_once("\r\n\r\n").expect("a body");
    let mut all = BTreeSet::new();
    for line in page.lines().filter(|line| !line.starts_with('#')) {
        let (series, _) = line.rsplit_once(' ').expect("a value");
        let (name, labels) = series.split_once('{').unwrap_or((series, ""));
        let labels = labels.trim_end_matches('}').split(',').chain([""]);
        all.extend(labels.map(|label| (name.to_owned(), label.to_owned())));
    }
    all
}

/// Whether docs/reference/etcd/README.md lists a label of etcd as different, or it names this member.
fn may_differ(metric: &str, label: &str) -> bool {
    let (name, value) = label.split_once("=\"").unwrap_or_default();
    let value = value.trim_end_matches('"');
    let starts = |starts: &[&str]| starts.iter().any(|start| value.starts_with(start));
    match name {
        "le" => !MONITORED.contains(metric),
        "server_id" | "op" => true,
        "grpc_code" => !FAILURES.split(' ').any(|code| code == value),
        "type" => starts(&["Auth", "Cluster", "ReadonlyTxn"]),
        _ => false,
    }
}

/// The codes that etcd's alerts and dashboard count as failures.
const FAILURES: &str =
    "DataLoss DeadlineExceeded FailedPrecondition Internal ResourceExhausted Unavailable Unknown";

/// The metrics that etcd's alerts and dashboard use, except those about other members.
const MONITORED: &str = "etcd_disk_backend_commit_duration_seconds_bucket \
    etcd_disk_wal_fsync_duration_seconds_bucket etcd_mvcc_db_total_size_in_bytes \
    etcd_mvcc_db_total_size_in_use_in_bytes etcd_network_client_grpc_received_bytes_total \
    etcd_network_client_grpc_sent_bytes_total etcd_server_has_leader \
    etcd_server_leader_changes_seen_total etcd_server_proposals_failed_total \
    etcd_server_quota_backend_bytes grpc_server_handled_total grpc_server_started_total \
    process_resident_memory_bytes";

#[test]
fn fields_versions_and_labels_are_those_of_etcd() {
    let Some(etcd) = start_etcd() else {
        return;
    };
    let server = crate::start();
    let both = [etcd.address, server.address];
    let [theirs, ours] = both.map(|address| fields(address, "GET", "/version", ""));
    assert!(theirs.is_subset(&ours), "{theirs:?} {ours:?}");
    for (call, body) in CALLS {
        let path = format!("/v3/{call}");
        let [theirs, ours] = both.map(|address| fields(address, "POST", &path, body));
        assert_eq!(ours, theirs, "{call}");
    }
    let [theirs, ours] = both.map(labels);
    let is_served = |metric: &str| ours.contains(&(metric.to_owned(), String::new()));
    for metric in MONITORED.split(' ') {
        assert!(is_served(metric), "{metric}");
    }
    let missing = theirs.difference(&ours);
    let missing = missing.filter(|(metric, label)| is_served(metric) && !may_differ(metric, label));
    assert_eq!(missing.collect::<Vec<_>>(), Vec::<&(String, String)>::new());
}
