//! Tests the queue that delivers an item again until a consumer has completed it.

use super::testbed::{LONG_TTL, Testbed, assert_waits, sleep};
use crate::run;
use quoin::api::RangeRequest;
use quoin::client::Client;
use quoin::client::recipes::{Claim, Queue, RecipeError, Transaction};

async fn open(client: &Client) -> Queue {
    let opened = Queue::open(client, "jobs", LONG_TTL).await;
    opened.expect("trouble does not last")
}

async fn claims(queue: &mut Queue) -> Option<Claim> {
    queue.try_claim().await.expect("a server")
}

#[test]
fn what_a_claimant_leaves_undone_comes_out_again() {
    let testbed = Testbed::new();
    run(async {
        let client = testbed.direct();
        let (mut a, mut b) = (open(&client).await, open(&client).await);
        for job in ["1", "2", "3"] {
            a.put(job).await.expect("a server");
        }
        let first = claims(&mut a).await.expect("it is there");
        let second = claims(&mut b).await.expect("it is there");
        assert_eq!((first.value(), second.value()), (&b"1"[..], &b"2"[..]));
        let third = b.try_take().await.expect("a server");
        assert_eq!(
            third.as_deref(),
            Some(&b"3"[..]),
            "who takes passes what is claimed"
        );
        assert!(claims(&mut b).await.is_none(), "all is claimed");

        let fence = first.fence();
        a.release(first).await.expect("a server");
        let again = claims(&mut b).await.expect("it was given back");
        assert_eq!(again.value(), b"1");
        assert!(again.fence() > fence);
        b.done(&again).await.expect("a server");
        let twice = b.done(&again).await;
        assert!(matches!(twice, Err(RecipeError::Removed)), "{twice:?}");

        // A waiting consumer is woken when a claimant disappears.
        let waits = tokio::spawn(async move {
            let claim = a.claim().await.expect("a server");
            assert_eq!(claim.value(), b"2");
            a.done(&claim).await.expect("a server");
            a
        });
        assert_waits(&waits).await;
        drop(b);
        let mut a = waits.await.expect("no panic");
        assert!(claims(&mut a).await.is_none(), "all is done");

        // A consumer skips many claimed items at the front.
        for job in 0..70 {
            a.put(job.to_string()).await.expect("a server");
        }
        for job in 0..70 {
            let claim = claims(&mut a).await.expect("it is there");
            assert_eq!(claim.value(), job.to_string().as_bytes());
        }
        assert!(claims(&mut a).await.is_none());
        a.close().await.expect("a server");
        let mut c = open(&client).await;
        assert_eq!(claims(&mut c).await.expect("it is there").value(), b"0");
    });
}

/// Runs a worker that completes items until it has completed the item `over`; sometimes it abandons
/// or returns an item instead. Returns the number of items that it took but did not complete.
async fn work(client: Client, seed: u64) -> usize {
    let mut rng = quoin_state::rng::Rng::new(seed);
    let (mut queue, mut undone) = (open(&client).await, 0);
    loop {
        let claim = queue.claim().await.expect("trouble does not last");
        let job = String::from_utf8(claim.value().to_vec()).expect("text");
        match rng.below(6) {
            0 if job != "over" => {
                undone += 1;
                queue = open(&client).await;
            }
            1 if job != "over" => {
                undone += 1;
                queue.release(claim).await.expect("trouble does not last");
            }
            _ => {
                let key = format!("done/{job}");
                let count = |mut transaction: Transaction| {
                    let key = &key;
                    async move {
                        let before = transaction.get(key).await?.unwrap_or_default();
                        transaction.put(key, [&before[..], b"x"].concat());
                        Ok::<_, RecipeError>(((), transaction))
                    }
                };
                let done = queue.done_with(&claim, count).await;
                done.expect("trouble does not last");
                if job == "over" {
                    return undone;
                }
            }
        }
    }
}

#[test]
fn each_job_is_done_once_whoever_dies() {
    const JOBS: usize = 120;
    const WORKERS: u64 = 3;
    let mut testbed = Testbed::new();
    run(async {
        let workers: Vec<_> = (0..WORKERS)
            .map(|seed| tokio::spawn(work(testbed.client(), seed)))
            .collect();
        let client = testbed.client();
        let producer = tokio::spawn(async move {
            let mut queue = open(&client).await;
            for job in 0..JOBS {
                let put = queue.put(format!("{job:03}")).await;
                put.expect("the lease outlives the trouble");
                sleep(8).await;
            }
        });
        for seed in 60..62 {
            testbed.disrupt(seed, 8).await;
        }
        producer.await.expect("no panic");
        let direct = testbed.direct();
        testbed.wait_for_keys("done", JOBS as i64).await;
        let mut queue = open(&direct).await;
        for _ in 0..WORKERS {
            queue.put("over").await.expect("a server");
        }
        let mut undone = 0;
        for worker in workers {
            undone += worker.await.expect("no panic");
        }
        assert!(undone > 5, "{undone}: the test tests nothing");
        assert!(claims(&mut queue).await.is_none(), "something is left");
        let all = RangeRequest::new(b"done/", b"done0");
        for kv in direct.range(all).await.expect("a server").body.kvs {
            let expected = if kv.key == b"done/over" { WORKERS } else { 1 };
            assert_eq!(kv.value.len() as u64, expected, "{kv:?}");
        }
    });
}
