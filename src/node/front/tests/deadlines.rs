//! Requests that wait, and what ends them.

use super::*;

#[test]
fn a_request_that_waits_too_long_is_answered_and_its_late_outcome_dropped() {
    for (election_ms, limit_ms) in [(1_000, REQUEST_LIMIT_MS), (50_000, 105_000)] {
        let mut bench = Bench::configured(|config| config.election_ns = election_ms * MS);
        let mut client = bench.connect();
        client.put(b"key", 1);
        client.send(&mut bench);
        let batches = bench.batches();
        bench.later(limit_ms - 100);
        assert!(client.take(&mut bench).is_empty());
        bench.later(200);
        let expected = [(1, format!("{:?}", Some(Error::Timeout)))];
        assert_eq!(client.take(&mut bench), expected);
        client.put(b"key", 2);
        client.send(&mut bench);
        bench.answer(&batches);
        assert!(client.take(&mut bench).is_empty(), "it answers nobody else");
    }
}

#[test]
fn how_long_a_write_has_waited_is_known_until_it_is_answered() {
    let mut bench = Bench::new();
    let mut client = bench.connect();
    client.put(b"a", 1);
    client.send(&mut bench);
    bench.later(30);
    client.put(b"b", 2);
    client.send(&mut bench);
    let replies = Bench::replies(&bench.batches());
    bench.later(50);
    let waited =
        |bench: &Bench, replies| bench.front.router.pending().wait_ns(replies, bench.now_ns);
    assert_eq!(waited(&bench, &replies), Some(80 * MS));
    assert_eq!(waited(&bench, &replies[1..]), Some(50 * MS));
    assert_eq!(waited(&bench, &[]), None);
    bench.later(REQUEST_LIMIT_MS);
    assert_eq!(waited(&bench, &replies), None, "it has given up");
}

#[test]
fn an_idle_front_frees_the_buffers_that_it_kept_for_reuse() {
    let mut bench = Bench::new();
    let shared = &mut bench.front.clients.shared;
    for _ in 0..limits::POOLED_BUFFERS {
        shared.recycle(Vec::with_capacity(1));
    }
    assert!(shared.buffer().capacity() > 0);
    for _ in 0..limits::POOLED_BUFFERS.ilog2() {
        bench.later(limits::DEADLINE_SCAN_MS);
    }
    assert_eq!(bench.front.clients.shared.buffer().capacity(), 0);
}

#[test]
fn deadlines_end_the_unfinished_and_not_the_idle() {
    let mut bench = Bench::new();
    let (silent, mut idle, mut partial) = (bench.connect(), bench.connect(), bench.connect());
    idle.put(b"key", 1);
    idle.send(&mut bench);
    let batches = bench.batches();
    bench.answer(&batches);
    idle.take(&mut bench);
    partial.put(b"key", 1);
    let bytes = partial.raw.to_send().to_vec();
    bench
        .front
        .at(bench.now_ns)
        .received(partial.id, &bytes[..bytes.len() - 1]);
    partial.take(&mut bench);
    bench.later(limits::PREAMBLE_DEADLINE_MS + 1_000);
    assert_eq!(bench.front.socket_action(silent.id), SocketAction::Close);
    assert_eq!(bench.front.socket_action(partial.id), SocketAction::Open);
    bench.later(limits::FRAME_DEADLINE_MS);
    assert_eq!(bench.front.socket_action(partial.id), SocketAction::Close);
    bench.later(1_000_000);
    assert_eq!(bench.front.socket_action(idle.id), SocketAction::Open);
    let slow = |notice: &Notice| matches!(notice, Notice::Disconnected(..));
    assert_eq!(
        bench
            .front
            .take_notices()
            .iter()
            .filter(|n| slow(n))
            .count(),
        2
    );
}
