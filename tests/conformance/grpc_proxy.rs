//! Runs the programs of `clients` through `etcd grpc-proxy`, without the steps that fail that way on etcd, too.
//! The proxy has no JSON gateway.

use crate::clients::{client, installed, is_long_run, run_steps, with_short_leases};
use crate::programs::program;
use crate::server::ports::free_address;
use crate::start_with;
use quoin_testkit::{Etcd, despite_proxy_stalls};
use std::ffi::OsStr;
use std::process::Command;

/// Stands for the address of the proxy in the arguments of a program.
const ADDRESS: &str = "ADDRESS";

/// Runs a program with quoin behind the proxy, and in long runs also with etcd. `steps` must succeed.
fn run(program: impl AsRef<OsStr>, args: &[&str], skipped: &[&str], steps: usize) {
    despite_proxy_stalls(|| {
        let Some(etcd) = Etcd::find() else { return };
        // The proxy drops progress requests, so their senders wait for the periodic notification.
        let flags = ["--watch-progress-notify-interval=1s"];
        let quoin = start_with(&flags);
        let peer = is_long_run().then(|| etcd.start_at(free_address(), &flags));
        for server in peer.iter().map(|it| it.address).chain([quoin.address]) {
            let proxy = etcd.start_proxy(&[server]);
            let mut command = Command::new(&program);
            let address = proxy.address.to_string();
            command.args(args.iter().map(|arg| arg.replace(ADDRESS, &address)));
            run_steps(command.env("SKIPPED_STEPS", skipped.join("|")), steps);
        }
    });
}

#[test]
fn the_packages_of_etcds_client_work() {
    // The proxy lists itself as the only member, and has no Health service.
    let skipped = ["clientv3: cluster, maintenance, auth", "naming"];
    if let Some(conformance) = program("conformance") {
        with_short_leases(|| run(&conformance, &[ADDRESS, "packages"], &skipped, 13));
    }
}

#[test]
fn what_kube_apiserver_does_with_its_storage_works() {
    // The proxy has no `RangeStream`.
    let skipped = [
        "kube-apiserver: consistent reads from a watch cache",
        "kube-apiserver: pages and streams at one revision",
    ];
    if let Some(conformance) = program("conformance") {
        run(conformance, &[ADDRESS, "apiserver"], &skipped, 3);
    }
}

#[test]
fn etcdctl_works() {
    // The first needs `RangeStream`, and the second the members.
    let skipped = ["keys", "alarms"];
    if let Some(etcdctl) = program("etcdctl") {
        let script = client("tests/conformance/clients/etcdctl.sh");
        let args = [&script, etcdctl.to_str().expect("a path"), ADDRESS];
        with_short_leases(|| run("bash", &args, &skipped, 6));
    }
}

#[test]
fn the_python_client_over_grpc_works() {
    // The proxy cancels a stream of renewals when its client half-closes it. It also cancels a call at its deadline,
    // and now and then that reaches the client before its own timer fires.
    let skipped = ["leases", "deadlines"];
    if installed("python") {
        let script = client("tests/conformance/clients/python_grpc.py");
        let python = client("build/clients/python/bin/python");
        run(python, &[&script, ADDRESS], &skipped, 6);
    }
}

#[test]
fn the_client_for_node_js_works() {
    // The proxy changes the code of an error, which opens the circuit breaker of this client.
    let skipped = ["keys"];
    if installed("node") {
        let script = client("build/clients/node/use.js");
        with_short_leases(|| run("node", &[&script, ADDRESS], &skipped, 7));
    }
}

#[test]
fn jetcd_works() {
    if installed("java") {
        let classes = format!("{0}:{0}/lib/*", client("build/clients/java"));
        run("java", &["-cp", &classes, "Use", ADDRESS], &[], 7);
    }
}
