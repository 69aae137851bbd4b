//! Members that talk through proxies and load balancers.

use crate::chaos::QUICK_ELECTIONS;
use crate::links::{accepts_grpc, assert_stays_with_writers};
use crate::server::open_tcp;
use crate::sidecar::{Fault, Sidecar};
use quoin_testkit::limits::{assert_in_time, within_fixed_limit};
use quoin_testkit::{Cluster, Process, wait_until};
use serde_json::json;
use socket2::SockRef;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::thread;
use std::time::Duration;

/// Starts three members, which the others reach only through their sidecars.
fn start_with_sidecars(has_tls: bool, flags: &[&str]) -> (Cluster, Vec<Sidecar>) {
    let mut cluster = Cluster::direct(3).with_flags(flags);
    let mut sidecars = Vec::new();
    for member in &mut cluster.addresses {
        let sidecar = Sidecar::start(member.peers);
        member.advertised = sidecar.address;
        sidecars.push(sidecar);
    }
    if has_tls {
        cluster = cluster.with_peer_tls();
    }
    (cluster.started(), sidecars)
}

/// Returns the address of a server that answers the first bytes of each connection, and closes it.
fn answer_with(response: &'static [u8]) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let _ = stream
                .read(&mut [0; 4096])
                .and_then(|_| stream.write_all(response));
        }
    });
    address
}

#[test]
fn members_replace_the_connections_that_a_firewall_has_forgotten() {
    for has_tls in [false, true] {
        let (cluster, sidecars) = start_with_sidecars(has_tls, QUICK_ELECTIONS);
        cluster.put(0, "key", "before");
        for sidecar in &sidecars {
            sidecar.inflict(Fault::Forget);
        }
        for at in 0..3 {
            cluster.put(at, "key", &at.to_string());
            cluster
                .member(at)
                .wait_until_logged("that member receives nothing", 4);
        }
        cluster.assert_value(0, "key", "2");
    }
}

/// The gateway has no sessions and repeats nothing, so the follower has to.
#[test]
fn a_forwarded_write_that_a_proxy_loses_happens_once_and_a_refused_connection_causes_no_election() {
    within_fixed_limit(Duration::from_secs(1), || {
        for has_tls in [false, true] {
            let (cluster, sidecars) = start_with_sidecars(has_tls, &[]);
            let (leader, follower) = (cluster.leader(), cluster.follower());
            cluster.put(follower, "other", "value");
            let term = || cluster.status(leader).expect("it runs").term;
            let first_term = term();
            for round in 0..6 {
                if round % 3 == 1 {
                    sidecars[leader].refuse_one();
                }
                sidecars[leader].inflict(Fault::CloseAtNextBytes);
                let response = cluster.post(follower, "kv/put", &json!({"key": "a2V5"}));
                assert!(response["header"].is_object(), "round {round}: {response}");
            }
            let stored = cluster.post(follower, "kv/range", &json!({"key": "a2V5"}));
            assert_eq!(stored["kvs"][0]["version"], "6");
            assert_in_time(term() == first_term, "the leader stays");
        }
    });
}

#[test]
fn a_follower_behind_proxies_that_close_all_connections_sends_its_grpc_clients_away() {
    let (cluster, sidecars) = start_with_sidecars(false, QUICK_ELECTIONS);
    let follower = cluster.follower();
    cluster.put(follower, "key", "value");
    for sidecar in &sidecars {
        sidecar.refuse_all();
        sidecar.inflict(Fault::Close);
    }
    wait_until("it sends them away", || {
        cluster.post(follower, "kv/put", &json!({"key": "a2V5"}));
        !accepts_grpc(cluster.addresses[follower].clients)
    });
}

/// Such servers close the connections of members, too, but they cannot have a leader.
#[test]
fn the_last_member_keeps_its_grpc_clients_beside_servers_that_have_lost_their_data() {
    let flags = [QUICK_ELECTIONS, &["--initial-cluster-state=auto"]].concat();
    let mut cluster = Cluster::direct(3).with_flags(&flags).started();
    cluster.put(0, "key", "value");
    for at in [1, 2] {
        cluster.kill(at);
    }
    let _empty = [1, 2].map(|at| {
        std::fs::remove_dir_all(cluster.data_dir(at)).expect("it exists");
        cluster.spawn(at)
    });
    assert_stays_with_writers(&cluster, 0);
}

#[test]
fn a_member_is_reached_at_its_second_url_if_the_first_one_accepts_and_closes() {
    let cluster = Cluster::start_with(3, QUICK_ELECTIONS);
    for at in 0..3 {
        // The URLs of a member are sorted, so this one comes first.
        let closing = format!("http://{}", answer_with(b""));
        let working = format!(
            "http://localhost:{}",
            cluster.addresses[at].advertised.port()
        );
        let request = json!({"ID": cluster.ids[at].to_string(), "peerURLs": [closing, working]});
        cluster.change_members("update", &request);
    }
    for at in 0..3 {
        cluster.put(at, "key", "before");
        // With each of the two others, at the first URL and then at the new ones.
        cluster
            .member(at)
            .wait_until_logged("established TCP streaming connection", 4);
    }
    cluster.forwarders().disconnect();
    for at in 0..3 {
        cluster.put(at, "key", "after");
    }
}

#[test]
fn the_log_says_that_an_http_proxy_cannot_stand_between_members() {
    let mut cluster = Cluster::direct(2);
    cluster.addresses[1].advertised = answer_with(b"HTTP/1.1 400 Bad Request\r\n\r\n");
    let line = cluster.spawn(0).wait_for_log("cannot be reached at");
    assert!(line.contains("must be a TCP proxy"), "{line}");
}

/// Returns the next line about a non-member, after one has sent bytes that a member must complain of.
fn complaint_after_garbage(member: &Process, peers: SocketAddr) -> (String, SocketAddr) {
    let mut garbage = open_tcp(peers);
    garbage.write_all(&[b'x'; 64]).expect("sent");
    let line = member.wait_for_log("to the peer port was refused");
    (line, garbage.local_addr().expect("it is bound"))
}

#[test]
fn the_health_checks_of_a_load_balancer_are_not_logged() {
    for has_tls in [false, true] {
        let mut cluster = Cluster::direct(2);
        if has_tls {
            cluster = cluster.with_peer_tls();
        }
        let cluster = cluster.started();
        let peers = cluster.addresses[0].peers;
        // Some close with a reset.
        SockRef::from(&open_tcp(peers))
            .set_linger(Some(Duration::ZERO))
            .expect("a socket");
        let requests: &[&str] = if has_tls {
            &[""]
        } else {
            &["", "OPTIONS / HTTP/1.0\r\n\r\n"]
        };
        for request in requests {
            let mut check = open_tcp(peers);
            check.write_all(request.as_bytes()).expect("sent");
            check.shutdown(std::net::Shutdown::Write).expect("a socket");
            crate::server::read_all(&mut check);
        }
        let (line, non_member) = complaint_after_garbage(cluster.member(0), peers);
        assert!(line.contains(&non_member.to_string()), "{line}");
    }
}
