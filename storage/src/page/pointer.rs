//! Pointers to pages, as cells and meta pages store them.

use super::format::{BLOB_BYTES, BRANCH_CELL_HEADER, PAGE_SIZE};
use super::id::{PageId, PageRange};

/// This bit of a stored page number is set while the pointer has no checksum. It is never set in a
/// published page.
const UNCOMMITTED: u64 = 1 << 63;

/// Points to a tree page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PagePointer {
    /// The page.
    pub id: PageId,
    /// CRC32 of the page; `None` while the page belongs to the open transaction, because the
    /// checksum is computed at the commit.
    pub crc: Option<u32>,
}

impl PagePointer {
    /// Points to a page of the open transaction.
    #[inline(always)]
    pub fn uncommitted(id: PageId) -> PagePointer {
        PagePointer { id, crc: None }
    }

    /// Points to a page that no longer changes.
    #[inline(always)]
    pub fn committed(id: PageId, crc: u32) -> PagePointer {
        PagePointer { id, crc: Some(crc) }
    }

    /// Returns whether the page belongs to the open transaction: only such pages may be changed.
    #[inline(always)]
    pub fn is_uncommitted(self) -> bool {
        self.crc.is_none()
    }

    /// Returns whether the pointer, read from a file, can lead to a page.
    pub(super) fn is_valid_in_file(self) -> bool {
        !self.is_uncommitted() && self.id >= PageId::FIRST
    }

    #[inline(always)]
    pub(super) fn from_stored(number: u64, crc: u32) -> PagePointer {
        PagePointer {
            id: PageId::new(number & !UNCOMMITTED),
            crc: (number & UNCOMMITTED == 0).then_some(crc),
        }
    }

    #[inline(always)]
    pub(super) fn to_stored(self) -> (u64, u32) {
        match self.crc {
            Some(crc) => (self.id.number(), crc),
            None => (self.id.number() | UNCOMMITTED, 0),
        }
    }
}

/// Points to the bytes of one long key or value, which lie in consecutive pages.
///
/// A long value may begin in the page in which the value of the entry before it ends; the pages of
/// a long key contain nothing else.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Blob {
    /// The first page.
    pub id: PageId,
    /// Where the bytes begin in the first page.
    pub offset: u16,
    /// CRC32 of the `len` bytes.
    pub crc: u32,
    /// Length in bytes.
    pub len: u32,
}

/// The bit at which the offset begins in the first eight bytes of a stored blob pointer.
const OFFSET_SHIFT: u32 = PageId::LIMIT.number().ilog2();

impl Blob {
    /// Decodes a stored pointer of [`BLOB_BYTES`] bytes. Fields that are missing are 0.
    pub fn decode(bytes: &[u8]) -> Blob {
        let start = u64_at(bytes, 0);
        Blob {
            id: PageId::new(start % PageId::LIMIT.number()),
            offset: (start >> OFFSET_SHIFT) as u16,
            crc: u32_at(bytes, 8),
            len: u32_at(bytes, 12),
        }
    }

    /// Encodes the pointer: u64 with the page in the low 51 bits and the offset above them, CRC32
    /// u32, length u32.
    pub fn encode(self) -> [u8; BLOB_BYTES] {
        let start = self.id.number() | u64::from(self.offset) << OFFSET_SHIFT;
        let mut bytes = [0; BLOB_BYTES];
        bytes[..8].copy_from_slice(&start.to_le_bytes());
        bytes[8..12].copy_from_slice(&self.crc.to_le_bytes());
        bytes[12..].copy_from_slice(&self.len.to_le_bytes());
        bytes
    }

    /// Returns the number of pages that `len` bytes take if they begin at the start of a page; at
    /// least one.
    pub fn pages_for(len: u32) -> u64 {
        u64::from(len).div_ceil(PAGE_SIZE as u64).max(1)
    }

    /// Returns the pages that contain bytes of the blob.
    pub fn pages(self) -> PageRange {
        let end = self.len.saturating_add(u32::from(self.offset));
        PageRange::new(self.id, Blob::pages_for(end))
    }

    /// Returns the last of the blob's pages.
    pub fn last_page(self) -> PageId {
        PageId::new(self.pages().end.number() - 1)
    }

    /// Returns the offset in the file at which the blob ends.
    pub fn end(self) -> u64 {
        self.id.offset() + u64::from(self.offset) + u64::from(self.len)
    }
}

/// Points from a branch to a child page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Child {
    /// The child page.
    pub page: PagePointer,
    /// Number of counted entries below the child.
    pub counted: u64,
}

impl Child {
    #[inline(always)]
    pub(super) fn decode(bytes: &[u8]) -> Child {
        Child {
            page: PagePointer::from_stored(u64_at(bytes, 0), u32_at(bytes, 8)),
            counted: u64_at(bytes, 12),
        }
    }

    pub(super) fn encode(self) -> [u8; BRANCH_CELL_HEADER - 3] {
        let (number, crc) = self.page.to_stored();
        let mut bytes = [0; BRANCH_CELL_HEADER - 3];
        bytes[..8].copy_from_slice(&number.to_le_bytes());
        bytes[8..12].copy_from_slice(&crc.to_le_bytes());
        bytes[12..].copy_from_slice(&self.counted.to_le_bytes());
        bytes
    }
}

#[inline(always)]
fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes_at(bytes, at))
}

#[inline(always)]
fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes_at(bytes, at))
}

/// Returns the bytes at an offset; zeros if they do not all exist.
#[inline(always)]
pub(super) fn bytes_at<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    let found = bytes.get(at..).and_then(<[u8]>::first_chunk);
    found.copied().unwrap_or([0; N])
}
