//! Limits the size of the response to one request.

use super::range::with_api_pair;
use crate::limits::RESPONSE_BYTES_MAX;
use quoin_protocol::api::{self, Error, KvSink, OwnedKeyValue, RangeResponse};
use quoin_storage::mvcc;

/// The budget for the response to one request.
///
/// What does not fit is left out, and the client gets `ResponseTooLarge` instead of the response.
/// The write is applied all the same, because it must not depend on how large responses may be.
#[derive(Debug)]
pub(super) struct ResponseLimit {
    used: usize,
    bytes_max: usize,
    /// Whether a part of the response did not fit, and was left out.
    exceeded: bool,
}

impl ResponseLimit {
    pub fn new(budget: usize) -> ResponseLimit {
        ResponseLimit {
            used: 0,
            bytes_max: budget.min(RESPONSE_BYTES_MAX),
            exceeded: false,
        }
    }

    /// Returns the size of the response in bytes, or an error if something was left out.
    pub fn finish(&self) -> Result<usize, Error> {
        if self.exceeded {
            Err(Error::ResponseTooLarge)
        } else {
            Ok(self.used)
        }
    }

    /// Returns the number of bytes used so far.
    pub fn used(&self) -> usize {
        self.used
    }

    /// Returns whether something was left out.
    pub fn is_exceeded(&self) -> bool {
        self.exceeded
    }

    /// Like [`ResponseLimit::take_bytes`], for a key.
    pub fn take_key(&mut self, key: &[u8]) -> bool {
        self.take_bytes(key.len() + size_of::<Vec<u8>>())
    }

    /// Returns a copy of a pair, if it fits.
    pub fn take(&mut self, kv: &mvcc::KeyValue<'_>) -> Result<Option<OwnedKeyValue>, mvcc::Error> {
        let fits = self.take_pair(kv.key, kv.value.len());
        fits.then(|| with_api_pair(kv, |kv| kv.to_owned()))
            .transpose()
    }

    fn take_pair(&mut self, key: &[u8], value_bytes: usize) -> bool {
        self.take_bytes(key.len() + value_bytes + size_of::<OwnedKeyValue>())
    }

    /// Uses this many more bytes; returns `false` if they do not fit, or if something was left out
    /// before.
    pub fn take_bytes(&mut self, bytes: usize) -> bool {
        self.exceeded |= bytes > self.bytes_max - self.used;
        if !self.exceeded {
            self.used += bytes;
        }
        !self.exceeded
    }

    /// Returns a sink that collects the pairs of a range as long as they fit.
    pub fn sink<'a>(&'a mut self, response: &'a mut RangeResponse) -> impl KvSink + 'a {
        ResponseSink {
            response_limit: self,
            response,
        }
    }
}

struct ResponseSink<'a> {
    response_limit: &'a mut ResponseLimit,
    response: &'a mut RangeResponse,
}

impl KvSink for ResponseSink<'_> {
    fn push(&mut self, kv: api::KeyValue<'_>) {
        if self.response_limit.take_pair(kv.key, kv.value.len()) {
            self.response.kvs.push(kv.to_owned());
        }
    }

    fn expects(&mut self, _key_bytes: usize, value_bytes: usize) -> bool {
        let limit = &mut *self.response_limit;
        limit.exceeded |= value_bytes > limit.bytes_max - limit.used;
        !limit.exceeded
    }

    fn is_full(&self) -> bool {
        self.response_limit.exceeded
    }
}
