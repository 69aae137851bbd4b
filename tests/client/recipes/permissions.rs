//! Runs each recipe as a user who has only the permissions that docs/guide/recipes.md names.

use super::testbed::{LONG_TTL, sleep, with_short_ttl};
use crate::{options, run};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quoin::api::AuthError;
use quoin::client::recipes::{
    Barrier, Cache, Counter, DoubleBarrier, Election, IdAllocator, Lock, Queue, RangeMirror,
    RateLimiter, RecipeError, Registry, Semaphore, Transaction, Transactor, prefix_end,
};
use quoin::client::{Client, LeaseLost, Security};
use quoin_testkit::app_user::{self, PASSWORD};
use quoin_testkit::{Server, server, wait_until_async};
use serde_json::json;
use std::time::Duration;

const READ: &str = "READ";
const WRITE: &str = "WRITE";
const BOTH: &str = "READWRITE";

/// A server with authentication.
struct Users(Server);

impl Users {
    fn start() -> Users {
        let server = server::start_with(&["--bcrypt-cost=4"]);
        app_user::enable(server.address);
        Users(server)
    }

    /// Creates a user and a role of this name, and returns a client that logs in as that user.
    fn client(&self, name: &str, permissions: &[(&str, &str)]) -> Client {
        let change = |path, body| app_user::change(self.0.address, path, body);
        change("user/add", json!({"name": name, "password": PASSWORD}));
        change("role/add", json!({"name": name}));
        change("user/grant", json!({"user": name, "role": name}));
        for (kind, keys) in permissions {
            self.grant(name, kind, keys);
        }
        let security = Security::default().with_user(name, PASSWORD);
        Client::with_security([self.0.address.to_string()], options(), &security)
    }

    /// Grants a permission for a prefix if `keys` ends with a slash, and otherwise for one key.
    fn grant(&self, role: &str, kind: &str, keys: &str) {
        let end = keys.ends_with('/').then(|| prefix_end(keys.as_bytes()));
        let permission = json!({
            "permType": kind,
            "key": STANDARD.encode(keys),
            "range_end": STANDARD.encode(end.unwrap_or_default()),
        });
        let body = json!({"name": role, "perm": permission});
        app_user::change(self.0.address, "role/grant", body);
    }
}

/// Runs `waiter`, and ends its wait with `release`. The pause only lets it begin to watch.
async fn after_wait<T, U>(
    waiter: impl Future<Output = Result<T, RecipeError>>,
    release: impl Future<Output = U>,
) -> (T, U) {
    let (waited, released) = tokio::join!(waiter, async {
        sleep(200).await;
        release.await
    });
    (waited.expect("the wait is permitted"), released)
}

async fn lock(users: &Users) {
    let client = users.client("lock", &[(BOTH, "lock/")]);
    let lock = Lock::new(&client, "lock", LONG_TTL);
    let first = lock.acquire().await.expect("it is free");
    assert!(lock.try_acquire().await.expect("a permission").is_none());
    let (second, deleted) = after_wait(lock.acquire(), client.delete(first.key())).await;
    deleted.expect("a permission");
    assert!(matches!(first.lost().await, LeaseLost::KeyDeleted));
    second.release().await.expect("a permission");
}

async fn election(users: &Users) {
    let candidate = users.client("candidate", &[(BOTH, "election/")]);
    let observer = users.client("observer", &[(READ, "election/")]);
    let [election, observed] =
        [&candidate, &observer].map(|it| Election::new(it, "election", LONG_TTL));
    let mut observer = observed.observe().await.expect("a permission");
    assert!(observer.next().await.expect("a permission").is_none());
    let mut first = election.campaign("a").await.expect("nobody leads");
    assert!(observer.next().await.expect("a permission").is_some());
    first.proclaim("ready").await.expect("a permission");
    let (second, resigned) = after_wait(election.campaign("b"), first.resign()).await;
    resigned.expect("a permission");
    let leader = observed.leader().await.expect("a permission");
    assert_eq!(leader.expect("one leads").key, second.key());
}

async fn semaphore(users: &Users) {
    let client = users.client("semaphore", &[(BOTH, "semaphore/")]);
    let semaphore = Semaphore::new(&client, "semaphore", 1, LONG_TTL);
    let first = semaphore.try_acquire().await.expect("a permission");
    let first = first.expect("it is free");
    let (second, released) = after_wait(semaphore.acquire(), first.release()).await;
    released.expect("a permission");
    second.release().await.expect("a permission");
}

async fn barriers(users: &Users) {
    let barrier = Barrier::new(&users.client("keeper", &[(BOTH, "gate")]), "gate");
    let waiter = Barrier::new(&users.client("waiter", &[(READ, "gate")]), "gate");
    barrier.close().await.expect("a permission");
    let ((), opened) = after_wait(waiter.wait(), barrier.open()).await;
    opened.expect("a permission");

    let client = users.client("party", &[(BOTH, "meeting/")]);
    let meeting = DoubleBarrier::new(&client, "meeting", 2, LONG_TTL);
    let (first, second) = after_wait(meeting.enter(), meeting.enter()).await;
    let second = second.expect("a permission");
    let ((), left) = after_wait(first.leave(), second.leave()).await;
    left.expect("a permission");
}

async fn queue(users: &Users) {
    let client = users.client("queue", &[(BOTH, "queue/")]);
    let open = async || {
        let opened = Queue::open(&client, "queue", LONG_TTL).await;
        opened.expect("a permission")
    };
    let (mut producer, mut consumer) = (open().await, open().await);
    let (claim, put) = after_wait(consumer.claim(), producer.put("1")).await;
    put.expect("a permission");
    producer.put("2").await.expect("a permission");
    assert_eq!(producer.take().await.expect("a permission"), b"2");
    consumer.release(claim).await.expect("a permission");
    let claim = consumer.claim().await.expect("a permission");
    consumer.done(&claim).await.expect("a permission");
    consumer.close().await.expect("a permission");
}

async fn counters(users: &Users) {
    let permissions = [(BOTH, "count"), (BOTH, "ids"), (BOTH, "calls/")];
    let client = users.client("counter", &permissions);
    let count = Counter::new(&client, "count");
    count.add(2).await.expect("a permission");
    let count = Counter::new(&users.client("reader", &[(READ, "count")]), "count");
    assert_eq!(count.get().await.expect("a permission"), 2);
    let mut ids = IdAllocator::new(&client, "ids", 10);
    assert_eq!(ids.next_id().await.expect("a permission"), 1);
    let limiter = RateLimiter::new(&client, "calls", 2, Duration::from_secs(1));
    for _ in 0..2 {
        assert!(limiter.try_acquire().await.expect("a permission"));
    }
}

async fn registry(users: &Users) {
    let instance = users.client("instance", &[(BOTH, "services/db/a")]);
    let caller = users.client("caller", &[(READ, "services/db/")]);
    let [own, all] = [&instance, &caller].map(|it| Registry::new(it, "services"));
    let endpoints = all.endpoints("db").await.expect("a permission");
    let registration = own.register("db", "a", "old", LONG_TTL).await;
    let registration = registration.expect("a permission");
    registration.update("new").await.expect("a permission");
    let deleted = instance.delete("services/db/a").await;
    let deleted_at = deleted.expect("a permission").header.revision;
    endpoints.changed(deleted_at).await.expect("it returns");
    assert_eq!(endpoints.list()[0].value, b"new");
    registration.deregister().await.expect("a permission");
    endpoints.cache().sync().await.expect("a permission");
    assert!(endpoints.list().is_empty());
}

#[test]
fn an_instance_that_may_not_register_again_can_still_deregister() {
    let users = Users::start();
    run(async {
        let instance = users.client("instance", &[(BOTH, "services/db/a")]);
        let registry = Registry::new(&instance, "services");
        let registration = registry.register("db", "a", "", LONG_TTL).await;
        let registration = registration.expect("a permission");
        users.grant("instance", READ, "services/db/a");
        let operator = users.client("operator", &[(WRITE, "services/")]);
        operator
            .delete("services/db/a")
            .await
            .expect("a permission");
        wait_until_async("the instance notices", async || {
            matches!(registration.update("").await, Err(RecipeError::Removed))
        })
        .await;
        registration.deregister().await.expect("a server");
    });
}

async fn transactor(users: &Users) {
    let permissions = [
        (BOTH, "receipts/"),
        (READ, "input"),
        (READ, "inputs/"),
        (WRITE, "output"),
        (READ, "fence/"),
    ];
    let client = users.client("transactor", &permissions);
    let holder = users.client("holder", &[(BOTH, "fence/")]);
    let lock = Lock::new(&holder, "fence", LONG_TTL);
    let guard = &lock.acquire().await.expect("it is free");
    let transactor = Transactor::open(&client, "receipts", LONG_TTL).await;
    let mut transactor = transactor.expect("a permission");
    let copy = |mut transaction: Transaction| async move {
        let value = transaction.get("input").await?;
        transaction.first("inputs/").await?;
        transaction.put("output", value.unwrap_or_default());
        transaction.while_held(guard.key(), guard.fence());
        Ok::<_, RecipeError>(((), transaction))
    };
    transactor.transact(copy).await.expect("a permission");
    transactor.close().await.expect("a permission");
}

async fn caches(users: &Users) {
    let writer = users.client("writer", &[(WRITE, "flags/"), (WRITE, "elsewhere")]);
    let all = users.client("all", &[(READ, "flags/")]);
    let one = users.client("one", &[(READ, "flags/a")]);
    let of_all = Cache::prefix(&all, "flags/").await.expect("a permission");
    let of_one = Cache::open(&one, "flags/a", "").await;
    let mut mirror = RangeMirror::new(&all, "flags/", "flags0");
    mirror.next().await.expect("a permission");
    writer.put("flags/a", "on").await.expect("a permission");
    // A cache reaches the revision of this write only by asking for progress.
    writer.put("elsewhere", "").await.expect("a permission");
    for cache in [of_all, of_one.expect("a permission")] {
        cache.sync().await.expect("a permission");
        assert_eq!(cache.get("flags/a").expect("it exists").value, b"on");
    }
    while mirror.get("flags/a").is_none() {
        mirror.next().await.expect("a permission");
    }
}

#[test]
fn each_recipe_works_with_the_permissions_of_the_manual() {
    let users = Users::start();
    run(async {
        lock(&users).await;
        election(&users).await;
        semaphore(&users).await;
        barriers(&users).await;
        queue(&users).await;
        counters(&users).await;
        registry(&users).await;
        transactor(&users).await;
        caches(&users).await;
    });
    // This also covers the requests in the background, whose errors no caller sees.
    let denials = r#"quoin_auth_refusals_total{reason="permission_denied"}"#;
    assert_eq!(users.0.metric(denials), 0);
}

#[test]
fn a_holder_that_may_not_read_its_key_loses_the_lock() {
    with_short_ttl(|ttl| {
        let users = Users::start();
        run(async {
            let client = users.client("holder", &[(BOTH, "lock/")]);
            let lock = Lock::new(&client, "lock", ttl);
            let guard = lock.acquire().await.expect("it is free");
            // Renewals need only this permission.
            users.grant("holder", WRITE, "lock/");
            let lost = guard.lost().await;
            let LeaseLost::Unconfirmed { cause } = &lost else {
                panic!("{lost:?}")
            };
            let denial = Some(AuthError::PermissionDenied);
            assert_eq!(cause.auth_error(), denial, "{lost:?}");
        });
    });
}
