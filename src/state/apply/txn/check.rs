//! Checks a transaction before it runs, against the state before it.

use super::cost::ReadLimit;
use super::path::{BranchPath, BranchWalk};
use crate::apply::failure::Failure;
use crate::apply::intervals::{End, IntervalSet, interval_end};
use crate::apply::lease;
use quoin_protocol::api::{
    DeleteRangeRequest, Error, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use quoin_storage::mvcc::{Horizon, View};
use quoin_storage::tree::TreeRead;

/// Checks whatever could refuse a range, a put or a delete, against the state before the transaction: after
/// its first write nothing may fail. The cost of the reads is subtracted from `reads`.
pub(super) fn check<T: TreeRead>(
    view: &View<'_, T>,
    txn: &TxnRequest<'_>,
    path: &BranchPath,
    reads: &mut ReadLimit,
) -> Result<(), Failure> {
    let mut deleted = IntervalSet::default();
    check_branch(view, txn, &mut path.walk(), &mut deleted, reads)
}

/// Checks the operations of the chosen branch. `deleted` contains the keys deleted so far.
fn check_branch<'t, T: TreeRead>(
    view: &View<'_, T>,
    txn: &'t TxnRequest<'_>,
    walk: &mut BranchWalk<'_>,
    deleted: &mut IntervalSet<'t>,
    reads: &mut ReadLimit,
) -> Result<(), Failure> {
    for op in walk.next_branch(txn).ops {
        match op {
            RequestOp::Range(range) => {
                check_range(view.horizon(), range)?;
                reads.range(view, range)?;
            }
            RequestOp::Put(put) => check_put(view, put, deleted)?,
            RequestOp::DeleteRange(delete) => {
                reads.delete(view, delete)?;
                deleted.insert(delete.key, end(delete));
            }
            RequestOp::Txn(nested) => check_branch(view, nested, walk, deleted, reads)?,
            // `decide` checks these, when the transaction is applied.
            RequestOp::Add(_) | RequestOp::Append(_) | RequestOp::Claim(_) => {}
        }
    }
    Ok(())
}

fn end<'k>(delete: &DeleteRangeRequest<'k>) -> End<'k> {
    match (delete.range_end, interval_end(delete.range_end)) {
        ([], _) => End::After(delete.key),
        (_, Some(end)) => End::Before(end),
        (_, None) => End::Open,
    }
}

/// Checks the revision of a range. A negative one is compared like any other; in a range request
/// outside a transaction it would stand for the newest revision.
pub(super) fn check_range(horizon: Horizon, range: &RangeRequest<'_>) -> Result<(), Error> {
    if range.revision == 0 {
        Ok(())
    } else if range.revision > horizon.revision {
        Err(Error::FutureRevision)
    } else if range.revision < horizon.compacted {
        Err(Error::Compacted)
    } else {
        Ok(())
    }
}

/// Checks a put. If it keeps the value or lease, the key must exist before the transaction, and no
/// earlier operation of the transaction may delete it. Such a delete is possible only if it is
/// open-ended or in a nested transaction; etcd panics then.
fn check_put<T: TreeRead>(
    view: &View<'_, T>,
    put: &PutRequest<'_>,
    deleted: &IntervalSet<'_>,
) -> Result<(), Failure> {
    lease::check(view.tree(), put.lease)?;
    if (put.ignore_value || put.ignore_lease)
        && (deleted.contains(put.key) || view.latest(put.key)?.is_none())
    {
        return Err(Failure::Refused(Error::KeyNotFound));
    }
    Ok(())
}
