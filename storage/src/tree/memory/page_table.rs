//! The table in which readers find the bytes of each page.

use super::sync::AtomicPtr;
use crate::page::PageId;
use std::ptr::NonNull;

/// Returns whether a table entry points to a frame in memory. Any other entry is null or odd, and
/// holds a [`FileState`](super::file_state::FileState).
#[inline(always)]
pub fn is_frame(entry: *mut u8) -> bool {
    !entry.is_null() && entry.addr().is_multiple_of(2)
}

/// A long zeroed array of entries; the kernel allocates memory only for the parts that are used.
pub struct PageTable {
    start: NonNull<AtomicPtr<u8>>,
    len: usize,
}

// SAFETY: the table owns its memory, and its entries are atomics.
unsafe impl Send for PageTable {}
// SAFETY: as above.
unsafe impl Sync for PageTable {}

impl PageTable {
    /// Returns `None` if the kernel refuses that much memory.
    #[cfg(not(any(miri, loom)))]
    pub fn new(len: usize) -> Option<PageTable> {
        let bytes = len * size_of::<AtomicPtr<u8>>();
        // SAFETY: a fresh private anonymous mapping touches no memory of ours.
        let start = unsafe {
            libc::mmap(
                std::ptr::null_mut(),
                bytes,
                libc::PROT_READ | libc::PROT_WRITE,
                libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE,
                -1,
                0,
            )
        };
        let start = NonNull::new(start.cast()).filter(|_| start != libc::MAP_FAILED)?;
        Some(PageTable { start, len })
    }

    #[cfg(any(miri, loom))]
    pub fn new(len: usize) -> Option<PageTable> {
        let entries: Box<[AtomicPtr<u8>]> = (0..len).map(|_| AtomicPtr::default()).collect();
        let start = NonNull::new(Box::into_raw(entries).cast())?;
        Some(PageTable { start, len })
    }

    /// Returns the page after the last one that has an entry.
    pub fn end(&self) -> PageId {
        PageId::new(self.len as u64)
    }

    #[inline(always)]
    pub fn entry(&self, id: PageId) -> Option<&AtomicPtr<u8>> {
        if id >= self.end() {
            return None;
        }
        // SAFETY: inside the table by the check above; zeroed memory is a null pointer.
        Some(unsafe { self.start.add(id.number() as usize).as_ref() })
    }
}

impl Drop for PageTable {
    #[cfg(not(any(miri, loom)))]
    fn drop(&mut self) {
        let bytes = self.len * size_of::<AtomicPtr<u8>>();
        // SAFETY: the memory was mapped in `new` with the same length, and nothing borrows it any
        // more.
        let result = unsafe { libc::munmap(self.start.as_ptr().cast(), bytes) };
        assert_eq!(result, 0, "unmapping the page table");
    }

    #[cfg(any(miri, loom))]
    fn drop(&mut self) {
        let entries = NonNull::slice_from_raw_parts(self.start, self.len);
        // SAFETY: made by `Box::into_raw` in `new`, with the same length.
        drop(unsafe { Box::from_raw(entries.as_ptr()) });
    }
}
