//! Functions for the files of the real disk.

use crate::disk::aligned::BLOCK_SIZE;
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::retry_on_intr;
use std::fs::File;
use std::io;

/// Repeats `issue(from) -> written` until `len` bytes are written; returns the number of writes.
/// After a short write, the next one starts at the beginning of the first incomplete block.
pub(super) fn write_fully(
    len: usize,
    mut issue: impl FnMut(usize) -> io::Result<usize>,
) -> io::Result<usize> {
    let mut from = 0;
    let mut pieces = 0;
    while from < len {
        let written = issue(from)?;
        assert!(written <= len - from, "more was written than was asked for");
        pieces += 1;
        let end = from + written;
        let next = if end == len {
            end
        } else {
            end - end % BLOCK_SIZE
        };
        if next <= from {
            return Err(io::Error::from(io::ErrorKind::WriteZero));
        }
        from = next;
    }
    Ok(pieces)
}

/// Allocates blocks, growing the file, or frees them if `punch` is set.
pub(super) fn allocate(file: &File, offset: u64, len: u64, punch: bool) -> io::Result<()> {
    let mode = if punch {
        FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE
    } else {
        FallocateFlags::empty()
    };
    Ok(retry_on_intr(|| fallocate(file, mode, offset, len))?)
}
