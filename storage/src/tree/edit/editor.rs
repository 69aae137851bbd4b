//! The editor: the pages that the open transaction has allocated, copied and freed.

use super::leaf_plan::LeafPlan;
use super::lookup::{LookupPosition, Path, Step};
use crate::page::{CellBuf, Child, PageId, PagePointer, PageRange, Root};
use crate::tree::api::{TREES, TreeError, TreeId};
use crate::tree::memory::FrameOwner;
use crate::tree::page_source::{PageSource, value_of};
use crate::tree::read;
use crate::tree::space::{PageAllocator, PageUse};

/// Changes the trees for the open transaction.
///
/// Between transactions the editor's lists are empty, but keep their memory.
pub struct TreeEditor {
    pub owner: FrameOwner,
    pub allocator: PageAllocator,
    /// Whether a transaction is open.
    pub(super) open: bool,
    /// Whether a change has failed midway, so that the transaction can only be aborted.
    pub(super) failed: bool,
    /// The trees as the open transaction has changed them.
    pub(super) roots: [Root; TREES],
    /// Pages allocated by this transaction.
    pub(super) taken: Vec<PageRange>,
    /// Number of pages in `taken`.
    pub(super) taken_pages: u64,
    /// Single pages of `taken` that were discarded again, indexed by [`PageUse`]. They are reused
    /// first.
    pub(super) reuse: [Vec<PageId>; 2],
    /// Pages that this transaction no longer reaches: published ones, and those of its own long keys
    /// and values.
    pub(super) freed: Vec<PageRange>,
    /// The cell that is being inserted.
    pub(super) cell: CellBuf,
    /// The key that separates the two pages of a split.
    pub(super) separator: Vec<u8>,
    /// For each tree, where its last look-up ended.
    pub(super) lookup: [LookupPosition; TREES],
    pub(super) leaf_plan: LeafPlan,
    /// Bytes of pages in memory after the last spill; see [`TreeEditor::spill_if_full`].
    pub(super) spill_floor: u64,
}

impl TreeEditor {
    pub fn new(owner: FrameOwner, allocator: PageAllocator) -> TreeEditor {
        TreeEditor {
            owner,
            allocator,
            open: false,
            failed: false,
            roots: Default::default(),
            taken: Vec::new(),
            taken_pages: 0,
            reuse: Default::default(),
            freed: Vec::new(),
            cell: CellBuf::default(),
            separator: Vec::new(),
            lookup: Default::default(),
            leaf_plan: LeafPlan::default(),
            spill_floor: 0,
        }
    }

    /// Returns whether a transaction is open.
    pub fn is_open(&self) -> bool {
        self.open
    }

    /// Returns a tree as the open transaction has changed it.
    pub fn root(&self, tree: TreeId) -> &Root {
        &self.roots[tree as usize]
    }

    /// Returns the pages that the open transaction has allocated.
    pub fn taken(&self) -> &[PageRange] {
        &self.taken
    }

    /// Returns the number of pages that the open transaction has allocated.
    pub fn taken_pages(&self) -> u64 {
        self.taken_pages
    }

    /// Returns the value of `key`. The entry that was appended last needs no search.
    pub fn get(&self, tree: TreeId, key: &[u8]) -> Result<Option<&[u8]>, TreeError> {
        if let Some(id) = self.lookup[tree as usize].open_leaf()
            && let leaf = self.owner.own_page(id, 0)?
            && let last = leaf.count() - 1
            && leaf.key_blob(last).is_none()
            && leaf.stored_key(last) == key
        {
            return value_of(&self.owner, leaf, last).map(Some);
        }
        read::get(&self.owner, self.root(tree), key)
    }

    /// Returns the value of `key`, and remembers its position for the change that follows.
    pub fn get_for_update(&mut self, tree: TreeId, key: &[u8]) -> Result<Option<&[u8]>, TreeError> {
        self.owner.trim_copies();
        let lookup = &mut self.lookup[tree as usize];
        let position = lookup.seek(&self.owner, &self.roots[tree as usize], key)?;
        let (Ok(index), Some(leaf)) = (position, lookup.path.steps.last()) else {
            return Ok(None);
        };
        let page = self.owner.page(leaf.page, 0)?;
        value_of(&self.owner, page, index).map(Some)
    }

    /// Allocates a page for the open transaction.
    pub(super) fn take_page(&mut self, usage: PageUse) -> PageId {
        if let Some(id) = self.reuse[usage as usize].pop() {
            return id;
        }
        let id = self
            .allocator
            .take(usage)
            .expect("space was checked before the change");
        self.taken.push(PageRange::new(id, 1));
        self.taken_pages += 1;
        id
    }

    /// Frees a page that the open transaction no longer reaches.
    pub(super) fn free_page(&mut self, page: PagePointer) {
        let pages = PageRange::new(page.id, 1);
        if page.is_uncommitted() {
            self.owner.drop_frames(pages);
            self.reuse[self.allocator.use_of(page.id) as usize].push(page.id);
        } else {
            self.freed.push(pages);
        }
    }

    /// Makes every page of the path writable by the open transaction, copying those that are not.
    pub(super) fn make_writable(&mut self, tree: TreeId, path: &mut Path) -> Result<(), TreeError> {
        match path.steps.last().filter(|last| last.page.is_uncommitted()) {
            // The pages above it are branches of the open transaction, which stay in memory.
            Some(last) => self.owner.unspill(last.page.id),
            None => self.make_first_writable(tree, path, path.steps.len()),
        }
    }

    /// Like [`TreeEditor::make_writable`], for the first `steps` pages of the path.
    pub(super) fn make_first_writable(
        &mut self,
        tree: TreeId,
        path: &mut Path,
        steps: usize,
    ) -> Result<(), TreeError> {
        let root = self.roots[tree as usize];
        let usage = PageUse::of(path.is_last());
        let Some(top) = root.page else {
            let id = self.take_page(usage);
            self.owner.new_page(id, 0);
            let page = PagePointer::uncommitted(id);
            self.roots[tree as usize].page = Some(page);
            path.steps.push(Step {
                page,
                slot: 0,
                count: 0,
            });
            return Ok(());
        };
        let top = self.copy_if_published(top, root.level, usage)?;
        self.roots[tree as usize].page = Some(top);
        path.steps[0].page = top;
        for depth in 1..steps {
            let parent = path.steps[depth - 1];
            let page = &mut path.steps[depth].page;
            if page.is_uncommitted() {
                self.owner.unspill(page.id)?
            } else {
                *page = self.make_child_writable(parent.page.id, parent.slot, usage)?;
            }
        }
        Ok(())
    }

    /// Makes a child of a writable branch writable; returns the pointer to it.
    pub(super) fn make_child_writable(
        &mut self,
        parent: PageId,
        slot: usize,
        usage: PageUse,
    ) -> Result<PagePointer, TreeError> {
        let page = self.owner.page_mut(parent);
        let child = page.child(slot);
        let level = page.level() - 1;
        let page = self.copy_if_published(child.page, level, usage)?;
        self.owner
            .page_mut(parent)
            .set_child(slot, Child { page, ..child });
        Ok(page)
    }

    /// Copies a published page and frees it; a page of the open transaction stays the same.
    fn copy_if_published(
        &mut self,
        page: PagePointer,
        level: u8,
        usage: PageUse,
    ) -> Result<PagePointer, TreeError> {
        if page.is_uncommitted() {
            self.owner.unspill(page.id)?;
            return Ok(page);
        }
        let id = self.take_page(usage);
        self.owner.copy_page(page, level, id)?;
        self.free_page(page);
        Ok(PagePointer::uncommitted(id))
    }

    /// Adds `delta` to the entry counts on the path to the leaf.
    pub(super) fn add_counts(&mut self, tree: TreeId, path: &Path, delta: i64) {
        if delta == 0 {
            return;
        }
        let root = &mut self.roots[tree as usize];
        root.counted = root.counted.wrapping_add_signed(delta);
        path.add_counts(&mut self.owner, delta);
    }
}
