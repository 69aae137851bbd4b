//! Tests recipes whose key somebody deletes while its lease lives on. No renewal is due during a test.

use super::testbed::{LONG_TTL, Testbed, until};
use crate::{options, run};
use quoin::api::{CompactRequest, OwnedKeyValue, PutRequest, RangeRequest};
use quoin::client::recipes::{
    BlockingRecipes, DoubleBarrier, Election, Lock, Queue, RecipeError, Registry, Semaphore,
    Transactor, prefix_end,
};
use quoin::client::{Client, LeaseLost};
use quoin_testkit::{wait_until, wait_until_async};
use std::time::Instant;

const WATCHES: &str = "etcd_debugging_mvcc_watcher_total";
const STREAMS: &str = "etcd_debugging_mvcc_watch_stream_total";

/// Checks that a guard learns of its key's deletion while nobody awaits `lost`.
macro_rules! assert_notices {
    ($guard:ident) => {
        until(|| $guard.loss_reason().is_some()).await;
        let lost = $guard.lost().await;
        assert!(matches!(lost, LeaseLost::KeyDeleted), "{lost:?}");
    };
}

/// Returns the key with a prefix that was created last.
async fn newest(client: &Client, prefix: &str) -> OwnedKeyValue {
    let end = prefix_end(prefix.as_bytes());
    let all = client.range(RangeRequest::new(prefix.as_bytes(), &end));
    let all = all.await.expect("a server").body.kvs;
    let newest = all.into_iter().max_by_key(|kv| kv.create_revision);
    newest.expect("a key")
}

/// Replaces the newest key with a prefix by one that differs only in its revisions.
async fn delete_and_put_back(client: &Client, prefix: &str) {
    let kv = newest(client, prefix).await;
    client.delete(&kv.key).await.expect("a server");
    let mut put = PutRequest::new(&kv.key, &kv.value);
    put.lease = kv.lease;
    client.put_with(put).await.expect("a server");
}

#[test]
fn every_guard_notices_the_deletion_of_its_key() {
    for is_watched in [false, true] {
        let testbed = Testbed::new();
        run(async {
            let client = testbed.direct();
            let delete = async |prefix: &str| {
                until(|| !is_watched || testbed.metric(WATCHES) == 1).await;
                delete_and_put_back(&client, prefix).await;
            };
            let lock = Lock::new(&client, "lock", LONG_TTL);
            let guard = lock.try_acquire().await.expect("a server");
            let guard = guard.expect("it is free");
            delete("lock/").await;
            assert_notices!(guard);
            assert!(guard.valid_until() <= Instant::now());
            // The key that was put back belongs to the guard's lease, and must not block the lock.
            drop(guard);
            let guard = lock.acquire().await.expect("it becomes free");
            delete("lock/").await;
            assert_notices!(guard);

            let election = Election::new(&client, "election", LONG_TTL);
            let leadership = election.campaign("a").await.expect("nobody leads");
            delete("election/").await;
            assert_notices!(leadership);

            let semaphore = Semaphore::new(&client, "semaphore", 2, LONG_TTL);
            let permit = semaphore.acquire().await.expect("it is free");
            delete("semaphore/").await;
            assert_notices!(permit);

            let barrier = DoubleBarrier::new(&client, "barrier", 1, LONG_TTL);
            let party = barrier.enter().await.expect("a server");
            delete("barrier/parties/").await;
            assert_notices!(party);

            let queue = Queue::open(&client, "queue", LONG_TTL).await;
            let mut queue = queue.expect("a server");
            queue.put("job").await.expect("a server");
            let claim = queue.claim().await.expect("a server");
            delete("queue/claims/").await;
            assert_notices!(claim);
            let done = queue.done(&claim).await;
            assert!(matches!(done, Err(RecipeError::Removed)), "{done:?}");
        });
    }
}

#[test]
fn a_thread_without_a_runtime_notices_the_deletion() {
    let testbed = Testbed::new();
    let recipes = BlockingRecipes::new([testbed.address.to_string()], options()).expect("a thread");
    let lock = Lock::new(recipes.client(), "lock", LONG_TTL);
    let guard = recipes.wait(lock.acquire()).expect("it is free");
    let other = crate::client(testbed.address);
    other.delete(guard.key()).expect("a server");
    wait_until("the lock is lost", || guard.loss_reason().is_some());
    assert!(matches!(recipes.wait(guard.lost()), LeaseLost::KeyDeleted));
}

#[test]
fn a_deletion_counts_even_if_it_is_compacted_while_the_holder_is_cut_off() {
    let testbed = Testbed::new();
    run(async {
        let (direct, client) = (testbed.direct(), testbed.client());
        let deleted = Lock::new(&client, "locks/deleted", LONG_TTL);
        let deleted = deleted.acquire().await.expect("it is free");
        let kept = Lock::new(&client, "locks/kept", LONG_TTL);
        let kept = kept.acquire().await.expect("it is free");
        until(|| testbed.metric(WATCHES) == 2).await;
        testbed.hold_requests(Some(b"locks/"));
        testbed.cut();
        testbed.request_held().await;
        delete_and_put_back(&direct, "locks/deleted/").await;
        let later = direct.put("later", "").await.expect("a server");
        let compaction = CompactRequest {
            revision: later.header.revision,
            physical: true,
        };
        direct.compact(compaction).await.expect("a server");
        testbed.hold_requests(None);
        assert_notices!(deleted);
        // The compaction has ended the other lock's watch, too, but not that lock.
        until(|| testbed.metric(WATCHES) == 1).await;
        assert!(kept.loss_reason().is_none());
        direct.delete(kept.key()).await.expect("a server");
        assert_notices!(kept);
    });
}

#[test]
fn a_waiter_fails_before_its_turn() {
    let testbed = Testbed::new();
    run(async {
        let client = testbed.direct();
        // Each waits for this key. The barrier, which needs three parties, counts it as one.
        let name = "line/parties";
        client.put("line/parties/0", "").await.expect("a server");
        let delete = async || {
            testbed.wait_for_keys(name, 2).await;
            let waiter = newest(&client, name).await;
            client.delete(&waiter.key).await.expect("a server");
        };
        let lock = Lock::new(&client, name, LONG_TTL);
        let election = Election::new(&client, name, LONG_TTL);
        let semaphore = Semaphore::new(&client, name, 1, LONG_TTL);
        let barrier = DoubleBarrier::new(&client, "line", 3, LONG_TTL);
        let errors = [
            tokio::join!(lock.acquire(), delete()).0.err(),
            tokio::join!(election.campaign("a"), delete()).0.err(),
            tokio::join!(semaphore.acquire(), delete()).0.err(),
            tokio::join!(barrier.enter(), delete()).0.err(),
        ];
        let is_removed = |error: &Option<RecipeError>| matches!(error, Some(RecipeError::Removed));
        assert!(errors.iter().all(is_removed), "{errors:?}");
    });
}

#[test]
fn a_failed_proclamation_ends_the_leadership() {
    let testbed = Testbed::new();
    run(async {
        let client = testbed.direct();
        let election = Election::new(&client, "election", LONG_TTL);
        let mut leadership = election.campaign("a").await.expect("nobody leads");
        delete_and_put_back(&client, "election/").await;
        let late = leadership.proclaim("a").await;
        assert!(matches!(late, Err(RecipeError::Removed)), "{late:?}");
        assert!(leadership.loss_reason().is_some());
    });
}

#[test]
fn a_registration_returns_after_each_deletion() {
    let testbed = Testbed::new();
    run(async {
        let (client, key) = (testbed.direct(), "services/db/a");
        let registry = Registry::new(&client, "services");
        let registration = registry.register("db", "a", "old", LONG_TTL).await;
        let registration = registration.expect("a server");
        registration.update("new").await.expect("a server");
        for _ in 0..2 {
            client.delete(key).await.expect("a server");
            wait_until_async("the instance registers again", async || {
                let now = client.get(key).await.expect("a server").body;
                now.is_some_and(|kv| kv.value == b"new")
            })
            .await;
        }
        registration.deregister().await.expect("a server");
        assert_eq!(client.get(key).await.expect("a server").body, None);
    });
}

#[test]
fn a_transactor_does_not_adopt_a_receipt_that_was_put_back() {
    let testbed = Testbed::new();
    run(async {
        let client = testbed.direct();
        let transactor = Transactor::open(&client, "receipts", LONG_TTL).await;
        let mut transactor = transactor.expect("a server");
        delete_and_put_back(&client, "receipts/").await;
        let late = transactor.update("key", |_| Some(Vec::new())).await;
        assert!(matches!(late, Err(RecipeError::Removed)), "{late:?}");
        assert_eq!(client.get("key").await.expect("a server").body, None);
    });
}

#[test]
fn the_guards_of_a_client_share_a_stream_and_leave_no_watch_behind() {
    let testbed = Testbed::new();
    run(async {
        let client = testbed.direct();
        let mut guards = Vec::new();
        for number in 0..20 {
            let lock = Lock::new(&client, format!("lock{number}"), LONG_TTL);
            guards.push(lock.acquire().await.expect("it is free"));
        }
        until(|| testbed.metric(WATCHES) == 20).await;
        assert_eq!(testbed.metric(STREAMS), 1);
        let deleted = guards.pop().expect("there are 20");
        client.delete(deleted.key()).await.expect("a server");
        assert_notices!(deleted);
        assert!(guards.iter().all(|guard| guard.loss_reason().is_none()));
        drop(guards);
        until(|| testbed.metric(WATCHES) == 0).await;
    });
}
