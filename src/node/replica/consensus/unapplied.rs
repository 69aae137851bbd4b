//! A summary of the entries that the tree lacks at a start. They need not fit in memory.

use super::confchange::{KIND_CHANGE, decode_change};
use super::entry::{EntryId, LogEntry};
use super::lineage::Lineage;
use super::start_error::StartError;
use quoin_etcd::ids::{HistoryId, MemberId};
use quoin_state::apply::history_in;
use quoin_state::auth::{Change, ROOT};
use quoin_state::command::{Batch, Command, CommandKind};
use std::collections::BTreeSet;

/// What a start has to know about these entries before they are applied.
#[derive(Debug, Clone, Default)]
pub struct Unapplied {
    /// Whether they could store more than what `quoinctl auth setup` gives every new cluster.
    pub may_write: bool,
    /// The index of the last change of users or roles.
    pub last_auth_change: Option<u64>,
    /// The index of the last command that concerns a revision bump.
    pub last_bump: Option<u64>,
    /// The index of the last change of the membership.
    pub last_member_change: Option<u64>,
    /// The members that these changes name.
    pub changed_members: BTreeSet<MemberId>,
    /// The last id that they give to the history.
    pub history: Option<HistoryId>,
    /// The last lineage that they store.
    pub(super) lineage: Option<Lineage>,
    /// The error for the first entry that this build cannot decode.
    pub(super) unreadable: Option<StartError>,
    last_term: u64,
}

impl Unapplied {
    /// Adds the next entry.
    pub(super) fn add(&mut self, entry: &LogEntry) {
        let &LogEntry { index, term, .. } = entry;
        if std::mem::replace(&mut self.last_term, term) != term
            && let Some(lineage) = Lineage::of_entry(EntryId { index, term }, &entry.data)
        {
            self.lineage = Some(lineage);
        }
        if let Err(error) = self.add_contents(entry) {
            self.unreadable.get_or_insert(error);
        }
    }

    fn add_contents(&mut self, entry: &LogEntry) -> Result<(), StartError> {
        let &LogEntry { index, kind, .. } = entry;
        let unknown = StartError::UnknownEntry { index, kind };
        match kind {
            0 if entry.data.is_empty() => {}
            0 => {
                let batch = Batch::decode(&entry.data)
                    .map_err(|error| StartError::UnreadableEntry { index, error })?;
                for command in batch.commands() {
                    self.add_command(index, &command);
                }
            }
            KIND_CHANGE => {
                let changes = decode_change(&entry.data).ok_or(unknown)?.changes;
                let members = changes.iter().map(|change| MemberId(change.node_id));
                self.changed_members.extend(members);
                self.last_member_change = Some(index);
            }
            _ => return Err(unknown),
        }
        Ok(())
    }

    fn add_command(&mut self, index: u64, command: &Command<'_>) {
        use CommandKind::*;
        match command.kind {
            Put
            | CompressedPut
            | LeaseGrant
            | Txn
            | UnboundedTxn
            | DeletingTxn
            | CompressedTxn
            | CompressedDeletingTxn
            | Add
            | Append
            | CompressedAppend
            | Claim => self.may_write = true,
            Auth => {
                self.may_write |= !Change::decode(command.body).is_some_and(concerns_only_root);
                self.last_auth_change = Some(index);
            }
            Bump => self.last_bump = Some(index),
            PublishMember => {
                let renewed = command.request().ok().and_then(|it| history_in(&it));
                self.history = renewed.or(self.history);
            }
            DeleteRange | Compact | LeaseRevoke | LeaseExpire | LeaseCheckpoint | Alarm
            | Session => {}
        }
    }
}

fn concerns_only_root(change: Change) -> bool {
    let (user, role) = change.names();
    user.into_iter().chain(role).all(|name| name == ROOT)
}
