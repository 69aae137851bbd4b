//! Links between members that are slow, or work in one direction only.

use crate::chaos::QUICK_ELECTIONS;
use crate::server::open_tcp;
use crate::server::ports::free_address;
use crate::skip::skip;
use quoin_testkit::limits::within_fixed_limit;
use quoin_testkit::namespaces::Namespaces;
use quoin_testkit::{Cluster, wait_until};
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::time::Duration;

/// Returns whether a server answers the beginning of a gRPC connection.
fn accepts_grpc(server: SocketAddr) -> bool {
    let mut stream = open_tcp(server);
    let sent = stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0");
    sent.is_ok() && stream.read_exact(&mut [0; 9]).is_ok()
}

#[test]
fn a_member_that_is_cut_off_sends_its_grpc_clients_away_until_it_is_back() {
    let cluster = Cluster::start_with(3, QUICK_ELECTIONS);
    let address = cluster.addresses[0].clients;
    assert!(accepts_grpc(address));
    cluster.isolate(0);
    // Until somebody writes, it may as well be the last member, whose data an operator wants.
    // Four election timeouts have to pass; after them, nothing changes by itself.
    std::thread::sleep(std::time::Duration::from_millis(2_500));
    assert!(accepts_grpc(address));
    let refused = cluster.post(0, "kv/put", &serde_json::json!({"key": "a2V5"}));
    assert_eq!(refused["message"], "etcdserver: no leader");
    wait_until("it sends them away", || !accepts_grpc(address));
    cluster.heal();
    wait_until("it accepts them", || accepts_grpc(address));
}

#[test]
fn a_member_that_the_others_cannot_dial_rejoins() {
    let mut cluster = Cluster::start_with(3, QUICK_ELECTIONS);
    cluster.kill(2);
    cluster.put(0, "key", "old");
    let moved = format!("--listen-peer-urls=http://{}", free_address());
    cluster.restart_as(2, cluster.command(2).arg(moved));
    cluster.assert_value(2, "key", "old");
    // Each of the others now needs its vote.
    cluster.kill(1);
    cluster.put(2, "key", "new");
    cluster.assert_value(0, "key", "new");
}

#[test]
fn a_large_write_over_slow_links_causes_no_election() {
    let Some(namespaces) = Namespaces::connect(3) else {
        return;
    };
    let cluster = Cluster::new_in(namespaces).started();
    cluster.put(0, "key", "small");
    if !cluster.limit_links("10mbit") {
        return skip("slow links need the queueing discipline tbf");
    }
    let election_timeout = Duration::from_secs(1);
    within_fixed_limit(election_timeout, || {
        let term = |at| cluster.status(at).expect("it runs").term;
        let leader = cluster.leader();
        let before = term(leader);
        // The leader sends to two members, so each link has 5 Mbit/s.
        let written = cluster.client(leader).put("key", vec![7; 1_400_000]);
        written.expect("the write succeeds");
        assert!((0..3).all(|at| term(at) == before), "there was an election");
    });
}
