//! Reads whose responses are built in memory: they take short turns, and wait for each other.

use super::parts::key;
use super::*;
use quoin_etcd::Method;
use quoin_etcd::pb::{put_bytes, put_message};
use quoin_state::limits::{CHUNK_BYTES, MIB, MemoryPlan};

const VALUE_BYTES: usize = 64 << 10;

fn bench_with(bytes: usize) -> Bench {
    let mut bench = Bench::new();
    bench.write(|write| {
        (0..bytes / VALUE_BYTES).for_each(|n| write(&key(n), Some(&[7; VALUE_BYTES])))
    });
    bench
}

fn txn(ranges: Vec<RangeRequest<'_>>) -> Request<'_> {
    Request::Txn(TxnRequest {
        success: ranges.into_iter().map(RequestOp::Range).collect(),
        ..TxnRequest::default()
    })
}

fn value_bytes(reply: &wire::Reply<'_>) -> usize {
    match reply {
        wire::Reply::Range { kvs, .. } => kvs.iter().map(|kv| kv.value.len()).sum(),
        wire::Reply::Txn { responses, .. } => responses.iter().map(value_bytes).sum(),
        other => panic!("{other:?}"),
    }
}

/// Lets native clients send a request at once, and checks the length of their values. Returns the number of slices.
fn read_together(bench: &mut Bench, clients: usize, request: &Request<'_>, bytes: usize) -> usize {
    let slices_before = bench.front.router.store_mut().streams().slices;
    let mut waiting: Vec<Client> = (0..clients).map(|_| bench.connect()).collect();
    for client in &mut waiting {
        client.raw.request(request, 1).unwrap();
        client.send(bench);
    }
    while !waiting.is_empty() {
        assert!(bench.front.has_work(), "{} clients hang", waiting.len());
        bench.turn();
        waiting.retain_mut(|client| {
            let mut received = None;
            client
                .read(bench, usize::MAX, |raw| {
                    received = Some(value_bytes(&raw.body))
                })
                .unwrap();
            received
                .inspect(|received| assert_eq!(*received, bytes))
                .is_none()
        });
    }
    assert_eq!(bench.front.waiting(), (0, 0));
    (bench.front.router.store_mut().streams().slices - slices_before) as usize
}

#[test]
fn a_transaction_is_read_and_encoded_in_slices() {
    let bytes = 40 * MIB;
    let mut bench = bench_with(bytes);
    let slices = read_together(
        &mut bench,
        1,
        &txn(vec![RangeRequest::new(b"k", b"l")]),
        bytes,
    );
    assert!(slices > 3 * bytes / 2 / CHUNK_BYTES, "{slices} slices");
    let single_keys = txn(vec![RangeRequest::new(b"k000000", b""); 128]);
    let slices = read_together(&mut bench, 1, &single_keys, 128 * VALUE_BYTES);
    assert!(slices > 100, "{slices} slices");
}

#[test]
fn a_transaction_over_grpc_is_sent_in_chunks() {
    use super::response_stream::{ALL, PAIRS, VALUE, messages};
    let mut bench = Bench::new();
    bench.publish_many(b'v');
    let mut message = Vec::new();
    put_message(&mut message, 2, |op| put_bytes(op, 1, ALL));
    let id = bench.connect_http();
    bench.front.call(id, 1, Method::Txn, &message, bench.now_ns);
    let (bytes, refused) = bench.take_long(id, |_| {});
    assert!(refused.is_none());
    assert!(messages(&bytes)[0].len() > PAIRS * VALUE);
}

#[test]
fn reads_that_exceed_the_memory_together_wait_for_each_other() {
    let (clients, bytes) = (40, 5 * MIB);
    let mut bench = bench_with(bytes);
    bench
        .front
        .limit_memory(MemoryPlan::new(256 << 20, 1).front);
    let all = RangeRequest::new(b"k", b"l");
    let by_value = RangeRequest {
        sort_target: quoin_protocol::api::SortTarget::Value,
        ..all.clone()
    };
    for request in [
        txn(vec![all.clone()]),
        Request::Range(all),
        Request::Range(by_value),
    ] {
        let alone = read_together(&mut bench, 1, &request, bytes);
        let together = read_together(&mut bench, clients, &request, bytes);
        assert!(
            together < 2 * clients * alone,
            "{together} slices; {alone} alone"
        );
    }
}

#[test]
fn a_transaction_beyond_the_limit_of_a_response_is_not_repeated() {
    let mut bench = bench_with(2 * MIB);
    bench.front.clients.shared.budgets.limits.response_bytes_max = MIB;
    let mut client = bench.connect();
    client
        .raw
        .request(&txn(vec![RangeRequest::new(b"k", b"l")]), 1)
        .unwrap();
    client.send(&mut bench);
    (0..20).for_each(|_| bench.turn());
    assert_eq!(
        client.take(&mut bench),
        [(1, format!("{:?}", Some(Error::ResponseTooLarge)))]
    );
}

#[test]
fn an_evicted_read_does_not_start_over_until_more_memory_is_free() {
    let mut bench = bench_with(20 * MIB);
    let crowded = limits::OUTPUT_BYTES_PER_FRONT - limits::OUTPUT_BYTES_KEPT - 10 * MIB;
    bench.front.clients.shared.budgets.used_mut().output_bytes = crowded;
    bench.publish(b"k000100", &vec![7; 5 * MIB]);
    let mut client = bench.connect();
    client
        .raw
        .request(&Request::Range(RangeRequest::new(b"k", b"l")), 1)
        .unwrap();
    client.send(&mut bench);
    (0..200).for_each(|_| bench.turn());
    assert!(bench.front.router.store_mut().streams().slices < 100);
    assert!(client.take(&mut bench).is_empty());
}

#[test]
fn an_unread_backup_or_transaction_ends_although_its_connection_lives() {
    let mut bench = bench_with(48 * MIB);
    let id = bench.connect_http();
    let mut message = Vec::new();
    put_message(&mut message, 2, |op| {
        put_bytes(op, 1, super::response_stream::ALL)
    });
    bench.front.call(id, 1, Method::Txn, &message, bench.now_ns);
    bench.front.call(id, 2, Method::Snapshot, &[], bench.now_ns);
    bench.front.at(bench.now_ns).step(FrontInput::PurgeHeld);
    (0..1_000).for_each(|_| bench.turn());
    assert_eq!(bench.take_responses(id), 2);
    bench.later(limits::SNAPSHOT_HOLD_MS);
    assert!(bench.front.router.store_mut().streams().is_empty());
}
