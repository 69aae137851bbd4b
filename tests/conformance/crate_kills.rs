//! Kills the server under load while etcd's Rust client uses it. After each kill, a journal of the
//! acknowledged writes is compared with keys, history and watches.
//!
//! `QUOIN_CRASH_ROUNDS` sets how often the server is killed (default 24). `QUOIN_CRASH_SEED`
//! determines when.

use crate::kills::wait_for_writes;
use crate::server::ports::free_address;
use crate::server::{Server, rounds_and_seed, runtime};
use etcd_client::{Client, Compare, CompareOp, GetOptions, Txn, TxnOp, WatchOptions};
use quoin_state::rng::Rng;
use quoin_testkit::in_time;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use tokio::task::JoinSet;

const LANES: usize = 12;

/// The state of one writer, which puts consecutive numbers to its own key, one call at a time.
#[derive(Debug, Default, Clone)]
struct Lane {
    /// The last acknowledged number, and its revision.
    acknowledged: (u64, i64),
    /// The last number sent; whether it was written is known after the next start.
    sent: u64,
}

/// For each acknowledged revision, the writer and the number.
type Journal = BTreeMap<i64, (usize, u64)>;

fn key(lane: usize) -> String {
    format!("crate/{lane:02}")
}

async fn client(address: SocketAddr) -> Client {
    let connect = Client::connect([address.to_string()], None);
    in_time("a connection", connect).await.expect("it serves")
}

/// Writes until the server is gone; returns what was acknowledged.
async fn write(address: SocketAddr, number: usize, mut lane: Lane) -> (usize, Lane, Journal) {
    let mut journal = Journal::new();
    let mut client = client(address).await;
    loop {
        let next = lane.sent + 1;
        lane.sent = next;
        let written = if next.is_multiple_of(3) {
            // Put only if the key still holds this writer's last acknowledged number.
            let held = Compare::mod_revision(key(number), CompareOp::Equal, lane.acknowledged.1);
            let put = TxnOp::put(key(number), next.to_string(), None);
            let txn = client.txn(Txn::new().when([held]).and_then([put])).await;
            txn.map(|done| {
                assert!(done.succeeded(), "lane {number} was overtaken: {lane:?}");
                done.header().map(|header| header.revision())
            })
        } else {
            let put = client.put(key(number), next.to_string(), None).await;
            put.map(|done| done.header().map(|header| header.revision()))
        };
        let Ok(revision) = written else {
            return (number, lane, journal);
        };
        let revision = revision.expect("a header");
        assert!(
            revision > lane.acknowledged.1,
            "the revision fell: {lane:?}"
        );
        lane.acknowledged = (next, revision);
        journal.insert(revision, (number, next));
    }
}

/// Compares the server's state with the journal, and determines the outcome of unacknowledged
/// writes.
async fn check(address: SocketAddr, lanes: &mut [Lane], journal: &mut Journal, newest: &mut i64) {
    let mut client = client(address).await;
    let all = GetOptions::new().with_prefix();
    let shown = client.get("crate/", Some(all)).await.expect("it answers");
    let revision = shown.header().expect("a header").revision();
    let last = journal.keys().next_back().copied().unwrap_or_default();
    assert!(
        revision >= last,
        "revision {revision} after {last} was acknowledged"
    );
    assert!(
        revision >= *newest,
        "the revision fell from {newest} to {revision}"
    );
    *newest = revision;
    for (number, lane) in lanes.iter_mut().enumerate() {
        let pair = shown
            .kvs()
            .iter()
            .find(|kv| kv.key() == key(number).as_bytes());
        let Some(pair) = pair else {
            assert_eq!(lane.acknowledged.0, 0, "lane {number} lost {lane:?}");
            continue;
        };
        let value: u64 = pair.value_str().expect("text").parse().expect("a number");
        let (acknowledged, at) = lane.acknowledged;
        assert!(
            value == acknowledged && pair.mod_revision() == at
                || value == lane.sent && pair.mod_revision() > at,
            "lane {number} holds {value} of {}, its journal says {lane:?}",
            pair.mod_revision(),
        );
        lane.acknowledged = (value, pair.mod_revision());
        lane.sent = value;
        journal.insert(pair.mod_revision(), (number, value));
    }
    // Each acknowledged write is in the history exactly once, and there is nothing else.
    let watch = WatchOptions::new().with_prefix().with_start_revision(1);
    let mut stream = client.watch("crate/", Some(watch)).await.expect("a watch");
    let mut told = Journal::new();
    while told.keys().next_back().copied().unwrap_or_default() < revision && !journal.is_empty() {
        let message = in_time("an event", stream.message())
            .await
            .expect("it goes on");
        for event in message.expect("it goes on").events() {
            let pair = event.kv().expect("a pair");
            let number: usize = pair.key_str().expect("text")[6..].parse().expect("a lane");
            let value = pair.value_str().expect("text").parse().expect("a number");
            let before = told.last_key_value().map(|(revision, _)| *revision);
            assert!(
                before < Some(pair.mod_revision()),
                "told {pair:?} behind {before:?}"
            );
            told.insert(pair.mod_revision(), (number, value));
        }
    }
    assert_eq!(&told, journal, "the history is not what was acknowledged");
}

#[test]
fn what_the_rust_client_was_acknowledged_survives_every_kill() {
    let (rounds, seed) = rounds_and_seed();
    let parent = tempfile::tempdir().expect("a temporary directory");
    let dir = parent.path().join("node");
    let address = free_address();
    let start = || Server::start_at(&dir, address);
    let runtime = runtime();
    let mut lanes = vec![Lane::default(); LANES];
    let mut journal = Journal::new();
    let mut newest = 0;
    let mut rng = Rng::new(seed);
    let mut server = start();
    for _ in 0..rounds {
        let mut rng = Rng::new(rng.below(u64::MAX));
        runtime.block_on(async {
            let mut writers = JoinSet::new();
            for (number, lane) in lanes.iter().cloned().enumerate() {
                writers.spawn(write(address, number, lane));
            }
            let killing = tokio::task::spawn_blocking(move || {
                wait_for_writes(&server, &mut rng);
                server.kill();
            });
            killing.await.expect("the writers write");
            while let Some(written) = writers.join_next().await {
                let (number, lane, acknowledged) = written.expect("no writer fails");
                lanes[number] = lane;
                journal.extend(acknowledged);
            }
        });
        server = start();
        runtime.block_on(check(address, &mut lanes, &mut journal, &mut newest));
    }
    println!("{} writes were acknowledged", journal.len());
    assert!(journal.len() as u64 > rounds * 10, "the test tests nothing");
}
