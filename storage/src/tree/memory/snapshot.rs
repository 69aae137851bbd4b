//! Readers, and the snapshots that they pin.

use super::frames::Frames;
use super::readers::{PublishedRoot, ReaderTable};
use crate::page::{Page, PageId, PagePointer, Root, Run};
use crate::tree::api::{Interval, ScanMode, TREES, TreeError, TreeId, TreeRead};
use crate::tree::page_source::PageSource;
use crate::tree::prefetch::{PrefetchedKeys, get_prefetched};
use crate::tree::read;
use std::cell::Cell;
use std::sync::Arc;

/// A reader's slot; created by [`crate::tree::TreeHandle::reader`]. It may move between threads, but
/// only one thread uses it at a time.
pub struct Reader {
    frames: Arc<Frames>,
    readers: Arc<ReaderTable>,
    slot: usize,
    /// Number of live snapshots.
    pins: Cell<usize>,
    /// For each tree, the positions of keys that were looked up together and will be read one by
    /// one.
    prefetched: [PrefetchedKeys; TREES],
}

impl Reader {
    pub(in crate::tree) fn new(frames: &Arc<Frames>, readers: &Arc<ReaderTable>) -> Option<Reader> {
        Some(Reader {
            frames: Arc::clone(frames),
            readers: Arc::clone(readers),
            slot: readers.take_slot()?,
            pins: Cell::new(0),
            prefetched: Default::default(),
        })
    }

    /// Pins the newest published state. Cheap: two stores and two loads. A second snapshot taken
    /// while the first is alive shares its pin and may be newer.
    pub fn pin(&self) -> Snapshot<'_> {
        let pins = self.pins.get();
        if pins == 0 {
            self.readers.pin(self.slot);
        }
        self.pins.set(pins + 1);
        // SAFETY: pinned above, and unpinned only when the last snapshot is dropped.
        let root = unsafe { self.readers.root() };
        Snapshot {
            reader: self,
            root,
            last_leaf: Default::default(),
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.readers.release_slot(self.slot);
    }
}

/// One immutable state of the trees.
pub struct Snapshot<'r> {
    reader: &'r Reader,
    root: &'r PublishedRoot,
    /// For each tree, the leaf in which a key was looked up last.
    last_leaf: [Cell<Option<PagePointer>>; TREES],
}

impl Snapshot<'_> {
    /// Returns the user data that was given to the commit of this state.
    pub fn user_data(&self) -> &[u8] {
        &self.root.user_data
    }

    pub(in crate::tree) fn roots(&self) -> &[Root; TREES] {
        &self.root.roots
    }

    fn prefetched(&self, tree: TreeId) -> &PrefetchedKeys {
        &self.reader.prefetched[tree as usize]
    }

    /// Checks a page's bytes in the file, even if they were checked before; returns `false` if the
    /// page is only in memory.
    pub(in crate::tree) fn recheck_page(&self, page: PagePointer) -> Result<bool, TreeError> {
        // SAFETY: pinned, and the page is reached from the pinned root.
        unsafe { self.reader.frames.recheck_page(page) }
    }

    /// Asks the device to start reading those of the pages that are not in memory. Sorts `ids`.
    pub(in crate::tree) fn will_need(&self, ids: &mut [PageId]) {
        self.reader.frames.will_need(ids);
    }

    /// Like [`Snapshot::recheck_page`], for a run.
    pub(in crate::tree) fn recheck_run(&self, run: Run) -> Result<bool, TreeError> {
        // SAFETY: pinned, and the page is reached from the pinned root.
        unsafe { self.reader.frames.recheck_run(run) }
    }
}

impl PageSource for Snapshot<'_> {
    #[inline(always)]
    fn page(&self, page: PagePointer, level: u8) -> Result<&Page, TreeError> {
        // SAFETY: pinned, and the page is reached from the pinned root.
        unsafe { self.reader.frames.page(page, level) }
    }

    fn run(&self, run: Run) -> Result<&[u8], TreeError> {
        // SAFETY: as in `page`.
        unsafe { self.reader.frames.run(run) }
    }

    #[inline(always)]
    fn frames(&self) -> &Frames {
        &self.reader.frames
    }
}

impl TreeRead for Snapshot<'_> {
    fn get(&self, tree: TreeId, key: &[u8]) -> Result<Option<&[u8]>, TreeError> {
        let prefetched = (self.root.version, self.prefetched(tree));
        get_prefetched(self, &self.roots()[tree as usize], key, prefetched)
    }

    fn get_near(&self, tree: TreeId, key: &[u8]) -> Result<Option<&[u8]>, TreeError> {
        let last_leaf = &self.last_leaf[tree as usize];
        read::get_near(self, &self.roots()[tree as usize], key, last_leaf)
    }

    fn scan_with<'v>(
        &'v self,
        tree: TreeId,
        interval: Interval<'_>,
        mode: ScanMode,
        visit: &mut dyn FnMut(&'v [u8], &'v [u8]) -> bool,
    ) -> Result<(), TreeError> {
        read::scan(self, &self.roots()[tree as usize], interval, mode, visit)
    }

    fn count(&self, tree: TreeId, interval: Interval<'_>) -> Result<u64, TreeError> {
        read::count(self, &self.roots()[tree as usize], interval)
    }

    fn warm(&self, tree: TreeId, keys: &[&[u8]]) {
        let root = &self.roots()[tree as usize];
        (self.prefetched(tree)).look_up(self.root.version, self, root, keys);
    }
}

impl Drop for Snapshot<'_> {
    fn drop(&mut self) {
        let pins = self.reader.pins.get() - 1;
        self.reader.pins.set(pins);
        if pins == 0 {
            self.reader.readers.unpin(self.reader.slot);
        }
    }
}
