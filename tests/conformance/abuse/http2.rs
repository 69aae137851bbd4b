//! Tests floods and half-open streams over HTTP/2.

use super::{GOAWAY, attack, attack_by, flood, greeted};
use crate::misbehaving::crowds;
use crate::misbehaving::floods::{self, FloodOutcome::Accepted, FloodOutcome::Closed};
use crate::misbehaving::frames::*;
use crate::raw::{RANGE, get};
use crate::server::{open_tcp, read_all};
use std::io::{Read, Write};
use std::net::TcpStream;

/// Reads until the response to a call begins.
fn wait_for_answer(stream: &mut TcpStream, id: u32) {
    let mut told = Vec::new();
    let mut scratch = [0; 4096];
    while !told
        .windows(9)
        .any(|part| part[3] == HEADERS && part[5..] == id.to_be_bytes())
    {
        let count = stream.read(&mut scratch).expect("it is answered");
        assert!(count > 0, "{told:?}");
        told.extend_from_slice(&scratch[..count]);
    }
}

#[test]
fn streams_that_are_reset_at_once() {
    flood(48, [floods::reset_streams()], Some(Accepted));
}

#[test]
fn calls_that_are_cancelled_together_leave_the_connection_open() {
    attack(24, |server, _| {
        let mut stream = open_tcp(server.address);
        let mut bytes = greeting(&[]);
        for id in (1..2_000).step_by(2) {
            bytes.extend(call(id, RANGE, &get(b"k")));
            bytes.extend(frame(RST_STREAM, 0, id, &8_u32.to_be_bytes()));
        }
        bytes.extend(call(2_001, RANGE, &get(b"k")));
        stream.write_all(&bytes).expect("it is read");
        wait_for_answer(&mut stream, 2_001);
    });
}

#[test]
fn whole_calls_that_are_reset_at_once() {
    flood(48, [floods::reset_calls()], None);
}

#[test]
fn streams_that_the_server_is_made_to_reset() {
    flood(48, [floods::invalid_streams()], Some(Accepted));
}

#[test]
fn pings_without_end() {
    flood(24, floods::pings(), None);
}

#[test]
fn settings_without_end_on_a_connection_with_many_streams() {
    flood(48, floods::settings(), None);
}

#[test]
fn headers_that_never_end() {
    flood(24, floods::endless_headers(), Some(Closed));
}

#[test]
fn headers_that_unpack_to_much_more() {
    attack_by(24, crowds::EXPANDING_HEADERS);
}

#[test]
fn headers_too_long_are_refused_and_the_connection_lives() {
    attack(24, |server, _| {
        let mut stream = greeted(server, &[]);
        let long = [call_headers(RANGE), header(b"x", &[b'a'; 15_900])].concat();
        let (first, rest) = long.split_at(16_000);
        let mut bytes = frame(HEADERS, END_STREAM, 1, first);
        bytes.extend(frame(CONTINUATION, 0, 1, rest));
        bytes.extend(frame(
            CONTINUATION,
            END_HEADERS,
            1,
            &header(b"y", &[b'b'; 1_000]),
        ));
        bytes.extend(call(3, RANGE, &get(b"k")));
        stream.write_all(&bytes).expect("it is read");
        wait_for_answer(&mut stream, 3);
    });
}

#[test]
fn small_frames_without_end() {
    flood(24, floods::small_frames(), None);
}

#[test]
fn answers_that_are_taken_byte_by_byte() {
    flood(48, [floods::tiny_windows()], None);
}

#[test]
fn streams_without_end_on_many_connections() {
    attack_by(512, crowds::SILENT_STREAMS);
}

#[test]
fn messages_of_which_only_a_part_comes() {
    attack_by(320, crowds::PARTIAL_MESSAGES);
}

#[test]
fn what_is_no_frame_ends_the_connection() {
    attack(24, |server, _| {
        let too_long = [&[0xff, 0xff, 0xff, DATA, 0, 0, 0, 0, 1][..], &[0; 100]].concat();
        for bytes in [
            too_long,
            frame(DATA, 0, 0, b"no stream"),
            frame(PING, 0, 0, b"short"),
            frame(SETTINGS, 0, 0, b"seven b"),
            frame(SETTINGS, 0, 0, &[0, 5, 0, 0, 0, 1]),
            frame(HEADERS, END_HEADERS, 2, &call_headers(RANGE)),
            frame(HEADERS, END_HEADERS, 1, &[0xff; 20]),
            frame(CONTINUATION, END_HEADERS, 1, &call_headers(RANGE)),
            frame(WINDOW_UPDATE, 0, 0, &[0; 4]),
            frame(WINDOW_UPDATE, 0, 0, &[0x7f, 0xff, 0xff, 0xff]),
            [
                frame(HEADERS, 0, 1, &call_headers(RANGE)),
                frame(PING, 0, 0, b"pingping"),
            ]
            .concat(),
        ] {
            let mut stream = greeted(server, &[]);
            stream.write_all(&bytes).expect("it is read");
            let told = read_all(&mut stream);
            let leave = told
                .windows(9)
                .any(|part| part[3] == GOAWAY && part[5..] == [0; 4]);
            assert!(leave, "{:?}: {told:?}", &bytes[..9]);
        }
        let mut noise = open_tcp(server.address);
        noise.write_all(PREFACE).expect("it is read");
        let bytes: Vec<u8> = (0..100_000_u32).map(|i| (i * 7 + i / 251) as u8).collect();
        let _ = noise.write_all(&bytes);
        read_all(&mut noise);
    });
}
