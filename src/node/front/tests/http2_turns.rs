//! Tests that an HTTP/2 connection takes no more memory, and no longer turns, than a busy client, and that its
//! frames alone do not slow pipelines.

use super::http2_peer::*;
use super::*;
use crate::Http2Settings;

const STREAMS: u32 = 20_000;

fn on_streams(frame_of: impl Fn(u32) -> Vec<u8>) -> Vec<u8> {
    (0..STREAMS).flat_map(|at| frame_of(2 * at + 1)).collect()
}

impl Peer {
    /// Opens watch streams that require a leader.
    fn with_streams() -> Peer {
        let block = b"\x83\x86\x04\x19/etcdserverpb.Watch/Watch\x0f\x10\x10application/grpc\0\x09hasleader\x04true";
        let mut peer = Peer::new();
        peer.send(&on_streams(|id| frame(HEADERS, END_HEADERS, id, block)));
        assert_eq!(peer.open_calls(), STREAMS as usize);
        peer
    }

    /// Sends a put of the key `k` on this stream.
    fn put(&mut self, stream: u32) {
        let head = open_call(stream, "KV/Put");
        let body = frame(DATA, END_STREAM, stream, b"\0\0\0\0\x03\x0a\x01k");
        self.send(&[head, body].concat());
    }

    fn quantum(&self) -> usize {
        let scheduler = &self.0.front.clients.shared.scheduler;
        scheduler.quantum(self.0.now_ns)
    }

    fn has_light_writer(&self) -> bool {
        let pending = self.0.front.router.pending();
        pending.has_light_writer(self.0.now_ns)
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
fn larger_windows_continue_the_blocked_streams_over_several_turns() {
    let mut peer = Peer::with_streams();
    peer.send(&frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 0]));
    peer.send(&frame(WINDOW_UPDATE, 0, 0, &[1, 0, 0, 0]));
    peer.send(&on_streams(|id| {
        frame(DATA, 0, id, b"\0\0\0\0\x05\x0a\x03\x0a\x01k")
    }));
    while !peer.read().is_empty() {}
    let unsent = peer.turn(&frame(SETTINGS, 0, 0, &[0, 4, 0, 1, 0, 0]));
    assert!(unsent < limits::ENDED_CALLS_PER_TURN * 100, "{unsent}");
    let frames = (0..10).flat_map(|_| peer.read());
    assert_eq!(
        frames.filter(|it| it.kind == DATA).count(),
        STREAMS as usize
    );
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
    let ids = [1, 3, 5, 7];
    let heads = ids.map(|id| open_call(id, "Lease/LeaseKeepAlive"));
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
