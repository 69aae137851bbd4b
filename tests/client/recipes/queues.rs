//! Tests the queue's batches, its waits, its keys, and claims whose results are lost.

use super::testbed::{LONG_TTL, Testbed, assert_waits, until};
use crate::{options, run};
use quoin::api::{AlarmAction, AlarmKind, AlarmRequest, Error, OwnedKeyValue};
use quoin::client::recipes::{Claim, Queue, RecipeError};
use quoin::client::{Client, ClientError};
use quoin_testkit::server;

async fn open(client: &Client) -> Queue {
    let opened = Queue::open(client, "jobs", LONG_TTL).await;
    opened.expect("a server")
}

/// Puts the numbers below `count`.
async fn fill(queue: &mut Queue, count: usize) {
    for number in 0..count {
        queue.put(number.to_string()).await.expect("a server");
    }
}

fn values(claims: &[Claim]) -> Vec<&str> {
    let values = claims.iter().map(Claim::value);
    Vec::from_iter(values.map(|value| std::str::from_utf8(value).expect("text")))
}

async fn stored(client: &Client, prefix: &str) -> Vec<OwnedKeyValue> {
    client.get_prefix(prefix).await.expect("a server").body
}

#[test]
fn one_revision_completes_a_batch_and_claims_the_next() {
    let testbed = Testbed::new();
    run(async {
        let client = testbed.direct();
        let mut queue = open(&client).await;
        fill(&mut queue, 5).await;
        let first = queue.claim_many(3).await.expect("a server");
        assert_eq!(values(&first), ["0", "1", "2"]);
        let fence = first[0].fence();
        let second = queue.complete_and_claim(&first, 3).await.expect("a server");
        assert_eq!(values(&second), ["3", "4"]);
        assert_eq!(second[0].fence(), fence + 1);
        // The claim of no items is refused, which must not keep the others from being completed.
        let third = queue
            .complete_and_claim(&second, 0)
            .await
            .expect("a server");
        assert!(third.is_empty() && stored(&client, "jobs/").await.is_empty());
        let refused = queue.complete_and_claim(&third, 0).await;
        let Err(RecipeError::Client(ClientError::Refused(Error::InvalidClaim))) = refused else {
            panic!("{refused:?}");
        };
    });
}

#[test]
fn a_batch_may_have_more_operations_than_a_transaction() {
    for flag in ["--max-txn-ops=128", "--max-txn-ops=5"] {
        let server = server::start_with(&[flag]);
        run(async {
            let client = Client::new([server.address.to_string()], options());
            let mut queue = open(&client).await;
            fill(&mut queue, 72).await;
            let first = queue.claim_many(70).await.expect("a server");
            let second = queue
                .complete_and_claim(&first, 70)
                .await
                .expect("a server");
            assert_eq!(values(&second), ["70", "71"]);
            queue.complete_many(&second).await.expect("a server");
            assert!(stored(&client, "jobs/").await.is_empty());
        });
    }
}

#[test]
fn a_lost_claim_does_not_keep_its_batch_from_being_completed() {
    let testbed = Testbed::new();
    run(async {
        let client = testbed.direct();
        let mut queue = open(&client).await;
        fill(&mut queue, 4).await;
        let claims = queue.claim_many(3).await.expect("a server");
        let marks = stored(&client, "jobs/claims/").await;
        client.delete(&marks[1].key).await.expect("a server");
        let next = queue.complete_and_claim(&claims, 3).await;
        assert!(matches!(next, Err(RecipeError::Removed)), "{next:?}");
        let left = queue.try_claim_many(9).await.expect("a server");
        assert_eq!(values(&left), ["1", "3"]);
        assert_eq!(stored(&client, "jobs/items/").await.len(), 2);
    });
}

#[test]
fn the_items_and_claims_of_the_last_release_keep_their_places() {
    let testbed = Testbed::new();
    run(async {
        let client = testbed.direct();
        let mut queue = open(&client).await;
        // These are the requests of a producer of 0.10.0, without its receipt.
        let put_as_before = async |priority: u16, value: &str| {
            let now = client.get("jobs/items/").await.expect("a server");
            let rest = format!("{priority:05}/{:016x}/{:016x}-7f", now.header.revision, 1);
            let put = client.put(format!("jobs/items/{rest}"), value).await;
            put.expect("a server");
            rest
        };
        let claimed = put_as_before(0x8000, "claimed").await;
        queue.put("c").await.expect("a server");
        put_as_before(0x8000, "d").await;
        queue.put("e").await.expect("a server");
        put_as_before(9, "a").await;
        queue.put_with_priority(9, "b").await.expect("a server");
        let mark = format!("jobs/claims/{claimed}");
        client.put(&mark, "").await.expect("a server");

        let claims = queue.claim_many(9).await.expect("a server");
        assert_eq!(values(&claims), ["a", "b", "c", "d", "e"]);
        // A consumer of 0.10.0 skips an item if this key exists.
        let items = stored(&client, "jobs/items/").await;
        let marks = stored(&client, "jobs/claims/").await;
        assert_eq!((items.len(), marks.len()), (6, 6));
        for (item, mark) in items.iter().zip(&marks) {
            let rest = item.key.strip_prefix(b"jobs/items/");
            assert_eq!(rest, mark.key.strip_prefix(b"jobs/claims/"));
        }
        client.delete(&mark).await.expect("a server");
        assert_eq!(queue.take().await.expect("a server"), b"claimed");
    });
}

#[test]
fn waiting_consumers_have_no_keys_and_each_gets_an_item() {
    let testbed = Testbed::new();
    run(async {
        let client = testbed.direct();
        let mut consumers = Vec::new();
        for _ in 0..3 {
            let mut queue = open(&client).await;
            consumers.push(tokio::spawn(async move { queue.take().await }));
        }
        until(|| testbed.metric("quoin_claims_total") >= 3).await;
        assert_waits(&consumers[0]).await;
        assert!(stored(&client, "jobs/").await.is_empty());
        fill(&mut open(&client).await, 3).await;
        let mut taken = Vec::new();
        for consumer in consumers {
            taken.push(consumer.await.expect("no panic").expect("an item"));
        }
        taken.sort();
        assert_eq!(taken, [b"0", b"1", b"2"]);
    });
}

#[test]
fn an_item_that_is_too_long_for_a_session_survives_the_loss_of_its_result() {
    let testbed = Testbed::new();
    let long = vec![b'x'; 300 << 10];
    run(async {
        let direct = testbed.direct();
        let (mut producer, mut consumer) = (open(&direct).await, open(&testbed.client()).await);
        let mut put_and_lose = async || {
            producer.put(&long).await.expect("a server");
            testbed.lose_response(b"xxxxxxxxxxxxxxxx");
        };
        put_and_lose().await;
        assert!(consumer.take().await.expect("the item") == long);

        put_and_lose().await;
        let first = consumer.claim_many(1).await.expect("the item");
        assert!(first[0].value() == long);

        put_and_lose().await;
        let second = consumer.complete_and_claim(&first, 1).await;
        let second = second.expect("the first item is completed");
        assert!(second[0].value() == long);
        consumer.complete_many(&second).await.expect("a server");
        assert!(stored(&direct, "jobs/").await.is_empty());
        // Each item was claimed once in vain.
        until(|| testbed.metric("quoin_claimed_items_total") == 6).await;
    });
}

#[test]
fn the_next_claim_releases_only_the_item_of_a_dropped_one() {
    let testbed = Testbed::new();
    run(async {
        let mut queue = open(&testbed.client()).await;
        fill(&mut queue, 2).await;
        let held = queue.claim().await.expect("a server");
        testbed.hold_responses(true);
        tokio::select! {
            claim = queue.claim() => panic!("no response arrives: {claim:?}"),
            () = testbed.wait_for_keys("jobs/claims", 2) => {}
        }
        testbed.cut();
        testbed.hold_responses(false);
        let claims = queue.claim_many(2).await.expect("a server");
        assert_eq!(values(&claims), ["1"]);
        queue.done(&held).await.expect("it is still claimed");
    });
}

#[test]
fn a_dropped_completion_can_be_repeated() {
    let testbed = Testbed::new();
    run(async {
        let mut queue = open(&testbed.client()).await;
        fill(&mut queue, 3).await;
        let claims = queue.claim_many(2).await.expect("a server");
        testbed.hold_responses(true);
        tokio::select! {
            next = queue.complete_and_claim(&claims, 1) => panic!("no response arrives: {next:?}"),
            () = testbed.wait_for_keys("jobs/items", 1) => {}
        }
        testbed.cut();
        testbed.hold_responses(false);
        let next = queue.complete_and_claim(&claims, 1).await;
        assert!(matches!(next, Err(RecipeError::Removed)), "{next:?}");
        assert!(stored(&testbed.direct(), "jobs/claims/").await.is_empty());
    });
}

#[test]
fn a_full_store_can_be_drained() {
    let testbed = Testbed::new();
    run(async {
        let client = testbed.direct();
        let mut queue = open(&client).await;
        fill(&mut queue, 1).await;
        let raise = AlarmRequest {
            action: AlarmAction::Activate,
            member_id: client.ping().await.expect("a server").member_id,
            alarm: Some(AlarmKind::NoSpace),
        };
        client.alarm(raise).await.expect("a server");
        let refused = queue.try_claim().await;
        let Err(RecipeError::Client(ClientError::Refused(Error::NoSpace))) = refused else {
            panic!("{refused:?}");
        };
        assert_eq!(queue.take().await.expect("the item"), b"0");
        assert_eq!(queue.try_take().await.expect("a server"), None);
    });
}
