//! The load tool runs as an application does, and reports what that gets.

use std::fmt::Display;
use std::process::{Command, Stdio};

use quoin_client::{BlockingClient, ClientOptions, Security};
use quoin_protocol::api::PutRequest;
use quoin_testkit::{
    Cluster, PATIENCE, Process, app_user, pki, retry, server, wait_for, wait_until,
};

const DRIVERS: [&str; 3] = ["--target=quoin", "--target=etcd", "--sessions"];
const FEW: &str = "--keys 20 --connections 2 --in-flight 2 --warmup 0 --total 20";
const SUSTAINED: &str = "--keys 200 --connections 1 --in-flight 2 --fill --duration 400ms \
                         --period 200ms --compact-every 0";

/// Returns a load that does not see the variables of the developer's shell.
fn bench(line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quoin-bench"));
    command.env_clear().stdin(Stdio::null());
    command.args(line.split(' '));
    if !line.contains("--timeout") {
        command.arg("--timeout=120s");
    }
    command
}

fn bench_at(endpoints: impl Display, line: &str) -> Command {
    bench(&format!("{line} --endpoints {endpoints}"))
}

/// Returns a load in a shell whose variable has these endpoints.
fn bench_in_shell(endpoints: &str, line: &str) -> Command {
    // A tool that ignored the variable would load this machine's default port. These flags contradict each
    // other, so they show that without a connection.
    let mut check = bench("put --threads 2 --connections 1");
    let (_, text) = run(check.env("ETCDCTL_ENDPOINTS", endpoints));
    assert!(
        text.contains(&format!("ETCDCTL_ENDPOINTS={endpoints}")),
        "{text}"
    );
    let mut command = bench(line);
    command.env("ETCDCTL_ENDPOINTS", endpoints);
    command
}

/// Runs a load; returns its exit code and all its output.
fn run(command: &mut Command) -> (Option<i32>, String) {
    let output = command.output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8(text).unwrap())
}

#[test]
fn a_prefix_confines_every_request() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("audit.log");
    let server =
        server::start_with(&["--bcrypt-cost=4", &format!("--audit-log={}", log.display())]);
    // With this key, `app` may not list the leases.
    let lease = server.client().lease_grant(3600).unwrap().body.id;
    let mut leased = PutRequest::new(b"other/key", b"");
    leased.lease = lease;
    server.client().put_with(leased).unwrap();
    app_user::enable(server.address);
    let loads = [
        format!("put {FEW} --key-size 2"),
        format!("get {FEW}"),
        format!("range {FEW} --range-keys 50"),
        format!("txn {FEW}"),
        format!("mixed {FEW}"),
        format!("keepalive {FEW} --leases 2"),
        "add --connections 2 --in-flight 2 --warmup 0 --total 20".into(),
        "queue --consumers 2 --producers 1 --items 20".into(),
        "queue --consumers 2 --producers 1 --rate 100 --warmup 0 --duration 200ms".into(),
        "watch --connections 2 --watches 2 --total 5".into(),
        "watch-latency --connections 1 --watches 2 --rate 100 --warmup 0 --duration 200ms".into(),
        "registry --services 2 --watches 1 --writers 1 --warmup 0 --duration 200ms".into(),
        "sweep get --keys 20 --connections 2 --warmup 0 --duration 100ms --max-rate 1000".into(),
        format!("sustained put {SUSTAINED}"),
        format!("sustained churn {SUSTAINED}"),
        format!("sustained renew {SUSTAINED}"),
    ];
    let run_as_app = |line: &str| {
        let line = format!("{line} --user app:{}", app_user::PASSWORD);
        let (code, text) = run(&mut bench_at(server.address, &line));
        // On a busy machine, a short load may end before its first event, and the grants may be late.
        let is_late = text.contains("nothing was measured") || text.contains("a longer --lead");
        assert!(code == Some(0) || is_late, "{line}: {text}");
    };
    for (turn, driver) in DRIVERS.iter().enumerate() {
        for (number, load) in loads.iter().enumerate() {
            run_as_app(&format!("{load} {driver} --prefix app/{turn}/{number}/"));
        }
    }
    run_as_app("lease-churn --leases 5 --connections 1 --writers 1 --lead 8s --prefix app/leases/");

    // The audit log has each refusal, also those that the tool tolerates.
    let security = Security::default().with_user("app", app_user::PASSWORD);
    let endpoints = [server.address.to_string()];
    let app = BlockingClient::with_security(endpoints, ClientOptions::default(), &security);
    assert!(app.with_deadline(PATIENCE).get("last-refusal").is_err());
    let records = wait_for("the audit log has the last refusal", || {
        let records = std::fs::read_to_string(&log).unwrap();
        records.contains("last-refusal").then_some(records)
    });
    let is_refusal = |line: &&str| line.contains(r#""event":"refused""#);
    let refusals = Vec::from_iter(records.lines().filter(is_refusal));
    assert_eq!(refusals.len(), 1, "{refusals:#?}");
}

#[test]
fn what_a_prefix_cannot_confine_is_refused() {
    let server = server::start();
    let before = server.client().put("app/1001", "").unwrap().header.revision;
    for (line, reason) in [
        ("sustained --fill", "--compact-every 0"),
        ("kubernetes", "--prefix"),
        ("put --keys 2k --key-size 4", "app/1001"),
    ] {
        let (code, text) = run(bench_at(server.address, line).arg("--prefix=app/"));
        assert!(code == Some(2) && text.contains(reason), "{line}: {text}");
    }
    assert_eq!(server.client().ping().unwrap().revision, before);
}

#[test]
fn the_json_has_the_version_and_a_histogram() {
    let server = server::start();
    let file = tempfile::NamedTempFile::new().unwrap();
    let sweep = "sweep --warmup 0 --duration 100ms --max-rate 1000";
    for (load, histogram) in [
        (format!("put {FEW}"), "/histogram_ns"),
        (format!("put {FEW} --target etcd"), "/histogram_ns"),
        (sweep.into(), "/steps/0/histogram_ns"),
        (format!("sustained {SUSTAINED}"), "/periods/0/histogram_ns"),
    ] {
        let (code, text) = run(bench_at(server.address, &load)
            .arg("--json")
            .arg(file.path()));
        assert_eq!(code, Some(0), "{load}: {text}");
        let json = std::fs::read(file.path()).unwrap();
        let json: serde_json::Value = serde_json::from_slice(&json).unwrap();
        let version = concat!("quoin ", env!("CARGO_PKG_VERSION"));
        assert_eq!(json["server_version"], version, "{load}");
        let histogram = json.pointer(histogram).and_then(|it| it.as_str());
        assert!(histogram.unwrap().starts_with("HISTF"), "{load}");
    }
}

#[test]
fn the_progress_line_of_a_frozen_server_has_no_latency() {
    let server = server::start();
    let line = "put --connections 1 --in-flight 1 --warmup 0 --duration 10m";
    let load = Process::start(bench_at(server.address, line).stdout(Stdio::null()));
    load.wait_for_log("p50");
    server.freeze();
    load.wait_for_log("0/s   p50 -   p99 -   max -");
}

#[test]
fn variables_replace_the_flags_for_the_endpoints_and_tls() {
    let files = pki::Files::new();
    files.write_identity("client-", &files.authority.issue("client"));
    let server = files.start("");
    let report = files.path("report.json");
    let url = format!("https://{}", server.address);
    for driver in DRIVERS {
        let mut load = bench_in_shell(&url, &format!("put {FEW} {driver}"));
        load.env("ETCDCTL_CACERT", files.path("ca"))
            .env("ETCDCTL_CERT", files.path("client-cert"))
            .env("ETCDCTL_KEY", files.path("missing"));
        load.arg("--key").arg(files.path("client-key"));
        let (code, text) = run(load.arg("--json").arg(&report));
        assert_eq!(code, Some(0), "{text}");
        assert!(
            text.contains("ETCDCTL_CERT=") && !text.contains("ETCDCTL_KEY"),
            "{text}"
        );
        let json = std::fs::read_to_string(&report).unwrap();
        assert!(json.contains(env!("CARGO_PKG_VERSION")), "{json}");
    }
}

#[test]
fn variables_alone_never_lead_a_load_to_a_store_that_is_in_use() {
    let (production, spare) = (server::start(), server::start());
    let revision = || production.client().ping().unwrap().revision;
    production.client().put("/shop/open", "yes").unwrap();
    let before = revision();
    let in_shell = |line: &str| run(&mut bench_in_shell(&production.address.to_string(), line));
    for load in [
        "put",
        "put --prefix /shop/",
        "get --no-preload --target etcd",
        "keepalive",
        "add",
        "queue",
        "watch",
        "registry",
        "lease-churn",
        "sweep",
        "sustained --fill --allow-foreign-keys",
        "kubernetes --allow-foreign-keys",
    ] {
        let (code, text) = in_shell(load);
        let names_cause = text.contains("/shop/open") && text.contains("add --endpoints");
        assert!(code == Some(2) && names_cause, "{load}: {text}");
    }
    let (code, text) = in_shell(&format!("put {FEW} --endpoints {}", spare.address));
    assert_eq!((code, revision()), (Some(0), before), "{text}");
    for flag in [
        "--prefix=/shop/bench/".to_owned(),
        format!("--endpoints={}", production.address),
    ] {
        let (code, text) = in_shell(&format!("put {FEW} {flag}"));
        assert_eq!(code, Some(0), "{text}");
    }
    assert_eq!(revision(), before + 40);
}

#[test]
fn with_sessions_a_failover_loses_and_doubles_nothing() {
    const TOTAL: i64 = 3000;
    // A closed loop always has writes in flight, and `watch` checks each event.
    for (load, is_frozen) in [
        ("put --warmup 0 --connections 3 --in-flight 2", false),
        (
            "put --warmup 0 --connections 3 --in-flight 2 --rate 1000",
            true,
        ),
        ("add --warmup 0 --connections 3 --in-flight 2", false),
        ("watch --connections 3 --watches 2 --writers 3", false),
    ] {
        let mut cluster = Cluster::start(3);
        let (leader, endpoints) = (cluster.leader(), cluster.endpoints(0).join(","));
        let observer = cluster.client((leader + 1) % 3);
        let revision = || retry(|| observer.get("any")).header.revision;
        let before = revision();
        let line = format!("{load} --sessions --total {TOTAL}");
        let mut process = Process::start(bench_at(endpoints, &line).stdout(Stdio::null()));
        wait_until("the load begins", || {
            revision() > before || !process.is_running()
        });
        if is_frozen {
            cluster.member(leader).freeze();
        } else {
            cluster.kill(leader);
        }
        assert!(process.wait().success(), "{load}: {}", process.log());
        assert_eq!(revision(), before + TOTAL, "{load}");
    }
}

#[test]
fn with_sessions_a_run_ends_when_no_server_responds() {
    let server = server::start();
    let before = server.client().ping().unwrap().revision;
    let line = format!(
        "put --sessions --total 1g --timeout 3s --endpoints {}",
        server.address
    );
    let mut process = Process::start(bench(&line).stdout(Stdio::null()));
    wait_until("the load begins", || {
        server.client().ping().unwrap().revision > before || !process.is_running()
    });
    server.kill();
    assert!(!process.wait().success());
}
