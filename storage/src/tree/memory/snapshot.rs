//! Readers, and the snapshots that they pin.

use super::frames::Frames;
use super::hints::Hints;
use super::nodes::Nodes;
use super::pinned_pages::PinnedPages;
use super::readers::{PublishedRoot, ReaderTable};
use crate::page::Root;
use crate::tree::api::{
    Interval, LOOKUP_BATCH_KEYS, Removed, ScanMode, TREES, TreeError, TreeId, TreeRead,
};
use crate::tree::plan::EditPlan;
use crate::tree::planner::plan_removal;
use crate::tree::read;
use crate::tree::together::get_together;
use crate::tree::write_buffer::read::TreeView;
use crate::tree::write_buffer::state::BufferState;
use crate::tree::write_buffer::view::BufferView;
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
}

impl Reader {
    pub(in crate::tree) fn new(frames: &Arc<Frames>, readers: &Arc<ReaderTable>) -> Option<Reader> {
        Some(Reader {
            frames: Arc::clone(frames),
            readers: Arc::clone(readers),
            slot: readers.take_slot()?,
            pins: Cell::new(0),
        })
    }

    /// Pins the newest published state. Cheap: two stores and two loads. A second snapshot taken
    /// while the first is alive shares its pin and may be newer.
    ///
    /// The snapshot never returns a damaged byte, so what it reads may be stored. For that it keeps
    /// a checked copy of all that it reads from the file, until it is dropped.
    pub fn pin(&self) -> Snapshot<'_> {
        self.snapshot(None, None)
    }

    /// Like [`Reader::pin`], but reads keys and events in place, for responses. Each page was checked
    /// less than a second before `now_ns`, a time of the same monotonic clock for all readers.
    #[inline]
    pub fn pin_in_place(&self, now_ns: u64) -> Snapshot<'_> {
        self.snapshot(None, Some(now_ns / 1_000_000))
    }

    /// Returns a snapshot of `root`, which another one has pinned, or else of the newest state.
    #[inline]
    fn snapshot<'r>(
        &'r self,
        root: Option<&'r PublishedRoot>,
        now_ms: Option<u64>,
    ) -> Snapshot<'r> {
        let pins = self.pins.get();
        if pins == 0 {
            self.readers.pin(self.slot);
        }
        self.pins.set(pins + 1);
        // SAFETY: pinned above, and unpinned only when the last snapshot is dropped.
        unsafe {
            Snapshot {
                reader: self,
                root: root.unwrap_or_else(|| self.readers.root()),
                data: PinnedPages::new(&self.frames, now_ms),
                checked: PinnedPages::new(&self.frames, None),
                last_leaf: Default::default(),
            }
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
    /// The pages of the key tree and of the revision tree.
    data: PinnedPages<'r>,
    /// Pages that are never read in place: the state tree, the journal, and whatever else a caller keeps for long.
    checked: PinnedPages<'r>,
    /// For each tree, the leaf in which a key was looked up last.
    last_leaf: [Cell<Option<read::LastLeaf>>; TREES],
}

impl<'r> Snapshot<'r> {
    /// Returns the same state, as [`Reader::pin`] reads it.
    pub fn checked(&self) -> Snapshot<'r> {
        self.reader.snapshot(Some(self.root), None)
    }

    /// Returns the same state, as [`Reader::pin_in_place`] reads it.
    #[inline]
    pub fn in_place(&self, now_ns: u64) -> Snapshot<'r> {
        self.reader
            .snapshot(Some(self.root), Some(now_ns / 1_000_000))
    }

    /// Returns the user data that was given to the commit of this state.
    pub fn user_data(&self) -> &[u8] {
        &self.root.user_data
    }

    pub(in crate::tree) fn roots(&self) -> &[Root; TREES] {
        &self.root.roots
    }

    pub(in crate::tree) fn write_buffer(&self) -> &BufferState {
        &self.root.write_buffer
    }

    #[inline(always)]
    pub(in crate::tree) fn tree(&self, tree: TreeId) -> TreeView<'_, PinnedPages<'r>> {
        let buffer = BufferView {
            // SAFETY: the snapshot has pinned the state that reaches the buffer's nodes.
            nodes: unsafe { Nodes::new(&self.reader.frames) },
            root: self.write_buffer().root.filter(|_| tree == TreeId::Key),
            txn: self.write_buffer().txn,
        };
        TreeView {
            source: self.pages(tree),
            root: &self.roots()[tree as usize],
            buffer,
        }
    }

    #[inline(always)]
    pub(in crate::tree) fn pages(&self, tree: TreeId) -> &PinnedPages<'r> {
        match tree {
            TreeId::Key | TreeId::Revision => &self.data,
            TreeId::State | TreeId::Journal => &self.checked,
        }
    }
}

impl TreeRead for Snapshot<'_> {
    fn get(&self, tree: TreeId, key: &[u8]) -> Result<Option<&[u8]>, TreeError> {
        self.tree(tree).get(key)
    }

    fn get_near(&self, tree: TreeId, key: &[u8]) -> Result<Option<&[u8]>, TreeError> {
        if let Some(change) = self.tree(tree).buffer.get(key) {
            return Ok(change.value);
        }
        let last_leaf = &self.last_leaf[tree as usize];
        read::get_near(
            self.pages(tree),
            &self.roots()[tree as usize],
            key,
            last_leaf,
        )
    }

    fn scan_with<'v>(
        &'v self,
        tree: TreeId,
        interval: Interval<'_>,
        mode: ScanMode,
        visit: &mut dyn FnMut(&'v [u8], &'v [u8]) -> bool,
    ) -> Result<(), TreeError> {
        self.tree(tree).scan(interval, mode, visit)
    }

    fn count(&self, tree: TreeId, interval: Interval<'_>) -> Result<u64, TreeError> {
        self.tree(tree).count(interval)
    }

    fn get_together(&self, tree: TreeId, keys: &[&[u8]]) -> [Option<&[u8]>; LOOKUP_BATCH_KEYS] {
        get_together(tree, &self.tree(tree), keys)
    }

    fn get_checked(&self, tree: TreeId, key: &[u8]) -> Result<Option<&[u8]>, TreeError> {
        let checked = TreeView {
            source: &self.checked,
            ..self.tree(tree)
        };
        checked.get(key)
    }

    #[inline]
    fn hints(&self) -> Option<&Hints> {
        Some(&self.reader.readers.hints)
    }

    fn plan_removal(
        &self,
        tree: TreeId,
        keys: &[&[u8]],
        removed: Removed<'_>,
    ) -> Result<EditPlan, TreeError> {
        // The new leaves are stored, so nothing is read in place.
        plan_removal(
            &self.checked,
            tree,
            &self.roots()[tree as usize],
            keys,
            removed,
        )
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
