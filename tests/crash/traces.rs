//! Traces at a receiver of OpenTelemetry, and the parts of slow requests in the log.

use crate::programs::{ClientProcess, program};
use crate::raw;
use crate::server::ports::free_address;
use crate::server::{ask, open_tcp, start_with};
use quoin::api::{PutRequest, Request};
use quoin::wire;
use quoin_state::limits::{QUEUED_TRACES, TRACE_FLUSH_MS};
use quoin_testkit::{Cluster, retry, wait_for, wait_until};
use serde_json::{Value, json};
use std::io::Write as _;
use std::net::{SocketAddr, TcpListener};
use std::time::{Duration, Instant};

const WRITE: [&str; 5] = ["queue", "log sync", "majority", "apply", "reply"];
const PARENT: &str = "00f067aa0ba902b7";

struct Collector(ClientProcess);

impl Collector {
    fn start(address: SocketAddr) -> Option<Collector> {
        let mut collector = Collector(ClientProcess::start(
            &program("collector")?,
            &[&address.to_string()],
        ));
        collector.spans();
        Some(collector)
    }

    fn spans(&mut self) -> Vec<Value> {
        let line = self.0.command("");
        assert!(!line.contains("secret"), "{line}");
        serde_json::from_str(&line).expect("a list")
    }

    /// Waits for the span of a request; returns it with the names of its parts, which must fill it.
    #[track_caller]
    fn request(&mut self, name: &str, key: &str) -> (Value, Vec<Value>) {
        let is_it =
            |span: &Value| span["name"] == name && span["attributes"].to_string().contains(key);
        wait_until(name, || self.spans().iter().any(is_it));
        let spans = self.spans();
        let whole = spans
            .iter()
            .rfind(|span| is_it(span))
            .expect("it has arrived");
        let (mut end, mut names) = (&whole["start"], Vec::new());
        for part in spans.iter().filter(|span| span["parent"] == whole["id"]) {
            assert_eq!((&part["start"], &part["trace"]), (end, &whole["trace"]));
            end = &part["end"];
            names.extend(Some(part["name"].clone()).filter(|name| name != "cold pages"));
        }
        assert_eq!(*end, whole["end"]);
        (whole.clone(), names)
    }
}

fn flags(collector: SocketAddr, rate: u32) -> &'static [&'static str] {
    let line = format!(
        "--enable-distributed-tracing --distributed-tracing-address=dns:///{collector} --bcrypt-cost=4 \
         --distributed-tracing-instance-id=one --distributed-tracing-sampling-rate={rate}"
    );
    Vec::from_iter(line.leak().split(' ')).leak()
}

fn traced_put(server: SocketAddr, key: &str, traceparent: &str) {
    raw::run(async {
        let (client, _) = raw::connect(server).await;
        let head = raw::request(raw::PUT)
            .header("traceparent", traceparent)
            .header("tracestate", "a=b")
            .header("token", "secret");
        raw::expect_ok(&raw::ask(&client, head, raw::put(key.as_bytes(), b"secret")).await);
    });
}

#[test]
fn a_native_client_names_the_parent_of_a_span() {
    let address = free_address();
    let Some(mut collector) = Collector::start(address) else {
        return;
    };
    let (server, mut out) = (
        start_with(flags(address, 0)),
        wire::client_preamble().to_vec(),
    );
    wire::encode_negotiate(wire::Features::TRACES, 1, &mut out);
    for (id, key, is_sampled) in [(2, "unwanted", false), (3, "chosen", true)] {
        let mut parent = wire::TraceParent::default();
        (parent.trace_id, parent.span_id) = ([0xab; 16], [0xcd; 8]);
        (parent.is_sampled, parent.state) = (is_sampled, "a=b".into());
        wire::encode_trace(&parent, id, &mut out);
        wire::encode_request(
            &Request::Put(PutRequest::new(key.as_bytes(), b"")),
            id,
            &mut out,
        )
        .unwrap();
    }
    let mut stream = open_tcp(server.address);
    stream.write_all(&out).unwrap();
    let (span, _) = collector.request("quoin.Native/Put", "chosen");
    assert_eq!(
        [&span["trace"], &span["parent"], &span["state"]],
        [&*"ab".repeat(16), &*"cd".repeat(8), "a=b"]
    );
    assert!(
        !Value::from(collector.spans())
            .to_string()
            .contains("unwanted")
    );
}

#[test]
fn a_traceparent_decides_and_is_continued() {
    for (rate, expected) in [(0, 2), (1_000_000, 3)] {
        let address = free_address();
        let Some(mut collector) = Collector::start(address) else {
            return;
        };
        let (server, trace) = (start_with(flags(address, rate)), "ab".repeat(16));
        traced_put(
            server.address,
            "unwanted",
            &format!("00-{trace}-{PARENT}-00"),
        );
        traced_put(server.address, "malformed", "00-xyz");
        traced_put(server.address, "chosen", &format!("00-{trace}-{PARENT}-01"));
        let body = json!({"name": "alice", "password": "secret"}).to_string();
        let headers = format!(
            "Host: localhost\r\nConnection: close\r\ntraceparent: 00-{trace}-{PARENT}-01\r\nContent-Length: {}",
            body.len()
        );
        ask(
            server.address,
            &format!("POST /v3/auth/user/add HTTP/1.1\r\n{headers}\r\n\r\n{body}"),
        );
        collector.request("etcdserverpb.Auth/UserAdd", "");
        let (span, parts) = collector.request("etcdserverpb.KV/Put", "chosen");
        assert_eq!(parts, WRITE);
        assert_eq!(
            [
                &span["trace"],
                &span["parent"],
                &span["state"],
                &span["error"]
            ],
            [&*trace, PARENT, "a=b", ""]
        );
        assert_eq!(
            [
                &span["resource"]["service.name"],
                &span["resource"]["service.instance.id"]
            ],
            ["etcd", "one"]
        );
        let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
        assert!(
            now.abs_diff(span["start"].as_u64().unwrap() / 1_000_000_000) < 600,
            "{span}"
        );
        assert_eq!(
            collector.request("etcdserverpb.Auth/UserAdd", "").0["parent"],
            PARENT
        );
        assert_eq!(
            collector
                .spans()
                .iter()
                .filter(|span| span["name"] == "queue")
                .count(),
            expected
        );
    }
}

#[test]
fn the_last_spans_leave_before_the_process_ends() {
    let address = free_address();
    let Some(mut collector) = Collector::start(address) else {
        return;
    };
    wait_until("the span has arrived", || {
        let server = start_with(flags(address, 1_000_000));
        retry(|| server.client().put("last", ""));
        let since = Instant::now();
        server.stop();
        let has_arrived = !collector.spans().is_empty();
        // The server waits only this long for a slow collector.
        assert!(has_arrived || since.elapsed() >= Duration::from_millis(TRACE_FLUSH_MS));
        has_arrived
    });
}

#[test]
fn native_requests_at_a_follower_show_forwarding_and_the_barrier() {
    let address = free_address();
    let Some(mut collector) = Collector::start(address) else {
        return;
    };
    let cluster = Cluster::start_with(3, flags(address, 1_000_000));
    // An election may make the follower the leader.
    let client = wait_for("a write at a follower", || {
        let (follower, term) = (cluster.follower(), |at| {
            cluster.status(at).map(|it| it.term)
        });
        let (client, before) = (cluster.client(follower), term(follower));
        client.put("written", "secret").ok()?;
        (term(follower) == before && cluster.leader() != follower).then_some(client)
    });
    retry(|| client.get("written"));
    retry(|| client.lease_keep_alive(7));
    client
        .put_with(PutRequest {
            lease: 7,
            ..PutRequest::new(b"refused", b"")
        })
        .expect_err("no such lease");
    assert_eq!(
        collector.request("quoin.Native/Put", "refused").0["error"],
        "etcdserver: requested lease not found"
    );
    assert_eq!(
        collector.request("quoin.Native/Put", "written").1,
        [&["queue", "forwarding"], &WRITE[1..]].concat()
    );
    assert_eq!(
        collector.request("quoin.Native/Range", "written").1,
        ["queue", "barrier", "serve"]
    );
    collector.request("quoin.Native/LeaseKeepAlive", "");
}

#[test]
fn a_collector_that_hangs_or_is_absent_costs_only_spans() {
    let address = free_address();
    let silent = TcpListener::bind(address).expect("a free port");
    let server = start_with(flags(address, 1_000_000));
    let client = server.client();
    let read = |times| (0..times).for_each(|_| drop(retry(|| client.get("key"))));
    read(2 * QUEUED_TRACES + 1);
    assert!(
        server.metric("quoin_spans_dropped_total") > 0
            && server.metric("quoin_spans_exported_total") == 0
    );
    drop(silent);
    server.wait_for_log("spans are dropped");
    let Some(_collector) = Collector::start(address) else {
        return;
    };
    wait_until("spans arrive", || {
        read(1);
        server.metric("quoin_spans_exported_total") > 0
    });
}

#[test]
fn the_line_of_a_slow_request_has_its_parts_without_tracing() {
    let server = start_with(&["--warning-unary-request-duration=1ns"]);
    retry(|| server.client().put("key", ""));
    traced_put(server.address, "key", "");
    for name in ["/quoin.Native/", "/etcdserverpb.KV/Put"] {
        let line: Value = serde_json::from_str(&server.wait_for_log(name)).expect("JSON");
        let parts = line["parts"].as_str().expect("a text").split(", ");
        assert_eq!(
            Vec::from_iter(parts.filter_map(|part| Some(part.split_once(": ")?.0))),
            WRITE
        );
    }
}
