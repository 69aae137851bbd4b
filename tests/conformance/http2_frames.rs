//! Tests with frames that are built by hand: what an HTTP/2 library would not send, or not at such a moment. None of it
//! may close the connection.

use crate::abuse::{GOAWAY, greeted};
use crate::http2::packed;
use crate::misbehaving::frames::*;
use crate::raw::{KEEP_ALIVE, RANGE, WATCH, field, framed, get, number};
use crate::server::Server;
use crate::watch_streams::watch_all;
use crate::{container, start};
use quoin_state::rng::Rng;
use quoin_testkit::cluster::Cluster;
use quoin_testkit::wait_until;
use std::io::{BufReader, Read, Write};
use std::net::TcpStream;

const PROTOCOL_ERROR: &str = "reset 1";

struct Client {
    stream: BufReader<TcpStream>,
    decoder: loona_hpack::Decoder<'static>,
    next_id: u32,
    /// The DATA that has arrived on all streams.
    data: Vec<u8>,
    /// What the server has added to the windows of all streams.
    stream_credit: usize,
}

impl Client {
    /// Connects, with windows that no response fills.
    fn connect(server: &Server) -> Client {
        let stream = BufReader::new(greeted(server, &[(INITIAL_WINDOW_SIZE, 1 << 30)]));
        let mut client = Client {
            stream,
            decoder: loona_hpack::Decoder::new(),
            next_id: 1,
            data: Vec::new(),
            stream_credit: 0,
        };
        client.send(&frame(WINDOW_UPDATE, 0, 0, &(1_u32 << 30).to_be_bytes()));
        assert_eq!(client.ask(&call_headers(RANGE)), "0");
        client
    }

    fn send(&mut self, bytes: &[u8]) {
        self.stream
            .get_mut()
            .write_all(bytes)
            .expect("the connection is open");
    }

    fn open(&mut self, block: &[u8]) -> u32 {
        self.next_id += 2;
        self.send(&frame(HEADERS, END_HEADERS, self.next_id - 2, block));
        self.next_id - 2
    }

    /// Reads a frame. If it ends a stream, returns that with its gRPC status, its HTTP status or its reset.
    fn read(&mut self) -> Option<(u32, String)> {
        let integer = |bytes: &[u8]| bytes.iter().fold(0, |sum, it| sum << 8 | u32::from(*it));
        let mut head = [0; 9];
        self.stream
            .read_exact(&mut head)
            .expect("the connection is open");
        let mut payload = vec![0; integer(&head[..3]) as usize];
        self.stream
            .read_exact(&mut payload)
            .expect("the connection is open");
        let (id, ends) = (integer(&head[5..]), head[4] & END_STREAM != 0);
        match head[3] {
            GOAWAY => panic!(
                "the connection is closed: {}",
                String::from_utf8_lossy(&payload)
            ),
            SETTINGS if head[4] & ACK == 0 => self.send(&frame(SETTINGS, ACK, 0, &[])),
            WINDOW_UPDATE if id != 0 => self.stream_credit += integer(&payload) as usize,
            DATA => self.data.extend(payload),
            RST_STREAM if integer(&payload) != 0 => {
                return Some((id, format!("reset {}", integer(&payload))));
            }
            HEADERS => {
                let fields = self.decoder.decode(&payload).expect("valid HPACK");
                let value = |wanted: &[u8]| fields.iter().find(|(name, _)| name == wanted);
                let status = value(b"grpc-status")
                    .or(value(b":status").filter(|(_, code)| ends || code != b"200"));
                return status.map(|(_, code)| (id, String::from_utf8_lossy(code).into_owned()));
            }
            _ => {}
        }
        None
    }

    fn end_of(&mut self, id: u32) -> String {
        loop {
            if let Some((_, end)) = self.read().filter(|(ended, _)| *ended == id) {
                return end;
            }
        }
    }

    /// Makes a serializable get with these headers, and returns how it ends.
    fn ask(&mut self, block: &[u8]) -> String {
        let id = self.open(block);
        self.send(&frame(
            DATA,
            END_STREAM,
            id,
            &framed(&[field(1, b"k"), number(7, 1)].concat()),
        ));
        self.end_of(id)
    }
}

#[test]
fn a_malformed_field_resets_only_its_stream() {
    let server = start();
    let mut client = Client::connect(&server);
    for (name, value) in [
        ("token", "abc.1\n"),
        ("token", "a\0b"),
        ("user-agent", "a\rb"),
        ("Upper-Case", "a"),
        ("a b", "c"),
        ("", "a"),
        ("connection", "close"),
        (":path", RANGE),
        (":unknown", "a"),
    ] {
        // The field enters the table of HPACK, which must stay intact for the later calls.
        let field = kept_header(name.as_bytes(), value.as_bytes());
        for block in [
            [call_headers(RANGE), field.clone()],
            [field, call_headers(RANGE)],
        ] {
            assert_eq!(client.ask(&block.concat()), PROTOCOL_ERROR, "{name}");
        }
    }
    assert_eq!(
        client.ask(&call_headers(RANGE)[1..]),
        PROTOCOL_ERROR,
        "no method"
    );
    let id = client.open(&call_headers(RANGE));
    client.send(&frame(
        HEADERS,
        END_HEADERS,
        id,
        &header(b"trailer", b"without the end"),
    ));
    assert_eq!(client.end_of(id), PROTOCOL_ERROR);
    let with_length = |length: &[u8]| {
        [
            vec![0x83, 0x86],
            header(b":path", b"/v3/kv/range"),
            header(b":authority", b"x"),
            header(b"content-length", length),
        ]
        .concat()
    };
    for length in ["1", "100", "none"] {
        assert_eq!(
            client.ask(&with_length(length.as_bytes())),
            PROTOCOL_ERROR,
            "{length}"
        );
    }
    assert_eq!(client.ask(&call_headers(RANGE)), "0");
}

#[test]
fn a_call_may_have_any_authority_and_the_headers_of_http1() {
    let server = start();
    let mut client = Client::connect(&server);
    for authority in ["http://a:1", "a:1,b:2", "/run/etcd.sock", "[::1", ""] {
        let mut block = [
            vec![0x83, 0x86],
            header(b":path", RANGE.as_bytes()),
            kept_header(b":authority", authority.as_bytes()),
        ]
        .concat();
        for (name, value) in [
            ("content-type", "application/grpc"),
            ("content-length", "none"),
            ("te", "gzip"),
            ("keep-alive", "timeout=5"),
            ("transfer-encoding", "chunked"),
            ("upgrade", "h2c"),
        ] {
            block.extend(kept_header(name.as_bytes(), value.as_bytes()));
        }
        assert_eq!(client.ask(&block), "0", "{authority}");
    }
}

#[test]
fn the_messages_of_refused_watches_may_arrive_late_again_and_again() {
    let mut cluster = Cluster::start(3);
    let survivor = cluster.follower();
    (0..3)
        .filter(|at| *at != survivor)
        .for_each(|at| cluster.kill(at));
    let mut client = Client::connect(cluster.member(survivor));
    let with_leader = |path| [call_headers(path), header(b"hasleader", b"true")].concat();
    wait_until("the member has no leader", || {
        client.ask(&with_leader(RANGE)) == "14"
    });
    for _ in 0..4 {
        let streams = Vec::from_iter((0..1_000).map(|_| client.open(&with_leader(WATCH))));
        assert_eq!(client.end_of(streams[999]), "14");
        for id in streams {
            client.send(&frame(DATA, 0, id, &framed(&field(1, &field(1, b"k")))));
        }
    }
    assert_eq!(client.ask(&call_headers(RANGE)), "0");
}

#[test]
fn the_responses_to_renewals_in_small_frames_wait_until_their_client_reads() {
    let Some((server, _dir)) = container::start(&[]) else {
        return;
    };
    let mut client = Client::connect(&server);
    // While this window is closed, the responses pile up.
    client.send(&settings_frame(CLOSED_WINDOWS));
    let id = client.open(&call_headers(KEEP_ALIVE));
    let renewal = framed(&number(1, 7));
    for count in (1_000..=90_000).step_by(1_000) {
        while count * renewal.len() > 65_535 + client.stream_credit {
            assert_eq!(client.read(), None);
        }
        client.send(&frame(DATA, 0, id, &renewal).repeat(1_000));
    }
    client.send(&frame(DATA, END_STREAM, id, &[]));
    client.data.clear();
    client.send(&settings_frame(&[(INITIAL_WINDOW_SIZE, 1 << 30)]));
    assert_eq!(client.end_of(id), "0");
    assert_eq!(crate::raw::messages(&client.data).len(), 90_000);
}

#[test]
fn compressed_gets_that_use_up_a_turn_begin_no_run() {
    let server = start();
    let mut client = Client::connect(&server);
    let (mut rng, mut frames) = (Rng::new(1), Vec::new());
    // Each length has another cost, so that some of these gets end their turn exactly.
    for key_bytes in (100..1_000).step_by(4) {
        let key = Vec::from_iter((0..key_bytes).map(|_| rng.below(256) as u8));
        let block = [call_headers(RANGE), header(b"grpc-encoding", b"gzip")].concat();
        frames.extend(frame(HEADERS, END_HEADERS, client.next_id, &block));
        frames.extend(frame(
            DATA,
            END_STREAM,
            client.next_id,
            &packed(&field(1, &key)),
        ));
        for _ in 0..40 {
            client.next_id += 2;
            frames.extend(call(client.next_id, RANGE, &get(b"k")));
        }
        client.next_id += 2;
    }
    client.send(&frames);
    assert_eq!(client.end_of(client.next_id - 2), "0");
}

#[test]
fn an_invalid_frame_ends_a_connection_whose_events_wait_for_their_window() {
    let server = start();
    let mut watcher = Client::connect(&server);
    watcher.send(&settings_frame(CLOSED_WINDOWS));
    let id = watcher.open(&call_headers(WATCH));
    watcher.send(&frame(DATA, 0, id, &watch_all(0)));
    // An error needs no window. It arrives once the first message of the watch waits for one.
    watcher.send(&call(id + 2, RANGE, &get(b"")));
    assert_eq!(watcher.end_of(id + 2), "3");
    let update = frame(WINDOW_UPDATE, 0, id, &1_000_u32.to_be_bytes());
    watcher.send(&[update, frame(PING, 0, 0, b"short")].concat());
    let _ = watcher.stream.read_to_end(&mut Vec::new());
    Client::connect(&server);
}
