//! Changing a page. The caller must own the page: no reader may see it.

use super::cast::{as_bytes, page_mut, page_ref};
use super::format::{
    BLOB_BYTES, BRANCH, BRANCH_CELL_HEADER, COUNTED, KEY_BLOB, LEAF, LEAF_CELL_HEADER, PAGE_BODY,
    PAGE_HEADER, PAGE_SIZE, PageBytes,
};
use super::id::PageId;
use super::layout::Page;
use super::pointer::{Blob, Child, PagePointer};
use std::ops::Range;

impl Page {
    /// Initialises an empty page.
    pub fn init(&mut self, id: PageId, txn: u64, level: u8) {
        self.kind = if level == 0 { LEAF } else { BRANCH };
        self.level = level;
        self.count = 0.into();
        self.heap = (PAGE_SIZE as u16).into();
        self.dead = 0.into();
        self.id = id.number().into();
        self.txn = txn.into();
        self.body.fill(0);
    }

    /// Sets the id and transaction of a copied page.
    pub fn set_identity(&mut self, id: PageId, txn: u64) {
        self.id = id.number().into();
        self.txn = txn.into();
    }

    fn set_slot(&mut self, index: usize, offset: usize) {
        self.body[2 * index..2 * index + 2].copy_from_slice(&(offset as u16).to_le_bytes());
    }

    /// Inserts `cell` before the cell at `index`. Returns `false`, and changes nothing, if it does
    /// not fit.
    #[must_use]
    #[inline]
    pub fn insert(&mut self, index: usize, cell: &[u8]) -> bool {
        let count = self.count();
        debug_assert!(index <= count);
        let need = cell.len() + 2;
        if need > self.gap() {
            if need > self.free_space() {
                return false;
            }
            self.compact();
        }
        let heap = self.heap() - cell.len();
        self.body[heap - PAGE_HEADER..heap - PAGE_HEADER + cell.len()].copy_from_slice(cell);
        if index < count {
            self.body.copy_within(2 * index..2 * count, 2 * index + 2);
        }
        self.set_slot(index, heap);
        self.count = ((count + 1) as u16).into();
        self.heap = (heap as u16).into();
        true
    }

    /// Returns whether a branch has space for a child whose key has this length.
    pub fn can_add_child(&self, key_len: usize) -> bool {
        BRANCH_CELL_HEADER + key_len + 2 <= self.free_space()
    }

    /// Returns whether [`Page::push`] has space for a key and a value of these lengths.
    #[inline]
    pub fn can_push(&self, key_len: usize, value_len: usize) -> bool {
        LEAF_CELL_HEADER + key_len + value_len + 2 <= self.gap()
    }

    /// Builds a cell after the last one of a leaf, from a short key and the parts of a short value.
    /// Returns the cell's offsets in the page.
    #[inline(always)]
    pub fn push(&mut self, key: &[u8], value: &[&[u8]], counted: bool) -> Range<usize> {
        let value_len: usize = value.iter().map(|part| part.len()).sum();
        assert!(self.can_push(key.len(), value_len), "the leaf is full");
        let end = self.heap();
        let start = end - (LEAF_CELL_HEADER + key.len() + value_len);
        let cell = &mut self.body[start - PAGE_HEADER..end - PAGE_HEADER];
        cell[0] = if counted { COUNTED } else { 0 };
        cell[1..3].copy_from_slice(&(key.len() as u16).to_le_bytes());
        cell[3..LEAF_CELL_HEADER].copy_from_slice(&(value_len as u16).to_le_bytes());
        let mut at = LEAF_CELL_HEADER + key.len();
        cell[LEAF_CELL_HEADER..at].copy_from_slice(key);
        for part in value {
            cell[at..at + part.len()].copy_from_slice(part);
            at += part.len();
        }
        let count = self.count();
        self.set_slot(count, start);
        self.count = ((count + 1) as u16).into();
        self.heap = (start as u16).into();
        start..end
    }

    /// Replaces the cell at `index` by `cell`. Returns `false`, and changes nothing, if it does not
    /// fit.
    #[must_use]
    pub fn replace(&mut self, index: usize, cell: &[u8]) -> bool {
        let old = self.cell_size(index);
        if cell.len() <= old {
            let start = self.slot(index) - PAGE_HEADER;
            self.body[start..start + cell.len()].copy_from_slice(cell);
            self.dead = ((self.dead() + old - cell.len()) as u16).into();
            return true;
        }
        if cell.len() > self.free_space() + old {
            return false;
        }
        self.remove(index);
        let done = self.insert(index, cell);
        assert!(done, "there was enough free space");
        true
    }

    /// Removes the cell at `index`.
    pub fn remove(&mut self, index: usize) {
        let count = self.count();
        let size = self.cell_size(index);
        let offset = self.slot(index);
        self.body.copy_within(2 * index + 2..2 * count, 2 * index);
        self.count = ((count - 1) as u16).into();
        if offset == self.heap() {
            self.heap = ((offset + size) as u16).into();
        } else {
            self.dead = ((self.dead() + size) as u16).into();
        }
        if count == 1 {
            self.heap = (PAGE_SIZE as u16).into();
            self.dead = 0.into();
        }
    }

    /// Moves the cells together, so that the heap has no unused bytes.
    pub fn compact(&mut self) {
        let old: PageBytes = *as_bytes(self);
        let old = page_ref(&old);
        let mut heap = PAGE_SIZE;
        for index in 0..old.count() {
            let cell = old.cell(index);
            heap -= cell.len();
            self.body[heap - PAGE_HEADER..heap - PAGE_HEADER + cell.len()].copy_from_slice(cell);
            self.set_slot(index, heap);
        }
        self.heap = (heap as u16).into();
        self.dead = 0.into();
    }

    /// Replaces the pointer to the long value of a leaf's cell.
    pub fn set_value_blob(&mut self, index: usize, blob: Blob) {
        debug_assert!(self.value_blob(index).is_some());
        let end = self.slot(index) - PAGE_HEADER + self.cell_size(index);
        self.body[end - BLOB_BYTES..end].copy_from_slice(&blob.encode());
    }

    /// Sets the child pointer of a branch's cell.
    pub fn set_child(&mut self, index: usize, child: Child) {
        debug_assert!(!self.is_leaf());
        let start = self.slot(index) - PAGE_HEADER + 3;
        self.body[start..start + BRANCH_CELL_HEADER - 3].copy_from_slice(&child.encode());
    }

    /// Changes the number of counted entries below a child.
    #[inline]
    pub fn add_counted(&mut self, index: usize, delta: i64) {
        let end = self.slot(index) - PAGE_HEADER + BRANCH_CELL_HEADER;
        let counted = self.body[..end]
            .last_chunk_mut()
            .expect("a cell of a branch");
        *counted = u64::from_le_bytes(*counted)
            .wrapping_add_signed(delta)
            .to_le_bytes();
    }

    /// Sets the checksum of a child that is being committed.
    pub fn commit_child(&mut self, index: usize, crc: u32) {
        let child = self.child(index);
        assert!(child.page.is_uncommitted(), "a published page was changed");
        let page = PagePointer::committed(child.page.id, crc);
        self.set_child(index, Child { page, ..child });
    }

    /// Empties the key of a branch's first cell. If the key has a blob, the caller must free or
    /// reuse it.
    pub fn strip_first_key(&mut self) {
        debug_assert!(!self.is_leaf());
        let start = self.slot(0) - PAGE_HEADER;
        let size = self.cell_size(0);
        self.body[start] &= !KEY_BLOB;
        self.body[start + 1..start + 3].fill(0);
        self.dead = ((self.dead() + size - BRANCH_CELL_HEADER) as u16).into();
    }

    /// Returns where to split this page if `cell_len` more bytes are inserted at `index`: near the
    /// middle in bytes, and so that both sides fit. The result is the index of the right page's
    /// first cell, counting the new cell.
    fn split_point(&self, index: usize, cell_len: usize) -> usize {
        let count = self.count() + 1;
        let total = self.used() + cell_len + 2;
        let mut left = 0;
        for at in 0..count {
            let size = match at.cmp(&index) {
                std::cmp::Ordering::Less => self.cell_size(at),
                std::cmp::Ordering::Equal => cell_len,
                std::cmp::Ordering::Greater => self.cell_size(at - 1),
            } + 2;
            // The cell that crosses the middle goes to the side that is smaller without it.
            if left + size > PAGE_BODY || (at > 0 && 2 * left + size > total) {
                return at;
            }
            left += size;
        }
        count - 1
    }

    /// Splits this page near its middle, with `cell` inserted at `index`. The second half moves to
    /// `right`, which must be empty.
    pub fn split_into(&mut self, right: &mut PageBytes, index: usize, cell: &[u8]) {
        let split = self.split_point(index, cell.len());
        let old: PageBytes = *as_bytes(self);
        let old = page_ref(&old);
        let right = page_mut(right);
        debug_assert_eq!(right.count(), 0, "a page is split into an empty one");
        self.init(old.id(), old.txn(), old.level());
        for at in 0..old.count() + 1 {
            let cell = match at.cmp(&index) {
                std::cmp::Ordering::Less => old.cell(at),
                std::cmp::Ordering::Equal => cell,
                std::cmp::Ordering::Greater => old.cell(at - 1),
            };
            let done = if at < split {
                self.insert(at, cell)
            } else {
                right.insert(at - split, cell)
            };
            assert!(done, "half of a page and one cell fit a page");
        }
    }

    /// Appends all cells of `right`, which must fit.
    pub fn append_all(&mut self, right: &Page) {
        for index in 0..right.count() {
            let done = self.insert(self.count(), right.cell(index));
            assert!(done, "there was enough free space");
        }
    }
}
