//! Allocating pages: which free run is used, and when the file grows.
//!
//! Random changes free single pages throughout the file. A checkpoint that reuses them needs a write for
//! each, which is much slower than writing runs, and their new contents again become free one by one. So it
//! uses the longest free runs, and extends the file if only short ones are left.
//!
//! Single pages are used only when the free pages that occupy disk blocks amount to half of the live pages,
//! so the file of a large tree is up to 50 % larger than its data. That share is smaller on a quiet server,
//! and for a small tree, because a checkpoint rewrites much of such a tree, and the file would exceed two
//! copies.

use super::allocator::{PageAllocator, PageUse};
use super::zones::LARGEST_CLASS_PAGES;
use crate::page::{PageId, PageRange};

/// When to reuse short free runs instead of growing the file. Each pair (`pages`, `eighths`) means:
/// free runs of at least `pages` are used once the free pages that have blocks exceed `eighths` / 8
/// of [`PageAllocator::slack`].
///
/// Writing a checkpoint in short runs takes time, and pages allocated in short runs are freed in
/// short runs. So a run is left alone until its neighbours are free, too, as long as there is
/// enough space.
const SHORT_RUNS: [(u64, u64); 6] = [
    (LARGEST_CLASS_PAGES, 0),
    (16, 1),
    (8, 2),
    (4, 4),
    (2, 6),
    (1, 8),
];
/// When to reuse short free runs for appended pages, as pairs like those of [`SHORT_RUNS`]. Such
/// pages stay where they are written, and would keep a short run from ever becoming part of a
/// longer one.
const SHORT_RUNS_APPENDED: [(u64, u64); 3] = [(LARGEST_CLASS_PAGES, 0), (RUN_APPENDED, 1), (1, 8)];
/// The minimum length of free runs for appended pages, as long as there is enough space.
const RUN_APPENDED: u64 = 16;

/// If there are more than this many free pages for each live page, short free runs are used instead
/// of growing the file. Free pages count even if they have no blocks.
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

    /// Returns the number of free pages with blocks, less one extent.
    fn surplus_backed(&self) -> u64 {
        self.free.free_backed().saturating_sub(self.extent_pages)
    }

    /// Returns whether space is so scarce that there may be no long free runs.
    pub fn lacks_space(&self) -> bool {
        self.disk_full || self.is_nearly_used()
    }

    /// Returns whether any free run should be used before the file grows.
    fn should_use_any_run(&self) -> bool {
        self.disk_full || self.surplus_backed() > self.slack()
    }

    fn next_extent(&mut self, usage: PageUse) -> Option<PageRange> {
        // If there are many free pages in short runs, these runs are used instead of growing the
        // file. The more such pages there are, the shorter the runs may be.
        let free_backed = self.surplus_backed();
        let slack = self.slack();
        let short_runs = match usage {
            PageUse::Append => &SHORT_RUNS_APPENDED[..],
            PageUse::Change => &SHORT_RUNS[..],
        };
        for &(pages_min, eighths) in short_runs {
            if (self.disk_full || eighths == 0 || free_backed > slack / 8 * eighths)
                && let Some(run) = self.free.find_mostly_backed(pages_min)
            {
                let backed = self.disk_full.then(|| self.free.backed_part(run));
                return Some(self.take_run(backed.flatten().unwrap_or(run), 1));
            }
        }
        if let Some(run) = self.free.find_free(self.extent_pages / 4) {
            return Some(self.take_run(run, 1));
        }
        // If there are many free pages, or the file has reached its size limit, even the shortest
        // free runs are used.
        let many = self.free.len() > FREE_TO_LIVE_MAX * self.live.len() + 2 * self.extent_pages;
        if (many || self.end >= self.limit)
            && let Some(run) = self.free.find_free(1)
        {
            return Some(self.take_run(run, 1));
        }
        self.grow(1)
    }

    /// Returns a free run of at least `pages`, continuing the search where the last one ended.
    fn find_long(&mut self, pages: u64) -> Option<PageRange> {
        let run = self.free.find_next(self.cursor, self.end, pages)?;
        self.cursor = run.start.plus(pages);
        Some(run)
    }

    /// Takes an extent from this free run: at least `pages_min` pages, or as many as the run has.
    fn take_run(&mut self, run: PageRange, pages_min: u64) -> PageRange {
        let run = run.first(self.extent_pages.max(pages_min));
        self.free.remove_run(run);
        run
    }

    /// Adds new pages at the end of the file: a whole extent if the limit allows, but at least
    /// `pages_min`.
    fn grow(&mut self, pages_min: u64) -> Option<PageRange> {
        let rest = PageRange::between(self.end, self.limit);
        if rest.len() < pages_min {
            return None;
        }
        let run = rest.first(self.extent_pages.max(pages_min));
        self.end = run.end;
        assert!(
            self.end <= self.limit,
            "the file has grown beyond its limit"
        );
        Some(run)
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
        if let Some(run) = self.take_backed_run(pages) {
            return Some(run);
        }
        let pool = PageUse::Append as usize;
        if self.pools[pool].extent.len() < pages {
            if let Some(run) = self.find_long(pages.max(RUN_APPENDED)) {
                let extent = self.take_run(run, pages);
                self.set_append_extent(extent);
            } else if self.should_use_any_run()
                && let Some(run) = self.take_any_run(pages)
            {
                return Some(run);
            } else if !self.grow_append_extent(pages) {
                return self.take_any_run(pages);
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
        self.free.insert_run(rest);
    }

    /// On a full disk, takes a run of free pages that all have blocks.
    fn take_backed_run(&mut self, pages: u64) -> Option<PageRange> {
        let run = (self.disk_full && self.free.free_backed() >= pages)
            .then(|| self.free.find_backed_run(pages))
            .flatten()?;
        let taken = run.first(pages);
        self.free.remove_run(taken);
        Some(taken)
    }

    /// Takes the first free run that is long enough.
    fn take_any_run(&mut self, pages: u64) -> Option<PageRange> {
        let taken = self.find_long(pages)?.first(pages);
        self.free.remove_run(taken);
        Some(taken)
    }

    /// Allocates pages for a checkpoint's own use: they are live, but not dirty. They are
    /// retired by the next checkpoint, so any free run will do.
    pub fn take_live(&mut self, pages: u64) -> Option<PageRange> {
        let taken = match pages {
            1 => PageRange::new(self.take(PageUse::Change)?, 1),
            _ => self
                .take_backed_run(pages)
                .or_else(|| self.take_any_run(pages))
                .or_else(|| self.take_pages(pages))?,
        };
        for id in taken {
            let new = self.live.insert(id);
            assert!(new, "page {id} is in use twice");
        }
        Some(taken)
    }
}
