//! Executes deletes of keys and intervals. A long one takes several turns.

use super::failure::Failure;
use super::intervals::{interval_end, is_empty};
use super::progress::{BYTES_PER_STEP, CommandProgress, CommandStatus, RemainingKeys, charge_copy};
use quoin_protocol::api::{DeleteRangeRequest, DeleteRangeResponse, Response};
use quoin_storage::mvcc::WriteTxn;
use quoin_storage::tree::{Interval, TreeWrite};

/// An interval is deleted in parts. Finding the keys of one part costs as much as deleting this
/// many.
const PART_STEPS: u64 = 16;

/// Executes or continues a delete that is a command of its own.
pub(super) fn run<T: TreeWrite>(
    store: &mut WriteTxn<'_, T>,
    request: &DeleteRangeRequest<'_>,
    progress: &mut CommandProgress,
    steps: &mut u64,
) -> Result<CommandStatus, Failure> {
    let response = delete_range(store, request, progress, steps)?;
    Ok(response.map(Response::DeleteRange).into())
}

/// Begins or continues to delete a key or an interval; returns `None` if it needs another turn.
pub(super) fn delete_range<T: TreeWrite>(
    store: &mut WriteTxn<'_, T>,
    request: &DeleteRangeRequest<'_>,
    progress: &mut CommandProgress,
    steps: &mut u64,
) -> Result<Option<DeleteRangeResponse>, Failure> {
    let response_limit = &mut progress.response_limit;
    if request.range_end.is_empty() {
        let mut response = DeleteRangeResponse::default();
        if request.prev_kv
            && let Some(kv) = store.view().get(request.key)?
        {
            let kept = response_limit.take(&kv)?;
            response.prev_kvs.extend(kept);
            charge_copy(steps, kv.value.len());
        }
        response.deleted = i64::from(store.delete(request.key)?.is_some());
        return Ok(Some(response));
    }
    let unfinished = progress.deletion.take();
    let (mut from, mut response) =
        unfinished.unwrap_or_else(|| (request.key.to_vec(), <_>::default()));
    loop {
        let interval = Interval {
            start: &from,
            end: interval_end(request.range_end),
        };
        if is_empty(interval) {
            return Ok(Some(response));
        }
        let kept_before = response_limit.used();
        let (deleted, next) = store.delete_part(interval, *steps, &mut |item| {
            if !request.prev_kv || response_limit.is_exceeded() {
                return Ok(0);
            }
            let previous = item.key_value()?;
            response.prev_kvs.extend(response_limit.take(&previous)?);
            Ok(previous.value.len())
        })?;
        response.deleted += i64::try_from(deleted).expect("fewer keys than bytes in a file");
        let copied = (response_limit.used() - kept_before) / BYTES_PER_STEP;
        *steps = steps.saturating_sub(deleted + copied as u64);
        let Some(next) = next else {
            return Ok(Some(response));
        };
        *steps = steps.saturating_sub(PART_STEPS);
        from = next;
        let rest = Interval {
            start: &from,
            end: interval_end(request.range_end),
        };
        if store.view().count_at(rest, 0)? == 0 {
            // Only entries of deleted keys follow, which need not be visited.
            return Ok(Some(response));
        }
        if *steps == 0 {
            progress.remaining = Some(Box::new(RemainingKeys::Interval {
                from: from.clone(),
                range_end: request.range_end.to_vec(),
                with_values: request.prev_kv && !response_limit.is_exceeded(),
            }));
            progress.deletion = Some((from, response));
            return Ok(None);
        }
    }
}
