//! The layout of a tree page, and reading it.
//!
//! ```text
//!  0  u8   kind      'L' leaf, 'B' branch
//!  1  u8   level     0 for a leaf, else one more than the children's
//!  2  u16  count     cells
//!  4  u16  heap      offset of the lowest byte that belongs to a cell
//!  6  u16  dead      bytes between `heap` and the end that belong to no cell
//!  8  u64  id        the page's own number in the file
//! 16  u64  txn       the transaction that made the page
//! 24  u16 x count    slots: offsets of the cells, in ascending order of keys
//! ..  free
//! heap .. 4096       cells, in any order
//!
//! leaf cell           branch cell
//!  0  u8  flags        0  u8  flags
//!  1  u16 key bytes    1  u16 key bytes
//!  3  u16 value bytes  3  u64 child page
//!  5  key, value      11  u32 CRC32 of the child page
//!                     15  u64 counted entries below the child
//!                     23  key
//! ```
//!
//! A key of more than [`super::KEY_INLINE_MAX`] bytes is stored as a blob pointer and its first
//! [`super::KEY_PREFIX`] bytes; a value of more than [`super::VALUE_INLINE_MAX`] bytes is stored as
//! a blob pointer alone. The key of a branch's first cell is empty and stands for minus infinity.

use super::format::{
    BRANCH_CELL_HEADER, COUNTED, KEY_BLOB, LEAF_CELL_HEADER, PAGE_BODY, PAGE_HEADER, PAGE_SIZE,
    VALUE_BLOB,
};
use super::id::PageId;
use super::pointer::{Blob, Child, bytes_at};
use rkyv::Portable;
use rkyv::bytecheck::CheckBytes;
use rkyv::primitive::{ArchivedU16, ArchivedU64};

const _: () = assert!(size_of::<Page>() == PAGE_SIZE);
const _: () = assert!(align_of::<Page>() == 1);

/// A tree page: an archive whose root is the whole page.
///
/// Any 4096 bytes are a valid value of this type; [`super::verify`] checks whether they are a
/// well-formed page. A page in the map may be damaged after that check, so the methods that readers
/// use never panic: what lies outside the page reads as empty, or as 0.
#[derive(Clone, Copy, Portable, CheckBytes)]
#[bytecheck(crate = rkyv::bytecheck)]
#[repr(C)]
pub struct Page {
    pub(super) kind: u8,
    pub(super) level: u8,
    pub(super) count: ArchivedU16,
    pub(super) heap: ArchivedU16,
    pub(super) dead: ArchivedU16,
    pub(super) id: ArchivedU64,
    pub(super) txn: ArchivedU64,
    pub(super) body: [u8; PAGE_BODY],
}

#[inline(always)]
pub(super) fn u16_at(bytes: &[u8], at: usize) -> usize {
    usize::from(u16::from_le_bytes(bytes_at(bytes, at)))
}

impl Page {
    /// Returns the number of cells.
    #[inline(always)]
    pub fn count(&self) -> usize {
        usize::from(self.count.to_native())
    }

    /// Returns the page's level; 0 for a leaf.
    #[inline(always)]
    pub fn level(&self) -> u8 {
        self.level
    }

    /// Returns whether this is a leaf.
    #[inline(always)]
    pub fn is_leaf(&self) -> bool {
        self.level == 0
    }

    /// Returns the page's own id.
    #[inline(always)]
    pub fn id(&self) -> PageId {
        PageId::new(self.id.to_native())
    }

    /// Returns whether the header is that of a stored page with this id and level.
    #[inline(always)]
    pub fn has_header(&self, id: PageId, level: u8) -> bool {
        self.id() == id && self.level == level && (1..=PAGE_BODY / 2).contains(&self.count())
    }

    /// Returns the transaction that wrote the page.
    #[inline(always)]
    pub fn txn(&self) -> u64 {
        self.txn.to_native()
    }

    /// Returns the offset of the lowest cell.
    #[inline(always)]
    pub fn heap(&self) -> usize {
        usize::from(self.heap.to_native())
    }

    /// Returns the number of bytes in the heap that belong to no cell.
    #[inline(always)]
    pub fn dead(&self) -> usize {
        usize::from(self.dead.to_native())
    }

    /// Returns the number of bytes between the slots and the heap.
    #[inline(always)]
    pub fn gap(&self) -> usize {
        self.heap().saturating_sub(PAGE_HEADER + 2 * self.count())
    }

    /// Returns the number of free bytes, for cells and their slots. [`Page::compact`] joins them.
    #[inline(always)]
    pub fn free_space(&self) -> usize {
        self.gap() + self.dead()
    }

    /// Returns the number of bytes used by cells and their slots.
    #[inline(always)]
    pub fn used(&self) -> usize {
        PAGE_BODY.saturating_sub(self.free_space())
    }

    #[inline(always)]
    pub(super) fn slot(&self, index: usize) -> usize {
        u16_at(&self.body, (2 * index).min(PAGE_BODY - 2))
    }

    /// Returns the cell's bytes from its header to the end of the page.
    #[inline(always)]
    pub(super) fn cell_to_end(&self, index: usize) -> &[u8] {
        let start = self.slot(index).wrapping_sub(PAGE_HEADER);
        self.body.get(start..).unwrap_or_default()
    }

    #[inline(always)]
    pub(super) fn cell_header(&self) -> usize {
        if self.is_leaf() {
            LEAF_CELL_HEADER
        } else {
            BRANCH_CELL_HEADER
        }
    }

    /// Returns the cell's flags.
    #[inline(always)]
    pub fn flags(&self, index: usize) -> u8 {
        self.cell_to_end(index).first().copied().unwrap_or(0)
    }

    /// Returns the key as stored: the key itself, or a blob pointer and a prefix.
    #[inline(always)]
    pub fn stored_key(&self, index: usize) -> &[u8] {
        let cell = self.cell_to_end(index);
        let cell_header = self.cell_header();
        cell.get(cell_header..cell_header + u16_at(cell, 1))
            .unwrap_or_default()
    }

    /// Returns the blob that holds the key, if the key is long.
    #[inline(always)]
    pub fn key_blob(&self, index: usize) -> Option<Blob> {
        if self.flags(index) & KEY_BLOB == 0 {
            return None;
        }
        Some(Blob::decode(self.stored_key(index)))
    }

    /// Returns the value as stored: the value itself, or a blob pointer. Leaves only.
    #[inline(always)]
    pub fn stored_value(&self, index: usize) -> &[u8] {
        let cell = self.cell_to_end(index);
        let start = LEAF_CELL_HEADER + u16_at(cell, 1);
        cell.get(start..start + u16_at(cell, 3)).unwrap_or_default()
    }

    /// Returns the blob that holds the value, if the value is long. Leaves only.
    #[inline(always)]
    pub fn value_blob(&self, index: usize) -> Option<Blob> {
        if self.flags(index) & VALUE_BLOB == 0 {
            return None;
        }
        Some(Blob::decode(self.stored_value(index)))
    }

    /// Returns the child pointer. Branches only.
    #[inline(always)]
    pub fn child(&self, index: usize) -> Child {
        Child::decode(self.cell_to_end(index).get(3..).unwrap_or_default())
    }

    /// Returns the cell's size in bytes, without its slot.
    #[inline(always)]
    pub(super) fn cell_size(&self, index: usize) -> usize {
        let cell = self.cell_to_end(index);
        if self.is_leaf() {
            LEAF_CELL_HEADER + u16_at(cell, 1) + u16_at(cell, 3)
        } else {
            BRANCH_CELL_HEADER + u16_at(cell, 1)
        }
    }

    /// Returns the whole cell.
    pub fn cell(&self, index: usize) -> &[u8] {
        &self.cell_to_end(index)[..self.cell_size(index)]
    }

    /// Returns whether no key or value is stored in a blob.
    pub fn has_only_short_entries(&self) -> bool {
        (0..self.count()).all(|index| self.flags(index) & !COUNTED == 0)
    }

    /// Returns the number of counted entries below this page.
    pub fn counted(&self) -> u64 {
        self.counted_before(self.count())
    }

    /// Returns the number of counted entries in or below the cells before `index`.
    pub fn counted_before(&self, index: usize) -> u64 {
        if self.is_leaf() {
            (0..index).map(|i| u64::from(self.flags(i) & COUNTED)).sum()
        } else {
            (0..index).fold(0, |sum: u64, i| sum.wrapping_add(self.child(i).counted))
        }
    }
}
