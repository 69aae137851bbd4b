//! The loads that compact, delete or overwrite respect the keys of other applications.

use quoin_protocol::api::RangeRequest;
use quoin_testkit::server::{self, Server};
use quoin_testkit::{programs, succeed};
use std::process::Command;

const KUBERNETES: &str =
    "kubernetes --objects 200 --nodes 5 --warmup 0 --duration 500ms --compact 100ms";
const SUSTAINED: &str =
    "sustained --keys 2k --fill --duration 400ms --period 200ms --compact-every 100ms";
const POD: &str = "/registry/pods/default/nginx";

fn line(server: &Server, arguments: &str) -> String {
    let program = env!("CARGO_BIN_EXE_quoin-bench");
    format!(
        "{program} {arguments} --quiet --endpoints http://{}",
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
fn sustained_and_loads_with_short_keys_refuse_a_store_that_is_in_use() {
    let server = in_use();
    let uncompacted = SUSTAINED.replace("every 100ms", "every 0");
    let short = "--keys 100 --key-size 2 --warmup 0 --total 100";
    for load in [
        SUSTAINED,
        &format!("{SUSTAINED} --target etcd"),
        &uncompacted.replace("sustained", "sustained churn"),
        &format!("put {short}"),
        &format!("get {short}"),
        "sweep --keys 100 --key-size 2 --duration 100ms --max-rate 1000",
    ] {
        let (code, said) = run(&server, load);
        assert_eq!(code, Some(2), "{load}: {said}");
        assert!(
            said.contains(POD) && said.contains("--allow-foreign-keys"),
            "{load}: {said}"
        );
    }
    assert_untouched(&server);
    for load in [
        &uncompacted,
        "put --warmup 0 --total 100",
        &format!("get {short} --allow-foreign-keys"),
        &format!("get {short} --no-preload"),
        &format!("{SUSTAINED} --allow-foreign-keys"),
    ] {
        assert_eq!(run(&server, load), (Some(0), String::new()), "{load}");
    }
}

#[test]
fn the_keys_of_all_loads_count_as_its_own() {
    let server = server::start();
    for load in [
        "put --total 100 --warmup 0 --keys 100 --key-size 2",
        "add --total 10 --warmup 0",
        "queue --consumers 2 --producers 1 --items 5 --backlog 5",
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
