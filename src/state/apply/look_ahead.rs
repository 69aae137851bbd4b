//! Finds the keys of commands before they are executed.

use super::command::Command;
use crate::command::{Batch, CommandError};
use crate::limits;
use quoin_protocol::api::{Request, RequestOp};
use quoin_storage::page::{self, CACHE_LINE};
use quoin_storage::tree::{LOOKUP_BATCH_KEYS, TreeWrite};

/// The most keys that are looked up for one entry.
const LOOK_UP_KEYS: usize = 1_024;

/// Number of cache lines that are prefetched of a put's value. The CPU itself fetches the
/// rest of a longer value in time.
const VALUE_LINES: usize = 8;

/// Returns keys that a request will probably change, each with the value that it puts.
#[inline]
fn changes<'k>(request: &Request<'k>) -> impl Iterator<Item = (&'k [u8], &'k [u8])> {
    const NO_VALUE: &[u8] = &[];
    let (own, ops) = match request {
        Request::Put(put) => (Some((put.key, put.value)), &[][..]),
        Request::DeleteRange(delete) => (Some((delete.key, NO_VALUE)), &[][..]),
        Request::Add(add) => (Some((add.key, NO_VALUE)), &[][..]),
        Request::Txn(txn) => (None, &txn.success[..]),
        _ => (None, &[][..]),
    };
    own.into_iter().chain(ops.iter().filter_map(|op| match op {
        RequestOp::Put(put) => Some((put.key, put.value)),
        RequestOp::DeleteRange(delete) => Some((delete.key, NO_VALUE)),
        RequestOp::Add(add) => Some((add.key, NO_VALUE)),
        RequestOp::Range(_) | RequestOp::Txn(_) => None,
        // Their keys are known only when they are applied.
        RequestOp::Append(_) | RequestOp::Claim(_) => None,
    }))
}

/// Returns the first keys that a batch may change. What cannot be decoded is reported when it is applied.
pub fn keys_of_batch(batch: &[u8]) -> Vec<&[u8]> {
    let mut keys = Vec::with_capacity(limits::BATCH_COMMANDS_MAX);
    let _ = Batch::decode_each::<CommandError>(batch, |_, command| {
        if let Ok(request) = &command.request() {
            for (key, _) in changes(request).take(LOOK_UP_KEYS - keys.len()) {
                keys.push(key);
            }
        }
        Ok(())
    });
    keys
}

/// Prefetches the memory that the next commands access first.
pub(super) fn prefetch<W>(tree: &mut impl TreeWrite, commands: &[Command<'_, W>]) {
    let mut keys = [&[][..]; LOOKUP_BATCH_KEYS];
    let mut found = 0;
    let next = commands.iter().take(LOOKUP_BATCH_KEYS);
    for request in next.filter_map(|command| command.action.request()) {
        if let Some((key, value)) = changes(request).next() {
            page::prefetch_lines(value.as_ptr(), 0..value.len().min(VALUE_LINES * CACHE_LINE));
            keys[found] = key;
            found += 1;
        }
    }
    // Prefetching gains nothing for a single key.
    if found > 1 {
        tree.prepare(&keys[..found]);
    }
}
