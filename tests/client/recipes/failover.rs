//! Runs counters, allocators of ids and a queue on three members, which are killed, frozen and cut off.

use super::testbed::{LONG_TTL, until};
use crate::options;
use quoin::client::Client;
use quoin::client::recipes::{Counter, IdAllocator, Queue};
use quoin_testkit::{Cluster, server, wait_until};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;
use tokio::task::JoinSet;

/// What the calls have returned.
#[derive(Default)]
struct Results {
    must_end: AtomicBool,
    sums: Mutex<Vec<i64>>,
    /// Each is also the value of an item.
    ids: Mutex<Vec<i64>>,
    completed: Mutex<Vec<i64>>,
}

fn record(list: &Mutex<Vec<i64>>, number: i64) {
    list.lock().expect("no panic").push(number);
}

fn count(list: &Mutex<Vec<i64>>) -> usize {
    list.lock().expect("no panic").len()
}

fn sorted(list: &Mutex<Vec<i64>>) -> Vec<i64> {
    let mut list = list.lock().expect("no panic").clone();
    list.sort_unstable();
    list
}

fn number(value: &[u8]) -> i64 {
    String::from_utf8_lossy(value).parse().expect("a number")
}

async fn produce(client: Client, results: Arc<Results>) {
    let counter = Counter::new(&client, "sum");
    let mut allocator = IdAllocator::new(&client, "ids", 3);
    let mut queue = Queue::open(&client, "jobs", LONG_TTL)
        .await
        .expect("a lease");
    while !results.must_end.load(SeqCst) {
        let sum = counter.add(1).await.expect("a sum");
        record(&results.sums, sum);
        let id = allocator.next_id().await.expect("an id");
        queue.put(id.to_string()).await.expect("a put");
        record(&results.ids, id);
    }
}

/// Takes items, completes single ones, or completes batches, depending on `way`.
async fn consume(client: Client, way: usize, results: Arc<Results>) {
    let mut queue = Queue::open(&client, "jobs", LONG_TTL)
        .await
        .expect("a lease");
    let mut claims = Vec::new();
    loop {
        if way == 0 {
            let item = queue.take().await.expect("an item");
            record(&results.completed, number(&item));
        } else if way == 1 {
            let claim = queue.claim().await.expect("an item");
            queue.done(&claim).await.expect("it is claimed");
            record(&results.completed, number(claim.value()));
        } else {
            if claims.is_empty() {
                claims = queue.claim_many(8).await.expect("items");
            }
            let ids = Vec::from_iter(claims.iter().map(|claim| number(claim.value())));
            let next = queue.complete_and_claim(&claims, 8).await;
            claims = next.expect("they are claimed");
            results.completed.lock().expect("no panic").extend(ids);
        }
    }
}

/// Runs a producer and a consumer for each list of endpoints, until the producers have ended and their items are
/// completed.
async fn work(endpoints: [Vec<String>; 3], results: Arc<Results>) {
    let (mut producers, mut consumers) = (JoinSet::new(), JoinSet::new());
    for (way, endpoints) in endpoints.into_iter().enumerate() {
        let options = options().with_connect_timeout(Duration::from_secs(3));
        let client = Client::new(endpoints, options);
        producers.spawn(produce(client.clone(), Arc::clone(&results)));
        consumers.spawn(consume(client, way, Arc::clone(&results)));
    }
    let drained = async {
        producers.join_all().await;
        until(|| count(&results.completed) >= count(&results.ids)).await;
    };
    tokio::select! {
        () = drained => {}
        ended = consumers.join_next() => panic!("a consumer has failed: {ended:?}"),
    }
}

#[test]
fn ids_sums_and_items_stay_exact_through_kills_and_partitions() {
    let mut cluster = Cluster::start(3);
    wait_until("all members have the atomic operations", || {
        (0..3).all(|at| cluster.shows(at, "quoin_cluster_version 8"))
    });
    let results = Arc::<Results>::default();
    let (endpoints, shared) = (
        [0, 1, 2].map(|at| cluster.endpoints(at)),
        Arc::clone(&results),
    );
    let thread = thread::spawn(move || server::runtime().block_on(work(endpoints, shared)));
    let progress = || {
        let goal = count(&results.ids) + 50;
        wait_until("new items are completed", || {
            assert!(!thread.is_finished(), "a call has failed");
            count(&results.completed) > goal
        });
    };

    progress();
    for choose in [Cluster::leader, Cluster::follower] {
        let killed = choose(&cluster);
        cluster.kill(killed);
        progress();
        cluster.restart(killed);
        cluster.isolate(choose(&cluster));
        progress();
        cluster.heal();
        let frozen = choose(&cluster);
        cluster.member(frozen).freeze();
        progress();
        cluster.member(frozen).resume();
    }
    (0..3).for_each(|at| cluster.kill(at));
    cluster.start_all();
    progress();
    results.must_end.store(true, SeqCst);
    thread.join().expect("every call succeeds");

    let (sums, ids) = (sorted(&results.sums), sorted(&results.ids));
    assert_eq!(sums, Vec::from_iter(1..=sums.len() as i64));
    cluster.assert_value(0, "sum", &sums.len().to_string());
    assert!(ids.is_sorted_by(|a, b| a < b), "an id was handed out twice");
    assert_eq!(sorted(&results.completed), ids);
    let left = cluster.client(0).get_prefix("jobs/").expect("a read");
    assert!(left.body.is_empty(), "{left:?}");
}
