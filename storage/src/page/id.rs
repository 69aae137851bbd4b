//! Page ids, and ranges of them.

use super::format::PAGE_SIZE;
use std::fmt;
use std::iter::Map;
use std::ops::Range;

/// The number of a page in the tree file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct PageId(u64);

impl PageId {
    /// The two meta pages.
    pub const META: [PageId; 2] = [PageId(0), PageId(1)];
    /// The first page after the meta pages.
    pub const FIRST: PageId = PageId(2);
    /// All page ids are below this one, so that the byte offset of every page fits 63 bits.
    pub const LIMIT: PageId = PageId(1 << 51);

    /// Returns the id of the page with this number.
    #[inline(always)]
    pub const fn new(number: u64) -> PageId {
        PageId(number)
    }

    /// Returns the page's number, counted from 0.
    #[inline(always)]
    pub const fn number(self) -> u64 {
        self.0
    }

    /// Returns the page's byte offset in the file.
    #[inline(always)]
    pub const fn offset(self) -> u64 {
        self.0 * PAGE_SIZE as u64
    }

    /// Returns the id of the page that lies `pages` pages after this one.
    #[inline(always)]
    pub const fn plus(self, pages: u64) -> PageId {
        PageId(self.0 + pages)
    }
}

impl fmt::Display for PageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Consecutive pages: from `start` up to `end`, which is not included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PageRange {
    /// The first page.
    pub start: PageId,
    /// The page after the last one.
    pub end: PageId,
}

impl PageRange {
    /// Returns `pages` pages from `start` on.
    #[inline(always)]
    pub const fn new(start: PageId, pages: u64) -> PageRange {
        PageRange {
            start,
            end: start.plus(pages),
        }
    }

    /// Returns the pages from `start` up to `end`, which is not included.
    #[inline(always)]
    pub const fn between(start: PageId, end: PageId) -> PageRange {
        PageRange { start, end }
    }

    /// Returns the number of pages.
    #[inline(always)]
    pub const fn len(self) -> u64 {
        self.end.0.saturating_sub(self.start.0)
    }

    /// Returns whether the range has no pages.
    pub const fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// Returns the size of the pages in bytes.
    pub const fn bytes(self) -> u64 {
        self.len() * PAGE_SIZE as u64
    }

    /// Returns the first pages of the range, at most `pages_max`.
    #[must_use]
    pub fn first(self, pages_max: u64) -> PageRange {
        PageRange::new(self.start, self.len().min(pages_max))
    }

    /// Removes and returns the first page.
    #[inline(always)]
    pub fn pop_first(&mut self) -> Option<PageId> {
        if self.is_empty() {
            return None;
        }
        let id = self.start;
        self.start = id.plus(1);
        Some(id)
    }
}

impl IntoIterator for PageRange {
    type Item = PageId;
    type IntoIter = Map<Range<u64>, fn(u64) -> PageId>;

    #[inline(always)]
    fn into_iter(self) -> Self::IntoIter {
        (self.start.0..self.end.0).map(PageId)
    }
}
