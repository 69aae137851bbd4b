//! Leases: the stored record of each, and the keys attached to it.
//!
//! A lease is a record in [`StateKind::LEASE`], under its id. Each attached key has an entry in
//! [`StateKind::LEASE_KEY`]. Its name is the lease's id followed by the key, so that a lease's keys
//! are found in key order. [`super::WriteTxn`] keeps these entries consistent with the keys: there
//! is exactly one for each live key with a lease.

#[cfg(test)]
mod tests;

use super::error::Error;
use super::meta::Meta;
use super::state::{self, StateKind};
use crate::tree::{Probe, TreeId, TreeRead, TreeWrite};
use rkyv::rancor::Failure;

/// The bytes that a lease adds to [`Meta::live_bytes`].
pub const LEASE_COST: u64 = 128;

/// The replicated state of a lease, the same on every member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub struct LeaseRecord {
    /// The time to live in seconds, given by the grant and by each renewal; at least 1.
    pub ttl: i64,
    /// The seconds that were left when the remaining time was last recorded; 0 means the whole
    /// `ttl`. Invariant: less than `ttl`.
    pub remaining: i64,
    /// The index of the log entry that granted the lease. An id may be granted again after a
    /// revocation; the index distinguishes the two leases.
    pub granted_at: u64,
}

const _: () = assert!(size_of::<ArchivedLeaseRecord>() == 24);

impl LeaseRecord {
    /// Returns the seconds that remain according to this record. A new leader starts with this
    /// time, because it has no other source.
    pub fn seconds_left(&self) -> i64 {
        match self.remaining {
            0 => self.ttl,
            remaining => remaining,
        }
    }

    fn decode(name: &[u8], bytes: &[u8]) -> Result<LeaseRecord, Error> {
        let wrong = |what| Error::corrupt(TreeId::State, &StateKind::LEASE.key(name), what);
        let record = rkyv::access::<ArchivedLeaseRecord, Failure>(bytes)
            .map_err(|_| wrong("not the archive of a lease"))?;
        let record = LeaseRecord {
            ttl: record.ttl.to_native(),
            remaining: record.remaining.to_native(),
            granted_at: record.granted_at.to_native(),
        };
        if bytes.len() == size_of::<ArchivedLeaseRecord>() && record.is_valid() {
            Ok(record)
        } else {
            Err(wrong("a lease with impossible times"))
        }
    }

    fn is_valid(&self) -> bool {
        self.ttl >= 1 && (0..self.ttl).contains(&self.remaining)
    }

    fn encode(&self) -> rkyv::util::AlignedVec {
        rkyv::to_bytes::<Failure>(self).expect("encoding needs nothing but memory")
    }
}

fn id_of(name: &[u8]) -> Result<i64, Error> {
    let id = name.first_chunk::<8>().copied().map(i64::from_be_bytes);
    id.ok_or_else(|| Error::corrupt(TreeId::State, name, "the name of no lease"))
}

/// Returns the lease with this id, if it exists.
pub fn get(tree: &impl TreeRead, id: i64) -> Result<Option<LeaseRecord>, Error> {
    let name = id.to_be_bytes();
    let bytes = state::get(tree, StateKind::LEASE, &name)?;
    bytes
        .map(|bytes| LeaseRecord::decode(&name, bytes))
        .transpose()
}

/// Creates a lease, which must not exist.
pub fn grant(
    tree: &mut impl TreeWrite,
    meta: &mut Meta,
    id: i64,
    record: &LeaseRecord,
) -> Result<(), Error> {
    debug_assert!(!matches!(get(tree, id), Ok(Some(_))), "lease {id} exists");
    meta.live_bytes += LEASE_COST;
    write(tree, id, record)
}

/// Stores a changed record of a lease, which must exist.
pub fn set(tree: &mut impl TreeWrite, id: i64, record: &LeaseRecord) -> Result<(), Error> {
    debug_assert!(
        !matches!(get(tree, id), Ok(None)),
        "lease {id} does not exist"
    );
    write(tree, id, record)
}

fn write(tree: &mut impl TreeWrite, id: i64, record: &LeaseRecord) -> Result<(), Error> {
    assert!(
        record.is_valid(),
        "lease {id} has impossible times: {record:?}"
    );
    state::put(tree, StateKind::LEASE, &id.to_be_bytes(), &record.encode())
}

/// Removes a lease that has no keys; returns whether it existed.
pub fn remove(tree: &mut impl TreeWrite, meta: &mut Meta, id: i64) -> Result<bool, Error> {
    let was = state::remove(tree, StateKind::LEASE, &id.to_be_bytes())?;
    if was {
        let left = meta.live_bytes.checked_sub(LEASE_COST);
        meta.live_bytes = left.ok_or_else(|| {
            Error::corrupt(
                TreeId::State,
                &StateKind::LEASE.key(&id.to_be_bytes()),
                "more leases removed than were ever granted",
            )
        })?;
    }
    Ok(was)
}

/// Visits every lease.
pub fn all(tree: &impl TreeRead, visit: &mut dyn FnMut(i64, LeaseRecord)) -> Result<(), Error> {
    let mut failed = Ok(());
    state::scan(tree, StateKind::LEASE, b"", &mut |name, bytes| {
        let read = id_of(name).and_then(|id| Ok((id, LeaseRecord::decode(name, bytes)?)));
        match read {
            Ok((id, record)) => visit(id, record),
            Err(error) => failed = Err(error),
        }
        failed.is_ok()
    })?;
    failed
}

/// Visits the ids of the leases that follow `after` in the store, until `visit` returns `false`.
/// Begins with the first lease if `after` is `None`.
pub fn ids(
    tree: &impl TreeRead,
    after: Option<i64>,
    visit: &mut dyn FnMut(i64) -> bool,
) -> Result<(), Error> {
    // The next possible name is that of `after` followed by a zero byte.
    let from = after.map(|id| [&id.to_be_bytes()[..], &[0]].concat());
    let mut failed = Ok(());
    state::scan_from(
        tree,
        StateKind::LEASE,
        &from.unwrap_or_default(),
        b"",
        &mut |name, _| match id_of(name) {
            Ok(id) => visit(id),
            Err(error) => {
                failed = Err(error);
                false
            }
        },
    )?;
    failed
}

/// Returns the number of leases.
pub fn count(tree: &impl TreeRead) -> Result<u64, Error> {
    state::count(tree, StateKind::LEASE, b"")
}

/// Returns the number of keys attached to a lease.
pub fn key_count(tree: &impl TreeRead, id: i64) -> Result<u64, Error> {
    state::count(tree, StateKind::LEASE_KEY, &id.to_be_bytes())
}

/// Visits the keys attached to a lease in ascending order, starting after `after`, or with the
/// first one if `after` is empty, until `visit` returns `false`.
pub fn keys(
    tree: &impl TreeRead,
    id: i64,
    after: &[u8],
    visit: &mut dyn FnMut(&[u8]) -> bool,
) -> Result<(), Error> {
    let prefix = id.to_be_bytes();
    let mut from = key_name(id, after);
    if !after.is_empty() {
        from.push(0);
    }
    state::scan_from(
        tree,
        StateKind::LEASE_KEY,
        &from,
        &prefix,
        &mut |name, _| visit(&name[prefix.len()..]),
    )
}

/// Makes the look-ups of detaching these keys, each from the lease with its id.
pub fn probe_detach(tree: &Probe<'_>, keys: &[(i64, Vec<u8>)]) {
    let name = |(id, key): &(i64, Vec<u8>)| StateKind::LEASE_KEY.key(&key_name(*id, key));
    let mut names: Vec<_> = keys.iter().map(name).collect();
    names.sort_unstable();
    let names: Vec<&[u8]> = names.iter().map(Vec::as_slice).collect();
    tree.removal(TreeId::State, &names);
}

/// Returns the first key of a lease that is not before `from`.
pub fn first_key(tree: &impl TreeRead, id: i64, from: &[u8]) -> Result<Option<Vec<u8>>, Error> {
    let prefix = id.to_be_bytes();
    let from = key_name(id, from);
    let mut first = None;
    state::scan_from(
        tree,
        StateKind::LEASE_KEY,
        &from,
        &prefix,
        &mut |name, _| {
            first = Some(name[prefix.len()..].to_vec());
            false
        },
    )?;
    Ok(first)
}

/// Visits the keys of all leases, until `visit` returns `false`.
pub fn all_keys(tree: &impl TreeRead, visit: &mut dyn FnMut(&[u8]) -> bool) -> Result<(), Error> {
    state::scan(tree, StateKind::LEASE_KEY, b"", &mut |name, _| {
        visit(name.get(size_of::<i64>()..).unwrap_or_default())
    })
}

/// Checks that the leases to which keys are attached exist, and that no lease has the id 0, which
/// means "none".
pub fn check(tree: &impl TreeRead) -> Result<(), Error> {
    let wrong = |id: i64, what| {
        Error::corrupt(
            TreeId::State,
            &StateKind::LEASE.key(&id.to_be_bytes()),
            what,
        )
    };
    if get(tree, 0)?.is_some() {
        return Err(wrong(0, "a lease without an id"));
    }
    let mut next = Some(vec![]);
    while let Some(from) = next.take() {
        // Looks at only one key of each lease.
        state::scan_from(tree, StateKind::LEASE_KEY, &from, b"", &mut |name, _| {
            next = Some(name.to_vec());
            false
        })?;
        if let Some(name) = &next {
            let id = id_of(name)?;
            if get(tree, id)?.is_none() {
                return Err(wrong(
                    id,
                    "keys are attached to a lease that does not exist",
                ));
            }
            next = state::prefix_end(&id.to_be_bytes());
        }
    }
    Ok(())
}

/// Attaches a key to a lease.
pub(super) fn attach(tree: &mut impl TreeWrite, id: i64, key: &[u8]) -> Result<(), Error> {
    state::put(tree, StateKind::LEASE_KEY, &key_name(id, key), b"")
}

/// Detaches a key from a lease.
pub(super) fn detach(tree: &mut impl TreeWrite, id: i64, key: &[u8]) -> Result<(), Error> {
    let name = key_name(id, key);
    if state::remove(tree, StateKind::LEASE_KEY, &name)? {
        return Ok(());
    }
    let name = StateKind::LEASE_KEY.key(&name);
    Err(Error::corrupt(
        TreeId::State,
        &name,
        "a key is missing from its lease",
    ))
}

pub(super) fn key_name(id: i64, key: &[u8]) -> Vec<u8> {
    [&id.to_be_bytes()[..], key].concat()
}
