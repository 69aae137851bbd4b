//! Tests every key-value call against the real server over the native protocol: through the client
//! for tokio, the client for threads, and the Python client that was written from protocol.md
//! alone.

use std::io::Write;
use std::net::TcpStream;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::{PATIENT_SERVER, options, run};
use quoin::api::{
    AlarmKind, CompactRequest, Compare, CompareTarget, DeleteRangeRequest, Error,
    LeaseGrantRequest, LeaseTimeToLiveRequest, PutRequest, RangeRequest, Request, RequestOp,
    Response, SortOrder, SortTarget, TxnRequest, WatchCreate,
};
use quoin::client::{BlockingClient, Client, ClientError, LeaseLost, RangePages, WatchMessage};
use quoin::wire;
use quoin_testkit::limits::with_growing_limit;
use quoin_testkit::{PATIENCE, Server, free_address, server, wait_for, wait_until};

/// Starts a server at an address at which it can be restarted.
fn start() -> (Server, tempfile::TempDir) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let server = Server::start_at(&dir.path().join("data"), free_address());
    (server, dir)
}

/// Creates a key if it does not exist; otherwise deletes it, in a nested transaction.
fn toggle(key: &[u8]) -> TxnRequest<'_> {
    TxnRequest {
        compare: vec![Compare::equal(key, CompareTarget::Version(0))],
        success: vec![
            RequestOp::Put(PutRequest::new(key, b"new")),
            RequestOp::Range(RangeRequest::new(key, b"")),
        ],
        failure: vec![RequestOp::Txn(TxnRequest {
            success: vec![RequestOp::DeleteRange(DeleteRangeRequest {
                key,
                prev_kv: true,
                ..DeleteRangeRequest::default()
            })],
            ..TxnRequest::default()
        })],
    }
}

/// Returns a request for the keys below `list/`, largest value first.
fn listed(limit: i64) -> RangeRequest<'static> {
    RangeRequest {
        key: b"list/",
        range_end: b"list0",
        limit,
        sort_order: SortOrder::Descend,
        sort_target: SortTarget::Value,
        ..RangeRequest::default()
    }
}

/// One script for both clients: `$call` is `await` or nothing.
macro_rules! all_calls {
    ($client:ident, $address:expr, $($call:tt)*) => {{
        let hello = $client.ping()$($call)*.expect("a live server");
        let status = $client.status()$($call)*.expect("a live server");
        assert_eq!(status.body, env!("CARGO_PKG_VERSION"));
        assert_eq!(status.header.member_id, hello.member_id);
        assert_ne!(hello.cluster_id, 0);

        let none = $client.get("k")$($call)*.expect("a read");
        assert_eq!(none.body, None);
        let first = $client.put("k", "one")$($call)*.expect("a write");
        assert_eq!(first.body.prev_kv, None);
        let put = PutRequest { key: b"k", value: b"two", prev_kv: true, ..PutRequest::default() };
        let second = $client.put_with(put)$($call)*.expect("a write");
        assert_eq!(second.header.revision, first.header.revision + 1);
        assert_eq!(second.body.prev_kv.expect("there was one").value, b"one");
        let pair = $client.get("k")$($call)*.expect("a read").body.expect("it exists");
        assert_eq!((pair.value.as_slice(), pair.version), (b"two".as_slice(), 2));
        assert_eq!(pair.create_revision, first.header.revision);
        assert_eq!(pair.mod_revision, second.header.revision);
        let at = RangeRequest {
            key: b"k",
            revision: first.header.revision,
            serializable: true,
            ..RangeRequest::default()
        };
        let old = $client.range(at.clone())$($call)*.expect("a read");
        assert_eq!(old.body.kvs[0].value, b"one");

        for (key, value) in [("list/a", "1"), ("list/b", "3"), ("list/c", "2")] {
            $client.put(key, value)$($call)*.expect("a write");
        }
        let list = $client.range(listed(2))$($call)*.expect("a read").body;
        let values: Vec<_> = list.kvs.iter().map(|kv| kv.value.as_slice()).collect();
        assert_eq!(values, [b"3", b"2"]);
        assert_eq!((list.count, list.more), (3, true));
        let delete = DeleteRangeRequest { key: b"list/", range_end: b"list/c", prev_kv: true };
        let deleted = $client.delete_range(delete)$($call)*.expect("a write").body;
        assert_eq!((deleted.deleted, deleted.prev_kvs.len()), (2, 2));
        assert_eq!($client.delete("list/c")$($call)*.expect("a write").body.deleted, 1);

        let created = $client.txn(toggle(b"t"))$($call)*.expect("a write").body;
        assert!(created.succeeded);
        let Response::Range(seen) = &created.responses[1] else { panic!("a range's answer") };
        assert_eq!(seen.kvs[0].value, b"new");
        let removed = $client.txn(toggle(b"t"))$($call)*.expect("a write").body;
        assert!(!removed.succeeded);
        let Response::Txn(nested) = &removed.responses[0] else { panic!("a txn's answer") };
        let Response::DeleteRange(delete) = &nested.responses[0] else { panic!("a delete's") };
        assert_eq!(delete.prev_kvs[0].value, b"new");

        let revision = second.header.revision;
        let compact = CompactRequest { revision, physical: true };
        let header = $client.compact(compact)$($call)*.expect("an old revision");
        assert!(header.revision >= revision);
        let refused = $client.range(at)$($call)*;
        assert!(matches!(refused, Err(ClientError::Refused(Error::Compacted))), "{refused:?}");
        let refused = $client.put("", "v")$($call)*;
        assert!(matches!(refused, Err(ClientError::Refused(Error::EmptyKey))), "{refused:?}");
        let leased = PutRequest { key: b"k", lease: 5, ..PutRequest::default() };
        let refused = $client.put_with(leased)$($call)*;
        assert!(matches!(refused, Err(ClientError::Refused(Error::LeaseNotFound))), "{refused:?}");

        let lease = $client.lease_grant(400)$($call)*.expect("a grant").body;
        assert!(lease.id > 0);
        let other = LeaseGrantRequest { ttl: 500, id: 77 };
        $client.lease_grant_with(other)$($call)*.expect("a grant");
        let refused = $client.lease_grant_with(other)$($call)*;
        assert!(matches!(refused, Err(ClientError::Refused(Error::LeaseExists))), "{refused:?}");
        let listed = $client.leases()$($call)*.expect("a list").body;
        assert_eq!(listed, [lease.id, 77]);
        let on = |key, lease| PutRequest { lease, ..PutRequest::new(key, b"") };
        $client.put_with(on(b"on/c", 77))$($call)*.expect("a write");
        let ask = |id| LeaseTimeToLiveRequest { id, keys: true, ..Default::default() };
        let left = $client.lease_time_to_live(ask(77))$($call)*.expect("an answer").body;
        assert!((500 - PATIENCE.as_secs() as i64..=500).contains(&left.ttl), "{}", left.ttl);
        assert_eq!((left.granted_ttl, left.keys), (500, vec![b"on/c".to_vec()]));
        let kept = $client.lease_keep_alive(lease.id)$($call)*.expect("an answer").body;
        assert_eq!((kept.id, kept.ttl), (lease.id, 400));
        // On a busy machine, the shortest lease may expire before it has its keys and is renewed.
        let since = Instant::now();
        let (lease, before, renewed) = loop {
            assert!(since.elapsed() < PATIENCE, "no lease was renewed");
            let lease = $client.lease_grant(0)$($call)*.expect("a grant").body;
            assert_eq!(lease.ttl, 2, "the least with the usual time-outs");
            let success = [b"on/a", b"on/b"].map(|key| RequestOp::Put(on(key, lease.id))).to_vec();
            let put = $client.txn(TxnRequest { success, ..TxnRequest::default() })$($call)*;
            let renewed = Instant::now();
            if $client.lease_keep_alive(lease.id)$($call)*.expect("an answer").body.ttl == 2 {
                break (lease, put.expect("a write").header.revision, renewed);
            }
        };
        let (all, observer) = (RangeRequest::new(b"on/", b"on0"), crate::client($address));
        let left = wait_for("the lease expires", || {
            Some(observer.range(all.clone()).expect("a read")).filter(|it| it.body.count != 3)
        });
        assert!(renewed.elapsed() >= Duration::from_millis(1990), "it has expired early");
        assert_eq!((left.body.count, left.header.revision), (1, before + 1), "one revision");
        let kept = $client.lease_keep_alive(lease.id)$($call)*.expect("an answer").body;
        assert_eq!(kept.ttl, 0);
        let gone = $client.lease_time_to_live(ask(lease.id))$($call)*.expect("an answer").body;
        assert_eq!((gone.ttl, gone.granted_ttl), (-1, 0));
        $client.lease_revoke(77)$($call)*.expect("a revocation");
        let refused = $client.lease_revoke(77)$($call)*;
        assert!(matches!(refused, Err(ClientError::Refused(Error::LeaseNotFound))), "{refused:?}");
        assert_eq!($client.range(all)$($call)*.expect("a read").body.count, 0);

        let long = vec![7; 1 << 20];
        $client.put(&long, &long[..100_000])$($call)*.expect("keys may be long");
        let pair = $client.get(&long)$($call)*.expect("a read").body.expect("it exists");
        assert_eq!((pair.key, pair.value.len()), (long, 100_000));

        let old = vec![b'1'; 100_000];
        let keys: Vec<_> = (10..40).map(|number| format!("big/{number}")).collect();
        for key in &keys {
            $client.put(key, &old)$($call)*.expect("a write");
        }
        let big = RangeRequest::new(b"big/", b"big0");
        let (mut pages, mut read, mut sizes) = (RangePages::new(big), Vec::new(), Vec::new());
        while let Some(page) = $client.next_page(&mut pages)$($call)*.expect("a read") {
            sizes.push(page.body.kvs.len());
            assert!(page.body.kvs.iter().all(|kv| kv.value == old), "all of one revision");
            read.extend(page.body.kvs.into_iter().map(|kv| kv.key));
            $client.put("big/39", "new")$($call)*.expect("a write");
            $client.delete("big/38")$($call)*.expect("a write");
        }
        assert!(read.iter().eq(keys.iter().map(String::as_bytes)), "{read:?}");
        assert!(sizes.len() > 2 && sizes.iter().all(|size| *size < 15), "{sizes:?}");
    }};
}

#[test]
fn every_call_through_the_blocking_client() {
    let (server, _dir) = start();
    let client = crate::client(server.address);
    all_calls!(client, server.address,);

    thread::scope(|scope| {
        for number in 0..4 {
            let client = &client;
            scope.spawn(move || {
                for round in 0..100 {
                    let key = format!("many/{number}/{round}");
                    client.put(&key, &key).expect("a write");
                }
            });
        }
    });
    let keys: Vec<_> = (0..1000)
        .map(|number| format!("pipelined/{number}"))
        .collect();
    let submitted: Vec<_> = keys
        .iter()
        .map(|key| {
            let key = key.as_bytes();
            let put = PutRequest::new(key, key);
            client
                .submit(&Request::Put(put))
                .expect("there is space in time")
        })
        .collect();
    let revisions = submitted
        .into_iter()
        .map(|one| one.wait().expect("a write").header.revision);
    assert_distinct(revisions.collect());
    let all = RangeRequest {
        key: b"m",
        range_end: b"q",
        count_only: true,
        ..RangeRequest::default()
    };
    assert_eq!(client.range(all).expect("a read").body.count, 1400);
}

#[test]
fn both_clients_keep_a_lease_beyond_its_ttl_and_report_its_loss() {
    with_growing_limit(1_000, |limit| {
        let server = server::start_with(&["--election-timeout=500"]);
        let (client, ttl) = (crate::client(server.address), limit.as_secs() as i64);
        let keep = || {
            let lease = client.lease_grant(ttl).expect("a grant").body.id;
            (lease, client.keep_lease(lease).expect("it is there"))
        };
        let (kept, blocking) = keep();
        run(async {
            let client = Client::new([server.address.to_string()], options());
            let lease = client.lease_grant(ttl).await.expect("a grant").body.id;
            let keeper = client.keep_lease(lease).await.expect("it is there");
            // The TTL has to pass.
            tokio::time::sleep(2 * limit).await;
            let early = keeper.loss_reason().or(blocking.lost(Duration::ZERO));
            assert!(early.is_none(), "{early:?}");
            let listed = client.leases().await.expect("a list").body;
            assert!(listed.contains(&kept) && listed.contains(&lease));
            drop(blocking);
            client.lease_revoke(lease).await.expect("a revocation");
            let lost = keeper.lost().await;
            assert!(matches!(lost, LeaseLost::Gone), "{lost:?}");
            let unknown = client.keep_lease(lease).await;
            assert_eq!(
                unknown.map(drop).map_err(error_of),
                Err(Error::LeaseNotFound)
            );
        });
        wait_until("the lease that nobody keeps expires", || {
            client.leases().expect("a list").body.is_empty()
        });

        // Without a server, the holder learns that its lease may be gone.
        let (_, keeper) = keep();
        server.kill();
        let lost = keeper.lost(PATIENCE);
        assert!(
            matches!(lost, Some(LeaseLost::Unconfirmed { .. })),
            "{lost:?}"
        );
    });
}

/// Checks the revisions of 1000 writes.
#[track_caller]
fn assert_distinct(mut revisions: Vec<i64>) {
    revisions.sort_unstable();
    revisions.dedup();
    assert_eq!(
        revisions.len(),
        1000,
        "each write has a revision of its own"
    );
}

fn error_of(error: ClientError) -> Error {
    match error {
        ClientError::Refused(error) => error,
        other => panic!("{other}"),
    }
}

#[test]
fn every_call_through_the_client_for_tokio() {
    let (server, dir) = start();
    let options = options().with_connections(3);
    // The address stays the same over the restart below.
    let address = server.address;
    let client = Client::new([format!("http://{address}")], options);
    run(async {
        all_calls!(client, address, .await);

        let tasks: Vec<_> = (0..1000)
            .map(|number| {
                let client = client.clone();
                tokio::spawn(async move { client.put(format!("many/{number}"), "v").await })
            })
            .collect();
        let mut revisions = Vec::new();
        for task in tasks {
            let response = task.await.expect("no panic").expect("a write");
            revisions.push(response.header.revision);
        }
        let last = revisions[revisions.len() - 1];
        assert_distinct(revisions);

        // The client reconnects to the restarted server, which still has every acknowledged write.
        server.kill();
        let data = dir.path().join("data");
        let again = thread::spawn(move || Server::start_at(&data, address));
        let response = client
            .get("many/999")
            .await
            .expect("the client waits for the server");
        assert_eq!(response.body.expect("acknowledged").mod_revision, last);
        drop(again.join().expect("it serves"));
    });
}

/// Writes to a key of its own until `stop`; returns the number of writes, of which none may fail.
fn write_until(stop: &AtomicBool, all: &AtomicU64, mut put: impl FnMut()) -> i64 {
    let (began, mut written) = (Instant::now(), 0);
    // The time limit ends the writers of a test that has failed.
    while !stop.load(Ordering::Relaxed) && began.elapsed() < 2 * PATIENCE {
        put();
        written += 1;
        all.fetch_add(1, Ordering::Relaxed);
    }
    written
}

#[test]
fn a_graceful_restart_causes_no_error_repeats_no_write_and_loses_no_event() {
    let (mut server, dir) = start();
    let address = server.address;
    let url = format!("http://{address}");
    let client = BlockingClient::new([&url], options());
    let (stop, all) = (AtomicBool::new(false), AtomicU64::new(0));
    let mut watched = client.watch_stream();
    watched.watch(&WatchCreate {
        key: b"w/",
        range_end: b"w0",
        start_revision: 1,
        ..WatchCreate::default()
    });
    let _server = thread::scope(|scope| {
        let blocking = |key: &'static str| {
            let (client, stop, all) = (&client, &stop, &all);
            let put = move || drop(client.put(key, "v").expect("no error"));
            scope.spawn(move || (key, write_until(stop, all, put)))
        };
        let asynchronous = |key: &'static str| {
            let (url, stop, all) = (&url, &stop, &all);
            scope.spawn(move || {
                let runtime = server::runtime();
                let client = Client::new([url], options());
                let put = || drop(runtime.block_on(client.put(key, "v")).expect("no error"));
                (key, write_until(stop, all, put))
            })
        };
        let writers = [
            blocking("w/1"),
            blocking("w/2"),
            blocking("w/3"),
            asynchronous("w/4"),
            asynchronous("w/5"),
        ];
        for _ in 0..5 {
            let enough = all.load(Ordering::Relaxed) + 200;
            wait_until("more writes", || all.load(Ordering::Relaxed) >= enough);
            let (status, said) = server.terminate();
            assert!(status.success(), "{said:?}");
            server = Server::start_at(&dir.path().join("data"), address);
        }
        stop.store(true, Ordering::Relaxed);
        for writer in writers {
            let (key, written) = writer.join().expect("no write failed");
            let pair = client.get(key).expect("a read").body.expect("written");
            assert_eq!(pair.version, written, "{key}");
        }
        server
    });
    let mut events = 0;
    while events < all.load(Ordering::Relaxed) {
        let message = watched.next(PATIENCE).expect("it goes on");
        match message.expect("there are more") {
            WatchMessage::Events { events: new, .. } => events += new.len() as u64,
            WatchMessage::Created { .. } | WatchMessage::Progress { .. } => {}
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(events, all.load(Ordering::Relaxed));
}

/// Writes until the server reports that it is full; returns the number of accepted writes.
fn fill(client: &BlockingClient) -> usize {
    for number in 0..1000 {
        match client.put(format!("fill/{}", number % 10), [7; 1000]) {
            Ok(_) => {}
            Err(error) => {
                assert_eq!(error_of(error), Error::NoSpace);
                return number;
            }
        }
    }
    panic!("it is never full");
}

#[test]
fn a_full_store_stays_closed_to_what_adds_until_the_alarm_is_taken_back() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let data = dir.path().join("data");
    let flags = ["--quota-backend-bytes=200000", PATIENT_SERVER];
    let server = Server::start_with(&data, &flags);
    let client = crate::client(server.address);
    let lease = client.lease_grant(500).expect("there is space").body.id;
    let written = fill(&client);
    assert!((100..200).contains(&written), "{written}");
    // As in etcd, the alarm is already raised when the client receives the refusal.
    assert_eq!(client.alarms().expect("an answer").body.len(), 1);
    server.kill();

    let server = Server::start_with(&data, &flags);
    let client = crate::client(server.address);
    let alarms = client.alarms().expect("an answer");
    let alarm = alarms.body[0];
    assert_eq!((alarms.body.len(), alarm.kind), (1, AlarmKind::NoSpace));
    assert_eq!(alarm.member_id, alarms.header.member_id);
    let grant = client.lease_grant(500);
    assert_eq!(grant.map(|_| ()).map_err(error_of), Err(Error::NoSpace));
    assert_eq!(
        client.lease_keep_alive(lease).expect("an answer").body.ttl,
        500
    );
    let delete = DeleteRangeRequest::new(b"fill/", b"fill0");
    let deleted = client.delete_range(delete).expect("deletes go on");
    let compact = CompactRequest {
        revision: deleted.header.revision,
        physical: true,
    };
    client.compact(compact).expect("compaction goes on");
    // There is space now, but the alarm still blocks writes.
    let put = client.put("k", "v").map(|_| ());
    assert_eq!(put.map_err(error_of), Err(Error::NoSpace));
    assert!(client.disarm(alarm).expect("an answer").body);
    assert!(!client.disarm(alarm).expect("an answer").body);
    client.put("k", "v").expect("there is space");
    assert!(fill(&client) > 100);
}

#[test]
fn whoever_is_refused_is_named_in_the_log_with_what_to_do() {
    let flags = ["--listen-metrics-urls", "http://127.0.0.1:0"];
    let server = server::start_with(&flags);
    let metrics = server.wait_for_address("ready to serve metrics and health on ");
    let mut newer = wire::client_preamble();
    newer[8] = 9;
    let length = newer.len();
    let sum = crc32fast::hash(&newer[..length - 4]);
    newer[length - 4..].copy_from_slice(&sum.to_le_bytes());
    let tls = [0x16, 3, 1, 0, 5, 1, 0, 0, 1, 0];
    for (address, bytes, expected) in [
        (server.address, &tls[..], "was refused: it uses TLS"),
        (
            metrics,
            &tls,
            "was refused: it does not use HTTP/1.1, or it uses TLS",
        ),
        (
            server.address,
            b"SSH-2.0-x\r\n",
            "was refused: it uses neither gRPC",
        ),
        (server.address, &newer, "was refused: it uses version 9"),
        (
            server.address,
            b"GET /v2/keys HTTP/1.1\r\nhost: localhost\r\n\r\n",
            "GET /v2/keys does not exist; etcd's v2 API",
        ),
        (
            metrics,
            b"GET /x HTTP/1.1\r\nhost: localhost\r\n\r\n",
            "GET /x does not exist; this address serves only metrics",
        ),
    ] {
        let mut stream = TcpStream::connect(address).expect("the server listens");
        let own = stream.local_addr().expect("connected");
        stream.write_all(bytes).expect("it is read");
        let line = server.wait_for_log(&format!("the client at {own} "));
        assert!(line.contains(expected), "{line}");
    }
}

#[test]
fn the_python_client_agrees() {
    let Ok(version) = Command::new("python3").arg("--version").output() else {
        quoin_testkit::skip::skip("python3 is not installed");
        return;
    };
    assert!(version.status.success());
    let [server, with_users] =
        [(); 2].map(|()| server::start_with(&["--bcrypt-cost=4", PATIENT_SERVER]));
    quoin_testkit::app_user::enable(with_users.address);
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/python/test_protocol.py");
    let output = Command::new("python3")
        .args(["-B", script])
        .env("QUOIN_ADDRESS", server.address.to_string())
        .env("QUOIN_USERS_ADDRESS", with_users.address.to_string())
        .output()
        .expect("python3 runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}");
    assert!(said.contains("OK") && !said.contains("skipped"), "{said}");
}
