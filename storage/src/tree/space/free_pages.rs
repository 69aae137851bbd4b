//! Free pages, and which pages have blocks, that is, disk space that the file system has allocated
//! for them.
//!
//! A free page without blocks costs nothing: it is a hole in the file, or lies beyond its end.

use super::page_set::PageSet;
use super::zones::{LARGEST_CLASS_PAGES, Zones};
use crate::page::{PageId, PageRange};

/// A gap of more pages than this between free pages with blocks separates two stretches.
const STRETCH_GAP_MAX: u64 = 32;

fn longest(extents: impl Iterator<Item = PageRange>) -> u64 {
    extents.map(PageRange::len).max().unwrap_or(0)
}

/// Iterates over the extents in a zone that are worth filling before the file grows: extents of
/// free pages of which at least half have blocks, and, of the other extents, the parts in which
/// every page has blocks.
fn mostly_backed_extents<'a>(
    ids: &'a PageSet,
    backed: &'a PageSet,
    zone: PageRange,
) -> impl Iterator<Item = PageRange> + 'a {
    ids.extents_in(zone).flat_map(move |extent| {
        let free_backed: u64 = ids.common_extents(backed, extent).map(PageRange::len).sum();
        let whole = (free_backed * 2 >= extent.len()).then_some(extent);
        let parts = whole.is_none().then(|| ids.common_extents(backed, extent));
        whole.into_iter().chain(parts.into_iter().flatten())
    })
}

pub struct FreePages {
    ids: PageSet,
    /// Pages with blocks, free or not.
    backed: PageSet,
    /// Number of pages in `ids` that have blocks.
    free_backed: u64,
    /// Zones by their longest extent of free pages.
    free_zones: Zones,
    /// Zones by their longest extent of free pages that have blocks.
    backed_zones: Zones,
    /// No extent of free pages has this many pages: a search has found none, and none has formed
    /// since. `u64::MAX` if there was no such search.
    missing_extent: u64,
}

impl FreePages {
    pub fn new(ids: PageSet, backed: PageSet) -> FreePages {
        let free_backed = ids.intersection_len(&backed);
        let mut free = FreePages {
            ids,
            backed,
            free_backed,
            free_zones: Zones::new(),
            backed_zones: Zones::new(),
            missing_extent: u64::MAX,
        };
        if let Some(last) = free.ids.last() {
            free.mark_stale(PageRange::between(PageId::default(), last.plus(1)));
        }
        free
    }

    fn mark_stale(&mut self, ids: PageRange) {
        self.free_zones.mark_stale(ids);
        self.backed_zones.mark_stale(ids);
    }

    /// Returns the number of free pages.
    pub fn len(&self) -> u64 {
        self.ids.len()
    }

    /// Returns the number of free pages with blocks.
    pub fn free_backed(&self) -> u64 {
        self.free_backed
    }

    /// Returns the number of pages with blocks that are not free.
    pub fn used_backed(&self) -> u64 {
        self.backed.len() - self.free_backed
    }

    pub fn extents(&self) -> impl Iterator<Item = PageRange> + '_ {
        self.ids.extents()
    }

    /// Iterates over the extents of free pages that count as having no blocks.
    pub fn unbacked_extents(&self, within: PageRange) -> impl Iterator<Item = PageRange> + '_ {
        self.ids.extents_without(&self.backed, within)
    }

    /// Iterates over stretches of free pages with blocks, with only short holes between them, and
    /// the number of pages with blocks in each.
    pub fn backed_stretches(
        &self,
        within: PageRange,
    ) -> impl Iterator<Item = (u64, PageRange)> + '_ {
        let mut extents = self.ids.common_extents(&self.backed, within).peekable();
        std::iter::from_fn(move || {
            let mut stretch = extents.next()?;
            let mut free_backed = stretch.len();
            // Everything between two extents of one stretch is free.
            let free = self.ids.extent_from(stretch.start)?;
            while let Some(extent) = extents.next_if(|extent| {
                let gap = PageRange::between(stretch.end, extent.start);
                extent.start < free.end && gap.len() <= STRETCH_GAP_MAX
            }) {
                free_backed += extent.len();
                stretch.end = extent.end;
            }
            Some((free_backed, stretch))
        })
    }

    pub fn insert_extent(&mut self, extent: PageRange) {
        self.mark_stale(extent);
        for id in extent {
            let new = self.ids.insert(id);
            assert!(new, "page {id} was freed twice");
            if self.backed.contains(id) {
                self.free_backed += 1;
            }
        }
        if self.missing_extent < u64::MAX && self.is_in_extent(extent, self.missing_extent) {
            self.missing_extent = u64::MAX;
        }
    }

    /// Returns whether these free pages belong to an extent of at least `pages` free pages.
    fn is_in_extent(&self, part: PageRange, pages: u64) -> bool {
        if part.is_empty() {
            return false;
        }
        let mut extent = part;
        while extent.len() < pages {
            // The meta pages are never free, so there is always a page before.
            let before = PageId::new(extent.start.number() - 1);
            if !self.ids.contains(before) {
                break;
            }
            extent.start = before;
        }
        let whole = PageRange::new(extent.start, pages);
        self.ids.find_extent(whole, pages).is_some()
    }

    pub fn remove_extent(&mut self, extent: PageRange) {
        self.mark_stale(extent);
        for id in extent {
            let had = self.ids.remove(id);
            assert!(had, "page {id} is not free");
            if self.backed.contains(id) {
                self.free_backed -= 1;
            }
        }
    }

    /// Returns the first extent of at least `pages` free pages from `from` on, or before it if
    /// there is none. All free pages lie below `end`.
    ///
    /// In a large file, a search without a result takes long. It is repeated only after an extent
    /// of this length has formed.
    pub fn find_next(&mut self, from: PageId, end: PageId, pages: u64) -> Option<PageRange> {
        if self.len() < pages || pages >= self.missing_extent {
            return None;
        }
        let after = PageRange::between(from, end);
        let before = PageRange::between(PageId::FIRST, from.plus(pages));
        let extent = self
            .ids
            .find_extent(after, pages)
            .or_else(|| self.ids.find_extent(before, pages));
        if extent.is_none() {
            self.missing_extent = pages;
        }
        extent
    }

    /// Returns an extent of at least `pages` free pages in one zone. An extent of
    /// [`LARGEST_CLASS_PAGES`] is always long enough. The search can miss extents that are shorter
    /// than `pages` rounded up to a power of two.
    pub fn find_free(&mut self, pages: u64) -> Option<PageRange> {
        let ids = &self.ids;
        let zone = self
            .free_zones
            .find(pages, |zone| longest(ids.extents_in(zone)))?;
        ids.find_extent(zone, pages.min(LARGEST_CLASS_PAGES))
    }

    /// Like [`FreePages::find_free`], for extents of which at least half of the pages have blocks.
    pub fn find_mostly_backed(&mut self, pages: u64) -> Option<PageRange> {
        let ids = &self.ids;
        let backed = &self.backed;
        let extents = |zone| mostly_backed_extents(ids, backed, zone);
        let zone = self
            .backed_zones
            .find(pages, |zone| longest(extents(zone)))?;
        let pages_min = pages.min(LARGEST_CLASS_PAGES);
        extents(zone).find(|extent| extent.len() >= pages_min)
    }

    /// Returns the first free pages in `extent` that follow each other and all have blocks.
    pub fn backed_part(&self, extent: PageRange) -> Option<PageRange> {
        self.ids.common_extents(&self.backed, extent).next()
    }

    /// Returns the first extent of at least `pages` free pages that all have blocks.
    pub fn find_backed_extent(&self, pages: u64) -> Option<PageRange> {
        let all = PageRange::between(PageId::FIRST, PageId::LIMIT);
        let mut extents = self.ids.common_extents(&self.backed, all);
        extents.find(|extent| extent.len() >= pages)
    }

    /// Returns how many of these pages have blocks.
    pub fn backed_in(&self, pages: &PageSet) -> u64 {
        pages.intersection_len(&self.backed)
    }

    pub fn is_backed(&self, id: PageId) -> bool {
        self.backed.contains(id)
    }

    /// Returns those of these pages that have no blocks.
    pub fn unbacked_in(&self, pages: &PageSet) -> PageSet {
        pages.difference(&self.backed)
    }

    /// Records that these pages have blocks now.
    pub fn set_backed(&mut self, pages: &PageSet) {
        for extent in pages.extents() {
            self.backed_zones.mark_stale(extent);
        }
        self.backed.union(pages);
        self.free_backed = self.ids.intersection_len(&self.backed);
    }

    /// Records that these pages, which must not be free, count as having no blocks from now on.
    pub fn set_unbacked(&mut self, extent: PageRange) {
        self.backed_zones.mark_stale(extent);
        self.backed.remove_extent(extent);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_without_a_result_is_repeated_only_after_a_long_extent_has_formed() {
        let id = PageId::new;
        let mut ids = PageSet::new();
        (2..1000).step_by(2).for_each(|number| {
            ids.insert(id(number));
        });
        let mut free = FreePages::new(ids, PageSet::new());
        let find = |free: &mut FreePages| free.find_next(id(500), id(1000), 4);
        assert_eq!((find(&mut free), free.missing_extent), (None, 4));
        // The rest of a pool's extent that was used completely.
        free.insert_extent(PageRange::default());
        // The pages 600 to 602 follow each other now.
        free.insert_extent(PageRange::new(id(601), 1));
        assert_eq!((find(&mut free), free.missing_extent), (None, 4));
        free.insert_extent(PageRange::new(id(603), 1));
        assert_eq!(find(&mut free), Some(PageRange::new(id(600), 5)));
        free.remove_extent(PageRange::new(id(600), 5));
        assert_eq!((find(&mut free), free.missing_extent), (None, 4));
    }
}
