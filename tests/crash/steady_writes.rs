//! etcd's own Go client writes through all members of a cluster while one of them stops and starts.
//! Like kube-apiserver, it does not repeat a write, so no write may fail.

use crate::programs::{ClientProcess, go_clients, number};
use crate::values::incompressible;
use quoin_testkit::retry;
use quoin_testkit::{Cluster, wait_until};

/// Waits until the client has written `count` more times.
fn wait_for_puts(client: &mut ClientProcess, count: u64) {
    let mut puts = || number(&client.command("report"), "puts");
    let enough = puts() + count;
    wait_until("the client is served", || puts() >= enough);
}

#[test]
fn no_write_fails_when_a_follower_stops_and_then_needs_a_snapshot() {
    for program in go_clients() {
        // With these flags, the log keeps no old entries for members that are behind. Only the newest
        // 16 MiB stay in memory, and the puts below write more than that.
        let flags = &["--catch-up-log-bytes=0", "--snapshot-count=100"];
        let mut cluster = Cluster::start_with(3, flags);
        let follower = cluster.follower();
        let endpoints = cluster.endpoints(0).join(",");
        let mut client = ClientProcess::start(&program, &[&endpoints, "steady"]);
        wait_for_puts(&mut client, 100);
        cluster.stop(follower);
        wait_for_puts(&mut client, 100);

        let writer = cluster.client((follower + 1) % 3);
        for key in 0..160 {
            retry(|| writer.put(key.to_string(), incompressible(120_000)));
        }
        cluster.restart(follower);
        cluster
            .member(follower)
            .assert_start_logged("installed the snapshot");
        wait_for_puts(&mut client, 300);
    }
}
