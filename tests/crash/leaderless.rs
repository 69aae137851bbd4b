//! What clients of a member observe when the other members have failed.

use crate::raw::{
    HEALTH, KEEP_ALIVE, OK_STATUS, PUT, RANGE, WATCH, call, connect, field, finished, framed, get,
    grpc_status, open, put, request, run, send,
};
use crate::server::open_tcp;
use quoin::api::{Error, RangeRequest, Request, WatchCreate};
use quoin::client::{BlockingClient, ClientError, ClientOptions, WatchMessage};
use quoin_testkit::{Cluster, PATIENCE, wait_until, wait_until_async};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// Three election timeouts.
const LEADERLESS: Duration = Duration::from_secs(3);

/// With this flag, a member's own time limits are about as long as [`PATIENCE`].
const NO_ELECTIONS: &str = "--election-timeout=50000";

#[test]
fn without_a_leader_a_member_is_healthy_and_ends_the_streams_that_require_one() {
    let mut cluster = Cluster::start(3);
    let address = cluster.member(0).address;
    run(async {
        let (client, _connection) = connect(address).await;
        while grpc_status(&call(&client, RANGE, get(b"key")).await) != OK_STATUS {
            // Repeat the read: the members are still electing a leader.
        }
        let with_leader = |path| request(path).header("hasleader", "true");
        let create = framed(&field(1, &field(1, b"key")));
        let mut watch = open(&client, with_leader(WATCH)).await;
        watch.send(create.clone()).expect("open");
        let keep_alive = open(&client, with_leader(KEEP_ALIVE)).await;
        let mut other = open(&client, request(WATCH)).await;
        other.send(create).expect("open");
        // Calls begin in the order in which they were sent, so the first two have begun, too.
        other.message().await.expect("created");

        let since = Instant::now();
        (1..3).for_each(|at| cluster.kill(at));
        for stream in [watch, keep_alive] {
            let ended = finished(stream).await;
            let no_leader = (Some("14"), Some("etcdserver: no leader"));
            assert_eq!(grpc_status(&ended), no_leader);
        }
        assert!(since.elapsed() >= LEADERLESS, "{:?}", since.elapsed());

        let health = call(&client, HEALTH, framed(&[])).await;
        assert_eq!(grpc_status(&health), OK_STATUS);
        assert_eq!(health.bytes, framed(&[8, 1]), "SERVING");
        let cancel = framed(&field(2, &[]));
        other.send(cancel).expect("open");
        other.message().await.expect("cancelled");
    });
}

/// Begins a call through the gateway, with this value of `Grpc-Metadata-hasleader`.
fn post(address: SocketAddr, path: &str, has_leader: &str, body: &str) -> TcpStream {
    let mut stream = open_tcp(address);
    let request = format!(
        "POST /v3/{path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\
         Grpc-Metadata-hasleader: {has_leader}\r\nGrpc-Metadata-client-api-version: 3.5\r\n\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).expect("it is read");
    stream
}

/// Checks the status of a response, and that its last line is `line`.
fn assert_ends(mut stream: TcpStream, status: u16, line: &str) {
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("it ends");
    assert!(
        response.starts_with(&format!("HTTP/1.1 {status}")),
        "{response}"
    );
    let last = response.lines().rfind(|line| line.starts_with('{'));
    assert!(last.is_some_and(|last| last.contains(line)), "{response}");
}

/// The responses are those of etcd 3.7.3.
#[test]
fn calls_through_the_gateway_can_require_a_leader() {
    const CREATE: &str = r#"{"create_request":{"key":"YQ=="}}"#;
    const NAME: &str = r#"{"name":"Yg=="}"#;
    const RANGE: &str = r#"{"key":"YQ==","serializable":true}"#;
    const NO_LEADER: &str = r#"{"error":{"code":14,"message":"etcdserver: no leader"}}"#;
    let mut cluster = Cluster::start(3);
    let address = cluster.member(0).address;
    cluster.put(0, "a", "value");
    // With a candidate, the observer responds once its first read is done. If that read lost the quorum, its error
    // would have the code `Unknown`.
    cluster.put(0, "b/1", "candidate");
    let observe = post(address, "election/observe", "true", NAME);
    let [watch, mut other] = ["true", "false"].map(|value| post(address, "watch", value, CREATE));
    for stream in [&observe, &watch, &other] {
        stream.peek(&mut [0]).expect("the stream has begun");
    }

    (1..3).for_each(|at| cluster.kill(at));
    assert_ends(watch, 200, NO_LEADER);
    assert_ends(observe, 200, NO_LEADER);
    for (path, body) in [
        ("watch", CREATE),
        ("lease/keepalive", r#"{"ID":1}"#),
        ("election/observe", NAME),
        ("maintenance/snapshot", "{}"),
    ] {
        assert_ends(post(address, path, "true", body), 503, NO_LEADER);
    }
    for (path, body) in [("kv/range", RANGE), ("maintenance/status", "{}")] {
        assert_ends(
            post(address, path, "true", body),
            503,
            "etcdserver: no leader",
        );
    }
    assert_ends(post(address, "kv/range", "True", RANGE), 200, "kvs");
    let metrics = cluster.metrics(0).expect("it runs");
    assert!(metrics.contains(r#"client_api_version="3.5""#), "{metrics}");

    other.set_nonblocking(true).expect("a socket");
    let read = other.read_to_end(&mut Vec::new());
    assert!(read.is_err(), "a watch that requires no leader stays open");
}

#[test]
fn native_requests_and_watches_can_require_a_leader() {
    let is_no_leader =
        |error: ClientError| matches!(error.root(), ClientError::Refused(Error::NoLeader));
    let mut cluster = Cluster::start(3);
    cluster.put(0, "key", "old");
    // The stream never checks for the leader itself.
    let options = ClientOptions::default().with_deadline(60 * PATIENCE);
    let address = cluster.member(0).address;
    let client = BlockingClient::new([address.to_string()], options);
    let strict = client.with_required_leader().with_deadline(PATIENCE);
    let read = Request::Range(RangeRequest {
        serializable: true,
        ..RangeRequest::new(b"key", b"")
    });
    let mut stream = client.watch_stream();
    stream.watch(&WatchCreate {
        key: b"key",
        ..WatchCreate::default()
    });
    stream.next(PATIENCE).expect("no error").expect("created");

    let since = Instant::now();
    (1..3).for_each(|at| cluster.kill(at));
    for what in ["the stream ends", "the next stream is refused"] {
        wait_until(what, || {
            assert_eq!(stream.next(Duration::ZERO).expect("no error"), None);
            stream.take_failure().is_some_and(is_no_leader)
        });
        assert!(since.elapsed() >= LEADERLESS, "{:?}", since.elapsed());
    }
    client.request(&read).expect("it requires no leader");
    let refused = strict.submit(&read).expect("it is queued").wait();
    assert!(refused.is_err_and(is_no_leader));

    cluster.restart(1);
    cluster.put(0, "key", "new");
    strict.request(&read).expect("there is a leader");
    let message = stream.next(PATIENCE).expect("no error");
    let Some(WatchMessage::Events { events, .. }) = message else {
        panic!("{message:?}");
    };
    assert_eq!(events[0].kv.value, b"new");
}

/// After a change of the leader, a member may repeat a lost write, but only if its client still
/// waits. So it has to notice at once that a client has cancelled a call.
#[test]
fn a_write_ends_when_its_client_cancels_it() {
    let mut cluster = Cluster::start(3);
    let address = cluster.member(0).address;
    (0..3).for_each(|at| cluster.kill(at));
    // A write waits for a leader for three election timeouts.
    let _alone = cluster.spawn_as(0, cluster.command(0).arg(NO_ELECTIONS));
    wait_until("it answers", || cluster.status(0).is_some());
    run(async {
        let (client, _connection) = connect(address).await;
        let mut write = send(&client, request(PUT), put(b"key", b"value")).await;
        // Calls begin in the order in which they were sent, so the write has begun, too.
        call(&client, HEALTH, framed(&[])).await;
        write.cancel();
        wait_until_async("the write has ended", async || {
            call(&client, HEALTH, framed(&[])).await;
            let metrics = cluster.metrics(0).expect("it runs");
            let has_ended = |code: &str| {
                let parts = ["grpc_server_handled_total", "grpc_method=\"Put\"", code];
                let mut counts = metrics.lines().filter(|line| !line.ends_with(" 0"));
                counts.any(|line| parts.iter().all(|part| line.contains(part)))
            };
            assert!(!has_ended("Unavailable"), "the write waited for a leader");
            has_ended("Canceled")
        })
        .await;
    });
}

/// Renewals of leases and pings share their connection with the writes of a client.
#[test]
fn writes_that_wait_for_the_replica_do_not_hold_up_their_connection() {
    let cluster = Cluster::new(3).with_commands(|at, command| {
        command.args((at == 0).then_some(NO_ELECTIONS));
    });
    let cluster = cluster.started();
    cluster.make_leader(0);
    cluster.put(0, "key", "value");
    let member = |at: usize| cluster.member(at);
    (1..3).for_each(|at| member(at).freeze());
    run(async {
        let (client, _connection) = connect(member(0).address).await;
        let mut writes = Vec::new();
        // A member of three accepts eleven of them.
        for _ in 0..14 {
            let message = put(b"key", &vec![0; 1 << 20]);
            writes.push(send(&client, request(PUT), message).await);
        }
        // Each turn of the server reads a part of the writes.
        for _ in 0..300 {
            let health = call(&client, HEALTH, framed(&[])).await;
            assert_eq!(grpc_status(&health), OK_STATUS);
        }
        for write in &mut writes {
            let response = write.try_head();
            assert!(response.is_pending(), "{response:?}");
        }
    });
}
