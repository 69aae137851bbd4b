//! Keeps the key entries of a restore in memory, and writes them to the key tree in key order.
//!
//! See docs/internals/decisions/restore.md.

use super::error::Error;
use super::event::Event;
use super::jump::Digits;
use super::lease;
use super::meta::Meta;
use super::record::LatestView;
use super::restore::append_restored;
use super::varint::FixedBuf;
use super::write::{read_entry, write_entry};
use crate::tree::TreeWrite;
use foldhash::quality::FixedState;
use hashbrown::HashTable;
use std::hash::BuildHasher;
use std::vec;

/// The memory for a key in addition to its bytes and its entry: its record, and either its slot in the
/// index, or its places in the lists of [`SortedKeys`].
const KEY_OVERHEAD_BYTES: usize = size_of::<Record>() + 32;
/// The filter takes one part in this many of the table's memory, in addition to it.
const FILTER_SHARE: usize = 16;
/// The number of bits that a key sets in the filter.
const FILTER_KEY_BITS: u32 = 4;
/// Keys are compared as a whole if only this many of them begin alike.
const COMPARED_KEYS_MAX: usize = 8;
/// Keys are compared as a whole if they share this many bytes. That bounds the recursion of the sort.
const SHARED_BYTES_MAX: usize = 256;

/// Restores a history into a store without keys, with the same result as [`super::restore_event`].
///
/// Events are written at once. The entries of their keys, and the leases' lists of keys, change only when
/// the table is [drained](KeyTable::drain). So the caller must drain it before anything else uses these,
/// and nothing else may add a key to the store.
pub struct KeyTable {
    bytes_max: usize,
    hasher: FixedState,
    index: HashTable<Slot>,
    entries: Entries,
    /// The keys that were drained.
    filter: Filter,
}

struct Slot {
    /// The hash of the key, so that the index grows without reading any key.
    hash: u32,
    record: u32,
}

/// Spreads a hash over 64 bits, because the index and the filter use the highest ones.
#[inline]
fn widen(hash: u32) -> u64 {
    u64::from(hash).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

impl KeyTable {
    /// Creates a table that is full at about `bytes_max`, which must be below 2 GiB. A random `seed`
    /// keeps the authors of the keys from making their hashes collide; it changes no result.
    pub fn new(bytes_max: usize, seed: u64) -> KeyTable {
        KeyTable {
            bytes_max,
            hasher: FixedState::with_seed(seed),
            index: HashTable::new(),
            entries: Entries::default(),
            filter: Filter::default(),
        }
    }

    /// Returns whether there is nothing to drain.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.entries.records.is_empty()
    }

    /// Returns whether the table must be drained before the next change is added.
    #[inline]
    pub fn is_full(&self) -> bool {
        let Entries { records, bytes } = &self.entries;
        bytes.len() + records.len() * KEY_OVERHEAD_BYTES >= self.bytes_max
    }

    /// Writes the event of a change, and keeps the entry of its key. Refuses the same changes as
    /// [`super::restore_event`].
    pub fn add(
        &mut self,
        tree: &mut impl TreeWrite,
        meta: &mut Meta,
        event: &Event<'_>,
    ) -> Result<(), Error> {
        let key = event.key;
        let hash = self.hasher.hash_one(key) as u32;
        let has_key = |slot: &Slot| slot.hash == hash && self.entries.key(slot.record) == key;
        let found = self.index.find(widen(hash), has_key).map(|it| it.record);
        let mut digits = Digits::new();
        let before = match found {
            Some(record) => {
                let entry = self.entries.decode(record)?;
                entry.read_digits(key, &mut digits)?;
                Some(entry.fields)
            }
            None if self.filter.may_contain(hash) => read_entry(tree, key, &mut digits)?,
            None => None,
        };
        let after = append_restored(tree, meta, event, before, &mut digits)?;
        let record = found.unwrap_or_else(|| {
            let record = self.entries.push(key, before.map_or(0, |it| it.lease));
            let slot = Slot { hash, record };
            self.index
                .insert_unique(widen(hash), slot, |slot| widen(slot.hash));
            record
        });
        let mut entry = FixedBuf::new();
        after.encode(&digits, &mut entry);
        self.entries.set_entry(record, entry.as_slice());
        Ok(())
    }

    /// Empties the table. The caller must write all of the result before it adds another change.
    pub fn drain(&mut self) -> Result<SortedKeys, Error> {
        if self.filter.0.is_empty() {
            self.filter = Filter::new(self.bytes_max / FILTER_SHARE);
        }
        for slot in std::mem::take(&mut self.index) {
            self.filter.insert(slot.hash);
        }
        let entries = std::mem::take(&mut self.entries);
        let mut order = Vec::from_iter(entries.numbers().map(|record| (0_u64, record)));
        entries.sort(&mut order, 0);
        Ok(SortedKeys {
            order: order.into_iter(),
            lease_changes: entries.lease_changes()?.into_iter(),
            entries,
        })
    }
}

/// What a [`KeyTable`] has yet to write to the trees, in the order of their keys.
#[must_use]
pub struct SortedKeys {
    entries: Entries,
    order: vec::IntoIter<SortItem>,
    lease_changes: vec::IntoIter<LeaseChange>,
}

impl SortedKeys {
    /// Makes the next change of the trees; returns `false` if none was left.
    pub fn write_next(&mut self, tree: &mut impl TreeWrite) -> Result<bool, Error> {
        let entries = &self.entries;
        if let Some((_, record)) = self.order.next() {
            let fields = entries.decode(record)?.fields;
            write_entry(tree, entries.key(record), fields, entries.entry(record))?;
        } else if let Some(change) = self.lease_changes.next() {
            let key = entries.key(change.record);
            if change.attaches {
                lease::attach(tree, change.lease, key)?;
            } else {
                lease::detach(tree, change.lease, key)?;
            }
        } else {
            return Ok(false);
        }
        Ok(true)
    }
}

/// Eight bytes of a key as a number, and the number of its record.
type SortItem = (u64, u32);

/// A key that joins or leaves the list of a lease.
struct LeaseChange {
    lease: i64,
    record: u32,
    attaches: bool,
}

/// Keys and their encoded entries. All share one buffer, because an allocation for each would take
/// more time and memory than the key itself.
#[derive(Default)]
struct Entries {
    records: Vec<Record>,
    bytes: Vec<u8>,
}

/// Where a key and its entry lie in [`Entries::bytes`].
struct Record {
    key_start: u32,
    key_len: u32,
    entry_start: u32,
    entry_len: u16,
    entry_capacity: u16,
    /// The lease that lists the key in the state tree; 0 means none.
    listed_by: i64,
}

#[inline]
fn narrow(number: usize) -> u32 {
    u32::try_from(number).expect("a full table is drained")
}

impl Entries {
    fn numbers(&self) -> std::ops::Range<u32> {
        0..narrow(self.records.len())
    }

    #[inline]
    fn key(&self, record: u32) -> &[u8] {
        let record = &self.records[record as usize];
        &self.bytes[record.key_start as usize..][..record.key_len as usize]
    }

    #[inline]
    fn entry(&self, record: u32) -> &[u8] {
        let record = &self.records[record as usize];
        &self.bytes[record.entry_start as usize..][..usize::from(record.entry_len)]
    }

    #[inline]
    fn decode(&self, record: u32) -> Result<LatestView<'_>, Error> {
        LatestView::decode(self.key(record), self.entry(record))
    }

    /// Adds a key, which has no entry yet; returns the number of its record.
    fn push(&mut self, key: &[u8], listed_by: i64) -> u32 {
        self.records.push(Record {
            key_start: narrow(self.bytes.len()),
            key_len: narrow(key.len()),
            entry_start: 0,
            entry_len: 0,
            entry_capacity: 0,
            listed_by,
        });
        self.bytes.extend_from_slice(key);
        narrow(self.records.len() - 1)
    }

    fn set_entry(&mut self, record: u32, entry: &[u8]) {
        let record = &mut self.records[record as usize];
        record.entry_len = u16::try_from(entry.len()).expect("an entry is short");
        // An entry grows with the history of its key. Its capacity at least doubles each time, so the
        // space that it leaves behind is less than the capacity that it has.
        if record.entry_len > record.entry_capacity {
            record.entry_capacity = record.entry_len.next_power_of_two();
            record.entry_start = narrow(self.bytes.len());
            let end = self.bytes.len() + usize::from(record.entry_capacity);
            self.bytes.resize(end, 0);
        }
        self.bytes[record.entry_start as usize..][..entry.len()].copy_from_slice(entry);
    }

    /// Sorts keys that agree in their first `shared` bytes, if zeros extend the shorter ones.
    ///
    /// To compare two keys would wait for memory twice. So they are sorted by copies of their next eight
    /// bytes, and those that agree in these are sorted again.
    fn sort(&self, items: &mut [SortItem], shared: usize) {
        if items.len() <= COMPARED_KEYS_MAX || shared >= SHARED_BYTES_MAX {
            items.sort_unstable_by_key(|item| self.key(item.1));
            return;
        }
        for (number, record) in items.iter_mut() {
            let rest = self.key(*record).get(shared..).unwrap_or_default();
            let mut bytes = [0_u8; size_of::<u64>()];
            let len = rest.len().min(bytes.len());
            bytes[..len].copy_from_slice(&rest[..len]);
            *number = u64::from_be_bytes(bytes);
        }
        items.sort_unstable_by_key(|item| item.0);
        for alike in items.chunk_by_mut(|a, b| a.0 == b.0) {
            self.sort(alike, shared + size_of::<u64>());
        }
    }

    /// Returns how the leases' lists of keys have to change, in the order of the state tree.
    fn lease_changes(&self) -> Result<Vec<LeaseChange>, Error> {
        let mut changes = Vec::new();
        for record in self.numbers() {
            let was = self.records[record as usize].listed_by;
            let is = self.decode(record)?.fields.lease;
            for (lease, attaches) in [(was, false), (is, true)] {
                if was != is && lease != 0 {
                    changes.push(LeaseChange {
                        lease,
                        record,
                        attaches,
                    });
                }
            }
        }
        changes.sort_unstable_by_key(|change| (change.lease as u64, self.key(change.record)));
        Ok(changes)
    }
}

/// A Bloom filter, in which all bits of a key lie in one word. It spares most new keys the search in
/// the key tree. It has no words before its first key.
#[derive(Default)]
struct Filter(Vec<u64>);

impl Filter {
    fn new(bytes: usize) -> Filter {
        Filter(vec![0; (bytes / size_of::<u64>()).max(1)])
    }

    /// Returns the index of a key's word, and its bits in that word.
    #[inline]
    fn place(&self, hash: u32) -> (usize, u64) {
        let index = (u64::from(hash) * self.0.len() as u64) >> u32::BITS;
        let bit = |number: u32| 1_u64 << ((widen(hash) >> (58 - 6 * number)) % 64);
        let bits = (0..FILTER_KEY_BITS).fold(0, |bits, number| bits | bit(number));
        (index as usize, bits)
    }

    fn insert(&mut self, hash: u32) {
        let (index, bits) = self.place(hash);
        self.0[index] |= bits;
    }

    #[inline]
    fn may_contain(&self, hash: u32) -> bool {
        let (index, bits) = self.place(hash);
        self.0.get(index).is_some_and(|word| word & bits == bits)
    }
}
