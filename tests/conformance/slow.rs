//! Tests the log lines about slow requests: they use etcd's messages and keys, which alerts match.

use super::raw::{self, connect, expect_ok, field, framed, get, put, run};
use super::server::Server;
use super::start_with;
use serde_json::Value;

/// Returns the next line with this message whose `key` field contains `what`.
fn line(server: &Server, message: &str, key: &str, what: &str) -> Value {
    loop {
        let line = server.wait_for_log(&format!("\"msg\":\"{message}\""));
        let line: Value = serde_json::from_str(&line).expect("a line is an object");
        if line[key].as_str().expect("a text").contains(what) {
            assert_eq!(line["level"], "warn");
            return line;
        }
    }
}

#[test]
fn slow_requests_are_logged_in_etcds_words() {
    let flags = [
        "--warning-apply-duration=1ns",
        "--warning-unary-request-duration=1ns",
    ];
    let server = start_with(&flags);
    run(async {
        let (client, _) = connect(server.address).await;
        let range = framed(&[field(1, b"a"), field(2, b"b"), raw::number(3, 7)].concat());
        for (path, message) in [
            (raw::PUT, put(b"slow", &[b'v'; 2_000])),
            (raw::RANGE, range),
            (raw::RANGE, get(b"slow")),
        ] {
            expect_ok(&raw::call(&client, path, message).await);
        }
    });
    const APPLY: &str = "apply request took too long";
    let applied = line(&server, APPLY, "request", "put");
    assert_eq!(
        applied["request"], "put:<key:\"slow\" value_size:2000>",
        "{applied}"
    );
    for key in ["took", "expected-duration", "prefix", "response"] {
        assert!(applied[key].is_string(), "{key}: {applied}");
    }
    assert_eq!(applied["expected-duration"], "1ns");
    let stats = line(&server, "request stats", "response type", "Put");
    assert_eq!(stats["response type"], "/etcdserverpb.KV/Put");
    assert_eq!(stats["request content"], "key:\"slow\" value_size:2000");
    assert!(
        stats["remote"]
            .as_str()
            .expect("a text")
            .contains("127.0.0.1:")
    );
    assert!(stats["request size"].as_u64() > Some(2_000), "{stats}");
    for key in ["start time", "time spent"] {
        assert!(stats[key].is_string(), "{key}: {stats}");
    }
    let read = line(&server, APPLY, "prefix", "read-only range ");
    assert_eq!(read["request"], "key:\"a\" range_end:\"b\" limit:7");
    let read = line(&server, APPLY, "request", "slow");
    assert_eq!(read["prefix"], "read-only range ");
    let size = read["response"].as_str().expect("a text");
    assert!(size.contains("size:20"), "{read}");
}
