//! Tests the counter, the allocator of ids and the rate limiter.

use super::testbed::{Testbed, sleep};
use crate::run;
use quoin::api::Error;
use quoin::client::ClientError;
use quoin::client::recipes::{Counter, IdAllocator, RateLimiter, RecipeError};
use std::time::{Duration, UNIX_EPOCH};
use tokio::task::JoinSet;

#[test]
fn a_counter_stays_within_its_bounds() {
    let testbed = Testbed::new();
    run(async {
        let client = testbed.direct();
        let stock = Counter::new(&client, "stock");
        assert_eq!(stock.get().await.expect("a server"), 0);
        assert_eq!(stock.add(3).await.expect("a server"), 3);
        for (delta, sum) in [(-4, None), (3, None), (-3, Some(0)), (5, Some(5))] {
            assert_eq!(stock.add_within(delta, 0..=5).await.expect("a server"), sum);
        }
        assert_eq!(stock.get().await.expect("a server"), 5);

        client.put("stock", "many").await.expect("a server");
        for refused in [stock.get().await, stock.add(1).await] {
            let Err(RecipeError::Client(ClientError::Refused(Error::NotANumber))) = refused else {
                panic!("{refused:?}");
            };
        }
    });
}

#[test]
fn an_allocator_sends_one_request_for_each_block() {
    let testbed = Testbed::new();
    run(async {
        let client = testbed.direct();
        let mut allocators = [2, 10].map(|size| IdAllocator::new(&client, "ids", size));
        for (at, id) in [(0, 1), (1, 3), (0, 2), (0, 13), (1, 4)] {
            assert_eq!(allocators[at].next_id().await.expect("a server"), id);
        }
        let key = client.get("ids").await.expect("a server").body;
        assert_eq!(key.expect("it was written").version, 3);
    });
}

#[test]
fn the_clients_of_a_rate_limiter_share_its_limit() {
    let testbed = Testbed::new();
    run(async {
        let client = testbed.direct();
        // The first window of this length ends in 2069.
        let century = Duration::from_secs(100 * 365 * 86_400);
        let limiters = [(); 2].map(|()| RateLimiter::new(&client, "calls", 3, century));
        for (at, is_admitted) in [(0, true), (1, true), (0, true), (1, false), (0, false)] {
            let admitted = limiters[at].try_acquire().await.expect("a server");
            assert_eq!(admitted, is_admitted);
        }
        // A revocation resets the count, and the limiter gets another lease.
        let key = client.get("calls/0").await.expect("a server").body;
        let lease = key.expect("the window has a key").lease;
        client.lease_revoke(lease).await.expect("it has a lease");
        assert!(limiters[0].try_acquire().await.expect("a server"));
    });
}

#[test]
fn a_call_beyond_the_limit_waits_for_another_window() {
    let testbed = Testbed::new();
    run(async {
        let client = testbed.direct();
        let limiter = RateLimiter::new(&client, "calls", 1, Duration::from_millis(100));
        for _ in 0..4 {
            limiter.acquire().await.expect("a server");
        }
        let windows = client.get_prefix("calls/").await.expect("a server").body;
        // A call whose reply was late has counted in several windows.
        assert!(windows.len() >= 4, "{windows:?}");
        assert!(windows.iter().all(|window| window.value == b"1"));
    });
}

#[test]
fn a_call_whose_window_has_passed_counts_in_the_current_one() {
    let testbed = Testbed::new();
    run(async {
        let window = Duration::from_millis(200);
        let limiter = RateLimiter::new(&testbed.client(), "calls", 1, window);
        testbed.hold_requests(Some(b"calls/"));
        let (admitted, resumed_at) = tokio::join!(limiter.try_acquire(), async {
            testbed.request_held().await;
            sleep(400).await;
            let now = UNIX_EPOCH.elapsed().expect("a clock");
            testbed.hold_requests(None);
            now
        });
        assert!(admitted.expect("a server"));
        let client = testbed.direct();
        let mut windows = client.get_prefix("calls/").await.expect("a server").body;
        let last = windows.pop().expect("the call has counted").key;
        let earliest = format!("calls/{}", (resumed_at - window).as_millis());
        assert!(last >= earliest.into_bytes());
    });
}

#[test]
fn the_calls_of_a_rate_limiter_time_out_together() {
    let testbed = Testbed::new();
    testbed.hold_responses(true);
    run(async {
        let client = testbed.client().with_deadline(Duration::from_millis(500));
        let limiter = RateLimiter::new(&client, "calls", 1, Duration::from_secs(1));
        let mut calls = JoinSet::new();
        // One after the other, they would take longer than a test may.
        for _ in 0..2000 {
            let limiter = limiter.clone();
            calls.spawn(async move { limiter.try_acquire().await });
        }
        assert!(calls.join_all().await.iter().all(Result::is_err));
    });
}
