//! Ranges that take several turns because they are sorted, filtered or counted. Reading them in
//! slices must give the same result as reading them in one go.

use super::*;
use quoin_etcd::pb::{put_bytes, put_i64, put_u64};
use quoin_etcd::{Method, encode_response};
use quoin_protocol::api::{Header, RangeResponse, RangeSummary, Response, SortOrder, SortTarget};
use quoin_state::apply;
use quoin_state::rng::Rng;
use quoin_storage::mvcc::{Horizon, View};

/// The number of keys in the store: a few slices.
pub(super) const KEYS: usize = 3_000;

pub(super) fn key(n: usize) -> Vec<u8> {
    format!("k{n:06}").into_bytes()
}

impl Bench {
    /// Creates a store with a history: keys that were written once or more, deleted, and created
    /// again.
    pub(super) fn with_history() -> Bench {
        let mut bench = Bench::new();
        bench.write(|write| {
            for n in 0..KEYS {
                let value = format!("{:03}{}", n * 7919 % 101, "v".repeat(n % 200));
                write(&key(n), Some(value.as_bytes()));
            }
        });
        for round in 2..6 {
            bench.write(|write| {
                for n in (0..KEYS).step_by(round) {
                    let value = format!("{:02}", n * 31 % 97);
                    let lives = n % (5 * round) != 0;
                    write(&key(n), lives.then_some(value.as_bytes()));
                }
            });
        }
        bench
    }

    pub(super) fn newest(&self) -> i64 {
        Meta::decode(self.writer.user_data()).unwrap().revision
    }

    /// Returns the response to a range that is read in one go.
    fn at_once(&self, range: &RangeRequest<'_>) -> RangeResponse {
        let snapshot = self.front.reader.pin();
        let view = View::new(&snapshot, Horizon::decode(snapshot.user_data()).unwrap());
        let mut response = RangeResponse::default();
        let RangeSummary { more, count } = apply::range(&view, range, &mut response).unwrap();
        (response.more, response.count) = (more, count);
        response
    }

    /// Returns the expected response as a message of etcd's API.
    pub(super) fn encoded(&self, range: &RangeRequest<'_>) -> Vec<u8> {
        let header = Header {
            cluster_id: 1,
            member_id: 2,
            revision: self.newest(),
            raft_term: 0,
        };
        let mut out = Vec::new();
        encode_response(&header, &Response::Range(self.at_once(range)), &mut out);
        out
    }

    /// Returns the response to a native client, and the number of turns it took; there is a write
    /// between two turns.
    fn natively(
        &mut self,
        client: &mut Client,
        range: &RangeRequest<'_>,
    ) -> (RangeResponse, usize) {
        client
            .raw
            .request(&Request::Range(range.clone()), 1)
            .unwrap();
        client.send(self);
        let mut turns = 0;
        loop {
            let mut received = None;
            let read = client.read(self, usize::MAX, |reply| {
                let Some(Response::Range(response)) = reply.body.to_response() else {
                    panic!("{:?}", reply.body);
                };
                received = Some(response);
            });
            read.unwrap();
            if let Some(response) = received {
                return (response, turns);
            }
            assert!(self.front.has_work(), "{range:?}");
            self.publish(b"k000700", b"later");
            self.front.run_quantum(self.now_ns);
            turns += 1;
        }
    }

    /// Returns the response over HTTP as the bytes of a message, and the number of turns until its
    /// first piece.
    fn over_http(&mut self, id: ConnectionId, range: &RangeRequest<'_>) -> (Vec<u8>, usize) {
        self.front.call(id, 1, Method::Range, &message(range), 0);
        let mut turns = 0;
        while !self.front.has_responses(id) {
            assert!(self.front.has_work(), "{range:?}");
            self.publish(b"k000700", b"later");
            self.front.run_quantum(0);
            turns += 1;
        }
        let (bytes, ended) = self.take_long(id, |bench| bench.publish(b"k000800", b"later"));
        assert_eq!(ended, None);
        (bytes, turns)
    }
}

/// Encodes a range as an etcd client does.
pub(super) fn message(range: &RangeRequest<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    put_bytes(&mut out, 1, range.key);
    put_bytes(&mut out, 2, range.range_end);
    put_i64(&mut out, 3, range.limit);
    put_i64(&mut out, 4, range.revision);
    let order = match range.sort_order {
        SortOrder::None => 0,
        SortOrder::Ascend => 1,
        SortOrder::Descend => 2,
    };
    let target = match range.sort_target {
        SortTarget::Key => 0,
        SortTarget::Version => 1,
        SortTarget::Create => 2,
        SortTarget::Mod => 3,
        SortTarget::Value => 4,
    };
    put_u64(&mut out, 5, order);
    put_u64(&mut out, 6, target);
    put_u64(&mut out, 8, u64::from(range.keys_only));
    put_u64(&mut out, 9, u64::from(range.count_only));
    put_i64(&mut out, 10, range.min_mod_revision);
    put_i64(&mut out, 11, range.max_mod_revision);
    put_i64(&mut out, 12, range.min_create_revision);
    put_i64(&mut out, 13, range.max_create_revision);
    out
}

pub(super) fn one_of<T: Copy>(rng: &mut Rng, of: &[T]) -> T {
    of[rng.below(of.len() as u64) as usize]
}

fn any_range(rng: &mut Rng, newest: i64) -> RangeRequest<'static> {
    let filter = |rng: &mut Rng| {
        if rng.one_in(5) {
            1 + rng.below(newest as u64) as i64
        } else {
            0
        }
    };
    RangeRequest {
        key: one_of(rng, &[&b"a"[..], b"k", b"k000500", b"k002900"]),
        range_end: one_of(rng, &[&b"\0"[..], b"l", b"k002000", b"k000400"]),
        limit: one_of(rng, &[0, 0, 1, 3, 700, 1024, 1500, 2999, 5000]),
        revision: if rng.one_in(2) {
            0
        } else {
            2 + rng.below(newest as u64 - 1) as i64
        },
        sort_order: one_of(
            rng,
            &[SortOrder::None, SortOrder::Ascend, SortOrder::Descend],
        ),
        sort_target: one_of(
            rng,
            &[
                SortTarget::Key,
                SortTarget::Version,
                SortTarget::Create,
                SortTarget::Mod,
                SortTarget::Value,
                SortTarget::Value,
            ],
        ),
        serializable: false,
        keys_only: rng.one_in(4),
        count_only: rng.one_in(8),
        min_mod_revision: filter(rng),
        max_mod_revision: filter(rng),
        min_create_revision: filter(rng),
        max_create_revision: filter(rng),
    }
}

#[test]
fn in_slices_a_range_comes_to_the_same_as_at_once() {
    let mut bench = Bench::with_history();
    let mut rng = Rng::new(11);
    let mut native = bench.connect();
    let (grpc, gateway) = (
        bench.connect_http(),
        bench.front.connect_http(None, 0).unwrap(),
    );
    let mut response_streams = 0;
    for _ in 0..250 {
        let range = any_range(&mut rng, bench.newest());
        let expected = bench.at_once(&range);
        let (found, turns) = bench.natively(&mut native, &range);
        assert_eq!(found, expected, "{range:?}");
        response_streams += usize::from(turns > 1);
        for id in [grpc, gateway] {
            let expected = bench.encoded(&range);
            let (found, _) = bench.over_http(id, &range);
            assert!(found == expected, "{range:?}");
        }
    }
    assert!(response_streams > 50, "{response_streams}");
    assert!(bench.front.is_drained());
}

/// The number of turns it takes to read all keys of the store.
const TURNS: usize = KEYS / limits::SLICE_ENTRIES;

#[test]
fn what_looks_at_many_keys_takes_turns_however_short_its_answer() {
    let mut bench = Bench::with_history();
    let (first, last) = (2, bench.newest());
    // A count at an old revision visits the keys or the later events, whichever are fewer. Now
    // there are many of both.
    bench.write(|write| (0..KEYS).for_each(|n| write(&key(n), Some(b"w"))));
    let mut native = bench.connect();
    let (grpc, gateway) = (
        bench.connect_http(),
        bench.front.connect_http(None, 0).unwrap(),
    );
    let all = RangeRequest {
        key: b"k",
        range_end: b"l",
        limit: 1,
        ..RangeRequest::default()
    };
    let ranges = [
        RangeRequest {
            sort_target: SortTarget::Mod,
            sort_order: SortOrder::Descend,
            ..all.clone()
        },
        RangeRequest {
            sort_target: SortTarget::Value,
            sort_order: SortOrder::Ascend,
            ..all.clone()
        },
        RangeRequest {
            min_create_revision: i64::MAX,
            ..all.clone()
        },
        RangeRequest {
            count_only: true,
            revision: first,
            ..all.clone()
        },
        RangeRequest {
            revision: last,
            ..all.clone()
        },
    ];
    for range in &ranges {
        let (response, turns) = bench.natively(&mut native, range);
        assert!(response.kvs.len() <= 1);
        assert!(turns >= TURNS, "{turns}: {range:?}");
        for id in [grpc, gateway] {
            let (_, turns) = bench.over_http(id, range);
            assert!(turns >= TURNS, "{turns}: {range:?}");
        }
    }
    // Collecting the keys takes `TURNS` turns, and sorting them as many again. Then the pairs are
    // returned.
    let whole = RangeRequest {
        limit: 0,
        keys_only: true,
        ..ranges[0].clone()
    };
    let (response, turns) = bench.natively(&mut native, &whole);
    assert_eq!(response.kvs.len(), KEYS);
    assert!(turns > 2 * TURNS, "{turns}");
    // Many requests at once do not make a turn longer.
    let count = 20;
    for id in 1..=count {
        let range = Request::Range(ranges[0].clone());
        native.raw.request(&range, id).unwrap();
    }
    native.send(&mut bench);
    let mut turns = 0;
    let mut responses = 0;
    while responses < count {
        responses += native.take(&mut bench).len() as u64;
        bench.front.run_quantum(bench.now_ns);
        turns += 1;
    }
    assert!(turns >= TURNS * count as usize, "{turns}");
    assert!(bench.front.is_drained());
}

/// Returns a request for the largest value, for which all keys are read.
fn largest_value() -> RangeRequest<'static> {
    RangeRequest {
        key: b"k",
        range_end: b"l",
        limit: 1,
        sort_target: SortTarget::Value,
        sort_order: SortOrder::Descend,
        ..RangeRequest::default()
    }
}

/// One client sends as many requests as it may; the other sends the next one after each response.
/// Each client gets half of the slices.
#[test]
fn clients_take_turns_and_not_their_requests() {
    let mut bench = Bench::with_history();
    let sorted = largest_value();
    let request = message(&sorted);
    let (many, one) = (bench.connect_http(), bench.connect_http());
    let turns = |bench: &mut Bench| {
        bench.front.call(one, 1, Method::Range, &request, 0);
        let mut turns = 0;
        while !bench.front.has_responses(one) {
            bench.front.run_quantum(0);
            turns += 1;
        }
        bench.take_responses(one);
        turns
    };
    let alone = turns(&mut bench);
    assert!(alone >= TURNS, "{alone}");
    for stream in 0..400 {
        bench.front.call(many, stream, Method::Range, &request, 0);
    }
    for _ in 0..20 {
        let beside = turns(&mut bench);
        assert!(beside <= 2 * alone + 1, "{beside} turns, {alone} alone");
    }
    // The other client has had its half of the slices, and now gets the rest.
    let mut answered = bench.take_responses(many);
    for _ in 0..400 * (alone + 1) {
        bench.front.run_quantum(0);
        answered += bench.take_responses(many);
    }
    assert_eq!(answered, 400);
    assert!(bench.front.is_drained());
}

/// One barrier may release thousands of reads.
#[test]
fn reads_that_waited_for_a_barrier_begin_a_few_at_a_time() {
    let mut bench = Bench::with_history();
    bench.set_local_reads(false);
    let sorted = largest_value();
    let short = RangeRequest::new(b"k000001", b"");
    let (sorted, short) = (message(&sorted), message(&short));
    let (many, one) = (bench.connect_http(), bench.connect_http());
    let count = 100;
    for stream in 0..count {
        bench
            .front
            .call(many, stream as u64, Method::Range, &sorted, 0);
    }
    bench.front.call(one, 1, Method::Range, &short, 0);
    let token = bench.front.take_barrier().unwrap();
    assert_eq!(bench.front.waiting().0, count + 1);
    bench.end_barrier(token, true);
    bench.turn();
    let (waiting, _) = bench.front.waiting();
    assert!(waiting > count - 10, "{waiting} wait");
    assert_eq!(bench.take_responses(one), 1, "clients take turns");
    let mut answered = 0;
    while answered < count {
        assert!(bench.front.has_work());
        bench.turn();
        answered += bench.take_responses(many);
    }
    assert!(bench.front.is_drained());
}

#[test]
fn what_a_sort_holds_is_counted_and_given_back() {
    let mut bench = Bench::with_history();
    let range = RangeRequest {
        key: b"k",
        range_end: b"l",
        sort_target: SortTarget::Value,
        sort_order: SortOrder::Descend,
        ..RangeRequest::default()
    };
    let mut native = bench.connect();
    let grpc = bench.connect_http();
    for limit in [0, 10] {
        let range = RangeRequest {
            limit,
            ..range.clone()
        };
        let request = Request::Range(range.clone());
        native.raw.request(&request, 1).unwrap();
        native.send(&mut bench);
        bench
            .front
            .call(grpc, 1, Method::Range, &message(&range), 0);
        let held = bench.front.clients.shared.budgets.used().buffered_bytes;
        match limit {
            0 => assert!(held > 2 * 1_000 * 40, "{held}"),
            _ => assert!((1..8_000).contains(&held), "{held}"),
        }
        // The HTTP call is cancelled, and the native client reads its response.
        bench.front.end_call(grpc, 1);
        while native.take(&mut bench).is_empty() {
            bench.front.run_quantum(bench.now_ns);
        }
        assert_eq!(bench.front.clients.shared.budgets.used().buffered_bytes, 0);
        assert!(bench.front.is_drained());
    }
}

/// A compaction during a long response does not affect it, because the purge waits. A purge that
/// does not wait ends the response.
#[test]
fn the_purge_waits_for_what_is_read_in_slices() {
    let all = RangeRequest::new(b"k", b"l");
    let sorted = RangeRequest {
        sort_target: SortTarget::Value,
        ..all.clone()
    };
    let counted = RangeRequest {
        count_only: true,
        revision: 3,
        ..all.clone()
    };
    for range in [all, sorted, counted] {
        for (native, purges) in [(true, false), (true, true), (false, false), (false, true)] {
            let mut bench = Bench::with_history();
            let mut client = bench.connect();
            let id = bench.connect_http();
            let (expected, encoded) = (bench.at_once(&range), bench.encoded(&range));
            let revision = match range.revision {
                0 => bench.newest(),
                revision => revision,
            };
            if native {
                let request = Request::Range(range.clone());
                client.raw.request(&request, 1).unwrap();
                client.send(&mut bench);
            } else {
                bench.front.call(id, 1, Method::Range, &message(&range), 0);
            }
            assert_eq!(bench.front.take_oldest_read(), Some(Some(revision)));
            for _ in 0..2 {
                bench.write(|write| (0..KEYS).for_each(|n| write(&key(n), None)));
                bench.write(|write| (0..KEYS).for_each(|n| write(&key(n), Some(b"x"))));
            }
            let newest = bench.newest();
            bench.compact_at(newest);
            bench.purge_up_to(if purges { i64::MAX } else { revision });
            let response = if native {
                loop {
                    bench.front.run_quantum(bench.now_ns);
                    let responses = client.take(&mut bench);
                    if let [(1, response)] = &responses[..] {
                        break response.clone();
                    }
                }
            } else {
                match bench.take_long(id, |_| {}) {
                    (bytes, None) => {
                        assert!(bytes == encoded, "{range:?}");
                        "whole".to_owned()
                    }
                    (_, Some(status)) => status.message.into_owned(),
                }
            };
            let compacted = if native {
                format!("{:?}", Some(Error::Compacted))
            } else {
                "etcdserver: mvcc: required revision has been compacted".to_owned()
            };
            let values = expected
                .kvs
                .iter()
                .map(|kv| String::from_utf8_lossy(&kv.value));
            let whole = if native {
                format!("range [{}]", values.collect::<Vec<_>>().join(","))
            } else {
                "whole".to_owned()
            };
            let what = if purges { compacted } else { whole };
            assert!(
                response == what,
                "{response:.100} {native} {purges} {range:?}"
            );
            assert_eq!(bench.front.take_oldest_read(), Some(None));
            assert!(bench.front.is_drained());
        }
    }
}
