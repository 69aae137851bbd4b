//! Writing one revision.

use super::error::Error;
use super::event::KeyMetadata;
use super::find::{entry_for_update, read_key_put};
use super::jump::Digits;
use super::lease;
use super::meta::{Horizon, Meta};
use super::read::{ScanItem, View};
use super::record::{EVENT_HEAD_MAX, EventFields, LatestFields};
use super::revision::{KEY_LEN, Revision};
use super::value::Value;
use super::varint::FixedBuf;
use crate::tree::{Interval, TreeId, TreeWrite};

/// The bytes that an event adds to [`Meta::live_bytes`] in addition to its key and value. They
/// cover its other fields, and the key's entry in the key tree.
pub const EVENT_COST: u64 = 128;

const _: () = assert!(EVENT_HEAD_MAX + KEY_LEN <= EVENT_COST as usize);

/// The maximum number of tree entries read by one part of a deletion.
const DELETE_PART_ENTRIES: u64 = 256;
/// A part of a deletion ends when it has copied this many bytes of keys and values.
const DELETE_PART_BYTES: usize = 64 << 10;

/// A transaction that creates the next revision, if it changes anything.
///
/// It keeps each lease's list of keys consistent with the keys; the caller must make sure that the
/// leases exist.
///
/// One transaction of the tree can contain many `WriteTxn`, one after the other. A `WriteTxn` that
/// has written nothing may simply be dropped. After an error from the tree the caller must drop the
/// tree's whole transaction, and restore the meta record to its previous state.
#[derive(Debug)]
pub struct WriteTxn<'t, T> {
    tree: &'t mut T,
    meta: &'t mut Meta,
    /// The position of the next change.
    next: Revision,
}

impl<'t, T: TreeWrite> WriteTxn<'t, T> {
    /// Begins the next revision.
    pub fn begin(tree: &'t mut T, meta: &'t mut Meta) -> WriteTxn<'t, T> {
        let next = Revision::first(meta.revision + 1);
        WriteTxn { tree, meta, next }
    }

    /// Continues a transaction that was suspended by [`WriteTxn::pause`]. The tree's transaction
    /// must have stayed open, and nothing else may have been written in it.
    pub fn resume(tree: &'t mut T, meta: &'t mut Meta, next: Revision) -> WriteTxn<'t, T> {
        assert_eq!(
            next.main,
            meta.revision + 1,
            "another revision came between"
        );
        WriteTxn { tree, meta, next }
    }

    /// Suspends the transaction, for [`WriteTxn::resume`].
    pub fn pause(self) -> Revision {
        self.next
    }

    /// Returns whether anything was written.
    pub fn changed(&self) -> bool {
        self.next.sub > 0
    }

    /// Returns the newest revision as this transaction sees it: its own once it has written.
    pub fn revision(&self) -> i64 {
        self.meta.revision + i64::from(self.changed())
    }

    /// Returns the revision that the changes of this transaction have.
    pub fn next_revision(&self) -> i64 {
        self.next.main
    }

    /// Returns a view that includes what this transaction has written.
    pub fn view(&self) -> View<'_, T> {
        let horizon = Horizon {
            revision: self.revision(),
            ..self.meta.horizon()
        };
        View::new(self.tree, horizon)
    }

    /// Returns the underlying tree, for state that changes in the same transaction.
    pub fn tree(&mut self) -> &mut T {
        self.tree
    }

    /// Writes a key; returns its previous state.
    pub fn put<'v>(
        &mut self,
        key: &[u8],
        value: impl Into<Value<'v>>,
        lease: i64,
    ) -> Result<Option<KeyMetadata>, Error> {
        let mut digits = Digits::new();
        let before = self.before(key, &mut digits)?;
        self.put_after(key, value.into(), lease, before, &mut digits)
    }

    /// Attaches a key to another lease and keeps its value; returns `None`, and writes nothing, if
    /// the key does not exist.
    pub fn put_keep_value(&mut self, key: &[u8], lease: i64) -> Result<Option<KeyMetadata>, Error> {
        let mut digits = Digits::new();
        let before = self.before(key, &mut digits)?;
        let Some(live) = live(before) else {
            return Ok(None);
        };
        // Copies the value, because the tree cannot be read while it is changed.
        let kept = read_key_put(self.tree, key, live.revision)?.value;
        let copy = kept.stored().to_vec();
        let value = if kept.is_compressed() {
            Value::of_frame(&copy).expect("the original is a frame")
        } else {
            Value::from(&copy)
        };
        self.put_after(key, value, lease, before, &mut digits)
    }

    #[inline(always)]
    fn put_after(
        &mut self,
        key: &[u8],
        value: Value<'_>,
        lease: i64,
        before: Option<LatestFields>,
        digits: &mut Digits,
    ) -> Result<Option<KeyMetadata>, Error> {
        let previous = live(before);
        let (create, version) = match previous {
            Some(live) => (live.create_revision, live.version + 1),
            None => (self.next.main, 1),
        };
        let after = LatestFields {
            latest: self.next,
            create,
            version,
            lease,
            value_len: value_len(value),
            tombstone: false,
        };
        self.record(key, value, before, after, digits)?;
        Ok(previous)
    }

    /// Deletes a key; returns its previous state. Writes nothing if the key does not exist.
    pub fn delete(&mut self, key: &[u8]) -> Result<Option<KeyMetadata>, Error> {
        let mut digits = Digits::new();
        let before = self.before(key, &mut digits)?;
        let previous = live(before);
        if previous.is_some() {
            let after = LatestFields {
                latest: self.next,
                create: 0,
                version: 0,
                lease: 0,
                value_len: 0,
                tombstone: true,
            };
            self.record(key, Value::default(), before, after, &mut digits)?;
        }
        Ok(previous)
    }

    /// Deletes keys of an interval in ascending order, and passes each to `visit` first. Reads at
    /// most `entries_max` entries of the tree (at least one, and at most a few hundred), including
    /// those of deleted keys. `visit` returns how many bytes it has copied, which may end the part sooner.
    ///
    /// Returns the number of keys deleted, and the key at which to continue; `None` at the end of
    /// the interval.
    pub fn delete_part(
        &mut self,
        interval: Interval<'_>,
        entries_max: u64,
        visit: &mut dyn FnMut(&ScanItem<'_>) -> Result<usize, Error>,
    ) -> Result<(u64, Option<Vec<u8>>), Error> {
        // Copies the keys, because the tree cannot be changed while it is read.
        let mut keys: Vec<Vec<u8>> = Vec::new();
        let mut bytes = 0;
        let mut each = |item: &ScanItem<'_>| {
            if bytes >= DELETE_PART_BYTES {
                return Ok(false);
            }
            bytes += item.key.len() + visit(item)?;
            keys.push(item.key.to_vec());
            Ok(true)
        };
        let view = self.view();
        let mut steps = entries_max.min(DELETE_PART_ENTRIES);
        let next = view.scan_part(interval, 0, false, &mut steps, &mut each)?;
        for key in &keys {
            let was = self.delete(key)?;
            debug_assert!(was.is_some(), "the scan has seen it live");
        }
        Ok((keys.len() as u64, next))
    }

    /// Deletes the first keys attached to a lease, in ascending order: at most `keys_max` (at least
    /// one, and at most a few hundred). Returns their number, and whether no keys are left.
    pub fn delete_lease_part(&mut self, id: i64, keys_max: u64) -> Result<(u64, bool), Error> {
        let keys_max = keys_max.clamp(1, DELETE_PART_ENTRIES) as usize;
        let mut keys: Vec<Vec<u8>> = Vec::new();
        let mut bytes = 0;
        let mut full = false;
        lease::keys(self.tree, id, b"", &mut |key| {
            full = keys.len() >= keys_max || bytes >= DELETE_PART_BYTES;
            if !full {
                keys.push(key.to_vec());
                bytes += key.len();
            }
            !full
        })?;
        for key in &keys {
            if self.delete(key)?.is_none() {
                return Err(Error::corrupt(
                    TreeId::Key,
                    key,
                    "a lease has a key that does not exist",
                ));
            }
        }
        Ok((keys.len() as u64, !full))
    }

    /// Ends the transaction; returns the newest revision, which is higher if anything changed.
    pub fn finish(self) -> i64 {
        self.meta.revision = self.revision();
        debug_assert!(self.meta.is_consistent(), "{:?}", self.meta);
        self.meta.revision
    }

    /// Returns a key's entry before the change, and reads its trees of events into `digits`.
    #[inline(always)]
    fn before(&mut self, key: &[u8], digits: &mut Digits) -> Result<Option<LatestFields>, Error> {
        // Fetches the hint's slot early, because `record` writes it last.
        if let Some(hints) = self.tree.hints() {
            hints.slot(key).prefetch();
        }
        read_entry(self.tree, key, digits)
    }

    /// Writes an event and the resulting entry of its key.
    #[inline(always)]
    fn record(
        &mut self,
        key: &[u8],
        value: Value<'_>,
        before: Option<LatestFields>,
        after: LatestFields,
        digits: &mut Digits,
    ) -> Result<(), Error> {
        append_event(self.tree, self.meta, key, value, before, after, digits)?;
        update_key(self.tree, key, before, after, digits)?;
        self.next.sub = self
            .next
            .sub
            .checked_add(1)
            .expect("memory ends before 2^32 changes");
        Ok(())
    }
}

/// Returns a key's entry before a change, and reads its trees of events into `digits`.
#[inline(always)]
pub(super) fn read_entry(
    tree: &mut impl TreeWrite,
    key: &[u8],
    digits: &mut Digits,
) -> Result<Option<LatestFields>, Error> {
    let entry = entry_for_update(tree, key)?;
    if let Some(entry) = &entry {
        entry.read_digits(key, digits)?;
    }
    Ok(entry.map(|entry| entry.fields))
}

/// Writes the event that changes a key from `before` to `after`, and adds it to the key's `digits`.
#[inline(always)]
pub(super) fn append_event(
    tree: &mut impl TreeWrite,
    meta: &mut Meta,
    key: &[u8],
    value: Value<'_>,
    before: Option<LatestFields>,
    after: LatestFields,
    digits: &mut Digits,
) -> Result<(), Error> {
    // Readers that began before a compaction follow the links to older changes until the purge
    // removes these changes. So links depend on the progress of the purge, and may differ
    // between members. All other data must be the same on all members.
    let jump = digits.push(after.latest, meta.horizon().kept);
    let fields = EventFields {
        create: after.create,
        version: after.version,
        lease: after.lease,
        prev: before.map_or(Revision::NONE, |before| before.latest),
        jump,
        prev_value_len: before.map_or(0, |before| before.value_len),
        tombstone: after.tombstone,
    };
    let head = fields.head(after.latest, key.len(), value);
    tree.insert(
        TreeId::Revision,
        &after.latest.to_key(),
        &[head.as_slice(), key, value.stored()],
        true,
    )?;
    meta.live_bytes += event_bytes(key.len(), value.len());
    Ok(())
}

/// Writes a key's entry after an event, and moves the key to its new lease.
#[inline(always)]
pub(super) fn update_key(
    tree: &mut impl TreeWrite,
    key: &[u8],
    before: Option<LatestFields>,
    after: LatestFields,
    digits: &Digits,
) -> Result<(), Error> {
    let mut entry = FixedBuf::new();
    after.encode(digits, &mut entry);
    write_entry(tree, key, after, entry.as_slice())?;
    let was = before.map_or(0, |before| before.lease);
    if was != after.lease {
        if was != 0 {
            lease::detach(tree, was, key)?;
        }
        if after.lease != 0 {
            lease::attach(tree, after.lease, key)?;
        }
    }
    Ok(())
}

/// Writes the encoded `entry` of a key, which has these `fields`, and the key's hint.
#[inline(always)]
pub(super) fn write_entry(
    tree: &mut impl TreeWrite,
    key: &[u8],
    fields: LatestFields,
    entry: &[u8],
) -> Result<(), Error> {
    tree.insert(TreeId::Key, key, &[entry], !fields.tombstone)?;
    if let Some(hints) = tree.hints() {
        let hint = fields.latest.to_hint().filter(|_| !fields.tombstone);
        hints.slot(key).store(hint);
    }
    Ok(())
}

/// Returns the bytes that an event adds to [`Meta::live_bytes`].
pub(super) fn event_bytes(key_len: usize, value_len: usize) -> u64 {
    (key_len + value_len) as u64 + EVENT_COST
}

#[inline]
pub(super) fn value_len(value: Value<'_>) -> u32 {
    u32::try_from(value.len()).expect("requests are limited far below 4 GiB")
}

#[inline]
fn live(before: Option<LatestFields>) -> Option<KeyMetadata> {
    before
        .filter(|before| !before.tombstone)
        .map(KeyMetadata::from)
}
