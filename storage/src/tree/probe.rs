//! Finding the pages that a read would have to wait for, without waiting.
//!
//! A read through the map blocks its thread if the page is not in memory. A [`Probe`] reads the same
//! trees, but fails at such a page, and records it. Its result is only a hint: the kernel may evict a
//! page at any time.

use super::api::{Interval, ScanMode, TreeError, TreeId, TreeRead};
use super::edit::{MOVED_LEN_MAX, MOVED_REACH, PACK_LEAVES};
use super::memory::{Frames, PinnedPages, Snapshot};
use super::page_source::{Link, PageSource, child_page, key_of, root_page};
use super::read;
use super::write_buffer::read::TreeView;
use super::write_buffer::state::BufferState;
use crate::page::{Blob, KeyBounds, Page, PageId, PageRange};
use std::cell::{Cell, RefCell};

/// How many missing pages a scan records: the one at which it has failed, and those that follow.
/// History is usually read to its end, but few keys of an interval may be needed.
const fn pages_ahead(tree: TreeId) -> u64 {
    match tree {
        TreeId::Revision | TreeId::Journal => 256,
        TreeId::Key | TreeId::State => 32,
    }
}

/// How many pages a scan looks at to find these.
const VISITS_AHEAD: u64 = 2048;

/// How many pages the probe of a removal looks at.
const REMOVAL_VISITS: u64 = 2048;

/// A probe ends when it has found this many missing pages, so that one load stays short.
const MISSING_PAGES_MAX: u64 = 1024;

/// Pages that were in memory recently, so that the kernel need not be asked again.
#[derive(Debug)]
pub struct SeenPages {
    /// Each page has one place, which it shares with others. A meta page marks an empty place.
    places: Box<[Cell<PageId>]>,
}

impl Default for SeenPages {
    fn default() -> SeenPages {
        SeenPages {
            places: vec![Cell::new(PageId::META[0]); 2048].into(),
        }
    }
}

impl SeenPages {
    /// Forgets all pages, because some may have been evicted.
    pub fn clear(&mut self) {
        self.places.fill(Cell::new(PageId::META[0]));
    }

    fn place(&self, id: PageId) -> &Cell<PageId> {
        &self.places[id.number() as usize % self.places.len()]
    }
}

/// A snapshot whose reads fail with [`TreeError::NotLoaded`] instead of waiting for the disk.
pub struct Probe<'s> {
    snapshot: &'s Snapshot<'s>,
    /// For all trees, because nothing that a probe reads is kept.
    pages: &'s PinnedPages<'s>,
    seen: &'s SeenPages,
    /// The number of pages that may still be looked at. After that all reads fail.
    visits_left: Cell<u64>,
    questions: Cell<u64>,
    missing: RefCell<Vec<PageRange>>,
    missing_pages: Cell<u64>,
}

impl<'s> Probe<'s> {
    /// Creates a probe that looks at `visits_max` pages at most.
    pub fn new(snapshot: &'s Snapshot<'s>, seen: &'s SeenPages, visits_max: u64) -> Probe<'s> {
        Probe {
            snapshot,
            pages: snapshot.pages(TreeId::Key),
            seen,
            visits_left: Cell::new(visits_max),
            questions: Cell::new(0),
            missing: RefCell::default(),
            missing_pages: Cell::new(0),
        }
    }

    pub(super) fn write_buffer(&self) -> &BufferState {
        self.snapshot.write_buffer()
    }

    pub(super) fn tree(&self, tree: TreeId) -> TreeView<'_, Probe<'s>> {
        let TreeView { root, buffer, .. } = self.snapshot.tree(tree);
        TreeView {
            source: self,
            root,
            buffer,
        }
    }

    /// Returns how many more pages the probe may look at.
    pub fn visits_left(&self) -> u64 {
        self.visits_left.get()
    }

    /// Counts other work of the caller as this many looks at a page.
    pub fn spend(&self, visits: u64) {
        self.visits_left
            .set(self.visits_left().saturating_sub(visits));
    }

    /// Returns how often the kernel was asked whether pages are in memory.
    pub fn questions(&self) -> u64 {
        self.questions.get()
    }

    /// Returns the pages that are not in memory; some may be listed several times.
    pub fn into_missing(self) -> Vec<PageRange> {
        self.missing.into_inner()
    }

    /// Looks at what the removal of these ascending keys may read: their paths, the neighbours with
    /// which these pages may merge, and the long values that may move. Leaves out the last keys if they
    /// are scattered over more pages than one turn changes.
    pub fn removal(&self, tree: TreeId, keys: &[&[u8]]) {
        if let Ok(Some(top)) = root_page(self, &self.snapshot.roots()[tree as usize]) {
            let kept = self.visits_left().saturating_sub(REMOVAL_VISITS);
            self.spend(kept);
            self.removal_below(top, keys);
            self.visits_left.set(self.visits_left() + kept);
        }
    }

    /// Recursion is bounded by the level, which falls with each step.
    fn removal_below(&self, page: &Page, keys: &[&[u8]]) {
        let load = |blob| self.blob(page, blob);
        let bounds = KeyBounds::default();
        let around = |at: usize, reach| at.saturating_sub(reach)..page.count().min(at + reach + 1);
        if page.is_leaf() {
            if page.has_only_short_entries() {
                return;
            }
            let cells = keys
                .iter()
                .filter_map(|key| page.find(key, bounds, &load).ok()?.ok());
            let mut unseen = 0;
            cells
                .flat_map(|cell| {
                    let near = around(cell, MOVED_REACH);
                    near.start.max(std::mem::replace(&mut unseen, near.end))..near.end
                })
                .filter(|cell| keys.binary_search(&page.stored_key(*cell)).is_err())
                .filter_map(|cell| page.value_blob(cell))
                .filter(|blob| blob.len <= MOVED_LEN_MAX)
                .for_each(|blob| drop(self.check(blob.pages())));
            return;
        }
        let slot_of = |key: &[u8]| page.find_child(key, bounds, &load).unwrap_or(0);
        let reach = if page.level() == 1 { PACK_LEAVES } else { 1 };
        let mut unseen = 0;
        let mut rest = keys;
        while let [first, others @ ..] = rest
            && self.visits_left() > 0
        {
            let slot = slot_of(first);
            let end = (slot + 1 < page.count())
                .then(|| key_of(self, page, slot + 1).ok())
                .flatten();
            let keys;
            (keys, rest) =
                rest.split_at(1 + others.partition_point(|key| end.is_none_or(|end| *key < end)));
            let neighbours = around(slot, reach);
            for at in neighbours.start.max(unseen)..neighbours.end {
                let _ = self.check(PageRange::new(page.child(at).page.id, 1));
            }
            unseen = neighbours.end;
            if let Ok(child) = child_page(self, page, slot) {
                self.removal_below(child, keys);
            }
        }
    }

    fn check(&self, pages: PageRange) -> Result<(), TreeError> {
        let left = self.visits_left.get().checked_sub(1);
        let left = left.filter(|_| self.missing_pages.get() < MISSING_PAGES_MAX);
        self.visits_left.set(left.ok_or(TreeError::NotLoaded)?);
        let frames = self.frames();
        let last = PageId::new(pages.end.number() - 1);
        // Several values may begin in a page, so only the last page identifies what was seen.
        let is_seen = |id| self.seen.place(id).get() == id;
        if is_seen(last) && is_seen(pages.start) || !frames.is_in_file(last) {
            return Ok(());
        }
        if self.missing.borrow().last() == Some(&pages) {
            return Err(TreeError::NotLoaded);
        }
        self.questions.set(self.questions.get() + 1);
        if frames.file().is_cached(pages.start.offset(), pages.bytes()) {
            self.seen.place(pages.start).set(pages.start);
            self.seen.place(last).set(last);
            return Ok(());
        }
        self.missing.borrow_mut().push(pages);
        self.missing_pages
            .set(self.missing_pages.get() + pages.len());
        Err(TreeError::NotLoaded)
    }

    /// Records the missing pages at the beginning of an interval, so that they are read together.
    fn look_ahead(&self, tree: TreeId, interval: Interval<'_>, mode: ScanMode) {
        let missing_max = (self.missing_pages.get() + pages_ahead(tree)).min(MISSING_PAGES_MAX);
        let visits_min = self.visits_left.get().saturating_sub(VISITS_AHEAD);
        let goes_on =
            || self.missing_pages.get() < missing_max && self.visits_left.get() > visits_min;
        let root = &self.snapshot.roots()[tree as usize];
        read::touch(self, root, interval, mode, &goes_on);
    }
}

impl PageSource for Probe<'_> {
    fn page(&self, link: impl Into<Link>, level: u8) -> Result<&Page, TreeError> {
        let link: Link = link.into();
        self.check(PageRange::new(link.pointer.id, 1))?;
        self.pages.page(link, level)
    }

    fn blob(&self, holder: &Page, blob: Blob) -> Result<&[u8], TreeError> {
        self.check(blob.pages())?;
        self.pages.blob(holder, blob)
    }

    fn frames(&self) -> &Frames {
        self.pages.frames()
    }
}

impl TreeRead for Probe<'_> {
    fn get(&self, tree: TreeId, key: &[u8]) -> Result<Option<&[u8]>, TreeError> {
        // A buffered change needs no page, but a sample must end all the same.
        let tree = self.tree(tree);
        self.spend(tree.buffer.levels().into());
        tree.get(key)
    }

    fn scan_with<'v>(
        &'v self,
        tree: TreeId,
        interval: Interval<'_>,
        mode: ScanMode,
        visit: &mut dyn FnMut(&'v [u8], &'v [u8]) -> bool,
    ) -> Result<(), TreeError> {
        let mut rest = interval;
        let scanned = self.tree(tree).scan(interval, mode, &mut |key, value| {
            if mode.reverse {
                rest.end = Some(key);
            } else {
                rest.start = key;
            }
            visit(key, value)
        });
        if matches!(scanned, Err(TreeError::NotLoaded)) {
            self.look_ahead(tree, rest, mode);
        }
        scanned
    }

    fn count(&self, tree: TreeId, interval: Interval<'_>) -> Result<u64, TreeError> {
        self.tree(tree).count(interval)
    }
}
