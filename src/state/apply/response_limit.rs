//! Limits the size of the response to one request.

use crate::limits::RESPONSE_BYTES_MAX;
use quoin_protocol::api::{self, Error, KvSink, OwnedKeyValue, RangeResponse};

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

    pub fn take(&mut self, kv: api::KeyValue<'_>) -> Option<OwnedKeyValue> {
        let fits = self.take_bytes(kv.key.len() + kv.value.len() + size_of::<OwnedKeyValue>());
        fits.then(|| kv.to_owned())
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
        self.response.kvs.extend(self.response_limit.take(kv));
    }

    fn is_full(&self) -> bool {
        self.response_limit.exceeded
    }
}
