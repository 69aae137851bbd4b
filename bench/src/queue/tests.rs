//! Tests the flags, and whole runs with a queue in memory that can lose or repeat an item.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::runtime::Runtime;

use super::{Claim, QueueClient, QueuePlan, run_with};
use crate::options::Options;
use crate::record::Failure;
use crate::report::Outcome;
use crate::values::parse_line;
use crate::workload::TIMESTAMP_BYTES;

thread_local! {
    /// All clients of a run are on the thread of its test.
    static QUEUE: RefCell<VecDeque<Vec<u8>>> = const { RefCell::new(VecDeque::new()) };
}

/// A queue that stores the item with the number 3 `COPIES` times.
struct Model<const COPIES: usize>;

impl<const COPIES: usize> QueueClient for Model<COPIES> {
    fn open(_: &Runtime, _: &Options, _: SocketAddr, _: usize) -> Result<Self, Failure> {
        Ok(Model)
    }

    async fn put(&mut self, values: &[Vec<u8>]) -> Result<(), Failure> {
        for value in values {
            let is_third = value[TIMESTAMP_BYTES..].starts_with(&3_u64.to_le_bytes());
            let copies = if is_third { COPIES } else { 1 };
            QUEUE.with_borrow_mut(|queue| queue.extend(vec![value.clone(); copies]));
        }
        Ok(())
    }

    async fn complete_and_claim(
        &mut self,
        _: &[Claim],
        count: usize,
    ) -> Result<Vec<Claim>, Failure> {
        tokio::task::yield_now().await;
        let values = (0..count).filter_map(|_| QUEUE.with_borrow_mut(VecDeque::pop_front));
        let claims = values.map(|value| Claim {
            value,
            ..Claim::default()
        });
        Ok(claims.collect())
    }

    async fn wait_and_claim(&mut self, count: usize, _: Duration) -> Result<Vec<Claim>, Failure> {
        self.complete_and_claim(&[], count).await
    }

    async fn count_items(&mut self) -> Result<u64, Failure> {
        Ok(QUEUE.with_borrow(VecDeque::len) as u64)
    }
}

fn plan(line: &str) -> Result<QueuePlan, String> {
    QueuePlan::from_args(&parse_line(line)?)
}

fn load<const COPIES: usize>(line: &str) -> Outcome {
    QUEUE.with_borrow_mut(VecDeque::clear);
    let plan = plan(&format!("{line} --consumers 3 --producers 2 --quiet")).unwrap();
    run_with::<Model<COPIES>>(&plan, || Ok(())).unwrap()
}

#[test]
fn consumers_complete_exactly_the_items_and_leave_the_backlog() {
    let outcome = load::<1>("--items 250 --backlog 40 --open-claims 70 --batch 8 --duration 1h");
    assert_eq!((outcome.good, outcome.failed()), (250, 0));
    assert_eq!(outcome.extra_figures, [("completed", "320".to_owned())]);
    assert_eq!(QUEUE.with_borrow(VecDeque::len), 40);
}

#[test]
fn waiting_consumers_claim_every_item_that_is_put() {
    let outcome = load::<1>("--rate 1000 --warmup 0 --duration 50ms --timeout 1h");
    assert_eq!((outcome.requests, outcome.failed()), (50, 0));
    assert_eq!(QUEUE.with_borrow(VecDeque::len), 0);
}

#[test]
fn a_repeated_item_is_a_failure() {
    let outcome = load::<2>("--items 20 --duration 1h");
    assert_eq!(
        outcome.errors,
        [("an item was completed twice".to_owned(), 1)]
    );
}

#[test]
fn a_lost_item_is_a_failure() {
    // With a backlog, the consumers still find as many items as they expect.
    let outcome = load::<0>("--items 20 --backlog 5 --duration 1h");
    let failure = "25 items were put and 20 completed, but 4 are left";
    assert_eq!(outcome.errors, [(failure.to_owned(), 1)]);
}

#[test]
fn flags_that_cannot_be_honoured_are_refused() {
    for (line, reason) in [
        ("--rate 10 --items 5", "cannot be used with"),
        ("--rate 10 --backlog 5", "cannot be used with"),
        ("--warmup 1s", "--rate"),
        ("--batch 64", "between 1 and 63"),
        ("--value-size 15", "between 16 and"),
        ("--target etcd --batch 2", "do not apply to etcd"),
        ("--target etcd --open-claims 2", "do not apply to etcd"),
        ("--target redis --sessions", "--sessions"),
    ] {
        let error = plan(line).unwrap_err();
        assert!(error.contains(reason), "{line}: {error}");
    }
}
