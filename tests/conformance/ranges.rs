//! Tests long ranges over plain HTTP/2: they are sent in pieces, as fast as the client reads.

use super::raw::{
    self, COMPACT, Client, RANGE_STREAM, Windows, call_all, connect, connect_with, expect_ok,
    field, finished, framed, grpc_status, messages, put, request, revision_of, run, send,
};
use super::start;
use quoin_state::limits;
use std::net::SocketAddr;

/// Number of pairs, and the size of each value.
const PAIRS: usize = 400;
const VALUE: usize = 20_000;

fn everything() -> Vec<u8> {
    framed(&[field(1, b"k"), field(2, b"l")].concat())
}

fn pairs_in(message: &[u8]) -> usize {
    message
        .windows(4)
        .filter(|key| key == b"\x0a\x05k0")
        .count()
}

/// Fills the server with all pairs; returns a client that reads little at a time.
async fn filled(address: SocketAddr) -> Client {
    let windows = Windows {
        stream: 50_000,
        connection: 1 << 20,
    };
    let (client, _) = connect_with(address, windows).await;
    let value = vec![b'v'; VALUE];
    let puts = (0..PAIRS).map(|n| put(format!("k{n:04}").as_bytes(), &value));
    call_all(&client, raw::PUT, puts).await;
    client
}

#[test]
fn a_long_range_comes_whole_or_as_a_stream_and_nobody_waits_for_it() {
    let server = start();
    run(async {
        let client = filled(server.address).await;

        let whole = raw::call(&client, raw::RANGE, everything()).await;
        expect_ok(&whole);
        let all = messages(&whole.bytes);
        assert_eq!((all.len(), pairs_in(all[0])), (1, PAIRS));

        // A sorted response has the same length, and the requested order.
        let newest_first = [raw::number(5, 2), raw::number(6, 3)].concat();
        let sorted = [field(1, b"k"), field(2, b"l"), newest_first].concat();
        let sorted = raw::call(&client, raw::RANGE, framed(&sorted)).await;
        expect_ok(&sorted);
        assert_eq!(sorted.bytes.len(), whole.bytes.len());
        let all = messages(&sorted.bytes);
        assert_eq!((all.len(), pairs_in(all[0])), (1, PAIRS));
        let place = |key: &[u8]| all[0].windows(key.len()).position(|found| found == key);
        assert!(place(b"k0399") < place(b"k0000"));

        // The client does not read this stream, while others are served and the store changes.
        let mut unread = send(&client, request(RANGE_STREAM), everything()).await;
        unread.head().await.expect("headers");
        for n in 0..20 {
            let other = put(format!("k{n:04}").as_bytes(), b"later");
            expect_ok(&raw::call(&client, raw::PUT, other).await);
        }
        let streamed = finished(unread).await;
        expect_ok(&streamed);
        let sizes = messages(&streamed.bytes).into_iter().map(pairs_in);
        let sizes: Vec<usize> = sizes.collect();
        // A message ends with the pair that makes it long enough; the last message has the rest.
        let full = limits::CHUNK_BYTES.div_ceil(VALUE);
        let (last, others) = sizes.split_last().expect("a message");
        assert!(others.iter().all(|size| *size == full), "{sizes:?}");
        assert!(*last <= full, "{sizes:?}");
        assert_eq!(sizes.iter().sum::<usize>(), PAIRS);
        assert!(!streamed.bytes.windows(5).any(|value| value == b"later"));
    });
}

#[test]
fn a_compaction_in_the_middle_of_a_long_answer_leaves_it_whole() {
    let server = start();
    run(async {
        let client = filled(server.address).await;
        // While the response is being read, every tenth pair changes from `old` to `new`.
        for (path, old, new, count) in [
            (raw::RANGE, b'v', b'w', PAIRS),
            (RANGE_STREAM, b'w', b'x', PAIRS / 10),
        ] {
            let mut unread = send(&client, request(path), everything()).await;
            unread.head().await.expect("headers");
            let mut revision = 0;
            for n in (0..PAIRS).step_by(10) {
                let other = put(format!("k{n:04}").as_bytes(), &vec![new; VALUE]);
                revision = revision_of(&expect_ok(&raw::call(&client, raw::PUT, other).await));
            }
            let compact = framed(&raw::number(1, revision as u64));
            expect_ok(&raw::call(&client, COMPACT, compact).await);
            // A purge that ignored the reader would need time to do harm; a correct one has no event.
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
            let answer = finished(unread).await;
            expect_ok(&answer);
            let pairs = messages(&answer.bytes).into_iter().map(pairs_in);
            assert_eq!(pairs.sum::<usize>(), PAIRS);
            let values = answer
                .bytes
                .windows(100)
                .filter(|part| **part == [old; 100]);
            assert_eq!(values.count(), count * (VALUE - 99));
        }
    });
}

#[test]
fn what_cannot_be_streamed_is_refused_as_etcd_refuses_it() {
    let server = start();
    run(async {
        let (client, _) = connect(server.address).await;
        let sorted = [field(1, b"k"), vec![0x28, 2]].concat();
        let filtered = [field(1, b"k"), vec![0x50, 2]].concat();
        for (message, code, text) in [
            (
                &sorted[..],
                "12",
                "RangeStream does not support custom sort orders",
            ),
            (
                &filtered,
                "12",
                "RangeStream does not support revision filters",
            ),
            (b"", "3", "etcdserver: key is not provided"),
            (b"\x0a\x01k\x28\x09", "3", "etcdserver: invalid sort option"),
            (
                b"\x0a\x01k\x12\x01l\x20\x63",
                "11",
                "etcdserver: mvcc: required revision is a future revision",
            ),
        ] {
            let answer = raw::call(&client, RANGE_STREAM, framed(message)).await;
            assert_eq!(grpc_status(&answer), (Some(code), Some(text)));
        }
        // A sort target without an order has no effect. The response to a request for one key, or
        // for a count, is one message.
        expect_ok(&raw::call(&client, raw::PUT, put(b"k", b"v")).await);
        let header = b"\x0a\x14";
        for message in [&b"\x0a\x01k\x30\x03"[..], b"\x0a\x01k\x12\x01l\x48\x01"] {
            let answer = raw::call(&client, RANGE_STREAM, framed(message)).await;
            let all = messages(&answer.bytes);
            assert_eq!(all.len(), 1);
            assert!(all[0].ends_with(b"\x20\x01"), "{answer:?}");
            assert!(all[0][2..].starts_with(&header[..1]), "{answer:?}");
        }
    });
}
