//! What the tools that manage a cluster rely on when it is bootstrapped and restarted.

use crate::chaos::QUICK_ELECTIONS;
use crate::server::ask;
use crate::server::ports::free_address;
use quoin_testkit::forwarders::Forwarders;
use quoin_testkit::limits::{assert_in_time, within_fixed_limit};
use quoin_testkit::{Cluster, repeat_until, wait_for, wait_until};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::TcpListener;
use std::thread;
use std::time::Duration;

fn list(cluster: &Cluster, at: usize, is_linearizable: bool) -> Value {
    cluster.post(
        at,
        "cluster/member/list",
        &json!({"linearizable": is_linearizable}),
    )
}

#[test]
fn once_there_is_data_the_stored_members_count() {
    let mut cluster = Cluster::start_with(3, QUICK_ELECTIONS);
    let own = format!(
        "--initial-cluster=m0=http://{}",
        cluster.addresses[0].advertised
    );
    for flags in [
        &[own.as_str()][..],
        &["--initial-cluster-token=other"],
        &["--initial-cluster=x=http://127.0.0.1:1,y=http://127.0.0.1:2"],
    ] {
        cluster.kill(0);
        cluster.put(1, "key", flags[0]);
        cluster.restart_as(0, cluster.command(0).args(flags));
        let member = cluster.member(0);
        member.assert_start_logged("have no effect");
        member.assert_start_logged("established TCP streaming connection with remote peer");
        cluster.assert_value(0, "key", flags[0]);
    }
}

#[test]
fn a_list_of_members_is_complete_at_once_and_proves_a_quorum() {
    // A member waits for a complete list only for an election timeout.
    within_fixed_limit(Duration::from_millis(500), check_first_list_of_members);
}

fn check_first_list_of_members() {
    let mut cluster = Cluster::start_with(3, QUICK_ELECTIONS);
    let members = wait_for("a list", || list(&cluster, 0, true).get("members").cloned());
    let is_complete = (0..3).all(|at| members[at]["clientURLs"][0].is_string());
    assert_in_time(is_complete, &format!("the list is complete: {members}"));

    let page = |path| {
        let text = ask(
            cluster.addresses[0].peers,
            &format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n"),
        );
        serde_json::from_str::<Value>(&text.expect("it answers")).expect("JSON")
    };
    wait_until("the page has all", || {
        (0..3).all(|at| page("/members")[at]["clientURLs"] == members[at]["clientURLs"])
    });
    assert_eq!(page("/members")[0]["id"].to_string(), members[0]["ID"]);
    assert_eq!(page("/version")["etcdserver"], "3.7.3");
    let browse = |host: &str, query: &str| {
        let head = format!("GET /members?{query} HTTP/1.1\r\nHost: {host}\r\nAccept-Language: en");
        let text = ask(cluster.addresses[0].peers, &format!("{head}\r\n\r\n"));
        text.is_some_and(|text| text.contains("peerURLs"))
    };
    assert!(browse("localhost", ""));
    assert!(!browse("evil.example", ""));
    // The server reads exactly this request line, and none of the headers.
    assert!(!browse("evil.example", &"x".repeat((16 << 10) - 20)));

    (1..3).for_each(|at| cluster.kill(at));
    assert!(list(&cluster, 0, true)["message"].is_string());
    assert_eq!(list(&cluster, 0, false)["members"], members);
}

#[test]
fn initial_members_wait_for_all_and_say_so_unless_a_majority_is_enough() {
    let mut cluster = Cluster::new(3);
    let early = [0, 1].map(|at| cluster.spawn(at));
    wait_until("it answers", || cluster.status(0).is_some());
    assert!(list(&cluster, 0, false)["message"].is_string());
    let ready =
        ask(cluster.addresses[0].clients, "GET /readyz HTTP/1.0\r\n\r\n").expect("it answers");
    assert!(
        ready.contains("waits for 'm2'") && ready.contains("--bootstrap-with-majority"),
        "{ready}"
    );
    drop(early);

    cluster.set_flags(&["--bootstrap-with-majority"]);
    cluster.start_members([0, 1]);
    cluster.put(0, "key", "value");
    cluster.set_flags(&[]);
    cluster.restart(2);
    cluster.assert_value(2, "key", "value");
}

#[test]
fn a_initial_member_that_was_killed_before_the_first_election_completes_a_majority() {
    let mut cluster = Cluster::new(3);
    // No election begins while the test runs.
    cluster.set_flags(&[
        "--election-timeout=50000",
        "--initial-election-tick-advance=false",
    ]);
    let initial_members = [0, 1, 2].map(|at| cluster.spawn(at));
    let text = "remote peer: connected to member ";
    for initial_member in &initial_members {
        // Each line of this kind follows the record of that member's confirmation. A connection that
        // is opened again has a second line.
        let mut connected = BTreeSet::new();
        repeat_until("the member has connected to both others", || {
            let line = initial_member.wait_for_log(text);
            let (_, rest) = line.split_once(text).expect("the line contains it");
            let id = rest.chars().take_while(char::is_ascii_hexdigit);
            connected.insert(id.collect::<String>());
            connected.len() == 2
        });
    }
    drop(initial_members);
    cluster.set_flags(&[]);
    cluster.start_members([0, 1]);
    cluster.put(0, "key", "value");
}

#[test]
fn a_initial_member_that_could_not_dial_another_at_first_takes_part_when_it_can() {
    let cluster = Cluster::new(2);
    let moved = free_address();
    let mut hidden = cluster.command(1);
    hidden.arg(format!("--listen-peer-urls=http://{moved}"));
    let _initial_members = [cluster.spawn(0), cluster.spawn_as(1, &mut hidden)];
    wait_until("the second has reached the first", || {
        let metrics = cluster.metrics(1).unwrap_or_default();
        let mut lines = metrics.lines();
        lines.any(|line| line.starts_with("etcd_network_active_peers{") && line.ends_with(" 1"))
    });
    // After two seconds in which the first cannot dial it, the second opens connections on which the
    // first can send. The fault has to last that long to matter; the result is the same for any length.
    thread::sleep(Duration::from_secs(4));
    let listener = TcpListener::bind(cluster.addresses[1].peers).expect("the port is free");
    let _route = Forwarders::new(vec![(listener, moved)]);
    cluster.put(0, "key", "value");
}
