//! *Gets* read the newest pair of one short key. Consecutive ones of a connection form a *run* if they have the same
//! user, timeout and consistency. A run is admitted once, waits as one record, and is looked up together.

use arrayvec::ArrayVec;
use quoin_protocol::api::{RangeRequest, Request};
use quoin_state::limits;

/// The gets of a run.
pub type Gets<'a> = ArrayVec<Get<'a>, { limits::RUN_REQUESTS }>;

#[derive(Debug, Clone, Copy)]
pub struct Get<'a> {
    /// The client's number for the request.
    pub number: u64,
    /// The length of its body or message.
    pub bytes: usize,
    pub key: &'a [u8],
    pub serializable: bool,
}

impl<'a> Get<'a> {
    /// Returns a request as a get, if it is a valid one. A limit or an order has no effect on a single pair.
    #[inline]
    pub fn of(number: u64, bytes: usize, request: &Request<'a>) -> Option<Get<'a>> {
        let Request::Range(range) = request else {
            return None;
        };
        let is_get = bytes <= limits::RUN_REQUEST_BYTES
            && !range.key.is_empty()
            && range.range_end.is_empty()
            && range.revision == 0
            && !(range.keys_only || range.count_only || range.has_filters());
        is_get.then_some(Get {
            number,
            bytes,
            key: range.key,
            serializable: range.serializable,
        })
    }

    #[inline]
    pub fn request(&self) -> Request<'a> {
        Request::Range(RangeRequest {
            serializable: self.serializable,
            ..RangeRequest::new(self.key, b"")
        })
    }
}

/// A copy of the gets of a run, with their keys, which outlives the received bytes while the run waits for a barrier.
/// Only linearizable gets wait for one, so the copy does not record `serializable`.
#[derive(Debug)]
pub struct HeldGets {
    gets: Vec<HeldGet>,
    keys: Vec<u8>,
}

#[derive(Debug)]
struct HeldGet {
    number: u64,
    bytes: usize,
    key_bytes: usize,
}

impl HeldGets {
    pub fn copy(gets: &[Get<'_>]) -> HeldGets {
        let mut keys = Vec::with_capacity(gets.iter().map(|get| get.key.len()).sum());
        for get in gets {
            keys.extend_from_slice(get.key);
        }
        let gets = gets.iter().map(|get| HeldGet {
            number: get.number,
            bytes: get.bytes,
            key_bytes: get.key.len(),
        });
        HeldGets {
            gets: gets.collect(),
            keys,
        }
    }

    pub fn append(&mut self, later: HeldGets) {
        self.gets.extend(later.gets);
        self.keys.extend(later.keys);
        assert!(self.gets.len() <= limits::RUN_REQUESTS);
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = Get<'_>> {
        let mut keys = &self.keys[..];
        self.gets.iter().map(move |get| Get {
            number: get.number,
            bytes: get.bytes,
            key: keys
                .split_off(..get.key_bytes)
                .expect("each key was copied"),
            serializable: false,
        })
    }
}
