//! The two meta pages, pages 0 and 1 of the file. Each names one durable state of the tree. Both
//! name the same state, except between the two writes at the end of a checkpoint.
//!
//! ```text
//!   0  [u8; 8]  magic        "quointr\x01"
//!   8  u32      version      of the format, 2
//!  12  u32      page size    4096
//!  16  u64      generation   number of the checkpoint
//!  24  u64      txn          the transaction whose state this is
//!  32  u64      end          pages up to the last one in use, free ones and metas included
//!  40  u64      live         pages in use by this state, its bitmap included, metas not
//!  48  3 roots of 24 bytes: u64 page (0: empty tree), u32 CRC32 of it, u32 level,
//!                           u64 counted entries
//! 120  bitmap of pages in use: u64 first page, u32 CRC32, u32 bytes
//! 136  u32      user length  bytes of user data
//! 140  [u8; 1024] user data  opaque; zeros after its length
//! 1164 zeros
//! 4092 u32      CRC32 of bytes 0 to 4092
//! ```

use super::format::{LEVEL_MAX, PAGE_SIZE, PageBytes, RUN_BYTES};
use super::id::PageId;
use super::pointer::{PagePointer, Run};
use rkyv::Portable;
use rkyv::bytecheck::CheckBytes;
use rkyv::primitive::{ArchivedU32, ArchivedU64};
use rkyv::rancor::Failure;
use std::fmt;

/// Version of the tree file's format. In files of version 1, which can still be read, every long
/// value begins a page.
pub const TREE_FORMAT_VERSION: u32 = 2;
/// Maximum length of [`MetaPage::user_data`].
pub const USER_DATA_MAX: usize = 1024;

const MAGIC: [u8; 8] = *b"quointr\x01";
const TREES: usize = 3;
const CRC_AT: usize = PAGE_SIZE - 4;
const FILL: usize = PAGE_SIZE - 140 - USER_DATA_MAX - 4;

/// The root of one tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Root {
    /// The root page; `None` for an empty tree.
    pub page: Option<PagePointer>,
    /// Level of the root page; 0 is a leaf.
    pub level: u8,
    /// Counted entries in the tree.
    pub counted: u64,
}

/// The contents of a meta page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetaPage {
    /// Number of the checkpoint that wrote this page.
    pub generation: u64,
    /// The transaction whose state this is.
    pub txn: u64,
    /// The page after the last one of the file.
    pub end: PageId,
    /// Number of pages in use by this state.
    pub live: u64,
    /// The roots of the trees.
    pub roots: [Root; TREES],
    /// The run that contains the bitmap of pages in use.
    pub bitmap: Run,
    /// Bytes that the tree stores for its caller with each commit.
    pub user_data: Vec<u8>,
}

/// Why a meta page cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetaPageError {
    /// Not a meta page of a quoin tree file.
    Foreign,
    /// A format version that this program does not support.
    Version(u32),
    /// The checksum does not match, or a field is out of range.
    Damaged,
}

impl fmt::Display for MetaPageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MetaPageError::Foreign => f.write_str("not a meta page of a tree file"),
            MetaPageError::Version(v) => write!(f, "format version {v} is not known"),
            MetaPageError::Damaged => f.write_str("damaged meta page"),
        }
    }
}

#[derive(Portable, CheckBytes)]
#[bytecheck(crate = rkyv::bytecheck)]
#[repr(C)]
struct RootLayout {
    id: ArchivedU64,
    crc: ArchivedU32,
    level: ArchivedU32,
    counted: ArchivedU64,
}

#[derive(Portable, CheckBytes)]
#[bytecheck(crate = rkyv::bytecheck)]
#[repr(C)]
struct MetaLayout {
    magic: [u8; 8],
    version: ArchivedU32,
    page_size: ArchivedU32,
    generation: ArchivedU64,
    txn: ArchivedU64,
    end: ArchivedU64,
    live: ArchivedU64,
    roots: [RootLayout; TREES],
    bitmap: [u8; RUN_BYTES],
    user_len: ArchivedU32,
    user_data: [u8; USER_DATA_MAX],
    fill: [u8; FILL],
    crc: ArchivedU32,
}

const _: () = assert!(size_of::<MetaLayout>() == PAGE_SIZE);

impl MetaPage {
    /// Decodes a meta page.
    pub fn decode(bytes: &PageBytes) -> Result<MetaPage, MetaPageError> {
        let layout =
            rkyv::access::<MetaLayout, Failure>(bytes).map_err(|_| MetaPageError::Damaged)?;
        if layout.magic != MAGIC {
            return Err(MetaPageError::Foreign);
        }
        if crc32fast::hash(&bytes[..CRC_AT]) != layout.crc.to_native() {
            return Err(MetaPageError::Damaged);
        }
        let version = layout.version.to_native();
        if !(1..=TREE_FORMAT_VERSION).contains(&version) {
            return Err(MetaPageError::Version(version));
        }
        let user_len = layout.user_len.to_native() as usize;
        let bitmap = Run::decode(&layout.bitmap);
        let page_size = layout.page_size.to_native() as usize;
        if page_size != PAGE_SIZE || user_len > USER_DATA_MAX || bitmap.offset > 0 {
            return Err(MetaPageError::Damaged);
        }
        let mut roots = [Root::default(); TREES];
        for (root, layout) in roots.iter_mut().zip(&layout.roots) {
            let level = u8::try_from(layout.level.to_native()).unwrap_or(u8::MAX);
            let page = match layout.id.to_native() {
                0 => None,
                id => Some(PagePointer::from_stored(id, layout.crc.to_native())),
            };
            *root = Root {
                page,
                level,
                counted: layout.counted.to_native(),
            };
            if level > LEVEL_MAX || page.is_some_and(|page| !page.is_valid_in_file()) {
                return Err(MetaPageError::Damaged);
            }
        }
        Ok(MetaPage {
            generation: layout.generation.to_native(),
            txn: layout.txn.to_native(),
            end: PageId::new(layout.end.to_native()),
            live: layout.live.to_native(),
            roots,
            bitmap,
            user_data: layout.user_data[..user_len].to_vec(),
        })
    }

    /// Encodes the meta page.
    pub fn encode(&self) -> Box<PageBytes> {
        assert!(
            self.user_data.len() <= USER_DATA_MAX,
            "{} user bytes",
            self.user_data.len()
        );
        let mut bytes = Vec::with_capacity(PAGE_SIZE);
        bytes.extend_from_slice(&MAGIC);
        bytes.extend_from_slice(&TREE_FORMAT_VERSION.to_le_bytes());
        bytes.extend_from_slice(&(PAGE_SIZE as u32).to_le_bytes());
        for field in [self.generation, self.txn, self.end.number(), self.live] {
            bytes.extend_from_slice(&field.to_le_bytes());
        }
        for root in &self.roots {
            let (id, crc) = root.page.map_or((0, 0), PagePointer::to_stored);
            let committed = root.page.is_none_or(|page| !page.is_uncommitted());
            assert!(committed, "a root without its checksum");
            bytes.extend_from_slice(&id.to_le_bytes());
            bytes.extend_from_slice(&crc.to_le_bytes());
            bytes.extend_from_slice(&u32::from(root.level).to_le_bytes());
            bytes.extend_from_slice(&root.counted.to_le_bytes());
        }
        bytes.extend_from_slice(&self.bitmap.encode());
        bytes.extend_from_slice(&(self.user_data.len() as u32).to_le_bytes());
        bytes.extend_from_slice(&self.user_data);
        bytes.resize(CRC_AT, 0);
        let crc = crc32fast::hash(&bytes);
        bytes.extend_from_slice(&crc.to_le_bytes());
        bytes
            .into_boxed_slice()
            .try_into()
            .expect("exactly one page")
    }
}
