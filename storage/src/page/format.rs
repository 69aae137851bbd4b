//! The sizes, limits and flags of the page format.

/// Size of a page.
pub const PAGE_SIZE: usize = 4096;
/// Size of a page's header.
pub const PAGE_HEADER: usize = 24;
/// Bytes of a page after its header, for slots and cells.
pub const PAGE_BODY: usize = PAGE_SIZE - PAGE_HEADER;
/// Bytes of a leaf cell before its key.
pub const LEAF_CELL_HEADER: usize = 5;
/// Bytes of a branch cell before its key.
pub const BRANCH_CELL_HEADER: usize = 23;
/// Bytes of a stored [`super::Blob`].
pub const BLOB_BYTES: usize = 16;
/// Maximum length of a blob: its length plus the offset at which it begins must fit 32 bits.
pub const BLOB_LEN_MAX: u32 = u32::MAX - PAGE_SIZE as u32;
/// Maximum length of a key that is stored in its cell; longer keys are stored in a blob.
pub const KEY_INLINE_MAX: usize = 512;
/// Bytes of a long key that are kept in the cell, so that most comparisons need not read the blob.
pub const KEY_PREFIX: usize = 64;
/// Maximum length of a value that is stored in its cell; longer values are stored in a blob.
pub const VALUE_INLINE_MAX: usize = 1024;
/// Maximum level of a page. A higher tree would take more than 8 PiB, even with two children per
/// branch.
pub const LEVEL_MAX: u8 = 40;

/// Cell flag: the entry is counted, that is, `TreeRead::count` includes it.
pub const COUNTED: u8 = 1;
/// Cell flag: the key is stored in a blob.
pub const KEY_BLOB: u8 = 2;
/// Cell flag: the value is stored in a blob.
pub const VALUE_BLOB: u8 = 4;

pub(super) const LEAF: u8 = b'L';
pub(super) const BRANCH: u8 = b'B';

/// The bytes of a page.
pub type PageBytes = [u8; PAGE_SIZE];

// A split always succeeds: the largest cell fits in half a page.
const _: () = assert!(LEAF_CELL_HEADER + KEY_INLINE_MAX + VALUE_INLINE_MAX + 2 <= PAGE_BODY / 2);
const _: () = assert!(BLOB_BYTES + KEY_PREFIX <= KEY_INLINE_MAX);
