//! Keeping leaves full: entries of neighbouring leaves are redistributed over fewer leaves, or over
//! one more.
//!
//! If two neighbours merge only when both fit in one page, and a full leaf is split in two, pages
//! are two thirds full on average. Looking at a window of more neighbours does better: its entries
//! are packed into one leaf fewer as soon as they fit, and one leaf is added only when the whole
//! window is full. Copying the entries costs little: if a page has n entries, leaves are repacked
//! only once in about n removals or inserts.

use super::editor::TreeEditor;
use super::leaf_plan::{CellRef, LeafPlan, PACK_LEAVES, Target, find_window};
use crate::page::{
    BRANCH_CELL_HEADER, Blob, Child, KEY_BLOB, KEY_INLINE_MAX, LEAF_CELL_HEADER, PAGE_BODY, PageId,
    PagePointer, StoredKey, as_bytes, page_ref, separator,
};
use crate::tree::api::{TreeError, TreeId};
use crate::tree::leaf_fill::{FILL_MAX, SPARSE, packed_max};
use crate::tree::page_source::{child_page, key_of};
use crate::tree::space::PageUse;
use std::ops::Range;

/// Number of neighbouring leaves whose entries are redistributed when an entry is inserted into a
/// full one. If all are full, a leaf is added, and then each is about 3/4 full.
const SPREAD_LEAVES: usize = 3;

impl TreeEditor {
    /// After a removal from the child leaf at `slot` of a branch: packs it and its neighbours into
    /// one leaf fewer, if they fit.
    pub(super) fn pack_leaves(
        &mut self,
        tree: TreeId,
        branch: PageId,
        slot: usize,
    ) -> Result<bool, TreeError> {
        let fill_max = packed_max(tree);
        let Some(window) = self.sparse_window(branch, slot, fill_max)? else {
            return Ok(false);
        };
        let leaves_max = window.len() - 1;
        let target = Target {
            new: None,
            leaves_max,
            fill_max,
            balanced: false,
        };
        self.spread(branch, window, target)
    }

    /// Inserts the cell in `cell` at `index` of the full child leaf at `slot`, by moving entries to
    /// its neighbours or, if they are full, too, by adding a leaf. Returns `false`, and changes
    /// nothing, if the branch has too little free space for that.
    pub(super) fn spread_leaves(
        &mut self,
        branch: PageId,
        slot: usize,
        index: usize,
    ) -> Result<bool, TreeError> {
        let parent = self.owner.own_branch(branch);
        let size = self.cell.bytes().len() + 2;
        let count = parent.count();
        let first = slot
            .saturating_sub(1)
            .min(count.saturating_sub(SPREAD_LEAVES));
        let window = first..count.min(first + SPREAD_LEAVES);
        let mut used = size;
        for at in window.clone() {
            used += child_page(&self.owner, parent, at)?.used();
        }
        let target = |leaves_max| Target {
            new: Some((slot - first, index)),
            leaves_max,
            fill_max: PAGE_BODY,
            balanced: true,
        };
        let leaves = window.len();
        if used <= leaves * FILL_MAX && self.spread(branch, window.clone(), target(leaves))? {
            return Ok(true);
        }
        self.spread(branch, window, target(leaves + 1))
    }

    /// Returns children around `slot` whose entries fit in one page fewer.
    ///
    /// The entry counts in the branch are usually enough to find such children without reading
    /// them. This works if the entries are counted, and about as long as those of the child at
    /// `slot`. If the counts show nothing although this child is sparse, its neighbours are read.
    fn sparse_window(
        &self,
        branch: PageId,
        slot: usize,
        fill_max: usize,
    ) -> Result<Option<Range<usize>>, TreeError> {
        let parent = self.owner.own_branch(branch);
        let leaf = child_page(&self.owner, parent, slot)?;
        let around = slot.saturating_sub(PACK_LEAVES - 1)..parent.count().min(slot + PACK_LEAVES);
        // Number of cells that fit in a page, if all are as large as this page's on average.
        let capacity = fill_max / (leaf.used() / leaf.count().max(1)).max(1);
        let counted = |at| Ok(parent.child(at).counted);
        let window = find_window(around.clone(), slot, capacity as u64, counted)?;
        if window.is_some() || leaf.used() >= SPARSE {
            return Ok(window);
        }
        let used = |at| Ok(child_page(&self.owner, parent, at)?.used() as u64);
        find_window(around, slot, fill_max as u64, used)
    }

    /// Spreads the cells of the children in `window` over new leaves. Returns `false`, and changes
    /// nothing, if the target's number of leaves does not suffice, or if the branch has
    /// too little free space for their keys.
    fn spread(
        &mut self,
        branch: PageId,
        window: Range<usize>,
        target: Target,
    ) -> Result<bool, TreeError> {
        let mut plan = std::mem::take(&mut self.leaf_plan);
        plan.clear();
        let done = self.spread_with(&mut plan, branch, window, target);
        self.leaf_plan = plan;
        done
    }

    fn spread_with(
        &mut self,
        plan: &mut LeafPlan,
        branch: PageId,
        mut window: Range<usize>,
        mut target: Target,
    ) -> Result<bool, TreeError> {
        let parent = self.owner.own_branch(branch);
        // Long separators are stored in separate pages, which this function does not write or free.
        let long = |at: usize| parent.flags(at) & KEY_BLOB != 0;
        if window.clone().skip(1).any(long) {
            return Ok(false);
        }
        if !target.balanced {
            // Leaves at the front that would receive nothing from the next one stay as they are.
            while window.len() > 2 {
                let leaf = child_page(&self.owner, parent, window.start)?;
                let next = child_page(&self.owner, parent, window.start + 1)?;
                if leaf.used() + next.cell(0).len() + 2 <= target.fill_max {
                    break;
                }
                window.start += 1;
                target.leaves_max -= 1;
            }
        }
        let mut used = 0;
        for at in window.clone() {
            used += child_page(&self.owner, parent, at)?.used();
        }
        if used > target.leaves_max * target.fill_max {
            return Ok(false);
        }
        for at in window.clone() {
            let leaf = child_page(&self.owner, parent, at)?;
            plan.pages.push(*as_bytes(leaf));
        }
        if target.new.is_some() {
            plan.cell.extend_from_slice(self.cell.bytes());
        }
        if !plan.distribute(target) {
            return Ok(false);
        }
        let Some(separators) = self.separators(plan, branch, &window)? else {
            return Ok(false);
        };
        self.replace_children(plan, &separators, branch, window);
        Ok(true)
    }

    /// Returns the keys that separate the new leaves; `None` if they do not fit in the branch.
    fn separators(
        &self,
        plan: &LeafPlan,
        branch: PageId,
        window: &Range<usize>,
    ) -> Result<Option<Vec<Vec<u8>>>, TreeError> {
        let parent = self.owner.own_branch(branch);
        let mut free_space = parent.free_space();
        for at in window.clone().skip(1) {
            free_space += parent.cell(at).len() + 2;
        }
        let key = |cell_ref: CellRef| match cell_ref {
            CellRef::Old { page, index } => key_of(&self.owner, page_ref(&plan.pages[page]), index),
            CellRef::New => self.new_key(&plan.cell),
        };
        let mut separators = Vec::new();
        for &start in &plan.starts[1..] {
            let separator = separator(key(plan.cells[start - 1])?, key(plan.cells[start])?);
            let needed = BRANCH_CELL_HEADER + separator.len() + 2;
            if separator.len() > KEY_INLINE_MAX || needed > free_space {
                return Ok(None);
            }
            free_space -= needed;
            separators.push(separator.to_vec());
        }
        Ok(Some(separators))
    }

    /// Returns the key of a leaf cell that is not in a page yet.
    fn new_key<'a>(&'a self, cell: &'a [u8]) -> Result<&'a [u8], TreeError> {
        let len = usize::from(u16::from_le_bytes([cell[1], cell[2]]));
        let stored = &cell[LEAF_CELL_HEADER..][..len];
        match cell[0] & KEY_BLOB {
            0 => Ok(stored),
            _ => self.owner.own_blob(Blob::decode(stored)),
        }
    }

    /// Replaces the children in `window` by the planned new leaves.
    fn replace_children(
        &mut self,
        plan: &LeafPlan,
        separators: &[Vec<u8>],
        branch: PageId,
        window: Range<usize>,
    ) {
        for at in window.clone() {
            let child = self.owner.page_mut(branch).child(at);
            self.free_page(child.page);
        }
        for at in window.clone().skip(1).rev() {
            self.owner.page_mut(branch).remove(at);
        }
        let mut cell_refs = plan.cells.iter().copied();
        for (number, &start) in plan.starts.iter().enumerate() {
            let end = plan.starts.get(number + 1).copied();
            let id = self.take_page(PageUse::Change);
            let leaf = self.owner.new_page(id, 0);
            let cells = end.map_or(usize::MAX, |end| end - start);
            for cell_ref in cell_refs.by_ref().take(cells) {
                let done = leaf.insert(leaf.count(), plan.cell_at(cell_ref));
                assert!(done, "there was enough free space");
            }
            let child = Child {
                page: PagePointer::uncommitted(id),
                counted: leaf.counted(),
            };
            if number == 0 {
                self.owner.page_mut(branch).set_child(window.start, child);
                continue;
            }
            let key = &separators[number - 1];
            let cell = &mut self.cell;
            cell.branch(StoredKey::new(key, None), child);
            let page = self.owner.page_mut(branch);
            let done = page.insert(window.start + number, self.cell.bytes());
            assert!(done, "there was enough free space");
        }
    }
}
