//! Evaluates the conditions of transactions, and so determines which branches they take.

use super::cost::ReadLimit;
use crate::apply::failure::Failure;
use quoin_protocol::api::{Compare, CompareResult, CompareTarget, RequestOp, TxnRequest};
use quoin_storage::mvcc::{self, KeyMetadata, Value, View};
use quoin_storage::tree::TreeRead;
use std::cmp::Ordering;

/// The branch that each transaction takes, in the order in which the transactions run. Each one
/// comes before the transactions that are nested in its branch.
///
/// All conditions are evaluated on the state before the whole transaction. The operations that run
/// afterwards do not change the path.
#[derive(Debug)]
pub struct BranchPath {
    taken: Vec<bool>,
}

/// Follows a [`BranchPath`] through the transactions from which it was computed.
#[derive(Debug, Clone)]
pub struct BranchWalk<'p> {
    taken: std::slice::Iter<'p, bool>,
}

/// The branch that one transaction takes.
pub struct Branch<'t, 'r> {
    /// Whether all conditions have held.
    pub succeeded: bool,
    pub ops: &'t [RequestOp<'r>],
}

impl BranchPath {
    /// Evaluates the conditions of a transaction, and of those nested in the chosen branches.
    pub fn of<T: TreeRead>(
        view: &View<'_, T>,
        txn: &TxnRequest<'_>,
        reads: &mut ReadLimit,
    ) -> Result<BranchPath, Failure> {
        let mut path = BranchPath {
            taken: Vec::with_capacity(1),
        };
        path.choose(view, txn, reads)?;
        Ok(path)
    }

    fn choose<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        txn: &TxnRequest<'_>,
        reads: &mut ReadLimit,
    ) -> Result<(), Failure> {
        let succeeded = all_hold(view, &txn.compare, reads)?;
        self.taken.push(succeeded);
        for op in branch(txn, succeeded).ops {
            if let RequestOp::Txn(nested) = op {
                self.choose(view, nested, reads)?;
            }
        }
        Ok(())
    }

    pub fn walk(&self) -> BranchWalk<'_> {
        BranchWalk {
            taken: self.taken.iter(),
        }
    }
}

impl BranchWalk<'_> {
    /// Returns the branch that the next transaction takes. Must be called in the order in which the
    /// path was computed.
    pub fn next_branch<'t, 'r>(&mut self, txn: &'t TxnRequest<'r>) -> Branch<'t, 'r> {
        let taken = self
            .taken
            .next()
            .expect("the path was computed from these transactions");
        branch(txn, *taken)
    }
}

fn branch<'t, 'r>(txn: &'t TxnRequest<'r>, succeeded: bool) -> Branch<'t, 'r> {
    let ops = if succeeded {
        &txn.success
    } else {
        &txn.failure
    };
    Branch { succeeded, ops }
}

/// Returns whether all conditions hold. Those after the first that fails are not read.
fn all_hold<T: TreeRead>(
    view: &View<'_, T>,
    compares: &[Compare<'_>],
    reads: &mut ReadLimit,
) -> Result<bool, Failure> {
    for compare in compares {
        if !holds(view, compare, reads)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns whether a condition holds for the key, or for every key of the interval.
fn holds<T: TreeRead>(
    view: &View<'_, T>,
    compare: &Compare<'_>,
    reads: &mut ReadLimit,
) -> Result<bool, Failure> {
    if compare.range_end.is_empty() {
        return single_holds(view, compare, reads);
    }
    let (mut expanded, expandable) = (0, reads.expandable());
    let mut has_keys = false;
    let mut holds = true;
    reads.compare(view, compare, &mut |item| {
        has_keys = true;
        let ordering = match compare.target {
            CompareTarget::Value(operand) => value_ordering(
                item.key,
                item.value()?,
                compare.result,
                operand,
                &mut expanded,
            )?,
            target => number_ordering(target, &item.latest),
        };
        holds = accepts(compare.result, ordering);
        Ok(holds && expanded <= expandable)
    })?;
    reads.take_expanded(expanded)?;
    if has_keys {
        Ok(holds)
    } else {
        Ok(missing_holds(compare))
    }
}

fn single_holds<T: TreeRead>(
    view: &View<'_, T>,
    compare: &Compare<'_>,
    reads: &mut ReadLimit,
) -> Result<bool, Failure> {
    let mut expanded = 0;
    let ordering = match compare.target {
        CompareTarget::Value(operand) => view
            .get(compare.key)?
            .map(|kv| value_ordering(kv.key, kv.value, compare.result, operand, &mut expanded))
            .transpose()?,
        target => view
            .latest(compare.key)?
            .map(|latest| number_ordering(target, &latest)),
    };
    reads.take_expanded(expanded)?;
    match ordering {
        Some(ordering) => Ok(accepts(compare.result, ordering)),
        None => Ok(missing_holds(compare)),
    }
}

/// Evaluates a condition on a missing key: its numbers are 0, but it has no value, not even an
/// empty one.
fn missing_holds(compare: &Compare<'_>) -> bool {
    match compare.target {
        CompareTarget::Value(_) => false,
        CompareTarget::Version(operand)
        | CompareTarget::Create(operand)
        | CompareTarget::Mod(operand)
        | CompareTarget::Lease(operand) => accepts(compare.result, 0.cmp(&operand)),
    }
}

/// Compares a value with an operand, as exactly as `result` needs it. Adds the bytes that this has
/// expanded.
fn value_ordering(
    key: &[u8],
    value: Value<'_>,
    result: CompareResult,
    operand: &[u8],
    expanded: &mut u64,
) -> Result<Ordering, mvcc::Error> {
    let by_length = value.len().cmp(&operand.len());
    match result {
        CompareResult::Equal | CompareResult::NotEqual if by_length.is_ne() => Ok(by_length),
        _ => {
            *expanded += value.expanded_to_compare(operand) as u64;
            value.compare(key, operand)
        }
    }
}

fn number_ordering(target: CompareTarget<'_>, latest: &KeyMetadata) -> Ordering {
    match target {
        CompareTarget::Version(operand) => latest.version.cmp(&operand),
        CompareTarget::Create(operand) => latest.create_revision.cmp(&operand),
        CompareTarget::Mod(operand) => latest.revision.main.cmp(&operand),
        CompareTarget::Lease(operand) => latest.lease.cmp(&operand),
        CompareTarget::Value(_) => unreachable!("values are compared by the callers"),
    }
}

fn accepts(result: CompareResult, ordering: Ordering) -> bool {
    match result {
        CompareResult::Equal => ordering.is_eq(),
        CompareResult::NotEqual => ordering.is_ne(),
        CompareResult::Greater => ordering.is_gt(),
        CompareResult::Less => ordering.is_lt(),
    }
}
