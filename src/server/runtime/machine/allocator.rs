//! The options and controls of jemalloc.

use super::os;
use rustix::fs::{MemfdFlags, memfd_create};
use std::ffi::{CStr, CString, c_char};
use std::io;
use std::os::fd::AsRawFd as _;
use std::ptr::null_mut;
use std::sync::atomic::AtomicPtr;
use std::sync::atomic::Ordering::Relaxed;

/// jemalloc reads these before `main`, and cannot prepare for profiles later. It samples nothing before
/// [`sample_allocations`]. By default it keeps freed memory for ten seconds, so the bursts of different
/// threads would add up.
const OPTIONS: &CStr = c"prof:true,prof_active:false,dirty_decay_ms:1000";
/// By default each arena keeps the addresses of freed memory for ever. Under `ulimit -v`, these would
/// crowd out other arenas, and the map of a received snapshot.
const OPTIONS_FOR_FEW_ADDRESSES: &CStr =
    c"prof:true,prof_active:false,dirty_decay_ms:1000,retain:false";

// SAFETY: replaces jemalloc's weak symbol, which is also a pointer to a C string.
#[unsafe(export_name = "_rjem_malloc_conf")]
#[used]
static CHOSEN_OPTIONS: AtomicPtr<c_char> = AtomicPtr::new(OPTIONS.as_ptr().cast_mut());

// SAFETY: the function neither allocates nor needs Rust's runtime. The number lets it run before
// jemalloc's own constructor, which has none.
#[unsafe(link_section = ".init_array.00200")]
#[used]
static BEFORE_ALLOCATOR: extern "C" fn() = choose_options;

extern "C" fn choose_options() {
    if os::address_space_limit().is_some() {
        CHOSEN_OPTIONS.store(OPTIONS_FOR_FEW_ADDRESSES.as_ptr().cast_mut(), Relaxed);
    }
}

/// Writes a control of jemalloc.
///
/// # Safety
///
/// `value` must be valid for the control.
unsafe fn control_allocator<T>(name: &CStr, mut value: T) -> io::Result<()> {
    let name = name.as_ptr();
    let new = (&raw mut value).cast();
    // SAFETY: the pointers live through the call, and the old value is not asked for.
    match unsafe { tikv_jemalloc_sys::mallctl(name, null_mut(), null_mut(), new, size_of::<T>()) } {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(code)),
    }
}

/// Makes the allocator record the stack of one allocation in about 512 KiB.
pub fn sample_allocations() -> io::Result<()> {
    // SAFETY: this control is a bool.
    unsafe { control_allocator(c"prof.active", true) }
}

/// Returns jemalloc's dump of the sampled allocations that are in use.
pub fn sampled_allocations() -> io::Result<Vec<u8>> {
    // jemalloc writes only to a path, and there may be no directory for temporary files.
    let file = memfd_create("quoin-heap", MemfdFlags::CLOEXEC)?;
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    let name = CString::new(path.as_str())?;
    // SAFETY: this control is a C string, which is used only during the call.
    unsafe { control_allocator(c"prof.dump", name.as_ptr()) }?;
    std::fs::read(path)
}

/// Returns all freed memory to the kernel at once.
pub fn return_freed_memory() {
    // The index 4096 stands for all arenas.
    let name = c"arena.4096.purge".as_ptr();
    // SAFETY: the name is a C string, and this control has no value.
    let code = unsafe { tikv_jemalloc_sys::mallctl(name, null_mut(), null_mut(), null_mut(), 0) };
    assert_eq!(code, 0, "jemalloc has this control");
}
