//! Several members as real processes: each serves reads and writes, members are killed in turn, and
//! nothing acknowledged is lost.

use crate::server::{Server, command, refused};
use crate::startup::assert_refused;
use quoin::api::{RangeRequest, WatchCreate};
use quoin::client::{BlockingClient, ClientOptions, WatchMessage};
use quoin_testkit::{Cluster, PATIENCE};
use std::time::{Duration, Instant};
use std::{fs, thread};

#[test]
fn a_majority_goes_on_whoever_is_killed() {
    let mut cluster = Cluster::start(3);
    for at in 0..3 {
        let name = format!("written on {at}");
        cluster.put(at, &name, "first");
        for other in 0..3 {
            let read = cluster.get(other, &name);
            assert_eq!(
                read.as_deref(),
                Some(&b"first"[..]),
                "{name}, read on {other}"
            );
        }
    }
    for killed in 0..3 {
        cluster.kill(killed);
        let running = [(killed + 1) % 3, (killed + 2) % 3];
        let key = format!("without {killed}");
        cluster.put(running[0], &key, "written");
        let read = cluster.get(running[1], &key);
        assert_eq!(read.as_deref(), Some(&b"written"[..]));
        cluster.restart(killed);
        let read = cluster.get(killed, &key);
        assert_eq!(read.as_deref(), Some(&b"written"[..]), "it has caught up");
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
    cluster.members[2] = Some(Server::start_as(&mut again));
    assert_eq!(cluster.get(2, "key").as_deref(), Some(&b"value"[..]));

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
    let client = BlockingClient::new(cluster.endpoints(0), ClientOptions::default());
    let lease = client.lease_grant(60).expect("it serves").body.id;
    let options = ClientOptions {
        // The client also checks at this interval whether the server of a watch has a leader.
        deadline: Duration::from_secs(2),
        ..ClientOptions::default()
    };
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

    let client = BlockingClient::new(cluster.endpoints(0), ClientOptions::default());
    let read = client.get("key").expect("the others serve reads");
    assert!(read.body.is_some_and(|pair| pair.value == b"value"));

    let client = BlockingClient::new(cluster.endpoints(0), ClientOptions::default());
    let renewed = client
        .lease_keep_alive(lease)
        .expect("the others renew leases");
    assert!(renewed.body.ttl > 0, "the lease lives");
}

#[test]
fn a_lease_is_kept_alive_while_the_member_of_its_client_is_cut_off() {
    let cluster = Cluster::start(3);
    cluster.put(0, "key", "value");
    let follower = cluster.follower();
    let client = BlockingClient::new(cluster.endpoints(follower), ClientOptions::default());
    let lease = client.lease_grant(6).expect("it serves").body.id;
    let keeper = client.keep_lease(lease).expect("the lease lives");
    cluster.isolate(follower);
    let since = Instant::now();
    while since.elapsed() < Duration::from_secs(8) {
        // The member answers this serializable read, but not the renewals.
        let read = RangeRequest {
            key: b"key",
            serializable: true,
            ..RangeRequest::default()
        };
        client.range(read).expect("every member serves it");
        let lost = keeper.lost(Duration::from_millis(100));
        assert!(lost.is_none(), "{lost:?}");
    }
}

#[test]
fn a_client_of_a_follower_changes_to_the_leader() {
    let cluster = Cluster::start(3);
    cluster.put(0, "key", "value");
    let follower = cluster.follower();
    let client = BlockingClient::new(cluster.endpoints(follower), ClientOptions::default());
    // If a write takes too long just when the client changes, the client tries again a minute later.
    let patience = PATIENCE + Duration::from_secs(60);
    let since = Instant::now();
    loop {
        let put = client.put("key", "value").expect("it serves");
        let leader = cluster.status(follower).expect("it runs").leader;
        if put.header.member_id == leader {
            return;
        }
        assert!(since.elapsed() < patience, "it stays with the follower");
        thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn a_broken_connection_is_opened_once_again() {
    let cluster = Cluster::start(3);
    cluster.put(0, "key", "before");
    let forwarders = cluster.forwarders();
    let before = forwarders.accepted();
    forwarders.disconnect();
    thread::sleep(Duration::from_secs(3));
    // Each member opens its connections to both others again, and each receiver opens another one to
    // check whether the sender still runs: up to 24 in all, and a few more if an attempt fails.
    let opened = forwarders.accepted() - before;
    assert!((1..80).contains(&opened), "{opened} connections");
    cluster.put(1, "key", "after");
}
