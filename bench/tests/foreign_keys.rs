//! The loads that compact or delete respect the keys of other applications.

use quoin_protocol::api::RangeRequest;
use quoin_testkit::server::{self, Server};
use quoin_testkit::{programs, succeed};
use std::io::Write as _;
use std::process::{Command, Stdio};

const KUBERNETES: &str =
    "kubernetes --objects 200 --nodes 5 --warmup 0 --duration 500ms --compact 100ms";
const SUSTAINED: &str =
    "sustained --keys 2k --fill --duration 400ms --period 200ms --compact-every 100ms";
const POD: &str = "/registry/pods/default/nginx";

fn line(server: &Server, arguments: &str) -> String {
    let program = env!("CARGO_BIN_EXE_quoin-bench");
    format!(
        "{program} {arguments} --quiet --endpoints {}",
        server.address
    )
}

/// Runs a load as a script does; returns its exit code and its errors.
fn run(server: &Server, arguments: &str) -> (Option<i32>, String) {
    let mut shell = Command::new("sh");
    let output = shell
        .args(["-c", &line(server, arguments)])
        .output()
        .unwrap();
    (
        output.status.code(),
        String::from_utf8(output.stderr).unwrap(),
    )
}

/// Runs a load in a terminal, and types an answer; returns the exit code and all output.
fn run_at_terminal(server: &Server, arguments: &str, answer: &str) -> (Option<i32>, String) {
    let mut script = Command::new("script");
    script.args(["-qec", &line(server, arguments), "/dev/null"]);
    let mut child = script
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    writeln!(child.stdin.as_ref().unwrap(), "{answer}").unwrap();
    let _open = child.stdin.take();
    let output = child.wait_with_output().unwrap();
    (
        output.status.code(),
        String::from_utf8(output.stdout).unwrap(),
    )
}

/// Returns a server whose only key has two versions.
fn in_use() -> Server {
    let server = server::start_with(&["--bcrypt-cost=4"]);
    for value in ["old", "new"] {
        server.client().put(POD, value).unwrap();
    }
    server
}

fn assert_untouched(server: &Server) {
    let oldest = RangeRequest {
        revision: 2,
        ..RangeRequest::new(POD.as_bytes(), b"")
    };
    let response = server.client().range(oldest).unwrap();
    assert_eq!(
        (response.header.revision, &response.body.kvs[0].value[..]),
        (3, &b"old"[..])
    );
}

#[test]
fn kubernetes_refuses_a_store_that_is_in_use() {
    let server = in_use();
    let (code, said) = run(&server, KUBERNETES);
    assert_eq!(code, Some(2), "{said}");
    assert!(
        said.contains(POD) && said.contains("--allow-foreign-keys"),
        "{said}"
    );
    assert_untouched(&server);
    let (code, said) = run(&server, &format!("{KUBERNETES} --allow-foreign-keys"));
    assert_eq!(code, Some(0), "{said}");
}

#[test]
fn kubernetes_refuses_a_store_that_it_may_not_read() {
    let server = in_use();
    for command in [
        "user add root:secret",
        "user grant-role root root",
        "role add bench",
        "role grant-permission bench readwrite /registry/ --prefix",
        "user add bench:secret",
        "user grant-role bench bench",
        "auth enable",
    ] {
        let mut quoinctl = Command::new(programs::quoinctl());
        succeed(
            quoinctl
                .arg(format!("--endpoints={}", server.address))
                .args(command.split(' ')),
        );
    }
    let (code, said) = run(&server, &format!("{KUBERNETES} --user bench:secret"));
    assert_eq!(code, Some(2), "{said}");
    assert!(
        said.contains("may not read") && said.contains("--allow-foreign-keys"),
        "{said}"
    );
}

#[test]
fn sustained_asks_at_a_terminal_and_warns_in_a_script() {
    let server = in_use();
    let (code, shown) = run_at_terminal(&server, SUSTAINED, "");
    assert_eq!(code, Some(2), "{shown}");
    assert!(shown.contains(POD) && shown.contains("[y/N]"), "{shown}");
    assert_untouched(&server);
    assert_eq!(run_at_terminal(&server, SUSTAINED, "y").0, Some(0));

    for target in ["quoin", "etcd"] {
        let (code, said) = run(&server, &format!("{SUSTAINED} --target {target}"));
        assert_eq!(code, Some(0), "{said}");
        assert!(said.contains("warning") && said.contains(POD), "{said}");
    }
    let harmless = SUSTAINED.replace("every 100ms", "every 0");
    assert_eq!(run(&server, &harmless), (Some(0), String::new()));
}

#[test]
fn the_keys_of_all_loads_count_as_its_own() {
    let server = server::start();
    for load in [
        "put --total 100 --warmup 0 --keys 100 --key-size 2",
        "watch --connections 1 --watches 1 --total 5",
        "registry --services 2 --watches 1 --writers 1 --warmup 0 --duration 200ms",
        KUBERNETES,
        &SUSTAINED.replace("sustained", "sustained churn --connections 1"),
        &format!("{KUBERNETES} --seed 2 --nodes 1").replace("--nodes 5 ", ""),
    ] {
        let (_, said) = run(&server, load);
        assert!(!said.contains("did not write"), "{load}: {said}");
    }
    for prefix in [
        "0",
        "w",
        "/registry/pods/",
        "/registry/events/",
        "/registry/leases/",
    ] {
        let end = quoin_client::recipes::prefix_end(prefix.as_bytes());
        let found = server
            .client()
            .range(RangeRequest::new(prefix.as_bytes(), &end));
        assert!(
            found.unwrap().body.count > 0,
            "no load has written {prefix}"
        );
    }
}

#[test]
fn kubernetes_may_compact_more_often_than_it_writes() {
    let server = server::start_with(&[]);
    let load =
        "kubernetes --objects 200 --nodes 5 --warmup 0 --duration 1s --compact 100ms --rate 1";
    let (code, said) = run(&server, load);
    assert_eq!(code, Some(0), "{said}");
}
