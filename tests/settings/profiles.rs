//! The profiles under `/debug/pprof/`, read by the real `go tool pprof`.

use crate::gateway::{Gateway, exchange};
use crate::server::{self, Server, open_tcp};
use quoin_testkit::{PATIENCE, wait_for, wait_until};
use serde_json::json;
use std::io::Write as _;
use std::process::Command;

/// Returns the program behind `go tool pprof`.
fn find_pprof() -> Option<String> {
    let Ok(found) = Command::new("go").args(["tool", "-n", "pprof"]).output() else {
        crate::skip::skip("go is missing");
        return None;
    };
    assert!(found.status.success(), "{found:?}");
    Some(String::from_utf8(found.stdout).unwrap().trim().to_owned())
}

/// Reads a profile again and again, until pprof prints all of `expected`: samples are random.
fn expect_in_profile(pprof: &str, url: &str, expected: &[&str]) {
    let dir = tempfile::tempdir().unwrap();
    wait_for("the profile has the expected names", || {
        let mut command = Command::new(pprof);
        command
            .args(["-traces", url])
            .env("PPROF_TMPDIR", dir.path());
        let output = command.output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        let is_complete = expected.iter().all(|part| text.contains(part));
        assert!(is_complete || output.status.success(), "{text:.9000}");
        is_complete.then_some(()).ok_or(format!("{text:.9000}"))
    });
}

fn timers(server: &Server) -> String {
    std::fs::read_to_string(format!("/proc/{}/timers", server.id())).unwrap_or_default()
}

/// Takes profiles while a client writes; no write may fail or get lost.
fn profile_under_load(prepare: fn(&mut Command) -> &mut Command) {
    let Some(pprof) = find_pprof() else { return };
    let dir = tempfile::tempdir().unwrap();
    let mut command = server::command(dir.path());
    command
        .args(["--enable-pprof", "--snapshot-count=500"])
        .env("TMPDIR", "/nonexistent");
    let server = Server::start_as(prepare(&mut command));
    let base = format!("http://{}/debug/pprof", server.address);
    let reader = std::thread::spawn(move || {
        let expect = |name, parts| expect_in_profile(&pprof, &format!("{base}/{name}"), parts);
        // Only a stack that is unwound to its end has `thread_start`.
        expect(
            "profile?seconds=1",
            &[
                "Type: cpu",
                "thread:",
                "quoin_server::runtime::",
                "thread_start",
            ][..],
        );
        expect("heap", &["Type: inuse_space", "quoin_server::runtime::"]);
        expect("goroutine", &["not written in Go"]);
    });
    let (gateway, mut writes) = (Gateway::new(server.address), 0);
    let client = server.client().with_deadline(PATIENCE);
    while !reader.is_finished() {
        client.put(b"k", [7; 1000]).unwrap();
        writes += 1;
    }
    reader.join().unwrap();
    let (_, found) = gateway.send("/v3/kv/range", r#"{"key":"aw=="}"#);
    assert!(
        found.contains(&format!(r#""version":"{writes}""#)),
        "{found}"
    );
    assert_eq!(timers(&server), "");
    let (status, log) = server.terminate();
    assert!(
        status.success() && !log.concat().contains("Interrupted"),
        "{log:?}"
    );
}

#[test]
fn pprof_names_functions_while_clients_write() {
    profile_under_load(|command| command);
}

#[test]
fn pprof_works_with_epoll_in_a_container() {
    profile_under_load(|command| server::under_container_rules(command).arg("--io-backend=epoll"));
}

#[test]
fn profiles_need_the_flag_and_root() {
    let off = server::start();
    assert_eq!(
        Gateway::new(off.address).send("/debug/pprof/heap", "").0,
        404
    );
    off.wait_for_log("--enable-pprof");
    let server = server::start_with(&["--enable-pprof", "--bcrypt-cost=4"]);
    let nobody = Gateway::new(server.address);
    let origin = "Origin: http://other.example\r\n";
    assert_eq!(
        exchange(open_tcp(server.address), "/debug/pprof/", origin, "").0,
        403
    );
    nobody.auth("user/add", json!({"name": "app", "password": "a"}));
    nobody.enable("r");
    for (client, status) in [(&nobody, 401), (&nobody.log_in("app", "a"), 403)] {
        for name in ["", "heap", "profile"] {
            assert_eq!(client.send(&format!("/debug/pprof/{name}"), "").0, status);
        }
    }
    let (status, index) = nobody.log_in("root", "r").send("/debug/pprof/", "");
    assert!(status == 200 && index.contains("/heap"), "{index}");
}

#[test]
fn one_profile_runs_at_a_time_and_ends_with_its_client_or_server() {
    let server = server::start_with(&["--enable-pprof", "--enable-grpc-gateway=false"]);
    let ask = |name: &str| {
        let mut stream = open_tcp(server.address);
        write!(stream, "GET /debug/pprof/{name} HTTP/1.0\r\n\r\n").unwrap();
        stream
    };
    let status = |name| server::read_all(&mut ask(name))[9..12].to_vec();
    for name in [
        "profile?seconds=301",
        "profile?seconds=0",
        "profile?seconds=x",
        "heap?seconds=1",
    ] {
        assert_eq!(status(name), b"400");
    }
    let first = ask("profile?seconds=300");
    server.wait_for_log("starting a CPU profile");
    assert_eq!([status("profile"), status("heap")], [b"409"; 2]);
    drop(first);
    wait_until("the profile ends", || status("heap") == b"200");
    let _second = ask("profile?seconds=300");
    server.wait_for_log("starting a CPU profile");
    assert!(server.terminate().0.success());
}
