//! Options of a tree file.

use crate::page::PAGE_SIZE;

/// Options for opening a tree file.
#[derive(Debug, Clone)]
pub struct TreeOptions {
    /// Address space reserved for the file's map, in bytes; the file cannot grow beyond it. A
    /// process that lacks the addresses reserves fewer: see [`super::TreeHandle::size_limit`].
    pub address_space_bytes: u64,
    /// When dirty pages exceed this many bytes, a transaction writes its unpublished pages to
    /// the file. Well before that, the caller should start a checkpoint and slow down its writes.
    pub dirty_bytes_max: u64,
    /// Disk space held in reserve, so that checkpoints can still be written when the disk is full:
    /// see [`super::Writer::reserve_left`].
    pub reserve_file_bytes: u64,
    /// The file grows in steps of this size, and single pages are allocated from free extents of
    /// this length, so that checkpoints write long extents.
    pub extent_bytes: u64,
    /// The memory for the write buffer; it may take a quarter more. Unless it
    /// is 0, the caller should run [`super::Writer::flush`].
    pub write_buffer_bytes: u64,
    /// The memory for [`super::Hints`].
    pub hint_bytes: u64,
}

impl Default for TreeOptions {
    fn default() -> TreeOptions {
        TreeOptions {
            address_space_bytes: 1 << 40,
            dirty_bytes_max: 64 << 20,
            reserve_file_bytes: 80 << 20,
            extent_bytes: 1 << 20,
            write_buffer_bytes: 0,
            hint_bytes: 512,
        }
    }
}

impl TreeOptions {
    /// Number of pages by which the file grows.
    pub(super) fn extent_pages(&self) -> u64 {
        self.extent_bytes.div_ceil(PAGE_SIZE as u64).max(4)
    }
}
