//! The loads `add` and `queue` pass their own checks on each kind of server, and leave what they report.

use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};

use quoin_testkit::{Process, free_address, programs, server, succeed, wait_until};
use serde_json::Value;

const ADD: &str = "add --connections 4 --in-flight 2 --threads 2 --warmup 0 --total 60";
const QUEUE: &str = "queue --consumers 4 --producers 2 --items 150 --backlog 7 --duration 2m";
const WAITING: &str = "queue --consumers 4 --producers 2 --rate 100 --warmup 0 --duration 300ms";
/// The flags that etcd's recipe cannot honour.
const CLAIMS: &str = "--batch 32 --open-claims 70";

/// Runs a load that must succeed, and returns its report.
fn report(server: SocketAddr, line: &str) -> Value {
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_quoin-bench"));
    command.env_clear().args(line.split(' '));
    command.args([
        "--quiet",
        "--timeout=120s",
        &format!("--endpoints={server}"),
    ]);
    succeed(command.arg("--json").arg(file.path()));
    serde_json::from_slice(&std::fs::read(file.path()).unwrap()).unwrap()
}

/// Runs all loads that the driver supports.
fn check_loads(server: SocketAddr, driver: &str) {
    let figure = |load: &str, name: &str| {
        report(server, &format!("{load} {driver}"))["extra_figures"][name].take()
    };
    assert_eq!(figure(ADD, "sum"), "60", "{driver}");
    assert_eq!(figure(QUEUE, "completed"), "150", "{driver}");
    if driver != "--target=etcd" {
        assert_eq!(
            figure(&format!("{QUEUE} {CLAIMS}"), "completed"),
            "220",
            "{driver}"
        );
    }
    // The sum includes the adds of the warm-up, and not those that are given up at the end.
    let timed = format!("add --connections 4 --in-flight 2 --warmup 100ms --duration 1s {driver}");
    assert_eq!(report(server, &timed)["failed"], 0);
    // Each of the 30 puts was either claimed, or is reported as not sent.
    assert_eq!(
        report(server, &format!("{WAITING} {driver}"))["requests"],
        30,
        "{driver}"
    );
}

#[test]
fn the_loads_run_on_quoin_with_each_driver() {
    let server = server::start();
    for driver in ["--target=quoin", "--sessions", "--target=etcd"] {
        check_loads(server.address, driver);
    }
}

#[test]
fn the_loads_run_on_valkey() {
    let Some(program) = programs::program("redis-server") else {
        return;
    };
    let (dir, address) = (tempfile::tempdir().unwrap(), free_address());
    let mut command = Command::new(program);
    command.current_dir(dir.path()).stdout(Stdio::null());
    command.args(["--bind", &address.ip().to_string(), "--save", ""]);
    command.args(["--port", &address.port().to_string()]);
    let _valkey = Process::start(&mut command);
    wait_until("Valkey listens", || TcpStream::connect(address).is_ok());
    check_loads(address, "--target=redis");
}

#[test]
fn a_queue_leaves_only_its_backlog_with_the_keys_of_the_recipe() {
    let server = server::start();
    let report = report(server.address, &format!("{QUEUE} {CLAIMS} --prefix app/"));
    let items = format!(
        "{}items/32768/",
        report["settings"]["prefix"].as_str().unwrap()
    );
    let left = server.client().get_prefix("app/").unwrap().body;
    assert_eq!(left.len(), 7);
    assert!(left.iter().all(|kv| kv.key.starts_with(items.as_bytes())));
    assert!(server.client().leases().unwrap().body.is_empty());
}
