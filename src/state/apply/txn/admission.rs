//! Checks the cost of a transaction that may write, before it enters the log.

use super::check::check;
use super::condition::Slice;
use super::cost::ReadLimit;
use super::path::PathSearch;
use crate::apply::failure::Failure;
use crate::command::TxnBound;
use crate::limits;
use quoin_protocol::api::{Error, RequestOp, TxnRequest};
use quoin_storage::mvcc::View;
use quoin_storage::tree::TreeRead;

/// The result of [`check_reads`] for a transaction that it does not refuse.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadCheck {
    /// The transaction is within its bound. The check has cost as much as reading this many tree entries.
    Complete(u64),
    /// Its conditions read more values than fit into a turn, so only the applier can check it.
    LongConditions,
}

/// Refuses a transaction that would exceed its bound in the current state. Other errors are reported when
/// the transaction runs.
pub fn check_reads<T: TreeRead>(
    view: &View<'_, T>,
    txn: &TxnRequest<'_>,
    bound: TxnBound,
) -> Result<ReadCheck, Failure> {
    let mut search = PathSearch::new(txn, view.horizon().revision, ReadLimit::admitting(bound));
    let mut slice = Slice::new(u64::MAX, limits::SLICE_BYTES);
    let Some(path) = search.advance(view, txn, &mut slice)? else {
        // The applier enforces the limit on keys, but only this check counts the entries of deleted ones.
        return match read_all_branches(view, txn, &mut search.reads) {
            Err(Failure::Broken(error)) => Err(Failure::Broken(error)),
            Err(refusal) if search.reads.has_passed_too_many_deleted_keys() => Err(refusal),
            Ok(()) | Err(Failure::Refused(_)) => Ok(ReadCheck::LongConditions),
        };
    };
    match check(view, txn, &path, &mut search.reads) {
        Err(Failure::Refused(Error::TxnTooCostly)) => Err(Error::TxnTooCostly.into()),
        Err(Failure::Broken(error)) => Err(Failure::Broken(error)),
        Ok(()) | Err(Failure::Refused(_)) => Ok(ReadCheck::Complete(
            search.reads.used() + slice.value_cost(),
        )),
    }
}

/// Subtracts the cost of the ranges in all branches, because it is unknown which of them will run.
fn read_all_branches<T: TreeRead>(
    view: &View<'_, T>,
    txn: &TxnRequest<'_>,
    reads: &mut ReadLimit,
) -> Result<(), Failure> {
    txn.success
        .iter()
        .chain(&txn.failure)
        .try_for_each(|op| match op {
            RequestOp::Range(range) => reads.range(view, range),
            RequestOp::Txn(nested) => read_all_branches(view, nested, reads),
            RequestOp::Put(_) | RequestOp::DeleteRange(_) => Ok(()),
            RequestOp::Add(_) | RequestOp::Append(_) | RequestOp::Claim(_) => Ok(()),
        })
}
