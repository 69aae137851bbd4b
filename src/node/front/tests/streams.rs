//! `RangeStream`: the messages of a stream, merged, must equal the unary response. The header,
//! `more` and `count` are in the message with the last pair.

use super::parts::{KEYS, key, message, one_of};
use super::*;
use quoin_etcd::Method;
use quoin_etcd::pb::{Fields, Value};
use quoin_protocol::api::{SortOrder, SortTarget};
use quoin_state::rng::Rng;

/// The contents of a `RangeResponse`; the header, `more` and `count` only if they are present.
#[derive(Debug, Default, PartialEq, Eq)]
struct Parsed {
    pairs: Vec<Vec<u8>>,
    header: Option<Vec<u8>>,
    more: bool,
    count: u64,
}

fn parse(message: &[u8]) -> Parsed {
    let (mut parsed, mut fields) = (Parsed::default(), Fields::of(message));
    while let Some(field) = fields.field().unwrap() {
        match field {
            (1, Value::Bytes(header)) => parsed.header = Some(header.to_vec()),
            (2, Value::Bytes(pair)) => parsed.pairs.push(pair.to_vec()),
            (3, Value::Varint(more)) => parsed.more = more == 1,
            (4, Value::Varint(count)) => parsed.count = count,
            other => panic!("{other:?}"),
        }
    }
    parsed
}

/// Returns the messages of a stream; there is a write between two messages.
fn streamed(bench: &mut Bench, id: ConnectionId, range: &RangeRequest<'_>) -> Vec<Parsed> {
    let request = message(range);
    bench.front.call(id, 1, Method::RangeStream, &request, 0);
    let (bytes, ended) = bench.take_long(id, |bench| bench.publish(b"k000700", b"later"));
    assert_eq!(ended, None, "{range:?}");
    let messages = super::response_stream::messages(&bytes);
    let responses = messages.iter().map(|message| {
        let mut fields = Fields::of(message);
        match fields.field().unwrap() {
            Some((1, Value::Bytes(answer))) => parse(answer),
            other => panic!("{other:?}"),
        }
    });
    responses.collect()
}

/// Compares a stream with the unary response.
fn check(bench: &mut Bench, id: ConnectionId, range: &RangeRequest<'_>) -> usize {
    let unary = parse(&bench.encoded(range)[5..]);
    let mut messages = streamed(bench, id, range);
    let count = messages.len();
    let mut last = messages.pop().unwrap();
    assert!(count == 1 || !last.pairs.is_empty(), "{range:?}");
    let mut pairs = Vec::new();
    for message in messages {
        let closes = (message.header.is_some(), message.more, message.count);
        assert_eq!(closes, (false, false, 0), "{range:?}");
        assert!(!message.pairs.is_empty(), "{range:?}");
        pairs.extend(message.pairs);
    }
    pairs.append(&mut last.pairs);
    last.pairs = pairs;
    assert!(last == unary, "{range:?}");
    count
}

fn any_streamed(rng: &mut Rng, newest: i64) -> RangeRequest<'static> {
    let targets = [
        SortTarget::Key,
        SortTarget::Version,
        SortTarget::Create,
        SortTarget::Mod,
        SortTarget::Value,
    ];
    let (sort_order, sort_target) = if rng.one_in(3) {
        (SortOrder::None, one_of(rng, &targets))
    } else {
        (
            one_of(rng, &[SortOrder::None, SortOrder::Ascend]),
            SortTarget::Key,
        )
    };
    RangeRequest {
        key: one_of(rng, &[&b"a"[..], b"k", b"k000500", b"k000976", b"k002900"]),
        // The keys from `k000976` to `k002000` are exactly as many as one slice reads.
        range_end: one_of(rng, &[&b"\0"[..], b"l", b"k002000", b"k000400", b""]),
        limit: one_of(rng, &[0, 0, 1, 3, 437, 700, 1024, 1500, 2999, 5000]),
        revision: if rng.one_in(2) {
            0
        } else {
            1 + rng.below(newest as u64) as i64
        },
        sort_order,
        sort_target,
        keys_only: rng.one_in(4),
        count_only: rng.one_in(8),
        ..RangeRequest::default()
    }
}

#[test]
fn a_stream_put_together_is_the_unary_answer() {
    let mut bench = Bench::with_history();
    // After this write, a count at an old revision takes several slices: many events follow each
    // revision.
    bench.write(|write| (0..KEYS).for_each(|n| write(&key(n), Some(&[b'w'; 150]))));
    let (id, mut rng) = (bench.connect_http(), Rng::new(5));
    let mut several = 0;
    for _ in 0..400 {
        let range = any_streamed(&mut rng, bench.newest());
        several += usize::from(check(&mut bench, id, &range) > 1);
    }
    assert!(several > 50, "{several}");
    assert!(bench.front.is_drained());
}

/// kube-apiserver uses the count in the message that completes its page.
#[test]
fn the_message_with_the_last_pair_has_the_count_of_an_old_revision() {
    let mut bench = Bench::new();
    let id = bench.connect_http();
    bench.publish(b"a", b"1");
    bench.publish(b"b", b"1");
    let revision = bench.newest();
    bench.publish(b"a", b"2");
    bench.write(|write| write(b"a", None));
    let range = RangeRequest {
        key: b"a",
        range_end: b"c",
        limit: 1,
        revision,
        ..RangeRequest::default()
    };
    assert_eq!(check(&mut bench, id, &range), 1);
}
