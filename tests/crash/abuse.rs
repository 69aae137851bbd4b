//! Tests misbehaving clients: each gets an error that it can understand, other clients are not
//! affected, and memory stays bounded.

use crate::link::{Link, OpenLink as _, Response};
use crate::server::{Server, open_tcp, read_all, start, start_with};
use quoin::api::{Error, PutRequest, RangeRequest, Request};
use quoin::client::raw::{Connection, Options};
use quoin::wire;
use std::io::{Read, Write};
use std::time::Duration;

/// Returns the bytes that a client would send for one put.
fn put_bytes(value: &[u8]) -> Vec<u8> {
    let mut connection = Connection::new(Options::default());
    let put = PutRequest::new(b"abuse", value);
    connection
        .request(&Request::Put(put), 1)
        .expect("it can be encoded");
    connection.to_send().to_vec()
}

fn assert_serves(server: &Server) {
    let mut link = server.link();
    link.put(b"well-behaved", b"x").expect("it is served");
}

#[test]
fn other_protocols_are_told_that_they_are_not_served() {
    let server = start();
    let mut http = open_tcp(server.address);
    http.write_all(b"GET /v2/keys HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
        .expect("it is read");
    let response = read_all(&mut http);
    assert!(response.starts_with(b"HTTP/1.1 404 "), "{response:?}");
    let mut tls = open_tcp(server.address);
    tls.write_all(&[0x16, 0x03, 0x01, 0x00, 0x05, 1, 0, 0, 1, 0])
        .expect("it is read");
    let response = read_all(&mut tls);
    assert_eq!(response.first(), Some(&0x15), "an alert: {response:?}");
    assert_serves(&server);
}

#[test]
fn garbage_ends_its_connection_and_no_other() {
    let server = start();
    let mut honest = server.link();
    honest.put(b"before", b"x").expect("it is served");
    let good = put_bytes(b"value");
    let preamble = wire::CLIENT_PREAMBLE_BYTES;
    // Each byte of a valid exchange is changed once; then random bytes are sent.
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 0x41;
        let mut stream = open_tcp(server.address);
        stream.write_all(&bad).expect("it is read");
        // If the changed byte has increased the length, the server waits for more until the client
        // closes its side.
        stream
            .shutdown(std::net::Shutdown::Write)
            .expect("it is open");
        let response = read_all(&mut stream);
        let accepted = response.len() > wire::SERVER_PREAMBLE_BYTES;
        let put = response.get(wire::SERVER_PREAMBLE_BYTES + 8);
        assert!(
            at < preamble || !accepted || put == Some(&wire::Kind::ErrorReply.number()),
            "byte {at} was wrong and the put was served: {response:?}"
        );
    }
    let noise: Vec<u8> = (0..100_000_u32).map(|i| (i * 7 + i / 251) as u8).collect();
    let mut stream = open_tcp(server.address);
    let _ = stream.write_all(&noise);
    read_all(&mut stream);
    honest.put(b"after", b"x").expect("it is served");
}

#[test]
fn truncated_frames_and_vanished_clients_leave_nothing_behind() {
    let server = start();
    let good = put_bytes(&[b'v'; 300]);
    for cut in 0..good.len() {
        let mut stream = open_tcp(server.address);
        stream.write_all(&good[..cut]).expect("it is read");
    }
    assert_serves(&server);
}

#[test]
fn requests_over_the_limits_are_refused_by_their_number() {
    let server = start();
    let mut link = server.link();
    let value = vec![b'v'; 1_600_000];
    let put = |key, value| Request::Put(PutRequest::new(key, value));
    link.request(&put(b"big", &value), 7);
    let (id, _, response) = link.response().expect("it is answered");
    assert_eq!(
        (id, response),
        (7, Response::Refused(Some(Error::RequestTooLarge)))
    );
    link.request(&put(b"", b"x"), 8);
    let (id, _, response) = link.response().expect("it is answered");
    assert_eq!(
        (id, response),
        (8, Response::Refused(Some(Error::EmptyKey)))
    );
    // The connection is still usable, also for a request just below the limit.
    link.put(b"large", &value[..1_500_000])
        .expect("it is served");
    // A frame that no client may send: the server reports the error, then closes the connection.
    let mut stream = open_tcp(server.address);
    let mut bytes = put_bytes(b"v");
    let length = wire::CLIENT_PREAMBLE_BYTES + 4;
    bytes[length..length + 4].copy_from_slice(&u32::MAX.to_le_bytes());
    stream.write_all(&bytes).expect("it is read");
    let response = read_all(&mut stream);
    assert!(
        String::from_utf8_lossy(&response).contains("the limit is"),
        "{response:?}"
    );
    assert_serves(&server);
}

#[test]
fn a_client_that_does_not_read_is_paused_and_others_are_served() {
    let server = start();
    let mut link = server.link();
    let value = vec![b'v'; 1_000_000];
    link.put(b"large", &value).expect("it is served");
    let before = server.resident_kib();
    let mut greedy = Connection::new(Options::default());
    for id in 1..=5_000 {
        let get = RangeRequest::new(b"large", b"");
        greedy
            .request(&Request::Range(get), id)
            .expect("it can be encoded");
    }
    // The client asks for 5 GB of responses, and reads none.
    let mut stream = open_tcp(server.address);
    stream.write_all(greedy.to_send()).expect("it is read");
    for _ in 0..50 {
        link.put(b"other", b"x").expect("it is served");
    }
    let grown = server.resident_kib().saturating_sub(before);
    assert!(grown < 64 * 1024, "memory grew by {grown} KiB");
    // Once the client reads, it gets its responses.
    let mut first = vec![0; 3_000_000];
    stream.read_exact(&mut first).expect("it is answered");
}

#[test]
fn slow_clients_are_served_when_they_are_ready() {
    let server = start();
    let mut stream = open_tcp(server.address);
    stream.set_nodelay(true).expect("a socket");
    for byte in put_bytes(b"slowly") {
        stream.write_all(&[byte]).expect("it is read");
        // The pause is the input: with any length, the response is the same.
        std::thread::sleep(Duration::from_millis(1));
    }
    let mut response = vec![0; wire::SERVER_PREAMBLE_BYTES + wire::FRAME_HEADER_BYTES];
    stream.read_exact(&mut response).expect("it is answered");
    let kind = response[wire::SERVER_PREAMBLE_BYTES + 8];
    assert_eq!(kind, wire::Kind::PutReply.number());
}

#[test]
fn thousands_of_idle_connections_cost_little() {
    const IDLE: usize = 3_000;
    let server = start();
    assert_serves(&server);
    let before = server.resident_kib();
    let mut idle = Vec::new();
    for _ in 0..IDLE {
        let mut stream = open_tcp(server.address);
        stream
            .write_all(&wire::client_preamble())
            .expect("it is read");
        idle.push(stream);
    }
    for stream in &mut idle {
        let mut hello = [0; wire::SERVER_PREAMBLE_BYTES];
        stream.read_exact(&mut hello).expect("it is greeted");
    }
    let per_connection = server.resident_kib().saturating_sub(before) * 1024 / IDLE as u64;
    println!("{per_connection} bytes per idle connection");
    assert!(per_connection < 8 * 1024, "{per_connection} bytes each");
    assert_serves(&server);
    // The idle clients are served as well.
    for at in [0, IDLE - 1] {
        let stream = &mut idle[at];
        let good = put_bytes(b"idle");
        stream
            .write_all(&good[wire::CLIENT_PREAMBLE_BYTES..])
            .expect("it is read");
        let mut header = [0; wire::FRAME_HEADER_BYTES];
        stream.read_exact(&mut header).expect("it is answered");
        assert_eq!(header[8], wire::Kind::PutReply.number());
    }
}

/// Every request within the limits fits in the log, and the others are refused.
#[test]
fn no_request_is_too_large_for_the_log() {
    let flags = ["--max-request-bytes=33554432", "--max-txn-ops=1000000"];
    let server = start_with(&flags);
    let refused = |link: &mut Link, bytes: usize| {
        let value = vec![b'v'; bytes];
        let put = PutRequest::new(b"k", &value);
        match link.call(&Request::Put(put)) {
            Ok((_, Response::Written)) => false,
            Ok((_, Response::Refused(Some(Error::RequestTooLarge)))) => true,
            // A frame longer than the maximum ends the connection.
            Err(_) if bytes > quoin_state::limits::REQUEST_BYTES_CEILING => true,
            other => panic!("{bytes} bytes: {other:?}"),
        }
    };
    // The body of a put consists of the key, the value and a struct of 25 bytes.
    let most = quoin_state::limits::COMMAND_BYTES_MAX - 1 - 25;
    for (bytes, is_refused) in [(most, false), (most + 1, true), (17 << 20, true)] {
        let mut link = server.link();
        assert_eq!(refused(&mut link, bytes), is_refused, "{bytes} bytes");
    }
    // Small operations take more bytes in the log than over HTTP. So this transaction, with a value
    // of 14 MiB and 60,000 reads, is too large.
    let value = "A".repeat(14 * (1 << 20) / 3 * 4);
    let put = format!(r#"{{"requestPut":{{"key":"YQ==","value":"{value}"}}}}"#);
    let reads = vec![r#"{"requestRange":{"key":"YQ=="}}"#; 60_000].join(",");
    let body = format!(r#"{{"success":[{put},{reads}]}}"#);
    let mut stream = open_tcp(server.address);
    write!(
        stream,
        "POST /v3/kv/txn HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
    .expect("it is read");
    let response = String::from_utf8_lossy(&read_all(&mut stream)).into_owned();
    assert!(response.contains("request is too large"), "{response:.200}");
    server.link().put(b"key", b"value").expect("it is served");
}
