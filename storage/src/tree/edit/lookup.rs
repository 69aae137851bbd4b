//! Finding an entry to change, and remembering where it is.

use crate::page::{PAGE_SIZE, Page, PageId, PagePointer, Root};
use crate::tree::api::TreeError;
use crate::tree::memory::FrameOwner;
use crate::tree::page_source::PageSource;

/// One page on the path from the root to a leaf.
#[derive(Debug, Clone, Copy)]
pub struct Step {
    pub page: PagePointer,
    /// In a branch, the index of the cell that the path follows.
    pub slot: usize,
    /// In a branch, the number of cells. That of a leaf is not kept up to date.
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

    /// Adds `delta` to the entry counts in the path's branches, which must be writable.
    #[inline(always)]
    pub fn add_counts(&self, owner: &mut FrameOwner, delta: i64) {
        for step in &self.steps[..self.steps.len() - 1] {
            owner.page_mut(step.page.id).add_counted(step.slot, delta);
        }
    }

    /// Finds the position of `key`: the path from the root, and the cell in the leaf, or where the
    /// cell would be inserted.
    pub fn descend(
        &mut self,
        source: &impl PageSource,
        root: &Root,
        key: &[u8],
    ) -> Result<Result<usize, usize>, TreeError> {
        let Some(pointer) = self.descend_branches(source, root, key)? else {
            return Ok(Err(0));
        };
        let leaf = page_to_change(source, pointer, 0)?;
        self.steps.push(Step {
            page: pointer,
            slot: 0,
            count: leaf.count(),
        });
        leaf.bisect(key, &|blob| source.blob(leaf, blob))
    }

    /// Finds the branches that lead to `key`. Returns the pointer to its leaf, which is not read.
    pub fn descend_branches(
        &mut self,
        source: &impl PageSource,
        root: &Root,
        key: &[u8],
    ) -> Result<Option<PagePointer>, TreeError> {
        self.steps.clear();
        let Some(mut pointer) = root.page else {
            return Ok(None);
        };
        for level in (1..=root.level).rev() {
            let page = page_to_change(source, pointer, level)?;
            let slot = page.bisect_child(key, &|blob| source.blob(page, blob))?;
            self.steps.push(Step {
                page: pointer,
                slot,
                count: page.count(),
            });
            pointer = page.child(slot).page;
        }
        Ok(Some(pointer))
    }
}

/// Reads a page. The change that follows copies a published one, so all its bytes are prefetched.
fn page_to_change(
    source: &impl PageSource,
    pointer: PagePointer,
    level: u8,
) -> Result<&Page, TreeError> {
    if !pointer.is_uncommitted() {
        source.frames().prefetch_part(pointer.id, 0..PAGE_SIZE);
    }
    source.page(pointer, level)
}

/// Where a look-up of the open transaction ended. The next look-up can start there as long as the
/// tree's shape has not changed since.
#[derive(Debug, Default)]
pub struct LookupPosition {
    target: Target,
    key: Vec<u8>,
    pub path: Path,
}

/// What the path of a [`LookupPosition`] leads to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Target {
    #[default]
    Nothing,
    /// The key of the last look-up, which has this position in the leaf.
    Key(Result<usize, usize>),
    /// The last leaf of the tree. All pages of the path belong to the open transaction.
    OpenLeaf,
}

impl LookupPosition {
    /// Invalidates the position after the tree has changed.
    pub fn invalidate(&mut self) {
        self.target = Target::Nothing;
    }

    /// Records that the key of the last look-up was written to the cell at `index` of the path's leaf.
    pub fn inserted(&mut self, index: usize) {
        self.target = if self.path.is_last() {
            Target::OpenLeaf
        } else {
            Target::Key(Ok(index))
        };
    }

    /// Returns the last leaf of the tree, if the path leads there and is writable.
    #[inline]
    pub fn open_leaf(&self) -> Option<PageId> {
        (self.target == Target::OpenLeaf).then(|| self.path.leaf())
    }

    /// Finds the position of `key` in the path's leaf: its cell, or where the cell would be
    /// inserted. Starts from the last look-up where possible.
    pub fn seek(
        &mut self,
        source: &impl PageSource,
        root: &Root,
        key: &[u8],
    ) -> Result<Result<usize, usize>, TreeError> {
        if let Target::Key(position) = self.target
            && key == self.key
        {
            return Ok(position);
        }
        let position = if let Some(id) = self.open_leaf()
            && let leaf = source.page(PagePointer::uncommitted(id), 0)?
            && leaf.ends_before(key)
        {
            Err(leaf.count())
        } else {
            self.invalidate();
            self.path.descend(source, root, key)?
        };
        key.clone_into(&mut self.key);
        self.target = Target::Key(position);
        Ok(position)
    }
}
