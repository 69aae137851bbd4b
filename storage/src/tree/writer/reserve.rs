//! The disk space that lets the next checkpoint succeed although the file system is full.

use super::Writer;
use crate::page::PAGE_SIZE;
use std::sync::atomic::Ordering;

impl Writer {
    /// Returns whether ordinary inserts fail for lack of space: because the disk is full and the
    /// reserve is in use, or because the file has almost reached its size limit.
    pub fn full(&self) -> bool {
        self.reserve_incomplete
            || self.reserve_file.held() < self.held_before
            || self.editor.allocator.is_nearly_used()
            || self.addresses_left() < self.reserve_file.bytes()
    }

    /// Returns the bytes of pages that can still be allocated, if the process has fewer addresses for
    /// the file than the options ask for; otherwise `u64::MAX`. The part of so small a map that the
    /// allocator leaves for deletes may be less than the reserve promises.
    fn addresses_left(&self) -> u64 {
        let limit = self.editor.owner.frames().table().end().offset();
        if limit + PAGE_SIZE as u64 <= self.options.address_space_bytes {
            self.editor.allocator.available() * PAGE_SIZE as u64
        } else {
            u64::MAX
        }
    }

    /// Returns the bytes in reserve: what the spare file holds, and free pages that have blocks.
    fn reserve(&self) -> u64 {
        self.reserve_file.held() + self.editor.allocator.free_backed_pages() * PAGE_SIZE as u64
    }

    /// Decides whether the disk is full, from the size of the reserve at the start or after a
    /// checkpoint.
    pub(super) fn assess_disk_space(&mut self) {
        self.held_before = self.reserve_file.held().min(self.reserve_file.bytes());
        self.reserve_incomplete =
            self.reserve_file.exhausted() || self.reserve() < self.reserve_file.bytes();
        self.editor
            .allocator
            .set_disk_full(!self.reserve_file.is_complete());
    }

    /// Returns how many bytes of pages may still change before the next checkpoint, so that it can
    /// be written even if the file system has no more space.
    ///
    /// Changed pages without blocks need some of the reserve, and so does the next bitmap. If no
    /// reserve is configured ([`crate::tree::TreeOptions::reserve_file_bytes`]), nothing is guaranteed, and the
    /// result is unlimited.
    pub fn reserve_left(&self) -> u64 {
        if self.reserve_file.bytes() == 0 {
            return u64::MAX;
        }
        let running = self.running.as_ref();
        let under_way = running.map_or(0, |running| running.unbacked.load(Ordering::Acquire));
        let unbacked = self.editor.allocator.dirty_unbacked() + under_way;
        let needed = (unbacked + self.next_bitmap_pages()) * PAGE_SIZE as u64;
        // Extra space that is no longer wanted is used by the next checkpoint or returned after it.
        let unwanted = self.extra_reserve_held().saturating_sub(self.extra_reserve);
        let used = needed.max(unwanted) + self.reserve_file.overhead_bytes();
        // The pages that are kept for growth may be returned at any checkpoint, so nothing may rely
        // on them.
        let kept = self
            .growth_pages()
            .min(self.editor.allocator.free_backed_pages());
        let left = self
            .reserve()
            .saturating_sub(used + kept * PAGE_SIZE as u64);
        left.min(self.addresses_left())
    }

    /// Returns the bytes that the reserve should hold beyond its usual size.
    pub fn extra_reserve(&self) -> u64 {
        self.extra_reserve
    }

    /// Returns the bytes that the reserve holds beyond its usual size.
    pub fn extra_reserve_held(&self) -> u64 {
        self.reserve_file
            .held()
            .saturating_sub(self.reserve_file.bytes())
    }

    /// Sets the bytes that the reserve should hold beyond its usual size, for a large change that
    /// must not fail later. The next checkpoint that begins changes the reserve to the new size.
    /// After it, [`Writer::reserve_left`] shows whether there was space.
    pub fn set_extra_reserve(&mut self, bytes: u64) {
        self.extra_reserve = bytes;
    }

    /// Returns the value of [`Writer::set_expected_growth`].
    pub fn expected_growth(&self) -> u64 {
        self.expected_growth
    }

    /// Sets the bytes by which the trees are expected to grow soon. From the next checkpoint on,
    /// that many more bytes of free pages keep their blocks.
    pub fn set_expected_growth(&mut self, bytes: u64) {
        self.expected_growth = bytes;
    }

    /// Returns the number of free pages that keep their blocks for the expected growth: none while
    /// the spare file needs space.
    pub(super) fn growth_pages(&self) -> u64 {
        if self.reserve_file.is_complete() {
            self.expected_growth / PAGE_SIZE as u64
        } else {
            0
        }
    }
}
