//! Finds the leases that may be renewed while a command that takes many turns is being applied.
//!
//! In a cluster, the leader answers a renewal after a quorum has confirmed that it leads, and after
//! it has applied everything that was committed by then, because one of these entries may revoke
//! the lease. But while a command deletes millions of keys, nothing else is applied, and the
//! holders of leases would have to assume that these are lost. So the leader searches the entries
//! that wait for that command, and renews all leases that none of them revokes.

use crate::consensus::{Committed, CommittedData};
use quoin_protocol::api::Request;
use quoin_state::command::{Batch, CommandKind};
use std::collections::BTreeSet;

/// The leases that are revoked by committed entries which are not applied yet.
#[derive(Debug, Default)]
pub struct PendingRevocations {
    /// The last applied entry.
    applied: u64,
    leases: BTreeSet<i64>,
    /// The last entry that was searched.
    searched: u64,
}

impl PendingRevocations {
    /// Forgets what was found, if more entries have been applied since.
    pub fn set_applied(&mut self, applied: u64) {
        if self.applied != applied {
            *self = PendingRevocations {
                applied,
                ..PendingRevocations::default()
            };
        }
    }

    /// Searches those of the consecutive `entries` that were not searched before. The others are
    /// skipped at once, because very many entries may wait for a long command.
    pub fn search<'e>(&mut self, entries: impl Iterator<Item = &'e Committed>) {
        let mut entries = entries.peekable();
        let first = entries.peek().map_or(0, |entry| entry.index);
        let searched = (self.searched + 1).saturating_sub(first);
        for entry in entries.skip(searched as usize) {
            self.searched = entry.index;
            if let CommittedData::Batch(batch) = &entry.data {
                self.leases.extend(revoked_leases(batch));
            }
        }
    }

    /// Returns the leases that entries up to this one revoke, or `None` if not all of these were
    /// searched.
    pub fn found(&self, last: u64) -> Option<&BTreeSet<i64>> {
        (self.searched >= last).then_some(&self.leases)
    }
}

/// Returns the leases that clients revoke with this batch. Only the leader ends leases in another
/// way, and it does not renew those that it is about to end.
fn revoked_leases(batch: &[u8]) -> Vec<i64> {
    // A command that cannot be decoded is reported when it is applied.
    let decoded = Batch::decode(batch).ok();
    let commands = decoded.iter().flat_map(Batch::commands);
    let revocations = commands.filter(|command| match command.kind {
        CommandKind::LeaseRevoke => true,
        CommandKind::Put
        | CommandKind::DeleteRange
        | CommandKind::Txn
        | CommandKind::UnboundedTxn
        | CommandKind::DeletingTxn
        | CommandKind::CompressedPut
        | CommandKind::CompressedTxn
        | CommandKind::CompressedDeletingTxn
        | CommandKind::Add
        | CommandKind::Append
        | CommandKind::CompressedAppend
        | CommandKind::Claim
        | CommandKind::Compact
        | CommandKind::LeaseGrant
        | CommandKind::LeaseExpire
        | CommandKind::LeaseCheckpoint
        | CommandKind::Alarm
        | CommandKind::PublishMember
        | CommandKind::Auth
        | CommandKind::Session
        | CommandKind::Bump => false,
    });
    let leases = revocations.filter_map(|command| match command.request() {
        Ok(Request::LeaseRevoke(revoke)) => Some(revoke.id),
        _ => None,
    });
    leases.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_protocol::api::LeaseRevokeRequest;
    use quoin_state::command::BatchBuilder;
    use quoin_state::command::Incarnation;

    /// Returns an entry that revokes these leases.
    fn entry(index: u64, leases: &[i64]) -> Committed {
        let incarnation = Incarnation { member: 1, boot: 1 };
        let mut builder = BatchBuilder::new(incarnation, 0, usize::MAX, u32::MAX);
        for &id in leases {
            let request = Request::LeaseRevoke(LeaseRevokeRequest { id });
            let pushed = builder.push_request(0, &request, None);
            pushed.expect("no bound is set");
        }
        let data = builder
            .take()
            .map(|built| CommittedData::Batch(built.bytes));
        Committed {
            index,
            term: 1,
            data: data.unwrap_or(CommittedData::Empty),
        }
    }

    #[test]
    fn revocations_are_forgotten_when_they_are_applied() {
        let mut revocations = PendingRevocations::default();
        revocations.set_applied(4);
        revocations.search([entry(5, &[7])].iter());
        revocations.set_applied(4);
        assert_eq!(revocations.leases, BTreeSet::from([7]));
        revocations.set_applied(5);
        revocations.search([entry(6, &[8])].iter());
        assert_eq!(revocations.leases, BTreeSet::from([8]));
    }

    #[test]
    fn each_entry_is_searched_once() {
        let mut revocations = PendingRevocations::default();
        revocations.search([entry(5, &[7, 8]), entry(6, &[])].iter());
        assert_eq!(revocations.searched, 6);
        // An entry never changes after it was committed, so this shows that it is not read again.
        revocations.search([entry(6, &[1]), entry(7, &[9])].iter());
        assert_eq!(revocations.searched, 7);
        assert_eq!(revocations.leases, BTreeSet::from([7, 8, 9]));
    }
}
