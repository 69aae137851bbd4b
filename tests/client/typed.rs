//! Tests the calls for a prefix, and transactions with typed results, against the real server.

use crate::{PATIENT_SERVER, client, options, run};
use quoin::api::{
    CompareResult, CompareTarget, DeleteRangeRequest, Error, OwnedKeyValue, PutRequest,
    RangeRequest, RequestOp, Response,
};
use quoin::client::recipes::{Cache, RecipeError, Transactor};
use quoin::client::txn::{Condition, Delete, DeletePrefix, Get, GetPrefix, Put, Txn, TxnOutcome};
use quoin::client::{BlockingClient, BlockingWatchStream, Client, ClientError, WatchMessage};
use quoin_testkit::{PATIENCE, server};

/// Keys on both sides of the bounds of each prefix below, in their order.
const KEYS: &[&[u8]] = &[
    b"\0",
    b"\x01",
    b"a",
    b"a\xfe",
    b"a\xff",
    b"a\xff\0",
    b"a\xff\xff",
    b"b",
    b"\xfe",
    b"\xff",
    b"\xff\xff",
    b"\xff\xff\xff",
];
const PREFIXES: &[&[u8]] = &[b"", b"\0", b"a", b"a\xff", b"\xff", b"\xff\xff"];

/// Writes all of [`KEYS`], and returns that revision.
fn fill(client: &BlockingClient) -> i64 {
    let puts = Vec::from_iter(KEYS.iter().map(|key| Put::new(*key, "v")));
    let written = client.commit(&Txn::new().then(puts)).expect("a write");
    written.header.revision
}

fn keys(pairs: Vec<OwnedKeyValue>) -> Vec<Vec<u8>> {
    pairs.into_iter().map(|pair| pair.key).collect()
}

fn keys_with(prefix: &[u8]) -> Vec<Vec<u8>> {
    let matching = KEYS.iter().filter(|key| key.starts_with(prefix));
    matching.map(|key| key.to_vec()).collect()
}

/// Returns the keys of the next revision that has events.
fn next_keys(stream: &mut BlockingWatchStream) -> Vec<Vec<u8>> {
    loop {
        match stream.next(PATIENCE).expect("no error").expect("a message") {
            WatchMessage::Created { .. } | WatchMessage::Progress { .. } => {}
            WatchMessage::Events { events, .. } => {
                return events.into_iter().map(|event| event.kv.key).collect();
            }
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_prefix_selects_exactly_the_keys_that_begin_with_it() {
    let server = server::start_with(&[PATIENT_SERVER]);
    let client = client(server.address);
    for &prefix in PREFIXES {
        let expected = keys_with(prefix);
        let revision = fill(&client);
        let listed = client.get_prefix(prefix).expect("a read");
        assert_eq!(keys(listed.body), expected);

        let mut past = client.watch_stream();
        past.watch_prefix_from(prefix, revision);
        assert_eq!(next_keys(&mut past), expected);

        let mut future = client.watch_stream();
        future.watch_prefix(prefix);
        let created = future.next(PATIENCE).expect("no error");
        assert!(matches!(created, Some(WatchMessage::Created { .. })));
        let deleted = client.delete_prefix(prefix).expect("a write").body;
        assert_eq!(deleted.deleted as usize, expected.len());
        assert_eq!(next_keys(&mut future), expected);
    }
}

#[test]
fn a_prefix_selects_the_same_keys_in_a_transaction() {
    let server = server::start_with(&[PATIENT_SERVER]);
    let client = client(server.address);
    for &prefix in PREFIXES {
        fill(&client);
        let take = Txn::new()
            .when(Condition::prefix_absent(prefix))
            .otherwise((
                GetPrefix::new(prefix),
                DeletePrefix::new(prefix).with_prev_kv(),
            ));
        let TxnOutcome::Failed((read, deleted)) = client.commit(&take).expect("a write").body
        else {
            panic!("{prefix:?} has keys");
        };
        assert_eq!(keys(read), keys_with(prefix));
        assert_eq!(keys(deleted.prev_kvs), keys_with(prefix));
        assert!(client.commit(&take).expect("a write").body.succeeded());
    }
}

#[test]
fn recipes_accept_an_empty_prefix() {
    let server = server::start_with(&[PATIENT_SERVER]);
    fill(&client(server.address));
    run(async {
        let client = Client::new([server.address.to_string()], options());
        let cache = Cache::prefix(&client, "").await.expect("a cache");
        assert_eq!(cache.len(), KEYS.len());
        let mut transactor = Transactor::open(&client, "t", 600).await.expect("a lease");
        let first = transactor.transact(|mut transaction| async move {
            let first = transaction.first("").await?;
            Ok::<_, RecipeError>((first, transaction))
        });
        let (first, _) = first.await.expect("a read");
        assert_eq!(first.expect("a key").key, b"\0");
    });
}

#[test]
fn each_condition_selects_its_branch() {
    let server = server::start_with(&[PATIENT_SERVER]);
    let client = client(server.address);
    let revision = client.put("k", "v").expect("a write").header.revision;
    let older =
        |revision| Condition::prefix("k", CompareResult::Less, CompareTarget::Mod(revision));
    for (holds, fails) in [
        (Condition::exists("k"), Condition::exists("other")),
        (Condition::absent("other"), Condition::absent("k")),
        (Condition::value_is("k", "v"), Condition::value_is("k", "w")),
        (
            Condition::mod_revision_is("other", 0),
            Condition::value_is("other", ""),
        ),
        (
            Condition::mod_revision_is("k", revision),
            Condition::mod_revision_is("k", revision - 1),
        ),
        (older(revision + 1), older(revision)),
    ] {
        let txn = Txn::new().when(holds);
        assert!(
            client.commit(&txn).expect("a read").body.succeeded(),
            "{txn:?}"
        );
        let txn = txn.when(fails);
        assert!(
            !client.commit(&txn).expect("a read").body.succeeded(),
            "{txn:?}"
        );
    }
}

#[test]
fn outputs_have_the_shape_of_the_operations() {
    let server = server::start_with(&[PATIENT_SERVER]);
    let client = client(server.address);
    let lease = client.lease_grant(600).expect("a lease").body.id;
    client.put_with_lease("a", "old", lease).expect("a write");
    client.put("b", "old").expect("a write");
    let nested = Txn::new()
        .when(Condition::absent("b"))
        .otherwise(Get::new(b"a"));
    let txn = Txn::new().then((
        Put::new(String::from("a"), vec![1_u8]).with_prev_kv(),
        Some(Delete::new("b").with_prev_kv()),
        None::<Get<&str>>,
        vec![Put::new("c", "").with_lease(lease), Put::new("d", "")],
        nested,
        (
            PutRequest::new(b"e", b""),
            DeleteRangeRequest::new(b"f", b""),
        ),
        RangeRequest::new(b"c", b"z"),
        RequestOp::Range(RangeRequest::new(b"b", b"")),
    ));
    let TxnOutcome::Succeeded(outputs) = client.commit(&txn).expect("a write").body else {
        panic!("there is no condition");
    };
    let (put, deleted, skipped, puts, nested, (_, missing), range, untyped) = outputs;
    let before = put.prev_kv.expect("it was requested");
    assert_eq!((before.value, before.lease), (b"old".to_vec(), lease));
    assert_eq!(keys(deleted.expect("it has run").prev_kvs), [b"b"]);
    assert_eq!((skipped, puts.len(), missing.deleted), (None, 2, 0));
    assert!(matches!(nested, TxnOutcome::Failed(Some(pair)) if pair.value == [1]));
    let leases = Vec::from_iter(range.kvs.iter().map(|pair| pair.lease));
    assert_eq!(leases, [lease, 0, 0]);
    assert!(matches!(untyped, Response::Range(range) if range.kvs.is_empty()));

    let twice = Txn::new().then((Put::new("a", "1"), Put::new("a", "2")));
    let refused = client.commit(&twice);
    assert!(
        matches!(refused, Err(ClientError::Refused(Error::DuplicateKey))),
        "{refused:?}"
    );
}

/// Adds one to a counter, with a compare-and-swap that borrows its key and owns its value.
async fn increment(client: &Client, key: &str) -> Result<(), ClientError> {
    let mut current = client.get(key).await?.body;
    loop {
        let (count, revision) = current.map_or((0, 0), |pair| (pair.value[0], pair.mod_revision));
        let swap = Txn::new()
            .when(Condition::mod_revision_is(key, revision))
            .then(Put::new(key, [count + 1]))
            .otherwise(Get::new(key));
        match client.commit(&swap).await?.body {
            TxnOutcome::Succeeded(_) => return Ok(()),
            TxnOutcome::Failed(newer) => current = newer,
        }
    }
}

#[test]
fn swaps_of_concurrent_tasks_lose_no_update() {
    let server = server::start_with(&[PATIENT_SERVER]);
    run(async {
        let client = Client::new([server.address.to_string()], options());
        let mut tasks = tokio::task::JoinSet::new();
        for _ in 0..10 {
            let client = client.clone();
            tasks.spawn(async move { increment(&client, "count").await });
        }
        for result in tasks.join_all().await {
            result.expect("an increment");
        }
        let pair = client.get("count").await.expect("a read").body;
        assert_eq!(pair.expect("it was written").value, [10]);
    });
}
