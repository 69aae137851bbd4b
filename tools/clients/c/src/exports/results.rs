//! The accessors of results.
//!
//! Those that take a handle have a raw pointer, because `&mut` would forbid other threads to read the result.

use quoin_protocol::api::{EventKind, OwnedEvent, OwnedKeyValue};
use quoin_transport::sync::lock;

use super::boundary::dispose;
use super::bytes::quoin_bytes;
use crate::result::{quoin_cache, quoin_hold, quoin_result, quoin_watch};

/// A key with its value. The bytes belong to a result.
#[derive(Default)]
#[repr(C)]
pub struct quoin_pair<'a> {
    pub key: quoin_bytes<'a>,
    pub value: quoin_bytes<'a>,
    /// The revision that created the key.
    pub create_revision: i64,
    /// The revision of its last change.
    pub mod_revision: i64,
    /// The number of its writes since it was created.
    pub version: i64,
    /// The id of its lease, or 0.
    pub lease: i64,
}

/// A change of one key. The bytes belong to a result.
#[derive(Default)]
#[repr(C)]
pub struct quoin_event<'a> {
    pub is_delete: bool,
    /// The pair after a put. A delete has only the key, and its revision as `mod_revision`.
    pub pair: quoin_pair<'a>,
    /// False without `quoin_with_previous`, for a new key, and if the previous pair has been compacted.
    pub has_previous: bool,
    pub previous: quoin_pair<'a>,
}

fn lend_pair(pair: &OwnedKeyValue) -> quoin_pair<'_> {
    quoin_pair {
        key: quoin_bytes::lend(&pair.key),
        value: quoin_bytes::lend(&pair.value),
        create_revision: pair.create_revision,
        mod_revision: pair.mod_revision,
        version: pair.version,
        lease: pair.lease,
    }
}

fn lend_event(event: &OwnedEvent) -> quoin_event<'_> {
    quoin_event {
        is_delete: event.kind == EventKind::Delete,
        pair: lend_pair(&event.kv),
        has_previous: event.prev_kv.is_some(),
        previous: event.prev_kv.as_ref().map(lend_pair).unwrap_or_default(),
    }
}

/// Returns the store's revision when the request was served. For events it is that of the last one, and for a cache
/// that of its copy. It is 0 for a new hold, a release and a leader. Borrows the result. Thread-safe.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_result_revision(result: Option<&quoin_result>) -> i64 {
    result.map_or(0, |result| result.revision)
}

/// Returns the number of pairs: those of a get, a claim, a cache or a leader, or the previous ones of a put or a
/// delete. Borrows the result. Thread-safe.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_result_pair_count(result: Option<&quoin_result>) -> usize {
    result.map_or(0, |result| result.pairs.len())
}

/// Returns a pair, which is zeroed beyond the end. The result lends the bytes until it is freed. Thread-safe.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_result_pair(result: Option<&quoin_result>, index: usize) -> quoin_pair<'_> {
    let pair = result.and_then(|result| result.pairs.get(index));
    pair.map(lend_pair).unwrap_or_default()
}

/// Returns the number of keys in the range of a get, whatever its limit, or the number of deleted keys. Borrows the
/// result. Thread-safe.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_result_count(result: Option<&quoin_result>) -> i64 {
    result.map_or(0, |result| result.count)
}

/// Returns whether the limit of a get has left out keys. Borrows the result. Thread-safe.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_result_has_more(result: Option<&quoin_result>) -> bool {
    result.is_some_and(|result| result.has_more)
}

/// Returns whether the conditions of a transaction held, `quoin_claim_wait` has found an item, or `quoin_try_lock` has
/// acquired the lock. Borrows the result. Thread-safe.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_result_succeeded(result: Option<&quoin_result>) -> bool {
    result.is_some_and(|result| result.succeeded)
}

/// Returns the sum that an add has written. Borrows the result. Thread-safe.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_result_sum(result: Option<&quoin_result>) -> i64 {
    result.map_or(0, |result| result.sum)
}

/// Returns the key that an append has written. The result lends the bytes until it is freed. Thread-safe.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_result_key(result: Option<&quoin_result>) -> quoin_bytes<'_> {
    result.map_or_else(quoin_bytes::default, |result| {
        quoin_bytes::lend(&result.key)
    })
}

/// Returns the id of the lease that was granted or renewed. Borrows the result. Thread-safe.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_result_lease(result: Option<&quoin_result>) -> i64 {
    result.map_or(0, |result| result.lease)
}

/// Returns the seconds to live after `quoin_lease_grant` or `quoin_lease_renew`. Borrows the result. Thread-safe.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_result_ttl(result: Option<&quoin_result>) -> i64 {
    result.map_or(0, |result| result.ttl)
}

/// Returns the number of operations that a transaction has run. Borrows the result. Thread-safe.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_result_operation_count(result: Option<&quoin_result>) -> usize {
    result.map_or(0, |result| result.operations.len())
}

/// Returns the result of an operation of the branch that has run, or NULL beyond the end. The result lends it until it
/// is freed, so do not free it. Thread-safe.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_result_operation(
    result: Option<&quoin_result>,
    index: usize,
) -> Option<&quoin_result> {
    result?.operations.get(index)
}

/// Returns the number of events of `quoin_watch_next`. Borrows the result. Thread-safe.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_result_event_count(result: Option<&quoin_result>) -> usize {
    result.map_or(0, |result| result.events.len())
}

/// Returns an event, which is zeroed beyond the end. The result lends the bytes until it is freed. Thread-safe.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_result_event(
    result: Option<&quoin_result>,
    index: usize,
) -> quoin_event<'_> {
    let event = result.and_then(|result| result.events.get(index));
    event.map(lend_event).unwrap_or_default()
}

/// Takes the watch from the result of a request that creates one; the caller then owns it. Returns NULL if the result
/// has none, or no longer has it. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quoin_result_take_watch(
    result: *mut quoin_result,
) -> Option<Box<quoin_watch>> {
    // SAFETY: the header asks for a result or NULL.
    let result = unsafe { result.as_ref() }?;
    lock(&result.handles).watch.take()
}

/// Takes the hold from the result of a request that acquires one; the caller then owns it. Returns NULL if the result
/// has none, or no longer has it. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quoin_result_take_hold(
    result: *mut quoin_result,
) -> Option<Box<quoin_hold>> {
    // SAFETY: the header asks for a result or NULL.
    let result = unsafe { result.as_ref() }?;
    lock(&result.handles).hold.take()
}

/// Takes the cache from the result of `quoin_cache_prefix`; the caller then owns it. Returns NULL if the result has
/// none, or no longer has it. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quoin_result_take_cache(
    result: *mut quoin_result,
) -> Option<Box<quoin_cache>> {
    // SAFETY: the header asks for a result or NULL.
    let result = unsafe { result.as_ref() }?;
    lock(&result.handles).cache.take()
}

/// Frees a result, and the watch, hold or cache that was not taken from it. Any thread may do so.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_result_free(result: Option<Box<quoin_result>>) {
    dispose(result);
}
