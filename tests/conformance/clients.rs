//! Sends quoin a fixed list of requests through etcd's own Go client. The responses must be those
//! that etcd gave. `tools/lib/need.sh` builds the program that uses the client, if Go is installed.

use super::{start, start_with};
use crate::pki::Files;
use crate::programs::{errors, go_clients, program};
use crate::server::ports::free_address;
use crate::skip::skip;
use quoin_testkit::limits::within_fixed_limit;
use quoin_testkit::{Etcd, Process, succeed};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

/// The responses of etcd 3.7.3.
const ETCD_RESPONSES: &str = include_str!("etcd-3.7.3.txt");

/// Runs a test whose program must use or renew a lease of the shortest TTL in time.
pub fn with_short_leases(test: impl Fn()) {
    within_fixed_limit(Duration::from_secs(2), test);
}

fn assert_same(asked_of_etcd: &str, asked_of_quoin: &str) {
    for (etcd, quoin) in asked_of_etcd.lines().zip(asked_of_quoin.lines()) {
        assert_eq!(quoin, etcd, "quoin's answer is not etcd's");
    }
    assert_eq!(
        asked_of_quoin.lines().count(),
        asked_of_etcd.lines().count()
    );
}

#[test]
fn etcds_client_hears_from_quoin_what_it_heard_from_etcd() {
    for client in go_clients() {
        with_short_leases(|| {
            let server = start();
            let answers =
                succeed(Command::new(&client).args([&server.address.to_string(), "script"]));
            assert!(answers.lines().count() > 90, "{answers}");
            assert_same(ETCD_RESPONSES, &answers);
        });
    }
}

/// Runs a program that uses a server and prints `ok …` for each successful step.
pub fn run_client(command: &mut Command, address: impl ToString, steps: usize) {
    run_steps(command.arg(address.to_string()), steps);
}

/// Like [`run_client`], for a command that has all its arguments.
pub fn run_steps(command: &mut Command, steps: usize) {
    let mut client = Process::start(command.stdin(Stdio::null()).stdout(Stdio::piped()));
    // The few lines fit into the pipe.
    let status = client.wait();
    let said = std::io::read_to_string(client.take_stdout()).expect("text");
    assert!(status.success(), "{command:?}: {said}{}", errors(&client));
    let held = said.lines().filter(|line| line.starts_with("ok ")).count();
    assert_eq!(held, steps, "{said}");
}

pub fn is_long_run() -> bool {
    std::env::var("QUOIN_TEST_BUDGET").is_ok_and(|budget| budget != "1")
}

/// Runs a program with quoin, and in long runs also with etcd: if a step fails
/// with both, quoin is not the cause.
fn both(command: &str, args: &[&str], steps: usize) {
    let server = start();
    run_client(Command::new(command).args(args), server.address, steps);
    if is_long_run()
        && let Some(etcd) = Etcd::find()
    {
        let etcd = etcd.start_at(free_address(), &[]);
        run_client(Command::new(command).args(args), etcd.address, steps);
    }
}

/// Like [`both`], and once more with mutual TLS. The program then finds the files `ca`, `cert` and
/// `key` in the directory that `CERTIFICATES` names.
fn also_with_tls(command: &str, args: &[&str], steps: usize) {
    both(command, args, steps);
    let files = Files::new();
    let server = files.start("");
    let mut command = Command::new(command);
    command.args(args).env("CERTIFICATES", files.dir.path());
    run_client(&mut command, server.address, steps);
}

/// Returns the full path of a file, given its path in the repository.
pub fn client(place: &str) -> String {
    format!("{}/{place}", env!("CARGO_MANIFEST_DIR"))
}

/// Returns whether `tools/test --all` has installed a client; reports a skip if not.
pub fn installed(name: &str) -> bool {
    let there = Path::new(&client(&format!("build/clients/{name}/built"))).exists();
    if !there {
        skip(&format!("build/clients/{name} is missing"));
    }
    there
}

/// Returns the path of an installed program; reports a skip if there is none.
fn on_the_path(name: &str) -> Option<PathBuf> {
    let directories = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&directories)
        .map(|directory| directory.join(name))
        .find(|path| path.exists());
    if found.is_none() {
        skip(&format!("{name} is not installed"));
    }
    found
}

#[test]
fn the_packages_of_etcds_client_work() {
    for conformance in go_clients() {
        with_short_leases(|| {
            // The client connects to the advertised address, so this address has to be correct.
            let url = format!("http://{}", free_address());
            let flags = [
                "--listen-client-urls",
                &url,
                "--advertise-client-urls",
                &url,
            ];
            let server = start_with(&flags);
            let address = server.address.to_string();
            run_steps(Command::new(&conformance).args([&address, "packages"]), 15);
        });
    }
}

#[test]
fn what_kube_apiserver_does_with_its_storage_works() {
    for conformance in go_clients() {
        let files = Files::new();
        // These flags and mutual TLS are what kubeadm sets up.
        let server = files.start("--watch-progress-notify-interval=5s --snapshot-count=10000");
        let mut command = Command::new(conformance);
        command.env("CERTIFICATES", files.dir.path());
        run_steps(command.args([&server.address.to_string(), "apiserver"]), 5);
    }
}

fn etcdctl(program: &Path) {
    let script = client("tests/conformance/clients/etcdctl.sh");
    let program = program.to_str().expect("a path");
    with_short_leases(|| both("bash", &[&script, program], 8));
}

#[test]
fn etcdctl_of_debian_works() {
    if let Some(program) = on_the_path("etcdctl") {
        etcdctl(&program);
    }
}

#[test]
fn etcdctl_of_this_release_works() {
    if let Some(program) = program("etcdctl") {
        etcdctl(&program);
    }
}

#[test]
fn curl_works() {
    if on_the_path("curl").is_some() {
        both("bash", &[&client("tests/conformance/clients/curl.sh")], 8);
    }
}

fn python(script: &str, steps: usize) {
    if installed("python") {
        let script = client(&format!("tests/conformance/clients/{script}"));
        also_with_tls(
            &client("build/clients/python/bin/python"),
            &[&script],
            steps,
        );
    }
}

#[test]
fn a_python_client_over_grpc_works() {
    with_short_leases(|| python("python_grpc.py", 8));
}

#[test]
fn a_python_client_over_the_gateway_works() {
    python("python_gateway.py", 6);
}

#[test]
fn the_client_for_node_js_works() {
    if installed("node") {
        with_short_leases(|| also_with_tls("node", &[&client("build/clients/node/use.js")], 8));
    }
}

#[test]
fn jetcd_works() {
    if installed("java") {
        let place = client("build/clients/java");
        let classes = format!("{place}:{place}/lib/*");
        also_with_tls("java", &["-cp", &classes, "Use"], 7);
    }
}
