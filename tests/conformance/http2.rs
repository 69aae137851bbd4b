//! Tests edge cases of gRPC over HTTP/2: what is refused, what is bounded, and what must not affect
//! other calls.

use super::raw::{
    self, HEALTH, KEEP_ALIVE, LOCK, OBSERVE, PUT, RANGE, RANGE_STREAM, SNAPSHOT, WATCH, Windows,
    call, connect, connect_with, expect_ok, field, fields, finished, framed, get, grpc_status,
    number, open, put, request, run, send,
};
use super::start;
use super::watch_streams::{WIDE_OPEN, WatchCall, watch_all};
use crate::abuse::{GOAWAY, greeted};
use crate::misbehaving::frames;
use flate2::Compression;
use flate2::write::GzEncoder;
use h2::Reason;
use http::Request;
use quoin_state::limits;
use quoin_testkit::limits::{assert_in_time, within_fixed_limit};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

const HEALTH_WATCH: &str = "/grpc.health.v1.Health/Watch";
const DEFRAGMENT: &str = "/etcdserverpb.Maintenance/Defragment";

#[test]
fn what_is_no_call_is_refused_with_a_reason() {
    let server = start();
    run(async {
        let (client, _) = connect(server.address).await;
        for (path, message) in [
            (
                "/etcdserverpb.KV/Nothing",
                "unknown method Nothing for service etcdserverpb.KV",
            ),
            ("/some.Service/Range", "unknown service some.Service"),
        ] {
            let answer = call(&client, path, get(b"k")).await;
            assert_eq!(grpc_status(&answer), (Some("12"), Some(message)));
        }
        let (cut, not_text) = (&b"\x0a\x05k"[..], b"\x0a\x01\xff");
        let is_cut = "proto: cannot parse invalid wire-format data";
        let is_not_text = "string field contains invalid UTF-8";
        let unary = "grpc: error unmarshalling request";
        let stream = "grpc: failed to unmarshal the received message";
        for (path, message, begin, end) in [
            (PUT, cut, unary, is_cut),
            (HEALTH, not_text, unary, is_not_text),
            ("/etcdserverpb.Cluster/MemberList", cut, unary, is_cut),
            ("/etcdserverpb.Cluster/MemberAdd", cut, unary, is_cut),
            (DEFRAGMENT, cut, unary, is_cut),
            (WATCH, cut, stream, is_cut),
            (KEEP_ALIVE, b"\x08\x80\x80", stream, is_cut),
            (RANGE_STREAM, cut, stream, is_cut),
            (OBSERVE, cut, stream, is_cut),
            (SNAPSHOT, cut, stream, is_cut),
            (HEALTH_WATCH, not_text, stream, is_not_text),
        ] {
            let answer = call(&client, path, framed(message)).await;
            let text = format!("{begin}: {end}");
            assert_eq!(grpc_status(&answer), (Some("13"), Some(&*text)), "{path}");
        }
        // Unknown protobuf groups are skipped.
        let group = b"\x6b\x08\x05\x63\x64\x6c";
        let message = [&field(1, b"g")[..], group, &field(2, b"v")].concat();
        expect_ok(&call(&client, PUT, framed(&message)).await);
        let answer = call(&client, RANGE, get(b"g")).await;
        assert!(answer.bytes.ends_with(b"\x2a\x01v\x20\x01"), "{answer:?}");
        // No message, half a prefix, half of a message, or one message too many.
        let none =
            "cardinality violation: received no request message from non-client-streaming RPC";
        let several = "cardinality violation: received multiple request messages for \
                       non-client-streaming RPC";
        let two = get(b"k").repeat(2);
        for (path, body, code, text) in [
            (PUT, &b""[..], "2", "EOF"),
            (PUT, b"\0\0", "2", "EOF"),
            (PUT, b"\0\0\0\0\x02a", "2", "unexpected EOF"),
            (LOCK, b"", "2", "EOF"),
            (KEEP_ALIVE, b"\0\0\0\0\x02a", "13", "unexpected EOF"),
            (RANGE_STREAM, b"", "13", none),
            (OBSERVE, b"", "13", none),
            (HEALTH_WATCH, b"", "13", none),
            (RANGE_STREAM, &two, "13", several),
            (OBSERVE, &two, "13", several),
            (HEALTH_WATCH, &two, "13", several),
            (PUT, &two, "0", ""),
        ] {
            let answer = call(&client, path, body.to_vec()).await;
            assert_eq!(
                grpc_status(&answer),
                (Some(code), Some(text)),
                "{path} {body:?}"
            );
        }

        expect_ok(&call(&client, PUT, put(b"k", b"v")).await);
    });
}

#[test]
fn what_is_not_grpc_is_told_so_in_its_words() {
    // The client port then serves no pages.
    let server = super::start_with(&["--listen-client-http-urls=http://127.0.0.1:0"]);
    run(async {
        let (client, _) = connect(server.address).await;
        let plain = Request::post("http://quoin/v3/kv/range").header("content-type", "text/plain");
        let page = Request::get("http://quoin/health");
        let got = Request::get(format!("http://quoin{RANGE}"))
            .header("content-type", "application/grpc+proto");
        // The timeout is invalid, too, but the content type is checked first.
        let both = plain_timed("text/plain", "1");
        for (request, http, content, code, text) in [
            (
                plain,
                415,
                "application/grpc",
                "3",
                r#"invalid gRPC request content-type "text/plain""#,
            ),
            (
                page,
                415,
                "application/grpc",
                "3",
                r#"invalid gRPC request content-type """#,
            ),
            (
                both,
                415,
                "application/grpc",
                "3",
                r#"invalid gRPC request content-type "text/plain""#,
            ),
            (
                got,
                405,
                "application/grpc+proto",
                "13",
                r#"Received a HEADERS frame with :method "GET" which should be POST"#,
            ),
        ] {
            let answer = finished(open(&client, request).await).await;
            assert_eq!(answer.http, http);
            assert_eq!(answer.content.as_deref(), Some(content));
            assert_eq!(grpc_status(&answer), (Some(code), Some(text)));
        }
        // The response has the same content type as the call.
        for (asked, answered) in [
            ("application/grpc", "application/grpc"),
            ("application/grpc+", "application/grpc"),
            ("application/grpc+proto", "application/grpc+proto"),
            ("application/grpc;proto", "application/grpc+proto"),
        ] {
            for path in [PUT, "/etcdserverpb.KV/Nothing"] {
                let request =
                    Request::post(format!("http://quoin{path}")).header("content-type", asked);
                let answer = raw::ask(&client, request, put(b"k", b"v")).await;
                assert_eq!(answer.content.as_deref(), Some(answered), "{asked} {path}");
            }
        }
    });
}

/// Returns a compressed message with its prefix.
pub fn packed(message: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(message).expect("memory");
    let mut out = framed(&encoder.finish().expect("memory"));
    out[0] = 1;
    out
}

#[test]
fn compressed_messages_are_read() {
    let server = start();
    run(async {
        let (client, _) = connect(server.address).await;
        let encoded = |path: &str, encoding: &str| request(path).header("grpc-encoding", encoding);
        let ask = async |encoding: &str, body: Vec<u8>| {
            raw::ask(&client, encoded(PUT, encoding), body).await
        };
        let value = vec![b'z'; 100_000];
        let message = [field(1, b"z"), field(2, &value)].concat();
        expect_ok(&ask("gzip", packed(&message)).await);
        let read = call(&client, RANGE, get(b"z")).await;
        assert!(read.bytes.len() > value.len());
        // A message need not be compressed, although the call names an encoding.
        expect_ok(&ask("gzip", put(b"k", b"v")).await);
        // In a stream, each message is checked separately.
        let create = &watch_all(0)[5..];
        let both = [packed(create), watch_all(0)].concat();
        let mut watching = WatchCall::begin(&client, encoded(WATCH, "gzip"), both).await;
        for _ in 0..2 {
            let created = watching.message().await;
            assert!(created.ends_with(&[24, 1]), "{created:?}");
        }
        // A long message is decompressed on another thread, and the next one waits for it. An unknown
        // field makes the first message long.
        let mut state = 1_u32;
        let noise = std::iter::repeat_with(|| {
            state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            (state >> 24) as u8
        });
        let noise: Vec<u8> = noise.take(100_000).collect();
        let long = [number(1, 7), field(15, &noise)].concat();
        let both = [packed(&long), framed(&number(1, 8))].concat();
        let mut renewing = WatchCall::begin(&client, encoded(KEEP_ALIVE, "gzip"), both).await;
        for lease in [7, 8] {
            let renewed = renewing.message().await;
            let id = fields(&renewed).find(|(number, _)| *number == 2);
            assert_eq!(id.and_then(|(_, id)| id.number()), Some(lease));
        }
        let bomb = packed(&vec![0; 64 << 20]);
        // The server stops at the limit, so it never notices that the second half is damaged.
        let mut damaged = bomb.clone();
        damaged[bomb.len() / 2..].fill(0xff);
        for bomb in [bomb, damaged] {
            let too_long = "grpc: received message after decompression larger than max 2097152";
            let answer = ask("gzip", bomb).await;
            assert_eq!(grpc_status(&answer), (Some("8"), Some(too_long)));
        }
        let mut odd = put(b"k", b"v");
        odd[0] = 2;
        let mut cut = packed(&message);
        cut.truncate(cut.len() - 3);
        let length = cut.len() as u32 - 5;
        cut[1..5].copy_from_slice(&length.to_be_bytes());
        let mut garbage = framed(b"garbage");
        garbage[0] = 1;
        for (encoding, body, code, text) in [
            (
                "identity",
                packed(&message),
                "13",
                "grpc: compressed flag set with identity or empty encoding",
            ),
            (
                "gzip",
                odd,
                "13",
                "grpc: received unexpected payload format 2",
            ),
            (
                "gzip",
                cut,
                "13",
                "grpc: failed to read decompressed data: unexpected EOF",
            ),
            (
                "gzip",
                garbage,
                "13",
                "grpc: failed to decompress the message: unexpected EOF",
            ),
            (
                "deflate",
                put(b"k", b"v"),
                "12",
                r#"grpc: Decompressor is not installed for grpc-encoding "deflate""#,
            ),
        ] {
            let answer = ask(encoding, body).await;
            assert_eq!(grpc_status(&answer), (Some(code), Some(text)));
        }
        let plain = call(&client, PUT, packed(&message)).await;
        assert_eq!(plain.status.as_deref(), Some("13"));
        expect_ok(&call(&client, PUT, put(b"k", b"v")).await);
    });
}

fn plain_timed(content: &str, timeout: &str) -> http::request::Builder {
    Request::post(format!("http://quoin{RANGE}"))
        .header("content-type", content)
        .header("grpc-timeout", timeout)
}

fn timed(path: &str, timeout: &str) -> http::request::Builder {
    request(path).header("grpc-timeout", timeout)
}

const DEADLINE_EXCEEDED: (Option<&str>, Option<&str>) =
    (Some("4"), Some("context deadline exceeded"));

#[test]
fn a_call_whose_time_is_over_is_ended() {
    let server = start();
    run(async {
        let (client, _) = connect(server.address).await;
        for (timeout, text) in [
            ("", r#"transport: timeout string is too short: """#),
            ("1x", r#"transport: timeout unit is not recognized: "1x""#),
            (
                "123456789m",
                r#"transport: timeout string is too long: "123456789m""#,
            ),
            ("-1S", r#"strconv.ParseUint: parsing "-1": invalid syntax"#),
        ] {
            let answer = raw::ask(&client, timed(PUT, timeout), put(b"k", b"v")).await;
            let text = format!("malformed grpc-timeout: {text}");
            assert_eq!(answer.http, 400, "{timeout}");
            assert_eq!(grpc_status(&answer), (Some("13"), Some(&*text)));
        }
        // A call whose deadline has passed is not executed.
        for timeout in ["0m", "1n"] {
            let answer = raw::ask(&client, timed(PUT, timeout), put(b"late", b"v")).await;
            assert_eq!(grpc_status(&answer), DEADLINE_EXCEEDED, "{timeout}");
        }
        let read = call(&client, RANGE, get(b"late")).await;
        let found = fields(&read.bytes[5..]).any(|(number, _)| number == 2);
        assert!(!found, "{read:?}");
        let both = timed(PUT, "1n").header("grpc-timeout", "120S");
        expect_ok(&raw::ask(&client, both, put(b"k", b"v")).await);
        for timeout in ["120S", "99999999H"] {
            expect_ok(&raw::ask(&client, timed(PUT, timeout), put(b"k", b"v")).await);
        }
        // The server does not wait for a missing message beyond the deadline; streams end, and
        // other calls continue.
        let began = Instant::now();
        let waiting = open(&client, timed(PUT, "1500m")).await;
        let mut untimed = WatchCall::open(&client, watch_all(0)).await;
        let mut patient = WatchCall::begin(&client, timed(WATCH, "2M"), watch_all(0)).await;
        let mut watching = WatchCall::begin(&client, timed(WATCH, "2S"), watch_all(0)).await;
        let keep_alive = timed(KEEP_ALIVE, "1S");
        let mut renewing = WatchCall::begin(&client, keep_alive, framed(&[8, 7])).await;
        let health = timed(HEALTH_WATCH, "500m");
        let mut health = WatchCall::begin(&client, health, framed(b"")).await;
        for stream in [
            &mut untimed,
            &mut patient,
            &mut watching,
            &mut renewing,
            &mut health,
        ] {
            stream.message().await;
        }
        assert_eq!(grpc_status(&health.end().await), DEADLINE_EXCEEDED);
        assert!(began.elapsed() >= Duration::from_millis(500));
        assert_eq!(grpc_status(&renewing.end().await), DEADLINE_EXCEEDED);
        assert_eq!(grpc_status(&finished(waiting).await), DEADLINE_EXCEEDED);
        assert!(began.elapsed() >= Duration::from_millis(1_500));
        assert_eq!(grpc_status(&watching.end().await), DEADLINE_EXCEEDED);
        assert!(began.elapsed() >= Duration::from_secs(2));
        expect_ok(&call(&client, PUT, put(b"k", b"v")).await);
        assert_eq!(untimed.read_events_until(5).await, [5]);
        assert_eq!(patient.read_events_until(5).await, [5]);
    });
}

#[test]
fn a_call_that_stands_still_is_reset_when_its_time_is_over() {
    let server = start();
    run(async {
        // The first message does not fit into the window, and the client never widens it.
        let windows = Windows {
            stream: 8,
            ..WIDE_OPEN
        };
        let (client, _) = connect_with(server.address, windows).await;
        expect_ok(&call(&client, PUT, put(b"k", b"v")).await);
        let mut stalled = WatchCall::begin(&client, timed(WATCH, "2S"), watch_all(0)).await;
        let reason = stalled.call.wait_for_reset().await.expect("a reset");
        assert_eq!(reason, Reason::CANCEL);
        expect_ok(&call(&client, PUT, put(b"k", b"v")).await);
    });
}

#[test]
fn deadlines_of_many_calls_are_kept_while_calls_come_and_go() {
    let server = start();
    run(async {
        let (client, _) = connect(server.address).await;
        let mut waiting = Vec::new();
        for n in 0..150 {
            // With each call, the deadlines of even calls get earlier, and those of odd calls get
            // later.
            let ms = if n % 2 == 0 { 1_000 - n } else { 200 + n };
            waiting.push(open(&client, timed(PUT, &format!("{ms}m"))).await);
            expect_ok(&raw::ask(&client, timed(PUT, "120S"), put(b"k", b"v")).await);
        }
        for write in waiting {
            assert_eq!(grpc_status(&finished(write).await), DEADLINE_EXCEEDED);
        }
    });
}

#[test]
fn a_message_too_long_is_refused_by_its_prefix() {
    let server = start();
    run(async {
        let (client, _) = connect(server.address).await;
        let mut write = open(&client, request(PUT)).await;
        // Only the prefix is sent.
        write.send(vec![0, 0, 0x30, 0, 0]).expect("it is sent");
        let answer = finished(write).await;
        assert_eq!(
            grpc_status(&answer),
            (
                Some("8"),
                Some("grpc: received message larger than max (3145728 vs. 2097152)")
            )
        );
        expect_ok(&call(&client, PUT, put(b"k", b"v")).await);
    });
}

#[test]
fn a_message_may_come_in_pieces_and_others_overtake_it() {
    let server = start();
    run(async {
        let (client, _) = connect(server.address).await;
        let mut slow = open(&client, request(PUT)).await;
        let message = put(b"slow", b"value");
        let (last, others) = message.split_last().expect("a message");
        for byte in others {
            slow.send(vec![*byte]).expect("it is sent");
            tokio::task::yield_now().await;
        }
        expect_ok(&call(&client, PUT, put(b"fast", b"v")).await);
        slow.send_last(vec![*last]).expect("it is sent");
        expect_ok(&finished(slow).await);
        let read = call(&client, RANGE, get(b"slow")).await;
        assert!(read.bytes.ends_with(b"\x2a\x05value\x20\x01"), "{read:?}");

        // A call cancelled halfway, or one that ends too early, does not affect others.
        let half = message[..9].to_vec();
        let mut cancelled = open(&client, request(PUT)).await;
        cancelled.send(half.clone()).expect("it is sent");
        cancelled.cancel();
        let cut = (Some("2"), Some("unexpected EOF"));
        assert_eq!(grpc_status(&call(&client, PUT, half).await), cut);
        expect_ok(&call(&client, PUT, put(b"fast", b"w")).await);
    });
}

#[test]
fn a_client_that_does_not_take_one_answer_gets_the_others() {
    let server = start();
    run(async {
        let windows = Windows {
            stream: 20_000,
            connection: 8 << 20,
        };
        let (client, _) = connect_with(server.address, windows).await;
        let value = vec![b'v'; 1 << 20];
        // More than the server buffers for a connection's socket, and more than one window.
        let big = put(b"big", &value);
        let mut write = open(&client, request(PUT)).await;
        let sent = write.send_as_window_opens(big.into(), true).await;
        assert!(sent.expect("the window opens"));
        expect_ok(&finished(write).await);

        let mut stalled = Vec::new();
        for _ in 0..5 {
            let mut read = send(&client, request(RANGE), get(b"big")).await;
            read.head().await.expect("headers");
            stalled.push(read);
        }
        for _ in 0..50 {
            expect_ok(&call(&client, PUT, put(b"small", b"v")).await);
        }
        // The stalled responses arrive completely once they are read.
        for read in stalled {
            let answer = expect_ok(&finished(read).await);
            assert!(answer.len() > value.len(), "{}", answer.len());
        }
    });
}

#[test]
fn pings_and_many_streams_are_welcome() {
    let server = start();
    run(async {
        let (client, mut connection) = connect(server.address).await;
        // The pings arrive at different times between two ticks of the worker.
        for pause_ms in 0..40 {
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            let sent = Instant::now();
            connection.ping().await.expect("a pong");
            // Clients size their windows by this time.
            assert!(sent.elapsed() >= Duration::from_millis(20));
        }
        for wave in 0..20u32 {
            let puts = (0..100).map(|n| put(format!("k{}", wave * 50 + n).as_bytes(), b"v"));
            raw::call_all(&client, PUT, puts).await;
        }
        assert!(!connection.task.is_finished());
    });
}

#[test]
fn calls_may_be_answered_before_their_clients_end_them() {
    let server = start();
    run(async {
        let (client, connection) = connect(server.address).await;
        // Nothing delays the response to a serializable read.
        let read = framed(&[field(1, b"k"), number(7, 1)].concat());
        for _ in 0..60 {
            let mut waiting = Vec::new();
            for _ in 0..100 {
                let mut stream = open(&client, request(RANGE)).await;
                // Like the client library tonic, end the stream in a frame of its own. The codec
                // sends the messages of all these calls first, and the ends of their streams later.
                stream.send(read.clone()).expect("open");
                stream.send_last(Vec::new()).expect("open");
                waiting.push(stream);
            }
            for stream in waiting {
                expect_ok(&finished(stream).await);
            }
        }
        assert!(!connection.task.is_finished());
    });
}

#[test]
fn a_stop_takes_leave_of_the_connection() {
    let server = start();
    run(async {
        let (client, connection) = connect(server.address).await;
        expect_ok(&call(&client, PUT, put(b"k", b"v")).await);
        let stop = tokio::task::spawn_blocking(|| server.terminate());
        let ended = connection.task.await.expect("its task ends");
        ended.expect("it ends with a word of leave");
        let (status, _) = stop.await.expect("it stops");
        assert!(status.success());
    });
}

#[test]
fn streams_end_when_the_server_stops_so_that_clients_continue_them_on_another() {
    let server = start();
    run(async {
        let (client, _) = connect(server.address).await;
        let mut watching = WatchCall::open(&client, watch_all(0)).await;
        let renew = framed(&number(1, 7));
        let mut renewing = WatchCall::begin(&client, request(KEEP_ALIVE), renew).await;
        for stream in [&mut watching, &mut renewing] {
            stream.message().await;
        }
        let stop = tokio::task::spawn_blocking(|| server.terminate());
        let stopped = (Some("14"), Some("etcdserver: server stopped"));
        assert_eq!(grpc_status(&watching.end().await), stopped);
        assert_eq!(grpc_status(&renewing.end().await), stopped);
        let (status, _) = stop.await.expect("it stops");
        assert!(status.success());
    });
}

/// Reads frames until one of this kind arrives, and returns its payload.
fn read_frame(stream: &mut TcpStream, kind: u8) -> Vec<u8> {
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head).expect("a frame");
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        let mut payload = vec![0; length as usize];
        stream.read_exact(&mut payload).expect("a frame");
        if head[3] == kind {
            return payload;
        }
    }
}

/// A server that stops waits this long for the calls that are on their way.
const STOP_LIMIT: Duration = Duration::from_millis(limits::STOP_CALLS_MS);

#[test]
fn a_put_that_arrives_during_a_stop_is_served_and_a_watch_may_be_repeated_elsewhere() {
    within_fixed_limit(STOP_LIMIT, || {
        let server = start();
        let mut stream = greeted(&server, &[]);
        read_frame(&mut stream, frames::SETTINGS);
        let stopped = Instant::now();
        server.signal(libc::SIGTERM);
        read_frame(&mut stream, GOAWAY);
        // The client has sent these calls before it reads that the server stops.
        let watch = frames::call(1, crate::raw::WATCH, &watch_all(0));
        let calls = [watch, frames::call(3, PUT, &put(b"k", b"v"))];
        let sent = stream.write_all(&calls.concat());
        assert_in_time(stopped.elapsed() < STOP_LIMIT / 2, "the calls are sent");
        sent.expect("it is read");
        let reason = read_frame(&mut stream, frames::RST_STREAM);
        assert_eq!(reason, u32::from(Reason::REFUSED_STREAM).to_be_bytes());
        assert_eq!(
            crate::raw::revision_of(&read_frame(&mut stream, frames::DATA)[5..]),
            2
        );
        assert_eq!(server.ended().0, Some(0));
    });
}

#[test]
fn a_stop_finishes_an_upload_over_http1() {
    within_fixed_limit(STOP_LIMIT, || {
        let server = start();
        let mut upload = crate::server::open_tcp(server.address);
        let head = "POST /v3/kv/put HTTP/1.1\r\nHost: x\r\nContent-Length: 14\r\nExpect: 100-continue\r\n\r\n";
        upload
            .write_all(format!("{head}{{").as_bytes())
            .expect("it is read");
        upload.read_exact(&mut [0; 25]).expect("it may continue");
        let mut witness = greeted(&server, &[]);
        read_frame(&mut witness, frames::SETTINGS);
        let stopped = Instant::now();
        server.signal(libc::SIGTERM);
        // The GOAWAY after the ping shows that the server has stopped waiting for other clients.
        let pong = frames::frame(
            frames::PING,
            frames::ACK,
            0,
            &read_frame(&mut witness, frames::PING),
        );
        witness.write_all(&pong).expect("it is read");
        read_frame(&mut witness, GOAWAY);
        let sent = upload.write_all(br#""key":"aw=="}"#);
        assert_in_time(stopped.elapsed() < STOP_LIMIT / 2, "the upload is sent");
        sent.expect("it is read");
        assert!(crate::server::read_all(&mut upload).starts_with(b"HTTP/1.1 200"));
        assert_eq!(server.ended().0, Some(0));
    });
}
