//! Tests time limits: incomplete requests end after a limited time, idle connections may stay.

use super::call_once;
use crate::misbehaving::frames::*;
use crate::raw::{PUT, RANGE, get, put};
use crate::server::{Server, open_tcp};
use crate::start;
use quoin::api::{RangeRequest, Request};
use quoin::client::raw::{Connection, Options};
use socket2::{Domain, Socket, Type};
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

/// The length of the response that is read slowly.
const LARGE: usize = 1_000_000;

/// Returns whether the server closes the connection by that time.
fn ends(stream: &mut TcpStream, by: Instant) -> bool {
    let mut scratch = [0; 4096];
    loop {
        let left = by.saturating_duration_since(Instant::now());
        let left = left.max(Duration::from_millis(1));
        stream.set_read_timeout(Some(left)).expect("a socket");
        match stream.read(&mut scratch) {
            Ok(0) => return true,
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::ConnectionReset => return true,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
            Err(error) => panic!("{error}"),
        }
    }
}

/// Sends a request on a connection with a small receive buffer, so that the server can send hardly
/// more than the client reads.
fn ask_slowly(server: &Server, request: &[u8]) -> TcpStream {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.set_recv_buffer_size(2_048).expect("a socket");
    socket.connect(&server.address.into()).expect("it serves");
    let mut stream = TcpStream::from(socket);
    stream.write_all(request).expect("it is read");
    stream
}

/// Reads 2 KB per second until `until`, then the rest of the response.
fn read_slowly(mut stream: TcpStream, until: Instant) {
    let mut read = 0;
    while read < LARGE {
        let mut scratch = [0; 200];
        let count = stream.read(&mut scratch).expect("the server sends on");
        assert!(count > 0, "the server has closed it after {read} bytes");
        read += count;
        if Instant::now() < until {
            thread::sleep(Duration::from_millis(100));
        }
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
    let mut streams = Vec::new();
    for (name, bytes) in unfinished {
        let mut stream = open_tcp(server.address);
        stream.write_all(&bytes).expect("it is read");
        if name == "half a head behind a request" {
            let mut response = [0; 8];
            stream.read_exact(&mut response).expect("it is answered");
            std::thread::sleep(Duration::from_millis(100));
            stream.write_all(b"GET /li").expect("it is read");
        }
        streams.push((name, stream));
    }
    // These clients have no incomplete request, so their idle connections stay open.
    let mut idle_two = open_tcp(server.address);
    let mut begin = greeting(&[]);
    begin.extend(call(1, RANGE, &get(b"k")));
    idle_two.write_all(&begin).expect("it is read");
    let mut idle_one = open_tcp(server.address);
    let health = b"GET /health HTTP/1.1\r\nHost: x\r\n\r\n";
    idle_one.write_all(health).expect("it is read");

    let begun = Instant::now();
    let mut steady = open_tcp(server.address);
    let begin = b"POST /v3/lease/keepalive HTTP/1.1\r\nHost: x\r\n\
        Transfer-Encoding: chunked\r\n\r\n9\r\n{\"ID\":\"1\"\r\n";
    steady.write_all(begin).expect("it is read");
    let steady = thread::spawn(move || {
        // Each message is completed within a second, and at once followed by a part of the next one.
        while begun.elapsed() < Duration::from_secs(35) {
            thread::sleep(Duration::from_secs(1));
            let next = b"a\r\n}{\"ID\":\"1\"\r\n";
            steady.write_all(next).expect("the stream is open");
        }
        assert!(!ends(&mut steady, Instant::now()), "the stream is open");
    });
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
    let slow = [&two.concat()[..], one, native.to_send()].map(|request| {
        let stream = ask_slowly(&server, request);
        thread::spawn(move || read_slowly(stream, begun + Duration::from_secs(35)))
    });
    for (name, stream) in &mut streams {
        let ended = ends(stream, begun + Duration::from_secs(36));
        assert!(ended, "{name} is waited for without end");
    }
    assert!(!ends(&mut idle_two, Instant::now()), "HTTP/2 may be idle");
    assert!(!ends(&mut idle_one, Instant::now()), "HTTP/1.1 may be idle");
    idle_one.write_all(health).expect("it is read");
    let mut response = [0; 12];
    let limit = Some(Duration::from_secs(10));
    idle_one.set_read_timeout(limit).expect("a socket");
    idle_one.read_exact(&mut response).expect("it is answered");
    assert_eq!(&response, b"HTTP/1.1 200");
    for slow in slow {
        slow.join().expect("a client that reads is not closed");
    }
    steady.join().expect("each message was complete in time");
}
