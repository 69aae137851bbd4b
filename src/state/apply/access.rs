//! Decides whether the check that a front has made still holds when its command is applied.
//!
//! The front has judged the request by an older state. Two things may have changed since: the user may
//! have lost a right, and a lease may have got keys. Everything else about permissions stays out of the
//! log, so that a later release can correct it.

use super::command::Action;
use super::envelope::Origin;
use super::failure::Failure;
use super::outcome::{OutcomeKind, ReturnedCommand};
use crate::auth::{AuthContext, AuthState, Need, PermissionCache, Subject};
use crate::command::CommandKind;
use quoin_protocol::api::{AuthError, Request};
use quoin_protocol::wire;
use quoin_storage::mvcc::Meta;
use quoin_storage::tree::TreeRead;

/// Returns the outcome of a command that is about to begin, if it is refused. No alarm changes this.
#[inline]
pub(super) fn refusal(
    tree: &impl TreeRead,
    meta: &Meta,
    permissions: &mut PermissionCache,
    action: &Action<'_>,
    origin: &Origin<'_>,
    budget: &mut usize,
) -> Result<Option<OutcomeKind>, Failure> {
    let state = AuthState::decode(&meta.extra)?;
    if !state.is_enabled {
        return Ok(None);
    }
    match origin {
        Origin::Replica => Ok(None),
        Origin::Client(context) if context.is_by_member => Ok(None),
        Origin::Client(context) if context.is_checked() => {
            Ok(recheck(tree, state, permissions, action, context)?.map(OutcomeKind::Denied))
        }
        // The front has checked nothing, and only a member's own announcement needs no user.
        Origin::Client(_) | Origin::Anonymous => match action.request() {
            Some(Request::PublishMember(_)) => Ok(None),
            _ => Ok(Some(OutcomeKind::Unchecked(copy_within(action, budget)))),
        },
    }
}

/// Returns a copy of a command, if the budget for responses allows it.
#[cold]
fn copy_within(action: &Action<'_>, budget: &mut usize) -> Option<Box<ReturnedCommand>> {
    let (kind, body) = match action {
        Action::Store(request, kind) => {
            let mut body = Vec::new();
            wire::write_body(request, &mut body);
            (*kind, body)
        }
        Action::Auth(change) => (CommandKind::Auth, change.encode()),
        Action::Session(command) => (CommandKind::Session, command.encode()),
        Action::Bump(command) => (CommandKind::Bump, command.encode()),
    };
    *budget = budget.checked_sub(body.len())?;
    Some(Box::new(ReturnedCommand { kind, body }))
}

/// Returns why a command that its front has permitted is refused now, if it is.
#[inline]
fn recheck(
    tree: &impl TreeRead,
    state: AuthState,
    permissions: &mut PermissionCache,
    action: &Action<'_>,
    context: &AuthContext<'_>,
) -> Result<Option<AuthError>, Failure> {
    let mut leases = written_leases(action);
    let has_auth_changed = context.revision != state.revision;
    if !has_auth_changed && leases.is_empty() {
        return Ok(None);
    }
    let permissions = permissions.get((tree, state), context.user)?;
    if has_auth_changed && context.revision < permissions.restricted_revision {
        return Ok(Some(AuthError::OldRevision));
    }
    leases.dedup();
    for id in leases {
        if !permissions.has(tree, Need::WriteLease(id))? {
            return Ok(Some(AuthError::PermissionDenied));
        }
    }
    Ok(None)
}

/// Returns the leases to whose keys the user of a command needs write access.
#[inline]
fn written_leases(action: &Action<'_>) -> Vec<i64> {
    let mut leases = Vec::new();
    if let Some(request) = action.request() {
        Subject::Store(request).needs(&mut |need| {
            if let Need::WriteLease(id) = need {
                leases.push(id);
            }
        });
    }
    leases
}
