//! Tests of the counts of calls by the prefix of their keys.

use super::response_stream::{ALL, PAIRS, VALUE};
use super::*;
use crate::{CallCounts, PrefixCounts};
use quoin_etcd::Method;

impl Bench {
    /// Returns the reads and the writes of a prefix.
    fn counts(&self, prefix: Option<&[u8]>) -> (CallCounts, CallCounts) {
        let mut all = self.front.prefix_counts().iter();
        let found = all.find(|counts| counts.prefix.as_deref() == prefix);
        let PrefixCounts { reads, writes, .. } = found.expect("the prefix is counted");
        (*reads, *writes)
    }
}

#[test]
fn calls_are_counted_by_prefix_while_that_is_wanted() {
    let mut bench = Bench::new();
    let mut client = bench.connect();
    client.get(b"a/1", 1);
    client.send(&mut bench);
    assert_eq!(bench.front.prefix_counts(), []);

    bench.front.count_prefixes(true);
    client.put(b"a/b/1", 2);
    client.put(b"a/b/2", 3);
    client.get(b"a/1", 4);
    client.send(&mut bench);
    let batches = bench.batches();
    assert_eq!(bench.counts(Some(b"a/b/")), Default::default());
    bench.later(7);
    bench.answer(&batches);
    let (reads, writes) = bench.counts(Some(b"a/b/"));
    assert_eq!(reads, CallCounts::default());
    assert_eq!((writes.calls, writes.latency_ns), (2, 14 * MS));
    let (reads, writes) = bench.counts(Some(b"a/"));
    assert_eq!((reads.calls, reads.latency_ns), (1, 0));
    assert!(reads.bytes > 0);
    assert_eq!(writes, CallCounts::default());

    // A call is not counted if its client has left before the response.
    client.put(b"a/b/1", 5);
    client.send(&mut bench);
    let batches = bench.batches();
    bench.front.disconnect(client.id);
    bench.answer(&batches);
    assert_eq!(bench.counts(Some(b"a/b/")).1.calls, 2);

    bench.front.count_prefixes(false);
    assert_eq!(bench.front.prefix_counts(), []);
}

#[test]
fn a_long_response_counts_when_it_is_complete() {
    let mut bench = Bench::new();
    bench.publish_many(b'v');
    bench.front.count_prefixes(true);
    let id = bench.connect_http();
    bench.call(id, 1, Method::Range, ALL);
    bench.take_long(id, |bench| {
        assert_eq!(bench.counts(Some(b"")).0.calls, 0);
        bench.now_ns += MS;
    });
    let (reads, _) = bench.counts(Some(b""));
    assert_eq!(reads.calls, 1);
    assert!(reads.bytes as usize > PAIRS * VALUE, "{reads:?}");
    assert!(reads.latency_ns > MS, "{reads:?}");
}

#[test]
fn the_number_of_counted_prefixes_is_limited() {
    let mut bench = Bench::new();
    bench.front.count_prefixes(true);
    let mut client = bench.connect();
    for n in 1..=limits::COUNTED_PREFIXES + 2 {
        client.get(format!("{n}/key").as_bytes(), n as u64);
        client.send(&mut bench);
    }
    let counted = bench.front.prefix_counts().len();
    assert_eq!(counted, limits::COUNTED_PREFIXES + 1);
    assert_eq!(bench.counts(None).0.calls, 2);
}
