//! Checks the cost of a transaction that may write, before it enters the log.

use super::check::check;
use super::condition::{Slice, is_decided_by_length};
use super::cost::{ReadLimit, interval};
use super::path::PathSearch;
use crate::apply::failure::Failure;
use crate::apply::replicated_limits::TXN_KEYS_MAX;
use crate::command::TxnBound;
use crate::limits;
use quoin_protocol::api::{Compare, CompareTarget, Error, RequestOp, TxnRequest};
use quoin_storage::mvcc::{self, Value, View};
use quoin_storage::tree::TreeRead;

/// The bytes that conditions may decompress on a member that evaluates them in one turn.
const UNSLICED_BYTES_MAX: usize = 256 * limits::MIB;

/// The result of [`check_reads`] for a transaction that it does not refuse.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadCheck {
    /// The transaction is within its bound. The check has cost as much as reading this many tree entries.
    Complete(u64),
    /// Its conditions read more values than fit into a turn, so only the applier can check it. Or they would on
    /// a member that reads a value again for each condition.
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
        Ok(()) | Err(Failure::Refused(_)) if slice.compared_bytes() > UNSLICED_BYTES_MAX => {
            Ok(ReadCheck::LongConditions)
        }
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
        })
}

/// Refuses a transaction whose conditions could stall a member that evaluates them in one turn. The check
/// decompresses nothing, so it has to assume that every condition of every branch is evaluated to its end.
pub fn check_unsliced_conditions<T: TreeRead>(
    view: &View<'_, T>,
    txn: &TxnRequest<'_>,
) -> Result<(), Failure> {
    let mut estimate = Estimate {
        decompressed_bytes: 0,
        entries_left: TXN_KEYS_MAX,
    };
    estimate.add_txn(view, txn)
}

/// The most that the conditions seen so far could decompress.
struct Estimate {
    decompressed_bytes: usize,
    entries_left: u64,
}

impl Estimate {
    fn add_txn<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        txn: &TxnRequest<'_>,
    ) -> Result<(), Failure> {
        for compare in &txn.compare {
            self.add_condition(view, compare)?;
            if self.decompressed_bytes > UNSLICED_BYTES_MAX || self.entries_left == 0 {
                return Err(Error::TxnTooCostly.into());
            }
        }
        for op in txn.success.iter().chain(&txn.failure) {
            if let RequestOp::Txn(nested) = op {
                self.add_txn(view, nested)?;
            }
        }
        Ok(())
    }

    fn add_condition<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        compare: &Compare<'_>,
    ) -> Result<(), mvcc::Error> {
        let CompareTarget::Value(operand) = compare.target else {
            return Ok(());
        };
        let mut add_value = |value: Value<'_>| {
            if !is_decided_by_length(compare.result, value.len(), operand) {
                self.decompressed_bytes += value.decompressed_to_compare(operand.len());
            }
            self.decompressed_bytes <= UNSLICED_BYTES_MAX
        };
        if let Some(interval) = interval(compare.key, compare.range_end) {
            let newest = view.horizon().revision;
            view.scan_part(
                interval,
                newest,
                false,
                &mut self.entries_left,
                &mut |item| Ok(add_value(item.value()?)),
            )?;
        } else if let Some(pair) = view.get(compare.key)? {
            add_value(pair.value);
        }
        Ok(())
    }
}
