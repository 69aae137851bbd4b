//! A program that `build-clients` compiles with the client library of the last release.
//!
//! ```text
//! release-client calls ADDRESS             makes every kind of call, one after the other
//! release-client writes ADDRESS SECONDS    writes with this deadline, and prints each error
//! release-client watches ADDRESS           at the end, prints the next message of an old and a new watch
//! ```
//!
//! All print `ready` once they have used the server, and end when standard input ends.

use quoin::api::{
    AlarmAction, AlarmKind, AlarmRequest, CompactRequest, Compare, CompareResult, CompareTarget,
    DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, PutRequest, RangeRequest, Request, RequestOp, SortOrder, SortTarget,
    TxnRequest, WatchCreate,
};
use quoin::client::{BlockingClient, ClientError, ClientOptions};
use std::io::Read as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const LEASE: i64 = 77;
const PATIENCE: Duration = Duration::from_secs(20);

fn put<'a>(key: &'a [u8], value: &'a [u8]) -> PutRequest<'a> {
    PutRequest {
        key,
        value,
        prev_kv: true,
        ..PutRequest::default()
    }
}

fn range(change: impl FnOnce(&mut RangeRequest<'static>)) -> RangeRequest<'static> {
    let mut range = RangeRequest {
        key: b"a",
        range_end: b"z",
        ..RangeRequest::default()
    };
    change(&mut range);
    range
}

fn delete(key: &[u8]) -> DeleteRangeRequest<'_> {
    DeleteRangeRequest {
        key,
        range_end: b"",
        prev_kv: true,
    }
}

fn txn(result: CompareResult) -> Request<'static> {
    let compare = |target| Compare {
        key: b"a",
        range_end: b"",
        result,
        target,
    };
    let nested = TxnRequest {
        compare: vec![compare(CompareTarget::Mod(1))],
        success: vec![],
        failure: vec![RequestOp::DeleteRange(delete(b"b"))],
    };
    Request::Txn(TxnRequest {
        compare: vec![compare(CompareTarget::Value(b"2"))],
        success: vec![RequestOp::Put(put(b"t", b"1")), RequestOp::Txn(nested)],
        failure: vec![RequestOp::Range(range(|_| {}))],
    })
}

fn key_requests() -> Vec<Request<'static>> {
    vec![
        Request::Put(put(b"a", b"1")),
        Request::Put(put(b"a", b"2")),
        Request::Put(put(b"b", b"")),
        Request::Put(put(b"c", b"\0\xff")),
        Request::Put(PutRequest {
            ignore_value: true,
            ignore_lease: true,
            ..put(b"c", b"")
        }),
        Request::Put(put(b"", b"refused")),
        Request::Range(range(|_| {})),
        Request::Range(range(|it| (it.limit, it.revision) = (1, 4))),
        Request::Range(range(|it| (it.keys_only, it.serializable) = (true, true))),
        Request::Range(range(|it| it.count_only = true)),
        Request::Range(range(|it| it.min_mod_revision = 4)),
        Request::Range(range(|it| it.max_create_revision = 4)),
        Request::Range(range(|it| {
            (it.sort_order, it.sort_target) = (SortOrder::Descend, SortTarget::Mod);
        })),
        Request::Range(range(|it| it.revision = 1000)),
        txn(CompareResult::Equal),
        txn(CompareResult::Less),
        Request::DeleteRange(delete(b"c")),
        Request::Compact(CompactRequest {
            revision: 4,
            physical: true,
        }),
        Request::Range(range(|it| it.revision = 2)),
    ]
}

fn lease_and_alarm_requests() -> Vec<Request<'static>> {
    let grant = LeaseGrantRequest {
        id: LEASE,
        ttl: 1000,
    };
    let alarm = |action| {
        Request::Alarm(AlarmRequest {
            action,
            member_id: 5,
            alarm: Some(AlarmKind::NoSpace),
        })
    };
    vec![
        Request::LeaseGrant(grant),
        Request::LeaseGrant(grant),
        Request::Put(PutRequest {
            lease: LEASE,
            ..put(b"l", b"1")
        }),
        Request::LeaseKeepAlive(LeaseKeepAliveRequest { id: LEASE }),
        Request::LeaseTimeToLive(LeaseTimeToLiveRequest {
            id: LEASE,
            keys: true,
            ..LeaseTimeToLiveRequest::default()
        }),
        Request::Leases,
        Request::LeaseRevoke(LeaseRevokeRequest { id: LEASE }),
        Request::LeaseRevoke(LeaseRevokeRequest { id: LEASE }),
        alarm(AlarmAction::Activate),
        alarm(AlarmAction::Get),
        Request::Put(put(b"a", b"refused")),
        alarm(AlarmAction::Deactivate),
    ]
}

/// Watches old and new events, and a revision that is compacted.
fn watch(client: &BlockingClient) {
    let mut stream = client.watch_stream();
    let from = |start_revision| WatchCreate {
        key: b"a",
        range_end: b"z",
        start_revision,
        prev_kv: true,
        ..WatchCreate::default()
    };
    let first = stream.watch(&from(6));
    // Each step waits until the stream is quiet, so that the order of the frames is always the same.
    let quiet = Duration::from_millis(500);
    while stream.next(quiet).expect("a message").is_some() {}
    client.put(b"w", b"1").expect("a write");
    while stream.next(quiet).expect("a message").is_some() {}
    stream.cancel(first);
    while stream.next(quiet).expect("a message").is_some() {}
    stream.watch(&from(2));
    while stream.next(quiet).expect("a message").is_some() {}
}

fn calls(client: &BlockingClient) {
    client.ping().expect("a reply");
    client.status().expect("a reply");
    for request in key_requests().into_iter().chain(lease_and_alarm_requests()) {
        let result = client.request(&request);
        let is_understood = matches!(result, Ok(_) | Err(ClientError::Refused(_)));
        assert!(is_understood, "{request:?}: {result:?}");
    }
    watch(client);
    wait_for_the_end();
}

fn writes(client: &BlockingClient) {
    let is_over = AtomicBool::new(false);
    client.put(b"key", b"value").expect("a write");
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    if let Err(error) = client.put(b"key", b"value") {
                        println!("put: {error:?}");
                    }
                    if let Err(error) = client.get(b"key") {
                        println!("get: {error:?}");
                    }
                }
            });
        }
        wait_for_the_end();
        is_over.store(true, Ordering::Relaxed);
    });
}

fn watches(client: &BlockingClient) {
    let mut stream = client.watch_stream();
    let create = WatchCreate {
        key: b"unchanged",
        ..WatchCreate::default()
    };
    stream.watch(&create);
    stream.next(PATIENCE).expect("no error").expect("a watch");
    wait_for_the_end();
    println!("{:?}", stream.next(PATIENCE));
    stream.watch(&create);
    println!("{:?}", stream.next(PATIENCE));
}

fn wait_for_the_end() {
    println!("ready");
    let ended = std::io::stdin().read_to_end(&mut Vec::new());
    ended.expect("standard input");
}

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let client = BlockingClient::new([&arguments[1]], ClientOptions::default());
    match arguments[0].as_str() {
        "calls" => calls(&client.with_deadline(PATIENCE)),
        "writes" => {
            let seconds = arguments[2].parse().expect("a number of seconds");
            writes(&client.with_deadline(Duration::from_secs(seconds)));
        }
        "watches" => watches(&client),
        other => panic!("{other} is no command"),
    }
}
