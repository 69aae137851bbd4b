//! Tests recipes that hold something: locks, leaderships, permits.

use super::testbed::{Testbed, run, sleep};
use quoin::api::{PutRequest, RequestOp, TxnRequest};
use quoin::client::recipes::{BlockingRecipes, Election, Lock, LockGuard, RecipeError, Semaphore};
use quoin::client::{BlockingClient, Client, ClientOptions, LeaseLost};
use std::io::{BufRead, BufReader};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Writes only if the store confirms that the lock is held; returns whether the write took place.
async fn fenced(client: &Client, guard: &LockGuard, value: &str) -> bool {
    let put = PutRequest::new(b"guarded", value.as_bytes());
    let txn = TxnRequest {
        compare: vec![guard.held()],
        success: vec![RequestOp::Put(put)],
        failure: Vec::new(),
    };
    let response = client.txn(txn).await.expect("a live server");
    response.body.succeeded
}

/// Returns the lease in a key's name.
fn lease(key: &[u8]) -> i64 {
    let text = std::str::from_utf8(key).expect("text");
    let (_, number) = text.rsplit_once('/').expect("a slash");
    i64::from_str_radix(number, 16).expect("a number")
}

async fn soon<T>(work: impl Future<Output = T>) -> T {
    let done = tokio::time::timeout(Duration::from_secs(20), work).await;
    done.expect("it happens soon")
}

#[test]
fn a_lock_has_one_holder_at_a_time_whatever_happens_to_connections_and_server() {
    let mut testbed = Testbed::new();
    let inside = Arc::new(AtomicU64::new(0));
    let highest = Arc::new(AtomicI64::new(0));
    run(async {
        let stop = Arc::new(tokio::sync::Notify::new());
        let mut holders = Vec::new();
        for _ in 0..4 {
            let lock = Lock::new(&testbed.client(), "locks/one", 20);
            let (inside, highest, stop) = (inside.clone(), highest.clone(), stop.clone());
            holders.push(tokio::spawn(async move {
                let mut rounds = 0;
                let stopped = stop.notified();
                tokio::pin!(stopped);
                loop {
                    let guard = tokio::select! {
                        guard = lock.acquire() => guard.expect("the lease outlives the trouble"),
                        () = &mut stopped => return rounds,
                    };
                    assert_eq!(inside.fetch_add(1, Ordering::SeqCst), 0, "two hold it");
                    let before = highest.swap(guard.fence(), Ordering::SeqCst);
                    assert!(before < guard.fence(), "the fence grows");
                    sleep(3).await;
                    assert!(guard.loss_reason().is_none());
                    inside.fetch_sub(1, Ordering::SeqCst);
                    guard.release().await.expect("trouble does not last");
                    rounds += 1;
                }
            }));
        }
        for seed in 0..3 {
            assert!(testbed.disrupt(seed, 900).await > 2);
            sleep(300).await;
        }
        stop.notify_waiters();
        let mut rounds = 0;
        for holder in holders {
            let one: i32 = soon(holder).await.expect("no panic");
            rounds += one;
        }
        assert!(rounds > 20, "{rounds} rounds");
    });
}

#[test]
fn who_loses_the_lease_loses_the_lock_and_is_told() {
    let testbed = Testbed::new();
    run(async {
        let client = testbed.direct();
        let lock = Lock::new(&client, "lock", 6);
        let first = lock.acquire().await.expect("it is free");
        assert!(fenced(&client, &first, "first").await);
        assert!(lock.try_acquire().await.expect("a server").is_none());
        let waiting = tokio::spawn({
            let lock = lock.clone();
            async move { lock.acquire().await }
        });
        sleep(300).await;
        assert!(!waiting.is_finished());
        client
            .lease_revoke(lease(first.key()))
            .await
            .expect("it is there");
        let second = soon(waiting).await.expect("no panic").expect("it is free");
        assert!(second.fence() > first.fence());
        assert!(
            !fenced(&client, &first, "late").await,
            "it holds it no more"
        );
        assert!(fenced(&client, &second, "second").await);
        assert!(matches!(soon(first.lost()).await, LeaseLost::Gone));
        assert!(first.loss_reason().is_some());
        first.release().await.expect("nothing is left to do");
        // The key of a waiting client is deleted.
        let waiting = tokio::spawn({
            let lock = lock.clone();
            async move { lock.acquire().await }
        });
        sleep(300).await;
        let keys = client.leases().await.expect("a server").body;
        for id in keys {
            let key = format!("lock/{id:x}");
            if key.as_bytes() != second.key() {
                client.delete(key).await.expect("a server");
            }
        }
        second.release().await.expect("a server");
        // The waiting client watches the key ahead of its own. When that key is deleted, the client
        // finds its own key missing.
        let waited = soon(waiting).await.expect("no panic");
        assert!(matches!(waited, Err(RecipeError::Removed)), "{waited:?}");
    });
}

#[test]
fn a_holder_without_a_server_knows_when_its_time_is_over() {
    let mut testbed = Testbed::new();
    run(async {
        let lock = Lock::new(&testbed.direct(), "lock", 3);
        let guard = lock.acquire().await.expect("it is free");
        testbed.kill();
        let killed = Instant::now();
        let valid_until = guard.valid_until();
        assert!(guard.loss_reason().is_none());
        let lost = soon(guard.lost()).await;
        assert!(matches!(lost, LeaseLost::Unconfirmed { .. }), "{lost:?}");
        let told = Instant::now();
        assert!(told >= valid_until && told < valid_until + Duration::from_secs(2));
        assert!(valid_until < killed + Duration::from_secs(3));
        testbed.restart();
        // The next waiter gets the lock when the server has ended the lease.
        let again = soon(lock.acquire()).await.expect("it becomes free");
        assert!(again.fence() > guard.fence());
    });
}

#[test]
fn a_release_that_its_caller_abandons_still_frees_the_lock() {
    let mut testbed = Testbed::new();
    run(async {
        // The client's requests may wait for longer than a restart takes.
        let patient = ClientOptions {
            deadline: Duration::from_secs(20),
            ..ClientOptions::default()
        };
        let client = Client::new([testbed.address.to_string()], patient);
        let lock = Lock::new(&client, "lock", 60);
        let guard = lock.acquire().await.expect("it is free");
        testbed.kill();
        let released = tokio::time::timeout(Duration::from_millis(200), guard.release());
        released.await.expect_err("there is no server");
        testbed.restart();
        // The lease lasts a minute. So if the lock is free sooner, the abandoned release has freed
        // it.
        let again = soon(lock.acquire()).await;
        again
            .expect("it is free")
            .release()
            .await
            .expect("a server");
    });
}

#[test]
fn a_line_is_left_by_dropping_and_kept_in_order() {
    let testbed = Testbed::new();
    run(async {
        let client = testbed.direct();
        let lock = Lock::new(&client, "lock", 10);
        let guard = lock.acquire().await.expect("it is free");
        let (tell, mut told) = tokio::sync::mpsc::channel(8);
        let mut waiting = Vec::new();
        for number in 0..4 {
            let (lock, tell) = (lock.clone(), tell.clone());
            waiting.push(tokio::spawn(async move {
                let guard = lock.acquire().await.expect("it becomes free");
                tell.send(number).await.expect("somebody listens");
                guard.release().await.expect("a server");
            }));
            sleep(50).await;
        }
        // The second waiter leaves before its turn.
        waiting[1].abort();
        sleep(100).await;
        drop(guard);
        let mut order = Vec::new();
        for _ in 0..3 {
            order.push(soon(told.recv()).await.expect("somebody tells"));
        }
        assert_eq!(order, [0, 2, 3]);
    });
}

#[test]
fn leaders_follow_each_other_and_observers_hear_of_all() {
    let mut testbed = Testbed::new();
    run(async {
        let client = testbed.direct();
        let election = Election::new(&client, "election", 10);
        let mut observer = election.observe().await.expect("a server");
        assert!(observer.next().await.expect("a server").is_none());
        let mut first = election.campaign("a").await.expect("nobody leads");
        let told = soon(observer.next())
            .await
            .expect("a server")
            .expect("one leads");
        assert_eq!(
            (&told.value[..], told.create_revision),
            (&b"a"[..], first.fence())
        );
        let second = tokio::spawn({
            let election = Election::new(&testbed.client(), "election", 10);
            async move { election.campaign("b").await }
        });
        first.proclaim("a, busy").await.expect("it leads");
        let told = soon(observer.next())
            .await
            .expect("a server")
            .expect("one leads");
        assert_eq!(told.value, b"a, busy");
        testbed.kill();
        testbed.restart();
        // The connections of the waiting candidate are disrupted, and it must still win later.
        let disruption = testbed.disruption(7);
        sleep(500).await;
        disruption.end();
        first.proclaim("a, again").await.expect("it leads");
        let told = soon(observer.next())
            .await
            .expect("a server")
            .expect("one leads");
        assert_eq!(told.value, b"a, again");
        first.resign().await.expect("a server");
        let second = soon(second).await.expect("no panic").expect("nobody leads");
        let told = loop {
            if let Some(told) = soon(observer.next()).await.expect("a server") {
                break told;
            }
        };
        assert_eq!(
            (&told.value[..], told.create_revision),
            (&b"b"[..], second.fence())
        );
        let asked = election
            .leader()
            .await
            .expect("a server")
            .expect("one leads");
        assert_eq!(asked.key, second.key());
        drop(second);
        assert!(soon(observer.next()).await.expect("a server").is_none());
    });
}

#[test]
fn a_semaphore_lets_in_so_many_and_all_in_the_end() {
    let mut testbed = Testbed::new();
    let inside = Arc::new(AtomicU64::new(0));
    let most = Arc::new(AtomicU64::new(0));
    run(async {
        let mut users = Vec::new();
        for user in 0..8 {
            let semaphore = Semaphore::new(&testbed.client(), "semaphore", 3, 20);
            let (inside, most) = (inside.clone(), most.clone());
            users.push(tokio::spawn(async move {
                for round in 0..6u64 {
                    let permit = semaphore.acquire().await.expect("it becomes free");
                    let now = inside.fetch_add(1, Ordering::SeqCst) + 1;
                    assert!(now <= 3, "{now} hold it");
                    most.fetch_max(now, Ordering::SeqCst);
                    sleep(5 + (user * 7 + round * 13) % 30).await;
                    inside.fetch_sub(1, Ordering::SeqCst);
                    match round % 2 {
                        0 => permit.release().await.expect("trouble does not last"),
                        _ => drop(permit),
                    }
                }
            }));
        }
        testbed.disrupt(11, 700).await;
        for user in users {
            soon(user).await.expect("no panic");
        }
        assert_eq!(most.load(Ordering::SeqCst), 3, "all permits are used");
        let semaphore = Semaphore::new(&testbed.direct(), "semaphore", 1, 5);
        let one = soon(semaphore.acquire()).await.expect("it is free");
        assert!(semaphore.try_acquire().await.expect("a server").is_none());
        one.release().await.expect("a server");
        let one = semaphore.try_acquire().await.expect("a server");
        assert!(one.is_some());
    });
}

#[test]
fn threads_without_a_runtime_may_hold_a_lock() {
    let testbed = Testbed::new();
    let endpoint = [testbed.address.to_string()];
    let recipes = BlockingRecipes::new(endpoint, ClientOptions::default()).expect("a thread");
    let inside = AtomicU64::new(0);
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                let lock = Lock::new(recipes.client(), "lock", 10);
                for _ in 0..5 {
                    let guard = recipes.wait(lock.acquire()).expect("it becomes free");
                    assert_eq!(inside.fetch_add(1, Ordering::SeqCst), 0);
                    inside.fetch_sub(1, Ordering::SeqCst);
                    recipes.wait(guard.release()).expect("a server");
                }
            });
        }
    });
    let lock = Lock::new(recipes.client(), "lock", 3);
    let guard = recipes.wait(lock.acquire()).expect("it is free");
    // This is longer than the lease's TTL, but the background thread renews the lease.
    std::thread::sleep(Duration::from_millis(4000));
    assert!(guard.loss_reason().is_none());
    drop(guard);
    drop(recipes);
    let endpoint = [testbed.address.to_string()];
    let client = BlockingClient::new(endpoint, ClientOptions::default());
    let leases = client.leases().expect("a server").body;
    assert!(
        leases.is_empty(),
        "the lock was released before the drop returned"
    );
}

/// Runs `etcdctl lock` on the same name; if there is no etcdctl, reports a skip and returns `None`.
fn etcdctl(testbed: &Testbed, args: &[&str]) -> Option<std::process::Child> {
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/build/bin/etcdctl");
    if !std::path::Path::new(program).exists() {
        crate::skip::skip("build/bin/etcdctl is missing");
        return None;
    }
    let child = std::process::Command::new(program)
        .args(["--endpoints", &testbed.address.to_string()])
        .args(["lock", "--ttl", "2", "shared"])
        .args(args)
        .stdout(std::process::Stdio::piped())
        .spawn();
    Some(child.expect("etcdctl starts"))
}

#[test]
fn a_lock_may_be_shared_with_etcds_clients() {
    let testbed = Testbed::new();
    let Some(mut theirs) = etcdctl(&testbed, &[]) else {
        return;
    };
    let mut said = BufReader::new(theirs.stdout.take().expect("it is piped"));
    let mut key = String::new();
    said.read_line(&mut key).expect("it says that it holds");
    assert!(key.starts_with("shared/"), "{key}");
    run(async {
        let lock = Lock::new(&testbed.direct(), "shared", 5);
        assert!(lock.try_acquire().await.expect("a server").is_none());
        let waiting = tokio::spawn({
            let lock = lock.clone();
            async move { lock.acquire().await }
        });
        sleep(300).await;
        assert!(!waiting.is_finished());
        // The process dies, and its lease ends.
        theirs.kill().expect("it is ours");
        theirs.wait().expect("it is ours");
        let ours = soon(waiting).await.expect("no panic").expect("it is free");
        let mut theirs = etcdctl(&testbed, &["echo", "they hold it"]).expect("it was there");
        sleep(500).await;
        assert!(theirs.try_wait().expect("it is ours").is_none(), "it waits");
        ours.release().await.expect("a server");
        let done = tokio::task::spawn_blocking(move || theirs.wait_with_output());
        let done = soon(done).await.expect("no panic").expect("it is ours");
        assert_eq!(done.stdout, b"they hold it\n");
    });
}
