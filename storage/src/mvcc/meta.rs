//! The store's meta record: revisions, compaction and the applied log entry. It is stored as the
//! tree's user data, so every published root contains it.

#[cfg(test)]
mod tests;

use super::error::Error;
use super::find::try_scan;
use super::revision::{REVISION_MAX, Revision};
use crate::tree::{Interval, ScanMode, TreeId, TreeRead};
use rkyv::rancor::Failure;

/// The first bytes of the record.
const MAGIC: [u8; 4] = *b"qnMV";
/// The oldest format version that is read. All versions have the same layout. A store of this one has never had a user
/// or a role.
const FORMAT_WITHOUT_USERS: u32 = 2;
/// The format version of older stores with users, in which [`Meta::extra`] has more than one byte.
const FORMAT_WITH_USERS: u32 = 3;
/// The format version that is written, unless a bump is due.
const FORMAT: u32 = 4;
/// The format version of a store with [`BUMP_IS_DUE`]. It keeps out releases that would serve without the bump.
const FORMAT_WITH_DUE_BUMP: u32 = 5;
const HEADER: usize = 8;

/// The flag in the first byte of [`Meta::extra`] which says that the store has begun a new history, and must not serve
/// before its revision is bumped. The other flags are those of the alarms.
pub const BUMP_IS_DUE: u8 = 0x80;

/// Maximum length of [`Meta::conf_state`] in bytes.
pub const CONF_STATE_MAX: usize = 512;
/// Maximum length of [`Meta::extra`] in bytes.
pub const EXTRA_MAX: usize = 256;

/// Returns the summary of users and roles in [`Meta::extra`], which follows the flags of the alarms. It
/// is empty if the store has never had either, and changes whenever one of them does.
pub fn users_summary(extra: &[u8]) -> &[u8] {
    extra.get(1..).unwrap_or_default()
}

fn is_bump_due(extra: &[u8]) -> bool {
    extra.first().is_some_and(|flags| flags & BUMP_IS_DUE != 0)
}

/// Returns the format version that is written with this [`Meta::extra`].
fn format_for(extra: &[u8]) -> u32 {
    if is_bump_due(extra) {
        FORMAT_WITH_DUE_BUMP
    } else {
        FORMAT
    }
}

/// Returns the oldest format version that can have this [`Meta::extra`].
fn oldest_format_for(extra: &[u8]) -> u32 {
    match users_summary(extra) {
        _ if is_bump_due(extra) => FORMAT_WITH_DUE_BUMP,
        [] => FORMAT_WITHOUT_USERS,
        _ => FORMAT_WITH_USERS,
    }
}

/// The position of the store in history and in the log.
///
/// The revision is stored explicitly: it must not fall when a compaction has removed the newest
/// events.
#[derive(Debug, Clone, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct Meta {
    /// The newest revision. Invariant: never falls, at least 1.
    pub revision: i64,
    /// The oldest readable revision; -1 if there was no compaction yet. Invariant:
    /// `compacted <= revision`.
    pub compacted: i64,
    /// The first event that the purge for `compacted` has not processed yet; after `compacted` if
    /// there is nothing to purge.
    pub(super) purge: Revision,
    /// Total size of the keys and values of all events that still exist, plus a fixed cost for each
    /// event and lease. Values count as they were put.
    pub live_bytes: u64,
    /// The index of the last log entry applied to the trees.
    pub applied_index: u64,
    /// The term of the last log entry applied.
    pub applied_term: u64,
    /// The voters after the last log entry applied, as consensus encodes them; at most
    /// [`CONF_STATE_MAX`] bytes.
    pub conf_state: Vec<u8>,
    /// Small cluster-wide state that must change together with the trees; at most [`EXTRA_MAX`]
    /// bytes.
    pub extra: Vec<u8>,
}

impl Default for Meta {
    /// Returns the meta record of an empty store.
    fn default() -> Meta {
        Meta {
            revision: 1,
            compacted: -1,
            purge: Revision::NONE,
            live_bytes: 0,
            applied_index: 0,
            applied_term: 0,
            conf_state: Vec::new(),
            extra: Vec::new(),
        }
    }
}

/// The part of [`Meta`] that reads need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Horizon {
    /// The newest revision.
    pub revision: i64,
    /// The oldest readable revision; -1 if there was no compaction yet.
    pub compacted: i64,
    /// From this revision on no change has been purged, except what a later change of the same
    /// transaction superseded. At most `compacted`, and lower while older changes wait for the
    /// purge.
    pub kept: i64,
}

impl Horizon {
    /// Decodes the horizon from the user data of a tree; without user data, the store is empty.
    pub fn decode(user_data: &[u8]) -> Result<Horizon, Error> {
        if user_data.is_empty() {
            return Ok(Meta::default().horizon());
        }
        let meta = access(user_data)?;
        Ok(Horizon {
            revision: meta.revision.to_native(),
            compacted: meta.compacted.to_native(),
            kept: kept(meta.compacted.to_native(), Revision::from(&meta.purge)),
        })
    }
}

/// Returns the revision from which on all changes still exist. If `purge` lies inside a revision,
/// the deletes before it in that revision may be gone, so the result is the next revision.
fn kept(compacted: i64, purge: Revision) -> i64 {
    let whole = purge.main + i64::from(purge.sub > 0);
    whole.min(compacted)
}

impl Meta {
    /// Decodes the user data of `tree` and checks it against the revision tree. Without user data,
    /// the store is empty.
    pub fn open(tree: &impl TreeRead, user_data: &[u8]) -> Result<Meta, Error> {
        let meta = Meta::decode(user_data)?;
        let mut last = Revision::NONE;
        let read_last = |key: &[u8], _: &[u8]| {
            last = Revision::from_key(key)?;
            Ok(false)
        };
        let mode = ScanMode::DESCENDING;
        try_scan(tree, TreeId::Revision, Interval::ALL, mode, read_last)?;
        if last.main > meta.revision {
            return Err(Error::corrupt(
                TreeId::Revision,
                &last.to_key(),
                "an event of the future",
            ));
        }
        Ok(meta)
    }

    /// Decodes the user data of a tree; without user data, the store is empty.
    pub fn decode(user_data: &[u8]) -> Result<Meta, Error> {
        if user_data.is_empty() {
            return Ok(Meta::default());
        }
        let archive = access(user_data)?;
        let meta = Meta {
            revision: archive.revision.to_native(),
            compacted: archive.compacted.to_native(),
            purge: Revision::from(&archive.purge),
            live_bytes: archive.live_bytes.to_native(),
            applied_index: archive.applied_index.to_native(),
            applied_term: archive.applied_term.to_native(),
            conf_state: archive.conf_state.to_vec(),
            extra: archive.extra.to_vec(),
        };
        if !meta.is_consistent() {
            return Err(corrupt("numbers that contradict each other"));
        }
        // Expiring leases may use revisions above the limit for other writes, but never this far
        // above.
        if meta.revision > REVISION_MAX + REVISION_MAX / 2 {
            return Err(corrupt("a revision beyond all that a store can have"));
        }
        Ok(meta)
    }

    /// Returns [`Meta::extra`] of the user data of a tree, without decoding the rest.
    pub fn extra_of(user_data: &[u8]) -> Result<&[u8], Error> {
        match user_data {
            [] => Ok(&[]),
            _ => Ok(&access(user_data)?.extra),
        }
    }

    /// Returns whether the invariants hold. They do not hold while a snapshot is being restored.
    pub(super) fn is_consistent(&self) -> bool {
        self.revision >= 1
            && (-1..=self.revision).contains(&self.compacted)
            && (0..=self.compacted + 1).contains(&self.purge.main)
            && self.conf_state.len() <= CONF_STATE_MAX
            && self.extra.len() <= EXTRA_MAX
    }

    /// Encodes the user data. Panics if `conf_state` or `extra` exceed their limits.
    pub fn encode(&self) -> Vec<u8> {
        self.encode_as(format_for(&self.extra))
    }

    /// Returns the bytes from which a restore derives the id of the new cluster. They must never change, because
    /// different releases may restore its members.
    pub fn encode_for_cluster_id(&self) -> Vec<u8> {
        self.encode_as(oldest_format_for(&self.extra))
    }

    fn encode_as(&self, format: u32) -> Vec<u8> {
        assert!(
            self.conf_state.len() <= CONF_STATE_MAX,
            "conf state over its limit"
        );
        assert!(self.extra.len() <= EXTRA_MAX, "extra state over its limit");
        let archive = rkyv::to_bytes::<Failure>(self).expect("encoding needs nothing but memory");
        let mut user_data = Vec::with_capacity(HEADER + archive.len());
        user_data.extend_from_slice(&MAGIC);
        user_data.extend_from_slice(&format.to_le_bytes());
        user_data.extend_from_slice(&archive);
        user_data
    }

    /// Returns the part that reads need.
    #[inline]
    pub fn horizon(&self) -> Horizon {
        Horizon {
            revision: self.revision,
            compacted: self.compacted,
            kept: kept(self.compacted, self.purge),
        }
    }

    /// Returns the meta record of an empty store into which the history from another store is about
    /// to be written, in order ([`super::restore_event`]).
    pub fn to_restore(compacted: i64) -> Meta {
        Meta {
            compacted,
            // The purge starts from the beginning: the history may contain events that the other
            // store had compacted and not yet purged.
            purge: Revision::NONE,
            ..Meta::default()
        }
    }

    /// Returns whether the store has the flag [`BUMP_IS_DUE`].
    pub fn is_bump_due(&self) -> bool {
        is_bump_due(&self.extra)
    }

    /// Sets or clears the flag [`BUMP_IS_DUE`].
    pub fn set_bump_due(&mut self, is_due: bool) {
        match self.extra.first_mut() {
            Some(flags) if is_due => *flags |= BUMP_IS_DUE,
            Some(flags) => *flags &= !BUMP_IS_DUE,
            None if is_due => self.extra.push(BUMP_IS_DUE),
            None => {}
        }
    }

    /// Returns the record as a backup has it: without [`BUMP_IS_DUE`], which each restore decides anew.
    pub fn for_backup(&self) -> Meta {
        let mut meta = self.clone();
        meta.set_bump_due(false);
        meta
    }

    /// Returns whether a [`super::Purger`] has events to process.
    pub fn purge_pending(&self) -> bool {
        self.purge.main <= self.compacted
    }
}

/// Returns the format version, which this binary supports.
fn format_of(user_data: &[u8]) -> Result<u32, Error> {
    let header: &[u8; HEADER] = user_data
        .first_chunk()
        .ok_or_else(|| corrupt("too short for a header"))?;
    let (magic, version) = header.split_at(MAGIC.len());
    if magic != MAGIC {
        return Err(corrupt("not quoin's"));
    }
    match u32::from_le_bytes(version.try_into().expect("four bytes are left")) {
        version @ FORMAT_WITHOUT_USERS..=FORMAT_WITH_DUE_BUMP => Ok(version),
        version => Err(Error::UnknownFormat { version }),
    }
}

fn access(user_data: &[u8]) -> Result<&ArchivedMeta, Error> {
    let version = format_of(user_data)?;
    let archive = &user_data[HEADER..];
    let meta = rkyv::access::<ArchivedMeta, Failure>(archive)
        .map_err(|_| corrupt("not the archive of a meta record"))?;
    let len = size_of::<ArchivedMeta>() + meta.conf_state.len() + meta.extra.len();
    if len != archive.len() {
        return Err(corrupt("bytes that belong to nothing"));
    }
    if version != format_for(&meta.extra) && version != oldest_format_for(&meta.extra) {
        return Err(corrupt("a format that does not match the summary of users"));
    }
    Ok(meta)
}

/// Returns the error for a damaged meta record. It has no key, so the error contains `(meta)`
/// instead.
fn corrupt(what: &'static str) -> Error {
    Error::corrupt(TreeId::State, b"(meta)", what)
}
