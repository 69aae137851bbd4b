//! The atomics with which the writer and the readers share memory.
//!
//! `tests/loom` compiles this crate with loom's atomics instead. Loom does not see accesses through raw
//! pointers, so the code reports them with [`track_read`] and [`track_write`], which otherwise do nothing.
#![forbid(unsafe_code)]

#[cfg(loom)]
pub use loom::sync::atomic::{AtomicBool, AtomicPtr, AtomicU64, AtomicUsize, Ordering, fence};
#[cfg(not(loom))]
pub use std::sync::atomic::{AtomicBool, AtomicPtr, AtomicU64, AtomicUsize, Ordering, fence};

#[cfg(loom)]
loom::lazy_static! {
    /// A cell for each address that was written, in which loom looks for data races.
    static ref CELLS: std::cell::RefCell<std::collections::BTreeMap<usize, loom::cell::Cell<()>>> =
        Default::default();
}

/// Reports a read of the root, page, node or record that begins at an address.
#[inline(always)]
pub fn track_read<T: ?Sized>(_start: *const T) {
    #[cfg(loom)]
    if let Some(cell) = CELLS.borrow().get(&_start.addr()) {
        cell.get();
    }
}

/// Reports that such memory is written, freed or reused.
#[inline(always)]
pub fn track_write<T: ?Sized>(_start: *const T) {
    #[cfg(loom)]
    CELLS.borrow_mut().entry(_start.addr()).or_default().set(());
}
