//! Classifies transactions by their requests alone.

use quoin_protocol::api::{CompareResult, CompareTarget, RequestOp, TxnRequest};

/// Returns whether a transaction only reads, so that it needs no log entry. A transaction with a
/// nested one counts as a write, as in etcd.
pub fn is_read_only(txn: &TxnRequest<'_>) -> bool {
    ops(txn).all(|op| matches!(op, RequestOp::Range(_)))
}

/// Returns whether a read-only transaction may be served from this member's state without a
/// barrier.
///
/// In etcd this also applies to a transaction with only compares; here such a transaction is
/// linearizable.
pub fn is_serializable(txn: &TxnRequest<'_>) -> bool {
    let serializable = |op: &RequestOp<'_>| match op {
        RequestOp::Range(range) => range.serializable,
        _ => false,
    };
    ops(txn).next().is_some() && ops(txn).all(serializable)
}

fn ops<'t, 'r>(txn: &'t TxnRequest<'r>) -> impl Iterator<Item = &'t RequestOp<'r>> {
    txn.success.iter().chain(&txn.failure)
}

/// Returns whether a transaction may take much longer than its length suggests; see `check_reads`. It may
/// access more than single keys, or decompress long values to compare them with short ones.
pub fn may_be_costly(txn: &TxnRequest<'_>) -> bool {
    let compares = txn.compare.iter().any(|compare| {
        let orders = matches!(compare.result, CompareResult::Greater | CompareResult::Less);
        !compare.range_end.is_empty()
            || (orders && matches!(compare.target, CompareTarget::Value(_)))
    });
    compares
        || ops(txn).any(|op| match op {
            RequestOp::Range(range) => !range.range_end.is_empty(),
            RequestOp::DeleteRange(delete) => !delete.range_end.is_empty(),
            // Only the applier bounds a claim, because the marks change with every request to a queue.
            RequestOp::Put(_) | RequestOp::Add(_) | RequestOp::Append(_) | RequestOp::Claim(_) => {
                false
            }
            RequestOp::Txn(nested) => may_be_costly(nested),
        })
}

/// Returns whether a transaction may delete the keys of an interval.
pub fn deletes_intervals(txn: &TxnRequest<'_>) -> bool {
    ops(txn).any(|op| match op {
        RequestOp::DeleteRange(delete) => !delete.range_end.is_empty(),
        RequestOp::Txn(nested) => deletes_intervals(nested),
        RequestOp::Range(_) | RequestOp::Put(_) => false,
        RequestOp::Add(_) | RequestOp::Append(_) | RequestOp::Claim(_) => false,
    })
}

/// Returns whether a transaction has an add, an append or a claim in any branch.
pub fn has_atomic_ops(txn: &TxnRequest<'_>) -> bool {
    ops(txn).any(|op| match op {
        RequestOp::Add(_) | RequestOp::Append(_) | RequestOp::Claim(_) => true,
        RequestOp::Txn(nested) => has_atomic_ops(nested),
        RequestOp::Range(_) | RequestOp::Put(_) | RequestOp::DeleteRange(_) => false,
    })
}
