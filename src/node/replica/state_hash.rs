//! Hashes the replicated state outside the history, such as leases, so that members can compare it.
//!
//! Members that have applied the same entries store the same bytes here, whatever their clocks,
//! disks and settings are:
//!
//! - All members of a cluster begin with an empty store or with the same backup. After that, only
//!   the log changes this state, and what a command writes depends only on the log before it
//!   (`apply::execute`). The record of a lease contains the granted TTL and the remaining time that
//!   a leader has logged; the deadlines, which depend on a clock, are never stored.
//! - Each transaction of the store contains whole entries, and the applied index changes with it.
//! - Each record has a single encoding (`docs/reference/formats.md`). A release that stores a record in another
//!   form has to hash the present form nevertheless, because other members may run older releases.
//!   For the same reason, new kinds of state are hashed only from a new cluster version on.
//!
//! The progress of the purge differs between members, so everything that depends on it is left out:
//! two kinds of state, and the purge position and the size in [`Meta`].

use quoin_etcd::hash::Hasher;
use quoin_storage::mvcc::state::StateKind;
use quoin_storage::mvcc::{Error, Meta};
use quoin_storage::tree::{Interval, TreeId, TreeRead};

/// A part ends when its keys and values have this many bytes. The number is part of the protocol
/// between members.
const PART_BYTES: usize = 1 << 18;

/// The first key after all state that is compared.
const END: &[u8] = &[StateKind::SESSION_REPLY.0 + 1];

/// The kinds of state that depend on the progress of the purge.
const LOCAL: [u8; 2] = [StateKind::PURGE.0, StateKind::COMPACTION_HASH.0];

/// Hashes a part of the state: up to `entries` entries of the state tree, from the key `first` on,
/// and always the fields of `meta`. Returns the CRC-32C, and the first key of the next part; `None`
/// if this part is the last one. `docs/reference/peer-protocol.md` lists the hashed bytes.
pub fn hash_state(
    tree: &impl TreeRead,
    meta: &Meta,
    first: &[u8],
    entries: u64,
) -> Result<(u32, Option<Vec<u8>>), Error> {
    let mut hasher = Hasher::resume(0);
    for number in [meta.revision, meta.compacted] {
        hasher.add_bytes(&number.to_le_bytes());
    }
    for field in [&meta.conf_state, &meta.extra] {
        add(&mut hasher, field);
    }
    let mut hashed = 0;
    let mut bytes = 0;
    let mut next = None;
    let rest = Interval::new(first, END);
    tree.scan(TreeId::State, rest, &mut |key, value| {
        if key.first().is_some_and(|kind| LOCAL.contains(kind)) {
            return true;
        }
        add(&mut hasher, key);
        add(&mut hasher, value);
        hashed += 1;
        bytes += key.len() + value.len();
        if hashed < entries && bytes < PART_BYTES {
            return true;
        }
        // This is the next possible key, not the next one in this store: another member may have an
        // entry between the two.
        next = Some([key, &[0]].concat());
        false
    })?;
    Ok((hasher.hash(), next))
}

/// Adds bytes of any length, with their length.
fn add(hasher: &mut Hasher, bytes: &[u8]) {
    hasher.add_bytes(&(bytes.len() as u64).to_le_bytes());
    hasher.add_bytes(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_storage::mvcc::lease::{self, LeaseRecord};
    use quoin_storage::mvcc::state;
    use quoin_storage::tree::model::ModelTree;

    const RECORD: LeaseRecord = LeaseRecord {
        ttl: 60,
        remaining: 0,
        granted_at: 5,
    };

    fn put(tree: &mut ModelTree, kind: StateKind, name: &[u8]) {
        state::put(tree, kind, name, b"value").unwrap();
    }

    /// Changes a store with six entries, and returns the hashes of its parts.
    fn hashes(change: fn(&mut ModelTree, &mut Meta)) -> Vec<u32> {
        let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
        for id in 1..=3 {
            lease::grant(&mut tree, &mut meta, id, &RECORD).unwrap();
        }
        put(&mut tree, StateKind::LEASE_KEY, b"\0\0\0\0\0\0\0\x01key");
        put(&mut tree, StateKind::ALARM, b"alarm");
        put(&mut tree, StateKind::MEMBER, b"member");
        change(&mut tree, &mut meta);
        let (mut hashes, mut next) = (Vec::new(), Some(Vec::new()));
        while let Some(first) = next {
            let (hash, rest) = hash_state(&tree, &meta, &first, 2).unwrap();
            hashes.push(hash);
            next = rest;
        }
        hashes
    }

    #[test]
    fn all_replicated_state_is_hashed() {
        let expected = hashes(|_, _| {});
        // A full part may be followed by more entries, so the last one is empty.
        assert_eq!(expected.len(), 4);
        let changes: [fn(&mut ModelTree, &mut Meta); 8] = [
            |tree, _| lease::set(tree, 2, &LeaseRecord { ttl: 61, ..RECORD }).unwrap(),
            |tree, meta| assert!(lease::remove(tree, meta, 3).unwrap()),
            |tree, _| put(tree, StateKind::LEASE_KEY, b"\0\0\0\0\0\0\0\x01key\0"),
            |tree, _| put(tree, StateKind::ALARM, b"another alarm"),
            |tree, _| put(tree, StateKind::MEMBER, b"next member"),
            |_, meta| meta.revision += 1,
            |_, meta| meta.conf_state.push(1),
            |_, meta| meta.extra.push(1),
        ];
        for (at, change) in changes.into_iter().enumerate() {
            assert_ne!(hashes(change), expected, "change {at}");
        }
    }

    #[test]
    fn a_differing_user_role_or_key_of_the_tokens_is_found() {
        fn add_users(tree: &mut ModelTree) {
            put(tree, StateKind::AUTH, b"rrole");
            put(tree, StateKind::AUTH, b"uuser");
            put(tree, StateKind::TOKEN_KEY, b"");
        }
        fn differ(tree: &mut ModelTree, kind: StateKind, name: &[u8]) {
            add_users(tree);
            state::put(tree, kind, name, b"other").unwrap();
        }
        let expected = hashes(|tree, _| add_users(tree));
        let changes: [fn(&mut ModelTree, &mut Meta); 4] = [
            |tree, _| differ(tree, StateKind::AUTH, b"rrole"),
            |tree, _| differ(tree, StateKind::AUTH, b"uuser"),
            |tree, _| differ(tree, StateKind::AUTH, b"uvisitor"),
            |tree, _| differ(tree, StateKind::TOKEN_KEY, b""),
        ];
        for (at, change) in changes.into_iter().enumerate() {
            assert_ne!(hashes(change), expected, "change {at}");
        }
    }

    #[test]
    fn the_progress_of_the_purge_is_not_hashed() {
        let purging = hashes(|tree, meta| {
            put(tree, StateKind::PURGE, b"");
            put(tree, StateKind::COMPACTION_HASH, b"");
            meta.live_bytes += 1;
        });
        assert_eq!(purging, hashes(|_, _| {}));
    }

    #[test]
    fn golden_bytes() {
        let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
        put(&mut tree, StateKind::MEMBER, b"m");
        (meta.revision, meta.extra) = (7, vec![2]);
        let hashed = [
            &b"\x07\0\0\0\0\0\0\0"[..],
            &[0xff; 8],
            b"\0\0\0\0\0\0\0\0",
            b"\x01\0\0\0\0\0\0\0\x02",
            b"\x02\0\0\0\0\0\0\0\x06m",
            b"\x05\0\0\0\0\0\0\0value",
        ];
        let expected = (crc32c::crc32c(&hashed.concat()), None);
        assert_eq!(hash_state(&tree, &meta, b"", 9).unwrap(), expected);
    }
}
