//! Kills the server with leases: acknowledged grants, keys and revocations must still be there
//! after each restart. `expiring` tests the leases that end meanwhile.

use crate::chaos::QUICK_ELECTIONS;
use crate::link::{OpenLink as _, Response};
use crate::server::{Server, start_with};
use quoin::api::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseTimeToLiveRequest, PutRequest, Request,
};
use quoin::client::BlockingClient;
use quoin_testkit::{wait_for, wait_until};
use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

fn put(client: &BlockingClient, key: &str, lease: i64) {
    let put = PutRequest {
        key: key.as_bytes(),
        lease,
        ..PutRequest::default()
    };
    client.put_with(put).expect("a write");
}

#[test]
fn leases_survive_what_kills_the_server() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let data = dir.path().join("data");
    // For each id, its keys, as acknowledged.
    let mut leases: BTreeMap<i64, Vec<Vec<u8>>> = BTreeMap::new();
    for round in 0..5 {
        let server = Server::start(&data);
        let client = server.client();
        let mut listed = client.leases().expect("a list").body;
        listed.sort_unstable();
        assert_eq!(listed, leases.keys().copied().collect::<Vec<_>>());
        for (id, keys) in &leases {
            let ask = LeaseTimeToLiveRequest {
                id: *id,
                keys: true,
                ..Default::default()
            };
            let left = client.lease_time_to_live(ask).expect("an answer").body;
            assert!((5_000..=6_000).contains(&left.ttl), "{left:?}");
            assert_eq!((left.granted_ttl, &left.keys), (6_000, keys));
        }
        for number in 0..20 {
            let id = 1 + round * 100 + number;
            let grant = LeaseGrantRequest { ttl: 6_000, id };
            client.lease_grant_with(grant).expect("a grant");
            let names: Vec<_> = (0..number % 4).map(|n| format!("{id:04}/{n}")).collect();
            for name in &names {
                put(&client, name, id);
            }
            leases.insert(id, names.into_iter().map(String::into_bytes).collect());
        }
        let revoked = 1 + round * 100 + 7;
        client.lease_revoke(revoked).expect("a revocation");
        leases.remove(&revoked);
        let moved = 1 + round * 100 + 11;
        put(&client, &format!("{moved:04}/0"), 0);
        leases.get_mut(&moved).expect("granted above").remove(0);
        server.kill();
    }
}

#[test]
fn a_process_that_is_paused_takes_renewals_before_it_ends_leases() {
    const TTL: Duration = Duration::from_secs(1);
    let server = start_with(QUICK_ELECTIONS);
    let client = server.client();
    let (resumed, renewed, other) = wait_for("a renewal after the pause", || {
        let (begun, mut link) = (Instant::now(), server.link());
        link.all(b"k").expect("the connection is accepted");
        let grant = || client.lease_grant(1).expect("a grant").body.id;
        let (renewed, other) = (grant(), grant());
        server.freeze();
        let was_alive = begun.elapsed() < TTL / 2;

        link.request(
            &Request::LeaseKeepAlive(LeaseKeepAliveRequest { id: renewed }),
            1,
        );
        link.send().expect("the kernel accepts it");
        // The length of the pause is the input: both leases run out.
        thread::sleep(TTL + TTL / 4);
        let resumed = Instant::now();
        server.resume();
        let is_renewed = link.response().expect("an answer").2 == Response::Renewed(1);
        // Only a machine that has stood still, before the pause or after it, gets another attempt.
        let is_excused = !was_alive || resumed.elapsed() >= TTL / 4;
        assert!(is_renewed || is_excused, "the lease has ended first");
        is_renewed.then_some((resumed, renewed, other))
    });
    for id in [other, renewed] {
        wait_until("the lease ends", || {
            !client.leases().expect("a list").body.contains(&id)
        });
    }
    assert!(resumed.elapsed() >= TTL - TTL / 10, "too early");
}
