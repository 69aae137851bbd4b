//! How native connections end when the server stops, depending on what their clients support.

use super::*;
use quoin_protocol::wire::Features;

fn stop(bench: &mut Bench) {
    bench.front.at(bench.now_ns).step(FrontInput::Stop);
}

/// Returns a client that has sent its preamble and read the server's.
fn greeted(bench: &mut Bench) -> Client {
    let mut client = bench.connect();
    client.send(bench);
    assert_eq!(client.take(bench), []);
    client
}

fn receive(bench: &mut Bench, client: &Client, encode: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = Vec::new();
    encode(&mut bytes);
    bench.front.at(bench.now_ns).received(client.id, &bytes);
}

fn put_with_timeout(out: &mut Vec<u8>) {
    let put = Request::Put(PutRequest::new(b"key", b"value"));
    wire::encode_request_within(&put, 1, 5_000, out).unwrap();
}

fn assert_closed(bench: &mut Bench, client: &Client) {
    assert!(bench.front.is_drained());
    let action = bench.front.socket_action(client.id);
    assert_eq!(action, SocketAction::CloseWrite);
}

fn notice() -> (u64, String) {
    (0, "GoingAway { unanswered: [] }".to_owned())
}

#[test]
fn a_lock_call_that_the_stop_ends_returns_its_budget() {
    let mut bench = Bench::new();
    let id = bench.connect_http();
    bench.call(id, 1, quoin_etcd::Method::Lock, b"\x0a\x04name");
    assert!(bench.front.clients.shared.budgets.used().long_call_bytes > 0);
    stop(&mut bench);
    assert_eq!(bench.front.clients.shared.budgets.used().long_call_bytes, 0);
}

#[test]
fn an_idle_client_without_features_receives_nothing() {
    let mut bench = Bench::new();
    let mut client = greeted(&mut bench);
    bench.later(limits::STOP_QUIET_MS);
    stop(&mut bench);
    assert_eq!(client.take(&mut bench), []);
    assert_closed(&mut bench, &client);
}

#[test]
fn late_writes_of_a_client_without_features_are_refused_when_it_is_quiet() {
    let mut bench = Bench::new();
    let mut client = greeted(&mut bench);
    client.put(b"key", 1);
    client.send(&mut bench);
    let batches = bench.batches();
    stop(&mut bench);
    bench.later(2 * limits::STOP_QUIET_MS);
    bench.answer(&batches);
    assert_eq!(client.take(&mut bench), [(1, "put".to_owned())]);
    bench.later(limits::STOP_QUIET_MS - 1);
    client.put(b"key", 2);
    client.get(b"key", 3);
    client.send(&mut bench);
    bench.later(limits::STOP_QUIET_MS - 1);
    assert!(bench.batches().is_empty());
    assert!(bench.front.output(client.id).is_empty());
    assert!(!bench.front.is_drained());
    bench.later(1);
    let mut replies = Vec::new();
    let ended = client.read(&mut bench, usize::MAX, |reply| {
        replies.push((reply.id, describe(&reply.body)));
    });
    assert_eq!(replies, [(2, format!("{:?}", Some(Error::NoLeader)))]);
    let stopped = Error::Stopped.code();
    assert!(matches!(ended, Err(ConnectionError::Closed { code, .. }) if code == stopped));
    assert_closed(&mut bench, &client);
}

#[test]
fn a_client_that_keeps_sending_does_not_hold_up_the_stop() {
    let mut bench = Bench::new();
    let mut client = greeted(&mut bench);
    stop(&mut bench);
    for id in 1..=limits::STOP_CALLS_MS / 10 {
        assert!(!bench.front.is_drained());
        client.get(b"key", id);
        client.send(&mut bench);
        bench.later(10);
    }
    assert_closed(&mut bench, &client);
}

#[test]
fn a_client_that_has_used_a_feature_receives_the_notice() {
    let uses: [fn(&mut Vec<u8>); 3] = [
        put_with_timeout,
        |out| wire::encode_cancel(1, out),
        |out| wire::encode_leader(1, out),
    ];
    for (use_feature, is_late) in uses.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let mut bench = Bench::new();
        let mut client = greeted(&mut bench);
        if is_late {
            stop(&mut bench);
        }
        receive(&mut bench, &client, use_feature);
        let batches = bench.batches();
        assert!(batches.is_empty() || !is_late);
        bench.answer(&batches);
        if !is_late {
            stop(&mut bench);
        }
        assert_eq!(client.take(&mut bench).pop(), Some(notice()));
        assert_closed(&mut bench, &client);
    }
}

#[test]
fn negotiated_features_override_those_that_requests_imply() {
    let mut bench = Bench::new();
    let client = greeted(&mut bench);
    receive(&mut bench, &client, |out| {
        wire::encode_negotiate(Features::LEADER, 1, out);
    });
    let reply = bench.front.output(client.id);
    assert_eq!(wire::decode_negotiate_reply(&reply), Ok(Features::LEADER));
    receive(&mut bench, &client, |out| wire::encode_leader(2, out));
    let sent = bench.front.output(client.id).len();
    bench.front.at(bench.now_ns).sent(client.id, sent);
    stop(&mut bench);
    bench.later(limits::STOP_QUIET_MS);
    assert!(bench.front.output(client.id).is_empty());
    assert_closed(&mut bench, &client);
}
