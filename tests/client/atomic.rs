//! Tests add, append and claim as calls and as operations of typed transactions, and the wait for a claim.

use crate::{PATIENT_SERVER, client, options, run};
use quoin::api::{
    AddRequest, AppendRequest, ClaimAction, ClaimPrefixes, ClaimRequest, ClaimWaitRequest, Error,
    OutOfBoundsResponse,
};
use quoin::client::txn::{Add, Append, Claim, Put, Txn, TxnOutcome};
use quoin::client::{BlockingClient, Client, ClientError};
use quoin_testkit::limits::with_growing_limit;
use quoin_testkit::{Cluster, server, wait_until};
use std::thread;
use std::time::{Duration, Instant};

/// Longer than a test may take.
const LONG_WAIT_MS: u32 = 3_600_000;

fn prefixes() -> ClaimPrefixes<'static> {
    ClaimPrefixes::new(b"items/", b"marks/")
}

fn wait(wait_ms: u32) -> ClaimWaitRequest<'static> {
    ClaimWaitRequest::new(prefixes(), wait_ms)
}

#[test]
fn each_call_returns_what_the_server_has_decided() {
    let server = server::start_with(&[PATIENT_SERVER]);
    let client = client(server.address);
    assert_eq!(client.add("n", 5).expect("a write").body, 5);
    let error = client.add_with(AddRequest::new(b"n", -6).with_floor(0));
    let error = error.expect_err("the sum is below the floor");
    let text = "cannot add to n, which is 5: the sum would pass the floor";
    assert_eq!(error.to_string(), text);

    let first = client.append("items/", "a").expect("a write");
    let key = format!("items/{:016x}", first.header.revision);
    assert_eq!(first.body, key.as_bytes());
    let second = AppendRequest::new(b"items/", b"b").with_suffix(b"-2");
    let second = client.append_with(second).expect("a write").body;
    assert!(second.ends_with(b"-2"));
    let refused = client.add(&key, 1);
    let is_no_number = matches!(refused, Err(ClientError::Refused(Error::NotANumber)));
    assert!(is_no_number, "{refused:?}");

    assert!(client.claim_wait(wait(0)).expect("a read").body);
    let claim = ClaimRequest::new(prefixes(), 3, ClaimAction::Delete);
    let items = client.claim(claim).expect("a write").body;
    let keys = Vec::from_iter(items.into_iter().map(|item| item.key));
    assert_eq!(keys, [first.body, second]);
    assert!(!client.claim_wait(wait(0)).expect("a read").body);
}

#[test]
fn a_transaction_has_typed_outputs_unless_a_bound_cancels_it() {
    let server = server::start_with(&[PATIENT_SERVER]);
    let client = client(server.address);
    let lease = client.lease_grant(600).expect("a lease").body.id;
    client.put("items/0", "old").expect("a write");
    let txn = Txn::new().then((
        Put::new("tried", ""),
        Append::new("items/", "new")
            .with_suffix("-a")
            .with_lease(lease),
        Claim::new("items/", "marks/", 5, ClaimAction::Mark { lease }),
        Txn::new().then(Add::new("n", 2).with_ceiling(3).with_lease(lease)),
    ));
    let response = client.commit(&txn).expect("a write");
    let TxnOutcome::Succeeded((_, key, items, nested)) = response.body else {
        panic!("there is no condition");
    };
    let revision = response.header.revision;
    assert_eq!(key, format!("items/{revision:016x}-a").as_bytes());
    assert_eq!((items.len(), &items[0].value[..]), (1, &b"old"[..]));
    assert_eq!(nested, TxnOutcome::Succeeded(2));
    for leased in [&key[..], b"marks/0", b"n"] {
        let pair = client.get(leased).expect("a read").body;
        assert_eq!(pair.expect("it was written").lease, lease);
    }

    let Err(ClientError::OutOfBounds(refused)) = client.commit(&txn) else {
        panic!("the sum is above the ceiling");
    };
    assert_eq!(*refused, OutOfBoundsResponse::new(b"n".to_vec(), 2, true));
    assert_eq!(client.get("n").expect("a read").header.revision, revision);
}

#[test]
fn a_wait_outlasts_the_deadline_of_its_client() {
    let server = server::start();
    with_growing_limit(1000, |limit| {
        let client = client(server.address).with_deadline(limit);
        let (began, wait_ms) = (Instant::now(), 2 * limit.as_millis() as u32);
        let ended = client.claim_wait(wait(wait_ms)).expect("the wait ends");
        assert!(!ended.body && began.elapsed() > limit);
    });
}

#[test]
fn the_time_in_which_a_wait_has_no_place_in_flight_counts() {
    let server = server::start();
    with_growing_limit(1000, |limit| {
        let endpoints = [server.address.to_string()];
        let options = || options().with_in_flight_max(1).with_deadline(limit);
        let wait = wait(2 * limit.as_millis() as u32);
        let blocking = BlockingClient::new(&endpoints, options());
        thread::scope(|scope| {
            let waiters = [(); 2].map(|()| scope.spawn(|| blocking.claim_wait(wait)));
            let (first, second) = run(async {
                let client = Client::new(&endpoints, options());
                tokio::join!(client.claim_wait(wait), client.claim_wait(wait))
            });
            let [third, fourth] = waiters.map(|waiter| waiter.join().expect("no panic"));
            for ended in [first, second, third, fourth] {
                assert!(!ended.expect("the wait ends").body);
            }
        });
    });
}

#[test]
fn a_wait_delays_no_other_call() {
    let server = server::start_with(&[PATIENT_SERVER]);
    run(async {
        let options = options().with_in_flight_max(1);
        let client = Client::new([server.address.to_string()], options);
        let (ended, appended) = tokio::join!(client.claim_wait(wait(LONG_WAIT_MS)), async {
            // The pause only lets the wait begin.
            tokio::time::sleep(Duration::from_millis(200)).await;
            client.append("items/", "a").await
        });
        appended.expect("a write");
        assert!(ended.expect("the wait ends").body);
    });
}

#[test]
fn a_wait_leaves_a_member_that_is_frozen_or_cut_off() {
    let cluster = Cluster::start(3);
    wait_until("all members have the atomic operations", || {
        (0..3).all(|at| cluster.shows(at, "quoin_cluster_version 8"))
    });
    for freezes in [true, false] {
        let (first, leader) = (cluster.follower(), cluster.leader());
        let options = options().with_connect_timeout(Duration::from_secs(3));
        let client = BlockingClient::new(cluster.endpoints(first), options);
        let waiter = thread::spawn(move || {
            while !client.claim_wait(wait(LONG_WAIT_MS)).expect("a read").body {}
            let claim = ClaimRequest::new(prefixes(), 1, ClaimAction::Delete);
            client.claim(claim).expect("a write").body.len()
        });
        // The pause only lets the wait begin.
        thread::sleep(Duration::from_millis(300));
        if freezes {
            cluster.member(first).freeze();
        } else {
            cluster.isolate(first);
        }
        cluster.put(leader, "items/1", "");
        wait_until("the wait ends", || waiter.is_finished());
        assert_eq!(waiter.join().expect("no panic"), 1);
        if freezes {
            cluster.member(first).resume();
            assert_eq!(cluster.get(first, "items/1"), None);
        }
    }
}
