//! Records the state of a store at the moment when a snapshot begins.

use super::auth_copy::AuthCopy;
use super::format::{
    ALARM_BYTES, EVENT_BYTES, FORMAT, FORMAT_WITH_USERS, LEASE_BYTES, SnapshotHeader,
};
use crate::mvcc::lease::{self, LEASE_COST, LeaseRecord};
use crate::mvcc::state::{self, StateKind};
use crate::mvcc::{EVENT_COST, Error, Meta, Revision, users_summary};
use crate::tree::{Interval, TreeId, TreeRead};
use std::collections::VecDeque;

/// The header of a snapshot, and copies of everything that has no history.
#[derive(Debug)]
pub(super) struct Moment {
    pub header: SnapshotHeader,
    pub leases: Vec<(i64, LeaseRecord)>,
    pub alarms: Vec<Vec<u8>>,
    /// The records of users and roles; one may continue in the next piece.
    pub users: VecDeque<Vec<u8>>,
}

impl Moment {
    /// Records the current state of `tree`. Whatever `users` lacks is copied at once.
    pub fn of<T: TreeRead>(
        mut users: AuthCopy,
        tree: &T,
        meta: &Meta,
        (cluster_id, member_id): (u64, u64),
    ) -> Result<Moment, Error> {
        users.step(tree, meta, (usize::MAX, usize::MAX))?;
        let format = match (users_summary(&meta.extra), users.records) {
            ([], 0) => FORMAT,
            ([], _) => {
                return Err(Error::corrupt(
                    TreeId::State,
                    b"",
                    "users without a summary",
                ));
            }
            _ => FORMAT_WITH_USERS,
        };
        let mut leases = Vec::new();
        lease::all(tree, &mut |id, record| leases.push((id, record)))?;
        let mut alarms = Vec::new();
        state::scan(tree, StateKind::ALARM, b"", &mut |name, _| {
            alarms.push(name.to_vec());
            true
        })?;
        if alarms.iter().any(|name| name.len() != ALARM_BYTES) {
            return Err(Error::corrupt(TreeId::State, b"", "the name of no alarm"));
        }
        let events = tree.count(TreeId::Revision, Interval::ALL)?;
        let (lease_count, alarm_count) = (leases.len() as u64, alarms.len() as u64);
        let costs = events * EVENT_COST + lease_count * LEASE_COST;
        let contents = meta.live_bytes.checked_sub(costs);
        let contents = contents.ok_or_else(size_mismatch)?;
        let mut header = SnapshotHeader {
            format,
            revision: meta.revision,
            compacted: meta.compacted,
            events,
            leases: lease_count,
            alarms: alarm_count,
            auth_records: users.records,
            record_bytes: contents
                + users.bytes
                + events * EVENT_BYTES as u64
                + lease_count * LEASE_BYTES as u64
                + alarm_count * ALARM_BYTES as u64,
            cluster_id,
            member_id,
            ..SnapshotHeader::default()
        };
        if !header.set_extra(&meta.extra) {
            return Err(Error::corrupt(TreeId::State, b"", "too much small state"));
        }
        Ok(Moment {
            header,
            leases,
            alarms,
            users: users.pieces,
        })
    }
}

/// Fails if the purge has removed an event of the snapshot with this header.
pub(super) fn check_not_purged(
    header: &SnapshotHeader,
    tree: &impl TreeRead,
    meta: &Meta,
) -> Result<(), Error> {
    let beyond = Revision::first(header.revision + 1).to_key();
    if tree.count(TreeId::Revision, Interval::new(b"", &beyond))? != header.events {
        let compacted = meta.compacted;
        return Err(Error::Compacted { compacted });
    }
    Ok(())
}

pub(super) fn size_mismatch() -> Error {
    Error::corrupt(
        TreeId::Revision,
        b"",
        "the sizes of the events do not add up to the recorded size",
    )
}
