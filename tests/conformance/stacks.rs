//! Runs grpcio and jetcd, each in an old and a current version, against three members of quoin and of etcd.
//!
//! Each cluster has a network of its own. Member N is at 127.0.0.N, and `cluster.test` has all three addresses. It serves
//! port 2379, port 2479 with TLS, and the Unix socket `socket:N`.

use crate::clients::{client, installed};
use crate::pki::Files;
use crate::programs::program;
use crate::server::{READY, command};
use quoin_testkit::Process;
use quoin_testkit::dns::{PrivateNetwork, Record};
use std::path::Path;
use std::process::{Command, Stdio};

fn start_member(etcd: Option<&Path>, files: &Files, number: u8) -> Process {
    let dir = files.path(&format!("data{number}"));
    let mut member = match etcd {
        Some(etcd) => {
            let mut member = Command::new(etcd);
            member.arg("--unsafe-no-fsync").arg("--data-dir").arg(dir);
            member
        }
        None => command(&dir),
    };
    let host = format!("127.0.0.{number}");
    let members = [1, 2, 3].map(|n| format!("m{n}=http://127.0.0.{n}:2380"));
    member.args([
        format!("--name=m{number}"),
        format!(
            "--listen-client-urls=http://{host}:2379,https://{host}:2479,unix://socket:{number}"
        ),
        format!("--advertise-client-urls=http://{host}:2379"),
        format!("--listen-peer-urls=http://{host}:2380"),
        format!("--initial-advertise-peer-urls=http://{host}:2380"),
        format!("--initial-cluster={}", members.join(",")),
    ]);
    // A busy machine must cause no election before the client expects one.
    member.args([
        "--cert-file=cert",
        "--key-file=key",
        "--election-timeout=3000",
    ]);
    Process::start(member.current_dir(files.dir.path()))
}

/// Runs a client, which asks for the loss of a member, and then waits for the end of its input.
fn run_on_both(client: &mut Command) {
    let Some((etcd, network)) = program("etcd").zip(PrivateNetwork::enter()) else {
        return;
    };
    network.serve_dns(
        "127.0.0.1",
        &[1, 2, 3].map(|n| ("cluster.test", Record::A([127, 0, 0, n].into()))),
    );
    for etcd in [Some(&*etcd), None] {
        let files = Files::new();
        let hosts = ["cluster.test", "127.0.0.1", "127.0.0.2", "127.0.0.3"];
        files.write_identity("", &files.authority.issue_with("server", &hosts, |_| {}));
        let mut members = [1, 2, 3].map(|number| start_member(etcd, &files, number));
        for member in &members {
            member.wait_for_log(READY);
        }
        // gRPC would use the environment's proxy.
        client.env_remove("http_proxy").env_remove("https_proxy");
        let mut client = Process::start(client.current_dir(files.dir.path()).stdin(Stdio::piped()));
        let has_asked = client
            .wait_for_log_or_end("kill the first member")
            .is_some();
        members[0].kill();
        drop(client.take_stdin());
        assert!(
            has_asked && client.wait().success(),
            "etcd: {etcd:?}\n{}",
            client.log()
        );
    }
}

fn grpcio(name: &str) {
    if installed(name) {
        let mut python = Command::new(client(&format!("build/clients/{name}/bin/python")));
        run_on_both(python.arg(client("tests/conformance/clients/grpcio_cluster.py")));
    }
}

fn jetcd(name: &str) {
    if installed(name) {
        let place = client(&format!("build/clients/{name}"));
        let classes = format!("{place}:{place}/lib/*");
        // The optimizing compiler would take longer than the test.
        run_on_both(Command::new("java").args([
            "-XX:TieredStopAtLevel=1",
            "-cp",
            &classes,
            "UseCluster",
        ]));
    }
}

#[test]
fn a_current_grpcio_works_with_a_cluster() {
    grpcio("python");
}

#[test]
fn an_old_grpcio_works_with_a_cluster() {
    grpcio("python-old");
}

#[test]
fn a_current_jetcd_works_with_a_cluster() {
    jetcd("java");
}

#[test]
fn an_old_jetcd_works_with_a_cluster() {
    jetcd("java-old");
}
