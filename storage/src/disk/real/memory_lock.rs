//! The part of a page file that is locked in memory.
//!
//! The kernel counts locked addresses against a limit, and the map is far longer than the file. So the
//! lock grows with the file. It holds only pages that are mapped, so that holes take no memory.

use crate::disk::mmap::Mapping;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The lock grows in steps of this size, so that it uses nearly all of the kernel's limit.
const STEP_BYTES: u64 = 1 << 20;

/// See [`crate::disk::PageFile::keep_in_memory`].
pub(super) struct MemoryLock {
    bytes: AtomicU64,
    bytes_max: u64,
    is_exhausted: AtomicBool,
    report: fn(u64, Option<io::Error>),
}

impl MemoryLock {
    pub(super) fn new(bytes_max: u64, report: fn(u64, Option<io::Error>)) -> MemoryLock {
        MemoryLock {
            bytes: AtomicU64::new(0),
            bytes_max,
            is_exhausted: AtomicBool::new(false),
            report,
        }
    }

    /// Returns how many of the first bytes of a range are locked.
    pub(super) fn covered(&self, offset: u64, len: u64) -> u64 {
        len.min(self.bytes.load(Ordering::Relaxed).saturating_sub(offset))
    }

    /// Extends the lock up to `end`, as far as possible. One thread at a time may call this.
    pub(super) fn grow(&self, mapping: &Mapping, end: u64) {
        let mut bytes = self.bytes.load(Ordering::Relaxed);
        while bytes < end && !self.is_exhausted.load(Ordering::Relaxed) {
            let step = STEP_BYTES.min(mapping.map().address_space() as u64 - bytes);
            let locked = if bytes + step <= self.bytes_max {
                mapping.set_locked(bytes, step, true).map_err(Some)
            } else {
                Err(None)
            };
            if let Err(refusal) = locked {
                self.is_exhausted.store(true, Ordering::Relaxed);
                return (self.report)(bytes, refusal);
            }
            bytes += step;
            self.bytes.store(bytes, Ordering::Relaxed);
        }
    }
}
