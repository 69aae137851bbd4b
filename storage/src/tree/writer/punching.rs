//! Decides which free pages a checkpoint returns to the file system, by punching holes.

use super::{Shrinking, Writer};
use crate::page::{PAGE_SIZE, PageRange};

/// The maximum number of free extents returned to the file system at a checkpoint: each is a
/// separate change of the file system's metadata.
const PUNCHED_EXTENTS_MAX: usize = 512;
/// The maximum number of free pages that a checkpoint returns to the file system. It may return
/// more if it writes many pages: up to twice as many as it writes. The number is limited because a
/// sync of the log waits while the device discards these pages.
const PUNCHED_PAGES: u64 = 2048;
/// While the writer is quiet, a checkpoint may also return one of this many free pages, so that a large
/// file shrinks faster than a small one.
const QUIET_PUNCHED_PART: u64 = 32;
/// The limits of such a checkpoint. A checkpoint under full load returns as many pages.
const QUIET_PUNCHED_PAGES_MAX: u64 = 1 << 14;
const QUIET_PUNCHED_EXTENTS_MAX: usize = 2048;
/// The maximum number of free extents that a checkpoint returns while the file shrinks.
const SHRUNK_EXTENTS_MAX: usize = 1 << 14;
/// This many free pages, plus a fraction of the number of live pages, keep their blocks. So a
/// checkpoint need not allocate again what the previous one has returned.
const KEPT_FREE: u64 = 256;
/// At least this many free pages keep their blocks, even if the file takes much more space than its
/// live pages.
const KEPT_FREE_MIN: u64 = 32;

impl Writer {
    /// Returns whether the last checkpoint could not return all surplus free pages to the file
    /// system. Then the next checkpoint should follow soon, even if nothing changes.
    pub fn has_surplus(&self) -> bool {
        let allocator = &self.editor.allocator;
        let has_backlog = allocator.is_sweeping() || self.has_reclaim_backlog;
        allocator.has_surplus() || (allocator.is_quiet && has_backlog)
    }

    /// Returns whether the file has more unused space than a quiet writer keeps. Then checkpoints should
    /// continue at their usual interval, even if nothing changes: a checkpoint cannot return the pages
    /// that it frees itself, nor those that a reader still reaches.
    pub fn is_oversized(&self) -> bool {
        let allocator = &self.editor.allocator;
        let unused = allocator.free_backed_pages() + allocator.pending_pages();
        let kept = allocator.quiet_slack() + KEPT_FREE + self.growth_pages();
        // Each checkpoint leaves a small surplus, and frees a bitmap. That must not cause another one.
        let tolerance = kept / 16 + 2 * self.next_bitmap_pages();
        (unused > kept + tolerance || allocator.is_sweeping())
            && !self.reserve_needs_free_pages()
            && self.page_file().can_punch()
    }

    /// Sets whether so few pages change that disk space matters more than fast checkpoints. A *quiet*
    /// writer keeps fewer free pages, and returns the others faster. Call this before each checkpoint.
    pub fn set_quiet(&mut self, is_quiet: bool) {
        self.editor.allocator.is_quiet = is_quiet && !self.reserve_needs_free_pages();
    }

    /// Returns whether the disk is full, or a large change that is logged may rely on the free pages.
    fn reserve_needs_free_pages(&self) -> bool {
        self.extra_reserve > 0 || !self.reserve_file.is_complete()
    }

    /// Returns how many extents and pages a checkpoint may return if it writes `written` pages.
    fn punch_limits(&self, written: u64) -> (usize, u64) {
        let allocator = &self.editor.allocator;
        let pages_max = PUNCHED_PAGES.max(2 * written);
        if self.is_shrinking() {
            (SHRUNK_EXTENTS_MAX, u64::MAX)
        } else if allocator.is_quiet {
            let part = QUIET_PUNCHED_PAGES_MAX.min(allocator.free_pages() / QUIET_PUNCHED_PART);
            (QUIET_PUNCHED_EXTENTS_MAX, pages_max.max(part))
        } else {
            (PUNCHED_EXTENTS_MAX, pages_max)
        }
    }

    /// Lets the next checkpoints return all pages to the file system that the newest state does not use,
    /// however long that takes. The caller makes checkpoints for as long as [`Writer::is_shrinking`].
    pub fn shrink(&mut self) {
        self.shrinking = Some(Shrinking::Until(self.begun_generation));
    }

    /// Returns whether [`Writer::shrink`] needs another checkpoint, or the end of the running one.
    pub fn is_shrinking(&self) -> bool {
        self.shrinking.is_some()
    }

    /// Chooses the free extents that a checkpoint returns to the file system. The checkpoint writes
    /// `written` pages, of which `more` have no blocks yet. The more space is in use, the fewer
    /// free pages keep their blocks: a tree that is rewritten completely between two checkpoints
    /// takes twice its size on disk, but never three times. The pages for the expected growth are
    /// kept in addition.
    pub(super) fn extents_to_punch(&mut self, more: u64, written: u64) -> Vec<PageRange> {
        if !self.page_file().can_punch() {
            self.shrinking = None;
            self.editor.allocator.stop_punching();
            return Vec::new();
        }
        let allocator = &self.editor.allocator;
        let live = allocator.live_pages();
        let used = allocator.used_backed_pages() + more;
        let backed_max = (live / 4 * 7).saturating_sub(used).max(KEPT_FREE_MIN);
        let slack = if allocator.is_quiet {
            // The next checkpoint will probably write as much as this one.
            (allocator.slack() + written).min(live / 8)
        } else {
            allocator.slack().max(live / 8)
        };
        let kept = backed_max.min(slack + KEPT_FREE);
        let kept = match self.shrinking {
            // A large change that is logged already may rely on the free pages.
            Some(_) if self.extra_reserve == 0 => kept.min(KEPT_FREE),
            _ => kept + self.growth_pages(),
        };
        // On a full disk the free pages with blocks serve as the reserve, because other processes
        // would use any space that is returned. The number of free pages varies, so twice the
        // reserve is kept. But if the spare file is too small for the pages to write and for the
        // overhead, free pages are returned to make space for both.
        let reserve = if self.reserve_file.is_complete() {
            0
        } else {
            2 * self.reserve_file.bytes() / PAGE_SIZE as u64
        };
        let kept = kept.max(reserve);
        let needed = more * PAGE_SIZE as u64 + self.reserve_file.overhead_bytes();
        let extents = match needed.saturating_sub(self.reserve_file.held()) / PAGE_SIZE as u64 {
            short if short > 0 && self.reserve_file.bytes() > 0 => {
                let rest = self
                    .editor
                    .allocator
                    .free_backed_pages()
                    .saturating_sub(short);
                self.editor
                    .allocator
                    .start_punch(usize::MAX, u64::MAX, rest.min(kept))
            }
            _ => {
                let (extents_max, pages_max) = self.punch_limits(written);
                self.editor
                    .allocator
                    .start_punch(extents_max, pages_max, kept)
            }
        };
        if let Some(Shrinking::Until(generation)) = self.shrinking
            && extents.len() < SHRUNK_EXTENTS_MAX
            && !self.editor.allocator.is_sweeping()
            && !self.editor.allocator.has_retired_until(generation)
        {
            self.shrinking = Some(Shrinking::LastCheckpoint);
        }
        extents
    }
}
