//! Decides what the atomic operations of a transaction write, on the state before it.

use super::path::{BranchPath, BranchWalk};
use crate::apply::atomic::claim::ClaimBudget;
use crate::apply::atomic::{ClaimCursors, Decisions, add, claim};
use crate::apply::failure::Failure;
use crate::apply::intervals::interval_end;
use crate::apply::lease;
use quoin_protocol::api::{ClaimAction, Error, OutOfBoundsResponse, RequestOp, TxnRequest};
use quoin_storage::mvcc::View;
use quoin_storage::tree::TreeRead;

/// A key that the request does not name, because the server has chosen it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ChosenKey {
    key: Vec<u8>,
    /// False for an item that is marked. Another claim may choose it, too, if it has other marks.
    is_written: bool,
}

/// Returns the decisions of the operations on a path, or the first bound that cancels the transaction. Its claims
/// may visit `keys_left` keys.
pub(super) fn decide<T: TreeRead>(
    view: &View<'_, T>,
    txn: &TxnRequest<'_>,
    path: &BranchPath,
    keys_left: u64,
    cursors: &mut ClaimCursors,
    steps: &mut u64,
) -> Result<Result<Decisions, OutOfBoundsResponse>, Failure> {
    let mut ops = Vec::new();
    collect_ops(txn, &mut path.walk(), &mut ops);
    let appended = ops.iter().map(|op| match op {
        RequestOp::Append(request) => request.key_len(),
        _ => 0,
    });
    let mut budget = ClaimBudget::new(keys_left, ops.len(), appended.sum());
    let mut decisions = Decisions::default();
    let mut chosen_keys = Vec::new();
    let mut choose = |key, is_written| chosen_keys.push(ChosenKey { key, is_written });
    for op in &ops {
        match op {
            RequestOp::Add(request) => match add::decide(view, request)? {
                Ok(sum) => decisions.sums.push_back(sum),
                Err(refused) => return Ok(Err(refused)),
            },
            RequestOp::Append(request) => {
                lease::check(view.tree(), request.lease)?;
                choose(request.key_at(view.horizon().revision + 1), true);
            }
            RequestOp::Claim(request) => {
                let chosen = claim::decide(view, request, &mut budget, cursors, steps)?;
                let deletes = request.action == ClaimAction::Delete;
                for (key, _) in &chosen.waiting {
                    choose(key.clone(), deletes);
                    if !deletes {
                        choose(request.prefixes.mark_of(key).expect("it is an item"), true);
                    }
                }
                decisions.claims.push_back(chosen);
            }
            RequestOp::Range(_)
            | RequestOp::Put(_)
            | RequestOp::DeleteRange(_)
            | RequestOp::Txn(_) => {}
        }
    }
    if has_duplicates(chosen_keys, &ops) {
        return Err(Error::DuplicateKey.into());
    }
    Ok(Ok(decisions))
}

/// Appends the operations that run, in order. Recursion is bounded by the depth to which requests may be nested.
fn collect_ops<'t, 'r>(
    txn: &'t TxnRequest<'r>,
    walk: &mut BranchWalk<'_>,
    ops: &mut Vec<&'t RequestOp<'r>>,
) {
    for op in walk.next_branch(txn).ops {
        ops.push(op);
        if let RequestOp::Txn(nested) = op {
            collect_ops(nested, walk, ops);
        }
    }
}

/// Returns whether another operation writes a key that the server has chosen for one.
fn has_duplicates(mut chosen: Vec<ChosenKey>, ops: &[&RequestOp<'_>]) -> bool {
    chosen.sort_unstable();
    // Among equal keys, those that are written come last.
    let mut neighbours = chosen.iter().zip(chosen.iter().skip(1));
    if neighbours.any(|(first, second)| first.key == second.key && second.is_written) {
        return true;
    }
    let has_chosen = |key: &[u8], range_end: &[u8]| {
        let first = chosen.get(chosen.partition_point(|it| it.key.as_slice() < key));
        first.is_some_and(|first| match range_end {
            [] => first.key == key,
            end => interval_end(end).is_none_or(|end| first.key.as_slice() < end),
        })
    };
    ops.iter().any(|op| match op {
        RequestOp::Put(request) => has_chosen(request.key, &[]),
        RequestOp::Add(request) => has_chosen(request.key, &[]),
        RequestOp::DeleteRange(request) => has_chosen(request.key, request.range_end),
        RequestOp::Range(_) | RequestOp::Txn(_) | RequestOp::Append(_) | RequestOp::Claim(_) => {
            false
        }
    })
}
