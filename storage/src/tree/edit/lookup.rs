//! Finding an entry to change, and remembering where it is.

use crate::page::{PageId, PagePointer, Root};
use crate::tree::api::TreeError;
use crate::tree::page_source::PageSource;

/// One page on the path from the root to a leaf.
#[derive(Debug, Clone, Copy)]
pub struct Step {
    pub page: PagePointer,
    /// In a branch, the index of the cell that the path follows.
    pub slot: usize,
    /// Number of cells in the page.
    pub count: usize,
}

/// The pages from the root to a leaf; empty for an empty tree.
#[derive(Debug, Clone, Default)]
pub struct Path {
    pub steps: Vec<Step>,
}

impl Path {
    pub fn leaf(&self) -> PageId {
        self.steps.last().expect("a path into a tree").page.id
    }

    /// Whether the leaf is the tree's last.
    pub fn is_last(&self) -> bool {
        let branches = self.steps.len().saturating_sub(1);
        self.is_last_above(branches)
    }

    /// Whether the first `depth` pages of the path all lead to their last child.
    pub fn is_last_above(&self, depth: usize) -> bool {
        self.steps[..depth]
            .iter()
            .all(|step| step.slot + 1 == step.count)
    }

    /// Finds the position of `key`: the path from the root, and the cell in the leaf, or where the
    /// cell would be inserted.
    pub fn descend(
        &mut self,
        source: &impl PageSource,
        root: &Root,
        key: &[u8],
    ) -> Result<Result<usize, usize>, TreeError> {
        self.steps.clear();
        let Some(mut pointer) = root.page else {
            return Ok(Err(0));
        };
        let mut level = root.level;
        loop {
            // The change that follows copies a published page, so it needs all its bytes anyway.
            if !pointer.is_uncommitted() {
                source.frames().prefetch_page(pointer.id);
            }
            let page = source.page(pointer, level)?;
            let load = |run| source.run(page, run);
            let slot = match level {
                0 => 0,
                _ => page.bisect_child(key, &load)?,
            };
            self.steps.push(Step {
                page: pointer,
                slot,
                count: page.count(),
            });
            if level == 0 {
                return page.bisect(key, &load);
            }
            pointer = page.child(slot).page;
            level -= 1;
        }
    }
}

/// Where a look-up of the open transaction ended. The next look-up can start there as long as the
/// tree's shape has not changed since.
#[derive(Debug)]
pub struct LookupPosition {
    valid: bool,
    key: Vec<u8>,
    pub path: Path,
    position: Result<usize, usize>,
}

impl Default for LookupPosition {
    fn default() -> LookupPosition {
        LookupPosition {
            valid: false,
            key: Vec::new(),
            path: Path::default(),
            position: Err(0),
        }
    }
}

impl LookupPosition {
    /// Invalidates the position after the tree has changed.
    pub fn invalidate(&mut self) {
        self.valid = false;
    }

    /// Records that the key of the last look-up has the cell at `index` of the path's leaf.
    pub fn set_cell(&mut self, index: usize) {
        self.position = Ok(index);
    }

    /// Records the position of `key` in the path's leaf, as [`LookupPosition::seek`] returns it.
    fn set_position(&mut self, key: &[u8], position: Result<usize, usize>) {
        self.key.clear();
        self.key.extend_from_slice(key);
        self.position = position;
        self.valid = true;
    }

    /// Finds the position of `key` in the path's leaf: its cell, or where the cell would be
    /// inserted. Starts from the last look-up where possible.
    pub fn seek(
        &mut self,
        source: &impl PageSource,
        root: &Root,
        key: &[u8],
    ) -> Result<Result<usize, usize>, TreeError> {
        let order = key.cmp(&self.key);
        if self.valid && order.is_eq() {
            return Ok(self.position);
        }
        // If keys are inserted in ascending order, each belongs after the last entry of the last
        // leaf.
        if self.valid
            && let Ok(index) = self.position
            && order.is_gt()
            && let Some(leaf) = self.path.steps.last()
            && self.path.is_last()
            && index + 1 == source.page(leaf.page, 0)?.count()
        {
            self.set_position(key, Err(index + 1));
            return Ok(self.position);
        }
        self.valid = false;
        let position = self.path.descend(source, root, key)?;
        self.set_position(key, position);
        Ok(position)
    }
}
