//! What is known about the bytes of a page in the file.
#![forbid(unsafe_code)]

use super::page_table::is_frame;
use super::sync::{AtomicPtr, Ordering};
use crate::page::{PAGE_SIZE, VALUE_INLINE_MAX};
use std::ptr::without_provenance_mut;

/// How long after a check a page may be read in place. It is less than the second that responses
/// promise, because times are rounded to milliseconds.
pub const TRUST_MS: u64 = 990;

/// Distinguishes a state from the address of a frame, which is aligned.
const TAG: usize = 1;
const SPILLED: usize = 1 << 1;
/// The first of the bits that mark damage. Several long values may begin in a page, but only one in
/// each quarter of it, so each has a bit of its own, and the others stay readable.
const DAMAGE_SHIFT: usize = 2;
const QUARTERS: usize = 4;
const TIME_SHIFT: usize = DAMAGE_SHIFT + QUARTERS;
const FLAGS: usize = (1 << TIME_SHIFT) - 1;

const _: () = assert!(QUARTERS * VALUE_INLINE_MAX >= PAGE_SIZE);

/// The table entry of a page that has no frame. The default is that of a page that was never read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FileState(usize);

fn damage_bit(offset: u16) -> usize {
    1 << (DAMAGE_SHIFT + usize::from(offset) / (PAGE_SIZE / QUARTERS) % QUARTERS)
}

impl FileState {
    /// The state of a page that a transaction has written to the file before a checkpoint.
    pub const SPILLED: FileState = FileState(SPILLED);

    /// Returns the state in a table entry; the default if the entry is a frame.
    #[inline(always)]
    pub fn of(entry: *mut u8) -> FileState {
        FileState(if is_frame(entry) { 0 } else { entry.addr() })
    }

    pub fn to_entry(self) -> *mut u8 {
        without_provenance_mut(self.0 | TAG)
    }

    /// Changes the state in a table entry, unless the entry is a frame.
    pub fn update(entry: &AtomicPtr<u8>, change: impl Fn(FileState) -> FileState) {
        let changed = |at| (!is_frame(at)).then(|| change(FileState::of(at)).to_entry());
        let _ = entry.try_update(Ordering::AcqRel, Ordering::Acquire, changed);
    }

    /// Returns whether the page, or the blob that begins it, was checked shortly before `now_ms`.
    #[inline(always)]
    pub fn is_trusted(self, now_ms: u64) -> bool {
        (self.0 >> TIME_SHIFT) as u64 > now_ms
    }

    /// Returns whether the page has ever passed a check in place.
    pub fn was_checked(self) -> bool {
        self.is_trusted(0)
    }

    /// Returns whether no checkpoint contains the page, so that it may point to pages in memory.
    pub fn is_spilled(self) -> bool {
        self.0 & SPILLED != 0
    }

    /// Returns whether the page, or the blob that begins at `offset` in it, has failed a check.
    pub fn is_damaged(self, offset: u16) -> bool {
        self.0 & damage_bit(offset) != 0
    }

    /// Returns the state after a check that began at `now_ms` or later.
    pub fn checked(self, now_ms: u64) -> FileState {
        if self.is_damaged(0) || self.is_spilled() {
            self
        } else {
            FileState(self.0 & FLAGS | ((now_ms + TRUST_MS) as usize) << TIME_SHIFT)
        }
    }

    /// Returns the state after the page, or the blob that begins at `offset`, has failed a check.
    pub fn damaged(self, offset: u16) -> FileState {
        FileState(self.0 & FLAGS | damage_bit(offset))
    }

    /// Returns the state after a checkpoint has made the page durable.
    pub fn written(self) -> FileState {
        FileState(self.0 & FLAGS & !SPILLED)
    }
}
