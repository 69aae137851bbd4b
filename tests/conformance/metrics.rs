//! Tests `/metrics`: a strict parser of Prometheus' text format must accept it, its metrics must be
//! those that docs/reference lists, and its counters must match what was done.

use super::http1::{Stream, ask};
use super::programs::program;
use super::raw::{self, PUT, RANGE, call, connect, expect_ok, framed, get, put};
use super::{start, start_with};
use quoin_testkit::wait_for;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::Command;
use std::time::UNIX_EPOCH;

/// Labels and their values, sorted.
type Labels = Vec<(String, String)>;

/// A sample: its labels and its value.
type Sample = (Labels, f64);

/// A family: its type, and the samples of each of its names.
#[derive(Debug, Default)]
struct Family {
    kind: String,
    samples: BTreeMap<String, Vec<Sample>>,
}

type Families = BTreeMap<String, Family>;

fn is_name(text: &str) -> bool {
    let first = text.chars().next();
    first.is_some_and(|c| c.is_ascii_alphabetic() || c == '_' || c == ':')
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || c == '_' || c == ':')
}

/// Parses `a="b",c="d"` up to the closing brace; returns the labels and the text after it.
fn read_labels(mut text: &str) -> (Labels, &str) {
    let mut labels = Vec::new();
    loop {
        let (name, rest) = text.split_once("=\"").expect("a label");
        assert!(is_name(name) && !name.contains(':'), "label {name}");
        let mut value = String::new();
        let mut chars = rest.char_indices();
        let end = loop {
            match chars.next().expect("the label ends") {
                (at, '"') => break at,
                (_, '\\') => match chars.next().expect("the label ends").1 {
                    'n' => value.push('\n'),
                    c @ ('"' | '\\') => value.push(c),
                    c => panic!("\\{c} is no escape"),
                },
                (_, c) => value.push(c),
            }
        };
        labels.push((name.to_owned(), value));
        text = &rest[end + 1..];
        if let Some(rest) = text.strip_prefix('}') {
            labels.sort();
            return (labels, rest);
        }
        text = text.strip_prefix(',').expect("a comma or the end");
    }
}

fn read(text: &str) -> Families {
    assert!(text.ends_with('\n'));
    let mut families = Families::new();
    let mut current: Option<(String, bool)> = None;
    for line in text.lines() {
        if let Some(help) = line.strip_prefix("# HELP ") {
            let (name, what) = help.split_once(' ').expect("a text");
            assert!(is_name(name) && !what.is_empty(), "{line}");
            let new = families.insert(name.to_owned(), Family::default());
            assert!(new.is_none(), "{name} stands twice");
            current = Some((name.to_owned(), false));
            continue;
        }
        let (family, typed) = current.as_mut().expect("samples behind a HELP");
        if let Some(kind) = line.strip_prefix("# TYPE ") {
            let (name, kind) = kind.split_once(' ').expect("a type");
            assert!(name == family && !*typed, "{line}");
            assert!(["counter", "gauge", "histogram"].contains(&kind), "{line}");
            families.get_mut(name).expect("it was begun").kind = kind.to_owned();
            *typed = true;
            continue;
        }
        assert!(*typed, "a sample before the type: {line}");
        let end = line.find(['{', ' ']).expect("a value");
        let (name, rest) = line.split_at(end);
        let (labels, value) = match rest.strip_prefix('{') {
            Some(rest) => read_labels(rest),
            None => (Vec::new(), rest),
        };
        let value = value.strip_prefix(' ').expect("a value");
        let value: f64 = value.parse().expect("a number");
        let found = families.get_mut(family).expect("it was begun");
        let suffix = name.strip_prefix(family.as_str()).expect("of the family");
        match &*found.kind {
            "histogram" => assert!(["_bucket", "_sum", "_count"].contains(&suffix), "{line}"),
            _ => assert_eq!(suffix, "", "{line}"),
        }
        assert!(found.kind == "gauge" || value >= 0.0, "{line}");
        let samples = found.samples.entry(name.to_owned()).or_default();
        assert!(
            samples.iter().all(|(known, _)| *known != labels),
            "twice: {line}"
        );
        samples.push((labels, value));
    }
    for (name, family) in &families {
        assert!(!family.samples.is_empty(), "{name} has no samples");
        if family.kind == "histogram" {
            check_histogram(name, family);
        }
    }
    families
}

/// Checks that the buckets of each series are cumulative, and that the last one counts everything.
fn check_histogram(name: &str, family: &Family) {
    let samples = |suffix: &str| &family.samples[&format!("{name}{suffix}")];
    let mut series: BTreeMap<Labels, Vec<(f64, f64)>> = BTreeMap::new();
    for (labels, value) in samples("_bucket") {
        let (end, others): (Vec<_>, Vec<_>) =
            labels.iter().cloned().partition(|(label, _)| label == "le");
        let end = match &*end[0].1 {
            "+Inf" => f64::INFINITY,
            end => end.parse().expect("a number"),
        };
        series.entry(others).or_default().push((end, *value));
    }
    assert_eq!(samples("_sum").len(), series.len(), "{name}");
    for (labels, count) in samples("_count") {
        let buckets = &series[labels];
        assert!(
            buckets.windows(2).all(|pair| pair[0].0 < pair[1].0),
            "{name}"
        );
        assert!(
            buckets.windows(2).all(|pair| pair[0].1 <= pair[1].1),
            "{name}"
        );
        assert_eq!(buckets.last(), Some(&(f64::INFINITY, *count)), "{name}");
    }
}

fn scrape(address: SocketAddr) -> Families {
    let (status, text) = ask(address, "GET", "/metrics", "");
    assert_eq!(status, 200);
    read(&text)
}

/// Returns the value of the series that has these labels, possibly among others.
fn value(families: &Families, name: &str, labels: &[(&str, &str)]) -> f64 {
    let mut found = families
        .values()
        .filter_map(|family| family.samples.get(name));
    let samples = found.next().unwrap_or_else(|| panic!("{name} is missing"));
    let mut matching = samples.iter().filter(|(of, _)| {
        let has = |(label, value): &(&str, &str)| {
            let wanted = ((*label).to_owned(), (*value).to_owned());
            of.contains(&wanted)
        };
        labels.iter().all(has)
    });
    let (_, value) = matching
        .next()
        .unwrap_or_else(|| panic!("{name}{labels:?} is missing"));
    *value
}

/// Starts a server; returns the type of each of its metrics.
fn kinds(flags: &[&str]) -> BTreeMap<String, String> {
    let server = start_with(flags);
    let families = scrape(server.address).into_iter();
    families.map(|(name, family)| (name, family.kind)).collect()
}

#[test]
fn only_the_durations_of_calls_need_extensive_metrics() {
    let mut extensive = kinds(&["--metrics=extensive"]);
    let calls = extensive.remove("grpc_server_handling_seconds");
    assert_eq!(calls.as_deref(), Some("histogram"));
    assert_eq!(kinds(&[]), extensive);
}

#[test]
fn the_page_on_compatibility_lists_every_metric_as_it_is() {
    let server = start_with(&["--metrics=extensive"]);
    let mut families = scrape(server.address);
    let reference = include_str!("../../docs/reference/metrics.md");
    for (name, family) in &families {
        let row = format!("| `{name}` | {} |", family.kind);
        assert!(reference.contains(&row), "the reference lacks {row}");
        let kind = match name.strip_prefix("quoin_") {
            None => continue,
            Some(name) if name.ends_with("_total") => "counter",
            Some(name) if name.ends_with("_seconds") => "histogram",
            Some(_) => "gauge",
        };
        assert_eq!(family.kind, kind, "{name}");
    }
    let page = include_str!("../../docs/reference/etcd/metrics.md");
    let (_, table) = page
        .split_once("| metrics | in quoin |")
        .expect("the table, which ends the page");
    let mut of_etcd: BTreeMap<&str, &str> = include_str!("etcd-3.7.3-metrics.txt")
        .lines()
        .filter(|line| !line.starts_with('#'))
        .map(|line| line.split_once(' ').expect("a name and a type"))
        .collect();
    assert!(of_etcd.len() > 140);
    for row in table.lines().skip(2) {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let remark = cells[2];
        let is_served = !remark.starts_with("absent: ");
        assert!(!remark.is_empty(), "no remark: {row}");
        for name in cells[1].split('`').skip(1).step_by(2) {
            if name.starts_with("--") {
                continue;
            }
            let fits = |family: &str| match name.strip_suffix('*') {
                Some(begin) => family.starts_with(begin),
                None => family == name,
            };
            let served = families.keys().any(|family| fits(family));
            let is_expected = is_served && !remark.contains("only in clusters");
            assert_eq!(served, is_expected, "{name}: {row}");
            assert!(of_etcd.keys().any(|family| fits(family)), "{name}: {row}");
            for (family, kind) in of_etcd.iter().filter(|(family, _)| fits(family)) {
                // The reference is generated from a member of a cluster.
                let is_listed = reference.contains(&format!("| `{family}` |"));
                assert_eq!(is_listed, is_served, "{family}: {row}");
                if is_served && !is_expected {
                    assert!(reference.contains(&format!("| `{family}` | {kind} |")));
                }
                if let Some(found) = families.get(*family) {
                    let is_counter = remark.contains("a counter, not a gauge");
                    let kind = if is_counter { "counter" } else { *kind };
                    assert_eq!(found.kind, kind, "{family}");
                }
            }
            of_etcd.retain(|family, _| !fits(family));
            families.retain(|family, _| !fits(family));
        }
    }
    families.retain(|name, _| !name.starts_with("quoin_"));
    let unlisted = families.iter().map(|(name, it)| (&**name, &*it.kind));
    assert_eq!(BTreeMap::from_iter(unlisted), of_etcd, "without a row");
}

/// Returns the names of metrics in a text: words that begin with the name of a subsystem.
fn names_in(text: &str) -> Vec<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let begins = ["etcd_", "quoin_", "grpc_", "process_", "os_"];
    words
        .filter(|word| begins.iter().any(|begin| word.starts_with(begin)))
        .collect()
}

#[test]
fn the_alerts_and_the_dashboard_use_metrics_that_the_server_has() {
    let server = start();
    let families = scrape(server.address);
    // Without other members, there are no metrics about them.
    let is_about_others =
        |name: &str| name.starts_with("etcd_network_") && !name.contains("client");
    // `quoinctl archive status` writes these.
    let of_archives = names_in(include_str!("../../tools/quoinctl/src/archive/status.rs"));
    let has = |name: &str| {
        // tests/tls checks the metric that exists only with certificates.
        name == "quoin_certificate_expiry_timestamp_seconds"
            || is_about_others(name)
            || of_archives.contains(&name)
            || families.values().any(|f| f.samples.contains_key(name))
    };
    for (file, text) in [
        (
            "rules.yml",
            include_str!("../../docs/examples/monitoring/rules.yml"),
        ),
        (
            "dashboard.json",
            include_str!("../../docs/examples/monitoring/dashboard.json"),
        ),
    ] {
        let names = names_in(text);
        assert!(names.len() > 10, "{file} has few metrics: {names:?}");
        for name in names {
            assert!(
                has(name),
                "{file} uses {name}, which the server does not have"
            );
        }
    }
}

#[test]
fn the_alerts_fire_only_for_their_reasons() {
    let Some(promtool) = program("promtool") else {
        return;
    };
    let tests = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/conformance/alerts.yml");
    let mut command = Command::new(promtool);
    let output = command.args(["test", "rules", tests]).output();
    let output = output.expect("promtool runs");
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn what_was_done_is_counted() {
    let server = start();
    let before = scrape(server.address);
    raw::run(async {
        let (client, _) = connect(server.address).await;
        for number in 0..20u8 {
            expect_ok(&call(&client, PUT, put(&[b'k', number], b"value")).await);
        }
        for _ in 0..5 {
            call(&client, RANGE, get(b"k")).await;
        }
        // A put without a key is refused.
        let response = call(&client, PUT, framed(&[])).await;
        assert_eq!(response.status.as_deref(), Some("3"));
    });
    let txn = r#"{"success":[{"requestDeleteRange":{"key":"awA="}},{"requestPut":{"key":"eA=="}},{"requestRange":{"key":"eA=="}}]}"#;
    assert_eq!(ask(server.address, "POST", "/v3/kv/txn", txn).0, 200);
    let lease = ask(
        server.address,
        "POST",
        "/v3/lease/grant",
        r#"{"TTL":60,"ID":7}"#,
    );
    assert_eq!(lease.0, 200);
    let renewed = ask(server.address, "POST", "/v3/lease/keepalive", r#"{"ID":7}"#);
    assert_eq!(renewed.0, 200);
    let revoked = ask(server.address, "POST", "/v3/lease/revoke", r#"{"ID":7}"#);
    assert_eq!(revoked.0, 200);
    assert_eq!(ask(server.address, "GET", "/health", "").0, 200);
    assert_eq!(ask(server.address, "GET", "/livez", "").0, 200);
    let ready = "/readyz/linearizable_read";
    assert_eq!(ask(server.address, "GET", ready, "").0, 200);
    let after = scrape(server.address);
    let grown = |name: &str, labels: &[(&str, &str)]| {
        value(&after, name, labels) - value(&before, name, labels)
    };
    let put = ("grpc_method", "Put");
    let kv = ("grpc_service", "etcdserverpb.KV");
    let unary = ("grpc_type", "unary");
    for (name, labels, expected) in [
        ("grpc_server_started_total", &[put, kv, unary][..], 21.0),
        (
            "grpc_server_handled_total",
            &[put, ("grpc_code", "OK")],
            20.0,
        ),
        (
            "grpc_server_handled_total",
            &[("grpc_method", "Range"), ("grpc_code", "OK")],
            5.0,
        ),
        (
            "grpc_server_handled_total",
            &[("grpc_method", "Txn"), ("grpc_code", "OK")],
            1.0,
        ),
        ("etcd_server_health_success", &[], 1.0),
        ("etcd_server_health_failures", &[], 0.0),
        ("etcd_mvcc_put_total", &[], 21.0),
        ("etcd_mvcc_delete_total", &[], 1.0),
        ("etcd_mvcc_txn_total", &[], 1.0),
        ("etcd_debugging_mvcc_keys_total", &[], 20.0),
        ("etcd_debugging_mvcc_current_revision", &[], 21.0),
        ("etcd_debugging_mvcc_total_put_size_in_bytes", &[], 140.0),
        ("etcd_debugging_lease_granted_total", &[], 1.0),
        ("etcd_debugging_lease_renewed_total", &[], 1.0),
        ("etcd_debugging_lease_revoked_total", &[], 1.0),
    ] {
        assert_eq!(grown(name, labels), expected, "{name}{labels:?}");
    }
    for (name, labels, expected) in [
        (
            "grpc_server_msg_received_total",
            &[put, kv, unary][..],
            21.0,
        ),
        ("grpc_server_msg_sent_total", &[put, kv, unary], 20.0),
        ("grpc_server_msg_sent_total", &[("grpc_method", "Txn")], 1.0),
        (
            "etcd_server_client_requests_total",
            &[("client_api_version", "unknown"), ("type", "unary")],
            29.0,
        ),
        (
            "etcd_server_client_requests_total",
            &[("client_api_version", "unknown"), ("type", "stream")],
            1.0,
        ),
        (
            "etcd_server_request_duration_seconds_count",
            &[("type", "Put"), ("success", "true")],
            20.0,
        ),
        (
            "etcd_server_range_duration_seconds_count",
            &[("success", "true")],
            5.0,
        ),
        (
            "etcd_server_healthchecks_total",
            &[("name", "linearizable_read"), ("status", "success")],
            1.0,
        ),
        (
            "etcd_server_healthchecks_total",
            &[("type", "livez"), ("status", "success")],
            1.0,
        ),
    ] {
        assert_eq!(grown(name, labels), expected, "{name}{labels:?}");
    }
    let failed = [("type", "Put"), ("success", "false")];
    let failed = value(
        &after,
        "etcd_server_request_duration_seconds_count",
        &failed,
    );
    assert_eq!(failed, 1.0);
    for labels in [
        [("name", "serializable_read"), ("type", "livez")],
        [("name", "linearizable_read"), ("type", "readyz")],
    ] {
        assert_eq!(value(&after, "etcd_server_healthcheck", &labels), 1.0);
    }
    assert!(grown("etcd_server_apply_duration_seconds_count", &[]) >= 20.0);
    assert!(grown("etcd_disk_backend_commit_duration_seconds_count", &[]) >= 20.0);
    assert!(grown("process_network_receive_bytes_total", &[]) > 0.0);
    // One write is measured in each group of responses; here each response is a group of its own.
    let (of_answers, _) = sums(&before, &after, "quoin_write_answer_seconds");
    assert!(of_answers >= 20.0, "{of_answers}");
    let refused = [put, ("grpc_code", "InvalidArgument")];
    assert_eq!(value(&after, "grpc_server_handled_total", &refused), 1.0);
    assert!(grown("etcd_mvcc_range_total", &[]) >= 6.0);
    assert!(grown("etcd_disk_wal_fsync_duration_seconds_count", &[]) >= 20.0);
    assert!(grown("etcd_disk_wal_write_bytes_total", &[]) >= 140.0);
    assert!(grown("etcd_network_client_grpc_received_bytes_total", &[]) >= 20.0 * 11.0);
    assert!(grown("etcd_network_client_grpc_sent_bytes_total", &[]) >= 25.0);
}

/// Returns by how much the count and the sum of a histogram have grown, over all its series.
fn sums(before: &Families, after: &Families, name: &str) -> (f64, f64) {
    let of = |families: &Families, suffix: &str| -> f64 {
        let samples = &families[name].samples[&format!("{name}{suffix}")];
        samples.iter().map(|(_, value)| value).sum()
    };
    let grown = |suffix| of(after, suffix) - of(before, suffix);
    (grown("_count"), grown("_sum"))
}

#[test]
fn alarms_gates_and_the_delivery_of_events_are_told() {
    let gates = "--feature-gates=InitialCorruptCheck=true";
    let server = start_with(&[gates]);
    let before = scrape(server.address);
    let feature = |name: &str| value(&before, "etcd_server_feature_enabled", &[("name", name)]);
    assert_eq!(feature("InitialCorruptCheck"), 1.0);
    assert_eq!(feature("LeaseCheckpoint"), 0.0);
    let no_space = [("alarm_type", "NOSPACE")];
    let raised = |families: &Families| value(families, "etcd_debugging_server_alarms", &no_space);
    assert_eq!(raised(&before), 0.0);

    let create = r#"{"create_request":{"key":"aw=="}}"#;
    let mut watch = Stream::open(server.address, "/v3/watch", create);
    watch.head();
    assert!(watch.line().contains("created"));
    let put = r#"{"key":"aw==","value":"eA=="}"#;
    assert_eq!(ask(server.address, "POST", "/v3/kv/put", put).0, 200);
    assert!(watch.line().contains("events"));
    let alarm = r#"{"action":"ACTIVATE","alarm":"NOSPACE","memberID":"7"}"#;
    let response = ask(server.address, "POST", "/v3/maintenance/alarm", alarm);
    assert_eq!(response.0, 200);
    let after = scrape(server.address);
    assert_eq!(raised(&after), 1.0);
    let data = [("name", "data_corruption")];
    let data = |families: &Families| value(families, "etcd_server_healthcheck", &data);
    assert_eq!(data(&after), 1.0);
    let corrupt = r#"{"action":"ACTIVATE","alarm":"CORRUPT","memberID":"7"}"#;
    let response = ask(server.address, "POST", "/v3/maintenance/alarm", corrupt);
    assert_eq!(response.0, 200);
    assert_eq!(data(&scrape(server.address)), 0.0);
    let (told, seconds) = sums(&before, &after, "quoin_watch_delivery_seconds");
    assert!(told >= 1.0 && seconds > 0.0, "{told} {seconds}");
}

/// Scrapes until a metric is above 0. Counts of another thread appear with its next tick.
fn scrape_with(address: SocketAddr, name: &str, labels: &[(&str, &str)]) -> Families {
    wait_for(&format!("{name} is above 0"), || {
        Some(scrape(address)).filter(|families| value(families, name, labels) > 0.0)
    })
}

#[test]
fn a_compaction_is_counted_and_timed() {
    const LAST: &str = "etcd_debugging_mvcc_db_compaction_last";
    let server = start();
    for _ in 0..5 {
        let put = r#"{"key":"aw=="}"#;
        assert_eq!(ask(server.address, "POST", "/v3/kv/put", put).0, 200);
    }
    assert_eq!(value(&scrape(server.address), LAST, &[]), 0.0);
    let now = || UNIX_EPOCH.elapsed().expect("a time").as_secs() as f64;
    let (began, request) = (now(), r#"{"revision":6,"physical":true}"#);
    let response = ask(server.address, "POST", "/v3/kv/compaction", request);
    assert_eq!(response.0, 200);
    let families = scrape_with(server.address, LAST, &[]);
    assert!((began..=now()).contains(&value(&families, LAST, &[])));
    let name = |end: &str| format!("etcd_debugging_mvcc_db_compaction_{end}");
    let of = |end: &str| value(&families, &name(end), &[]);
    assert_eq!(of("total_duration_milliseconds_count"), 1.0);
    let paused = of("pause_duration_milliseconds_sum");
    assert!(paused > 0.0 && paused <= of("total_duration_milliseconds_sum") + 1e-6);
    let families = scrape_with(server.address, &name("keys_total"), &[]);
    assert_eq!(value(&families, &name("keys_total"), &[]), 4.0);
    // A physical compaction waits for a checkpoint.
    let checkpoints = "etcd_debugging_snap_save_total_duration_seconds_count";
    scrape_with(server.address, checkpoints, &[]);
}

#[test]
fn maintenance_leases_and_failures_are_counted() {
    let server = start();
    let post = |path: &str, body: &str| ask(server.address, "POST", &format!("/v3/{path}"), body).0;
    let calls = [
        ("hash", "etcd_mvcc_hash_duration_seconds_count"),
        ("hashkv", "etcd_mvcc_hash_rev_duration_seconds_count"),
        (
            "snapshot",
            "etcd_disk_backend_snapshot_duration_seconds_count",
        ),
        (
            "defragment",
            "etcd_disk_backend_defrag_duration_seconds_count",
        ),
    ];
    for (path, name) in calls {
        assert_eq!(value(&scrape(server.address), name, &[]), 0.0, "{name}");
        assert_eq!(post(&format!("maintenance/{path}"), "{}"), 200);
        assert_eq!(
            value(&scrape_with(server.address, name, &[]), name, &[]),
            1.0
        );
    }
    for ttl in [64, 65, 9_000_000] {
        assert_eq!(post("lease/grant", &format!(r#"{{"TTL":{ttl}}}"#)), 200);
    }
    raw::run(async {
        let (client, _) = connect(server.address).await;
        call(&client, "/etcdserverpb.Watch/Watch", framed(&[0xff])).await;
    });
    let streams = "etcd_network_server_stream_failures_total";
    scrape_with(server.address, streams, &[("API", "watch")]);
    assert_eq!(post("cluster/member/promote", r#"{"ID":"7"}"#), 404);
    let unknown = [("Reason", "etcdserver: member not found")];
    let after = scrape_with(
        server.address,
        "etcd_server_learner_promote_failures",
        &unknown,
    );
    let ttls = "etcd_debugging_lease_ttl_total_bucket";
    for (name, labels, expected) in [
        (ttls, &[("le", "32")][..], 0.0),
        (ttls, &[("le", "64")], 1.0),
        (ttls, &[("le", "8388608")], 2.0),
        (ttls, &[("le", "+Inf")], 3.0),
        ("etcd_debugging_lease_ttl_total_sum", &[], 9_000_129.0),
        (streams, &[("API", "lease-keepalive")], 0.0),
        ("etcd_server_learner_promote_successes", &[], 0.0),
        ("etcd_disk_defrag_inflight", &[], 0.0),
        ("promhttp_metric_handler_requests_in_flight", &[], 1.0),
    ] {
        assert_eq!(value(&after, name, labels), expected, "{name}{labels:?}");
    }
    let scrapes = |of: &Families| value(of, "promhttp_metric_handler_requests_total", &[]);
    assert_eq!(scrapes(&scrape(server.address)), scrapes(&after) + 1.0);
}

/// Returns a number from `Status`, which JSON encodes as a string; 0 is omitted.
fn told(status: &str, name: &str) -> i64 {
    let Some((_, rest)) = status.split_once(&format!("\"{name}\":\"")) else {
        return 0;
    };
    let (number, _) = rest.split_once('"').expect("the text ends");
    number.parse().expect("a number")
}

#[test]
fn etcds_alert_of_the_quota_comes_before_the_quota_is_met() {
    const QUOTA: i64 = 2_000_000;
    let quota = format!("--quota-backend-bytes={QUOTA}");
    let server = start_with(&[&quota]);
    let value = "A".repeat(13_336);
    let (mut percent, mut refused) = (0.0, None);
    for number in 0..1_000 {
        let body = format!(r#"{{"key":"{:0>4}","value":"{value}"}}"#, number);
        let (status, response) = ask(server.address, "POST", "/v3/kv/put", &body);
        if status != 200 {
            refused = Some(response);
            break;
        }
        let families = scrape(server.address);
        let of = |name: &str| self::value(&families, name, &[]);
        let total = of("etcd_mvcc_db_total_size_in_bytes");
        assert!(of("etcd_mvcc_db_total_size_in_use_in_bytes") <= total);
        // The same calculation as in the alert.
        percent = total / of("etcd_server_quota_backend_bytes") * 100.0;
    }
    let refused = refused.expect("the quota is met");
    assert!(refused.contains("database space exceeded"), "{refused}");
    assert!(percent > 95.0, "the last put was taken at {percent} %");
    let (_, status) = ask(server.address, "POST", "/v3/maintenance/status", "{}");
    let (total, in_use) = (told(&status, "dbSize"), told(&status, "dbSizeInUse"));
    assert!(QUOTA * 95 / 100 < in_use && in_use <= total, "{status}");
    assert_eq!(told(&status, "dbSizeQuota"), QUOTA);
}

#[test]
fn a_quota_that_is_switched_off_is_never_near() {
    let server = start_with(&["--quota-backend-bytes=-5"]);
    let families = scrape(server.address);
    // If this were 0, the alert would divide by it and fire for ever.
    assert_eq!(
        value(&families, "etcd_server_quota_backend_bytes", &[]),
        -1.0
    );
    let (_, status) = ask(server.address, "POST", "/v3/maintenance/status", "{}");
    assert_eq!(told(&status, "dbSizeQuota"), -1, "{status}");
}
