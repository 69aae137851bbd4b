//! The operations that read, write and delete keys.

use std::vec::IntoIter;

use super::operation::Operation;
use crate::prefix::Prefix;
use quoin_protocol::api::{
    DeleteRangeRequest, DeleteRangeResponse, OwnedKeyValue, PutRequest, PutResponse, RangeRequest,
    RangeResponse, RequestOp, Response,
};

/// Implements [`Operation`] for a request of the API, whose request and response have this variant.
macro_rules! request {
    ($Request:ident, $Variant:ident, $Output:ident) => {
        impl Operation for $Request<'_> {
            type Output = $Output;

            fn push_requests<'a>(&'a self, requests: &mut Vec<RequestOp<'a>>) {
                requests.push(RequestOp::$Variant(self.clone()));
            }

            fn take_output(&self, responses: &mut IntoIter<Response>) -> Option<Self::Output> {
                match responses.next()? {
                    Response::$Variant(response) => Some(response),
                    _ => None,
                }
            }
        }
    };
}

request!(RangeRequest, Range, RangeResponse);
request!(PutRequest, Put, PutResponse);
request!(DeleteRangeRequest, DeleteRange, DeleteRangeResponse);

/// Reads one key. The output is its pair, or `None` if it does not exist.
#[derive(Debug, Clone)]
#[must_use]
pub struct Get<K> {
    key: K,
}

impl<K: AsRef<[u8]>> Get<K> {
    /// Creates the operation that reads `key`.
    pub fn new(key: K) -> Self {
        Get { key }
    }

    fn request(&self) -> RangeRequest<'_> {
        RangeRequest::new(self.key.as_ref(), b"")
    }
}

impl<K: AsRef<[u8]>> Operation for Get<K> {
    type Output = Option<OwnedKeyValue>;

    fn push_requests<'a>(&'a self, requests: &mut Vec<RequestOp<'a>>) {
        requests.push(RequestOp::Range(self.request()));
    }

    fn take_output(&self, responses: &mut IntoIter<Response>) -> Option<Self::Output> {
        Some(self.request().take_output(responses)?.kvs.pop())
    }
}

/// Reads all keys with a prefix. The output is their pairs, ordered by key.
#[derive(Debug, Clone)]
#[must_use]
pub struct GetPrefix {
    prefix: Prefix,
}

impl GetPrefix {
    /// Creates the operation that reads the keys that begin with `prefix`.
    pub fn new(prefix: impl AsRef<[u8]>) -> Self {
        GetPrefix {
            prefix: Prefix::new(prefix),
        }
    }
}

impl Operation for GetPrefix {
    type Output = Vec<OwnedKeyValue>;

    fn push_requests<'a>(&'a self, requests: &mut Vec<RequestOp<'a>>) {
        requests.push(RequestOp::Range(self.prefix.range_request()));
    }

    fn take_output(&self, responses: &mut IntoIter<Response>) -> Option<Self::Output> {
        Some(self.prefix.range_request().take_output(responses)?.kvs)
    }
}

/// Writes one key.
#[derive(Debug, Clone)]
#[must_use]
pub struct Put<K, V> {
    key: K,
    value: V,
    lease: i64,
    prev_kv: bool,
}

impl<K: AsRef<[u8]>, V: AsRef<[u8]>> Put<K, V> {
    /// Creates the operation that writes `value` at `key`, without a lease.
    pub fn new(key: K, value: V) -> Self {
        Put {
            key,
            value,
            lease: 0,
            prev_kv: false,
        }
    }

    /// Attaches the key to a lease.
    pub fn with_lease(mut self, lease: i64) -> Self {
        self.lease = lease;
        self
    }

    /// Requests the previous pair.
    pub fn with_prev_kv(mut self) -> Self {
        self.prev_kv = true;
        self
    }

    fn request(&self) -> PutRequest<'_> {
        PutRequest {
            lease: self.lease,
            prev_kv: self.prev_kv,
            ..PutRequest::new(self.key.as_ref(), self.value.as_ref())
        }
    }
}

impl<K: AsRef<[u8]>, V: AsRef<[u8]>> Operation for Put<K, V> {
    type Output = PutResponse;

    fn push_requests<'a>(&'a self, requests: &mut Vec<RequestOp<'a>>) {
        requests.push(RequestOp::Put(self.request()));
    }

    fn take_output(&self, responses: &mut IntoIter<Response>) -> Option<Self::Output> {
        self.request().take_output(responses)
    }
}

/// Deletes one key.
#[derive(Debug, Clone)]
#[must_use]
pub struct Delete<K> {
    key: K,
    prev_kv: bool,
}

impl<K: AsRef<[u8]>> Delete<K> {
    /// Creates the operation that deletes `key`.
    pub fn new(key: K) -> Self {
        Delete {
            key,
            prev_kv: false,
        }
    }

    /// Requests the deleted pair.
    pub fn with_prev_kv(mut self) -> Self {
        self.prev_kv = true;
        self
    }

    fn request(&self) -> DeleteRangeRequest<'_> {
        DeleteRangeRequest {
            prev_kv: self.prev_kv,
            ..DeleteRangeRequest::new(self.key.as_ref(), b"")
        }
    }
}

impl<K: AsRef<[u8]>> Operation for Delete<K> {
    type Output = DeleteRangeResponse;

    fn push_requests<'a>(&'a self, requests: &mut Vec<RequestOp<'a>>) {
        requests.push(RequestOp::DeleteRange(self.request()));
    }

    fn take_output(&self, responses: &mut IntoIter<Response>) -> Option<Self::Output> {
        self.request().take_output(responses)
    }
}

/// Deletes all keys with a prefix.
#[derive(Debug, Clone)]
#[must_use]
pub struct DeletePrefix {
    prefix: Prefix,
    prev_kv: bool,
}

impl DeletePrefix {
    /// Creates the operation that deletes the keys that begin with `prefix`. With an empty prefix, it
    /// deletes every key.
    pub fn new(prefix: impl AsRef<[u8]>) -> Self {
        DeletePrefix {
            prefix: Prefix::new(prefix),
            prev_kv: false,
        }
    }

    /// Requests the deleted pairs.
    pub fn with_prev_kv(mut self) -> Self {
        self.prev_kv = true;
        self
    }

    fn request(&self) -> DeleteRangeRequest<'_> {
        DeleteRangeRequest {
            prev_kv: self.prev_kv,
            ..self.prefix.delete_request()
        }
    }
}

impl Operation for DeletePrefix {
    type Output = DeleteRangeResponse;

    fn push_requests<'a>(&'a self, requests: &mut Vec<RequestOp<'a>>) {
        requests.push(RequestOp::DeleteRange(self.request()));
    }

    fn take_output(&self, responses: &mut IntoIter<Response>) -> Option<Self::Output> {
        self.request().take_output(responses)
    }
}
