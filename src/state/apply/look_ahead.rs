//! Finds the keys of commands before they are executed.

use super::command::{Action, Command};
use crate::command::Batch;
use crate::limits;
use quoin_protocol::api::{Request, RequestOp};
use quoin_storage::page::{self, CACHE_LINE};
use quoin_storage::tree::{TreeWrite, WARM_KEYS};

/// Number of cache lines that are prefetched of a put's value. The CPU itself fetches the
/// rest of a longer value in time.
const VALUE_LINES: usize = 8;

/// Returns keys that a request will probably change.
fn changed_keys<'k>(request: &Request<'k>) -> impl Iterator<Item = &'k [u8]> {
    let (key, ops) = match request {
        Request::Put(put) => (Some(put.key), &[][..]),
        Request::DeleteRange(delete) => (Some(delete.key), &[][..]),
        Request::Txn(txn) => (None, &txn.success[..]),
        _ => (None, &[][..]),
    };
    key.into_iter().chain(ops.iter().filter_map(|op| match op {
        RequestOp::Put(put) => Some(put.key),
        RequestOp::DeleteRange(delete) => Some(delete.key),
        RequestOp::Range(_) | RequestOp::Txn(_) => None,
    }))
}

/// Returns the first keys that a batch may change. What cannot be decoded is reported when it is applied.
pub fn keys_of_batch(batch: &[u8]) -> Vec<&[u8]> {
    let batch = Batch::decode(batch).ok();
    let mut keys = Vec::new();
    for command in batch.iter().flat_map(Batch::commands) {
        if let Ok(Action::Store(request, _)) = Action::decode(&command) {
            keys.extend(changed_keys(&request).take(limits::LOOK_UP_KEYS - keys.len()));
        }
    }
    keys
}

/// Prefetches the memory that the next commands access first.
pub(super) fn prefetch<W>(tree: &mut impl TreeWrite, commands: &[Command<'_, W>]) {
    let mut keys = [&[][..]; WARM_KEYS];
    let mut found = 0;
    let next = commands.iter().take(WARM_KEYS);
    for request in next.filter_map(|command| command.action.request()) {
        if let Request::Put(put) = request {
            let lines = put.value.chunks(CACHE_LINE).take(VALUE_LINES);
            lines.for_each(|line| page::prefetch(line.as_ptr()));
        }
        if let Some(key) = changed_keys(request).next() {
            keys[found] = key;
            found += 1;
        }
    }
    // Prefetching gains nothing for a single key.
    if found > 1 {
        tree.prepare(&keys[..found]);
    }
}
