//! The operations add, append and claim. They decide on the state before their transaction.

use std::vec::IntoIter;

use super::operation::Operation;
use quoin_protocol::api::{
    AddRequest, AppendRequest, ClaimAction, ClaimPrefixes, ClaimRequest, OwnedKeyValue, RequestOp,
    Response,
};

/// Adds to the decimal integer that a key holds; a missing key counts as 0. The output is the sum.
///
/// If the sum would pass a bound, the whole transaction has no effect, and fails with
/// [`ClientError::OutOfBounds`](crate::ClientError::OutOfBounds).
#[derive(Debug, Clone)]
#[must_use]
pub struct Add<K> {
    key: K,
    /// The request without its key.
    options: AddRequest<'static>,
}

impl<K: AsRef<[u8]>> Add<K> {
    /// Creates the operation that adds `delta` to `key`, without bounds and without a lease.
    pub fn new(key: K, delta: i64) -> Self {
        let options = AddRequest::new(b"", delta);
        Add { key, options }
    }

    /// Attaches the key to a lease if it is missing. An existing key keeps its own.
    pub fn with_lease(mut self, lease: i64) -> Self {
        self.options.lease = lease;
        self
    }

    /// Sets the lowest sum that is written.
    pub fn with_floor(mut self, floor: i64) -> Self {
        self.options.floor = Some(floor);
        self
    }

    /// Sets the highest sum that is written.
    pub fn with_ceiling(mut self, ceiling: i64) -> Self {
        self.options.ceiling = Some(ceiling);
        self
    }
}

impl<K: AsRef<[u8]>> Operation for Add<K> {
    type Output = i64;

    fn push_requests<'a>(&'a self, requests: &mut Vec<RequestOp<'a>>) {
        let mut request: AddRequest<'a> = self.options;
        request.key = self.key.as_ref();
        requests.push(RequestOp::Add(request));
    }

    fn take_output(&self, responses: &mut IntoIter<Response>) -> Option<Self::Output> {
        match responses.next()? {
            Response::Add(added) => Some(added.sum),
            _ => None,
        }
    }
}

/// Puts a value at a key that consists of a prefix, the transaction's revision in 16 hexadecimal digits, and
/// a suffix. The output is that key.
#[derive(Debug, Clone)]
#[must_use]
pub struct Append<P, V> {
    prefix: P,
    suffix: Vec<u8>,
    value: V,
    lease: i64,
}

impl<P: AsRef<[u8]>, V: AsRef<[u8]>> Append<P, V> {
    /// Creates the operation that appends `value` to `prefix`, without a suffix and without a lease.
    pub fn new(prefix: P, value: V) -> Self {
        Append {
            prefix,
            suffix: Vec::new(),
            value,
            lease: 0,
        }
    }

    /// Sets the end of the key. The appends of one transaction to the same prefix need different suffixes.
    pub fn with_suffix(mut self, suffix: impl AsRef<[u8]>) -> Self {
        self.suffix = suffix.as_ref().to_vec();
        self
    }

    /// Attaches the key to a lease.
    pub fn with_lease(mut self, lease: i64) -> Self {
        self.lease = lease;
        self
    }
}

impl<P: AsRef<[u8]>, V: AsRef<[u8]>> Operation for Append<P, V> {
    type Output = Vec<u8>;

    fn push_requests<'a>(&'a self, requests: &mut Vec<RequestOp<'a>>) {
        let request = AppendRequest::new(self.prefix.as_ref(), self.value.as_ref())
            .with_suffix(&self.suffix)
            .with_lease(self.lease);
        requests.push(RequestOp::Append(request));
    }

    fn take_output(&self, responses: &mut IntoIter<Response>) -> Option<Self::Output> {
        match responses.next()? {
            Response::Append(appended) => Some(appended.key),
            _ => None,
        }
    }
}

/// Deletes or marks the first items that have no mark; see [`ClaimRequest`]. The output is their pairs, ordered
/// by key.
#[derive(Debug, Clone)]
#[must_use]
pub struct Claim<I, M> {
    items: I,
    marks: M,
    limit: u32,
    action: ClaimAction,
}

impl<I: AsRef<[u8]>, M: AsRef<[u8]>> Claim<I, M> {
    /// Creates the operation that claims up to `limit` keys of the prefix `items`, whose marks have the prefix
    /// `marks`.
    pub fn new(items: I, marks: M, limit: u32, action: ClaimAction) -> Self {
        Claim {
            items,
            marks,
            limit,
            action,
        }
    }
}

impl<I: AsRef<[u8]>, M: AsRef<[u8]>> Operation for Claim<I, M> {
    type Output = Vec<OwnedKeyValue>;

    fn push_requests<'a>(&'a self, requests: &mut Vec<RequestOp<'a>>) {
        let prefixes = ClaimPrefixes::new(self.items.as_ref(), self.marks.as_ref());
        let request = ClaimRequest::new(prefixes, self.limit, self.action);
        requests.push(RequestOp::Claim(request));
    }

    fn take_output(&self, responses: &mut IntoIter<Response>) -> Option<Self::Output> {
        match responses.next()? {
            Response::Claim(claimed) => Some(claimed.kvs),
            _ => None,
        }
    }
}
