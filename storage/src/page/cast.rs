//! Conversions between bytes and pages.

use super::format::{PAGE_SIZE, PageBytes};
use super::layout::Page;
use std::ops::Range;

/// Size of a cache line in bytes.
pub const CACHE_LINE: usize = 64;

/// Interprets bytes as a page, in place.
#[inline(always)]
pub fn page_ref(bytes: &PageBytes) -> &Page {
    // SAFETY: the root of the archive is at offset 0, because `Page` is as long as the slice. It
    // has alignment 1 and consists of integers and bytes only, so any bytes are a valid `Page`.
    unsafe { rkyv::access_unchecked::<Page>(bytes) }
}

/// Like [`page_ref`], for changing the page.
#[inline(always)]
pub fn page_mut(bytes: &mut PageBytes) -> &mut Page {
    // SAFETY: as in `page_ref`; any bytes written through the page are valid bytes.
    unsafe { &mut *bytes.as_mut_ptr().cast::<Page>() }
}

/// Returns the bytes of a page.
#[inline(always)]
pub fn as_bytes(page: &Page) -> &PageBytes {
    const { assert!(size_of::<Page>() == PAGE_SIZE) }
    // SAFETY: `Page` is `repr(C)`, exactly as long as the array, and has no padding, because all
    // its fields have alignment 1.
    unsafe { &*std::ptr::from_ref(page).cast::<PageBytes>() }
}

/// Prefetches the cache line at `at`, which may be any address, valid or not.
#[inline(always)]
pub fn prefetch(at: *const u8) {
    #[cfg(all(target_arch = "x86_64", not(miri)))]
    // SAFETY: a prefetch is only a hint: it changes nothing, and cannot fault at any address.
    unsafe {
        core::arch::x86_64::_mm_prefetch::<{ core::arch::x86_64::_MM_HINT_T0 }>(at.cast());
    }
    #[cfg(all(target_arch = "aarch64", not(miri)))]
    // SAFETY: as above.
    unsafe {
        core::arch::asm!("prfm pldl1keep, [{}]", in(reg) at, options(nostack, preserves_flags, readonly));
    }
    #[cfg(any(miri, not(any(target_arch = "x86_64", target_arch = "aarch64"))))]
    let _ = at;
}

/// Prefetches a cache line for every [`CACHE_LINE`] bytes at these offsets from `start`.
#[inline(always)]
pub fn prefetch_lines(start: *const u8, offsets: Range<usize>) {
    for offset in offsets.step_by(CACHE_LINE) {
        prefetch(start.wrapping_add(offset));
    }
}
