//! The space of the tree file: which pages are live, free or pending, and for which the file system
//! has allocated blocks on the disk.

mod allocator;
mod free_pages;
mod page_set;
mod pending;
mod punch;
mod reserve_file;
mod tail;
mod take;
mod zones;

pub use allocator::{PageAllocator, PageUse};
pub use page_set::PageSet;
pub use reserve_file::ReserveFile;
