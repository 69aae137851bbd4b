//! Tests the JSON gateway and the pages over HTTP/2: they are those of HTTP/1.1, with the same guards,
//! and share their connection with gRPC.

use super::raw::{
    self, Call, Client, PUT, RANGE, Windows, ask, call, connect, connect_with, expect_ok, finished,
    get, open, put, run,
};
use super::{http1, start, start_with};
use crate::server::ports::free_address;
use crate::server::{Server, open_tcp};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{Request, request};
use quoin_testkit::wait_until_async;
use serde_json::{Value, json};
use std::io::Write as _;
use std::net::SocketAddr;

fn to(method: &str, path: &str) -> request::Builder {
    let request = Request::builder().method(method);
    request.uri(format!("http://x{path}"))
}

/// Returns the status and the body of the response.
async fn send(client: &Client, request: request::Builder, body: &str) -> (u16, String) {
    let response = ask(client, request, body.into()).await;
    let text = String::from_utf8(response.bytes).expect("text");
    (response.http, text)
}

async fn post(client: &Client, path: &str, body: &Value) -> Value {
    let (status, text) = send(client, to("POST", path), &body.to_string()).await;
    assert_eq!(status, 200, "{path}: {text}");
    serde_json::from_str(&text).expect("JSON")
}

/// A stream of the gateway whose request stays open.
struct Lines {
    call: Call,
}

impl Lines {
    async fn open(client: &Client, request: request::Builder, first: &Value) -> Lines {
        let mut call = open(client, request).await;
        call.send(first.to_string()).expect("it is sent");
        assert_eq!(call.head().await.expect("a response").status, 200);
        Lines { call }
    }

    /// Watches the key `k`.
    async fn watch(client: &Client, request: request::Builder) -> Lines {
        let create = json!({"create_request": {"key": "aw=="}});
        let mut lines = Lines::open(client, request, &create).await;
        assert_eq!(lines.next().await["result"]["created"], true);
        lines
    }

    /// Returns the next line; null at the end.
    async fn next(&mut self) -> Value {
        match self.call.next_line().await.expect("it goes on") {
            Some(line) => serde_json::from_slice(&line).expect("JSON"),
            None => Value::Null,
        }
    }

    /// Reads the events of these revisions.
    async fn expect_events(&mut self, mut revisions: std::ops::Range<u64>) {
        while !revisions.is_empty() {
            let line = self.next().await;
            for event in line["result"]["events"].as_array().expect("events") {
                let revision = revisions.next().expect("no further event").to_string();
                assert_eq!(event["kv"]["mod_revision"], revision);
            }
        }
    }
}

/// Waits until the server's bytes of unread responses are as wanted.
async fn wait_for_unsent(server: &Server, is_wanted: impl Fn(u64) -> bool) {
    let unsent = || {
        let (_, page) = http1::ask(server.address, "GET", "/metrics", "");
        let mut lines = page.lines();
        let value = lines.find_map(|line| line.strip_prefix("quoin_unsent_bytes "));
        value.expect("a metric").parse().expect("a number")
    };
    wait_until_async("the unsent bytes", async || is_wanted(unsent())).await;
}

async fn assert_same_answers(address: SocketAddr) {
    let (client, _) = connect(address).await;
    for (method, path, body) in [
        ("GET", "/health", ""),
        ("GET", "/readyz?verbose", ""),
        ("GET", "/livez", ""),
        ("GET", "/version", ""),
        ("GET", "/ui/", ""),
        ("HEAD", "/ui/", ""),
        ("GET", "/ui", ""),
        ("GET", "/nothing", ""),
        ("PUT", "/health", ""),
        ("OPTIONS", "/v3/kv/put", ""),
        ("POST", "/v3/kv/range", r#"{"key":"aw=="}"#),
        ("POST", "/v3/kv/put", "{bad"),
        ("POST", "/v3/watch", "{bad"),
    ] {
        let over_two = send(&client, to(method, path), body).await;
        let over_one = http1::ask(address, method, path, body);
        assert_eq!(over_two, over_one, "{method} {path}");
    }
    // These change all the time.
    for path in ["/metrics", "/quoin/overview", "/quoin/prefixes"] {
        let (status, text) = send(&client, to("GET", path), "").await;
        let over_one = http1::ask(address, "GET", path, "");
        assert_eq!((status, &text[..2]), (over_one.0, &over_one.1[..2]));
    }
}

#[test]
fn every_listener_answers_as_over_http1() {
    let (http, metrics) = (free_address(), free_address());
    let apart = start_with(&[
        &format!("--listen-client-http-urls=http://{http}"),
        &format!("--listen-metrics-urls=http://{metrics}"),
    ]);
    let server = start();
    run(async {
        for address in [server.address, metrics] {
            assert_same_answers(address).await;
        }
        let (client, _) = connect(metrics).await;
        assert_eq!(call(&client, PUT, put(b"k", b"v")).await.http, 404);
        let (client, _) = connect(apart.address).await;
        assert_eq!(send(&client, to("GET", "/health"), "").await.0, 415);
    });
}

#[test]
fn the_authority_and_the_origin_are_checked() {
    let server = start_with(&["--host-whitelist=x,my_host,::1", "--cors=http://friend"]);
    run(async {
        let (client, _) = connect(server.address).await;
        for (authority, header, status) in [
            ("service", ("accept", "*/*"), 421),
            ("evil", ("origin", "http://evil"), 421),
            ("x", ("origin", "http://evil"), 403),
            ("x:1", ("origin", "http://x:2"), 403),
            ("x:1", ("origin", "http://x:1"), 200),
            ("my_host:1", ("origin", "http://my_host:1"), 200),
            ("[::1]:1", ("origin", "http://[::1]:1"), 200),
        ] {
            let request = Request::post(format!("http://{authority}/v3/kv/range"));
            let request = request.header(header.0, header.1);
            let (got, text) = send(&client, request, r#"{"key":"aw=="}"#).await;
            assert_eq!(got, status, "{authority} {header:?}: {text}");
        }
        let hidden = Request::get("http://evil/version").header("host", "x");
        let hidden = hidden.header("origin", "http://x");
        assert_eq!(send(&client, hidden, "").await.0, 421);
        let request = to("GET", "/version").header("origin", "http://friend");
        let mut version = open(&client, request).await;
        let head = version.head().await.expect("a response");
        let allowed = &head.headers["access-control-allow-origin"];
        assert_eq!(allowed, "http://friend");
    });
}

#[test]
fn a_stream_that_is_not_read_delays_no_other_and_loses_nothing() {
    let server = start();
    run(async {
        let windows = Windows {
            connection: 1 << 24,
            ..Windows::DEFAULT
        };
        let (client, _) = connect_with(server.address, windows).await;
        let mut unread = Lines::watch(&client, to("POST", "/v3/watch")).await;
        let mut read = Lines::watch(&client, to("POST", "/v3/watch")).await;
        for revision in 2..102 {
            expect_ok(&call(&client, PUT, put(b"k", &[b'v'; 40_000])).await);
            read.expect_events(revision..revision + 1).await;
        }
        // The events stay in the store, not in the connection.
        wait_for_unsent(&server, |bytes| (1..1_500_000).contains(&bytes)).await;
        unread.expect_events(2..102).await;
        // The front sends these small events together.
        let small = std::iter::repeat_n(put(b"k", b"v"), 200);
        raw::call_all(&client, PUT, small).await;
        read.expect_events(102..302).await;
        let progress = r#"{"progress_request":{}}"#;
        read.call.send_last(progress).expect("it is sent");
        assert_eq!(read.next().await["result"]["watch_id"], "-1");
        drop(unread);
        wait_for_unsent(&server, |bytes| bytes == 0).await;
    });
}

#[test]
fn many_long_bodies_share_a_connection_and_one_too_long_is_refused() {
    let server = start();
    let value = STANDARD.encode([b'v'; 50_000]);
    // More than the window of a stream.
    let padding = " ".repeat(1_100_000);
    run(async {
        let (client, _) = connect(server.address).await;
        let mut waiting = Vec::new();
        // More than the server receives at a time.
        for number in 0..7 {
            let key = STANDARD.encode([b'k', number]);
            let body = format!(r#"{{"key":"{key}","value":"{value}"{padding}}}"#);
            waiting.push(raw::send(&client, to("POST", "/v3/kv/put"), body.into()).await);
        }
        for write in waiting {
            assert_eq!(finished(write).await.http, 200);
        }
        let some = json!({"key": "aw==", "range_end": STANDARD.encode(b"l")});
        let range = post(&client, "/v3/kv/range", &some).await;
        let pairs = range["kvs"].as_array().expect("pairs");
        assert!(pairs.len() == 7 && pairs.iter().all(|pair| pair["value"] == *value));
        let body = vec![b' '; 20 << 20];
        let mut too_long = raw::send(&client, to("POST", "/v3/kv/put"), body).await;
        assert_eq!(too_long.head().await.expect("a response").status, 429);
        expect_ok(&call(&client, RANGE, get(b"k")).await);
    });
}

#[test]
fn pages_that_are_not_read_count_against_the_budget_for_responses() {
    use crate::misbehaving::frames::*;
    let server = start();
    let page = http1::ask(server.address, "GET", "/metrics", "").1.len() as u64;
    // ":method: GET" and ":scheme: http" are in the static table.
    let (path, host) = (header(b":path", b"/metrics"), header(b":authority", b"x"));
    let head = [vec![0x82, 0x86], path, host].concat();
    let requests = on_streams(20, |id| frame(HEADERS, END_HEADERS | END_STREAM, id, &head));
    let mut stream = open_tcp(server.address);
    let all = [greeting(CLOSED_WINDOWS), requests].concat();
    stream.write_all(&all).expect("it is read");
    run(async {
        wait_for_unsent(&server, |bytes| bytes > 19 * page).await;
        let resets = on_streams(20, |id| frame(RST_STREAM, 0, id, &[0, 0, 0, 8]));
        stream.write_all(&resets).expect("it is read");
        wait_for_unsent(&server, |bytes| bytes == 0).await;
    });
}

#[test]
fn a_request_ends_when_it_is_reset_or_late_and_when_the_server_stops() {
    let server = start();
    run(async {
        let (client, connection) = connect(server.address).await;
        for lease in [1, 2] {
            post(
                &client,
                "/v3/lease/grant",
                &json!({"TTL": 600, "ID": lease}),
            )
            .await;
        }
        let lock = |lease: u8| json!({"name": "bA==", "lease": lease});
        let keys = json!({"key": "bC8=", "range_end": "bDA="});
        let wait_for_keys = async |count: &str| {
            while post(&client, "/v3/kv/range", &keys).await["count"] != count {}
        };
        post(&client, "/v3/lock/lock", &lock(1)).await;
        let body = lock(2).to_string();
        let mut waiting = raw::send(&client, to("POST", "/v3/lock/lock"), body.into()).await;
        wait_for_keys("2").await;
        waiting.cancel();
        wait_for_keys("1").await;
        let timed = to("POST", "/v3/lock/lock").header("grpc-timeout", "200m");
        assert_eq!(send(&client, timed, &lock(2).to_string()).await.0, 504);
        wait_for_keys("1").await;

        let mut watch = Lines::watch(&client, to("POST", "/v3/watch")).await;
        let stop = std::thread::spawn(|| server.terminate());
        let stopped = json!({"error": {"code": 14, "message": "etcdserver: server stopped"}});
        assert_eq!(watch.next().await, stopped);
        let _ = connection.task.await;
        assert!(stop.join().expect("it stops").0.success());
    });
}
