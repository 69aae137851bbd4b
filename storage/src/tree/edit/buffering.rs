//! Overwrites in the key tree that go to the buffer of their leaf, and the merging of these buffers.
//!
//! Only a leaf that has changed since the last checkpoint began gets a buffer. It and the branches
//! above it are in memory, so a merge reads no file, and cannot fail.

use super::editor::TreeEditor;
use crate::page::{
    COUNTED, Child, Page, PageId, PagePointer, PageRange, VALUE_INLINE_MAX, bisect_together,
    page_ref,
};
use crate::tree::api::{TreeError, TreeId, WARM_KEYS};
use crate::tree::page_source::PageSource;
use crate::tree::space::PageUse;

const KEYS: usize = TreeId::Key as usize;
/// Found cells are ignored when the transaction has freed more runs than this since their look-up.
const FREED_SINCE_MAX: usize = 64;

impl TreeEditor {
    /// Returns the number of leaves whose buffers are not merged yet.
    pub fn buffered_leaves(&self) -> u64 {
        self.buffering.leaves.len()
    }

    /// Returns the most pages that merging these buffers allocates.
    pub fn merge_pages(&self) -> u64 {
        let paths = self.buffered_leaves() * (u64::from(self.roots[KEYS].level) + 1);
        paths.min(self.allocator.live_pages())
    }

    /// Prefetches what changes of these keys read: only their cells if most changes are being
    /// buffered, and otherwise the whole pages that they will copy.
    pub fn warm(&self, tree: TreeId, keys: &[&[u8]]) {
        let (state, keys) = (&self.buffering, &keys[..keys.len().min(WARM_KEYS)]);
        let mut found = state.found.borrow_mut();
        let expected = keys.len().min(found.len().max(WARM_KEYS / 2));
        found.clear();
        if tree != TreeId::Key || 2 * state.recent_values.take() <= expected {
            return self.next_leaves.find(&self.owner, self.root(tree), keys);
        }
        state.current.set(0);
        state.freed_before.set(self.freed.len());
        self.find_bufferable(keys, &mut found);
        let buffers = found.iter().filter_map(|&(id, cell)| {
            Some((self.owner.frames().buffer_of(self.recent(id)?)?, cell))
        });
        buffers
            .clone()
            .for_each(|(buffer, cell)| buffer.prefetch_cell(cell));
        buffers.for_each(|(buffer, cell)| buffer.prefetch_records(cell));
    }

    /// Finds the cells of those keys whose leaves may get a buffer. It reads only pages in memory.
    fn find_bufferable(&self, keys: &[&[u8]], found: &mut Vec<(PageId, usize)>) {
        let root = &self.roots[KEYS];
        let Some(top) = root.page.and_then(|top| self.recent(top.id)) else {
            return;
        };
        let (mut pages, mut left, mut count) = ([top; WARM_KEYS], [&[][..]; WARM_KEYS], keys.len());
        left[..count].copy_from_slice(keys);
        for _ in 0..root.level {
            let slots: [_; WARM_KEYS] = bisect_together(&pages[..count], &left);
            for at in 0..std::mem::take(&mut count) {
                if let Some(child) = self.owner.frame_bytes(pages[at].child(slots[at]).page.id) {
                    Page::prefetch_slots(child.as_ptr());
                    (pages[count], left[count]) = (page_ref(child), left[at]);
                    count += 1;
                }
            }
        }
        let cells: [_; WARM_KEYS] = bisect_together(&pages[..count], &left);
        for ((leaf, key), cell) in pages[..count].iter().zip(left).zip(cells) {
            if self.is_bufferable(leaf) && leaf.stored_key(cell) == key {
                found.push((leaf.id(), cell));
            }
        }
    }

    /// Returns a page if it is in memory, and in no checkpoint.
    fn recent(&self, id: PageId) -> Option<&Page> {
        let page = self.owner.frame_bytes(id).map(page_ref);
        page.filter(|page| page.txn() > self.buffering.checkpointed_txn)
    }

    /// Returns whether a leaf in memory is published, and in no checkpoint.
    fn is_bufferable(&self, leaf: &Page) -> bool {
        self.buffering.checkpointed_txn < leaf.txn() && leaf.txn() < self.owner.txn()
    }

    /// Returns the leaf and the cell of a key, if [`TreeEditor::warm`] has found them, and the leaf
    /// is still in the tree.
    #[inline]
    pub(super) fn found_cell(&self, key: &[u8]) -> Option<(PageId, usize)> {
        let state = &self.buffering;
        let found = state.found.borrow();
        let mut near = found.iter().enumerate().skip(state.current.get()).take(2);
        let (at, &(id, cell)) = near.find(|&(_, &(id, cell))| {
            (self.recent(id))
                .is_some_and(|leaf| leaf.stored_key(cell) == key && leaf.key_run(cell).is_none())
        })?;
        state.current.set(at);
        let freed = &self.freed[state.freed_before.get()..];
        (freed.len() <= FREED_SINCE_MAX && !freed.contains(&PageRange::new(id, 1)))
            .then_some((id, cell))
    }

    /// Sets an entry of the key tree without changing a page, if that is possible: the key exists,
    /// stays counted or uncounted, and neither it nor its values are long.
    pub fn try_buffer(
        &mut self,
        key: &[u8],
        value: &[u8],
        counted: bool,
    ) -> Result<bool, TreeError> {
        let (id, cell) = match self.found_cell(key) {
            Some(found) => found,
            None => {
                let position = self.lookup[KEYS].seek(&self.owner, &self.roots[KEYS], key)?;
                let last = self.lookup[KEYS].path.steps.last();
                match (last.and_then(|step| self.recent(step.page.id)), position) {
                    (Some(leaf), Ok(cell)) if self.is_bufferable(leaf) => (leaf.id(), cell),
                    _ => return Ok(false),
                }
            }
        };
        let flags = if counted { COUNTED } else { 0 };
        let is_alike = self
            .recent(id)
            .is_some_and(|leaf| leaf.flags(cell) == flags);
        if !is_alike || value.len() > VALUE_INLINE_MAX || !self.owner.buffer(id, cell, value) {
            return Ok(false);
        }
        self.buffering.leaves.insert(id);
        *self.buffering.recent_values.get_mut() += 1;
        Ok(true)
    }

    /// Merges the buffers of the first `leaves_max` leaves, in the order of their keys.
    pub fn merge_buffers(&mut self, mut leaves_max: u64) {
        let root = self.roots[KEYS];
        if let Some(top) = root.page.filter(|_| self.buffered_leaves() > 0) {
            self.lookup[KEYS].invalidate();
            self.roots[KEYS].page = Some(self.merge_below(top, root.level, &mut leaves_max));
        }
    }

    /// Returns the pointer to the page afterwards. Recursion is bounded by the level.
    fn merge_below(&mut self, mut pointer: PagePointer, level: u8, left: &mut u64) -> PagePointer {
        let copy = |editor: &mut TreeEditor, page| {
            (editor.copy_if_published(page, level, PageUse::Change)).expect("the page is in memory")
        };
        if level == 0 {
            if !self.buffering.leaves.contains(pointer.id) {
                return pointer;
            }
            *left -= 1;
            return copy(self, pointer);
        }
        for slot in 0..self.recent(pointer.id).map_or(0, Page::count) {
            if *left == 0 {
                break;
            }
            let child = self.owner.own_branch(pointer.id).child(slot);
            let page = self.merge_below(child.page, level - 1, left);
            if page.id != child.page.id {
                pointer = copy(self, pointer);
                (self.owner.page_mut(pointer.id)).set_child(slot, Child { page, ..child });
            }
        }
        pointer
    }
}
