//! Small batches of pipelined writes wait for further writes, if the cluster has other members.

use super::giving_up::cancel;
use super::*;
use quoin_node_base::messages::FrontMessage;
use std::ops::Range;

/// The number of writes that are in flight when a test begins.
const IN_FLIGHT: u64 = 100;

impl Bench {
    /// Sends puts with these ids, and returns the batches of the next turn.
    fn propose(&mut self, client: &mut Client, ids: Range<u64>) -> Vec<EncodedBatch> {
        ids.for_each(|id| client.put(b"key", id));
        client.send(self);
        self.turn();
        self.take_batches()
    }

    fn take_batches(&mut self) -> Vec<EncodedBatch> {
        std::iter::from_fn(|| self.front.take_batch()).collect()
    }

    /// Connects a pipeline whose first writes are unanswered; returns it with their batches.
    fn with_writes_in_flight(&mut self) -> (Client, Vec<EncodedBatch>) {
        let mut client = self.connect();
        let batches = self.propose(&mut client, 1..IN_FLIGHT + 1);
        assert_eq!(counts(&batches), [IN_FLIGHT]);
        (client, batches)
    }
}

fn counts(batches: &[EncodedBatch]) -> Vec<u64> {
    batches.iter().map(|batch| batch.count.into()).collect()
}

/// Returns the front of a cluster, with a batch of ten writes that waits; its client; and the batches before it.
fn with_held_batch() -> (Bench, Client, Vec<EncodedBatch>) {
    let mut bench = super::members::bench();
    let (mut client, earlier) = bench.with_writes_in_flight();
    assert!(bench.propose(&mut client, 200..210).is_empty());
    assert!(!bench.front.has_work());
    (bench, client, earlier)
}

#[test]
fn a_batch_waits_until_it_is_as_large_as_those_before_it() {
    let (mut bench, mut client, _) = with_held_batch();
    assert!(bench.propose(&mut client, 210..299).is_empty());
    assert_eq!(counts(&bench.propose(&mut client, 299..300)), [IN_FLIGHT]);
}

#[test]
fn the_replies_to_the_earlier_writes_end_the_wait() {
    let (mut bench, _, earlier) = with_held_batch();
    bench.answer(&earlier);
    bench.turn();
    assert_eq!(counts(&bench.take_batches()), [10]);
}

#[test]
fn further_writes_do_not_extend_the_wait() {
    let (mut bench, mut client, _) = with_held_batch();
    let due_ns = bench.now_ns + limits::BATCH_HOLD_NS;
    bench.now_ns = due_ns - 1;
    bench.outputs.clear();
    assert!(bench.propose(&mut client, 210..211).is_empty());
    let is_timer =
        |output: &FrontOutput| matches!(output, FrontOutput::TurnAt(at) if *at == due_ns);
    assert!(bench.outputs.iter().any(is_timer));
    bench.now_ns = due_ns;
    bench.turn();
    assert_eq!(counts(&bench.take_batches()), [11]);
}

#[test]
fn the_write_of_a_light_client_does_not_wait() {
    let (mut bench, mut pipeline, _) = with_held_batch();
    let mut light = bench.connect();
    // The first request of a connection may begin a pipeline.
    light.get(b"key", 1);
    light.send(&mut bench);
    bench.turn();
    assert!(!bench.front.has_work());
    light.put(b"key", 2);
    light.send(&mut bench);
    assert!(bench.front.has_work(), "the runtime has to begin a turn");
    bench.turn();
    assert_eq!(counts(&bench.take_batches()), [11]);
    assert!(bench.propose(&mut pipeline, 210..220).is_empty());
}

#[test]
fn a_withdrawal_does_not_overtake_its_write() {
    let (mut bench, client, _) = with_held_batch();
    cancel(&mut bench, &client, 205);
    bench.turn();
    let messages = Vec::from_iter(std::iter::from_fn(|| bench.front.take_message()));
    let [
        FrontMessage::Propose(batch),
        FrontMessage::Withdraw { waiters, .. },
    ] = &messages[..]
    else {
        panic!("{messages:?}");
    };
    assert_eq!(
        waiters[..],
        Bench::waiters(std::slice::from_ref(batch))[5..6]
    );
}

#[test]
fn a_member_that_is_alone_holds_no_batch() {
    let mut bench = Bench::new();
    let (mut client, _) = bench.with_writes_in_flight();
    assert_eq!(counts(&bench.propose(&mut client, 200..210)), [10]);
}
