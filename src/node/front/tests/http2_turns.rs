//! Tests that an HTTP/2 connection takes no more memory, and no longer turns, than a busy client, and that its
//! frames alone do not slow pipelines.

use super::*;
use crate::{Http2, Http2Settings};

const GREETING: &[u8] =
    b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\0\0\0\x04\x01\0\0\0\0";
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const STREAMS: u32 = 20_000;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

fn on_streams(frame_of: impl Fn(u32) -> Vec<u8>) -> Vec<u8> {
    (0..STREAMS).flat_map(|at| frame_of(2 * at + 1)).collect()
}

/// A front with one connection.
struct Peer(Bench, ConnectionId);

impl Peer {
    fn new() -> Peer {
        Peer::with_settings(Http2Settings::default())
    }

    fn with_settings(settings: Http2Settings) -> Peer {
        let mut bench = Bench::new();
        bench.set_leader(2);
        let id = bench.front.connect_http(None, 0).unwrap();
        bench.front.begin_http2(id, settings);
        let mut peer = Peer(bench, id);
        peer.send(GREETING);
        peer
    }

    /// Opens watch streams that require a leader.
    fn with_streams() -> Peer {
        let block = b"\x83\x86\x04\x19/etcdserverpb.Watch/Watch\x0f\x10\x10application/grpc\0\x09hasleader\x04true";
        let mut peer = Peer::new();
        peer.send(&on_streams(|id| frame(HEADERS, END_HEADERS, id, block)));
        assert_eq!(peer.open_calls(), STREAMS as usize);
        peer
    }

    fn http2(&mut self) -> Http2<'_> {
        self.0.front.http2(self.1).unwrap()
    }

    fn open_calls(&self) -> usize {
        self.0.front.clients.shared.budgets.used().calls
    }

    /// Runs a turn in which these bytes arrive; returns the length of the output, which the client does not read.
    fn turn(&mut self, bytes: &[u8]) -> usize {
        let now_ns = self.0.now_ns;
        self.0.front.begin_turn(now_ns);
        self.http2().receive(bytes, now_ns);
        let unsent = self.http2().output(now_ns).len();
        self.0.front.end_turn(now_ns, &mut Vec::new());
        unsent
    }

    /// Sends bytes, and gives the front enough turns for them.
    fn send(&mut self, bytes: &[u8]) -> usize {
        let first = self.turn(bytes);
        (0..bytes.len() / 100).fold(first, |_, _| self.turn(&[]))
    }

    /// Sends a put of the key `k` on this stream.
    fn put(&mut self, stream: u32) {
        let block = b"\x83\x86\x04\x14/etcdserverpb.KV/Put\x0f\x10\x10application/grpc";
        let head = frame(HEADERS, END_HEADERS, stream, block);
        let body = frame(DATA, END_STREAM, stream, b"\0\0\0\0\x03\x0a\x01k");
        self.send(&[head, body].concat());
    }

    fn quantum(&self) -> usize {
        let scheduler = &self.0.front.clients.shared.scheduler;
        scheduler.quantum(self.0.now_ns)
    }

    fn has_light_writer(&self) -> bool {
        let throttle = self.0.front.router.pending().throttle();
        throttle.has_light_writer(self.0.now_ns)
    }

    /// Checks that each turn ends only a few calls, until none is left.
    fn expect_gradual_end(&mut self, mut turn: impl FnMut(&mut Peer)) {
        for _ in 0..STREAMS {
            let before = self.open_calls();
            turn(self);
            assert!(before - self.open_calls() <= limits::ENDED_CALLS_PER_TURN);
        }
        assert_eq!(self.open_calls(), 0);
    }
}

#[test]
fn unread_replies_to_pings_keep_within_the_share_of_their_connection() {
    let mut peer = Peer::new();
    let budgets = &mut peer.0.front.clients.shared.budgets;
    budgets.used_mut().output_bytes += limits::OUTPUT_BYTES.total;
    let unsent = peer.send(&frame(PING, 0, 0, b"pingping").repeat(3_000));
    assert!(unsent < limits::OUTPUT_BYTES_RESERVED + 100, "{unsent}");
    assert!(!peer.http2().can_read());
    assert_eq!(peer.http2().socket_action(), SocketAction::Open);
}

#[test]
fn only_requests_shorten_the_quanta() {
    let mut peer = Peer::new();
    peer.send(&frame(PING, 0, 0, b"pingping"));
    assert_eq!(peer.quantum(), limits::LONG_QUANTUM);
    peer.put(1);
    assert_eq!(peer.quantum(), limits::QUANTUM);
}

#[test]
fn a_greeting_does_not_make_the_first_put_that_of_a_light_writer() {
    let mut peer = Peer::new();
    peer.put(1);
    assert!(!peer.has_light_writer());
    peer.put(3);
    assert!(peer.has_light_writer());
}

#[test]
fn settings_pay_for_the_table_of_streams_that_have_ended() {
    let mut peer = Peer::with_streams();
    peer.send(&on_streams(|id| frame(RST_STREAM, 0, id, &[0, 0, 0, 8])));
    assert_eq!(peer.open_calls(), 0);
    let before = peer.turn(&[]);
    let unsent = peer.send(&frame(SETTINGS, 0, 0, &[0, 4, 0, 1, 0, 0]).repeat(1_000));
    let acknowledged = (unsent - before) / 9;
    assert!((1..50).contains(&acknowledged), "{acknowledged}");
}

#[test]
fn a_protocol_error_ends_the_streams_over_several_turns() {
    let mut peer = Peer::with_streams();
    let mut invalid = frame(PING, 0, 0, b"short");
    peer.expect_gradual_end(|peer| {
        peer.turn(&std::mem::take(&mut invalid));
    });
}

#[test]
fn the_loss_of_the_leader_ends_the_streams_over_several_turns() {
    let mut peer = Peer::with_streams();
    peer.0.set_leader(0);
    peer.0.now_ns += 10_000 * MS;
    peer.expect_gradual_end(|peer| {
        peer.turn(&[]);
    });
}

#[test]
fn a_stream_is_not_idle_if_its_renewal_has_arrived_while_the_server_stalled() {
    let block = b"\x83\x86\x04\x22/etcdserverpb.Lease/LeaseKeepAlive\x0f\x10\x10application/grpc";
    let ids = [1, 3, 5, 7];
    let heads = ids.map(|id| frame(HEADERS, END_HEADERS, id, block));
    let renewals = ids.map(|id| frame(DATA, 0, id, b"\0\0\0\0\x02\x08\x01"));
    for (arrived, open_calls) in [(Vec::new(), 3), (renewals.concat(), 4)] {
        let mut peer = Peer::with_settings(Http2Settings {
            streams_max: Some(4),
            ..Http2Settings::default()
        });
        peer.send(&heads.concat());
        peer.0.now_ns += limits::IDLE_STREAM_MS * 1_000_000;
        peer.turn(&arrived);
        assert_eq!(peer.open_calls(), open_calls);
    }
}
