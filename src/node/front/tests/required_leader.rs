//! Native requests and watch streams that require a leader.

use super::native_input::frame;
use super::*;
use quoin_protocol::api::{WatchCreate, WatchRequest};

/// Returns a front with a leader, and a client that has negotiated all features.
fn negotiated() -> (Bench, Client) {
    let mut bench = Bench::new();
    bench.set_leader(3);
    let mut client = bench.connect();
    client.raw = Connection::negotiating(Options::default());
    client.send(&mut bench);
    assert_eq!(client.take(&mut bench), []);
    (bench, client)
}

fn create() -> WatchRequest<'static> {
    WatchRequest::Create(WatchCreate {
        key: b"key",
        ..WatchCreate::default()
    })
}

impl Client {
    /// Sends the only queued request with the flag.
    fn send_flagged(&mut self, bench: &mut Bench) {
        let mut frame = self.raw.to_send().to_vec();
        self.raw.sent(frame.len());
        wire::require_leader(&mut frame);
        bench.front.at(bench.now_ns).received(self.id, &frame);
    }

    fn watch_flagged(&mut self, bench: &mut Bench, request: WatchRequest<'_>, stream: u64) {
        self.raw.watch(&request, stream).unwrap();
        self.send_flagged(bench);
    }

    /// Checks the ids of all pending replies, and a word in the description of each.
    #[track_caller]
    fn assert_replies(&mut self, bench: &mut Bench, expected: &[(u64, &str)]) {
        let replies = self.take(bench);
        assert_eq!(replies.len(), expected.len(), "{replies:?}");
        for (reply, (id, word)) in replies.iter().zip(expected) {
            assert!(reply.0 == *id && reply.1.contains(word), "{replies:?}");
        }
    }
}

#[test]
fn only_the_negotiated_flag_is_accepted() {
    let ping = |flags, id| frame(wire::Kind::Ping.number(), flags, id, b"");
    let (mut bench, _) = negotiated();
    let mut client = bench.connect();
    client.send(&mut bench);
    bench
        .front
        .at(bench.now_ns)
        .received(client.id, &ping(1, 1));
    client.assert_replies(&mut bench, &[(1, "Unimplemented")]);

    let mut client = bench.connect();
    client.raw = Connection::negotiating(Options::default());
    let bytes = [client.raw.to_send(), &ping(1, 1), &ping(3, 2)].concat();
    bench.front.at(bench.now_ns).received(client.id, &bytes);
    client.assert_replies(&mut bench, &[(1, "Ping"), (2, "Unimplemented")]);
}

#[test]
fn a_request_is_refused_after_an_election_timeout_without_a_leader() {
    let (mut bench, mut client) = negotiated();
    bench.set_leader(0);
    bench.later(900);
    client.put(b"key", 1);
    client.send_flagged(&mut bench);
    let accepted = bench.batches();
    bench.later(200);
    client.put(b"key", 2);
    client.send_flagged(&mut bench);
    // The first write may still take effect, so error 15 must not have its id.
    let cancel = frame(wire::Kind::Cancel.number(), 1, 1, b"");
    bench.front.at(bench.now_ns).received(client.id, &cancel);
    client.assert_replies(&mut bench, &[(2, "NoLeader")]);
    bench.answer(&accepted);
    client.assert_replies(&mut bench, &[(1, "put")]);
    assert!(bench.batches().is_empty());
}

#[test]
fn only_the_streams_that_were_opened_with_the_flag_end() {
    let (mut bench, mut client) = negotiated();
    client.watch_flagged(&mut bench, create(), 1);
    client.watch(&mut bench, b"key", 1);
    client.watch(&mut bench, b"key", 2);
    bench.later(10_000);
    client.assert_replies(
        &mut bench,
        &[(1, "Created"), (1, "Created"), (2, "Created")],
    );

    bench.set_leader(0);
    bench.later(2_900);
    for stream in 1..=3 {
        client.watch_flagged(&mut bench, create(), stream);
    }
    client.assert_replies(
        &mut bench,
        &[(1, "Created"), (2, "Created"), (3, "NoLeader")],
    );
    bench.later(300);
    client.assert_replies(&mut bench, &[(1, "NoLeader")]);

    client.watch_flagged(&mut bench, WatchRequest::Cancel { watch_id: 0 }, 1);
    client.watch_flagged(&mut bench, WatchRequest::Progress, 1);
    bench.later(300);
    bench.publish(b"key", b"value");
    bench.deliver_events();
    client.assert_replies(&mut bench, &[(2, "Events")]);
    client.watch_flagged(&mut bench, WatchRequest::Close, 1);
    client.assert_replies(&mut bench, &[(1, "Closed")]);
}
