//! Revisions that do not fit into a front's memory reach their watches in parts.

use super::{Bench, Client};
use crate::{ConnectionId, SocketAction};
use quoin_etcd::Method;
use quoin_etcd::client_library::ClientLibrary;
use quoin_protocol::api::{WatchCreate, WatchRefusal, WatchRequest, WatchResponse};
use quoin_state::limits::{self, FrontMemory, MIB};
use quoin_storage::mvcc::{self, Meta};

const KEYS: u8 = 60;
const STREAM: u64 = 5;
/// The revision that deletes all keys.
const DELETED: i64 = 3;

/// Returns a front whose responses may have `response_bytes_max` bytes. 6 MB of values were deleted at once.
fn bench_after_delete(response_bytes_max: usize) -> Bench {
    let mut bench = Bench::new();
    let mut memory = FrontMemory::default();
    memory.response_bytes_max = response_bytes_max;
    bench.front.limit_memory(memory);
    bench.write(|write| (0..KEYS).for_each(|n| write(&[b'k', n], Some(&vec![n; 100_000]))));
    bench.write(|write| (0..KEYS).for_each(|n| write(&[b'k', n], None)));
    bench
}

fn watch_natively(bench: &mut Bench, fragment: bool) -> Client {
    let mut client = bench.connect();
    let create = WatchCreate {
        key: b"k",
        range_end: b"l",
        start_revision: DELETED,
        prev_kv: true,
        fragment,
        ..WatchCreate::default()
    };
    client.ask(&WatchRequest::Create(create), STREAM);
    client.send(bench);
    assert_eq!(client.receive(bench).len(), 1, "the watch is created");
    bench.deliver_events();
    client
}

/// Reads until nothing arrives any more. The front never has more than a small part of the revision.
fn receive_all(client: &mut Client, bench: &mut Bench) -> Vec<WatchResponse> {
    let mut all = Vec::new();
    loop {
        bench.front.run_quantum(0);
        bench.deliver_events();
        assert!(bench.front.output(client.id).len() < MIB);
        let received = client.receive(bench);
        if received.is_empty() {
            return all;
        }
        all.extend(received.into_iter().map(|(_, _, response)| response));
    }
}

/// Checks that the responses begin with all fragments of the revision; returns those after them.
fn after_the_revision(responses: Vec<WatchResponse>) -> Vec<WatchResponse> {
    let mut responses = responses.into_iter();
    let mut next_key = 0;
    while next_key < KEYS {
        let Some(WatchResponse::Events {
            watch_ids,
            events,
            fragment,
        }) = responses.next()
        else {
            panic!("the revision is interrupted before the key {next_key}");
        };
        for event in events {
            assert!(event.prev_kv.unwrap().value == vec![next_key; 100_000]);
            next_key += 1;
        }
        assert_eq!(watch_ids, [0]);
        assert_eq!(fragment, next_key < KEYS);
    }
    responses.collect()
}

fn watch_over_grpc(bench: &mut Bench) -> ConnectionId {
    let http = bench.connect_http();
    // The keys from `k` to `l`, from revision 3, with previous pairs.
    let create = [0x0a, 10, 0x0a, 1, b'k', 0x12, 1, b'l', 0x18, 3, 0x30, 1];
    bench.call(http, STREAM, Method::Watch, &create);
    http
}

/// Returns the output of a gRPC connection, in the portions in which the front has produced it.
fn portions(bench: &mut Bench, http: ConnectionId) -> Vec<Vec<u8>> {
    let next = || {
        bench.deliver_events();
        let bytes = bench.front.take_responses(http).bytes;
        bench.front.at(bench.now_ns).sent(http, bytes.len());
        (!bytes.is_empty()).then_some(bytes)
    };
    std::iter::from_fn(next).collect()
}

fn compact_and_purge(bench: &mut Bench, revision: i64) {
    let mut meta = Meta::decode(bench.writer.user_data()).unwrap();
    mvcc::compact(&mut meta, revision).unwrap();
    let mut txn = bench.writer.begin();
    while !mvcc::compact_step(&mut txn, &mut meta, 64).unwrap() {}
    txn.commit(&meta.encode());
}

#[test]
fn nothing_comes_between_the_fragments() {
    let mut bench = bench_after_delete(MIB);
    let mut client = watch_natively(&mut bench, true);
    client.watch(&mut bench, b"other", STREAM);
    client.ask(&WatchRequest::Cancel { watch_id: 0 }, STREAM);
    client.send(&mut bench);
    let mut responses = Vec::from_iter(client.receive(&mut bench).into_iter().map(|it| it.2));
    // The client has read everything, so there is space for this event.
    bench.publish(b"other", b"value");
    responses.extend(receive_all(&mut client, &mut bench));
    let rest = after_the_revision(responses);
    let is_in_order = matches!(
        rest[..],
        [
            WatchResponse::Created { watch_id: 1 },
            WatchResponse::Cancelled { watch_id: 0, .. },
            WatchResponse::Events { .. }
        ]
    );
    assert!(is_in_order, "{rest:?}");
}

#[test]
fn progress_and_the_end_of_the_only_watch_follow_the_revision() {
    for request in [WatchRequest::Progress, WatchRequest::Cancel { watch_id: 0 }] {
        let mut bench = bench_after_delete(MIB);
        let mut client = watch_natively(&mut bench, true);
        client.ask(&request, STREAM);
        client.send(&mut bench);
        let rest = after_the_revision(receive_all(&mut client, &mut bench));
        assert_eq!(rest.len(), 1, "{request:?}: {rest:?}");
    }
}

#[test]
fn held_responses_count_as_unanswered_requests() {
    let mut bench = bench_after_delete(MIB);
    let mut client = watch_natively(&mut bench, true);
    let watches = limits::REQUESTS_PER_CONNECTION + 1;
    let create = WatchCreate {
        key: b"other",
        ..WatchCreate::default()
    };
    for _ in 0..watches {
        client.ask(&WatchRequest::Create(create.clone()), STREAM);
    }
    client.send(&mut bench);
    (0..100).for_each(|_| bench.turn());
    assert_eq!(
        bench.front.counts().watches as usize,
        1 + limits::REQUESTS_PER_CONNECTION
    );
    let rest = after_the_revision(receive_all(&mut client, &mut bench));
    assert_eq!(rest.len(), watches);
}

#[test]
fn a_native_watch_without_fragments_ends_with_the_reason() {
    let mut bench = bench_after_delete(MIB);
    let mut client = watch_natively(&mut bench, false);
    let ended = WatchResponse::Cancelled {
        watch_id: 0,
        compact_revision: 0,
        reason: WatchRefusal::TooLarge.reason().to_owned(),
    };
    assert_eq!(receive_all(&mut client, &mut bench), [ended]);
}

#[test]
fn the_pieces_of_a_grpc_message_are_the_bytes_of_the_whole() {
    let [pieces, whole] = [MIB, limits::RESPONSE_BYTES_MAX].map(|response_bytes_max| {
        let mut bench = bench_after_delete(response_bytes_max);
        bench.publish(b"k", b"a later event");
        let http = watch_over_grpc(&mut bench);
        portions(&mut bench, http)
    });
    assert!(pieces.iter().all(|piece| piece.len() < MIB));
    assert!(whole.iter().any(|message| message.len() > 6_000_000));
    assert!(pieces.concat() == whole.concat());
}

#[test]
fn the_purge_waits_for_a_chunked_delivery_until_it_ends() {
    for is_read in [true, false] {
        let mut bench = bench_after_delete(MIB);
        let http = watch_over_grpc(&mut bench);
        bench.deliver_events();
        assert_eq!(bench.front.take_oldest_read(), Some(Some(DELETED - 1)));
        if is_read {
            portions(&mut bench, http);
        } else {
            bench
                .front
                .connection(http)
                .unwrap()
                .http()
                .end_call(STREAM);
        }
        assert_eq!(bench.front.take_oldest_read(), Some(None));
    }
}

#[test]
fn a_stalled_reader_delays_only_one_purge() {
    let mut bench = bench_after_delete(MIB);
    watch_over_grpc(&mut bench);
    bench.deliver_events();
    assert_eq!(bench.front.take_oldest_read(), Some(Some(DELETED - 1)));
    compact_and_purge(&mut bench, DELETED);
    bench.later(1);
    assert_eq!(bench.front.take_oldest_read(), Some(None));
}

#[test]
fn a_purge_of_the_rest_closes_the_connection() {
    // The first compaction removes only the previous values.
    for compacted in [DELETED, DELETED + 1] {
        let mut bench = bench_after_delete(MIB);
        let http = watch_over_grpc(&mut bench);
        bench.deliver_events();
        bench.publish(b"k", b"a later event");
        compact_and_purge(&mut bench, compacted);
        let bytes = portions(&mut bench, http).concat();
        assert!(!bytes.ends_with(b"a later event"));
        assert_eq!(bench.front.socket_action(http), SocketAction::Close);
    }
}

#[test]
fn only_a_grpc_library_learns_of_a_revision_that_is_too_large_as_a_compaction() {
    for is_library in [false, true] {
        let mut bench = bench_after_delete(MIB);
        let http = watch_over_grpc(&mut bench);
        let connection = bench.front.connection(http).unwrap();
        // Without pieces, the revision is too large.
        connection
            .client
            .connection
            .protocol
            .calls()
            .has_json_watches = true;
        // A proxy can put a library on the connection of quoinctl.
        let stream = if is_library { STREAM } else { STREAM + 2 };
        connection
            .client
            .connection
            .watches
            .libraries
            .insert(stream, ClientLibrary::Other);
        let reason = WatchRefusal::TooLarge.reason().as_bytes();
        let compact_revision: &[u8] = if is_library {
            &[0x28, DELETED as u8 + 1]
        } else {
            &[]
        };
        let end = [
            &[0x20, 1],
            compact_revision,
            &[0x32, reason.len() as u8],
            reason,
        ]
        .concat();
        assert!(portions(&mut bench, http).concat().ends_with(&end));
    }
}
