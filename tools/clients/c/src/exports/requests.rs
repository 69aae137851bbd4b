//! The constructors of the requests about keys and leases.

use quoin_protocol::api::{
    AddRequest, ClaimAction, CompactRequest, LeaseGrantRequest, LeaseKeepAliveRequest,
    LeaseRevokeRequest, PutRequest, RangeRequest, Request,
};

use super::boundary::dispose;
use super::bytes::quoin_bytes;
use crate::operation::{Keys, Operation, Plain};
use crate::recipe::Recipe;
use crate::request::quoin_request;

pub fn single(key: quoin_bytes<'_>) -> Result<Keys, String> {
    key.copy("key").map(Keys::single)
}

pub fn prefixed(prefix: quoin_bytes<'_>) -> Result<Keys, String> {
    prefix.read("prefix").map(Keys::prefix)
}

pub fn interval(key: quoin_bytes<'_>, end: quoin_bytes<'_>) -> Result<Keys, String> {
    let (key, end) = (key.copy("key")?, end.copy("end")?);
    Ok(Keys { key, end })
}

fn get(keys: Keys) -> Operation {
    let options = RangeRequest::default();
    Operation::Get { keys, options }
}

fn delete(keys: Keys) -> Operation {
    let prev_kv = false;
    Operation::Delete { keys, prev_kv }
}

fn claim(
    items: quoin_bytes<'_>,
    marks: quoin_bytes<'_>,
    limit: u32,
    action: ClaimAction,
) -> Result<Operation, String> {
    Ok(Operation::Claim {
        items: items.copy("items")?,
        marks: marks.copy("marks")?,
        limit,
        action,
    })
}

/// Reads a key, linearizably. The result has its pair, or none. The caller owns the request. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_get(key: quoin_bytes<'_>) -> Box<quoin_request> {
    quoin_request::new("quoin_get", || single(key).map(get))
}

/// Reads the keys that begin with `prefix`, in their order; an empty prefix selects all. The caller owns the request.
/// Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_get_prefix(prefix: quoin_bytes<'_>) -> Box<quoin_request> {
    quoin_request::new("quoin_get_prefix", || prefixed(prefix).map(get))
}

/// Reads the keys from `key` up to, but without, `end`. An `end` of one zero byte selects all keys from `key` on, and
/// an empty one only `key`. The caller owns the request. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_get_range(
    key: quoin_bytes<'_>,
    end: quoin_bytes<'_>,
) -> Box<quoin_request> {
    quoin_request::new("quoin_get_range", || interval(key, end).map(get))
}

/// Writes a key. The caller owns the request. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_put(key: quoin_bytes<'_>, value: quoin_bytes<'_>) -> Box<quoin_request> {
    quoin_request::new("quoin_put", || {
        Ok(Operation::Put {
            key: key.copy("key")?,
            value: value.copy("value")?,
            options: PutRequest::default(),
        })
    })
}

/// Deletes a key. The caller owns the request. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_delete(key: quoin_bytes<'_>) -> Box<quoin_request> {
    quoin_request::new("quoin_delete", || single(key).map(delete))
}

/// Deletes the keys that begin with `prefix`. An empty prefix deletes every key. The caller owns the request.
/// Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_delete_prefix(prefix: quoin_bytes<'_>) -> Box<quoin_request> {
    quoin_request::new("quoin_delete_prefix", || prefixed(prefix).map(delete))
}

/// Deletes the keys that `quoin_get_range` would read. The caller owns the request. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_delete_range(
    key: quoin_bytes<'_>,
    end: quoin_bytes<'_>,
) -> Box<quoin_request> {
    quoin_request::new("quoin_delete_range", || interval(key, end).map(delete))
}

/// Adds to the decimal 64-bit integer that a key holds; a missing key counts as 0. See `quoin_result_sum`. The caller
/// owns the request. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_add(key: quoin_bytes<'_>, delta: i64) -> Box<quoin_request> {
    quoin_request::new("quoin_add", || {
        Ok(Operation::Add {
            key: key.copy("key")?,
            options: AddRequest::new(&[], delta),
        })
    })
}

/// Writes a new key: `prefix`, the revision of this write in 16 hexadecimal digits, and `suffix`. See
/// `quoin_result_key`. The caller owns the request. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_append(
    prefix: quoin_bytes<'_>,
    suffix: quoin_bytes<'_>,
    value: quoin_bytes<'_>,
) -> Box<quoin_request> {
    quoin_request::new("quoin_append", || {
        Ok(Operation::Append {
            prefix: prefix.copy("prefix")?,
            suffix: suffix.copy("suffix")?,
            value: value.copy("value")?,
            lease: 0,
        })
    })
}

/// Takes up to `limit` of the first keys with the prefix `items` that have no mark, and puts their marks with `lease`.
/// A mark has the prefix `marks`, and then the rest of its item's key. The result has the items, or none. The caller
/// owns the request. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_claim(
    items: quoin_bytes<'_>,
    marks: quoin_bytes<'_>,
    limit: u32,
    lease: i64,
) -> Box<quoin_request> {
    quoin_request::new("quoin_claim", || {
        claim(items, marks, limit, ClaimAction::Mark { lease })
    })
}

/// Like `quoin_claim`, but deletes the items instead of marking them. The caller owns the request. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_claim_and_delete(
    items: quoin_bytes<'_>,
    marks: quoin_bytes<'_>,
    limit: u32,
) -> Box<quoin_request> {
    quoin_request::new("quoin_claim_and_delete", || {
        claim(items, marks, limit, ClaimAction::Delete)
    })
}

/// Waits up to `wait_ms` until an item has no mark; see `quoin_result_succeeded`. It reserves nothing. The client's
/// deadline counts from the end of the wait. The caller owns the request. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_claim_wait(
    items: quoin_bytes<'_>,
    marks: quoin_bytes<'_>,
    wait_ms: u32,
) -> Box<quoin_request> {
    quoin_request::new("quoin_claim_wait", || {
        Ok(Recipe::ClaimWait {
            items: items.copy("items")?,
            marks: marks.copy("marks")?,
            wait_ms,
        })
    })
}

/// Discards the history before a revision. The caller owns the request. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_compact(revision: i64) -> Box<quoin_request> {
    quoin_request::new("quoin_compact", || {
        let compact = CompactRequest {
            revision,
            physical: false,
        };
        Ok(Plain::Other(Request::Compact(compact)))
    })
}

/// Grants a lease of `ttl` seconds, which the server raises to its minimum. Unlike with `quoin_keep_lease`, nothing
/// renews it. See `quoin_result_lease`. The caller owns the request. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_lease_grant(ttl: i64) -> Box<quoin_request> {
    quoin_request::new("quoin_lease_grant", || {
        let grant = LeaseGrantRequest { ttl, id: 0 };
        Ok(Plain::Other(Request::LeaseGrant(grant)))
    })
}

/// Renews a lease once. If the lease has ended, it fails with `QUOIN_LEASE_NOT_FOUND`. The caller owns the request.
/// Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_lease_renew(id: i64) -> Box<quoin_request> {
    quoin_request::new("quoin_lease_renew", || {
        let renewal = LeaseKeepAliveRequest { id };
        Ok(Plain::Other(Request::LeaseKeepAlive(renewal)))
    })
}

/// Ends a lease, and deletes its keys. The caller owns the request. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_lease_revoke(id: i64) -> Box<quoin_request> {
    quoin_request::new("quoin_lease_revoke", || {
        let revoke = LeaseRevokeRequest { id };
        Ok(Plain::Other(Request::LeaseRevoke(revoke)))
    })
}

/// Frees a request that nothing else has consumed. Any thread may do so.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_request_free(request: Option<Box<quoin_request>>) {
    dispose(request);
}
