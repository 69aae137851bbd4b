//! Evaluates the conditions of transactions, and so determines which branches they take.

use super::condition::{ConditionCursor, Slice, Verdict};
use super::cost::ReadLimit;
use super::value_ranks::ValueRanks;
use crate::apply::failure::Failure;
use quoin_protocol::api::{Compare, RequestOp, TxnRequest};
use quoin_storage::mvcc::View;
use quoin_storage::tree::TreeRead;
use smallvec::SmallVec;

/// Whether the conditions of each transaction have held. Few transactions have nested ones.
type TakenBranches = SmallVec<bool, 8>;

/// The branch that each transaction takes, in the order in which the transactions run. Each one
/// comes before the transactions that are nested in its branch.
///
/// All conditions are evaluated on the state before the whole transaction. The operations that run
/// afterwards do not change the path.
#[derive(Debug)]
pub struct BranchPath {
    taken: TakenBranches,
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

/// The search for a [`BranchPath`], which may take several turns.
#[derive(Debug)]
pub struct PathSearch {
    /// The revision on which all conditions are evaluated.
    revision: i64,
    /// What the transaction may still read.
    pub reads: ReadLimit,
    /// The beginning of the path.
    taken: TakenBranches,
    /// How many conditions of the next transaction have held, and the progress of the one after them.
    conditions_held: usize,
    cursor: ConditionCursor,
    ranks: Option<Box<ValueRanks>>,
}

/// The branches of a transaction that continues in the next turn.
#[derive(Debug)]
pub enum PausedPath {
    /// Its conditions are being evaluated.
    Searching(Box<PathSearch>),
    /// Its operations are checked, and being run.
    Checked(BranchPath),
}

impl PathSearch {
    /// Begins a search on the state at `revision`.
    #[inline]
    pub fn new(txn: &TxnRequest<'_>, revision: i64, reads: ReadLimit) -> PathSearch {
        PathSearch {
            revision,
            reads,
            taken: TakenBranches::new(),
            conditions_held: 0,
            cursor: ConditionCursor::default(),
            ranks: ValueRanks::of(txn),
        }
    }

    /// Returns about how many bytes of memory the search uses.
    pub fn bytes(&self) -> usize {
        self.ranks.as_deref().map_or(0, ValueRanks::bytes)
    }

    /// Continues to evaluate the conditions of a transaction, and of those nested in the chosen branches.
    /// Returns `None` if that needs another slice.
    #[inline]
    pub fn advance<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        txn: &TxnRequest<'_>,
        slice: &mut Slice,
    ) -> Result<Option<BranchPath>, Failure> {
        let is_complete = self.choose(view, txn, &mut 0, slice)?;
        Ok(is_complete.then(|| BranchPath {
            taken: std::mem::take(&mut self.taken),
        }))
    }

    /// Chooses the branches of a transaction and of those nested in it; returns whether all are chosen. Each
    /// slice walks the path from its start, and counts the transactions in `position`.
    fn choose<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        txn: &TxnRequest<'_>,
        position: &mut usize,
        slice: &mut Slice,
    ) -> Result<bool, Failure> {
        if *position == self.taken.len() {
            let Verdict::Holds(succeeded) = self.all_hold(view, &txn.compare, slice)? else {
                return Ok(false);
            };
            self.taken.push(succeeded);
            self.conditions_held = 0;
        }
        let succeeded = self.taken[*position];
        *position += 1;
        for op in branch(txn, succeeded).ops {
            if let RequestOp::Txn(nested) = op
                && !self.choose(view, nested, position, slice)?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Continues to evaluate the conditions of one transaction. Those after the first that fails are not read.
    #[inline]
    fn all_hold<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        compares: &[Compare<'_>],
        slice: &mut Slice,
    ) -> Result<Verdict, Failure> {
        for compare in &compares[self.conditions_held..] {
            let verdict = self.cursor.advance(
                view,
                self.revision,
                compare,
                &mut self.reads,
                self.ranks.as_deref_mut(),
                slice,
            )?;
            if verdict != Verdict::Paused {
                self.cursor = ConditionCursor::default();
            }
            if verdict != Verdict::Holds(true) {
                return Ok(verdict);
            }
            self.conditions_held += 1;
        }
        Ok(Verdict::Holds(true))
    }
}

impl BranchPath {
    /// Returns whether the chosen branch contains a transaction.
    #[inline]
    pub fn is_nested(&self) -> bool {
        self.taken.len() > 1
    }

    #[inline]
    pub fn walk(&self) -> BranchWalk<'_> {
        BranchWalk {
            taken: self.taken.iter(),
        }
    }
}

impl BranchWalk<'_> {
    /// Returns the branch that the next transaction takes. Must be called in the order in which the
    /// path was computed.
    #[inline]
    pub fn next_branch<'t, 'r>(&mut self, txn: &'t TxnRequest<'r>) -> Branch<'t, 'r> {
        let taken = self
            .taken
            .next()
            .expect("the path was computed from these transactions");
        branch(txn, *taken)
    }
}

#[inline]
fn branch<'t, 'r>(txn: &'t TxnRequest<'r>, succeeded: bool) -> Branch<'t, 'r> {
    let ops = if succeeded {
        &txn.success
    } else {
        &txn.failure
    };
    Branch { succeeded, ops }
}
