//! Tests time limits: incomplete requests end after a limited time, idle connections may stay.

use super::call_once;
use crate::misbehaving::frames::*;
use crate::raw::{PUT, RANGE, get, put};
use crate::server::{Server, open_tcp};
use crate::start;
use quoin::api::{PutRequest, RangeRequest, Request};
use quoin::client::raw::{Connection, Options};
use quoin_testkit::PATIENCE;
use socket2::{Domain, Socket, Type};
use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

/// The length of the response that is read slowly.
const LARGE: usize = 1_000_000;
/// The bytes of an upload that are sent at a time.
const UPLOAD_STEP: usize = 1_000;

/// Discards what has arrived; returns whether the server has closed the connection, or has reset stream 1 of HTTP/2.
fn has_ended(mut stream: &TcpStream) -> bool {
    stream.set_nonblocking(true).expect("a socket");
    let mut arrived = Vec::new();
    let read = stream.read_to_end(&mut arrived);
    stream.set_nonblocking(false).expect("a socket");
    let reset = &frame(RST_STREAM, 0, 1, &[0; 4])[..9];
    match read.map_err(|error| error.kind()) {
        Ok(_) | Err(ErrorKind::ConnectionReset) => true,
        Err(ErrorKind::WouldBlock) => arrived.windows(9).any(|part| part == reset),
        Err(error) => panic!("{error}"),
    }
}

/// Sends a request on a connection with a small receive buffer, so that the server can send hardly
/// more than the client reads.
fn ask_slowly(server: &Server, request: &[u8]) -> TcpStream {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.set_recv_buffer_size(2_048).expect("a socket");
    socket.connect(&server.address.into()).expect("it serves");
    let mut stream = TcpStream::from(socket);
    stream.set_read_timeout(Some(PATIENCE)).expect("a socket");
    stream.write_all(request).expect("it is read");
    read_each(std::slice::from_mut(&mut stream), 1_000);
    stream
}

fn read_each(streams: &mut [TcpStream], bytes: usize) {
    for stream in streams {
        let read = stream.read_exact(&mut vec![0; bytes]);
        read.expect("a client that reads is not closed");
    }
}

/// Returns a request to the gateway over HTTP/2 whose body is incomplete.
fn half_posted(path: &str) -> Vec<u8> {
    let (path, host) = (
        header(b":path", path.as_bytes()),
        header(b":authority", b"x"),
    );
    // ":method: POST" and ":scheme: http" are in the static table.
    let head = [vec![0x83, 0x86], path, host].concat();
    let head = frame(HEADERS, END_HEADERS, 1, &head);
    [greeting(&[]), head, frame(DATA, 0, 1, b"{")].concat()
}

/// Returns a put of [`LARGE`] bytes in each protocol.
fn long_uploads() -> [Vec<u8>; 3] {
    let value = [b'v'; LARGE];
    let message = put(b"k", &value);
    let data = message
        .chunks(16_000)
        .flat_map(|part| frame(DATA, 0, 1, part));
    // The server's first frame has the settings that this acknowledges.
    let two = [
        greeting(&[]),
        frame(SETTINGS, ACK, 0, &[]),
        open_call(1, PUT),
        data.collect(),
    ];
    let head = format!("POST /v3/kv/put HTTP/1.1\r\nHost: x\r\nContent-Length: {LARGE}\r\n\r\n");
    let mut native = Connection::new(Options::default());
    let encoded = native.request(&Request::Put(PutRequest::new(b"k", &value)), 1);
    encoded.expect("a short value");
    [
        two.concat(),
        [head.as_bytes(), &value].concat(),
        native.to_send().to_vec(),
    ]
}

#[test]
fn half_of_something_is_given_half_a_minute() {
    let server = start();
    let unfinished: Vec<(&str, Vec<u8>)> = vec![
        ("half a preface", PREFACE[..20].to_vec()),
        ("half a frame's head", [greeting(&[]), vec![0, 0]].concat()),
        (
            "half a frame",
            [greeting(&[]), frame(PING, 0, 0, b"pingping")[..12].to_vec()].concat(),
        ),
        (
            "half of a call's headers",
            [greeting(&[]), frame(HEADERS, 0, 1, &call_headers(RANGE))].concat(),
        ),
        (
            "a part of a frame of headers",
            [
                greeting(&[]),
                frame(HEADERS, END_HEADERS, 1, &call_headers(RANGE))[..30].to_vec(),
            ]
            .concat(),
        ),
        (
            "a call without its message",
            [
                greeting(&[]),
                frame(HEADERS, END_HEADERS, 1, &call_headers(PUT)),
            ]
            .concat(),
        ),
        (
            "half a message",
            [
                greeting(&[]),
                frame(HEADERS, END_HEADERS, 1, &call_headers(PUT)),
                frame(DATA, 0, 1, &[0, 0, 0, 1, 0, 10]),
            ]
            .concat(),
        ),
        (
            "half a head of HTTP/1.1",
            b"GET /health HTTP/1.1\r\nHo".to_vec(),
        ),
        (
            "half a head behind a request",
            b"GET /livez HTTP/1.1\r\nHost: x\r\n\r\n".to_vec(),
        ),
        (
            "half a body",
            b"POST /v3/kv/put HTTP/1.1\r\nHost: x\r\nContent-Length: 99\r\n\r\n{".to_vec(),
        ),
        (
            "half a message of a stream",
            b"POST /v3/watch HTTP/1.1\r\nHost: x\r\nContent-Length: 99\r\n\r\n{\"crea".to_vec(),
        ),
        ("half a body over HTTP/2", half_posted("/v3/kv/put")),
        ("half a line over HTTP/2", half_posted("/v3/watch")),
    ];
    // These clients have no incomplete request, so their idle connections stay open.
    let mut idle_two = open_tcp(server.address);
    let mut begin = greeting(&[]);
    begin.extend(call(1, RANGE, &get(b"k")));
    idle_two.write_all(&begin).expect("it is read");
    let mut idle_one = open_tcp(server.address);
    let health = b"GET /health HTTP/1.1\r\nHost: x\r\n\r\n";
    idle_one.write_all(health).expect("it is read");

    let mut steady = open_tcp(server.address);
    let begin = b"POST /v3/lease/keepalive HTTP/1.1\r\nHost: x\r\n\
        Transfer-Encoding: chunked\r\n\r\n9\r\n{\"ID\":\"1\"\r\n";
    steady.write_all(begin).expect("it is read");
    call_once(&server, PUT, put(b"large", &[b'v'; LARGE]));
    let window = 1 << 24_u32;
    let two = [
        greeting(&[(4, window)]),
        frame(WINDOW_UPDATE, 0, 0, &window.to_be_bytes()),
        call(1, RANGE, &get(b"large")),
    ];
    let one = b"POST /v3/kv/range HTTP/1.1\r\nHost: x\r\nContent-Length: 18\r\n\r\n\
        {\"key\":\"bGFyZ2U=\"}";
    let mut native = Connection::new(Options::default());
    let range = RangeRequest::new(b"large", b"");
    let encoded = native.request(&Request::Range(range), 1);
    encoded.expect("a short key");
    let mut slow = [&two.concat()[..], one, native.to_send()].map(|it| ask_slowly(&server, it));

    let mut uploads = long_uploads().map(|bytes| (open_tcp(server.address), VecDeque::from(bytes)));
    let mut upload_more = || {
        for (stream, bytes) in &mut uploads {
            let part = Vec::from_iter(bytes.drain(..bytes.len().min(UPLOAD_STEP)));
            stream
                .write_all(&part)
                .expect("an upload that makes progress is not cut off");
        }
    };
    upload_more();

    // These begin last, so when they have ended, the limit has passed for all the others, too.
    let mut streams = Vec::new();
    for (name, bytes) in unfinished {
        let mut stream = open_tcp(server.address);
        stream.write_all(&bytes).expect("it is read");
        if name == "half a head behind a request" {
            let mut response = [0; 8];
            stream.read_exact(&mut response).expect("it is answered");
            stream.write_all(b"GET /li").expect("it is read");
        }
        streams.push((name, stream));
    }
    let (begun, mut rest) = (Instant::now(), LARGE - 1_000);
    while let Some((name, _)) = streams.first() {
        assert!(
            begun.elapsed() < PATIENCE,
            "{name} is waited for without end"
        );
        // The pause makes the clients slow: they read 2 KB a second at most.
        thread::sleep(Duration::from_millis(100));
        read_each(&mut slow, 200);
        rest -= 200;
        upload_more();
        // This completes a message, and begins the next one.
        let next = b"a\r\n}{\"ID\":\"1\"\r\n";
        steady.write_all(next).expect("the stream is open");
        streams.retain(|(_, stream)| !has_ended(stream));
    }
    read_each(&mut slow, rest);
    assert!(uploads.iter().all(|(stream, _)| !has_ended(stream)));
    assert!(!has_ended(&steady), "each message was complete in time");
    assert!(!has_ended(&idle_two), "HTTP/2 may be idle");
    assert!(!has_ended(&idle_one), "HTTP/1.1 may be idle");
    idle_one.write_all(health).expect("it is read");
    let mut response = [0; 12];
    idle_one.read_exact(&mut response).expect("it is answered");
    assert_eq!(&response, b"HTTP/1.1 200");
}
