//! Tests recipes that hold something: locks, leaderships, permits.

use super::testbed::{LONG_TTL, Testbed, assert_waits, sleep, until, with_short_ttl};
use crate::run;
use quoin::api::{PutRequest, RequestOp, TxnRequest};
use quoin::client::recipes::{BlockingRecipes, Election, Lock, LockGuard, RecipeError, Semaphore};
use quoin::client::{BlockingClient, Client, LeaseLost};
use quoin_testkit::{Process, programs::program};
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

#[test]
fn a_lock_has_one_holder_at_a_time_whatever_happens_to_connections_and_server() {
    let mut testbed = Testbed::new();
    let inside = Arc::new(AtomicU64::new(0));
    let highest = Arc::new(AtomicI64::new(0));
    let rounds = Arc::new(AtomicU64::new(0));
    run(async {
        let stop = Arc::new(tokio::sync::Notify::new());
        let mut holders = Vec::new();
        for _ in 0..4 {
            let lock = Lock::new(&testbed.client(), "locks/one", LONG_TTL);
            let (inside, highest, stop) = (inside.clone(), highest.clone(), stop.clone());
            let rounds = rounds.clone();
            holders.push(tokio::spawn(async move {
                let stopped = stop.notified();
                tokio::pin!(stopped);
                loop {
                    let guard = tokio::select! {
                        guard = lock.acquire() => guard.expect("the lease outlives the trouble"),
                        () = &mut stopped => return,
                    };
                    assert_eq!(inside.fetch_add(1, Ordering::SeqCst), 0, "two hold it");
                    let before = highest.swap(guard.fence(), Ordering::SeqCst);
                    assert!(before < guard.fence(), "the fence grows");
                    sleep(3).await;
                    assert!(guard.loss_reason().is_none());
                    inside.fetch_sub(1, Ordering::SeqCst);
                    guard.release().await.expect("trouble does not last");
                    rounds.fetch_add(1, Ordering::SeqCst);
                }
            }));
        }
        for seed in 0..3 {
            testbed.disrupt(seed, 10).await;
            let before = rounds.load(Ordering::SeqCst);
            until(|| rounds.load(Ordering::SeqCst) >= before + 10).await;
        }
        stop.notify_waiters();
        for holder in holders {
            holder.await.expect("no panic");
        }
    });
}

#[test]
fn who_loses_the_lease_loses_the_lock_and_is_told() {
    with_short_ttl(|ttl| {
        let testbed = Testbed::new();
        run(async {
            let client = testbed.direct();
            let first = Lock::new(&client, "lock", ttl);
            let first = first.acquire().await.expect("it is free");
            let lock = Lock::new(&client, "lock", LONG_TTL);
            let is_held = fenced(&client, &first, "first").await;
            assert!(is_held, "{:?}", first.loss_reason());
            let other = lock.try_acquire().await.expect("a server");
            assert!(other.is_none(), "{:?}", first.loss_reason());
            let waiting = tokio::spawn({
                let lock = lock.clone();
                async move { lock.acquire().await }
            });
            testbed.wait_for_keys("lock", 2).await;
            assert_waits(&waiting).await;
            client
                .lease_revoke(lease(first.key()))
                .await
                .expect("it is there");
            let second = waiting.await.expect("no panic").expect("it is free");
            assert!(second.fence() > first.fence());
            assert!(
                !fenced(&client, &first, "late").await,
                "it holds it no more"
            );
            assert!(fenced(&client, &second, "second").await);
            // The deletion of the key or the next renewal shows the loss, whichever comes first.
            let lost = first.lost().await;
            let is_gone = matches!(lost, LeaseLost::KeyDeleted | LeaseLost::Gone);
            assert!(is_gone, "{lost:?}");
            assert!(first.loss_reason().is_some());
            first.release().await.expect("nothing is left to do");
            // The key of a waiting client is deleted.
            let waiting = tokio::spawn({
                let lock = lock.clone();
                async move { lock.acquire().await }
            });
            testbed.wait_for_keys("lock", 2).await;
            // This pause only gives a faulty waiter the time to go on.
            sleep(100).await;
            let keys = client.leases().await.expect("a server").body;
            for id in keys {
                let key = format!("lock/{id:x}");
                if key.as_bytes() != second.key() {
                    client.delete(key).await.expect("a server");
                }
            }
            second.release().await.expect("a server");
            let waited = waiting.await.expect("no panic");
            assert!(matches!(waited, Err(RecipeError::Removed)), "{waited:?}");
        });
    });
}

#[test]
fn a_holder_without_a_server_knows_when_its_time_is_over() {
    with_short_ttl(|ttl| {
        let mut testbed = Testbed::new();
        run(async {
            let lock = Lock::new(&testbed.direct(), "lock", ttl);
            let guard = lock.acquire().await.expect("it is free");
            testbed.kill();
            let latest = Instant::now() + Duration::from_secs(ttl.unsigned_abs());
            assert!(guard.loss_reason().is_none() || guard.valid_until() <= Instant::now());
            // The runtime fires its timers in order, however late it gets to them.
            let lost = tokio::time::timeout_at(latest.into(), guard.lost()).await;
            let lost = lost.expect("the loss is reported within the TTL");
            assert!(matches!(lost, LeaseLost::Unconfirmed { .. }), "{lost:?}");
            assert!(guard.valid_until() <= Instant::now().min(latest));
            testbed.restart();
            // The next waiter gets the lock when the server has ended the lease.
            let lock = Lock::new(&testbed.direct(), "lock", LONG_TTL);
            let again = lock.acquire().await.expect("it becomes free");
            assert!(again.fence() > guard.fence());
        });
    });
}

#[test]
fn a_release_that_its_caller_abandons_still_frees_the_lock() {
    let mut testbed = Testbed::new();
    run(async {
        let lock = Lock::new(&testbed.client(), "lock", LONG_TTL);
        let guard = lock.acquire().await.expect("it is free");
        testbed.kill();
        let released = tokio::time::timeout(Duration::from_millis(200), guard.release());
        released.await.expect_err("there is no server");
        testbed.restart();
        // The lease outlasts the test, so only the abandoned release can free the lock.
        let again = lock.acquire().await;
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
        let lock = Lock::new(&client, "lock", LONG_TTL);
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
            testbed.wait_for_keys("lock", number + 2).await;
        }
        // The second waiter leaves before its turn.
        waiting[1].abort();
        testbed.wait_for_keys("lock", 4).await;
        drop(guard);
        let mut order = Vec::new();
        for _ in 0..3 {
            order.push(told.recv().await.expect("somebody tells"));
        }
        assert_eq!(order, [0, 2, 3]);
    });
}

#[test]
fn leaders_follow_each_other_and_observers_hear_of_all() {
    let mut testbed = Testbed::new();
    run(async {
        let client = testbed.direct();
        let election = Election::new(&client, "election", LONG_TTL);
        let mut observer = election.observe().await.expect("a server");
        assert!(observer.next().await.expect("a server").is_none());
        let mut first = election.campaign("a").await.expect("nobody leads");
        let told = observer.next().await.expect("a server").expect("one leads");
        assert_eq!(
            (&told.value[..], told.create_revision),
            (&b"a"[..], first.fence())
        );
        let second = tokio::spawn({
            let election = Election::new(&testbed.client(), "election", LONG_TTL);
            async move { election.campaign("b").await }
        });
        testbed.wait_for_keys("election", 2).await;
        first.proclaim("a, busy").await.expect("it leads");
        let told = observer.next().await.expect("a server").expect("one leads");
        assert_eq!(told.value, b"a, busy");
        testbed.kill();
        testbed.restart();
        // The connections of the waiting candidate are disrupted, and it must still win later.
        testbed.disruption(7).end_after(6).await;
        first.proclaim("a, again").await.expect("it leads");
        let told = observer.next().await.expect("a server").expect("one leads");
        assert_eq!(told.value, b"a, again");
        first.resign().await.expect("a server");
        let second = second.await.expect("no panic").expect("nobody leads");
        let told = loop {
            if let Some(told) = observer.next().await.expect("a server") {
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
        assert!(observer.next().await.expect("a server").is_none());
    });
}

#[test]
fn a_semaphore_lets_in_so_many_and_all_in_the_end() {
    let mut testbed = Testbed::new();
    let inside = Arc::new(AtomicU64::new(0));
    let most = tokio::sync::watch::Sender::new(0);
    run(async {
        let mut users = Vec::new();
        for user in 0..8 {
            let semaphore = Semaphore::new(&testbed.client(), "semaphore", 3, LONG_TTL);
            let (inside, most) = (inside.clone(), most.clone());
            users.push(tokio::spawn(async move {
                for round in 0..6u64 {
                    let permit = semaphore.acquire().await.expect("it becomes free");
                    let now = inside.fetch_add(1, Ordering::SeqCst) + 1;
                    assert!(now <= 3, "{now} hold it");
                    most.send_modify(|most| *most = now.max(*most));
                    // The first holders stay until all permits are in use.
                    let _ = most.subscribe().wait_for(|most| *most == 3).await;
                    sleep(5 + (user * 7 + round * 13) % 30).await;
                    inside.fetch_sub(1, Ordering::SeqCst);
                    match round % 2 {
                        0 => permit.release().await.expect("trouble does not last"),
                        _ => drop(permit),
                    }
                }
            }));
        }
        testbed.disrupt(11, 8).await;
        for user in users {
            user.await.expect("no panic");
        }
        assert_eq!(*most.borrow(), 3, "all permits are used");
        let semaphore = Semaphore::new(&testbed.direct(), "semaphore", 1, LONG_TTL);
        let one = semaphore.acquire().await.expect("it is free");
        assert!(semaphore.try_acquire().await.expect("a server").is_none());
        one.release().await.expect("a server");
        let one = semaphore.try_acquire().await.expect("a server");
        assert!(one.is_some());
    });
}

#[test]
fn threads_without_a_runtime_may_hold_a_lock() {
    with_short_ttl(|ttl| {
        let testbed = Testbed::new();
        let endpoint = [testbed.address.to_string()];
        let recipes = BlockingRecipes::new(endpoint, crate::options()).expect("a thread");
        let inside = AtomicU64::new(0);
        std::thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| {
                    let lock = Lock::new(recipes.client(), "lock", LONG_TTL);
                    for _ in 0..5 {
                        let guard = recipes.wait(lock.acquire()).expect("it becomes free");
                        assert_eq!(inside.fetch_add(1, Ordering::SeqCst), 0);
                        inside.fetch_sub(1, Ordering::SeqCst);
                        recipes.wait(guard.release()).expect("a server");
                    }
                });
            }
        });
        let lock = Lock::new(recipes.client(), "lock", ttl);
        let guard = recipes.wait(lock.acquire()).expect("it is free");
        // This is longer than the lease's TTL, but the background thread renews the lease.
        std::thread::sleep(Duration::from_millis(ttl.unsigned_abs() * 1000 + 500));
        let lost = guard.loss_reason();
        assert!(lost.is_none(), "{lost:?}");
        drop(guard);
        drop(recipes);
        let endpoint = [testbed.address.to_string()];
        let client = BlockingClient::new(endpoint, crate::options());
        let leases = client.leases().expect("a server").body;
        assert!(
            leases.is_empty(),
            "the lock was released before the drop returned"
        );
    });
}

/// Runs `etcdctl lock` on the same name; if there is no etcdctl, reports a skip and returns `None`.
fn etcdctl(testbed: &Testbed, ttl: i64, args: &str) -> Option<Process> {
    let script = format!(
        "exec $0 --dial-timeout 1h --command-timeout 1h lock --ttl {ttl} shared {args} >&2"
    );
    let mut command = std::process::Command::new("sh");
    command.args(["-c", &script]).arg(program("etcdctl")?);
    command.env("ETCDCTL_ENDPOINTS", testbed.address.to_string());
    Some(Process::start(&mut command))
}

#[test]
fn a_lock_may_be_shared_with_etcds_clients() {
    with_short_ttl(|ttl| {
        let testbed = Testbed::new();
        let Some(mut theirs) = etcdctl(&testbed, ttl, "") else {
            return;
        };
        theirs.wait_for_log("shared/");
        run(async {
            let lock = Lock::new(&testbed.direct(), "shared", LONG_TTL);
            assert!(lock.try_acquire().await.expect("a server").is_none());
            let waiting = tokio::spawn({
                let lock = lock.clone();
                async move { lock.acquire().await }
            });
            testbed.wait_for_keys("shared", 2).await;
            assert_waits(&waiting).await;
            // The process dies, and its lease ends.
            theirs.kill();
            let ours = waiting.await.expect("no panic").expect("it is free");
            let mut theirs =
                etcdctl(&testbed, LONG_TTL, "echo they hold it").expect("it was there");
            testbed.wait_for_keys("shared", 2).await;
            // This pause only gives a faulty waiter the time to go on.
            sleep(100).await;
            assert!(theirs.is_running(), "it waits");
            ours.release().await.expect("a server");
            theirs.wait_for_log("they hold it");
        });
    });
}
