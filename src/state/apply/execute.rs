//! Executes commands of the log. `run` lists all of them.

use super::atomic::{ClaimCursors, add, append, claim};
use super::failure::Failure;
use super::outcome::{Outcome, OutcomeKind};
use super::progress::{CommandProgress, CommandStatus, ExecutionState};
use super::response_limit::ResponseLimit;
use super::txn::write_txn;
use super::{alarm, compaction_hash, delete_range, lease, member, put, validate};
use crate::command::CommandKind;
use crate::limits;
use quoin_protocol::api::{Error, Request};
use quoin_storage::mvcc::{Meta, REVISION_MAX, WriteTxn};
use quoin_storage::tree::TreeWrite;

/// Runs or continues one command of the log inside a transaction of the tree. Returns `None` if the
/// command needs another turn. The tree's transaction must then stay open, and nothing else may be
/// written in it.
///
/// A refused command has an outcome, too, and has changed nothing. After an error (the store is
/// damaged, or has no space left) the tree's transaction must be dropped, and `meta` must be reset
/// to its state before that transaction.
///
/// `budget` limits the pairs in responses, and may be shared with other commands. The size of this
/// response is subtracted from it. The last part of the budget is kept for small responses. See
/// `ResponseLimit` for a response that does not fit.
///
/// `steps` is the number of keys that may still be deleted in this turn. Other work that can take
/// long, such as copying a long value, counts as several keys.
#[inline(always)]
pub fn execute<T: TreeWrite>(
    tree: &mut T,
    meta: &mut Meta,
    request: &Request<'_>,
    kind: CommandKind,
    budget: &mut usize,
    state: &mut ExecutionState,
    steps: &mut u64,
) -> Result<Option<Outcome>, Failure> {
    // Most commands are new, so their progress is built in place instead of being moved.
    let mut progress = CommandProgress::new(kind, response_limit(request, *budget));
    if let Some(suspended) = state.unfinished.take() {
        progress = *suspended;
        progress.remaining = None;
    } else if let Err(error) = check_allowed(meta, request) {
        return Ok(Some(OutcomeKind::Failed(error).at(meta.revision)));
    }

    let revision_before = meta.revision;
    let compacted_before = meta.compacted;
    let status = run(
        tree,
        meta,
        request,
        &mut progress,
        &mut state.cursors,
        steps,
    );
    assert_revisions(request, revision_before, compacted_before, meta);

    let outcome = match status {
        Ok(CommandStatus::Paused) => {
            state.unfinished = Some(Box::new(progress));
            return Ok(None);
        }
        Ok(CommandStatus::HeaderOnly) => OutcomeKind::HeaderOnly,
        Ok(CommandStatus::Responded(response)) => match progress.response_limit.finish() {
            Ok(used) => {
                *budget -= used;
                OutcomeKind::Done(response)
            }
            Err(error) => OutcomeKind::Failed(error),
        },
        Err(Failure::Refused(error)) if error != Error::NoSpace => OutcomeKind::Failed(error),
        Err(failure) => return Err(failure),
    };
    Ok(Some(outcome.at(meta.revision)))
}

/// Refuses a request that is invalid, or that an alarm forbids. Alarms are replicated state, so the
/// result is the same on every member, even if one has a full disk.
#[inline]
fn check_allowed(meta: &Meta, request: &Request<'_>) -> Result<(), Error> {
    validate::replicated(request)?;
    alarm::check(meta, request)
}

#[inline]
fn response_limit(request: &Request<'_>, budget: usize) -> ResponseLimit {
    let bytes_max = match request {
        Request::Txn(_) => limits::TXN_RESPONSE_BYTES_MAX,
        _ => limits::RESPONSE_BYTES_MAX,
    };
    ResponseLimit::new(allowance(budget).min(bytes_max))
}

/// Returns how much of a budget one response may take.
#[inline]
pub(super) fn allowance(budget: usize) -> usize {
    let large = budget.saturating_sub(limits::RESPONSE_BYTES_KEPT);
    let small = budget.min(limits::RESPONSE_BYTES_SMALL);
    large.max(small)
}

/// Checks how a command has moved the store from its earlier revision and compacted revision.
#[inline]
fn assert_revisions(request: &Request<'_>, revision: i64, compacted: i64, meta: &Meta) {
    let new_revisions_max = match request {
        // Each lease ends in a revision of its own.
        Request::LeaseExpire(expire) => expire.leases.len() as i64,
        _ => 1,
    };
    assert!(
        (0..=new_revisions_max).contains(&(meta.revision - revision)),
        "a {} has moved the revision from {revision} to {}",
        request.name(),
        meta.revision
    );
    assert!(
        (compacted..=meta.revision).contains(&meta.compacted),
        "a {} has moved the compacted revision from {compacted} to {}",
        request.name(),
        meta.compacted
    );
}

/// Runs or continues a command. This is the table of all commands; those that change keys are
/// wrapped in [`write_revision`].
#[inline(always)]
fn run<T: TreeWrite>(
    tree: &mut T,
    meta: &mut Meta,
    request: &Request<'_>,
    progress: &mut CommandProgress,
    cursors: &mut ClaimCursors,
    steps: &mut u64,
) -> Result<CommandStatus, Failure> {
    match request {
        Request::Put(put) => write_revision(tree, meta, progress, |store, progress| {
            put::run(store, put, progress, steps)
        }),
        Request::DeleteRange(delete) => write_revision(tree, meta, progress, |store, progress| {
            delete_range::run(store, delete, progress, steps)
        }),
        Request::Txn(txn) => write_revision(tree, meta, progress, |store, progress| {
            write_txn(store, txn, progress, cursors, steps)
        }),
        Request::Add(request) => {
            write_revision(tree, meta, progress, |store, _| add::run(store, request))
        }
        Request::Append(request) => write_revision(tree, meta, progress, |store, progress| {
            append::run(store, request, progress.kind)
        }),
        Request::Claim(request) => write_revision(tree, meta, progress, |store, progress| {
            claim::run(store, request, progress, cursors, steps)
        }),
        Request::Compact(compact) => compaction_hash::compact(tree, meta, compact),
        Request::Alarm(alarm) => alarm::run(tree, meta, alarm),
        Request::LeaseGrant(grant) => lease::grant(tree, meta, grant),
        Request::LeaseRevoke(revoke) => lease::revoke(tree, meta, revoke, progress, steps),
        Request::LeaseExpire(expire) => lease::expire(tree, meta, expire, progress, steps),
        Request::LeaseCheckpoint(checkpoint) => lease::checkpoint(tree, checkpoint),
        Request::PublishMember(request) => member::publish(tree, request),
        // Reads are never logged. If one is in the log all the same, it has no effect.
        Request::Range(_)
        | Request::ClaimWait(_)
        | Request::LeaseKeepAlive(_)
        | Request::LeaseTimeToLive(_)
        | Request::Leases => Err(Failure::Refused(Error::Unimplemented)),
    }
}

/// Runs or continues a command that creates one revision.
#[inline(always)]
fn write_revision<T: TreeWrite>(
    tree: &mut T,
    meta: &mut Meta,
    progress: &mut CommandProgress,
    write: impl FnOnce(&mut WriteTxn<'_, T>, &mut CommandProgress) -> Result<CommandStatus, Failure>,
) -> Result<CommandStatus, Failure> {
    // Commands about leases are exempt from this check, because a refused expiry would be retried
    // for ever. There cannot be enough leases to use up the revisions above this limit.
    if meta.revision >= REVISION_MAX {
        return Err(Failure::Refused(Error::RevisionsExhausted));
    }
    let mut store = progress.begin_or_resume(tree, meta);
    let written = write(&mut store, progress);
    match &written {
        Ok(CommandStatus::Paused) => progress.next = Some(store.pause()),
        Ok(_) => {
            store.finish();
        }
        // Commands are atomic because everything that could cause a refusal is checked before the
        // first write.
        Err(Failure::Refused(error)) if *error != Error::NoSpace => {
            assert!(
                !store.changed(),
                "a command was refused after it had written: {error}"
            );
        }
        Err(_) => {}
    }
    written
}
