//! The beginning and the end of the open transaction.

use super::editor::TreeEditor;
use super::lookup::LookupPosition;
use crate::page::{Page, PageId, PageRange, Root};
use crate::tree::api::TREES;
use crate::tree::memory::FrameOwner;
use crate::tree::space::PageSet;
use crate::tree::version::Version;

impl TreeEditor {
    /// Opens the transaction `txn` on these trees.
    pub fn begin(&mut self, txn: u64, roots: [Root; TREES]) {
        assert!(!self.open, "one transaction is open at a time");
        self.owner.open_txn(txn);
        self.open = true;
        self.failed = false;
        self.roots = roots;
        self.spill_floor = 0;
        self.lookup.iter_mut().for_each(LookupPosition::invalidate);
    }

    /// Completes the changed pages, which must not change from now on, and returns the trees to
    /// publish. [`TreeEditor::close`] follows once they are published.
    pub fn commit(&mut self) -> [Root; TREES] {
        assert!(
            !self.failed,
            "a transaction with a failed change must be dropped"
        );
        let mut roots = self.roots;
        for root in &mut roots {
            if let Some(page) = &mut root.page
                && page.is_uncommitted()
            {
                page.crc = Some(compute_checksums(&mut self.owner, page.id, root.level));
            }
        }
        for &pages in &self.taken {
            self.allocator.mark_live(pages);
        }
        for &id in self.reuse.iter().flatten() {
            self.allocator.discard(PageRange::new(id, 1));
        }
        roots
    }

    /// Ends the transaction after its commit: the pages that it replaced are not reachable from
    /// `version` on. `generation` is the number of the newest checkpoint begun. Returns the number
    /// of extents retired.
    pub fn close(&mut self, version: Version, generation: u64) -> usize {
        let retired = self.freed.len();
        for &pages in &self.freed {
            self.allocator.retire(pages, version, generation);
        }
        self.clear();
        retired
    }

    /// Ends the transaction and discards its changes.
    pub fn abort(&mut self) {
        if !self.taken.is_empty() {
            self.owner.end_blobs();
        }
        let mut gone = PageSet::new();
        for &id in self.reuse.iter().flatten() {
            gone.insert(id);
        }
        for &pages in self.taken.iter().rev() {
            if !gone.contains(pages.start) {
                self.owner.drop_frames(pages);
            }
            self.allocator.release(pages);
        }
        self.clear();
    }

    fn clear(&mut self) {
        self.open = false;
        self.taken.clear();
        self.taken_pages = 0;
        self.reuse.iter_mut().for_each(Vec::clear);
        self.freed.clear();
    }
}

/// Computes the checksums of the open transaction's pages from the leaves up. Recursion is bounded
/// by the level.
fn compute_checksums(owner: &mut FrameOwner, id: PageId, level: u8) -> u32 {
    let mut from = 0;
    while level > 0
        && let Some((index, child)) = next_uncommitted(owner.own_branch(id), from)
    {
        let crc = compute_checksums(owner, child, level - 1);
        owner.page_mut(id).commit_child(index, crc);
        from = index + 1;
    }
    owner.checksum(id)
}

/// Returns the first child from the index `from` on that belongs to the open transaction, and its
/// index.
fn next_uncommitted(branch: &Page, from: usize) -> Option<(usize, PageId)> {
    (from..branch.count()).find_map(|index| {
        let child = branch.child(index).page;
        child.is_uncommitted().then_some((index, child.id))
    })
}
