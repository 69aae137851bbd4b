//! Decides whether the check that a front has made still holds when its command is applied.
//!
//! The front has judged the request by an older state. Two things may have changed since: the user may
//! have lost a right, and a lease may have got keys. Everything else about permissions stays out of the
//! log, so that a later release can correct it.

use super::command::Action;
use super::envelope::Origin;
use super::failure::Failure;
use crate::auth::{AuthState, Need, RightsCache, Subject};
use quoin_protocol::api::{AuthError, Request};
use quoin_storage::mvcc::Meta;
use quoin_storage::tree::TreeRead;

/// Returns why a command that is about to begin is refused, if it is. No alarm changes this.
#[inline]
pub(super) fn refusal(
    tree: &impl TreeRead,
    meta: &Meta,
    rights: &mut RightsCache,
    action: &Action<'_>,
    origin: &Origin<'_>,
) -> Result<Option<AuthError>, Failure> {
    let state = AuthState::decode(&meta.extra)?;
    let auth_context = match origin {
        _ if !state.is_enabled => return Ok(None),
        Origin::Replica => return Ok(None),
        Origin::Client(auth_context) if auth_context.is_by_member => return Ok(None),
        Origin::Client(auth_context) if auth_context.revision != 0 => auth_context,
        _ if matches!(action.request(), Some(Request::PublishMember(_))) => return Ok(None),
        Origin::Client(_) | Origin::Anonymous => return Ok(Some(AuthError::UserEmpty)),
    };
    let mut leases = Vec::new();
    if let Some(request) = action.request() {
        Subject::Store(request).needs(&mut |need| {
            if let Need::WriteLease(id) = need {
                leases.push(id);
            }
        });
    }
    if auth_context.revision == state.revision && leases.is_empty() {
        return Ok(None);
    }
    let rights = rights.get((tree, state), auth_context.user)?;
    if auth_context.revision != state.revision && auth_context.revision < rights.restricted_revision
    {
        return Ok(Some(AuthError::OldRevision));
    }
    leases.dedup();
    for id in leases {
        if !rights.has(tree, Need::WriteLease(id))? {
            return Ok(Some(AuthError::PermissionDenied));
        }
    }
    Ok(None)
}
