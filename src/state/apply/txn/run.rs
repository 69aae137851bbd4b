//! Runs transactions: chooses the branches, checks them, then executes their operations.

use super::check::check;
use super::condition::Slice;
use super::cost::ReadLimit;
use super::decide::decide;
use super::kinds::has_atomic_ops;
use super::path::{Branch, BranchPath, BranchWalk, PathSearch, PausedPath};
use crate::apply::atomic::{ClaimCursors, add, append, claim};
use crate::apply::delete_range::delete_range;
use crate::apply::failure::Failure;
use crate::apply::progress::{
    CommandProgress, CommandStatus, Completion, READS_PER_STEP, charge_copy,
};
use crate::apply::put::put;
use crate::apply::range::range;
use crate::apply::response_limit::ResponseLimit;
use crate::limits;
use quoin_protocol::api::{
    Error, OutOfBoundsResponse, RangeRequest, RangeResponse, RequestOp, Response, TxnRequest,
    TxnResponse,
};
use quoin_storage::mvcc::{View, WriteTxn};
use quoin_storage::tree::{TreeRead, TreeWrite};

/// How far a transaction has come before its first write.
enum Preparation {
    /// It takes these branches, and nothing can refuse their operations any more.
    Complete(BranchPath),
    /// Its conditions need another turn.
    Paused,
    /// The bound of an add has cancelled it.
    Cancelled(OutOfBoundsResponse),
}

/// Begins or continues a transaction that may write. It is refused, cancelled or run as a whole.
pub fn write_txn<T: TreeWrite>(
    store: &mut WriteTxn<'_, T>,
    txn: &TxnRequest<'_>,
    progress: &mut CommandProgress,
    cursors: &mut ClaimCursors,
    steps: &mut u64,
) -> Result<CommandStatus, Failure> {
    let path = match prepare(&store.view(), txn, progress, cursors, steps)? {
        Preparation::Complete(path) => path,
        Preparation::Paused => return Ok(CommandStatus::Paused),
        Preparation::Cancelled(refused) => {
            return Ok(CommandStatus::responded(Response::OutOfBounds(refused)));
        }
    };
    let Branch { succeeded, ops } = path.walk().next_branch(txn);
    if progress.done.is_empty() {
        progress.done = Vec::with_capacity(ops.len());
    }
    let mut ops_seen = 0;
    let completion = run_branch(store, txn, &mut path.walk(), &mut ops_seen, progress, steps)?;
    if completion == Completion::Paused {
        progress.path = Some(PausedPath::Checked(path));
        return Ok(CommandStatus::Paused);
    }
    let responses = std::mem::take(&mut progress.done);
    let response = if path.is_nested() {
        let mut done = responses.into_iter();
        let response = assemble_response(txn, &mut path.walk(), &mut done);
        assert_eq!(done.len(), 0, "an operation has run twice");
        response
    } else {
        assert_eq!(responses.len(), ops.len(), "each operation has run once");
        TxnResponse::new(succeeded, responses)
    };
    Ok(CommandStatus::responded(Response::Txn(response)))
}

/// Chooses the branches of a transaction, checks their operations, and leaves the decisions of the atomic ones in
/// `progress`. The work is charged to `steps` even if the transaction is refused.
#[inline]
fn prepare<T: TreeRead>(
    view: &View<'_, T>,
    txn: &TxnRequest<'_>,
    progress: &mut CommandProgress,
    cursors: &mut ClaimCursors,
    steps: &mut u64,
) -> Result<Preparation, Failure> {
    let mut search = match progress.path.take() {
        Some(PausedPath::Checked(path)) => return Ok(Preparation::Complete(path)),
        Some(PausedPath::Searching(search)) => *search,
        None => {
            let reads = ReadLimit::replicated(progress.kind.txn_bound());
            PathSearch::new(txn, view.horizon().revision, reads)
        }
    };
    let mut slice = Slice::new(
        steps.saturating_mul(READS_PER_STEP),
        (*steps as usize).saturating_mul(limits::VALUE_BYTES_PER_ENTRY),
    );
    let found = search.advance(view, txn, &mut slice);
    *steps = steps.saturating_sub(slice.entries() / READS_PER_STEP + slice.value_cost());
    let Some(path) = found? else {
        assert_eq!(*steps, 0, "conditions pause only at the end of a turn");
        progress.path = Some(PausedPath::Searching(Box::new(search)));
        return Ok(Preparation::Paused);
    };

    let used_by_conditions = search.reads.used();
    let checked = check(view, txn, &path, &mut search.reads);
    *steps = steps.saturating_sub((search.reads.used() - used_by_conditions) / READS_PER_STEP);
    checked?;
    if has_atomic_ops(txn) {
        match decide(view, txn, &path, search.reads.keys_left(), cursors, steps)? {
            Ok(decisions) => progress.decisions = Some(Box::new(decisions)),
            Err(refused) => return Ok(Preparation::Cancelled(refused)),
        }
    }
    Ok(Preparation::Complete(path))
}

/// Runs the remaining operations of the chosen branch. Each turn walks the transaction from its
/// start, and counts the operations in `ops_seen` to skip those that have a response.
fn run_branch<T: TreeWrite>(
    store: &mut WriteTxn<'_, T>,
    txn: &TxnRequest<'_>,
    walk: &mut BranchWalk<'_>,
    ops_seen: &mut usize,
    progress: &mut CommandProgress,
    steps: &mut u64,
) -> Result<Completion, Failure> {
    for op in walk.next_branch(txn).ops {
        if let RequestOp::Txn(nested) = op {
            match run_branch(store, nested, walk, ops_seen, progress, steps)? {
                Completion::Complete => continue,
                Completion::Paused => return Ok(Completion::Paused),
            }
        }
        *ops_seen += 1;
        if *ops_seen <= progress.done.len() {
            continue;
        }
        debug_assert_eq!(
            *ops_seen,
            progress.done.len() + 1,
            "an operation was skipped"
        );
        match run_op(store, op, progress, steps)? {
            Some(response) => progress.done.push(response),
            None => return Ok(Completion::Paused),
        }
    }
    Ok(Completion::Complete)
}

/// Begins or continues an operation other than a transaction. Returns `None` if it needs another turn.
#[inline]
fn run_op<T: TreeWrite>(
    store: &mut WriteTxn<'_, T>,
    op: &RequestOp<'_>,
    progress: &mut CommandProgress,
    steps: &mut u64,
) -> Result<Option<Response>, Failure> {
    if *steps == 0 {
        return Ok(None);
    }
    *steps -= 1;
    progress.response_limit.take_bytes(size_of::<Response>());
    match op {
        RequestOp::Range(request) => {
            let used_before = progress.response_limit.used();
            let response = run_range(&store.view(), request, &mut progress.response_limit)?;
            charge_copy(steps, progress.response_limit.used() - used_before);
            Ok(Some(Response::Range(response)))
        }
        RequestOp::Put(request) => {
            let response = put(store, request, progress, steps)?;
            Ok(Some(Response::Put(response)))
        }
        RequestOp::DeleteRange(request) => {
            let response = delete_range(store, request, progress, steps)?;
            Ok(response.map(Response::DeleteRange))
        }
        RequestOp::Add(request) => {
            let decisions = progress.decisions.as_mut().expect("it has decided");
            let sum = decisions.sums.pop_front().expect("each add has a decision");
            add::write(store, request, sum).map(Some)
        }
        RequestOp::Append(request) => append::write(store, request, progress.kind).map(Some),
        RequestOp::Claim(request) => claim::write(store, request, progress, steps),
        RequestOp::Txn(_) => unreachable!("its operations are run one by one"),
    }
}

/// Assigns the responses to the operations of the chosen branches.
fn assemble_response(
    txn: &TxnRequest<'_>,
    walk: &mut BranchWalk<'_>,
    done: &mut impl Iterator<Item = Response>,
) -> TxnResponse {
    let Branch { succeeded, ops } = walk.next_branch(txn);
    let responses = ops.iter().map(|op| match op {
        RequestOp::Txn(nested) => Response::Txn(assemble_response(nested, walk, done)),
        _ => done.next().expect("every operation has an answer"),
    });
    let responses = responses.collect();
    TxnResponse::new(succeeded, responses)
}

/// Serves a range inside a transaction. The response is cut off when `response_limit` is full;
/// `ResponseLimit::finish` reports that.
pub(super) fn run_range<T: TreeRead>(
    view: &View<'_, T>,
    request: &RangeRequest<'_>,
    response_limit: &mut ResponseLimit,
) -> Result<RangeResponse, Failure> {
    let mut response = RangeResponse::default();
    if response_limit.is_exceeded() {
        return Ok(response);
    }
    let read = range(view, request, &mut response_limit.sink(&mut response));
    match read {
        Ok(summary) => {
            response.more = summary.more;
            response.count = summary.count;
            Ok(response)
        }
        Err(Failure::Refused(Error::ResponseTooLarge)) => Ok(response),
        Err(failure) => Err(failure),
    }
}
