//! Passes the commands that are applied on to the audit log.

use super::bump::compaction_at;
use super::command::{Action, Command};
use super::envelope::Origin;
use super::outcome::{Outcome, OutcomeKind};
use crate::audit::{Author, ChangeRecorder};
use quoin_protocol::api::Request;
use quoin_storage::mvcc::{Error, Meta};
use quoin_storage::tree::TreeRead;

/// Records what a command has done in this turn. It has no outcome if it needs another one.
#[inline]
pub(super) fn record<W>(
    recorder: &mut ChangeRecorder,
    tree: &impl TreeRead,
    meta: &Meta,
    command: &Command<'_, W>,
    outcome: Option<&Outcome>,
) -> Result<(), Error> {
    let author = &match command.envelope.origin {
        Origin::Anonymous => Author::default(),
        Origin::Replica => Author {
            is_automatic: true,
            ..Author::default()
        },
        Origin::Client(auth_context) => Author {
            unix_ms: auth_context.unix_ms,
            user: auth_context.user,
            address: auth_context.address,
            is_automatic: auth_context.is_by_member,
        },
    };
    let outcome = outcome.map(|outcome| &outcome.kind);
    match (&command.action, outcome.and_then(OutcomeKind::denial)) {
        (Action::Bump(_), _) if matches!(outcome, Some(OutcomeKind::Done(_))) => {
            let compaction = Request::Compact(compaction_at(meta.revision));
            recorder.succeeded(tree, author, &compaction)?;
        }
        (Action::Session(_) | Action::Bump(_), _) => {}
        (Action::Auth(change), denial) => recorder.users(author, change, denial),
        (Action::Store(request, _), Some(error)) => recorder.refused(author, request, error),
        (Action::Store(request, _), None) => {
            // A command may have changed keys although it has failed, if only its response is too large.
            recorder.keys(tree, meta, author, request)?;
            if matches!(outcome, Some(OutcomeKind::Done(_))) {
                recorder.succeeded(tree, author, request)?;
            }
        }
    }
    Ok(())
}
