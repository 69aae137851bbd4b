//! Computes checksums of pages, and keeps those that are known before the commit.
#![forbid(unsafe_code)]

use crate::page::{PAGE_SIZE, PageBytes, PageId};
use std::ops::Range;

/// A CPU fetches about this many bytes from memory while it computes the checksum of as many.
const OVERLAPPED_BYTES: usize = 1024;

/// Returns the checksum of a page. Calls `prefetch` for each part of a page in between, so that the next
/// page arrives meanwhile.
#[inline]
pub fn checksum_beside(page: &PageBytes, prefetch: impl Fn(Range<usize>)) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    for start in (0..PAGE_SIZE).step_by(OVERLAPPED_BYTES) {
        let part = start..start + OVERLAPPED_BYTES;
        prefetch(part.clone());
        hasher.update(&page[part]);
    }
    hasher.finalize()
}

/// Number of checksums that are kept. A transaction usually changes a few hundred pages.
const ENTRIES: usize = if cfg!(any(miri, loom)) { 8 } else { 2048 };

/// A cache of checksums: a new one replaces any other at the same index.
pub struct ChecksumCache {
    entries: Box<[(PageId, u32); ENTRIES]>,
}

/// An unused entry. It names a meta page, whose checksum is never looked up here.
const UNUSED: (PageId, u32) = (PageId::META[0], 0);

fn index(id: PageId) -> usize {
    id.number() as usize % ENTRIES
}

impl ChecksumCache {
    pub fn new() -> ChecksumCache {
        let entries = Box::new([UNUSED; ENTRIES]);
        ChecksumCache { entries }
    }

    pub fn get(&self, id: PageId) -> Option<u32> {
        let (of, crc) = self.entries[index(id)];
        (of == id).then_some(crc)
    }

    pub fn insert(&mut self, id: PageId, crc: u32) {
        self.entries[index(id)] = (id, crc);
    }

    /// Removes the checksum of this page, or of any other at its index: a comparison would wait for
    /// memory.
    #[inline(always)]
    pub fn remove(&mut self, id: PageId) {
        self.entries[index(id)] = UNUSED;
    }
}
