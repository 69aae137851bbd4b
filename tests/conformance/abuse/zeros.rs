//! Values of zeros take next to no space in the store, and their whole length in memory. A server with 512 MiB
//! has 225 MB of them, and serves every call that decompresses them within its limit.

use super::{take_turn, with_peak_memory};
use crate::http1::Stream;
use crate::raw::{connect, connect_with, field, fields, framed, number, run_for};
use crate::server::Server;
use crate::watch_streams::{WIDE_OPEN, WatchCall};
use crate::{PATIENT, container};
use quoin::api::{
    Compare, CompareResult, CompareTarget, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp,
    SortOrder, SortTarget, TxnRequest, WatchCreate, WatchRefusal,
};
use quoin::client::WatchMessage;
use quoin_testkit::PATIENCE;

const KEYS: usize = 150;
const VALUE_BYTES: usize = 1_500_000;
/// The revision after the puts.
const NEXT_REVISION: i64 = KEYS as i64 + 2;

/// Fills the keys from `k` to `l`, and runs `act`.
fn within_the_limit(act: impl FnOnce(&Server)) {
    let _turn = take_turn();
    let Some((server, _dir)) = container::start(&[PATIENT]) else {
        return;
    };
    let client = server.client();
    for number in 0..KEYS {
        client
            .put(format!("k{number}"), vec![0; VALUE_BYTES])
            .expect("a write");
    }
    let ((), most_kib) = with_peak_memory(&server, || act(&server));
    println!("{} MiB", most_kib >> 10);
    assert!(most_kib < container::MEMORY_KIB, "{} MiB", most_kib >> 10);
}

#[test]
fn watches_get_the_previous_values_of_a_deleted_prefix() {
    within_the_limit(|server| {
        let client = server.client();
        client
            .delete_range(DeleteRangeRequest::new(b"k", b"l"))
            .expect("a write");

        let mut native = client.watch_stream();
        native.watch(&WatchCreate {
            key: b"k",
            range_end: b"l",
            start_revision: NEXT_REVISION,
            prev_kv: true,
            ..WatchCreate::default()
        });
        native.next(PATIENCE).expect("the watch is created");
        match native.next(4 * PATIENCE).expect("a live server") {
            Some(WatchMessage::Events { events, .. }) => assert_eq!(events.len(), KEYS),
            other => panic!("{other:?}"),
        }

        assert_eq!(grpc_messages(server, false), 1);
        assert_eq!(grpc_messages(server, true), KEYS);

        let create = serde_json::json!({"create_request":
            {"key": "aw==", "range_end": "bA==", "start_revision": NEXT_REVISION, "prev_kv": true}});
        let mut json = Stream::open(server.address, "/v3/watch", &create.to_string());
        json.head();
        assert!(json.line().contains("created"));
        assert!(json.line().contains(WatchRefusal::TooLarge.reason()));
    });
}

/// While the message is unsent, the connection accepts no request. Its client's small window closes often.
#[test]
fn a_message_that_fills_its_connection_passes_a_small_window() {
    within_the_limit(|server| {
        let delete = DeleteRangeRequest::new(b"k2", b"k3");
        server.client().delete_range(delete).expect("a write");
        run_for(4 * PATIENCE, async {
            let (client, _connection) = connect(server.address).await;
            let mut watch = WatchCall::open(&client, watch_request(false)).await;
            watch.message().await;
            assert!(watch.message().await.len() > 11 * VALUE_BYTES);
        });
    });
}

/// Returns the request to watch all keys with their previous values, from the revision after the puts.
fn watch_request(fragment: bool) -> Vec<u8> {
    let create = [
        field(1, b"k"),
        field(2, b"l"),
        number(3, NEXT_REVISION as u64),
        number(6, true.into()),
        number(8, fragment.into()),
    ];
    framed(&field(1, &create.concat()))
}

/// Watches the delete over gRPC; returns the number of messages in which its events arrive.
fn grpc_messages(server: &Server, fragment: bool) -> usize {
    const EVENTS_FIELD: u32 = 11;
    let mut messages = 0;
    run_for(4 * PATIENCE, async {
        let (client, _connection) = connect_with(server.address, WIDE_OPEN).await;
        let mut watch = WatchCall::open(&client, watch_request(fragment)).await;
        watch.message().await;
        let mut events = 0;
        while events < KEYS {
            let message = watch.message().await;
            let count = fields(&message)
                .filter(|field| field.0 == EVENTS_FIELD)
                .count();
            assert!(count > 0 && message.len() > count * VALUE_BYTES);
            events += count;
            messages += 1;
        }
    });
    messages
}

#[test]
fn conditions_and_sorts_read_all_values() {
    within_the_limit(|server| {
        let client = server.client();
        let is_not_empty = Compare {
            range_end: b"l",
            result: CompareResult::Greater,
            ..Compare::equal(b"k", CompareTarget::Value(b""))
        };
        let read = RequestOp::Range(RangeRequest::new(b"other", b""));
        for op in [read, RequestOp::Put(PutRequest::new(b"other", b""))] {
            // Together, they decompress more than 256 MiB.
            let txn = TxnRequest {
                compare: vec![is_not_empty.clone(); 14],
                success: vec![op],
                failure: Vec::new(),
            };
            assert!(client.txn(txn).expect("it is served").body.succeeded);
        }

        let by_value = |limit| RangeRequest {
            sort_target: SortTarget::Value,
            sort_order: SortOrder::Ascend,
            limit,
            ..RangeRequest::new(b"k", b"l")
        };
        assert_eq!(
            client.range(by_value(2)).expect("it fits").body.kvs.len(),
            2
        );
    });
}
