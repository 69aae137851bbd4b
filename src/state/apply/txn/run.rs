//! Runs transactions: chooses the branches, checks them, then executes their operations.

use super::check::check;
use super::cost::ReadLimit;
use super::path::{BranchPath, BranchWalk};
use crate::apply::delete_range::delete_range;
use crate::apply::failure::Failure;
use crate::apply::intervals::IntervalSet;
use crate::apply::progress::{CommandProgress, CommandStatus};
use crate::apply::put::put;
use crate::apply::range::range;
use crate::apply::response_limit::ResponseLimit;
use quoin_protocol::api::{
    Error, RangeRequest, RangeResponse, RequestOp, Response, TxnRequest, TxnResponse,
};
use quoin_storage::mvcc::{View, WriteTxn};
use quoin_storage::tree::{TreeRead, TreeWrite};

/// Visiting this many keys costs as much as deleting one.
const READS_PER_STEP: u64 = 8;

/// Begins or continues a transaction that may write. It is either refused or run as a whole.
pub fn write_txn<T: TreeWrite>(
    store: &mut WriteTxn<'_, T>,
    txn: &TxnRequest<'_>,
    mut reads: ReadLimit,
    progress: &mut CommandProgress,
    steps: &mut u64,
) -> Result<CommandStatus, Failure> {
    let path = match progress.path.take() {
        Some(path) => path,
        None => {
            let view = store.view();
            let path = BranchPath::of(&view, txn, &mut reads)?;
            check(
                &view,
                txn,
                &mut path.walk(),
                &mut IntervalSet::default(),
                &mut reads,
            )?;
            *steps = steps.saturating_sub(reads.used() / READS_PER_STEP);
            path
        }
    };
    if !run(store, txn, &mut path.walk(), &mut 0, progress, steps)? {
        progress.path = Some(path);
        return Ok(CommandStatus::Paused);
    }
    let mut done = std::mem::take(&mut progress.done).into_iter();
    let response = assemble_response(txn, &mut path.walk(), &mut done);
    Ok(CommandStatus::Responded(Response::Txn(response)))
}

/// Runs the remaining operations; returns whether all are complete. `at` counts the operations.
fn run<T: TreeWrite>(
    store: &mut WriteTxn<'_, T>,
    txn: &TxnRequest<'_>,
    walk: &mut BranchWalk<'_>,
    at: &mut usize,
    progress: &mut CommandProgress,
    steps: &mut u64,
) -> Result<bool, Failure> {
    let (_, ops) = walk.next_branch(txn);
    for op in ops {
        if let RequestOp::Txn(nested) = op {
            if !run(store, nested, walk, at, progress, steps)? {
                return Ok(false);
            }
            continue;
        }
        *at += 1;
        if *at <= progress.done.len() {
            continue;
        }
        if *steps == 0 {
            return Ok(false);
        }
        *steps -= 1;
        progress.response_limit.take_bytes(size_of::<Response>());
        let response_limit = &mut progress.response_limit;
        let response = match op {
            RequestOp::Range(request) => {
                Response::Range(run_range(&store.view(), request, response_limit)?)
            }
            RequestOp::Put(request) => Response::Put(put(store, request, response_limit, steps)?),
            RequestOp::DeleteRange(request) => {
                match delete_range(store, request, progress, steps)? {
                    Some(response) => Response::DeleteRange(response),
                    None => return Ok(false),
                }
            }
            RequestOp::Txn(_) => unreachable!("its operations are run one by one"),
        };
        progress.done.push(response);
    }
    Ok(true)
}

/// Assigns the responses to the operations of the chosen branches.
fn assemble_response(
    txn: &TxnRequest<'_>,
    walk: &mut BranchWalk<'_>,
    done: &mut impl Iterator<Item = Response>,
) -> TxnResponse {
    let (succeeded, ops) = walk.next_branch(txn);
    let responses = ops.iter().map(|op| match op {
        RequestOp::Txn(nested) => Response::Txn(assemble_response(nested, walk, done)),
        _ => done.next().expect("every operation has an answer"),
    });
    let responses = responses.collect();
    TxnResponse {
        succeeded,
        responses,
    }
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
