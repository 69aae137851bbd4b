//! Pages: fixed-size rkyv archives, read in place.
//!
//! Every page of the tree file is 4096 bytes. A tree page is a header of 24 bytes and a slotted
//! body: slots grow upwards after the header, cells grow downwards from the end. A blob is the
//! bytes of one long key or value in consecutive pages without any header. Two meta pages at the
//! start of the file point to everything else.
//!
//! This module deals only with the bytes of single pages; `tree` links pages together.

mod bisect;
#[expect(unsafe_code, reason = "reads pages in place")]
mod cast;
mod cell;
mod dense;
mod edit;
mod format;
mod id;
mod layout;
mod meta;
mod pointer;
mod search;
mod verify;

pub use bisect::bisect_together;
pub use cast::{CACHE_LINE, as_bytes, page_mut, page_ref, prefetch, prefetch_lines};
pub use cell::{CellBuf, StoredKey, StoredValue};
pub use dense::NumberBounds;
pub use format::{
    BLOB_BYTES, BLOB_LEN_MAX, BRANCH_CELL_HEADER, COUNTED, KEY_BLOB, KEY_INLINE_MAX, KEY_PREFIX,
    LEAF_CELL_HEADER, LEVEL_MAX, PAGE_BODY, PAGE_HEADER, PAGE_SIZE, PageBytes, VALUE_BLOB,
    VALUE_INLINE_MAX,
};
pub use id::{PageId, PageRange};
pub use layout::Page;
pub use meta::{
    JOURNAL_TAIL_MAX, JournalHead, MetaPage, MetaPageError, Root, TREE_FORMAT_VERSION,
    USER_DATA_MAX,
};
pub use pointer::{Blob, Child, PagePointer};
pub use search::{KeyBounds, RoughBounds};
pub(crate) use search::{compare_keys, keys_equal, prefix_len, separator, word};
pub use verify::{fuzz_page, verify};

#[cfg(test)]
mod tests;
