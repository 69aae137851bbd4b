//! Evaluates the conditions of transactions, and so determines which branches they take.

use super::cost::ReadLimit;
use crate::apply::failure::Failure;
use quoin_protocol::api::{Compare, CompareResult, CompareTarget, RequestOp, TxnRequest};
use quoin_storage::mvcc::{KeyMetadata, View};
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

impl BranchPath {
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
        let mut holds = true;
        for compare in &txn.compare {
            holds = holds && self::holds(view, compare, reads)?;
        }
        self.taken.push(holds);
        for op in branch(txn, holds) {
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
    /// Returns whether the next transaction's conditions held, and the operations of the branch to
    /// run. Must be called in the order in which the path was computed.
    pub fn next_branch<'t, 'r>(&mut self, txn: &'t TxnRequest<'r>) -> (bool, &'t [RequestOp<'r>]) {
        let taken = self
            .taken
            .next()
            .expect("the path was computed from these transactions");
        (*taken, branch(txn, *taken))
    }
}

fn branch<'t, 'r>(txn: &'t TxnRequest<'r>, succeeded: bool) -> &'t [RequestOp<'r>] {
    if succeeded {
        &txn.success
    } else {
        &txn.failure
    }
}

/// Returns whether a condition holds for the key, or for every key of the interval.
fn holds<T: TreeRead>(
    view: &View<'_, T>,
    compare: &Compare<'_>,
    reads: &mut ReadLimit,
) -> Result<bool, Failure> {
    if compare.range_end.is_empty() {
        return single_holds(view, compare);
    }
    let (mut any, mut holds) = (false, true);
    reads.compare(view, compare, &mut |item| {
        any = true;
        let ordering = match compare.target {
            CompareTarget::Value(operand) => item.value()?.cmp(operand),
            target => number_ordering(target, &item.latest),
        };
        holds = accepts(compare.result, ordering);
        Ok(holds)
    })?;
    if any {
        Ok(holds)
    } else {
        Ok(missing_holds(compare))
    }
}

fn single_holds<T: TreeRead>(view: &View<'_, T>, compare: &Compare<'_>) -> Result<bool, Failure> {
    let ordering = match compare.target {
        CompareTarget::Value(operand) => view.get(compare.key)?.map(|kv| kv.value.cmp(operand)),
        target => view
            .latest(compare.key)?
            .map(|latest| number_ordering(target, &latest)),
    };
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
