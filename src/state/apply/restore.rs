//! Creates a store from a snapshot. Everything that the applier relies on is checked, because even
//! a snapshot with correct checksums may have wrong contents.

use super::alarm;
use super::replicated_limits::LEASE_TTL_MAX_S;
use super::user_check::{check_record, check_users};
use crate::auth::AuthState;
use crate::limits;
use quoin_storage::mvcc::state::{self, StateKind};
use quoin_storage::mvcc::{
    self, CompressedValue, Event, Meta, REVISION_MAX, Value, lease, restore_event,
};
use quoin_storage::snapshot::{SnapshotError, SnapshotReader, SnapshotRecord};
use quoin_storage::tree::{TreeId, TreeRead, TreeWrite};
use sha2::{Digest as _, Sha256};
use std::borrow::Cow;
use std::fmt;
use std::io::Read;

/// Bytes of records written in one transaction of the tree.
const BATCH_BYTES: usize = 4 * limits::MIB;
/// Records written in one transaction of the tree.
const BATCH_RECORDS: usize = 8_192;
/// A check keeps this many bytes of a key, and replaces the rest with its digest.
const CHECKED_KEY_BYTES: usize = 4 * limits::KIB;

/// Why a snapshot could not be restored.
#[derive(Debug)]
pub enum RestoreError {
    /// The snapshot is damaged or inconsistent.
    Snapshot(SnapshotError),
    /// The store could not be written.
    Store(mvcc::Error),
    /// A store cannot begin at the requested revision.
    Revision {
        /// The snapshot's revision.
        from: i64,
        /// The requested increase of the revision.
        bump: i64,
    },
}

impl fmt::Display for RestoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RestoreError::Snapshot(error) => error.fmt(f),
            RestoreError::Store(error) => error.fmt(f),
            RestoreError::Revision { from, bump } => write!(
                f,
                "the snapshot's revision {from} cannot be raised by {bump}: the number must not be \
                 negative, and the sum must be below {REVISION_MAX}"
            ),
        }
    }
}

impl std::error::Error for RestoreError {}

impl From<SnapshotError> for RestoreError {
    fn from(error: SnapshotError) -> RestoreError {
        RestoreError::Snapshot(error)
    }
}

impl From<mvcc::Error> for RestoreError {
    fn from(error: mvcc::Error) -> RestoreError {
        RestoreError::Store(error)
    }
}

/// The purpose of a restored store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestorePurpose {
    /// The store is the first state of a new cluster.
    NewCluster {
        /// Whether long values are compressed. Those that are compressed already then stay as they are.
        compress_values: bool,
    },
    /// The store is a copy of that of another member of the same cluster. Values keep their form.
    SameCluster,
    /// To check the snapshot. Every value is checked, and then replaced by an empty one. Long keys are
    /// shortened.
    Check,
}

/// Writes the next records of a snapshot to the trees, as many as fit in one transaction; returns
/// whether there may be more. `meta` is initially the result of [`Meta::to_restore`].
pub fn restore_batch<T: TreeWrite, R: Read>(
    tree: &mut T,
    meta: &mut Meta,
    reader: &mut SnapshotReader<R>,
    purpose: RestorePurpose,
) -> Result<bool, RestoreError> {
    if restore_state_batch(tree, meta, reader, purpose)? {
        return Ok(true);
    }
    let (mut bytes, mut records) = (0, 0);
    while bytes < BATCH_BYTES && records < BATCH_RECORDS {
        let Some((event, at)) = reader.next_event()? else {
            return Ok(false);
        };
        records += 1;
        bytes += event.key.len() + event.value.len();
        let restored = with_stored_form(&event, purpose, |event| restore_event(tree, meta, event));
        if let Some(what) = event_problem(&event, restored)? {
            return Err(SnapshotError::Damaged { at, what }.into());
        }
    }
    Ok(true)
}

/// Like [`restore_batch`], for the leases, alarms, users and roles, which precede the events. Returns
/// whether more of them follow.
pub fn restore_state_batch<T: TreeWrite, R: Read>(
    tree: &mut T,
    meta: &mut Meta,
    reader: &mut SnapshotReader<R>,
    purpose: RestorePurpose,
) -> Result<bool, RestoreError> {
    let (mut bytes, mut records) = (0, 0);
    let summary =
        AuthState::decode(reader.header().extra()).map_err(|_| SnapshotError::Damaged {
            at: 0,
            what: "the header's summary of users and roles is invalid".to_owned(),
        })?;
    while !reader.is_at_events() && bytes < BATCH_BYTES && records < BATCH_RECORDS {
        records += 1;
        let problem = match reader.next_record()? {
            Some(SnapshotRecord::Lease { id, mut record }) => {
                // The log of a new cluster begins anew, so none of its entries granted the lease.
                if purpose != RestorePurpose::SameCluster {
                    record.granted_at = 0;
                }
                lease::grant(tree, meta, id, &record)?;
                let ttl = record.ttl;
                (ttl > LEASE_TTL_MAX_S)
                    .then(|| format!("lease {id} has {ttl} s, more than any may have"))
            }
            Some(SnapshotRecord::Alarm(name)) => {
                state::put(tree, StateKind::ALARM, name, b"")?;
                let unknown = alarm::read_name(name).is_err();
                unknown.then(|| format!("an alarm of the unknown kind {}", name[0]))
            }
            Some(SnapshotRecord::Auth { name, value }) => {
                bytes += name.len() + value.len();
                restore_user_or_role(tree, summary, name, value)?
            }
            Some(SnapshotRecord::Event(_)) | None => unreachable!("the events come later"),
        };
        if let Some(what) = problem {
            return Err(reader.damaged(what).into());
        }
    }
    Ok(!reader.is_at_events())
}

/// Returns what is wrong with an event of a snapshot, given the result of restoring it. Errors of the
/// store stay errors.
pub fn event_problem(
    event: &Event<'_>,
    restored: Result<(), mvcc::Error>,
) -> Result<Option<String>, mvcc::Error> {
    match restored {
        Err(mvcc::Error::Corrupt { what, .. }) => {
            let key = event.key[..event.key.len().min(64)].escape_ascii();
            let at = event.revision;
            Ok(Some(format!(
                "the change {at} of the key \"{key}\": {what}"
            )))
        }
        restored => restored.map(|()| None),
    }
}

/// Shortens a long key, because the trees hold several copies of it. Different keys stay different.
fn shortened(key: &[u8]) -> Cow<'_, [u8]> {
    match key.split_at_checked(CHECKED_KEY_BYTES) {
        Some((start, rest)) => [start, &Sha256::digest(rest)].concat().into(),
        None => key.into(),
    }
}

/// Calls `store` with an event in the form that a store for this purpose keeps.
pub fn with_stored_form(
    event: &Event<'_>,
    purpose: RestorePurpose,
    store: impl FnOnce(&Event<'_>) -> Result<(), mvcc::Error>,
) -> Result<(), mvcc::Error> {
    let Event { key, value, .. } = *event;
    match purpose {
        RestorePurpose::SameCluster => store(event),
        RestorePurpose::Check => {
            value.check_contents(key)?;
            let key = shortened(key);
            store(&Event {
                key: &key,
                value: Value::default(),
                ..*event
            })
        }
        RestorePurpose::NewCluster { compress_values } => {
            value.check_stored(key)?;
            if compress_values && value.is_compressed() {
                return store(event);
            }
            let as_put = value.decompress(key)?;
            let compressed = compress_values
                .then(|| CompressedValue::of(&as_put))
                .flatten();
            let value = compressed
                .as_ref()
                .map_or(Value::from(&as_put), CompressedValue::value);
            store(&Event { value, ..*event })
        }
    }
}

/// Stores a user or a role, or returns what is wrong with it.
fn restore_user_or_role(
    tree: &mut impl TreeWrite,
    summary: AuthState,
    name: &[u8],
    value: &[u8],
) -> Result<Option<String>, mvcc::Error> {
    match check_record(&*tree, summary, name, value) {
        Ok(()) => state::put(tree, StateKind::AUTH, name, value).map(|()| None),
        Err(mvcc::Error::Corrupt { key, what, .. }) => Ok(Some(format!(
            "the record \"{}\": {what}",
            key.escape_ascii()
        ))),
        Err(error) => Err(error),
    }
}

/// Completes a store that contains all records: checks everything that cannot be checked on a single
/// record, and sets its revision. For `changes`, see [`set_restored_revision`].
pub fn finish_restore<T: TreeRead, R: Read>(
    tree: &T,
    meta: &mut Meta,
    reader: &SnapshotReader<R>,
    changes: (i64, bool),
) -> Result<(), RestoreError> {
    let header = reader.header();
    meta.extra = header.extra().to_vec();
    if let Err(mvcc::Error::Corrupt { what, .. }) = check_state(tree, meta) {
        return Err(reader.damaged(what).into());
    }
    set_restored_revision(meta, header.revision, changes)
}

/// Sets the revision of a restored store to `from`, which is the snapshot's, plus `bump`.
/// `mark_compacted` makes that revision the oldest readable one.
pub fn set_restored_revision(
    meta: &mut Meta,
    from: i64,
    (bump, mark_compacted): (i64, bool),
) -> Result<(), RestoreError> {
    let bumped = from.checked_add(bump);
    meta.revision = bumped
        .filter(|bumped| bump == 0 || bump > 0 && *bumped < REVISION_MAX)
        .ok_or(RestoreError::Revision { from, bump })?;
    if mark_compacted && meta.compacted < meta.revision {
        mvcc::compact(meta, meta.revision)?;
    }
    Ok(())
}

/// Checks a whole store: its history (see [`mvcc::check`]), leases, alarms, users and roles.
pub fn check_store(tree: &impl TreeRead, meta: &Meta) -> Result<(), mvcc::Error> {
    mvcc::check(tree, meta)?;
    check_state(tree, meta)
}

/// Checks that leases, alarms, users and roles are consistent with each other and with the rest of the
/// state.
pub fn check_state(tree: &impl TreeRead, meta: &Meta) -> Result<(), mvcc::Error> {
    lease::check(tree)?;
    let mut too_long = None;
    lease::all(tree, &mut |id, lease| {
        if lease.ttl > LEASE_TTL_MAX_S {
            too_long = Some(id);
        }
    })?;
    if let Some(id) = too_long {
        return Err(mvcc::Error::corrupt(
            TreeId::State,
            &id.to_be_bytes(),
            "a lease for longer than any may be granted",
        ));
    }
    check_users(tree, AuthState::decode(&meta.extra)?)?;
    alarm::check_flags(tree, meta)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_storage::mvcc::{View, WriteTxn};
    use quoin_storage::snapshot::SnapshotWriter;
    use quoin_storage::tree::model::ModelTree;

    #[test]
    fn a_check_tells_long_keys_apart_without_keeping_them() {
        let mut tree = ModelTree::new();
        let mut meta = Meta::default();
        for last in [1, 2, 1] {
            let key = [vec![0; limits::MIB], vec![last]].concat();
            let mut txn = WriteTxn::begin(&mut tree, &mut meta);
            txn.put(&key, b"value", 0).unwrap();
            txn.finish();
        }
        let mut writer = SnapshotWriter::begin(&tree, &meta, 1, 2).unwrap();
        let mut file = Vec::new();
        while writer.remaining() > 0 {
            let view = View::new(&tree, meta.horizon());
            writer.step(&view, &meta, (1, 9), &mut file).unwrap();
        }

        let mut reader = SnapshotReader::open(&file[..]).unwrap();
        let mut tree = ModelTree::new();
        let mut meta = Meta::to_restore(-1);
        while restore_batch(&mut tree, &mut meta, &mut reader, RestorePurpose::Check).unwrap() {}
        assert!(meta.live_bytes < 4 * CHECKED_KEY_BYTES as u64);
    }
}
