//! Which pages are in use, which are free, and which cannot be reused yet.
//!
//! A page is *live* (the newest committed state or the open transaction reaches it), *free*, or
//! *pending*: retired, but still reachable for a pinned reader or from a durable meta page. A page
//! that no checkpoint includes yet is *dirty*. A retired page that was dirty waits only for
//! readers. Any other retired page also waits until both meta pages belong to checkpoints that
//! began after it was retired.
//!
//! Pages of the history fill up, stay unchanged, and are freed together by a compaction. Other pages change
//! again at different times. If they were mixed, each page of the history would permanently split the free
//! space around it, and long extents would be rare. So each `PageUse` has an allocation pool of its
//! own.

use super::free_pages::FreePages;
use super::page_set::PageSet;
use super::pending::PendingPages;
use super::tail::Tail;
use crate::page::{PageId, PageRange};
use crate::tree::version::Version;

/// The purpose for which a page is allocated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PageUse {
    /// For the last pages of a tree, and for long keys and values. If keys are inserted in
    /// ascending order, as revisions are, these pages no longer change when later keys follow.
    Append,
    /// For all other pages: they change again, at different times.
    Change,
}

impl PageUse {
    pub fn of(append: bool) -> PageUse {
        if append {
            PageUse::Append
        } else {
            PageUse::Change
        }
    }

    pub(super) fn other(self) -> PageUse {
        match self {
            PageUse::Append => PageUse::Change,
            PageUse::Change => PageUse::Append,
        }
    }
}

/// Free pages that are set aside for one use. They are not in [`PageAllocator::free`].
#[derive(Default)]
pub(super) struct AllocationPool {
    /// The extent from which single pages are taken next.
    pub(super) extent: PageRange,
    /// Pages that were retired while dirty; used first, so that each checkpoint stays compact.
    recycled: Vec<PageId>,
}

impl AllocationPool {
    pub(super) fn pop(&mut self) -> Option<PageId> {
        self.recycled.pop().or_else(|| self.extent.pop_first())
    }
}

/// The progress of returning free pages.
#[derive(Default)]
pub(super) struct Punching {
    /// Free extents that a checkpoint is returning; they are in no other set.
    pub(super) extents: Vec<PageRange>,
    /// Whether the next checkpoint would return more surplus pages.
    pub(super) has_surplus: bool,
    /// Where the search for stretches continues.
    pub(super) cursor: PageId,
    /// The part of the file in which free pages may still have blocks from an earlier process.
    pub(super) unswept: PageRange,
}

pub struct PageAllocator {
    /// The pages below `end` exist; the file may be shorter until the next checkpoint.
    pub(super) end: PageId,
    /// The first page of the tail: `end` is never higher.
    pub(super) limit: PageId,
    pub(super) tail: Tail,
    /// Number of pages reserved at a time for single allocations, so that a checkpoint writes long
    /// extents. Free extents of at least a quarter of this length are used before the file grows.
    pub(super) extent_pages: u64,
    /// The maximum number of dirty pages. After a checkpoint, the file may contain an old and a
    /// new copy of this many pages.
    dirty_max: u64,
    pub(super) live: PageSet,
    dirty: PageSet,
    /// Number of dirty pages without blocks.
    dirty_unbacked: u64,
    pub(super) free: FreePages,
    /// Indexed by [`PageUse`].
    pub(super) pools: [AllocationPool; 2],
    /// Single pages allocated for appending since the last checkpoint began.
    pub(super) appended: PageSet,
    /// Where the search for extents of several pages continues.
    pub(super) cursor: PageId,
    /// Whether the disk is full: then free pages with blocks are used before any others.
    pub(super) disk_full: bool,
    pending: PendingPages,
    pub(super) punching: Punching,
    /// See [`crate::tree::Writer::set_quiet`].
    pub is_quiet: bool,
}

impl PageAllocator {
    /// Creates the space of a file whose newest state uses `live`. Pages below `end` are free
    /// unless they are in `live` or in `older`, the pages of earlier states. These become free when both
    /// meta pages have reached `generation`. The file may grow up to `limit`.
    pub fn new(
        live: PageSet,
        older: &PageSet,
        end: PageId,
        limit: PageId,
        extent_pages: u64,
        dirty_max: u64,
        generation: u64,
    ) -> PageAllocator {
        let mut used = live.clone();
        used.union(older);
        let tail = Tail::new(&used, end, limit);
        let limit = tail.start();
        let end = end.min(limit);
        let free = FreePages::new(used.complement(end), used);
        let waiting = older.difference(&live);
        let mut allocator = PageAllocator {
            end,
            limit,
            tail,
            extent_pages,
            dirty_max,
            live,
            dirty: PageSet::new(),
            dirty_unbacked: 0,
            free,
            pools: Default::default(),
            appended: PageSet::new(),
            cursor: PageId::FIRST,
            disk_full: false,
            pending: PendingPages::default(),
            punching: Punching::default(),
            is_quiet: false,
        };
        for id in waiting.iter() {
            let pages = PageRange::new(id, 1);
            // These pages count as retired before checkpoint `generation` began.
            let generation = generation.saturating_sub(1);
            allocator
                .pending
                .push_durable(pages, Version::default(), generation);
        }
        allocator
    }

    /// Sets whether the disk is full.
    pub fn set_disk_full(&mut self, disk_full: bool) {
        self.disk_full = disk_full;
        if disk_full {
            // Frees the pools' extents, so that pages with blocks are allocated first.
            for pool in &mut self.pools {
                let rest = std::mem::take(&mut pool.extent);
                self.free.insert_extent(rest);
            }
        }
    }

    /// Returns the number of dirty pages that have no blocks.
    pub fn dirty_unbacked(&self) -> u64 {
        self.dirty_unbacked
    }

    /// Returns the number of free pages that have blocks.
    pub fn free_backed_pages(&self) -> u64 {
        self.free.free_backed()
    }

    /// Returns the page after the last one that exists.
    pub fn end(&self) -> PageId {
        let tail = self.tail.existing();
        if tail.is_empty() { self.end } else { tail.end }
    }

    pub fn live(&self) -> &PageSet {
        &self.live
    }

    pub fn live_pages(&self) -> u64 {
        self.live.len()
    }

    /// Returns the number of pages that can be allocated within the file's size limit, without the
    /// tail.
    pub fn available(&self) -> u64 {
        let growth = PageRange::between(self.end, self.limit).len();
        let in_pools = self
            .pools
            .iter()
            .map(|pool| pool.recycled.len() as u64 + pool.extent.len());
        self.free.len() + in_pools.sum::<u64>() + growth
    }

    /// Returns whether so little is available that the rest should be left to deletes.
    pub fn is_nearly_used(&self) -> bool {
        self.available() < self.limit.number() / 64 || self.tail.is_half_used()
    }

    pub fn pending_pages(&self) -> u64 {
        self.pending.len()
    }

    /// See [`PendingPages::has_retired_until`].
    pub fn has_retired_until(&self, generation: u64) -> bool {
        self.pending.has_retired_until(generation)
    }

    /// Returns how many free pages may keep their blocks, so that short free extents can grow into
    /// longer ones. These pages, the live ones and those that wait for a checkpoint together take
    /// less than twice the space of the live pages.
    pub fn slack(&self) -> u64 {
        if self.is_quiet {
            return self.quiet_slack();
        }
        let live = self.live.len();
        let pages_left = (live / 4 * 3).saturating_sub(2 * self.dirty_max);
        pages_left.clamp(self.quiet_slack(), live / 2)
    }

    /// Returns the [`PageAllocator::slack`] while few pages change. Checkpoints then have the time to
    /// write short extents.
    pub fn quiet_slack(&self) -> u64 {
        self.live.len() / 16
    }

    /// Frees pages that no reader can reach.
    pub fn release(&mut self, pages: PageRange) {
        let id = pages.start;
        debug_assert!(!self.live.contains(id), "page {id} is live");
        if pages.len() == 1 && id < self.limit {
            self.pools[self.use_of(id) as usize].recycled.push(id);
        } else {
            self.insert_free(pages);
        }
    }

    fn insert_free(&mut self, pages: PageRange) {
        // In files of earlier versions, an extent may begin before the tail and end in it.
        let border = self.limit.clamp(pages.start, pages.end);
        self.free
            .insert_extent(PageRange::between(pages.start, border));
        self.tail.insert_free(PageRange::between(border, pages.end));
    }

    /// Marks pages as live and dirty: the transaction that allocated them is committed.
    pub fn mark_live(&mut self, pages: PageRange) {
        for id in pages {
            let new = self.live.insert(id);
            assert!(new, "page {id} is in use twice");
            self.dirty.insert(id);
            if !self.free.is_backed(id) {
                self.dirty_unbacked += 1;
            }
        }
    }

    /// Frees pages that the committed transaction both allocated and discarded.
    pub fn discard(&mut self, pages: PageRange) {
        for id in pages {
            let had = self.live.remove(id) && self.remove_dirty(id);
            assert!(had, "page {id} was not the transaction's");
        }
        self.release(pages);
    }

    fn remove_dirty(&mut self, id: PageId) -> bool {
        let had = self.dirty.remove(id);
        if had && !self.free.is_backed(id) {
            self.dirty_unbacked -= 1;
        }
        had
    }

    /// Frees the pages of [`PageAllocator::take_live`] after the checkpoint failed.
    pub fn release_live(&mut self, pages: PageRange) {
        for id in pages {
            let had = self.live.remove(id);
            assert!(had, "page {id} is not in use");
        }
        self.release(pages);
    }

    /// Retires pages that are not reachable from `version` on. `generation` is the number of
    /// checkpoints that have begun.
    pub fn retire(&mut self, pages: PageRange, version: Version, generation: u64) {
        let mut dirty = 0;
        for id in pages {
            let had = self.live.remove(id);
            assert!(had, "page {id} was retired twice");
            if self.remove_dirty(id) {
                dirty += 1;
            }
        }
        if dirty > 0 {
            debug_assert_eq!(dirty, pages.len(), "a blob is written as a whole");
            self.pending.push_dirty(pages, version);
        } else {
            self.pending.push_durable(pages, version, generation);
        }
    }

    /// Of the pages that were retired while dirty, frees and returns those that were retired
    /// first, if every reader has passed their version.
    pub fn pop_dirty(&mut self, oldest_pinned: Version) -> Option<PageRange> {
        let pages = self.pending.pop_dirty(oldest_pinned)?;
        self.release(pages);
        Some(pages)
    }

    /// Frees and returns up to `extents_max` retired extents that neither a reader nor a meta page
    /// reaches. `older_meta` is the generation of the older meta page.
    pub fn pop_durable(
        &mut self,
        oldest_pinned: Version,
        older_meta: u64,
        extents_max: usize,
    ) -> Vec<PageRange> {
        let gone = self
            .pending
            .pop_durable(oldest_pinned, older_meta, extents_max);
        for &pages in &gone {
            self.insert_free(pages);
        }
        gone
    }

    /// Begins a checkpoint: it includes all dirty pages, and pages retired from now on wait for
    /// the checkpoints after it.
    pub fn take_dirty(&mut self) -> PageSet {
        for pool in &mut self.pools {
            for id in pool.recycled.drain(..) {
                self.free.insert_extent(PageRange::new(id, 1));
            }
        }
        self.appended = PageSet::new();
        self.dirty_unbacked = 0;
        std::mem::take(&mut self.dirty)
    }

    /// Undoes [`PageAllocator::take_dirty`] after the checkpoint failed: its pages that are
    /// still live are dirty again. Pages that were retired during the checkpoint still wait for
    /// a later checkpoint before they are reused.
    pub fn restore_dirty(&mut self, dirty: &PageSet) {
        for id in dirty.iter().filter(|&id| self.live.contains(id)) {
            self.dirty.insert(id);
        }
        self.dirty_unbacked = self.dirty.len() - self.free.backed_in(&self.dirty);
    }

    /// Returns the parts of `pages` that have no blocks in the file yet.
    pub fn unbacked(&self, pages: &PageSet) -> Vec<PageRange> {
        self.free.unbacked_in(pages).extents().collect()
    }

    /// Records that the pages have blocks.
    pub fn set_backed(&mut self, pages: &PageSet) {
        self.free.set_backed(pages);
        self.dirty_unbacked = self.dirty.len() - self.free.backed_in(&self.dirty);
    }

    /// Returns the number of live and pending pages that have blocks.
    pub fn used_backed_pages(&self) -> u64 {
        self.free.used_backed()
    }

    /// Returns the number of free pages.
    pub fn free_pages(&self) -> u64 {
        self.free.len() + self.tail.free().len()
    }

    /// Asserts that live, free and pending pages are disjoint and together are all pages. `open`
    /// are the pages of the open transaction.
    pub fn audit(&self, open: &[PageRange]) {
        let mut seen = PageSet::new();
        let mut add = |extent: PageRange, what: &str| {
            for id in extent {
                assert!(seen.insert(id), "page {id} is twice in use ({what})");
            }
        };
        add(PageRange::between(PageId::default(), PageId::FIRST), "meta");
        self.live.extents().for_each(|extent| add(extent, "live"));
        self.free.extents().for_each(|extent| add(extent, "free"));
        self.tail
            .free()
            .extents()
            .for_each(|extent| add(extent, "free in the tail"));
        for pool in &self.pools {
            add(pool.extent, "extent");
            let recycled = pool.recycled.iter();
            recycled.for_each(|&id| add(PageRange::new(id, 1), "recycled"));
        }
        for &extent in &self.punching.extents {
            add(extent, "punching");
        }
        for &pages in self.pending.iter().chain(open) {
            add(pages, "pending");
        }
        let existing = self.end.number() + self.tail.existing().len();
        assert_eq!(seen.len(), existing, "pages were lost");
    }
}

#[cfg(test)]
mod tests;
