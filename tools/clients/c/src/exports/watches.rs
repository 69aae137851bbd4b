//! The functions of watches.

use std::sync::Arc;

use quoin_protocol::api::WatchCreate;

use super::boundary::{dispose, present};
use super::bytes::quoin_bytes;
use super::requests::{interval, prefixed, single};
use crate::operation::Keys;
use crate::recipe::Recipe;
use crate::request::quoin_request;
use crate::result::quoin_watch;

fn create(keys: Keys) -> Recipe {
    let options = WatchCreate::default();
    Recipe::Watch { keys, options }
}

/// Watches a key. The request completes when the server has created the watch, which then gets the changes after
/// `quoin_result_revision`. See `quoin_result_take_watch`. The caller owns the request. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_watch_key(key: quoin_bytes<'_>) -> Box<quoin_request> {
    quoin_request::new("quoin_watch_key", || single(key).map(create))
}

/// Like `quoin_watch_key`, for the keys that begin with `prefix`. The caller owns the request. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_watch_prefix(prefix: quoin_bytes<'_>) -> Box<quoin_request> {
    quoin_request::new("quoin_watch_prefix", || prefixed(prefix).map(create))
}

/// Like `quoin_watch_key`, for the keys that `quoin_get_range` would read. The caller owns the request. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_watch_range(
    key: quoin_bytes<'_>,
    end: quoin_bytes<'_>,
) -> Box<quoin_request> {
    quoin_request::new("quoin_watch_range", || interval(key, end).map(create))
}

/// Waits for the next events, at least one; those of a revision come together. Several such requests get their events
/// in turn.
///
/// A deadline or a cancellation loses no event. Nor does `QUOIN_UNAVAILABLE`, which comes if the watch cannot reconnect
/// within the client's deadline. Once the watch has ended, as with `QUOIN_COMPACTED`, each request fails in the same
/// way.
///
/// Only the watch's client can run the request, which the caller owns. Thread-safe.
#[must_use]
#[unsafe(no_mangle)]
pub extern "C" fn quoin_watch_next(watch: Option<&quoin_watch>) -> Box<quoin_request> {
    quoin_request::new("quoin_watch_next", || {
        let watch = present(watch, "watch")?;
        Ok(Recipe::WatchNext(Arc::clone(&watch.0)))
    })
}

/// Frees a watch. Its requests for events, also the pending ones, fail with `QUOIN_CANCELLED`. Any thread may do so.
#[unsafe(no_mangle)]
pub extern "C" fn quoin_watch_free(watch: Option<Box<quoin_watch>>) {
    dispose(watch);
}
