//! Sends etcd and quoin the same odd frames beside a watch. Behind a proxy, that watch belongs to another client, so it
//! must survive on quoin wherever it does on etcd.

use crate::abuse::{GOAWAY, greeted};
use crate::misbehaving::frames::*;
use crate::raw::{PUT, RANGE, WATCH, get, put};
use crate::server::open_tcp;
use crate::server::ports::free_address;
use crate::start_with;
use crate::watch_streams::watch_all;
use quoin_testkit::Etcd;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

const PADDED: u8 = 8;
const HAS_PRIORITY: u8 = 32;
const FEW_STREAMS: &str = "--max-concurrent-streams=5";

/// Returns the kind, stream and payload of the next frame; `None` once the server ends the connection.
fn read_frame(socket: &mut TcpStream) -> Option<(u8, u32, Vec<u8>)> {
    let mut head = [0; 9];
    socket.read_exact(&mut head).ok()?;
    let [high, middle, low, kind, _, stream @ ..] = head;
    let mut payload = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
    socket.read_exact(&mut payload).ok()?;
    (kind != GOAWAY).then_some((kind, u32::from_be_bytes(stream), payload))
}

fn await_frame(socket: &mut TcpStream, kind: u8, stream: u32) -> Option<Vec<u8>> {
    let mut frames = std::iter::from_fn(|| read_frame(socket));
    frames
        .find(|it| (it.0, it.1) == (kind, stream))
        .map(|it| it.2)
}

/// Returns whether a watch on stream 1 gets an event after these frames.
fn watch_survives(server: SocketAddr, odd: &[u8]) -> bool {
    let mut socket = open_tcp(server);
    let watch = [open_call(1, WATCH), frame(DATA, 0, 1, &watch_all(0))];
    let begin = [greeting(&[]), frame(SETTINGS, ACK, 0, &[]), watch.concat()];
    socket.write_all(&begin.concat()).expect("it is read");
    await_frame(&mut socket, DATA, 1).expect("the watch is created");
    let sent = socket.write_all(&[odd, &call(1_001, PUT, &put(b"k", b"v"))].concat());
    sent.is_ok() && await_frame(&mut socket, DATA, 1).is_some()
}

#[rustfmt::skip]
fn odd_frames() -> Vec<(&'static str, Vec<u8>)> {
    let cancel = |stream| frame(RST_STREAM, 0, stream, &8_u32.to_be_bytes());
    let update = |stream, bytes: u32| frame(WINDOW_UPDATE, 0, stream, &bytes.to_be_bytes());
    let open = |further: Vec<u8>| [open_call(3, WATCH), further].concat();
    let ended = |further| open([frame(DATA, END_STREAM, 3, &[]), further].concat());
    let reset = |further| open([cancel(3), further].concat());
    let head = |flags, block: &[&[u8]]| frame(HEADERS, END_HEADERS | flags, 3, &block.concat());
    let with_field = |name: &[u8], value: &[u8]| head(0, &[&call_headers(RANGE), &header(name, value)]);
    let long_field = frame(CONTINUATION, 0, 3, &header(b"x", &[b'a'; 15_000]));
    vec![
        ("a window update of 0", open(update(3, 0))),
        ("a window above 2^31", open(update(3, u32::MAX >> 1))),
        ("a window update before its stream", update(3, 1)),
        ("a window update after a reset", reset(update(3, 1))),
        ("a window update of 0 after a reset", reset(update(3, 0))),
        ("data before its stream", frame(DATA, 0, 3, b"early")),
        ("data on a stream of the server", frame(DATA, 0, 2, b"even")),
        ("data after the end", ended(frame(DATA, 0, 3, b"late"))),
        ("a second end", ended(frame(DATA, END_STREAM, 3, &[]))),
        ("data after a reset", reset(frame(DATA, 0, 3, b"late"))),
        ("data beyond the window", [call(3, RANGE, &get(b"k")), frame(DATA, 0, 3, &[0; 16_000]).repeat(9)].concat()),
        ("only padding", open(frame(DATA, PADDED, 3, &[3, 0, 0, 0]))),
        ("a reset before its stream", cancel(3)),
        ("a second reset", reset(cancel(3))),
        ("an unknown reason for a reset", open(frame(RST_STREAM, 0, 3, &[0x77; 4]))),
        ("a stream that depends on itself", open(frame(PRIORITY, 0, 3, &[0, 0, 0, 3, 1]))),
        ("headers that depend on themselves", head(HAS_PRIORITY, &[&[0, 0, 0, 3, 1], &call_headers(RANGE)])),
        ("padded headers", head(PADDED, &[&[2], &call_headers(RANGE), &[0, 0]])),
        ("no fields", head(END_STREAM, &[])),
        ("a name in upper case", with_field(b"Upper", b"a")),
        ("a line break in a value", with_field(b"token", b"a\nb")),
        ("a field of HTTP/1.1", with_field(b"connection", b"close")),
        ("a second path", with_field(b":path", b"/")),
        ("45 kB of fields", [frame(HEADERS, 0, 3, &call_headers(RANGE)), long_field.repeat(3), frame(CONTINUATION, END_HEADERS, 3, &[])].concat()),
        ("trailers", open(head(END_STREAM, &[&header(b"a", b"b")]))),
        ("too many streams", (3..23).step_by(2).map(|id| open_call(id, WATCH)).chain((3..23).step_by(2).map(cancel)).flatten().collect()),
        ("an unknown frame", frame(0x77, 0x77, 1, b"unknown")),
        ("a priority of RFC 9218", frame(0x10, 0, 0, b"\0\0\0\0u=1")),
        ("an unknown setting", settings_frame(&[(0x77, 1)])),
        ("no table for fields", settings_frame(&[(1, 0)])),
        ("a second acknowledgement of settings", frame(SETTINGS, ACK, 0, &[])),
        ("a reply to no ping", frame(PING, ACK, 0, b"pingping")),
        ("the client's leave", frame(GOAWAY, 0, 0, &[0; 8])),
    ]
}

#[test]
fn a_watch_survives_odd_frames_wherever_it_does_on_etcd() {
    let Some(etcd) = Etcd::find() else {
        return;
    };
    let etcd = etcd.start_at(free_address(), &[FEW_STREAMS]);
    let server = start_with(&[FEW_STREAMS]);
    let mut compared = 0;
    for (name, frames) in odd_frames() {
        let on_etcd = watch_survives(etcd.address, &frames);
        let on_quoin = watch_survives(server.address, &frames);
        println!("{name}: etcd {on_etcd}, quoin {on_quoin}");
        assert!(on_quoin || !on_etcd, "{name}");
        compared += usize::from(on_etcd);
    }
    assert!(compared > 25, "{compared}");
    assert!(!watch_survives(
        server.address,
        &frame(PING, 0, 0, b"short")
    ));
}

#[test]
fn a_silent_client_is_pinged_and_disconnected_when_it_stops_answering() {
    let server = start_with(&[
        "--grpc-keepalive-interval=1s",
        "--grpc-keepalive-timeout=3s",
    ]);
    let mut socket = greeted(&server, &[]);
    for _ in 0..5 {
        let payload = await_frame(&mut socket, PING, 0).expect("it pings");
        let pong = frame(PING, ACK, 0, &payload);
        socket.write_all(&pong).expect("it is read");
    }
    server.wait_for_log("was disconnected: it has not answered a ping");
}
