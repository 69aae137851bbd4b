//! Allocating pages: which free extent is used, and when the file grows.
//!
//! Random changes free single pages throughout the file. A checkpoint that reuses them needs a write for
//! each, which is much slower than writing extents, and their new contents again become free one by
//! one. So it uses the longest free extents, and extends the file if only short ones are left.
//!
//! Single pages are used only when the free pages that occupy disk blocks amount to half of the live pages,
//! so the file of a large tree is up to 50 % larger than its data. That share is smaller on a quiet server,
//! and for a small tree, because a checkpoint rewrites much of such a tree, and the file would exceed two
//! copies.

use super::allocator::{PageAllocator, PageUse};
use super::zones::LARGEST_CLASS_PAGES;
use crate::page::{PageId, PageRange};

/// When to reuse short free extents instead of growing the file. Each pair (`pages`, `eighths`)
/// means: free extents of at least `pages` are used once the free pages that have blocks exceed
/// `eighths` / 8 of [`PageAllocator::slack`].
///
/// Writing a checkpoint in short extents takes time, and pages allocated in short extents are freed
/// in short extents. So an extent is left alone until its neighbours are free, too, as long as
/// there is enough space.
const SHORT_EXTENTS: [(u64, u64); 6] = [
    (LARGEST_CLASS_PAGES, 0),
    (16, 1),
    (8, 2),
    (4, 4),
    (2, 6),
    (1, 8),
];
/// When to reuse short free extents for appended pages, as pairs like those of [`SHORT_EXTENTS`].
/// Such pages stay where they are written, and would keep a short extent from ever becoming part of
/// a longer one.
const SHORT_EXTENTS_APPENDED: [(u64, u64); 3] =
    [(LARGEST_CLASS_PAGES, 0), (APPENDED_PAGES_MIN, 1), (1, 8)];
/// The minimum length of free extents for appended pages, as long as there is enough space.
const APPENDED_PAGES_MIN: u64 = 16;

/// If there are more than this many free pages for each live page, short free extents are used
/// instead of growing the file. Free pages count even if they have no blocks.
const FREE_TO_LIVE_MAX: u64 = 4;

impl PageAllocator {
    /// Allocates one page; returns `None` if the file's limit is reached.
    #[inline]
    pub fn take(&mut self, usage: PageUse) -> Option<PageId> {
        let id = match self.pools[usage as usize].pop() {
            Some(id) => id,
            None => self.take_from_new_extent(usage)?,
        };
        if usage == PageUse::Append {
            self.appended.insert(id);
        }
        Some(id)
    }

    fn take_from_new_extent(&mut self, usage: PageUse) -> Option<PageId> {
        match self.next_extent(usage) {
            Some(mut extent) => {
                let id = extent.pop_first();
                self.pools[usage as usize].extent = extent;
                id
            }
            None => self.pools[usage.other() as usize].pop(),
        }
    }

    /// Returns the use for which a page was allocated, as far as that is known: see
    /// [`PageAllocator::appended`].
    pub fn use_of(&self, id: PageId) -> PageUse {
        PageUse::of(self.appended.contains(id))
    }

    /// Returns the number of free pages with blocks, less `extent_pages`.
    fn surplus_backed(&self) -> u64 {
        self.free.free_backed().saturating_sub(self.extent_pages)
    }

    /// Returns whether space is so scarce that there may be no long free extents.
    pub fn lacks_space(&self) -> bool {
        self.disk_full || self.is_nearly_used()
    }

    /// Returns whether any free extent should be used before the file grows.
    fn should_use_any_extent(&self) -> bool {
        self.disk_full || self.surplus_backed() > self.slack()
    }

    fn next_extent(&mut self, usage: PageUse) -> Option<PageRange> {
        // If there are many free pages in short extents, these extents are used instead of growing
        // the file. The more such pages there are, the shorter the extents may be.
        let free_backed = self.surplus_backed();
        let slack = self.slack();
        let short_extents = match usage {
            PageUse::Append => &SHORT_EXTENTS_APPENDED[..],
            PageUse::Change => &SHORT_EXTENTS[..],
        };
        for &(pages_min, eighths) in short_extents {
            if (self.disk_full || eighths == 0 || free_backed > slack / 8 * eighths)
                && let Some(extent) = self.free.find_mostly_backed(pages_min)
            {
                let backed = self.disk_full.then(|| self.free.backed_part(extent));
                return Some(self.take_extent(backed.flatten().unwrap_or(extent), 1));
            }
        }
        if let Some(extent) = self.free.find_free(self.extent_pages / 4) {
            return Some(self.take_extent(extent, 1));
        }
        // If there are many free pages, or the file has reached its size limit, even the shortest
        // free extents are used.
        let many = self.free.len() > FREE_TO_LIVE_MAX * self.live.len() + 2 * self.extent_pages;
        if (many || self.end >= self.limit)
            && let Some(extent) = self.free.find_free(1)
        {
            return Some(self.take_extent(extent, 1));
        }
        self.grow(1)
    }

    /// Returns a free extent of at least `pages`, continuing the search where the last one ended.
    fn find_long(&mut self, pages: u64) -> Option<PageRange> {
        let extent = self.free.find_next(self.cursor, self.end, pages)?;
        self.cursor = extent.start.plus(pages);
        Some(extent)
    }

    /// Takes the first `extent_pages` pages of a free extent, or `pages_min` if that is more. A shorter
    /// extent is taken whole.
    fn take_extent(&mut self, extent: PageRange, pages_min: u64) -> PageRange {
        let extent = extent.first(self.extent_pages.max(pages_min));
        self.free.remove_extent(extent);
        extent
    }

    /// Adds new pages at the end of the file: `extent_pages` if the limit allows, but at least
    /// `pages_min`.
    fn grow(&mut self, pages_min: u64) -> Option<PageRange> {
        let rest = PageRange::between(self.end, self.limit);
        if rest.len() < pages_min {
            return None;
        }
        let extent = rest.first(self.extent_pages.max(pages_min));
        self.end = extent.end;
        assert!(
            self.end <= self.limit,
            "the file has grown beyond its limit"
        );
        Some(extent)
    }

    /// Allocates consecutive pages for a long key or value.
    pub fn take_pages(&mut self, pages: u64) -> Option<PageRange> {
        let taken = self.take_consecutive(pages);
        taken.or_else(|| match pages {
            // The last free pages may be set aside for single allocations.
            1 => Some(PageRange::new(self.take(PageUse::Append)?, 1)),
            _ => self.tail.take(pages),
        })
    }

    /// Allocates the pages from `next` on, directly after the last long value, if the free pages
    /// set aside for appending begin there.
    pub fn continue_pages(&mut self, next: PageId, pages: u64) -> Option<PageRange> {
        let extent = &mut self.pools[PageUse::Append as usize].extent;
        let taken = extent.first(pages);
        let fits = extent.start == next && taken.len() == pages;
        if fits {
            extent.start = taken.end;
        }
        fits.then_some(taken)
    }

    fn take_consecutive(&mut self, pages: u64) -> Option<PageRange> {
        if let Some(extent) = self.take_backed_extent(pages) {
            return Some(extent);
        }
        let pool = PageUse::Append as usize;
        if self.pools[pool].extent.len() < pages {
            if let Some(free) = self.find_long(pages.max(APPENDED_PAGES_MIN)) {
                let extent = self.take_extent(free, pages);
                self.set_append_extent(extent);
            } else if self.should_use_any_extent()
                && let Some(extent) = self.take_any_extent(pages)
            {
                return Some(extent);
            } else if !self.grow_append_extent(pages) {
                return self.take_any_extent(pages);
            }
        }
        let extent = &mut self.pools[pool].extent;
        let taken = extent.first(pages);
        assert_eq!(taken.len(), pages, "the extent was made long enough");
        extent.start = taken.end;
        Some(taken)
    }

    /// Grows the file for appending this many pages; returns `false` if its limit is reached.
    fn grow_append_extent(&mut self, pages: u64) -> bool {
        let extent = self.pools[PageUse::Append as usize].extent;
        // The extent at the end of the file grows in place.
        let had = if extent.end == self.end {
            extent.len()
        } else {
            0
        };
        let Some(more) = self.grow(pages - had) else {
            return false;
        };
        match had {
            0 => self.set_append_extent(more),
            _ => self.pools[PageUse::Append as usize].extent.end = more.end,
        }
        true
    }

    /// Appends pages to this extent from now on; the rest of the previous extent becomes free.
    fn set_append_extent(&mut self, extent: PageRange) {
        let rest = std::mem::replace(&mut self.pools[PageUse::Append as usize].extent, extent);
        self.free.insert_extent(rest);
    }

    /// On a full disk, takes an extent of free pages that all have blocks.
    fn take_backed_extent(&mut self, pages: u64) -> Option<PageRange> {
        let extent = (self.disk_full && self.free.free_backed() >= pages)
            .then(|| self.free.find_backed_extent(pages))
            .flatten()?;
        let taken = extent.first(pages);
        self.free.remove_extent(taken);
        Some(taken)
    }

    /// Takes the first free extent that is long enough.
    fn take_any_extent(&mut self, pages: u64) -> Option<PageRange> {
        let taken = self.find_long(pages)?.first(pages);
        self.free.remove_extent(taken);
        Some(taken)
    }

    /// Allocates pages for a checkpoint's own use: they are live, but not dirty. They are
    /// retired by the next checkpoint, so any free extent will do.
    pub fn take_live(&mut self, pages: u64) -> Option<PageRange> {
        let taken = match pages {
            1 => PageRange::new(self.take(PageUse::Change)?, 1),
            _ => self
                .take_backed_extent(pages)
                .or_else(|| self.take_any_extent(pages))
                .or_else(|| self.take_pages(pages))?,
        };
        for id in taken {
            let new = self.live.insert(id);
            assert!(new, "page {id} is in use twice");
        }
        Some(taken)
    }
}
