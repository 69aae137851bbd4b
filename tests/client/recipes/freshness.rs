//! Tests that a cache with a bound, and one after `sync`, is either current or fails.

use crate::{options, run};
use quoin::api::{AuthError, PutRequest, RequestOp, TxnRequest};
use quoin::client::recipes::{BlockingRecipes, Cache, FreshnessError};
use quoin::client::{BlockingClient, Client, ClientOptions, Security};
use quoin_testkit::app_user::{self, PASSWORD};
use quoin_testkit::limits::{assert_in_time, join_all, with_growing_limit};
use quoin_testkit::{Cluster, Server, free_address, retry, server, wait_for, wait_until};
use serde_json::json;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

const BOUND: Duration = Duration::from_millis(100);

/// The model: when each write was acknowledged, and its revision.
#[derive(Default)]
struct Acknowledged(Mutex<Vec<(Instant, i64)>>);

impl Acknowledged {
    /// Changes two keys of the caches in one revision, and then another key.
    fn write(&self, client: &BlockingClient) {
        let put = |key: &'static str| RequestOp::Put(PutRequest::new(key.as_bytes(), b""));
        let both = TxnRequest {
            compare: Vec::new(),
            success: vec![put("k/a"), put("k/b")],
            failure: Vec::new(),
        };
        let revision = retry(|| client.txn(both.clone())).header.revision;
        let write = (Instant::now(), revision);
        self.0.lock().expect("no panic").push(write);
        retry(|| client.put("other", ""));
    }

    /// Returns the revision of the last write that was acknowledged more than `age` before `now`.
    fn older_than(&self, age: Duration, now: Instant) -> i64 {
        let writes = self.0.lock().expect("no panic");
        let last = writes.iter().rfind(|(at, _)| *at + age < now);
        last.map_or(0, |(_, revision)| *revision)
    }

    /// Reads a cache, and checks the result. Returns the revision of its keys, unless it is stale.
    fn read(&self, cache: &Cache) -> Option<i64> {
        let called_at = Instant::now();
        let snapshot = cache.fresh_snapshot().ok()?;
        let [a, b] = ["k/a", "k/b"].map(|key| snapshot.get(key).map_or(0, |it| it.mod_revision));
        assert_eq!(a, b, "a revision is visible in part");
        let due = self.older_than(BOUND, called_at);
        assert!(a >= due, "a fresh read shows {a}, and lacks {due}");
        Some(a)
    }

    /// Waits until each cache is fresh, and shows a write that was acknowledged after this call.
    fn wait_for_new_write(&self, caches: &[Cache]) {
        let last = self.older_than(Duration::ZERO, Instant::now());
        for cache in caches {
            wait_until("a cache is fresh", || self.read(cache) > Some(last));
        }
    }
}

#[test]
fn a_fresh_read_has_all_older_writes_under_partitions_and_freezes() {
    let cluster = Cluster::start(3);
    let recipes = BlockingRecipes::new(cluster.endpoints(0), options()).expect("a thread");
    let open = |endpoints: &[String]| {
        let client = Client::new(endpoints, ClientOptions::default());
        retry(|| recipes.wait(Cache::builder(&client).max_staleness(BOUND).prefix("k/")))
    };
    // Three caches have one member each. The watches of the others begin on one member each, while their
    // reads go to the leader.
    let confined = [0, 1, 2].map(|at| open(&cluster.endpoints(at)[..1]));
    let moving = [0, 1, 2].map(|at| open(&cluster.endpoints(at)[..]));
    let (model, writer) = (
        Acknowledged::default(),
        server::client(cluster.endpoints(0)),
    );
    let running = Arc::new(());
    let is_running = Arc::downgrade(&running);
    thread::scope(|scope| {
        let writes = scope.spawn(|| {
            while is_running.strong_count() > 0 {
                model.write(&writer);
                thread::sleep(Duration::from_millis(5));
            }
        });
        let reads = scope.spawn(|| {
            while is_running.strong_count() > 0 {
                for cache in confined.iter().chain(&moving) {
                    model.read(cache);
                }
                thread::sleep(Duration::from_millis(1));
            }
        });
        for (freezes, hits_leader) in [(false, true), (true, false), (true, true), (false, false)] {
            let victim = if hits_leader {
                cluster.leader()
            } else {
                cluster.follower()
            };
            if freezes {
                cluster.member(victim).freeze();
            } else {
                cluster.isolate(victim);
            }
            wait_until("a cache is stale", || {
                model.read(&confined[victim]).is_none()
            });
            model.wait_for_new_write(&moving);
            if freezes {
                cluster.member(victim).resume();
            } else {
                cluster.heal();
            }
            model.wait_for_new_write(&confined);
        }
        // This ends the threads. A panic drops it, too.
        drop(running);
        join_all(vec![writes, reads]);
    });
}

#[test]
fn a_cache_stays_fresh_while_only_other_keys_are_written() {
    with_growing_limit(1000, |bound| {
        let cluster = Cluster::start(3);
        let endpoints = cluster.endpoints(cluster.follower());
        run(async {
            let client = Client::new(endpoints, options());
            let cache = Cache::builder(&client).max_staleness(bound).prefix("k/");
            let cache = cache.await.expect("a server");
            let began_at = Instant::now();
            while began_at.elapsed() < bound * 3 {
                assert_in_time(cache.fresh_snapshot().is_ok(), "the cache is fresh");
                client.put("other", "").await.expect("a server");
            }
        });
    });
}

#[test]
fn a_cache_needs_the_permission_to_read_its_prefix_and_no_other() {
    let server = server::start_with(&["--bcrypt-cost=4"]);
    app_user::enable(server.address);
    // "app/" and "app0" in base64.
    let (key, end) = ("YXBwLw==", "YXBwMA==");
    let grant = |end: &str| {
        let keys = json!({"permType": "READ", "key": key, "range_end": end});
        app_user::change(
            server.address,
            "role/grant",
            json!({"name": "app", "perm": keys}),
        );
    };
    grant(end);
    let user = |name: &str| Security::default().with_user(name, PASSWORD);
    let endpoints = [server.address.to_string()];
    let root = BlockingClient::with_security(&endpoints, options(), &user("root"));
    let recipes = BlockingRecipes::with_security(&endpoints, options(), &user("app"));
    let recipes = recipes.expect("a thread");
    let builder = Cache::builder(recipes.client()).max_staleness(BOUND);
    let cache = recipes.wait(builder.prefix("app/")).expect("a permission");
    root.put("app/k", "1").expect("a server");
    recipes.wait(cache.sync()).expect("a permission");
    assert_eq!(cache.get("app/k").expect("it exists").value, b"1");

    // The user may still read the first key, which the confirmations do, but no longer the range.
    grant("");
    let range = json!({"role": "app", "key": key, "range_end": end});
    app_user::change(server.address, "role/revoke", range);
    root.put("app/k", "2").expect("a server");
    let error = recipes.wait(cache.sync()).expect_err("no permission");
    assert_eq!(error.auth_error(), Some(AuthError::PermissionDenied));
    let cause = wait_for("the cache is stale", || match cache.fresh_snapshot() {
        Err(FreshnessError::Stale { cause, .. }) => cause,
        _ => None,
    });
    assert_eq!(cause.auth_error(), Some(AuthError::PermissionDenied));

    grant(end);
    let snapshot = wait_for("the cache is fresh", || cache.fresh_snapshot());
    assert_eq!(snapshot.get("app/k").expect("it exists").value, b"2");
}

#[test]
fn a_cache_notices_that_its_cluster_was_wiped() {
    let (dir, address) = (tempfile::tempdir().expect("a directory"), free_address());
    // The test's only thread is blocked meanwhile, so the cache sees the new store only when it is full.
    let start_with = |name: &str, keys: &[&str]| {
        let server = Server::start_at(&dir.path().join(name), address);
        for key in keys {
            server.client().put(key, name).expect("a server");
        }
        server
    };
    run(async {
        let mut server = start_with("first", &["k/a", "k/b"]);
        let client = Client::new([address.to_string()], options());
        let cache = Cache::prefix(&client, "k/").await.expect("a server");
        let stores: [(&str, &[&str]); 3] = [
            ("same-revision", &["k/a", "k/b"]),
            ("higher-revision", &["k/b", "k/c", "k/d"]),
            ("lower-revision", &["k/e"]),
        ];
        for (name, keys) in stores {
            server.kill();
            server = start_with(name, keys);
            cache.sync().await.expect("a server");
            let pairs = cache.pairs();
            let found = Vec::from_iter(pairs.iter().map(|it| (&it.key[..], &it.value[..])));
            let due = Vec::from_iter(keys.iter().map(|key| (key.as_bytes(), name.as_bytes())));
            assert_eq!(found, due);
        }
        server.kill();
    });
}

#[test]
fn each_value_is_decoded_once_and_a_bad_one_replaces_the_last_good_one() {
    let server = server::start();
    run(async {
        let client = Client::new([server.address.to_string()], options());
        client.put("k/a", "1").await.expect("a server");
        client.put("k/b", "2").await.expect("a server");
        let calls = Arc::new(AtomicU32::new(0));
        let counted = calls.clone();
        let builder = Cache::builder(&client).decode(move |pair| {
            counted.fetch_add(1, Ordering::Relaxed);
            String::from_utf8_lossy(&pair.value).parse::<u32>().ok()
        });
        let cache = builder.prefix("k/").await.expect("a server");
        let before = cache.snapshot();
        client.put("k/b", "two").await.expect("a server");
        cache.sync().await.expect("a server");
        let after = cache.snapshot();
        let values = Vec::from_iter(after.iter().map(|(_, value)| *value));
        assert_eq!(values, [Some(1), None]);
        assert_eq!(before.decoded("k/b"), Some(&Some(2)));
        assert_eq!(after.decoded("k/c"), None);
        assert_eq!(calls.load(Ordering::Relaxed), 3);
    });
}

#[test]
fn a_missing_or_impossible_bound_is_an_error() {
    let server = server::start();
    run(async {
        let client = Client::new([server.address.to_string()], options());
        let cache = Cache::prefix(&client, "k/").await.expect("a server");
        assert!(matches!(
            cache.fresh_snapshot(),
            Err(FreshnessError::NoBound)
        ));
        let builder = Cache::builder(&client).max_staleness(Duration::ZERO);
        let error = builder.prefix("k/").await.expect_err("it is refused");
        assert!(error.to_string().contains("max_staleness"), "{error}");
    });
}
