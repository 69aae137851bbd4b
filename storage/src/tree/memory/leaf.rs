//! A leaf of the write buffer, to which the writer appends while readers use it.
//!
//! ```text
//! header | slots, which grow upwards | free | records, which grow downwards
//! ```
//!
//! Each key has a *slot*: one atomic word with the key's head, its newest record, and the slot of the next
//! key. So the slots form a sorted list, which begins at slot 0. Those with which the leaf was built also
//! lie in key order, and serve as the list's index.
//!
//! The writer fills free bytes, and then links them with one release store. It never changes a record
//! again, so a reader that has loaded a slot may read its record, all earlier records, and the next slot.
//! The reader skips the records that are newer than its root. An abort unlinks its records before the
//! next root is published: readers of later roots cannot reach them, and all others skip them.

use super::sync::{AtomicU64, Ordering, track_read, track_write};
use crate::page::{CACHE_LINE, prefetch, prefetch_lines, prefix_len};
use crate::tree::write_buffer::node::{NodeKind, head_after};
use crate::tree::write_buffer::record::{NewRecord, Record};
use std::marker::PhantomData;
use std::ptr::NonNull;

const LEAF_BYTES: usize = NodeKind::Leaf.bytes();
/// The bytes that a key takes beside its records.
pub const SLOT_BYTES: usize = size_of::<AtomicU64>();
const SLOTS_AT: usize = size_of::<Header>() + size_of::<Usage>();
/// The bytes for the slots and the records of keys.
pub const LEAF_CAPACITY: usize = LEAF_BYTES - SLOTS_AT - SLOT_BYTES;
/// The header and the slots of a leaf with short keys usually fit into this many bytes.
const SEARCHED_BYTES: usize = 8 * CACHE_LINE;

/// The part of a leaf's header that never changes once the leaf is published.
struct Header {
    /// The transaction that has built the leaf.
    txn: u64,
    /// The number of keys whose slots serve as the index.
    sorted: u16,
    /// The length of the common prefix of its initial keys.
    prefix_len: u16,
    /// The offset of the first record with which it was built.
    first_record: u16,
}

/// The part of the header that only the writer accesses.
struct Usage {
    /// The newest transaction that has changed the leaf.
    last_txn: u64,
    slots: u16,
    /// The offset of the newest record.
    records_at: u16,
}

/// Names a slot of the leaf from which it was read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SlotId(u16);

impl SlotId {
    /// The slot that has no key, and begins the list. As a link, it ends the list.
    pub const START: SlotId = SlotId(0);

    pub fn index(self) -> usize {
        self.0.into()
    }
}

/// What a slot held when it was loaded.
#[derive(Clone, Copy)]
pub struct Slot {
    pub id: SlotId,
    pub head: u32,
    record: u16,
    next: SlotId,
}

impl Slot {
    #[inline(always)]
    fn to_word(self) -> u64 {
        u64::from(self.head) | u64::from(self.record) << 32 | u64::from(self.next.0) << 48
    }
}

/// Reads a leaf.
#[derive(Clone, Copy)]
pub struct Leaf<'a> {
    start: NonNull<u8>,
    memory: PhantomData<&'a [u8]>,
}

impl<'a> Leaf<'a> {
    /// # Safety
    /// `start` is the memory of a leaf that [`LeafWriter::build`] has filled, and that is not freed during
    /// `'a`. The value is asked only for its own slots.
    #[inline(always)]
    pub(super) unsafe fn new(start: NonNull<u8>) -> Leaf<'a> {
        let memory = PhantomData;
        Leaf { start, memory }
    }

    #[inline(always)]
    fn header(self) -> &'a Header {
        track_read(self.start.as_ptr());
        // SAFETY: the header begins the leaf, and changes only while its writer has the only access.
        unsafe { self.start.cast().as_ref() }
    }

    #[inline(always)]
    fn address(self, offset: usize) -> *mut u8 {
        self.start.as_ptr().wrapping_add(offset)
    }

    #[inline(always)]
    fn slot_address(self, id: SlotId) -> *mut AtomicU64 {
        self.address(SLOTS_AT + id.index() * SLOT_BYTES).cast()
    }

    #[inline(always)]
    fn word(self, id: SlotId) -> &'a AtomicU64 {
        // SAFETY: an id comes from the header or from a link, so its slot was initialised before, and is
        // accessed only atomically since.
        unsafe { &*self.slot_address(id) }
    }

    #[inline(always)]
    fn record_at(self, offset: u16) -> Record<'a> {
        let offset = usize::from(offset);
        assert!(offset <= LEAF_BYTES, "the slot belongs to this leaf");
        track_read(self.address(offset));
        // SAFETY: an offset comes from the header or from a slot, so the bytes from there to the end of
        // the leaf were written before, and never change.
        Record(unsafe { std::slice::from_raw_parts(self.address(offset), LEAF_BYTES - offset) })
    }

    /// Returns the transaction that has built the leaf.
    #[inline(always)]
    pub fn txn(self) -> u64 {
        self.header().txn
    }

    /// Returns the prefix after which the heads of keys begin.
    #[inline(always)]
    pub fn prefix(self) -> &'a [u8] {
        match self.header().prefix_len {
            0 => &[],
            len => &self.record_at(self.header().first_record).key()[..len.into()],
        }
    }

    /// Returns the number of slots that lie in key order, with [`SlotId::START`].
    #[inline(always)]
    pub fn sorted_slots(self) -> usize {
        usize::from(self.header().sorted) + 1
    }

    /// Loads one of these slots.
    #[inline(always)]
    pub fn sorted_slot(self, index: usize) -> Slot {
        assert!(
            index < self.sorted_slots(),
            "the leaf was built with this slot"
        );
        self.slot(SlotId(index as u16))
    }

    #[inline(always)]
    pub fn slot(self, id: SlotId) -> Slot {
        let word = self.word(id).load(Ordering::Acquire);
        Slot {
            id,
            head: word as u32,
            record: (word >> 32) as u16,
            next: SlotId((word >> 48) as u16),
        }
    }

    /// Loads the slot of the next key.
    #[inline(always)]
    pub fn next(self, slot: Slot) -> Option<Slot> {
        (slot.next != SlotId::START).then(|| self.slot(slot.next))
    }

    /// Returns the newest record of a key, which may belong to the open transaction.
    #[inline(always)]
    pub fn newest(self, slot: Slot) -> Record<'a> {
        self.record_at(slot.record)
    }

    /// Returns the record of a key that readers of the transaction `txn` see.
    #[inline(always)]
    pub fn visible(self, slot: Slot, txn: u64) -> Option<Record<'a>> {
        debug_assert!(self.txn() <= txn, "a root reaches no newer leaf");
        self.newest(slot).as_of(txn - self.txn())
    }

    /// Prefetches the header, the slots and the prefix, without waiting for any of them.
    #[inline(always)]
    pub fn prefetch_slots(self) {
        prefetch_lines(self.start.as_ptr(), 0..SEARCHED_BYTES);
        prefetch(self.address(LEAF_BYTES - 1));
    }

    /// Prefetches a short record.
    #[inline(always)]
    pub fn prefetch_record(self, slot: Slot) {
        prefetch_lines(self.address(slot.record.into()), 0..2 * CACHE_LINE);
    }

    pub fn prefetch_whole(self) {
        prefetch_lines(self.start.as_ptr(), 0..LEAF_BYTES);
    }
}

/// Changes a leaf for the open transaction.
pub struct LeafWriter<'a> {
    leaf: Leaf<'a>,
    usage: &'a mut Usage,
    txn: u64,
}

impl<'a> LeafWriter<'a> {
    /// # Safety
    /// The leaf has no other writer during `'a`.
    #[inline(always)]
    pub(super) unsafe fn new(leaf: Leaf<'a>, txn: u64) -> LeafWriter<'a> {
        // SAFETY: this part follows the header, any bytes are valid for it, and readers never access it.
        let usage = unsafe { &mut *leaf.address(size_of::<Header>()).cast() };
        LeafWriter { leaf, usage, txn }
    }

    /// Builds a leaf from copies of records, whose keys ascend.
    ///
    /// # Safety
    /// `start` is the initialised memory of a leaf, which nobody else accesses.
    pub(super) unsafe fn build<'r>(
        start: NonNull<u8>,
        txn: u64,
        records: impl DoubleEndedIterator<Item = Record<'r>> + ExactSizeIterator + Clone,
    ) {
        let ends = records.clone().next().zip(records.clone().next_back());
        let shared = ends.map_or(0, |(first, last)| prefix_len(first.key(), last.key()));
        let sorted = records.len() as u16;
        let header = Header {
            txn,
            sorted,
            prefix_len: shared as u16,
            first_record: (LEAF_BYTES - ends.map_or(0, |(first, _)| first.copy_len())) as u16,
        };
        track_write(start.as_ptr());
        // SAFETY: by the contract of this function. The writer below reads no slot and no record.
        let mut writer = unsafe {
            start.cast().write(header);
            LeafWriter::new(Leaf::new(start), txn)
        };
        *writer.usage = Usage {
            last_txn: txn,
            slots: 0,
            records_at: LEAF_BYTES as u16,
        };
        let link_after = |index| {
            if index < sorted {
                SlotId(index + 1)
            } else {
                SlotId::START
            }
        };
        writer.add_slot(0, link_after(0));
        for (index, record) in (1..).zip(records) {
            record.copy_to(writer.add_record(record.copy_len()));
            writer.add_slot(head_after(record.key(), shared), link_after(index));
        }
    }

    /// Returns the newest transaction that has changed the leaf.
    #[inline(always)]
    pub fn last_txn(&self) -> u64 {
        self.usage.last_txn
    }

    #[inline(always)]
    fn free_bytes(&self) -> usize {
        usize::from(self.usage.records_at) - SLOTS_AT - usize::from(self.usage.slots) * SLOT_BYTES
    }

    /// Returns the stamp of the open transaction; `None` if the leaf is too old for it.
    #[inline(always)]
    fn stamp(&self) -> Option<u16> {
        u16::try_from(self.txn - self.leaf.txn()).ok()
    }

    #[inline(always)]
    pub fn can_append(&self, record: NewRecord<'_>) -> bool {
        record.len() + SLOT_BYTES <= self.free_bytes() && self.stamp().is_some()
    }

    /// Prefetches the place of the next record.
    #[inline(always)]
    pub fn prefetch_free(&self) {
        let end = self.leaf.address(self.usage.records_at.into());
        prefetch(end.wrapping_sub(1));
        prefetch(end.wrapping_sub(CACHE_LINE));
    }

    /// Appends the first record of a key that follows the one in `previous`.
    #[inline(always)]
    pub fn insert_after(&mut self, previous: SlotId, head: u32, record: NewRecord<'_>) {
        let previous = self.leaf.slot(previous);
        self.append(record, 0);
        let next = self.add_slot(head, previous.next);
        self.publish(Slot { next, ..previous });
    }

    /// Appends a newer record of the key in a slot.
    #[inline(always)]
    pub fn overwrite(&mut self, id: SlotId, record: NewRecord<'_>) {
        let slot = self.leaf.slot(id);
        self.append(
            record,
            slot.record - self.usage.records_at + record.len() as u16,
        );
        let record = self.usage.records_at;
        self.publish(Slot { record, ..slot });
    }

    /// Unlinks the key after `previous`. Returns `false`, and changes nothing, if the leaf is published, or
    /// if that is its only key.
    pub fn remove_after(&mut self, previous: SlotId) -> bool {
        let previous = self.leaf.slot(previous);
        let Slot { id, next, .. } = self.leaf.slot(previous.next);
        if self.leaf.txn() != self.txn || (previous.id == SlotId::START && next == SlotId::START) {
            return false;
        }
        self.publish(Slot { next, ..previous });
        // SAFETY: no reader reaches a leaf of the open transaction, and nothing borrows its header.
        let header: &mut Header = unsafe { self.leaf.start.cast().as_mut() };
        // A search must not begin at the unlinked slot.
        header.sorted = header.sorted.min(id.0 - 1);
        true
    }

    /// Unlinks the records of the open transaction from a published leaf. Their bytes stay in use, because
    /// readers may have reached them.
    pub(super) fn abort(&mut self) {
        let mut previous = self.leaf.slot(SlotId::START);
        while let Some(slot) = self.leaf.next(previous) {
            if let Some(Record(committed)) = self.leaf.visible(slot, self.txn - 1) {
                let record = (LEAF_BYTES - committed.len()) as u16;
                previous = Slot { record, ..slot };
                if record != slot.record {
                    self.publish(previous);
                }
            } else {
                previous.next = slot.next;
                self.publish(previous);
            }
        }
    }

    #[inline(always)]
    fn append(&mut self, record: NewRecord<'_>, link: u16) {
        let stamp = self.stamp().expect("the caller has checked `can_append`");
        record.encode(stamp, link, self.add_record(record.len()));
        self.usage.last_txn = self.txn;
    }

    /// Takes free bytes for a record.
    #[inline(always)]
    fn add_record(&mut self, len: usize) -> &mut [u8] {
        assert!(len <= self.free_bytes(), "the leaf is full");
        self.usage.records_at -= len as u16;
        let start = self.leaf.address(self.usage.records_at.into());
        track_write(start);
        // SAFETY: the bytes lie in the leaf and were free, so no slot leads to them.
        unsafe { std::slice::from_raw_parts_mut(start, len) }
    }

    /// Adds a slot for the record that was added last.
    #[inline(always)]
    fn add_slot(&mut self, head: u32, next: SlotId) -> SlotId {
        assert!(SLOT_BYTES <= self.free_bytes(), "the leaf is full");
        let slot = Slot {
            id: SlotId(self.usage.slots),
            head,
            record: self.usage.records_at,
            next,
        };
        self.usage.slots += 1;
        // SAFETY: the bytes are aligned, lie in the leaf and were free, so no reader has this id.
        unsafe {
            self.leaf
                .slot_address(slot.id)
                .write(AtomicU64::new(slot.to_word()))
        };
        slot.id
    }

    #[inline(always)]
    fn publish(&mut self, slot: Slot) {
        assert!(
            slot.id.0 < self.usage.slots,
            "the slot belongs to this leaf"
        );
        self.leaf
            .word(slot.id)
            .store(slot.to_word(), Ordering::Release);
    }
}
