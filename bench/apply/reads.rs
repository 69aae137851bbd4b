//! Reads random keys as a front does.

use crate::clients::key;
use crate::times::{cpu_time, timed};
use quoin_protocol::api::{KeyValue, KvSink, RangeRequest};
use quoin_state::apply::{range, with_api_pair};
use quoin_state::rng::Rng;
use quoin_storage::mvcc::{Meta, View};
use quoin_storage::tree::{LOOKUP_BATCH_KEYS, Reader};
use std::time::Duration;

const RANGE_KEYS: u64 = 500;
/// The requests that share one root.
const REQUESTS_PER_TURN: u64 = 256;

/// A kind of read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Read {
    /// Pipelined gets.
    Get,
    /// Ranges of [`RANGE_KEYS`] keys.
    Range,
    /// The same without values.
    KeysOnly,
}

impl Read {
    /// Returns the number of requests that are measured.
    pub fn requests(self) -> u64 {
        match self {
            Read::Get => 8192 * REQUESTS_PER_TURN,
            Read::Range | Read::KeysOnly => 32 * REQUESTS_PER_TURN,
        }
    }

    /// Returns the number of keys in a response.
    fn keys(self) -> u64 {
        if self == Read::Get { 1 } else { RANGE_KEYS }
    }
}

/// Copies pairs, like the encoder of a response.
#[derive(Default)]
struct Response(Vec<u8>);

impl KvSink for Response {
    fn push(&mut self, pair: KeyValue<'_>) {
        self.0.extend_from_slice(pair.key);
        self.0.extend_from_slice(pair.value);
    }
}

/// Returns the time for [`Read::requests`] reads in a store with this many keys.
pub fn measure(reader: &Reader, read: Read, keys: u64) -> Duration {
    let mut rng = Rng::new(keys);
    let mut response = Response::default();
    let mut time = Duration::ZERO;
    for _ in 0..read.requests() / REQUESTS_PER_TURN {
        let firsts = (0..REQUESTS_PER_TURN).map(|_| rng.below(keys - read.keys()));
        let intervals = Vec::from_iter(firsts.map(|first| key(first)..key(first + read.keys())));
        // Time passes, so that pages are checked again once a second.
        let snapshot = reader.pin_in_place(cpu_time().as_nanos() as u64);
        let meta = Meta::decode(snapshot.user_data()).expect("the store is intact");
        let view = View::new(&snapshot, meta.horizon());
        timed(&mut time, || {
            for intervals in intervals.as_chunks::<LOOKUP_BATCH_KEYS>().0 {
                if read == Read::Get {
                    let mut pairs = [None; LOOKUP_BATCH_KEYS];
                    view.get_together(
                        &intervals.each_ref().map(|interval| &interval.start[..]),
                        &mut pairs,
                    );
                    response.0.clear();
                    for pair in &pairs {
                        let pair = pair.as_ref().expect("the value is short");
                        with_api_pair(pair, |pair| response.push(pair))
                            .expect("the store is intact");
                    }
                    continue;
                }
                for interval in intervals {
                    let request = RangeRequest {
                        keys_only: read == Read::KeysOnly,
                        ..RangeRequest::new(&interval.start, &interval.end)
                    };
                    response.0.clear();
                    let summary =
                        range(&view, &request, &mut response).expect("the store is intact");
                    assert_eq!(summary.count as u64, read.keys());
                }
            }
        });
    }
    time
}
