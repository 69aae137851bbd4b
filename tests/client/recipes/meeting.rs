//! Tests barriers.

use super::testbed::{LONG_TTL, Testbed, assert_waits, sleep};
use crate::run;
use quoin::client::recipes::{Barrier, DoubleBarrier};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

#[test]
fn a_closed_barrier_holds_clients_back_until_it_is_opened() {
    let mut testbed = Testbed::new();
    run(async {
        let gate = Barrier::new(&testbed.direct(), "gate");
        gate.wait().await.expect("no key is an open gate");
        gate.close().await.expect("a server");
        gate.close().await.expect("it is closed");
        let passed = Arc::new(AtomicUsize::new(0));
        let mut waiting = Vec::new();
        for _ in 0..5 {
            let gate = Barrier::new(&testbed.client(), "gate");
            let passed = passed.clone();
            waiting.push(tokio::spawn(async move {
                gate.wait().await.expect("trouble does not last");
                passed.fetch_add(1, Ordering::SeqCst);
            }));
        }
        testbed.disrupt(3, 5).await;
        // This pause only gives a faulty waiter the time to go on.
        sleep(100).await;
        assert_eq!(passed.load(Ordering::SeqCst), 0);
        gate.open().await.expect("a server");
        for one in waiting {
            one.await.expect("no panic");
        }
        gate.wait().await.expect("it stays open");
    });
}

#[test]
fn a_delayed_request_does_not_open_a_barrier_that_was_closed_meanwhile() {
    let testbed = Testbed::new();
    run(async {
        let (direct, delayed) = (testbed.direct(), testbed.client());
        let gate = Barrier::new(&direct, "gate");
        gate.close().await.expect("a server");
        // The caller gives up while its write is on its way.
        testbed.hold_requests(Some(b"open"));
        let opening = Barrier::new(&delayed, "gate");
        tokio::select! {
            opened = opening.open() => panic!("the write is held back: {opened:?}"),
            () = testbed.request_held() => {}
        }
        gate.close().await.expect("a server");
        testbed.hold_requests(None);
        // This write follows the delayed one on the same connection, so it takes effect later.
        delayed.put("later", "").await.expect("a server");
        let state = direct.get("gate").await.expect("a server").body;
        assert_eq!(state.expect("it exists").value, b"closed");
    });
}

#[test]
fn parties_begin_together_and_end_together_round_after_round() {
    const PARTIES: usize = 4;
    const ROUNDS: usize = 5;
    let mut testbed = Testbed::new();
    run(async {
        let begun: Arc<[AtomicUsize; ROUNDS]> = Arc::default();
        let ended: Arc<[AtomicUsize; ROUNDS]> = Arc::default();
        let mut parties = Vec::new();
        for party in 0..PARTIES {
            let meeting =
                DoubleBarrier::new(&testbed.client(), "meeting", PARTIES as u32, LONG_TTL);
            let (begun, ended) = (begun.clone(), ended.clone());
            parties.push(tokio::spawn(async move {
                let mut rounds = Vec::new();
                for round in 0..ROUNDS {
                    sleep((party * 17 % 50) as u64).await;
                    begun[round].fetch_add(1, Ordering::SeqCst);
                    let together = meeting.enter().await.expect("trouble does not last");
                    assert_eq!(begun[round].load(Ordering::SeqCst), PARTIES);
                    rounds.push(together.round());
                    sleep((party * 29 % 40) as u64).await;
                    ended[round].fetch_add(1, Ordering::SeqCst);
                    together.leave().await.expect("trouble does not last");
                    assert_eq!(ended[round].load(Ordering::SeqCst), PARTIES);
                }
                rounds
            }));
        }
        testbed.disrupt(5, 7).await;
        let mut rounds = Vec::new();
        for party in parties {
            rounds.push(party.await.expect("no panic"));
        }
        rounds.dedup();
        assert_eq!(
            rounds.len(),
            1,
            "all took part in the same rounds: {rounds:?}"
        );
        assert!(rounds[0].is_sorted_by(|a, b| a < b));
    });
}

#[test]
fn a_party_that_dies_is_waited_for_no_longer() {
    let testbed = Testbed::new();
    run(async {
        let client = testbed.direct();
        let meeting = DoubleBarrier::new(&client, "meeting", 2, LONG_TTL);
        // A participant that arrived and died does not count: two more are needed.
        let dead = tokio::spawn({
            let meeting = meeting.clone();
            async move { meeting.enter().await.map(|_| ()) }
        });
        testbed.wait_for_keys("meeting/parties", 1).await;
        dead.abort();
        testbed.wait_for_keys("meeting/parties", 0).await;
        let one = tokio::spawn({
            let meeting = meeting.clone();
            async move { meeting.enter().await }
        });
        testbed.wait_for_keys("meeting/parties", 1).await;
        assert_waits(&one).await;
        let other = meeting.enter().await.expect("a server");
        let one = one.await.expect("no panic").expect("a server");
        // A participant that disappears inside counts as having left, so the other can leave alone.
        drop(other);
        one.leave().await.expect("a server");
        // Nothing of this round is left that could disturb the next.
        let ready = client.get("meeting/ready").await.expect("a server");
        assert_eq!(ready.body, None);
    });
}
