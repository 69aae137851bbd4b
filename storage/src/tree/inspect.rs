//! Reads a tree file page by page, damaged pages included, for the offline inspector.

use super::api::TreeError;
use super::memory::Frames;
use super::meta_pages::read_meta_page;
use super::read_only::open_existing;
use crate::disk::Disk;
use crate::page::{
    BLOB_BYTES, Blob, COUNTED, Child, MetaPage, MetaPageError, PAGE_SIZE, PageId, as_bytes, verify,
};
use std::fmt;
use std::sync::Arc;

/// Reads single pages of a tree file that no process has open.
pub struct Inspector {
    frames: Arc<Frames>,
}

/// One tree page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PageDump {
    /// The page.
    pub id: PageId,
    /// CRC32 of the page's bytes; its parent's pointer should hold the same value.
    pub crc: u32,
    /// Why this is not a well-formed tree page; if set, only `id` and `crc` are meaningful. Pages
    /// of long values and of the bitmap are not tree pages, so they have a fault, too.
    pub fault: Option<&'static str>,
    /// 0 for a leaf.
    pub level: u8,
    /// The transaction that wrote the page.
    pub txn: u64,
    /// Bytes in use by cells and slots.
    pub used: usize,
    /// The page's cells in the order of their keys.
    pub cells: Vec<CellDump>,
}

/// One cell of a tree page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CellDump {
    /// The key as stored; for a long key, only its prefix.
    pub key: Vec<u8>,
    /// Where a long key is stored.
    pub key_blob: Option<Blob>,
    /// Leaf: whether the entry is counted.
    pub counted: bool,
    /// Leaf: the value, unless it is stored in a blob.
    pub value: Vec<u8>,
    /// Leaf: where a long value is stored.
    pub value_blob: Option<Blob>,
    /// Branch: the child pointer.
    pub child: Option<Child>,
}

impl Inspector {
    /// Opens the tree file `name` for inspection; changes nothing.
    pub fn open(disk: &dyn Disk, name: &str) -> Result<Inspector, TreeError> {
        let frames = open_existing(disk, name)?;
        Ok(Inspector { frames })
    }

    /// Number of pages in the file.
    pub fn pages(&self) -> u64 {
        self.frames.file_end().number()
    }

    /// Returns both meta pages; `None` for one beyond the end of the file.
    pub fn metas(&self) -> [Option<Result<MetaPage, MetaPageError>>; 2] {
        PageId::META.map(|id| {
            let read =
                || read_meta_page(&self.frames, id).unwrap_or(Err(MetaPageError::Unreadable));
            (id < self.frames.file_end()).then(read)
        })
    }

    /// Returns one page; `None` beyond the end of the file.
    pub fn page(&self, id: PageId) -> Option<PageDump> {
        let bytes = self.frames.raw_page(id)?;
        let mut dump = PageDump {
            id,
            crc: 0,
            fault: None,
            level: 0,
            txn: 0,
            used: 0,
            cells: Vec::new(),
        };
        // A read through the map would end the process.
        if !self.frames.file().load(id.offset(), PAGE_SIZE as u64) {
            dump.fault = Some("the disk cannot read it");
            return Some(dump);
        }
        dump.crc = crc32fast::hash(bytes);
        let page = match verify(bytes, id) {
            Ok(page) => page,
            Err(fault) => {
                dump.fault = Some(fault);
                return Some(dump);
            }
        };
        dump.level = page.level();
        dump.txn = page.txn();
        dump.used = page.used();
        for index in 0..page.count() {
            let key_blob = page.key_blob(index);
            let value_blob = page.is_leaf().then(|| page.value_blob(index)).flatten();
            let prefix = key_blob.map_or(0, |_| BLOB_BYTES);
            dump.cells.push(CellDump {
                key: page.stored_key(index)[prefix..].to_vec(),
                key_blob,
                counted: page.flags(index) & COUNTED != 0,
                value: match value_blob {
                    None if page.is_leaf() => page.stored_value(index).to_vec(),
                    _ => Vec::new(),
                },
                value_blob,
                child: (!page.is_leaf()).then(|| page.child(index)),
            });
        }
        debug_assert_eq!(as_bytes(page), bytes);
        Some(dump)
    }
}

/// Displays bytes as text where they are text, else as escapes.
struct Text<'b>(&'b [u8]);

impl fmt::Display for Text<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.0.escape_ascii())
    }
}

struct BlobText(Blob);

impl fmt::Display for BlobText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Blob {
            id,
            offset,
            crc,
            len,
        } = self.0;
        write!(
            f,
            "{len} bytes at page {id}, offset {offset} (crc {crc:08x})"
        )
    }
}

impl fmt::Display for PageDump {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "page {}: crc {:08x}, ", self.id, self.crc)?;
        if let Some(fault) = self.fault {
            return writeln!(f, "no tree page: {fault}");
        }
        let kind = if self.level == 0 { "leaf" } else { "branch" };
        let level = self.level;
        let txn = self.txn;
        let cells = self.cells.len();
        let used = self.used;
        writeln!(
            f,
            "{kind}, level {level}, transaction {txn}, {cells} cells in {used} bytes"
        )?;
        self.cells
            .iter()
            .try_for_each(|cell| writeln!(f, "  {cell}"))
    }
}

impl fmt::Display for CellDump {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", Text(&self.key))?;
        if let Some(blob) = self.key_blob {
            write!(f, "... [{}]", BlobText(blob))?;
        }
        if let Some(child) = self.child {
            let id = child.page.id;
            let crc = child.page.crc.unwrap_or_default();
            let counted = child.counted;
            return write!(f, " -> page {id} (crc {crc:08x}), {counted} counted");
        }
        match self.value_blob {
            Some(blob) => write!(f, " = [{}]", BlobText(blob))?,
            None => write!(f, " = {}", Text(&self.value))?,
        }
        f.write_str(if self.counted { " counted" } else { "" })
    }
}
