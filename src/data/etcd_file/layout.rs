//! The layout of a bbolt file. All numbers are little-endian.
//!
//! The file is a sequence of pages of equal size. Pages 0 and 1 are meta pages. The newer one names
//! the root of a B+tree whose values are buckets, and each bucket is a B+tree of its own.
//!
//! ```text
//! page header     number: u64, kind: u16, elements: u16, further pages that belong to it: u32
//! meta            magic: u32, version: u32, page size: u32, flags: u32, root: bucket header,
//!                 page of the free list: u64, pages in use: u64, transaction: u64, checksum: u64
//! branch element  offset of the key from the element: u32, key length: u32, child page: u64
//! leaf element    flags: u32, offset of the key from the element: u32, key length: u32,
//!                 value length: u32
//! bucket header   root page: u64, sequence: u64; if the root is 0, the only leaf follows
//! ```

/// The first field of a meta page.
pub const MAGIC: u32 = 0xed0c_daed;
/// The version of the format.
pub const VERSION: u32 = 2;
/// The length of a page's header.
pub const PAGE_HEADER_BYTES: usize = 16;
/// The length of an element of a branch or a leaf.
pub const ELEMENT_BYTES: usize = 16;
/// The length of a bucket's header.
pub const BUCKET_HEADER_BYTES: usize = 16;
/// The length of the fields of a meta page, which end with their checksum.
pub const META_BYTES: usize = 64;
/// The kind of a page that points to other pages.
pub const BRANCH_PAGE: u16 = 0x01;
/// The kind of a page with keys and values.
pub const LEAF_PAGE: u16 = 0x02;
/// The kind of the pages 0 and 1.
pub const META_PAGE: u16 = 0x04;
/// The kind of the page that lists the free pages.
pub const FREELIST_PAGE: u16 = 0x10;
/// The flag of a leaf element whose value is a bucket.
pub const BUCKET_ELEMENT: u32 = 0x01;
/// The page of the free list in a file that stores none.
pub const NO_FREELIST: u64 = u64::MAX;
/// The length of the checksum that etcd appends to a snapshot.
pub const SHA256_BYTES: usize = 32;

/// Returns the checksum of the fields of a meta page: the FNV-1a hash of all but the last.
pub fn meta_checksum(bytes: &[u8]) -> u64 {
    let covered = bytes.iter().take(META_BYTES - size_of::<u64>());
    covered.fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

/// Returns whether a file that begins with these bytes is a bbolt file.
pub fn is_bolt(head: &[u8]) -> bool {
    let meta = head.get(PAGE_HEADER_BYTES..).unwrap_or_default();
    meta.starts_with(&MAGIC.to_le_bytes())
}
