//! Scrubbing: reading the whole tree again, a little at a time, to find damage before the data is
//! needed.
//!
//! Requests check only the pages that they read, and read them from the page cache. A scrub reads all
//! pages, from the device. Damage that it finds is never read again, even if the cache has good bytes.

use super::api::{TREES, TreeError, TreeId};
use super::memory::{Medium, PinnedPages, Snapshot, Stored, as_page};
use super::open::TreeHandle;
use super::page_source::{PageSource, key_of, wrong_level};
use crate::page::{Blob, Page, PageId, PagePointer, Root};

/// The maximum number of damaged pages reported by one step. A damaged page also hides the pages
/// that it points to.
const DAMAGE_MAX: usize = 16;
/// The pages of one step of [`read_all`].
const STEP_PAGES: u64 = 1024;

/// The position of a scrub in a tree file. Between two steps the trees may change: pages written
/// since are checked in the next pass.
#[derive(Debug, Default)]
pub struct Scrub {
    medium: Medium,
    tree: usize,
    /// The first key that has not been reached.
    from: Vec<u8>,
}

/// The result of one step of a scrub.
#[derive(Debug, Default)]
pub struct ScrubReport {
    /// Number of pages whose bytes in the file were checked.
    pub pages: u64,
    /// The number of reads for these pages. A long key or value takes one for all its pages.
    pub reads: u32,
    /// The damage found.
    pub damage: Vec<TreeError>,
    /// Whether the pass is complete; the next step then starts a new one.
    pub pass_complete: bool,
}

struct ScrubWalk<'s, 'r> {
    pages: &'s PinnedPages<'r>,
    medium: Medium,
    step: ScrubReport,
    /// Number of pages, in memory or not, that the step may still read.
    left: u64,
    /// Where the next step continues.
    rest: Option<Vec<u8>>,
}

impl Scrub {
    /// Returns a scrub that reads through the page cache, and so fills it.
    pub fn warming() -> Scrub {
        Scrub {
            medium: Medium::Cache,
            ..Scrub::default()
        }
    }

    /// Reads about `pages` pages of a state, and the long keys and values that they point to.
    pub fn step(&mut self, snapshot: &Snapshot<'_>, pages: u64) -> ScrubReport {
        let snapshot = snapshot.checked();
        let mut walk = ScrubWalk {
            pages: snapshot.pages(TreeId::Key),
            medium: self.medium,
            step: ScrubReport::default(),
            left: pages.max(1),
            rest: None,
        };
        walk.tree(&snapshot.roots()[self.tree], &self.from);
        match walk.rest.take() {
            Some(from) => self.from = from,
            None => {
                self.from.clear();
                self.tree = (self.tree + 1) % TREES;
                walk.step.pass_complete = self.tree == 0;
            }
        }
        walk.step
    }
}

/// Reads all pages and long values of the trees into the page cache; fails at the first damage.
pub(crate) fn read_all(tree: &TreeHandle) -> Result<(), TreeError> {
    let reader = tree.reader().expect("a new file has free slots");
    let mut scrub = Scrub::warming();
    loop {
        let report = scrub.step(&reader.pin(), STEP_PAGES);
        match report.damage.into_iter().next() {
            Some(damage) => return Err(damage),
            None if report.pass_complete => return Ok(()),
            None => {}
        }
    }
}

impl ScrubWalk<'_, '_> {
    fn report_damage(&mut self, damage: TreeError) {
        if self.step.damage.len() < DAMAGE_MAX {
            self.step.damage.push(damage);
        }
    }

    fn tree(&mut self, root: &Root, from: &[u8]) {
        if let Some(page) = root.page {
            self.subtree(page, root.level, Some(from));
        }
    }

    /// Checks a page and reads the subtree below it, from the key `from` on.
    fn subtree(&mut self, pointer: PagePointer, level: u8, from: Option<&[u8]>) {
        self.left = self.left.saturating_sub(1);
        let pages = self.pages;
        let copy = pages
            .frames()
            .is_in_file(pointer.id)
            .then(|| pages.frames().copy(Stored::page(pointer)?, self.medium));
        let read = copy.transpose().and_then(|copy| {
            if copy.is_some() {
                self.step.pages += 1;
                self.step.reads += 1;
            }
            let page = match &copy {
                Some(copy) => as_page(copy),
                None => pages.page(pointer, level)?,
            };
            if page.level() != level {
                return Err(wrong_level(pointer.id));
            }
            self.page(page, from);
            Ok(())
        });
        if let Err(damage) = read {
            self.report_damage(damage);
        }
    }

    /// Reads a subtree from the key `from` on; `None` means all of it. Recursion is bounded by the
    /// level.
    fn page(&mut self, page: &Page, from: Option<&[u8]>) {
        if page.is_leaf() {
            self.blobs(page);
            return;
        }
        let pages = self.pages;
        let load = |blob| pages.blob(page, blob);
        let first = match from.filter(|from| !from.is_empty()) {
            None => 0,
            Some(from) => match page.find_child(from, Default::default(), &load) {
                Ok(index) => index,
                Err(damage) => return self.report_damage(damage),
            },
        };
        if page.level() == 1 && self.medium == Medium::Cache {
            self.read_ahead(page, first);
        }
        for index in first..page.count() {
            if self.left == 0 && index > first {
                match key_of(pages, page, index) {
                    Ok(key) => self.rest = Some(key.to_vec()),
                    // The key from which to continue is damaged, so this pass of the tree ends
                    // here.
                    Err(damage) => self.report_damage(damage),
                }
                return;
            }
            self.blob(page.key_blob(index));
            let child = page.child(index).page;
            self.subtree(child, page.level() - 1, from.filter(|_| index == first));
            if self.rest.is_some() {
                return;
            }
        }
    }

    /// Asks the device to read the leaves together, because single reads would each wait for the
    /// device. In addition, the kernel's own read-ahead would store them in large folios of the
    /// page cache, to which checkpoints write slowly.
    fn read_ahead(&self, branch: &Page, first: usize) {
        let count = usize::try_from(self.left).unwrap_or(usize::MAX).max(1);
        let indexes = (first..branch.count()).take(count);
        let mut leaves: Vec<PageId> = indexes.map(|index| branch.child(index).page.id).collect();
        self.pages.frames().will_need(&mut leaves);
    }

    /// Checks the long keys and values of a leaf.
    fn blobs(&mut self, leaf: &Page) {
        for index in 0..leaf.count() {
            for blob in [leaf.key_blob(index), leaf.value_blob(index)] {
                self.blob(blob);
            }
        }
    }

    fn blob(&mut self, blob: Option<Blob>) {
        let Some(blob) = blob else { return };
        self.left = self.left.saturating_sub(blob.pages().len());
        let frames = self.pages.frames();
        if !frames.is_blob_in_file(blob) {
            return;
        }
        self.step.reads += 1;
        match frames.copy(Stored::blob(blob), self.medium) {
            Ok(_) => self.step.pages += blob.pages().len(),
            Err(damage) => self.report_damage(damage),
        }
    }
}
