//! Several members as real processes: each serves reads and writes, members are killed in turn, and
//! nothing acknowledged is lost.

use crate::chaos::QUICK_ELECTIONS;
use crate::server::{command, refused};
use crate::startup::assert_refused;
use quoin::api::{RangeRequest, WatchCreate};
use quoin::client::{BlockingClient, ClientOptions, WatchMessage};
use quoin_testkit::limits::within_fixed_limit;
use quoin_testkit::{Cluster, PATIENCE, retry, wait_until};
use std::time::{Duration, Instant};
use std::{fs, thread};

#[test]
fn a_majority_goes_on_whoever_is_killed() {
    let mut cluster = Cluster::start_with(3, QUICK_ELECTIONS);
    for at in 0..3 {
        let name = format!("written on {at}");
        cluster.put(at, &name, "first");
        for other in 0..3 {
            cluster.assert_value(other, &name, "first");
        }
    }
    for killed in 0..3 {
        cluster.kill(killed);
        let running = [(killed + 1) % 3, (killed + 2) % 3];
        let key = format!("without {killed}");
        cluster.put(running[0], &key, "written");
        cluster.assert_value(running[1], &key, "written");
        cluster.restart(killed);
        cluster.assert_value(killed, &key, "written");
    }
}

/// As in etcd, only the first start needs the flags that describe the cluster.
#[test]
fn a_member_starts_again_without_the_list_of_members_but_not_without_its_data() {
    let mut cluster = Cluster::start_with(3, &["--initial-cluster-token=blue"]);
    cluster.kill(2);
    // Only the others have this key, so the member must receive it from them.
    cluster.put(0, "key", "value");
    let mut again = command(&cluster.data_dir(2));
    let own = &cluster.addresses[2];
    again.args(["--name", "m2"]);
    again.args(["--listen-client-urls", &format!("http://{}", own.clients)]);
    again.args(["--listen-peer-urls", &format!("http://{}", own.peers)]);
    again.args(["--initial-cluster-state", "existing"]);
    cluster.restart_as(2, &mut again);
    cluster.assert_value(2, "key", "value");

    cluster.kill(2);
    // As if its disk were not mounted.
    fs::remove_dir_all(cluster.data_dir(2)).expect("it is ours");
    let refusal = refused(&mut again);
    assert_refused(refusal, "'existing'", "The data directory holds no member");
}

#[test]
fn clients_leave_a_member_that_is_cut_off_from_the_others() {
    let cluster = Cluster::start(3);
    cluster.put(0, "key", "old");
    let client = crate::server::client(cluster.endpoints(0));
    let lease = retry(|| client.lease_grant(600)).body.id;
    let options = ClientOptions::default()
        // The client also checks at this interval whether the server of a watch has a leader.
        .with_deadline(Duration::from_secs(2));
    let mut stream = BlockingClient::new(cluster.endpoints(0), options).watch_stream();
    stream.watch(&WatchCreate {
        key: b"key",
        ..WatchCreate::default()
    });
    let created = stream.next(PATIENCE).expect("it serves");
    assert!(
        matches!(created, Some(WatchMessage::Created { .. })),
        "{created:?}"
    );
    cluster.isolate(0);
    client.put("key", "value").expect("the others serve writes");
    let changed = stream.next(PATIENCE).expect("the others serve watches");
    assert!(
        matches!(changed, Some(WatchMessage::Events { .. })),
        "{changed:?}"
    );

    let client = crate::server::client(cluster.endpoints(0));
    let read = client.get("key").expect("the others serve reads");
    assert!(read.body.is_some_and(|pair| pair.value == b"value"));

    let client = crate::server::client(cluster.endpoints(0));
    let renewed = client
        .lease_keep_alive(lease)
        .expect("the others renew leases");
    assert!(renewed.body.ttl > 0, "the lease lives");
}

#[test]
fn a_lease_is_kept_alive_while_the_member_of_its_client_is_cut_off() {
    let cluster = Cluster::start(3);
    cluster.put(0, "key", "value");
    // When the member gives up, about this much of the TTL is left to find another.
    within_fixed_limit(Duration::from_secs(1), || {
        cluster.heal();
        let follower = cluster.follower();
        cluster.get(follower, "key");
        let client = crate::server::client(cluster.endpoints(follower));
        let lease = client.lease_grant(6).expect("a grant").body.id;
        let keeper = client.keep_lease(lease).expect("the lease exists");
        let since = Instant::now();
        cluster.isolate(follower);
        while since.elapsed() < Duration::from_secs(8) {
            // The member answers this serializable read, but not the renewals.
            let read = RangeRequest {
                serializable: true,
                ..RangeRequest::new(b"key", b"")
            };
            client.range(read).expect("every member serves it");
            let lost = keeper.lost(Duration::from_millis(100));
            assert!(lost.is_none(), "{lost:?}");
        }
    });
}

#[test]
fn a_client_of_a_follower_changes_to_the_leader() {
    let cluster = Cluster::start(3);
    cluster.put(0, "key", "value");
    let follower = cluster.follower();
    let client = crate::server::client(cluster.endpoints(follower));
    wait_until("the client uses the leader", || {
        let put = client.put("key", "value");
        put.is_ok_and(|put| put.header.member_id == cluster.ids[cluster.leader()])
    });
}

#[test]
fn a_broken_connection_is_opened_once_again() {
    let cluster = Cluster::start(3);
    cluster.put(0, "key", "before");
    let forwarders = cluster.forwarders();
    let before = forwarders.accepted();
    forwarders.disconnect();
    wait_until("a new connection", || forwarders.accepted() > before);
    // Connections that replace each other without end would add up in this time; others do not.
    thread::sleep(Duration::from_secs(3));
    // Each member opens its connections to both others again, and each receiver opens another one to
    // check whether the sender still runs: up to 24 in all, and a few more if an attempt fails.
    let opened = forwarders.accepted() - before;
    assert!(opened < 80, "{opened} connections");
    cluster.put(1, "key", "after");
}

#[test]
fn priorities_follow_the_early_election_and_a_restart_needs_no_election_timeout() {
    let cluster = Cluster::new(3).with_commands(|at, command| {
        command.arg(format!("--leader-priority={at}"));
    });
    let mut cluster = cluster.started();
    wait_until("the last member leads", || {
        cluster.known_leader() == Some(2)
    });
    cluster.put(0, "key", "value");
    (0..3).for_each(|at| cluster.kill(at));
    cluster.set_flags(&["--election-timeout=50000"]);
    let began = Instant::now();
    cluster.start_all();
    cluster.assert_value(1, "key", "value");
    assert!(
        began.elapsed() < Duration::from_secs(50),
        "no election timeout can have passed"
    );
}
