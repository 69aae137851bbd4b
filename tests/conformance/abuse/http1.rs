//! Tests HTTP/1.1 clients that send endless requests, or many requests without reading the
//! responses.

use super::{attack, attack_by, flood};
use crate::misbehaving::crowds;
use crate::misbehaving::floods::{self, FloodOutcome::Closed};
use crate::server::{open_tcp, read_all};
use std::io::{Read, Write};

fn status(response: &[u8]) -> Option<&str> {
    let line = response.strip_prefix(b"HTTP/1.1 ")?;
    std::str::from_utf8(line.first_chunk::<3>()?).ok()
}

#[test]
fn heads_without_end() {
    flood(24, floods::endless_heads(), Some(Closed));
    flood(24, [floods::empty_lines()], None);
}

#[test]
fn a_head_too_long_is_refused_in_words() {
    attack(24, |server, _| {
        let mut stream = open_tcp(server.address);
        let head = format!("GET /health HTTP/1.1\r\nx: {}\r\n\r\n", "a".repeat(100_000));
        let _ = stream.write_all(head.as_bytes());
        assert_eq!(status(&read_all(&mut stream)), Some("431"));
    });
}

#[test]
fn bodies_without_end() {
    flood(40, floods::endless_bodies(), None);
}

#[test]
fn requests_that_are_sent_and_never_heard() {
    flood(24, floods::pipelined_requests(), None);
}

#[test]
fn many_heads_of_which_only_a_part_comes() {
    attack_by(140, crowds::PARTIAL_HEADS);
}

#[test]
fn streams_of_the_gateway_that_are_not_read() {
    attack(48, |server, pace| {
        let ran =
            floods::unread_gateway_stream().run_while(server.address, pace.begin(floods::DURATION));
        ran.expect("the head is read");
        let mut other = open_tcp(server.address);
        let health = b"GET /health HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
        other.write_all(health).expect("it is read");
        let mut response = String::new();
        other.read_to_string(&mut response).expect("it is answered");
        assert!(response.contains(r#""health":"true""#), "{response}");
    });
}

#[test]
fn events_that_a_thousand_clients_of_the_gateway_do_not_read() {
    attack_by(220, crowds::UNREAD_GATEWAY_EVENTS);
}
