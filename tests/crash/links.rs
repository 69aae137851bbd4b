//! Links between members that are slow, work in one direction only, or lose long packets.

use crate::chaos::QUICK_ELECTIONS;
use crate::dns::run;
use crate::server::ports::free_address;
use crate::server::{ask, open_tcp};
use crate::skip::skip;
use crate::values::incompressible;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quoin::api::{PutRequest, Request};
use quoin::client::BlockingClient;
use quoin_testkit::limits::{assert_in_time, within_fixed_limit};
use quoin_testkit::namespaces::Namespaces;
use quoin_testkit::{Cluster, wait_until};
use serde_json::json;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

/// Returns whether a server answers the beginning of a gRPC connection.
pub fn accepts_grpc(server: SocketAddr) -> bool {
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
    thread::sleep(Duration::from_millis(2_500));
    assert!(accepts_grpc(address));
    let refused = cluster.post(0, "kv/put", &json!({"key": "a2V5"}));
    assert_eq!(refused["message"], "etcdserver: no leader");
    wait_until("it sends them away", || !accepts_grpc(address));
    cluster.heal();
    wait_until("it accepts them", || accepts_grpc(address));
}

#[test]
fn a_follower_that_is_cut_off_sends_its_clients_away_although_the_other_has_restarted() {
    let mut cluster = Cluster::start_with(3, QUICK_ELECTIONS);
    let leader = cluster.leader();
    let (cut_off, restarted) = ((leader + 1) % 3, (leader + 2) % 3);
    let logged = |cluster: &Cluster, what| cluster.member(cut_off).log().matches(what).count();
    let (failed, connected) = ("cannot be reached", "connected to member");
    wait_until("it reaches both", || logged(&cluster, connected) >= 2);
    let failures = logged(&cluster, failed);
    cluster.kill(restarted);
    wait_until("its dial fails", || logged(&cluster, failed) > failures);
    // Followers send each other no messages, so only its connection shows that this one runs again.
    let connections = logged(&cluster, connected);
    cluster.restart(restarted);
    wait_until("it connects", || logged(&cluster, connected) > connections);
    cluster.put(cut_off, "key", "value");
    cluster.isolate(cut_off);
    wait_until("it sends them away", || {
        cluster.post(cut_off, "kv/put", &json!({"key": "a2V5"}));
        !accepts_grpc(cluster.addresses[cut_off].clients)
    });
}

/// Writes to a member for longer than it takes to find that it is cut off. It must keep its gRPC clients.
pub fn assert_stays_with_writers(cluster: &Cluster, at: usize) {
    // Each write waits for a leader for three election timeouts at most.
    let until = Instant::now() + Duration::from_secs(5);
    while Instant::now() < until {
        cluster.post(at, "kv/put", &json!({"key": "a2V5"}));
        assert!(accepts_grpc(cluster.addresses[at].clients));
        thread::sleep(Duration::from_millis(100));
    }
}

/// Lets a leader log a write whose packets the bridge drops. Returns false if the member has lost the leadership
/// before, as it may on a busy machine.
fn holds_entry_back(cluster: &Cluster, leader: usize, client: &BlockingClient) -> bool {
    let value = incompressible(3_000);
    let logged_bytes = || {
        let member = cluster.member(leader);
        member.metric("etcd_disk_wal_write_bytes_total")
    };
    let with_entry = logged_bytes() + value.len() as u64;
    let address = cluster.addresses[leader].peers;
    drop_packets(&format!("ip saddr {} ip length > 1400", address.ip()));
    let write = client.submit(&Request::Put(PutRequest::new(b"key", &value)));
    let write = write.expect("the member runs");
    write.flush();
    let leads = || cluster.status(leader).expect("it runs").leader == cluster.ids[leader];
    wait_until("it logs the entry or follows", || {
        logged_bytes() > with_entry || !leads()
    });
    logged_bytes() > with_entry
}

/// The kernel goes on sending an entry after its process has ended, and after the others have noticed that.
#[test]
fn the_last_member_keeps_its_grpc_clients_although_entries_of_ended_leaders_arrive_late() {
    let Some(namespaces) = Namespaces::connect(3) else {
        return;
    };
    let cluster = Cluster::new_in(namespaces).with_flags(QUICK_ELECTIONS);
    let mut cluster = cluster.started();
    let survivor = 2;
    for leader in [0, 1] {
        let client = cluster.client(leader);
        wait_until("an entry is on its way", || {
            stop_dropping_packets();
            cluster.make_leader(leader);
            cluster.put(survivor, "key", "short");
            holds_entry_back(&cluster, leader, &client)
        });
        let address = cluster.addresses[leader].peers;
        cluster.kill(leader);
        // Only the first reason is logged. On a busy machine, that may be the loss of the packets.
        let failure = format!("cannot be reached at http://{address}");
        cluster.member(survivor).wait_until_logged(&failure, 1);
        stop_dropping_packets();
        // This leaves time for the retransmission.
        thread::sleep(Duration::from_secs(1));
    }
    assert_stays_with_writers(&cluster, survivor);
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
        let written = cluster.client(leader).put("key", incompressible(1_400_000));
        written.expect("the write succeeds");
        assert_in_time((0..3).all(|at| term(at) == before), "the leader stays");
    });
}

/// The entry takes longer than a leader may be blocked, and than a connection may be silent.
#[test]
fn an_entry_that_takes_many_election_timeouts_keeps_its_connections_and_its_leader() {
    let Some(namespaces) = Namespaces::connect(3) else {
        return;
    };
    let cluster = Cluster::new_in(namespaces).started();
    cluster.put(0, "key", "small");
    if !cluster.limit_links("2mbit") {
        return skip("slow links need the queueing discipline tbf");
    }
    within_fixed_limit(Duration::from_secs(1), || {
        let leader = cluster.leader();
        let losses = || cluster.member(leader).log().matches("broke").count();
        let term = || cluster.status(leader).expect("it runs").term;
        let before = (term(), losses());
        let written = cluster.client(leader).put("key", incompressible(1_400_000));
        written.expect("the write succeeds");
        assert_in_time(term() == before.0, "the leader stays");
        assert_in_time(losses() == before.1, "the connections stay");
    });
}

/// Makes the bridge drop the packets between members that match an expression of nftables.
fn drop_packets(expression: &str) {
    run(&format!(
        "nft 'add rule bridge partitions forward {expression} drop'"
    ));
}

fn stop_dropping_packets() {
    run("nft flush chain bridge partitions forward");
}

#[test]
fn a_leader_whose_long_packets_vanish_steps_down_and_reports_its_blocked_writes() {
    let Some(namespaces) = Namespaces::connect(3) else {
        return;
    };
    let cluster = Cluster::new_in(namespaces)
        .with_flags(QUICK_ELECTIONS)
        .started();
    let long = json!({"key": "a2V5", "value": STANDARD.encode(incompressible(6_000))});
    cluster.make_leader(0);
    drop_packets(&format!(
        "ip saddr {} ip length > 1400",
        cluster.addresses[0].peers.ip()
    ));
    wait_until("it steps down", || {
        cluster.post(0, "kv/put", &long);
        let has_stepped_down = !cluster.shows(0, "quoin_blocked_leaderships_total 0");
        // On a busy machine, it may have lost the leadership for another reason.
        if !has_stepped_down {
            cluster.make_leader(0);
        }
        has_stepped_down
    });
    cluster
        .member(0)
        .wait_for_log("its entries do not reach a quorum");
    cluster.make_leader(1);
    let text = STANDARD.encode(incompressible(6_000));
    cluster.put(2, "key", &text);
    cluster.assert_value(0, "key", &text);

    // As a follower it still reads, but it cannot forward a long write.
    let page = |path| {
        ask(
            cluster.addresses[0].clients,
            &format!("GET {path} HTTP/1.0\r\n\r\n"),
        )
    };
    let is_blocked = |path| page(path).is_some_and(|text| text.contains("writes do not reach"));
    for path in ["/health", "/readyz"] {
        wait_until("it reports its blocked writes", || {
            thread::scope(|scope| {
                let write = scope.spawn(|| cluster.post(0, "kv/put", &long));
                while !write.is_finished() && !is_blocked(path) {
                    thread::sleep(Duration::from_millis(50));
                }
                !write.is_finished()
            })
        });
    }
}

#[test]
fn a_member_whose_incoming_connections_are_dropped_notices_that_and_opens_its_own() {
    let Some(namespaces) = Namespaces::connect(3) else {
        return;
    };
    let mut cluster = Cluster::new_in(namespaces)
        .with_flags(QUICK_ELECTIONS)
        .started();
    cluster.make_leader(0);
    let behind = cluster.addresses[2].peers;
    drop_packets(&format!(
        "ip daddr {} tcp dport {}",
        behind.ip(),
        behind.port()
    ));
    cluster
        .member(2)
        .wait_until_logged("nothing arrives on it", 4);
    // The first member now needs its vote.
    cluster.kill(1);
    cluster.put(2, "key", "value");
    cluster.assert_value(0, "key", "value");
}
