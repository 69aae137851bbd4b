//! Executes puts.

use super::failure::Failure;
use super::lease;
use super::progress::{BYTES_PER_STEP, CommandStatus};
use super::range::api_pair;
use super::response_limit::ResponseLimit;
use quoin_protocol::api::{Error, PutRequest, PutResponse, Response};
use quoin_storage::mvcc::WriteTxn;
use quoin_storage::tree::TreeWrite;

/// Executes a put that is a command of its own.
#[inline]
pub(super) fn run<T: TreeWrite>(
    store: &mut WriteTxn<'_, T>,
    request: &PutRequest<'_>,
    response_limit: &mut ResponseLimit,
    steps: &mut u64,
) -> Result<CommandStatus, Failure> {
    lease::check(store.tree(), request.lease)?;
    let response = put(store, request, response_limit, steps)?;
    Ok(match request.prev_kv {
        true => CommandStatus::Responded(Response::Put(response)),
        false => CommandStatus::NoResponse,
    })
}

/// Writes a key. The caller has checked that the lease exists, if there is one.
///
/// If the put keeps the value, this copies it, which reduces `steps`. The limits on the bytes of a
/// turn do not include such values, because the command does not contain them.
#[inline]
pub(super) fn put<T: TreeWrite>(
    store: &mut WriteTxn<'_, T>,
    request: &PutRequest<'_>,
    response_limit: &mut ResponseLimit,
    steps: &mut u64,
) -> Result<PutResponse, Failure> {
    let mut response = PutResponse::default();
    if request.prev_kv
        && let Some(kv) = store.view().get(request.key)?
    {
        response.prev_kv = response_limit.take(api_pair(kv));
    }
    let mut lease = request.lease;
    if request.ignore_lease {
        let latest = store.view().latest(request.key)?;
        lease = latest.ok_or(Error::KeyNotFound)?.lease;
    }
    if request.ignore_value {
        let kept = store.put_keep_value(request.key, lease)?;
        let copied = kept.ok_or(Error::KeyNotFound)?.value_len as usize;
        *steps = steps.saturating_sub((copied / BYTES_PER_STEP) as u64);
    } else {
        store.put(request.key, request.value, lease)?;
    }
    Ok(response)
}
