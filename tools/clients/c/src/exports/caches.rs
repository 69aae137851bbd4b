//! The functions of caches.

use std::mem::MaybeUninit;
use std::sync::Arc;

use super::boundary::{cleared, dispose, duration, present, report, required};
use super::bytes::quoin_bytes;
use crate::error::quoin_error;
use crate::recipe::Recipe;
use crate::request::quoin_request;
use crate::result::{quoin_cache, quoin_result};

/// Copies the keys that begin with `prefix` into a cache; see `quoin_result_take_cache`. A read of the cache contains
/// every write that was acknowledged more than `max_staleness_ms` before it, or fails with `QUOIN_STALE`. A bound of 0
/// is refused. The caller owns the request. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_cache_prefix(
    prefix: quoin_bytes<'_>,
    max_staleness_ms: u64,
) -> Box<quoin_request> {
    quoin_request::new("quoin_cache_prefix", || {
        let prefix = prefix.copy("prefix")?;
        let bound = duration(max_staleness_ms, "max_staleness_ms")?;
        Ok(Recipe::CachePrefix { prefix, bound })
    })
}

/// Reads a key from a cache, and never waits. A key outside the prefix is refused. The caller owns `*result`, which has
/// the pair or none. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_cache_get(
    cache: Option<&quoin_cache>,
    key: quoin_bytes<'_>,
    result: Option<&mut MaybeUninit<Option<Box<quoin_result>>>>,
) -> Option<Box<quoin_error>> {
    report(move || {
        let output = required(cleared(result), "result")?;
        let cache = required(cache, "cache")?.0.get()?;
        let (revision, pair) = cache.get(key.read("key").map_err(quoin_error::invalid)?)?;
        *output = Some(Box::new(quoin_result::of_pairs(revision, pair)));
        Ok(())
    })
}

/// Copies all pairs of a cache at one revision, in the order of their keys, and never waits. The caller owns `*result`.
/// Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_cache_list(
    cache: Option<&quoin_cache>,
    result: Option<&mut MaybeUninit<Option<Box<quoin_result>>>>,
) -> Option<Box<quoin_error>> {
    report(move || {
        let output = required(cleared(result), "result")?;
        let (revision, pairs) = required(cache, "cache")?.0.get()?.list()?;
        *output = Some(Box::new(quoin_result::of_pairs(revision, pairs)));
        Ok(())
    })
}

/// Waits until a cache has every write that was acknowledged before the request began. Only the cache's client can run
/// the request, which the caller owns. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_cache_sync(cache: Option<&quoin_cache>) -> Box<quoin_request> {
    quoin_request::new("quoin_cache_sync", || {
        let cache = present(cache, "cache")?;
        Ok(Recipe::CacheSync(Arc::clone(&cache.0)))
    })
}

/// Frees a cache. It ends when its last `quoin_cache_sync` has. Any thread may do so.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_cache_free(cache: Option<Box<quoin_cache>>) {
    dispose(cache);
}
