//! Chooses the free pages whose blocks a checkpoint returns to the file system by punching holes.
//!
//! A checkpoint returns the longest of a bounded number of free extents, and moves on in the file
//! when only short ones are left. A restart forgets which free pages have blocks. If they take much
//! space, checkpoints *sweep* the file: they punch each free page once. `SEEK_HOLE` would delay the
//! start, and a file system that reports a hole as data would make the reserve seem larger than it
//! is.

use super::allocator::{PageAllocator, Punching};
use crate::page::{PageId, PageRange};
use std::cmp::Reverse;

/// The number of stretches of free pages among which a checkpoint chooses the longest. A large file
/// may have millions, and the caller has other work to do.
const STRETCHES_EXAMINED: usize = 1 << 15;

impl PageAllocator {
    /// Returns whether free pages are still to be returned to the file system.
    pub fn has_surplus(&self) -> bool {
        self.punching.has_surplus
    }

    /// Begins a *sweep*: checkpoints punch each free page once, although it counts as having no blocks.
    pub fn begin_sweep(&mut self) {
        self.punching.unswept = PageRange::between(PageId::FIRST, self.end);
    }

    /// Returns whether a sweep has not yet reached the end of the file.
    pub fn is_sweeping(&self) -> bool {
        !self.punching.unswept.is_empty()
    }

    /// Chooses extents of free pages to return to the file system, and sets them aside: at most
    /// `extents_max` extents with `pages_max` pages together, and only as many as needed to leave
    /// `kept` free pages with blocks. The sweep gets the rest of both limits.
    pub fn start_punch(&mut self, extents_max: usize, pages_max: u64, kept: u64) -> Vec<PageRange> {
        assert!(
            self.punching.extents.is_empty(),
            "one checkpoint runs at a time"
        );
        let surplus = self.free.free_backed().saturating_sub(kept);
        let surplus_min = if self.disk_full { 0 } else { self.slack() / 16 };
        // A rest of at most `surplus_min` stays, so no further checkpoint is needed for it.
        self.punching.has_surplus = surplus.saturating_sub(pages_max) > surplus_min;
        if surplus > surplus_min {
            let extents = self.next_surplus_extents(extents_max, pages_max, surplus);
            self.set_aside(extents);
            // Short extents reach `extents_max` first. Under load, new pages will soon fill the
            // rest.
            let rest = self.free.free_backed().saturating_sub(kept);
            self.punching.has_surplus |= self.is_quiet && rest > surplus_min;
        }
        let chosen = &self.punching.extents;
        let pages: u64 = chosen.iter().copied().map(PageRange::len).sum();
        if chosen.len() < extents_max && pages < pages_max {
            let extents = self.next_swept_extents(extents_max - chosen.len(), pages_max - pages);
            self.set_aside(extents);
        }
        self.punching.extents.clone()
    }

    fn set_aside(&mut self, extents: Vec<PageRange>) {
        for extent in extents {
            self.free.remove_extent(extent);
            self.punching.extents.push(extent);
        }
    }

    /// Returns the longest stretches after the cursor, until they have `surplus` pages with blocks.
    fn next_surplus_extents(
        &mut self,
        extents_max: usize,
        pages_max: u64,
        surplus: u64,
    ) -> Vec<PageRange> {
        let cursor = self.punching.cursor;
        let after = self
            .free
            .backed_stretches(PageRange::between(cursor, PageId::LIMIT));
        let before = self
            .free
            .backed_stretches(PageRange::between(PageId::default(), cursor));
        let examined = STRETCHES_EXAMINED.max(extents_max);
        let mut stretches: Vec<_> = after.chain(before).take(examined).collect();
        let last_examined = stretches.get(examined - 1);
        let next_cursor = last_examined.map_or(PageId::default(), |(_, extent)| extent.end);
        let longest_first = |&(backed, extent): &(u64, PageRange)| Reverse((backed, extent.start));
        if stretches.len() > extents_max {
            stretches.select_nth_unstable_by_key(extents_max, longest_first);
            stretches.truncate(extents_max);
        }
        stretches.sort_unstable_by_key(longest_first);
        let mut pages = 0;
        let extents = stretches.into_iter().map_while(|(backed, extent)| {
            let extent = extent.first(pages_max - pages);
            let is_wanted = pages < surplus && !extent.is_empty();
            pages += backed.min(extent.len());
            is_wanted.then_some(extent)
        });
        let extents: Vec<PageRange> = extents.collect();
        // The cursor moves on when only short stretches are left here.
        if extents.len() == extents_max {
            self.punching.cursor = next_cursor;
        }
        extents
    }

    /// Returns the next extents of the sweep, and advances it.
    fn next_swept_extents(&mut self, extents_max: usize, pages_max: u64) -> Vec<PageRange> {
        // The extents cannot be allocated during the checkpoint, which must not make a file seem
        // full.
        let mut pages_left = pages_max.min(self.available().div_ceil(16));
        let unswept = &mut self.punching.unswept;
        let mut extents = Vec::new();
        for extent in self.free.unbacked_extents(*unswept) {
            let extent = extent.first(pages_left);
            pages_left -= extent.len();
            extents.push(extent);
            if pages_left == 0 || extents.len() == extents_max {
                unswept.start = extent.end;
                return extents;
            }
        }
        *unswept = PageRange::default();
        extents
    }

    /// Gives up the surplus and the sweep, because the file system has no holes.
    pub fn stop_punching(&mut self) {
        assert!(self.punching.extents.is_empty(), "no checkpoint is running");
        self.punching = Punching::default();
    }

    /// Ends the punching. `untried` is the part of each extent that the checkpoint did not try to
    /// return because the disk is full: these pages keep their blocks. All others count as having
    /// none, whether or not it worked.
    pub fn end_punch(&mut self, untried: &[PageRange]) {
        let extents = std::mem::take(&mut self.punching.extents);
        assert_eq!(extents.len(), untried.len(), "one part for each extent");
        for (extent, rest) in extents.into_iter().zip(untried) {
            self.free
                .set_unbacked(PageRange::between(extent.start, rest.start));
            self.free.insert_extent(extent);
            // Another checkpoint could not return the rest, either.
            self.punching.has_surplus &= rest.is_empty();
        }
    }
}
