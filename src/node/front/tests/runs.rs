//! Gets that travel in a run still have their own deadlines, cancellations and barriers.

use super::giving_up::{cancel, refused};
use super::*;
use quoin_etcd::Method;
use std::ops::RangeInclusive;

/// Returns a front whose linearizable reads need barriers.
fn member() -> Bench {
    let mut bench = Bench::new();
    bench.publish(b"key", b"old");
    bench.set_local_reads(false);
    bench
}

fn send_gets(bench: &mut Bench, client: &mut Client, ids: RangeInclusive<u64>) {
    ids.for_each(|id| client.get(b"key", id));
    client.send(bench);
}

fn found(value: &str, ids: impl IntoIterator<Item = u64>) -> Vec<(u64, String)> {
    ids.into_iter()
        .map(|id| (id, format!("range [{value}]")))
        .collect()
}

fn pass_barrier(bench: &mut Bench) {
    let token = bench.front.take_barrier().unwrap();
    bench.end_barrier(token, true);
}

#[test]
fn a_get_never_joins_a_run_whose_barrier_has_begun() {
    let mut bench = member();
    let mut client = bench.connect();
    send_gets(&mut bench, &mut client, 1..=2);
    send_gets(&mut bench, &mut client, 3..=4);
    let first = bench.front.take_barrier().unwrap();
    send_gets(&mut bench, &mut client, 5..=6);
    bench.end_barrier(first, true);
    assert_eq!(client.take(&mut bench), found("old", 1..=4));
    bench.publish(b"key", b"new");
    pass_barrier(&mut bench);
    assert_eq!(client.take(&mut bench), found("new", 5..=6));
    assert_eq!(bench.front.waiting(), (0, 0));
}

#[test]
fn a_serializable_get_does_not_take_its_neighbours_past_the_barrier() {
    let mut bench = member();
    let mut client = bench.connect();
    for id in 1..=4 {
        let range = RangeRequest {
            serializable: id % 2 == 1,
            ..RangeRequest::new(b"key", b"")
        };
        client.raw.request(&Request::Range(range), id).unwrap();
    }
    client.send(&mut bench);
    assert_eq!(client.take(&mut bench), found("old", [1, 3]));
    bench.publish(b"key", b"new");
    pass_barrier(&mut bench);
    assert_eq!(client.take(&mut bench), found("new", [2, 4]));
}

#[test]
fn each_get_of_a_run_is_cancelled_or_expires_alone() {
    let mut bench = member();
    let mut client = bench.connect();
    client.send(&mut bench);
    let (get, mut frames) = (Request::Range(RangeRequest::new(b"key", b"")), Vec::new());
    for (id, timeout_ms) in (1..).zip([0, 0, 0, 100, 100, 100, 900]) {
        wire::encode_request_within(&get, id, timeout_ms, &mut frames).unwrap();
    }
    bench.front.at(bench.now_ns).received(client.id, &frames);
    for id in [2, 4] {
        cancel(&mut bench, &client, id);
    }
    assert!(bench.batches().is_empty());
    assert_eq!(
        client.take(&mut bench),
        [2, 4].map(|id| refused(id, Error::Cancelled))
    );
    bench.later(150);
    assert_eq!(
        client.take(&mut bench),
        [5, 6].map(|id| refused(id, Error::Timeout))
    );
    pass_barrier(&mut bench);
    assert_eq!(client.take(&mut bench), found("old", [1, 3, 7]));
    assert_eq!(bench.front.waiting(), (0, 0));
}

#[test]
fn a_failed_barrier_refuses_every_get() {
    let mut bench = member();
    let mut client = bench.connect();
    send_gets(&mut bench, &mut client, 1..=3);
    let token = bench.front.take_barrier().unwrap();
    bench.end_barrier(token, false);
    assert_eq!(
        client.take(&mut bench),
        [1, 2, 3].map(|id| refused(id, Error::NoLeader))
    );
}

#[test]
fn pipelines_get_whole_runs_and_a_light_client_goes_first() {
    let mut bench = member();
    let mut pipelines = Vec::from_iter((0..200).map(|_| bench.connect()));
    for client in &mut pipelines {
        send_gets(&mut bench, client, 1..=16);
        bench.front.run_quantum(bench.now_ns);
    }
    let mut light = bench.connect();
    send_gets(&mut bench, &mut light, 1..=1);
    let range = Request::Range(RangeRequest::new(b"a", b"z"));
    light.raw.request(&range, 2).unwrap();
    light.send(&mut bench);
    assert_eq!(bench.front.waiting().0, 200 * 16 + 2);
    pass_barrier(&mut bench);
    assert_eq!(light.take(&mut bench), found("old", [1, 2]));
    assert_eq!(pipelines[0].take(&mut bench), found("old", 1..=16));
    assert_eq!(pipelines[199].take(&mut bench), []);
    (0..400).for_each(|_| bench.turn());
    for client in &mut pipelines[1..] {
        assert_eq!(client.take(&mut bench), found("old", 1..=16));
    }
    assert_eq!(bench.front.waiting(), (0, 0));
}

#[test]
fn calls_that_share_a_run_get_their_own_pairs() {
    let mut bench = Bench::new();
    bench.publish(b"a", b"short");
    bench.publish(b"b", &[7; 3000]);
    bench.publish(b"d", b"");
    let http = bench.connect_http();
    let call_all = |bench: &mut Bench| {
        for (stream, key) in (1..).zip(*b"abcd") {
            bench.call(http, stream, Method::Range, &[0x0a, 1, key]);
        }
    };
    call_all(&mut bench);
    let alone = bench.responses(http);
    assert_eq!(alone.len(), 4);
    bench.set_local_reads(false);
    call_all(&mut bench);
    pass_barrier(&mut bench);
    assert_eq!(bench.responses(http), alone);
}

#[test]
fn a_get_does_not_inherit_the_deadline_of_an_old_run() {
    let mut bench = member();
    let mut client = bench.connect();
    send_gets(&mut bench, &mut client, 1..=1);
    bench.later(REQUEST_LIMIT_MS - 100);
    send_gets(&mut bench, &mut client, 2..=2);
    bench.later(200);
    pass_barrier(&mut bench);
    assert_eq!(client.take(&mut bench)[1..], found("old", [2]));
}

#[test]
fn an_invalid_put_in_a_run_is_refused_alone() {
    let mut bench = Bench::new();
    let mut client = bench.connect();
    for (id, key) in (1..).zip([&b"a"[..], b"", b"b"]) {
        client.put(key, id);
    }
    client.send(&mut bench);
    assert_eq!(Bench::waiters(&bench.batches()).len(), 2);
    assert_eq!(client.take(&mut bench), [refused(2, Error::EmptyKey)]);
}
