//! Runs the loads of quoin-bench with small and odd sizes: each one succeeds, or says what is wrong.

use crate::programs::Programs;
use std::net::SocketAddr;

/// The protocols over which quoin-bench loads quoin.
pub const TARGETS: [&str; 2] = ["quoin", "etcd"];

const SHORT: &str = "--warmup 0 --duration 1s";
const FEW: &str = "--warmup 0 --connections 3 --threads 3 --total 7";

/// Runs a load; returns its exit code and all its output.
fn run(server: SocketAddr, line: &str) -> (Option<i32>, String) {
    let mut command = Programs::today().command("quoin-bench");
    command.args(line.split(' '));
    command.args(["--quiet", "--timeout", "60s", "--endpoints"]);
    let output = command.arg(format!("{server}, {server} ")).output();
    let output = output.expect("it starts");
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8(text).expect("text"))
}

#[test]
fn small_loads_succeed() {
    let server = crate::server::start();
    for line in [
        format!("registry --services 5 --instances 3 {SHORT}"),
        format!("registry --services 1 --instances 1 --connections 1 --watches 1 {SHORT}"),
        "watch --connections 3 --watches 5 --keys 7 --writers 9 --total 1".to_owned(),
        format!("put --keys 1 --key-size 1 --value-size 0 {FEW}"),
        format!("get --keys 2 --distribution zipfian {FEW}"),
        format!("range --keys 1 --range-keys 4g {FEW}"),
        format!("range --keys 5 --value-size 1m {FEW}"),
        format!("txn --keys 1 {FEW}"),
        format!("mixed --keys 2 --rw-ratio 0 {FEW}"),
        format!("keepalive --leases 1 {FEW}"),
    ] {
        for target in TARGETS {
            let (code, text) = run(server.address, &format!("{line} --target {target}"));
            // On a busy machine, a load with a duration may end before its first event.
            let is_late = line.contains(SHORT) && text.contains("nothing was measured");
            assert!(code == Some(0) || is_late, "{line} on {target}: {text}");
        }
    }
}

#[test]
fn loads_that_cannot_succeed_say_why() {
    let server = crate::server::start();
    for (line, reason) in [
        (
            "put --rate 0.001 --warmup 1ms --duration 1ms",
            "higher --rate",
        ),
        (
            "watch --connections 1 --watches 1 --keys 100k --total 1",
            "more --watches",
        ),
        (
            "get --no-preload --key-size 9 --warmup 0 --total 1",
            "key not found",
        ),
        (
            "range --no-preload --key-size 9 --keys 1 --warmup 0 --total 1",
            "key not found",
        ),
        (
            "put --value-size 2m --warmup 0 --total 1",
            "request is too large",
        ),
    ] {
        for target in TARGETS {
            let (code, text) = run(server.address, &format!("{line} --target {target}"));
            assert!(
                code == Some(1) && text.contains(reason),
                "{line} on {target}: {text}"
            );
        }
    }
}

#[test]
fn a_sweep_reports_its_steps_and_its_failures() {
    let server = crate::server::start();
    for target in TARGETS {
        let flags = format!("--target {target} --keys 9 --rate 100 --max-rate 200 {SHORT}");
        let (code, text) = run(server.address, &format!("sweep mixed --refine 0 {flags}"));
        assert_eq!(code, Some(0), "{text}");
        let has_step = |rate| text.lines().any(|it| it.trim_start().starts_with(rate));
        assert!(has_step("100 ") && text.contains("p99.9"), "{text}");
        // On a busy machine, the first step may be the last.
        assert!(has_step("200 ") || text.contains("fell behind"), "{text}");

        let line = format!("sweep get --no-preload --key-size 9 {flags}");
        let (code, text) = run(server.address, &line);
        assert!(code == Some(1) && text.contains("key not found"), "{text}");
    }
}
