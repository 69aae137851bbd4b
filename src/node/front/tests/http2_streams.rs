//! Tests that whatever waits or is timed over HTTP/2 is a stream, and not its connection.

use super::http2_peer::*;
use super::*;
use crate::Http2Settings;
use quoin_etcd::pb;

const INTERNAL_ERROR: u8 = 2;
const REFUSED_STREAM: u8 = 7;

fn framed(message: &[u8]) -> Vec<u8> {
    [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat()
}

fn watch(stream: u32, key: &[u8]) -> Vec<u8> {
    let mut request = Vec::new();
    pb::put_message(&mut request, 1, |create| pb::put_bytes(create, 1, key));
    let message = frame(DATA, 0, stream, &framed(&request));
    [open_call(stream, "Watch/Watch"), message].concat()
}

/// Returns the frames of a put of 1 MB: its headers, and then 10 kB in each.
fn long_put(stream: u32) -> Vec<Vec<u8>> {
    let mut request = Vec::new();
    pb::put_bytes(&mut request, 1, b"k");
    pb::put_bytes(&mut request, 2, &[7; 1_000_000]);
    let message = framed(&request);
    let parts = message.chunks(10_000).map(|it| frame(DATA, 0, stream, it));
    [open_call(stream, "KV/Put")]
        .into_iter()
        .chain(parts)
        .collect()
}

fn ended_streams(frames: &[Frame]) -> Vec<u32> {
    frames
        .iter()
        .filter(|it| it.ends)
        .map(|it| it.stream)
        .collect()
}

fn resets(frames: &[Frame]) -> Vec<(u32, u8)> {
    let resets = frames.iter().filter(|it| it.kind == RST_STREAM);
    resets.map(|it| (it.stream, it.payload[3])).collect()
}

fn has_data(frames: &[Frame], stream: u32) -> bool {
    frames
        .iter()
        .any(|it| it.kind == DATA && it.stream == stream)
}

/// Connects as a proxy does, whose own window no response fills.
fn proxy(bench: Bench) -> Peer {
    let mut peer = Peer::of(bench, Http2Settings::default());
    peer.send(&frame(WINDOW_UPDATE, 0, 0, &(1_u32 << 30).to_be_bytes()));
    peer
}

impl Peer {
    fn publish(&mut self, key: &[u8], value: &[u8]) -> Vec<Frame> {
        self.0.publish(key, value);
        self.0.front.at(self.0.now_ns).step(FrontInput::Published);
        Vec::from_iter((0..10).flat_map(|_| self.read()))
    }
}

#[test]
fn an_upload_that_stops_ends_only_its_stream_even_beside_newer_ones() {
    let mut peer = proxy(Bench::new());
    peer.send(&[watch(1, b"k"), long_put(3)[..2].concat()].concat());
    for stream in (5..11).step_by(2) {
        assert!(ended_streams(&peer.wait(9_000)).is_empty());
        peer.send(&long_put(stream)[..3].concat());
    }
    assert_eq!(ended_streams(&peer.wait(3_000)), [3]);
    assert!(peer.is_open() && has_data(&peer.publish(b"k", b"v"), 1));
}

#[test]
fn an_upload_that_stops_ends_on_a_connection_that_uses_up_its_turns() {
    let mut peer = proxy(Bench::new());
    peer.send(&long_put(1)[..2].concat());
    let mut ended = Vec::new();
    for _ in 0..31 {
        peer.0.later(1_000);
        peer.send(&frame(PING, 0, 0, b"pingping").repeat(3_000));
        ended.extend(ended_streams(&peer.read()));
    }
    assert_eq!(ended, [1]);
}

#[test]
fn slow_uploads_do_not_keep_another_waiting() {
    let mut peer = proxy(Bench::new());
    let uploads = Vec::from_iter((1..=41).step_by(2).map(long_put));
    uploads
        .iter()
        .for_each(|it| _ = peer.send(&it[..2].concat()));
    let is_admitted = (2..5).any(|part| {
        uploads.iter().for_each(|it| _ = peer.send(&it[part]));
        let frames = peer.wait(600);
        frames
            .iter()
            .any(|it| (it.kind, it.stream) == (WINDOW_UPDATE, 41))
    });
    assert!(is_admitted);
}

#[test]
fn an_upload_may_wait_for_an_earlier_one() {
    let mut peer = Peer::new();
    let (first, second) = (long_put(1), long_put(3));
    peer.send(&[&first[0][..], &second[0]].concat());
    for part in first[1..].iter().chain(&second[1..]) {
        peer.send(part);
        assert!(!ended_streams(&peer.wait(1_000)).contains(&3));
    }
}

#[test]
fn a_stream_that_is_not_read_stays_while_there_is_memory() {
    let mut peer = proxy(Bench::new());
    peer.0.publish(b"k", &[7; 100_000]);
    let get = frame(DATA, END_STREAM, 1, &framed(b"\x0a\x01k"));
    peer.send(&[open_call(1, "KV/Range"), get].concat());
    assert!(has_data(&peer.read(), 1));
    assert!(peer.wait(60_000).is_empty() && peer.is_open());
    let budgets = &mut peer.0.front.clients.shared.budgets;
    budgets.used_mut().output_bytes += limits::WATCH_STALLED_BYTES_PER_FRONT;
    assert_eq!(resets(&peer.read()), [(1, INTERNAL_ERROR)]);
    assert!(peer.is_open());
}

#[test]
fn a_response_that_fails_within_a_message_must_not_be_repeated() {
    let mut peer = proxy(Bench::new());
    (0..100).for_each(|at| peer.0.publish(&[b'k', at], &[7; 10_000]));
    let txn = frame(
        DATA,
        END_STREAM,
        1,
        &framed(b"\x12\x08\x0a\x06\x0a\x01k\x12\x01l"),
    );
    peer.send(&[open_call(1, "KV/Txn"), txn].concat());
    assert!(has_data(&peer.read(), 1));
    // The front gives the transaction up, because others need its memory.
    let budgets = &mut peer.0.front.clients.shared.budgets;
    budgets.resize_buffered(0, limits::OUTPUT_BYTES.total / 4);
    peer.wait(limits::STALLED_READER_DEADLINE_MS);
    peer.send(&frame(WINDOW_UPDATE, 0, 1, &[1, 0, 0, 0]));
    assert_eq!(resets(&peer.read()), [(1, INTERNAL_ERROR)]);
}

#[test]
fn busy_streams_do_not_starve_a_quiet_one() {
    let mut peer = Peer::new();
    peer.send(&frame(SETTINGS, 0, 0, &[0, 4, 64, 0, 0, 0]));
    let busy = [1, 3, 5, 7, 9, 11].map(|stream| watch(stream, b"busy"));
    peer.send(&[busy.concat(), watch(13, b"quiet")].concat());
    (0..100).for_each(|_| peer.0.publish(b"busy", &[7; 50_000]));
    peer.publish(b"busy", b"");
    peer.publish(b"quiet", b"");
    let mut read_more = |_| {
        peer.send(&frame(WINDOW_UPDATE, 0, 0, &100_000_u32.to_be_bytes()));
        peer.read()
    };
    assert!((0..10).any(|round| has_data(&read_more(round), 13)));
}

#[test]
fn watches_may_take_every_stream() {
    let mut peer = Peer::with_settings(Http2Settings {
        streams_max: Some(100),
        ..Http2Settings::default()
    });
    peer.send(&Vec::from_iter(
        (0..100).flat_map(|at| watch(2 * at + 1, b"k")),
    ));
    assert!(ended_streams(&peer.wait(5_000)).is_empty());
    assert_eq!(peer.0.front.counts().watches, 100);
}

#[test]
fn the_newest_long_messages_are_refused_when_their_beginnings_fill_the_memory() {
    let mut bench = Bench::new();
    bench
        .front
        .limit_memory(limits::MemoryPlan::new(0, 1).front);
    let mut peer = proxy(bench);
    let beginning = long_put(1)[1].clone();
    let mut ended = Vec::new();
    for stream in (1..2_000).step_by(2) {
        let first = frame(DATA, 0, stream, &beginning[9..]);
        let more = frame(DATA, 0, stream, &[7; 10_000]).repeat(5);
        peer.send(&open_call(stream, "KV/Put"));
        assert!(peer.input_capacity() > 0);
        peer.turn(&[first, more].concat());
        ended.extend(ended_streams(&peer.read()));
    }
    // The memory for input holds 400 of these beginnings, and that for large responses 250 more.
    assert!(
        ended.len() > 100 && ended.iter().all(|it| *it > 1_200),
        "{ended:?}"
    );
    for part in &long_put(1)[7..] {
        peer.turn(part);
    }
    assert!(!ended_streams(&peer.read()).contains(&1));
    assert_eq!(Bench::waiters(&peer.0.batches()).len(), 1);
}

#[test]
fn a_stop_finishes_the_uploads_that_make_progress() {
    let mut peer = proxy(Bench::new());
    let (quick, slow) = (long_put(1), long_put(5));
    peer.send(&[quick[..2].concat(), long_put(3)[..2].concat()].concat());
    peer.0.front.at(peer.0.now_ns).step(FrontInput::Stop);
    peer.read();
    peer.send(&[slow[..2].concat(), watch(7, b"k")].concat());
    assert_eq!(resets(&peer.read()), [(7, REFUSED_STREAM)]);
    let (mut frames, mut quick) = (Vec::new(), quick[2..].chunks(5));
    for part in &slow[2..32] {
        assert!(!peer.0.front.is_drained());
        peer.send(&[quick.next().unwrap_or_default().concat(), part.clone()].concat());
        frames.extend(peer.wait(100));
    }
    assert_eq!(resets(&frames), [(3, REFUSED_STREAM), (5, REFUSED_STREAM)]);
    let batches = peer.0.batches();
    peer.0.answer(&batches);
    let frames = peer.read();
    assert!(has_data(&frames, 1) && ended_streams(&frames) == [1]);
    assert!(peer.0.front.is_drained());
}
