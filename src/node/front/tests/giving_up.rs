//! Clients that stop waiting for a request, at a deadline or by cancelling it.

use super::response_stream::ALL;
use super::*;
use quoin_etcd::Method;
use quoin_node_base::messages::FrontMessage;
use quoin_protocol::api::{
    DeleteRangeResponse, LeaseGrantResponse, PutResponse, Response, TxnResponse,
};

/// Returns the waiters of the writes that the replica should drop.
fn withdrawn(bench: &mut Bench) -> Vec<WaiterId> {
    let mut messages = std::iter::from_fn(|| bench.front.take_message());
    let withdrawn = messages.find_map(|message| match message {
        FrontMessage::Withdraw { waiters, .. } => Some(waiters),
        _ => None,
    });
    withdrawn.unwrap_or_default()
}

pub(super) fn cancel(bench: &mut Bench, client: &Client, id: u64) {
    let mut frame = Vec::new();
    wire::encode_cancel(id, &mut frame);
    bench.front.at(bench.now_ns).received(client.id, &frame);
}

pub(super) fn refused(id: u64, error: Error) -> (u64, String) {
    (id, format!("{:?}", Some(error)))
}

#[test]
fn a_request_expires_when_its_client_stops_waiting() {
    let mut bench = Bench::new();
    let mut client = bench.connect();
    client.put(b"patient", 1);
    client.send(&mut bench);
    let put = Request::Put(PutRequest::new(b"hasty", b""));
    let mut frame = Vec::new();
    wire::encode_request_within(&put, 2, 100, &mut frame).unwrap();
    bench.front.at(bench.now_ns).received(client.id, &frame);
    let batches = bench.batches();
    bench.later(90);
    assert!(client.take(&mut bench).is_empty());
    bench.later(50);
    assert_eq!(client.take(&mut bench), [refused(2, Error::Timeout)]);
    assert_eq!(withdrawn(&mut bench), Bench::waiters(&batches)[1..]);
    bench.answer(&batches);
    assert_eq!(client.take(&mut bench), [(1, "put".to_owned())]);
}

#[test]
fn a_cancelled_request_is_dropped_if_it_can_be_and_always_answered() {
    let mut bench = Bench::new();
    bench.set_local_reads(false);
    let (mut client, mut other) = (bench.connect(), bench.connect());
    client.get(b"key", 1);
    client.get(b"key", 2);
    client.put(b"key", 3);
    client.send(&mut bench);
    other.put(b"key", 3);
    other.send(&mut bench);
    for id in [1, 3, 77] {
        cancel(&mut bench, &client, id);
    }
    let batches = bench.batches();
    assert_eq!(client.take(&mut bench), [refused(1, Error::Cancelled)]);
    assert_eq!(withdrawn(&mut bench), Bench::waiters(&batches)[..1]);
    // The replica had already proposed the write.
    bench.answer(&batches);
    assert_eq!(client.take(&mut bench), [(3, "put".to_owned())]);
    let token = bench.front.take_barrier().unwrap();
    bench.end_barrier(token, true);
    assert_eq!(client.take(&mut bench), [(2, "range []".to_owned())]);
    assert_eq!(other.take(&mut bench), [(3, "put".to_owned())]);
    assert!(bench.front.is_drained());
}

#[test]
fn a_late_cancellation_does_not_affect_the_next_request_with_the_same_id() {
    let mut bench = Bench::new();
    let mut client = bench.connect();
    client.put(b"key", 1);
    client.send(&mut bench);
    let batches = bench.batches();
    bench.answer(&batches);
    assert_eq!(client.take(&mut bench), [(1, "put".to_owned())]);
    cancel(&mut bench, &client, 1);
    client.put(b"key", 1);
    client.send(&mut bench);
    let batches = bench.batches();
    assert_eq!(withdrawn(&mut bench), []);
    bench.answer(&batches);
    assert_eq!(client.take(&mut bench), [(1, "put".to_owned())]);
}

#[test]
fn the_writes_of_a_closed_connection_are_withdrawn() {
    let mut bench = Bench::new();
    let (closed, mut other) = (bench.connect_http(), bench.connect());
    bench.call(closed, 1, Method::Put, b"\x0a\x03key");
    other.put(b"key", 1);
    other.send(&mut bench);
    let batches = bench.batches();
    bench.front.disconnect(closed);
    assert!(bench.front.has_work(), "a turn follows");
    bench.turn();
    assert_eq!(withdrawn(&mut bench), Bench::waiters(&batches)[..1]);
    bench.answer(&batches);
    assert_eq!(other.take(&mut bench), [(1, "put".to_owned())]);
    assert!(bench.front.is_drained());
}

/// The client may have acquired the lock again through another member. A release that is still
/// waiting for a leader would then take the lock away.
#[test]
fn the_writes_of_a_cancelled_lock_call_are_withdrawn_but_not_the_deletion_of_its_key() {
    let mut bench = Bench::new();
    let id = bench.connect_http();
    let reply = |bench: &mut Bench, batches: &[EncodedBatch], response| {
        let outcome = OutcomeKind::Done(Box::new(response)).at(2);
        let waiter = Bench::waiters(batches)[0];
        bench.reply(vec![Reply { waiter, outcome }], 0);
    };
    bench.call(id, 1, Method::Unlock, b"\x0a\x03key");
    let unlock = bench.batches();
    bench.front.end_call(id, 1);
    bench.turn();
    assert_eq!(withdrawn(&mut bench), Bench::waiters(&unlock));
    let deleted = DeleteRangeResponse::default();
    reply(&mut bench, &unlock, Response::DeleteRange(deleted));

    bench.call(id, 2, Method::Lock, b"\x0a\x04name");
    let grant = bench.batches();
    let granted = LeaseGrantResponse { id: 9, ttl: 60 };
    reply(&mut bench, &grant, Response::LeaseGrant(granted));
    let create = bench.batches();
    bench.front.end_call(id, 2);
    bench.turn();
    assert_eq!(withdrawn(&mut bench), Bench::waiters(&create));
    // The replica had already proposed the write.
    let created = TxnResponse::new(true, vec![Response::Put(PutResponse::default())]);
    reply(&mut bench, &create, Response::Txn(created));
    let delete = bench.batches();
    assert_eq!(Bench::waiters(&delete).len(), 1);
    bench.front.disconnect(id);
    bench.turn();
    assert_eq!(withdrawn(&mut bench), []);
}

/// The read of an ended call must not be served. Its response would never end, because the rest of
/// a long response is read only when the client has received the first part.
#[test]
fn a_read_whose_call_ends_before_its_barrier_is_dropped() {
    let mut bench = Bench::new();
    bench.publish_many(b'1');
    bench.set_local_reads(false);
    let id = bench.connect_http();
    bench.call(id, 1, Method::Range, ALL);
    // This call waits for a read of its lock workflow, which is answered even though the call ends.
    bench.call(id, 2, Method::Leader, b"");
    bench.turn();
    let token = bench.front.take_barrier().unwrap();
    assert_eq!(bench.front.waiting().0, 2);
    bench.front.end_call(id, 1);
    bench.front.end_call(id, 2);
    bench.end_barrier(token, true);
    assert!(bench.front.is_drained());
}
