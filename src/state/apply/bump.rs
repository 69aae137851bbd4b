//! The revision bump, with which a new history begins above all revisions of the old one.
//!
//! A restore or a forced recovery only records that the bump is due, because all members must begin with the same
//! state. The first leader chooses the revision, and logs it.

use super::compaction_hash;
use super::failure::Failure;
use super::outcome::{Outcome, OutcomeKind};
use quoin_protocol::api::{CompactRequest, Response};
use quoin_protocol::wire::Malformed;
use quoin_storage::mvcc::{Meta, REVISION_MAX};
use quoin_storage::tree::TreeWrite;

/// A command that concerns the bump.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BumpCommand {
    /// It records that a bump is due.
    MarkDue,
    /// If a bump is due, it raises the revision to this one, and compacts all earlier ones.
    RaiseTo(i64),
}

impl BumpCommand {
    /// Returns the body of the command in the log.
    pub fn encode(self) -> Vec<u8> {
        match self {
            BumpCommand::MarkDue => Vec::new(),
            BumpCommand::RaiseTo(revision) => revision.to_le_bytes().to_vec(),
        }
    }

    /// Decodes what [`BumpCommand::encode`] has returned.
    pub fn decode(body: &[u8]) -> Result<BumpCommand, Malformed> {
        if body.is_empty() {
            return Ok(BumpCommand::MarkDue);
        }
        let revision = body.try_into().map(i64::from_le_bytes).ok();
        revision
            .filter(|revision| (1..=REVISION_MAX).contains(revision))
            .map(BumpCommand::RaiseTo)
            .ok_or(Malformed::BadValue("revision of a bump"))
    }

    /// Executes the command. No alarm refuses it, because the store would then never serve. Only a command that has
    /// compacted the history has the outcome [`OutcomeKind::Done`].
    pub fn execute(self, tree: &mut impl TreeWrite, meta: &mut Meta) -> Result<Outcome, Failure> {
        let mut outcome = OutcomeKind::HeaderOnly;
        match self {
            BumpCommand::MarkDue => meta.set_bump_due(true),
            BumpCommand::RaiseTo(revision) if meta.is_bump_due() => {
                meta.set_bump_due(false);
                meta.revision = meta.revision.max(revision);
                if meta.compacted < meta.revision {
                    compaction_hash::compact(tree, meta, &compaction_at(meta.revision))?;
                    outcome = OutcomeKind::Done(Box::new(Response::Compact));
                }
            }
            BumpCommand::RaiseTo(_) => {}
        }
        Ok(outcome.at(meta.revision))
    }
}

/// Returns the compaction that belongs to a bump to this revision.
pub(super) fn compaction_at(revision: i64) -> CompactRequest {
    CompactRequest {
        revision,
        physical: false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::CommandKind;
    use quoin_storage::mvcc::{View, WriteTxn};
    use quoin_storage::tree::model::ModelTree;

    #[test]
    fn golden_bytes() {
        assert_eq!(CommandKind::from_code(18), Some(CommandKind::Bump));
        for (command, body) in [
            (BumpCommand::MarkDue, &b""[..]),
            (BumpCommand::RaiseTo(0x0102), b"\x02\x01\0\0\0\0\0\0"),
        ] {
            assert_eq!(command.encode(), body);
            assert_eq!(BumpCommand::decode(body), Ok(command));
        }
        for body in [&[1][..], &[0; 8], &[0xff; 8], &[0x7f; 8], &[1; 9]] {
            assert!(BumpCommand::decode(body).is_err(), "{body:?}");
        }
    }

    #[test]
    fn a_bump_happens_once_for_each_mark_and_keeps_the_keys() {
        let mut tree = ModelTree::new();
        let mut meta = Meta::default();
        let mut txn = WriteTxn::begin(&mut tree, &mut meta);
        txn.put(b"key", b"value", 0).unwrap();
        txn.finish();
        for (command, revision, compacted, is_due) in [
            (BumpCommand::RaiseTo(50), 2, -1, false),
            (BumpCommand::MarkDue, 2, -1, true),
            (BumpCommand::RaiseTo(100), 100, 100, false),
            (BumpCommand::RaiseTo(200), 100, 100, false),
            (BumpCommand::MarkDue, 100, 100, true),
            (BumpCommand::RaiseTo(7), 100, 100, false),
        ] {
            command.execute(&mut tree, &mut meta).unwrap();
            assert_eq!(
                (meta.revision, meta.compacted, meta.is_bump_due()),
                (revision, compacted, is_due),
                "after {command:?}"
            );
        }
        let all = quoin_storage::tree::Interval::ALL;
        assert_eq!(
            View::new(&tree, meta.horizon()).count_at(all, 0).unwrap(),
            1
        );
    }
}
