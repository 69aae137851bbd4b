//! The checker for a whole tree file.

use super::api::{Interval, TREES, TreeError, TreeId};
use super::live_pages::read_bitmap;
use super::meta_pages::{MetaPages, OtherPage};
use super::open::share;
use super::page_source::{PageSource, child_page, key_of, root_page};
use super::read_only::open_existing;
use super::scrub::read_all;
use super::space::PageSet;
use super::writer::Writer;
use crate::disk::Disk;
use crate::page::{
    Blob, COUNTED, MetaPage, PAGE_HEADER, Page, PageId, PagePointer, PageRange, Root, as_bytes,
};

/// The numbers that the checker counted in an undamaged file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CheckReport {
    /// Number of the newest checkpoint.
    pub generation: u64,
    /// Entries of each tree.
    pub entries: [u64; TREES],
    /// Counted entries of each tree.
    pub counted: [u64; TREES],
    /// Levels of each tree; 0 if empty.
    pub levels: [u64; TREES],
    /// Leaf pages of each tree.
    pub leaves: [u64; TREES],
    /// Bytes in use in these leaf pages.
    pub leaf_bytes: [u64; TREES],
    /// Changes in the write buffer. The other numbers do not include them.
    pub buffered: u64,
    /// Branch pages of all trees.
    pub branches: u64,
    /// Pages of long keys and values.
    pub blob_pages: u64,
    /// Pages in use, with the bitmap but without the meta pages.
    pub live_pages: u64,
    /// Pages that no state reaches.
    pub free_pages: u64,
    /// Whether both meta pages are readable and valid.
    pub both_metas: bool,
}

/// Checks the tree file `name`: both meta pages; every page and long value that the newest state
/// reaches; the order of the keys, the levels and the counts; and that the bitmap marks exactly the
/// pages reached as in use. If the other meta page names an older state, that state is checked in
/// the same way. Changes nothing.
pub fn check(disk: &dyn Disk, name: &str) -> Result<CheckReport, TreeError> {
    let frames = open_existing(disk, name)?;
    // The page cache may hold good bytes of pages that are damaged on the device.
    frames.file().evict(0, frames.file().len()?);
    let metas = MetaPages::read(&frames)?;
    let (shared, _) = share(&frames, &metas.newest, 0)?;
    // The walk reads through the map, where a bad sector would end the process.
    read_all(&shared)?;
    let reader = shared.reader().expect("the first reader");
    // The walk checks each page itself, and keeps nothing.
    let snapshot = reader.pin_in_place(0);
    let pages = snapshot.pages(TreeId::Key);
    if let Some(older) = metas.older() {
        check_state(pages, older)?;
    }
    let mut report = check_state(pages, &metas.newest)?;
    report.both_metas = matches!(metas.other, OtherPage::Same | OtherPage::Older(_));
    report.buffered = snapshot
        .tree(TreeId::Key)
        .buffer
        .changes(Interval::ALL, false)
        .count() as u64;
    Ok(report)
}

fn check_state(source: &impl PageSource, meta: &MetaPage) -> Result<CheckReport, TreeError> {
    let live = read_bitmap(source.frames(), meta)?;
    let bitmap = (meta.bitmap.len > 0).then(|| meta.bitmap.pages());
    let mut report = check_pages(source, &meta.roots, bitmap, &live, meta.end)?;
    report.generation = meta.generation;
    Ok(report)
}

impl Writer {
    /// Checks the newest committed state as [`check`] does for a file, including the pages that
    /// exist only in memory. Also checks that every page is live, free or pending.
    pub fn check(&self) -> Result<CheckReport, TreeError> {
        self.audit();
        let (owner, allocator) = (&self.editor.owner, &self.editor.allocator);
        let live = allocator.live();
        let end = allocator.end();
        check_pages(owner, &self.roots, self.bitmap, live, end)
    }
}

/// Checks everything that these roots reach, and that exactly these pages, and those of the bitmap,
/// are `live`. All pages lie below `end`.
fn check_pages(
    source: &impl PageSource,
    roots: &[Root; TREES],
    bitmap: Option<PageRange>,
    live: &PageSet,
    end: PageId,
) -> Result<CheckReport, TreeError> {
    let mut walk = CheckWalk::new(source);
    for (tree, root) in roots.iter().enumerate() {
        walk.tree(tree, root)?;
    }
    if let Some(pages) = bitmap {
        walk.mark_reached(pages)?;
    }
    walk.compare(live)?;
    let mut report = walk.report;
    report.live_pages = live.len();
    report.free_pages = PageRange::between(PageId::FIRST, end).len() - live.len();
    Ok(report)
}

struct CheckWalk<'s, S> {
    source: &'s S,
    reached: PageSet,
    /// The value of the last entry, if it is long. The next value may begin in the page in which
    /// this one ends.
    last_value: Option<Blob>,
    report: CheckReport,
}

impl<'s, S: PageSource> CheckWalk<'s, S> {
    fn new(source: &'s S) -> CheckWalk<'s, S> {
        CheckWalk {
            source,
            reached: PageSet::new(),
            last_value: None,
            report: CheckReport::default(),
        }
    }

    fn mark_reached(&mut self, pages: PageRange) -> Result<(), TreeError> {
        for id in pages {
            if id < PageId::FIRST || !self.reached.insert(id) {
                return Err(TreeError::corrupt(id, "it is in use twice"));
            }
        }
        Ok(())
    }

    /// Checks that the pages reached are exactly the pages in use.
    fn compare(&self, live: &PageSet) -> Result<(), TreeError> {
        if let Some(extent) = self.reached.difference(live).extent_from(PageId::FIRST) {
            return Err(TreeError::corrupt(
                extent.start,
                "it is in use, but the bitmap says that it is free",
            ));
        }
        if let Some(extent) = live.difference(&self.reached).extent_from(PageId::FIRST) {
            return Err(TreeError::corrupt(
                extent.start,
                "nothing reaches it, but the bitmap says it is in use",
            ));
        }
        Ok(())
    }

    fn tree(&mut self, tree: usize, root: &Root) -> Result<(), TreeError> {
        let (Some(pointer), Some(page)) = (root.page, root_page(self.source, root)?) else {
            if root.counted != 0 {
                let meta = PageId::META[0];
                return Err(TreeError::corrupt(
                    meta,
                    "an empty tree that counts entries",
                ));
            }
            return Ok(());
        };
        self.report.levels[tree] = u64::from(root.level) + 1;
        self.last_value = None;
        let counted = self.page(tree, page, pointer, None, None)?;
        if counted != root.counted {
            return Err(TreeError::corrupt(page.id(), "the root's count is wrong"));
        }
        self.report.counted[tree] = counted;
        Ok(())
    }

    /// Checks a page and its subtree; all keys must lie in `low..high`. Returns the number of
    /// counted entries. Recursion is bounded by the level.
    fn page(
        &mut self,
        tree: usize,
        page: &Page,
        pointer: PagePointer,
        low: Option<&[u8]>,
        high: Option<&[u8]>,
    ) -> Result<u64, TreeError> {
        let id = pointer.id;
        self.mark_reached(PageRange::new(id, 1))?;
        if pointer.crc != Some(crc32fast::hash(as_bytes(page))) {
            return Err(TreeError::corrupt(
                id,
                "its checksum does not match its parent's pointer",
            ));
        }
        crate::page::verify(as_bytes(page), id).map_err(|what| TreeError::corrupt(id, what))?;
        self.keys(page, low, high)?;
        if page.is_leaf() {
            return self.leaf(tree, page);
        }
        self.report.branches += 1;
        let mut sum = 0u64;
        for index in 0..page.count() {
            let child = page.child(index);
            let below = child_page(self.source, page, index)?;
            let low = match index {
                0 => low,
                _ => Some(key_of(self.source, page, index)?),
            };
            let high = match index + 1 {
                next if next < page.count() => Some(key_of(self.source, page, next)?),
                _ => high,
            };
            let counted = self.page(tree, below, child.page, low, high)?;
            if counted != child.counted {
                return Err(TreeError::corrupt(
                    id,
                    "the count of a child pointer is wrong",
                ));
            }
            sum += counted;
        }
        Ok(sum)
    }

    fn keys(
        &mut self,
        page: &Page,
        low: Option<&[u8]>,
        high: Option<&[u8]>,
    ) -> Result<(), TreeError> {
        let mut before: Option<&[u8]> = None;
        for index in 0..page.count() {
            if let Some(blob) = page.key_blob(index) {
                self.blob(page, blob, blob.pages())?;
            }
            if !page.is_leaf() && index == 0 {
                if !page.stored_key(0).is_empty() {
                    return Err(TreeError::corrupt(page.id(), "its first child has a key"));
                }
                continue;
            }
            let key = key_of(self.source, page, index)?;
            if let Some(stored) = page.key_blob(index).map(|_| page.stored_key(index))
                && !key.starts_with(&stored[crate::page::BLOB_BYTES..])
            {
                return Err(TreeError::corrupt(
                    page.id(),
                    "the prefix of a long key is wrong",
                ));
            }
            if before.is_some_and(|before| before >= key) {
                return Err(TreeError::corrupt(page.id(), "its keys are out of order"));
            }
            if low.is_some_and(|low| key < low) || high.is_some_and(|high| key >= high) {
                return Err(TreeError::corrupt(
                    page.id(),
                    "a key lies outside the parent's bounds",
                ));
            }
            before = Some(key);
        }
        Ok(())
    }

    fn leaf(&mut self, tree: usize, page: &Page) -> Result<u64, TreeError> {
        self.report.leaves[tree] += 1;
        self.report.leaf_bytes[tree] += (PAGE_HEADER + page.used()) as u64;
        let mut counted = 0;
        for index in 0..page.count() {
            self.report.entries[tree] += 1;
            counted += u64::from(page.flags(index) & COUNTED);
            let value = page.value_blob(index);
            if let Some(blob) = value {
                self.value(page, blob)?;
            }
            self.last_value = value;
        }
        Ok(counted)
    }

    fn value(&mut self, leaf: &Page, blob: Blob) -> Result<(), TreeError> {
        let mut pages = blob.pages();
        let start = blob.end() - u64::from(blob.len);
        if let Some(last) = self.last_value
            && last.last_page() == blob.id
            && last.end() <= start
        {
            pages.start = blob.id.plus(1);
        }
        self.blob(leaf, blob, pages)
    }

    /// Checks a long key or value; `pages` are its pages, except one that it shares with the
    /// previous value.
    fn blob(&mut self, holder: &Page, blob: Blob, pages: PageRange) -> Result<(), TreeError> {
        self.mark_reached(pages)?;
        self.report.blob_pages += pages.len();
        if crc32fast::hash(self.source.blob(holder, blob)?) != blob.crc {
            return Err(TreeError::corrupt(
                blob.id,
                "the checksum of a long value does not match",
            ));
        }
        Ok(())
    }
}
