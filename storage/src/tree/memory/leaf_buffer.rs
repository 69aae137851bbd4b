//! Newer values for the cells of a published leaf, so that an overwrite need not copy the leaf.
//!
//! Each value has the number of its transaction, and points to the cell's value before it. A reader
//! skips those that are newer than its root, so the root publishes them, too. See
//! docs/internals/decisions/apply.md.

use crate::page::{self, PAGE_SIZE, Page};
use std::cell::UnsafeCell;
use std::ptr::NonNull;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicPtr, AtomicU16, AtomicUsize};

/// The most leaves that have a buffer at a time.
const BUFFERS_MAX: usize = if cfg!(miri) { 16 } else { 8192 };
/// Later cells are not buffered. Only leaves with very short keys have them.
const CELLS: usize = 254;
const RECORDS_BYTES: usize = PAGE_SIZE - 2 * (2 + CELLS);
/// A record has its transaction (u64), the previous record (u16), a length (u16), and the value.
const RECORD_HEADER: usize = 12;
/// The position of no record.
const NONE: u16 = 0;

const _: () = assert!(size_of::<LeafBuffer>() == PAGE_SIZE);

/// The buffer of one leaf. It fills a frame, and any bytes are a valid value of this type.
#[repr(C)]
pub struct LeafBuffer {
    /// Where the next record begins. Invariant: no byte before it changes.
    end: AtomicU16,
    /// The free space of the leaf with its newest values. So merging never has to split it.
    free_space: AtomicU16,
    /// For each cell, the position of its newest record.
    newest: [AtomicU16; CELLS],
    records: UnsafeCell<[u8; RECORDS_BYTES]>,
}

/// The state of a buffer before a value was added.
#[derive(Debug, Clone, Copy)]
pub struct Undo {
    cell: u16,
    newest: u16,
    free_space: u16,
}

impl LeafBuffer {
    /// Returns the value of a cell after the transaction `txn`; `None` if the leaf has it.
    #[inline]
    pub fn value(&self, cell: usize, txn: u64) -> Option<&[u8]> {
        let mut at = self.newest.get(cell)?.load(Acquire);
        while at != NONE {
            let header = self.written(at.into(), RECORD_HEADER);
            let number = |at: usize| u16::from_le_bytes([header[at], header[at + 1]]);
            if u64::from_le_bytes(*header.first_chunk()?) <= txn {
                return Some(self.written(usize::from(at) + RECORD_HEADER, number(10).into()));
            }
            at = number(8);
        }
        None
    }

    /// Returns a part of a record that `newest` leads to.
    #[inline(always)]
    fn written(&self, at: usize, len: usize) -> &[u8] {
        assert!(at + len <= RECORDS_BYTES);
        // SAFETY: inside `records`. A record is complete before `newest` names it, and never changes.
        unsafe { std::slice::from_raw_parts(self.records.get().cast::<u8>().add(at), len) }
    }

    /// Returns the free space that the leaf has with its newest values.
    pub fn free_space(&self) -> usize {
        self.free_space.load(Relaxed).into()
    }

    /// Adds a value for a cell of `leaf`, unless the buffer or the leaf has no room for it.
    ///
    /// # Safety
    /// Only one thread, the writer's, may call this.
    #[inline]
    pub(super) unsafe fn push(
        &self,
        leaf: &Page,
        cell: usize,
        txn: u64,
        value: &[u8],
    ) -> Option<Undo> {
        let (newest, start) = (self.newest.get(cell)?, self.end.load(Relaxed));
        let old = (self.value(cell, txn)).unwrap_or_else(|| leaf.stored_value(cell));
        let free_space = (self.free_space() + old.len()).checked_sub(value.len())?;
        let len = RECORD_HEADER + value.len();
        if usize::from(start) + len > RECORDS_BYTES {
            return None;
        }
        let undo = Undo {
            cell: cell as u16,
            newest: newest.load(Relaxed),
            free_space: self.free_space.load(Relaxed),
        };
        // SAFETY: inside `records` by the check above. No reader reaches the bytes from `end` on.
        let record = unsafe {
            std::slice::from_raw_parts_mut(self.records.get().cast::<u8>().add(start.into()), len)
        };
        record[..8].copy_from_slice(&txn.to_le_bytes());
        record[8..10].copy_from_slice(&undo.newest.to_le_bytes());
        record[10..12].copy_from_slice(&(value.len() as u16).to_le_bytes());
        record[RECORD_HEADER..].copy_from_slice(value);
        self.end.store(start + len as u16, Relaxed);
        self.free_space.store(free_space as u16, Relaxed);
        newest.store(start, Release);
        Some(undo)
    }

    /// Takes back the newest value. Its record stays, because a reader may be skipping it.
    pub(super) fn undo(&self, undo: Undo) {
        self.newest[usize::from(undo.cell)].store(undo.newest, Release);
        self.free_space.store(undo.free_space, Relaxed);
    }

    /// Prefetches what [`LeafBuffer::prefetch_records`] reads.
    #[inline(always)]
    pub fn prefetch_cell(&self, cell: usize) {
        page::prefetch(self.end.as_ptr().cast());
        page::prefetch(self.newest.as_ptr().wrapping_add(cell).cast());
    }

    /// Prefetches the newest record of a cell, and the place of the next one.
    #[inline(always)]
    pub fn prefetch_records(&self, cell: usize) {
        for at in self.newest.get(cell).into_iter().chain([&self.end]) {
            let record = (self.records.get().cast::<u8>()).wrapping_add(at.load(Relaxed).into());
            page::prefetch(record);
            page::prefetch(record.wrapping_add(3 * RECORD_HEADER));
        }
    }
}

#[derive(Default)]
struct Slot {
    /// The address of the leaf's frame; 0 if the slot is free.
    leaf: AtomicUsize,
    buffer: AtomicPtr<LeafBuffer>,
}

/// Finds buffers by the addresses of their leaves. A leaf whose slot is taken gets no buffer.
pub struct BufferTable(Box<[Slot]>);

impl BufferTable {
    pub fn new() -> BufferTable {
        BufferTable((0..BUFFERS_MAX).map(|_| Slot::default()).collect())
    }

    #[inline(always)]
    fn slot(&self, leaf: *const Page) -> &Slot {
        &self.0[leaf.addr() / PAGE_SIZE % BUFFERS_MAX]
    }

    /// Returns the buffer of a leaf, if it has one.
    #[inline(always)]
    pub fn get<'p>(&'p self, leaf: &'p Page) -> Option<&'p LeafBuffer> {
        let slot = self.slot(leaf);
        let has_buffer = slot.leaf.load(Acquire) == std::ptr::from_ref(leaf).addr();
        // SAFETY: the slot and the buffer last as long as the leaf's frame, which is borrowed.
        has_buffer.then(|| unsafe { &*slot.buffer.load(Relaxed) })
    }

    pub(super) fn is_free_for(&self, leaf: &Page) -> bool {
        self.slot(leaf).leaf.load(Relaxed) == 0
    }

    /// Makes a frame the empty buffer of a leaf.
    ///
    /// # Safety
    /// Nothing else may use the frame until [`BufferTable::detach`] returns it, which must be called
    /// exactly when the leaf's frame is freed.
    pub(super) unsafe fn attach(&self, leaf: &Page, frame: NonNull<u8>) {
        assert!(self.is_free_for(leaf), "page {} has no slot", leaf.id());
        // SAFETY: a frame is aligned and initialised, and no reader reaches this one yet.
        let buffer = unsafe { frame.cast::<LeafBuffer>().as_mut() };
        buffer.end = AtomicU16::new(NONE + 1);
        buffer.free_space = AtomicU16::new(leaf.free_space() as u16);
        buffer.newest = [const { AtomicU16::new(NONE) }; CELLS];
        let slot = self.slot(leaf);
        slot.buffer.store(frame.as_ptr().cast(), Relaxed);
        slot.leaf.store(std::ptr::from_ref(leaf).addr(), Release);
    }

    /// Returns the frame of the buffer that belongs to a freed frame, if there is one.
    pub(super) fn detach(&self, freed: NonNull<u8>) -> Option<NonNull<u8>> {
        let slot = self.slot(freed.as_ptr().cast());
        if slot.leaf.load(Relaxed) != freed.addr().get() {
            return None;
        }
        slot.leaf.store(0, Release);
        NonNull::new(slot.buffer.load(Relaxed).cast())
    }
}
