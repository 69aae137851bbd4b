//! Computes the hash of the history up to a revision, in slices, with the same result as etcd.

use crate::front::turn::SliceResult;
use quoin_etcd::hash::{self, Hasher};
use quoin_protocol::api::Header;
use quoin_state::apply::{CompactionHash, Failure, hashed_change};
use quoin_state::limits;
use quoin_storage::mvcc::state::StateKind;
use quoin_storage::mvcc::{self, Event, Revision, View};
use quoin_storage::tree::{Interval, TreeId, TreeRead};

/// A hash that is being computed.
#[derive(Debug)]
pub struct HashStream {
    header: Header,
    /// The last revision to hash.
    revision: i64,
    /// Whether the client chose `revision`.
    named: bool,
    compacted: i64,
    covered: Covered,
    /// Changes that `covered` does not include are hashed only if they determine the value of their
    /// key at this revision.
    stands_at: i64,
    /// Where to continue to look for a key that exists at `revision`; `None` once that is decided.
    /// See [`HashStream::find_key`].
    unsearched: Option<Vec<u8>>,
    hasher: Hasher,
    next: Revision,
    /// For a hash of everything: the next key of the rest of the state, which is hashed after the
    /// history.
    state: Option<Vec<u8>>,
}

/// The changes that the hash always includes, even if their keys have changed since.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Covered {
    /// Changes after this revision are included.
    after: i64,
    /// The CRC of all these changes and their length in bytes, if the purge may have removed some
    /// of them.
    purged: Option<(u32, u64)>,
}

impl HashStream {
    /// Hashes the history up to a revision, or up to the newest one if `revision` is 0. With `all`,
    /// hashes the rest of the state, too.
    pub fn new<T: TreeRead>(
        view: &View<'_, T>,
        header: Header,
        revision: i64,
        all: bool,
    ) -> Result<HashStream, Failure> {
        let newest = view.horizon().revision;
        let mut hash_stream = HashStream {
            header: Header {
                revision: newest,
                ..header
            },
            revision: if revision == 0 { newest } else { revision },
            named: revision != 0,
            compacted: -1,
            covered: Covered {
                after: -1,
                purged: None,
            },
            stands_at: 0,
            unsearched: None,
            hasher: Hasher::default(),
            next: Revision::NONE,
            state: all.then(Vec::new),
        };
        hash_stream.begin(view)?;
        Ok(hash_stream)
    }

    /// Returns the changes that the hash always includes. If the client names the last compacted
    /// revision, etcd returns the hash from before that compaction.
    fn covered<T: TreeRead>(&self, view: &View<'_, T>) -> Result<Covered, Failure> {
        let compacted = view.horizon().compacted;
        if self.named
            && self.revision == compacted
            && let Some(hash) = CompactionHash::load(view.tree())?
        {
            let whole = hash.is_complete(compacted);
            return Ok(Covered {
                after: hash.after,
                purged: whole.then_some((hash.crc, hash.bytes)),
            });
        }
        Ok(Covered {
            after: compacted,
            purged: None,
        })
    }

    /// Begins the hash, or restarts it after a compaction or its purge.
    fn begin<T: TreeRead>(&mut self, view: &View<'_, T>) -> Result<(), Failure> {
        self.compacted = view.horizon().compacted;
        self.covered = self.covered(view)?;
        self.hasher = Hasher::default();
        self.next = Revision::NONE;
        self.stands_at = self.revision;
        self.unsearched = None;
        // With a revision below 0 there is no history to hash.
        if self.revision > 0 {
            view.resolve(self.revision)?;
            let can_be_empty = self.compacted > 0 && self.covered.after == self.compacted;
            self.unsearched = can_be_empty.then(Vec::new);
        }
        Ok(())
    }

    /// Continues to look for a key that exists at the revision; returns whether that is decided. If
    /// there is none, etcd hashes the state at the compaction.
    ///
    /// This takes several slices if many keys were created or deleted since.
    fn find_key<T: TreeRead>(&mut self, view: &View<'_, T>) -> Result<bool, Failure> {
        let Some(from) = self.unsearched.take() else {
            return Ok(true);
        };
        let rest = Interval {
            start: &from,
            end: None,
        };
        let (mut steps, mut found) = (limits::SLICE_ENTRIES as u64, false);
        let next = view.scan_part(rest, self.revision, false, &mut steps, &mut |_| {
            found = true;
            Ok(false)
        })?;
        match next {
            _ if found => {}
            None => self.stands_at = self.compacted,
            next => self.unsearched = next,
        }
        Ok(self.unsearched.is_none())
    }

    /// Returns the next change to hash.
    pub fn position(&self) -> Revision {
        self.next
    }

    /// Processes one slice.
    pub fn step<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        out: &mut Vec<u8>,
    ) -> Result<SliceResult, Failure> {
        if view.horizon().compacted != self.compacted || self.covered(view)? != self.covered {
            self.begin(view)?;
        }
        if !self.find_key(view)? {
            return Ok(SliceResult::Working);
        }
        let (hasher, mut bytes) = (&mut self.hasher, 0);
        let Covered { after, purged } = self.covered;
        let through = match purged {
            Some(_) => after,
            None => self.revision,
        };
        let rest = view.history_part(self.next, through, limits::SLICE_ENTRIES, &mut |event| {
            if bytes >= limits::SLICE_BYTES {
                return Ok(false);
            }
            bytes += event.key.len() + event.value.len();
            if is_hashed(view, event, after, self.stands_at)? {
                hasher.add(&hashed_change(event));
            }
            Ok(true)
        })?;
        if let Some(next) = rest {
            self.next = next;
            return Ok(SliceResult::Working);
        }
        self.next = Revision::first(self.revision.saturating_add(1).max(1));
        if let Some(from) = &mut self.state {
            if let Some(next) = add_state(view.tree(), hasher, from)? {
                *from = next;
                return Ok(SliceResult::Working);
            }
            hash::encode(&self.header, self.hasher.hash(), None, out);
            return Ok(SliceResult::Complete);
        }
        if let Some((crc, bytes)) = purged {
            hasher.append(crc, bytes);
        }
        let revisions = Some((after, self.revision));
        hash::encode(&self.header, self.hasher.hash(), revisions, out);
        Ok(SliceResult::Complete)
    }
}

/// Returns whether a change is hashed. A change at or before `after` is hashed if it determines the
/// value of its key at the revision `stands_at`. The result does not depend on the progress of the
/// purge.
fn is_hashed<T: TreeRead>(
    view: &View<'_, T>,
    event: &Event<'_>,
    after: i64,
    stands_at: i64,
) -> Result<bool, mvcc::Error> {
    match event.revision.main > after {
        true => Ok(true),
        false => view.is_live_at(event, stands_at),
    }
}

/// Adds the entries of the state tree to the hash; returns the key at which to continue.
fn add_state<T: TreeRead>(
    tree: &T,
    hasher: &mut Hasher,
    from: &[u8],
) -> Result<Option<Vec<u8>>, Failure> {
    // Members with the same data may differ in the progress of the purge. Their records and the key of
    // the tokens are left out, too, as they are in backups.
    let left_out = StateKind::PURGE.0..StateKind::AUTH.0;
    let rest = Interval {
        start: from,
        end: Some(&[StateKind::TOKEN_KEY.0]),
    };
    let (mut entries, mut next) = (0, None);
    let scanned = tree.scan(TreeId::State, rest, &mut |key, value| {
        if key.first().is_some_and(|kind| left_out.contains(kind)) {
            return true;
        }
        if entries == limits::SLICE_ENTRIES {
            next = Some(key.to_vec());
            return false;
        }
        entries += 1;
        hasher.add_bytes(key);
        hasher.add_bytes(value);
        true
    });
    scanned.map_err(mvcc::Error::from)?;
    Ok(next)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_storage::mvcc::{Meta, WriteTxn};
    use quoin_storage::tree::model::ModelTree;

    #[test]
    fn the_hash_of_the_state_covers_what_a_backup_contains() {
        for kind in 1..=StateKind::TOKEN_KEY.0 {
            let (mut tree, mut hasher) = (ModelTree::new(), Hasher::resume(0));
            mvcc::state::put(&mut tree, StateKind(kind), b"name", b"value").unwrap();
            assert_eq!(add_state(&tree, &mut hasher, b"").unwrap(), None);
            assert_eq!(hasher.hash() != 0, matches!(kind, 1..=3 | 8), "{kind}");
        }
    }

    #[test]
    fn keys_that_are_newer_than_the_revision_are_skipped_in_slices() {
        const SLICES: usize = 5;
        let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
        let newer = (0..SLICES * limits::SLICE_ENTRIES).map(|n| n.to_be_bytes().to_vec());
        for keys in [vec![b"y".to_vec()], vec![b"z".to_vec()], newer.collect()] {
            let mut txn = WriteTxn::begin(&mut tree, &mut meta);
            for key in keys {
                txn.put(&key, b"v", 0).unwrap();
            }
            txn.finish();
        }
        mvcc::compact(&mut meta, 2).unwrap();
        let view = View::new(&tree, meta.horizon());
        let mut hash = HashStream::new(&view, Header::default(), 3, false).unwrap();
        for _ in 0..SLICES {
            let slice = hash.step(&view, &mut Vec::new()).unwrap();
            assert_eq!(slice, SliceResult::Working);
        }
        let slice = hash.step(&view, &mut Vec::new()).unwrap();
        assert_eq!(slice, SliceResult::Complete);
    }
}
