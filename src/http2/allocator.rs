//! Gives nghttp2 its memory from the program's allocator. The C library's would keep further heaps for each thread,
//! which no profile shows.
//!
//! `free` gets no size, so each allocation begins with its own.

use libnghttp2_sys::nghttp2_mem;
use std::alloc::{self, Layout};
use std::ffi::c_void;
use std::ptr;

/// The alignment that `malloc` promises, and the bytes before each allocation that hold its size.
const PREFIX_BYTES: usize = 16;

/// Returns the functions for nghttp2, which only reads them. They abort the process if no memory is left, as Rust's
/// collections do.
pub fn functions() -> *mut nghttp2_mem {
    const FUNCTIONS: &nghttp2_mem = &nghttp2_mem {
        mem_user_data: ptr::null_mut(),
        malloc: Some(malloc),
        free: Some(free),
        calloc: Some(calloc),
        realloc: Some(realloc),
    };
    ptr::from_ref(FUNCTIONS).cast_mut()
}

fn layout_for(size: usize) -> Layout {
    let layout = Layout::from_size_align(size.saturating_add(PREFIX_BYTES), PREFIX_BYTES);
    layout.expect("the sizes of fields and tables are bounded")
}

extern "C" fn malloc(size: usize, _: *mut c_void) -> *mut c_void {
    let layout = layout_for(size);
    // SAFETY: the layout includes the prefix, so it is not empty.
    let start = unsafe { alloc::alloc(layout) };
    if start.is_null() {
        alloc::handle_alloc_error(layout);
    }
    // SAFETY: the allocation has at least the bytes of the prefix, and is aligned for a size.
    unsafe {
        start.cast::<usize>().write(size);
        start.add(PREFIX_BYTES).cast()
    }
}

extern "C" fn calloc(count: usize, size: usize, user_data: *mut c_void) -> *mut c_void {
    let size = count.saturating_mul(size);
    let memory = malloc(size, user_data);
    // SAFETY: that many bytes were just allocated.
    unsafe { memory.cast::<u8>().write_bytes(0, size) };
    memory
}

/// Returns the start of an allocation with its prefix, and its size without.
///
/// # Safety
/// `memory` must be a result of [`malloc`] that has not been freed.
unsafe fn allocation_of(memory: *mut c_void) -> (*mut u8, usize) {
    // SAFETY: `malloc` has written the size into the prefix, which belongs to the same allocation.
    unsafe {
        let start = memory.cast::<u8>().sub(PREFIX_BYTES);
        (start, start.cast::<usize>().read())
    }
}

/// # Safety
/// `memory` must be null, or a result of [`malloc`] that has not been freed.
unsafe extern "C" fn free(memory: *mut c_void, _: *mut c_void) {
    if !memory.is_null() {
        // SAFETY: the caller promises a live allocation, which `malloc` has made with this layout.
        unsafe {
            let (start, size) = allocation_of(memory);
            alloc::dealloc(start, layout_for(size));
        }
    }
}

/// # Safety
/// As for [`free`].
unsafe extern "C" fn realloc(old: *mut c_void, size: usize, user_data: *mut c_void) -> *mut c_void {
    let new = malloc(size, user_data);
    if !old.is_null() {
        // SAFETY: the caller promises a live allocation. The new one is another, and both have the copied bytes.
        unsafe {
            let (_, old_size) = allocation_of(old);
            ptr::copy_nonoverlapping(old.cast::<u8>(), new.cast(), old_size.min(size));
            free(old, user_data);
        }
    }
    new
}
