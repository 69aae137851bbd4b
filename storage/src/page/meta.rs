//! The two meta pages, pages 0 and 1 of the file. Each names one durable state of the tree. Both
//! name the same state, except between the two writes at the end of a checkpoint.
//!
//! ```text
//!   0  [u8; 8]  magic        "quointr\x01"
//!   8  u32      version      of the format: 4 with long records in the journal, 3 with a journal, else 2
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
//! 1164 the journal's root, as above. In version 2, all from here on is zeros
//! 1188 u64      start        the journal's first entry that is needed
//! 1196 u64      pass start   its first entry since the flush's pass began
//! 1204 u64      end          its next entry
//! 1212 u8       pass         of the flush
//! 1213 u8, [u8; 255]         length and bytes of the first key that the pass has not reached
//! 1469 u16, [u8; 1000]       length and bytes of the journal's tail
//! 2471 u16, [u8; 257]        length and bytes of the rest of that key. Zeros before version 4
//! 2730 zeros
//! 4092 u32      CRC32 of bytes 0 to 4092
//! ```

use super::format::{BLOB_BYTES, KEY_INLINE_MAX, LEVEL_MAX, PAGE_SIZE, PageBytes};
use super::id::PageId;
use super::pointer::{Blob, PagePointer};
use rkyv::Portable;
use rkyv::bytecheck::CheckBytes;
use rkyv::primitive::{ArchivedU16, ArchivedU32, ArchivedU64};
use rkyv::rancor::Failure;
use std::fmt;

/// Version of the tree file's format. In files of version 1, which can still be read, every long
/// value begins a page.
pub const TREE_FORMAT_VERSION: u32 = 4;
/// The version of a state whose journal has only short records.
const VERSION_WITHOUT_LONG_RECORDS: u32 = 3;
/// The version of a state without a journal.
const VERSION_WITHOUT_JOURNAL: u32 = 2;
/// Maximum length of [`JournalHead::tail`]. Four entries of this length fill a leaf.
pub const JOURNAL_TAIL_MAX: usize = 1000;
/// Maximum length of [`MetaPage::user_data`].
pub const USER_DATA_MAX: usize = 1024;

const MAGIC: [u8; 8] = *b"quointr\x01";
const TREES: usize = 4;
/// The journal is the last tree.
const JOURNAL: usize = TREES - 1;
const JOURNAL_AT: usize = 140 + USER_DATA_MAX;
/// [`JournalHead::next_key`] is stored in two parts, of at most these lengths.
const NEXT_KEY_START_MAX: usize = u8::MAX as usize;
const NEXT_KEY_REST_MAX: usize = KEY_INLINE_MAX - NEXT_KEY_START_MAX;
const CRC_AT: usize = PAGE_SIZE - 4;
const FILL: usize = CRC_AT - JOURNAL_AT - size_of::<JournalLayout>();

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

impl Root {
    fn encode(&self, bytes: &mut Vec<u8>) {
        let (id, crc) = self.page.map_or((0, 0), PagePointer::to_stored);
        let committed = self.page.is_none_or(|page| !page.is_uncommitted());
        assert!(committed, "a root without its checksum");
        bytes.extend_from_slice(&id.to_le_bytes());
        bytes.extend_from_slice(&crc.to_le_bytes());
        bytes.extend_from_slice(&u32::from(self.level).to_le_bytes());
        bytes.extend_from_slice(&self.counted.to_le_bytes());
    }
}

/// The state of the journal of the write buffer, and of its flush. Entries have consecutive numbers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct JournalHead {
    /// The first entry that may have a record which is not flushed.
    pub start: u64,
    /// The first entry since the current pass began.
    pub pass_start: u64,
    /// The next entry.
    pub end: u64,
    /// The lowest bits of the number of the current pass.
    pub pass: u8,
    /// The first key that the pass has not reached.
    pub next_key: Vec<u8>,
    /// The records after the last entry.
    pub tail: Vec<u8>,
    /// Whether a record from `start` on may be too long for version 3.
    pub has_long_records: bool,
}

impl JournalHead {
    fn decode(layout: &JournalLayout, version: u32) -> Option<JournalHead> {
        let [start, pass_start, end] = layout.entries.map(|number| number.to_native());
        let key_start = &layout.next_key[..layout.next_key_len.into()];
        let key_rest_len = usize::from(layout.next_key_rest_len.to_native());
        let head = JournalHead {
            start,
            pass_start,
            end,
            pass: layout.pass,
            next_key: [key_start, layout.next_key_rest.get(..key_rest_len)?].concat(),
            tail: layout
                .tail
                .get(..layout.tail_len.to_native().into())?
                .to_vec(),
            has_long_records: version > VERSION_WITHOUT_LONG_RECORDS,
        };
        [start, pass_start, end, u64::MAX / 2]
            .is_sorted()
            .then_some(head)
    }

    /// Returns the oldest version of the format that can store this journal.
    fn version(&self) -> u32 {
        if self.has_long_records || self.next_key.len() > NEXT_KEY_START_MAX {
            TREE_FORMAT_VERSION
        } else {
            VERSION_WITHOUT_LONG_RECORDS
        }
    }

    fn encode(&self, bytes: &mut Vec<u8>) {
        assert!(self.next_key.len() <= KEY_INLINE_MAX && self.tail.len() <= JOURNAL_TAIL_MAX);
        for number in [self.start, self.pass_start, self.end] {
            bytes.extend_from_slice(&number.to_le_bytes());
        }
        let key_start_len = self.next_key.len().min(NEXT_KEY_START_MAX);
        let (key_start, key_rest) = self.next_key.split_at(key_start_len);
        bytes.extend_from_slice(&[self.pass, key_start.len() as u8]);
        bytes.extend_from_slice(key_start);
        bytes.resize(bytes.len() + NEXT_KEY_START_MAX - key_start.len(), 0);
        bytes.extend_from_slice(&(self.tail.len() as u16).to_le_bytes());
        bytes.extend_from_slice(&self.tail);
        bytes.resize(bytes.len() + JOURNAL_TAIL_MAX - self.tail.len(), 0);
        bytes.extend_from_slice(&(key_rest.len() as u16).to_le_bytes());
        bytes.extend_from_slice(key_rest);
    }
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
    /// The blob that contains the bitmap of pages in use.
    pub bitmap: Blob,
    /// Bytes that the tree stores for its caller with each commit.
    pub user_data: Vec<u8>,
    /// Is stored only if the journal has an entry or a tail.
    pub journal: JournalHead,
}

/// Why a meta page cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetaPageError {
    /// Not a meta page of a quoin tree file.
    Foreign,
    /// A format version that this binary does not support.
    Version(u32),
    /// The checksum does not match, or a field is out of range.
    Damaged,
    /// The disk cannot read it.
    Unreadable,
}

impl fmt::Display for MetaPageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MetaPageError::Foreign => f.write_str("not a meta page of a tree file"),
            MetaPageError::Version(v) => write!(f, "format version {v} is not known"),
            MetaPageError::Damaged => f.write_str("damaged meta page"),
            MetaPageError::Unreadable => f.write_str("the disk cannot read it"),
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
struct JournalLayout {
    root: RootLayout,
    entries: [ArchivedU64; 3],
    pass: u8,
    next_key_len: u8,
    next_key: [u8; NEXT_KEY_START_MAX],
    tail_len: ArchivedU16,
    tail: [u8; JOURNAL_TAIL_MAX],
    next_key_rest_len: ArchivedU16,
    next_key_rest: [u8; NEXT_KEY_REST_MAX],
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
    roots: [RootLayout; JOURNAL],
    bitmap: [u8; BLOB_BYTES],
    user_len: ArchivedU32,
    user_data: [u8; USER_DATA_MAX],
    journal: JournalLayout,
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
        let bitmap = Blob::decode(&layout.bitmap);
        let page_size = layout.page_size.to_native() as usize;
        if page_size != PAGE_SIZE || user_len > USER_DATA_MAX || bitmap.offset > 0 {
            return Err(MetaPageError::Damaged);
        }
        let mut roots = [Root::default(); TREES];
        for (root, layout) in roots
            .iter_mut()
            .zip(layout.roots.iter().chain([&layout.journal.root]))
        {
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
            journal: JournalHead::decode(&layout.journal, version).ok_or(MetaPageError::Damaged)?,
        })
    }

    /// Encodes the meta page, in the oldest version that can store it.
    ///
    /// A start may copy one meta page to the other by encoding it again. Release 0.10.0 chooses the
    /// version in this way, and refuses two pages of one checkpoint if only one of them has version 4.
    /// So another choice could prevent a rollback.
    pub fn encode(&self) -> Box<PageBytes> {
        assert!(
            self.user_data.len() <= USER_DATA_MAX,
            "{} user bytes",
            self.user_data.len()
        );
        let has_journal = self.roots[JOURNAL].page.is_some() || !self.journal.tail.is_empty();
        let version = if has_journal {
            self.journal.version()
        } else {
            VERSION_WITHOUT_JOURNAL
        };
        let mut bytes = Vec::with_capacity(PAGE_SIZE);
        bytes.extend_from_slice(&MAGIC);
        bytes.extend_from_slice(&version.to_le_bytes());
        bytes.extend_from_slice(&(PAGE_SIZE as u32).to_le_bytes());
        for field in [self.generation, self.txn, self.end.number(), self.live] {
            bytes.extend_from_slice(&field.to_le_bytes());
        }
        for root in &self.roots[..JOURNAL] {
            root.encode(&mut bytes);
        }
        bytes.extend_from_slice(&self.bitmap.encode());
        bytes.extend_from_slice(&(self.user_data.len() as u32).to_le_bytes());
        bytes.extend_from_slice(&self.user_data);
        if has_journal {
            bytes.resize(JOURNAL_AT, 0);
            self.roots[JOURNAL].encode(&mut bytes);
            self.journal.encode(&mut bytes);
        }
        bytes.resize(CRC_AT, 0);
        let crc = crc32fast::hash(&bytes);
        bytes.extend_from_slice(&crc.to_le_bytes());
        bytes
            .into_boxed_slice()
            .try_into()
            .expect("exactly one page")
    }
}
