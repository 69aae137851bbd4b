//! Executes puts.

use super::failure::Failure;
use super::lease;
use super::progress::{CommandProgress, CommandStatus, charge_copy};
use quoin_protocol::api::{Error, PutRequest, PutResponse, Response};
use quoin_storage::mvcc::WriteTxn;
use quoin_storage::tree::TreeWrite;

/// Executes a put that is a command of its own.
#[inline(always)]
pub(super) fn run<T: TreeWrite>(
    store: &mut WriteTxn<'_, T>,
    request: &PutRequest<'_>,
    progress: &mut CommandProgress,
    steps: &mut u64,
) -> Result<CommandStatus, Failure> {
    lease::check(store.tree(), request.lease)?;
    let response = put(store, request, progress, steps)?;
    if request.prev_kv {
        Ok(CommandStatus::responded(Response::Put(response)))
    } else {
        Ok(CommandStatus::HeaderOnly)
    }
}

/// Writes a key. The caller has checked that the lease exists, if there is one.
///
/// If the put keeps or returns the old value, this copies it, which reduces `steps`. The limits on the
/// bytes of a turn do not include such values, because the command does not contain them.
#[inline(always)]
pub(super) fn put<T: TreeWrite>(
    store: &mut WriteTxn<'_, T>,
    request: &PutRequest<'_>,
    progress: &mut CommandProgress,
    steps: &mut u64,
) -> Result<PutResponse, Failure> {
    let mut response = PutResponse::default();
    if request.prev_kv
        && let Some(kv) = store.view().get(request.key)?
    {
        response.prev_kv = progress.response_limit.take(&kv)?;
        charge_copy(steps, kv.value.len());
    }
    let mut lease = request.lease;
    if request.ignore_lease {
        let latest = store.view().latest(request.key)?;
        lease = latest.ok_or(Error::KeyNotFound)?.lease;
    }
    if request.ignore_value {
        let kept = store.put_keep_value(request.key, lease)?;
        let copied = kept.ok_or(Error::KeyNotFound)?.value_len as usize;
        charge_copy(steps, copied);
    } else {
        store.put(request.key, progress.kind.value_of(request.value), lease)?;
    }
    Ok(response)
}
