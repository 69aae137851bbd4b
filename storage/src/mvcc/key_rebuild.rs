//! Derives the key tree from the revision tree.
//!
//! A key has an entry exactly as long as it has an event: the purge removes the events of a key oldest
//! first, and the entry together with the last one. The entry describes that key's newest event. So the
//! events are enough at any moment of a purge, and a key whose delete is purged does not come back.

use super::error::Error;
use super::find::{entry_for_update, scan_events};
use super::jump::{Digit, Digits, RANK_MAX};
use super::key_history::check_follows;
use super::meta::Meta;
use super::record::LatestFields;
use super::revision::Revision;
use super::state::{self, StateKind};
use super::varint::FixedBuf;
use crate::tree::{TreeId, TreeRead, TreeWrite};

/// A call of [`KeyRebuild::read`] returns after about this many bytes, because the reader keeps checked
/// copies of them.
const READ_BYTES: usize = 1 << 20;

/// An event without its value.
struct Change {
    key: Box<[u8]>,
    after: LatestFields,
    prev: Revision,
}

/// Fills an empty key tree. Events are read in revision order, and are written in key order, many at a
/// time, so that one copy of a leaf serves many of them.
pub struct KeyRebuild<'m> {
    meta: &'m Meta,
    /// The next event to read; `None` after the last one.
    next: Option<Revision>,
    /// The events that are read and not yet written.
    changes: Vec<Change>,
    pending_bytes: usize,
    /// The number of written entries that have a lease.
    leased_keys: u64,
}

impl<'m> KeyRebuild<'m> {
    /// Begins with the first event of the store that has this meta record.
    pub fn new(meta: &'m Meta) -> KeyRebuild<'m> {
        KeyRebuild {
            meta,
            next: Some(Revision::NONE),
            changes: Vec::new(),
            pending_bytes: 0,
            leased_keys: 0,
        }
    }

    /// Returns whether events are left to read.
    pub fn can_read(&self) -> bool {
        self.next.is_some()
    }

    /// Returns the memory that the next [`KeyRebuild::write`] frees.
    pub fn pending_bytes(&self) -> usize {
        self.pending_bytes
    }

    /// Reads the next events: at least one, and no more once `pending_max` bytes are pending.
    pub fn read(&mut self, tree: &impl TreeRead, pending_max: usize) -> Result<(), Error> {
        let Some(from) = self.next.take() else {
            return Ok(());
        };
        let beyond = Revision::first(self.meta.revision + 1);
        let mut read = 0;
        scan_events(tree, from, beyond, |at, event| {
            if read >= READ_BYTES || read > 0 && self.pending_bytes >= pending_max {
                self.next = Some(at);
                return Ok(false);
            }
            let bytes = size_of::<Change>() + event.key.len();
            read += bytes + event.value.len();
            self.pending_bytes += bytes;
            self.changes.push(Change {
                key: event.key.into(),
                after: event.latest_fields(at),
                prev: event.fields.prev,
            });
            Ok(true)
        })
    }

    /// Writes the entries of the events that were read.
    pub fn write(&mut self, tree: &mut impl TreeWrite) -> Result<(), Error> {
        let mut changes = std::mem::take(&mut self.changes);
        self.pending_bytes = 0;
        changes.sort_unstable_by(|a, b| (&a.key, a.after.latest).cmp(&(&b.key, b.after.latest)));
        let mut keys = changes.chunk_by(|a, b| a.key == b.key);
        keys.try_for_each(|changes| self.write_key(tree, changes))
    }

    /// Writes the entry of one key after these changes of it.
    fn write_key(&mut self, tree: &mut impl TreeWrite, changes: &[Change]) -> Result<(), Error> {
        let newest = changes.last().expect("a chunk is not empty");
        let mut before = entry_for_update(tree, &newest.key)?.map(|entry| entry.fields);
        self.leased_keys -= u64::from(before.is_some_and(|before| before.lease != 0));
        self.leased_keys += u64::from(newest.after.lease != 0);
        for &Change { after, .. } in changes {
            check_follows(before.replace(after), after, self.meta.compacted)
                .map_err(|what| Error::corrupt(TreeId::Revision, &after.latest.to_key(), what))?;
        }
        let mut entry = FixedBuf::new();
        newest.after.encode(&self.digits(newest), &mut entry);
        let is_live = !newest.after.tombstone;
        Ok(tree.insert(TreeId::Key, &newest.key, &[entry.as_slice()], is_live)?)
    }

    /// Returns the digits of a key whose newest event is `newest`.
    ///
    /// The former digits depend on events that are purged. But reads need only that the digits cover all
    /// readable events, and that no new jump crosses an old one. One digit that is too large ever to be
    /// merged does both, and the old jumps keep the search within it logarithmic.
    fn digits(&self, newest: &Change) -> Digits {
        let has_earlier = !newest.prev.is_none() && newest.prev.main > self.meta.horizon().kept;
        let only = Digit {
            root: newest.after.latest,
            rank: if has_earlier { RANK_MAX } else { 0 },
        };
        let mut digits = Digits::new();
        digits.decode(only, &[]).expect("the rank is valid");
        digits
    }

    /// Compares the result with the leases' lists of keys, after all events are written.
    pub fn finish(self, tree: &impl TreeRead) -> Result<(), Error> {
        assert!(
            self.next.is_none() && self.changes.is_empty(),
            "events are left"
        );
        if state::count(tree, StateKind::LEASE_KEY, b"")? != self.leased_keys {
            let what = "the leases list other keys than the events attach to them";
            return Err(Error::corrupt(TreeId::State, b"", what));
        }
        Ok(())
    }
}
