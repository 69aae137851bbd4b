//! The interface that the MVCC engine needs from a tree. The mmapped B+tree implements it, and so
//! does the in-memory model that tests compare it with.

use super::memory::Hints;
use super::plan::{Change, ChangeList, EditPlan};
use crate::page::PageId;
use std::fmt;

/// One of the ordered maps that live in the tree file and change in one transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum TreeId {
    /// key -> its latest event.
    Key = 0,
    /// revision -> event.
    Revision = 1,
    /// Leases, members, alarms and other small state.
    State = 2,
    /// The records of the write buffer. Only the tree itself uses it.
    Journal = 3,
}

/// Number of trees in a file.
pub const TREES: usize = 4;

/// A range of keys: from `start` (inclusive) to `end` (exclusive; `None` means no upper bound).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Interval<'k> {
    /// The first key.
    pub start: &'k [u8],
    /// The first key after the range; `None` if it has no upper bound.
    pub end: Option<&'k [u8]>,
}

impl<'k> Interval<'k> {
    /// All keys.
    pub const ALL: Interval<'static> = Interval {
        start: b"",
        end: None,
    };

    /// Returns the keys from `start` up to `end`, which is not included.
    pub fn new(start: &'k [u8], end: &'k [u8]) -> Interval<'k> {
        let end = Some(end);
        Interval { start, end }
    }

    /// Returns whether a key lies in the interval.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.start <= key && self.end.is_none_or(|end| key < end)
    }
}

/// How a scan proceeds. By default it visits all entries in ascending order.
#[derive(Debug, Clone, Copy, Default)]
pub struct ScanMode {
    /// Whether the entries are visited in descending order.
    pub reverse: bool,
    /// Whether the caller needs only the entries marked `counted`. The scan may skip others: the
    /// real tree skips every page that has no counted entry, and with it all pages below.
    pub only_counted: bool,
    /// Whether a key whose removal is buffered is visited, with an empty value: it still takes time and space.
    pub with_removed: bool,
}

impl ScanMode {
    /// Visits all entries in ascending order, and the buffered removals.
    pub const WITH_REMOVED: ScanMode = ScanMode {
        reverse: false,
        only_counted: false,
        with_removed: true,
    };
    /// Visits all entries in descending order.
    pub const DESCENDING: ScanMode = ScanMode {
        reverse: true,
        only_counted: false,
        with_removed: false,
    };
}

/// Ordered, read-only access. Returned bytes are borrowed from the pages, without a copy.
pub trait TreeRead {
    /// Returns the value of a key.
    fn get(&self, tree: TreeId, key: &[u8]) -> Result<Option<&[u8]>, TreeError>;
    /// Like [`TreeRead::get`], for callers whose look-ups often fall close to the previous one.
    fn get_near(&self, tree: TreeId, key: &[u8]) -> Result<Option<&[u8]>, TreeError> {
        self.get(tree, key)
    }
    /// Calls `visit(key, value)` in the order that `mode` defines, until it returns `false`.
    fn scan_with<'v>(
        &'v self,
        tree: TreeId,
        interval: Interval<'_>,
        mode: ScanMode,
        visit: &mut dyn FnMut(&'v [u8], &'v [u8]) -> bool,
    ) -> Result<(), TreeError>;
    /// Calls `visit(key, value)` in ascending key order until it returns `false`.
    fn scan<'v>(
        &'v self,
        tree: TreeId,
        interval: Interval<'_>,
        visit: &mut dyn FnMut(&'v [u8], &'v [u8]) -> bool,
    ) -> Result<(), TreeError> {
        self.scan_with(tree, interval, ScanMode::default(), visit)
    }
    /// Returns the number of entries in the interval that are marked `counted`; O(log n).
    fn count(&self, tree: TreeId, interval: Interval<'_>) -> Result<u64, TreeError>;
    /// Looks up the first [`LOOKUP_BATCH_KEYS`] keys, so that they wait for memory together, and not one after the other.
    /// Any result may be `None`, and that of a long value is; the caller then has to use [`TreeRead::get`].
    fn get_together(&self, _tree: TreeId, _keys: &[&[u8]]) -> [Option<&[u8]>; LOOKUP_BATCH_KEYS] {
        [None; LOOKUP_BATCH_KEYS]
    }
    /// Like [`TreeRead::get`], for a value that the caller will keep: it is never read in place.
    fn get_checked(&self, tree: TreeId, key: &[u8]) -> Result<Option<&[u8]>, TreeError> {
        self.get(tree, key)
    }
    /// Returns the hints for the keys of the key tree, if there are any.
    fn hints(&self) -> Option<&Hints> {
        None
    }
    /// Plans the removal of the first of these ascending keys, as many as change a bounded number of pages.
    /// Not for the key tree. Until [`TreeWrite::remove_planned`], the tree may only grow at its end.
    fn plan_removal(
        &self,
        tree: TreeId,
        keys: &[&[u8]],
        removed: Removed<'_>,
    ) -> Result<EditPlan, TreeError> {
        let mut changes = ChangeList::default();
        for (at, key) in keys.iter().enumerate() {
            changes.push(Change::removal(key));
            if self
                .get(tree, key)?
                .is_some_and(|value| !removed(at, Some(value)))
            {
                break;
            }
        }
        Ok(changes.into())
    }
}

/// Is called for each planned removal whose key exists, with its index, and with its value unless that is
/// long. Returns whether the plan may have further removals.
pub type Removed<'f> = &'f mut dyn FnMut(usize, Option<&[u8]>) -> bool;

/// Number of keys that [`TreeRead::get_together`] handles at a time: about as many cache lines as the
/// CPU fetches from memory in parallel.
pub const LOOKUP_BATCH_KEYS: usize = 16;

/// Changes inside one transaction; reads in the transaction see them at once.
pub trait TreeWrite: TreeRead {
    /// Prefetches the memory for the first [`LOOKUP_BATCH_KEYS`] keys of the key tree, which are about to change.
    fn prepare(&mut self, _keys: &[&[u8]]) {}

    /// Like [`TreeRead::get`], for a caller that is about to change the entry: the change then does
    /// not search for the path again.
    fn get_for_update(&mut self, tree: TreeId, key: &[u8]) -> Result<Option<&[u8]>, TreeError> {
        self.get(tree, key)
    }

    /// Sets a key. `value` is given in parts that are stored back to back. `counted` marks the
    /// entry for [`TreeRead::count`].
    fn insert(
        &mut self,
        tree: TreeId,
        key: &[u8],
        value: &[&[u8]],
        counted: bool,
    ) -> Result<(), TreeError>;
    /// Removes a key; returns whether it existed.
    fn remove(&mut self, tree: TreeId, key: &[u8]) -> Result<bool, TreeError>;
    /// Carries out the result of [`TreeRead::plan_removal`].
    fn remove_planned(&mut self, tree: TreeId, plan: &EditPlan) -> Result<(), TreeError> {
        (0..plan.planned()).try_for_each(|at| self.remove(tree, plan.changes.key(at)).map(drop))
    }
}

/// Why a tree operation failed.
#[derive(Debug)]
pub enum TreeError {
    /// A page does not match its checksum or its format.
    Corrupt {
        /// The page.
        page: PageId,
        /// The kind of damage.
        what: &'static str,
    },
    /// A meta page is intact, but has this unknown version of the format. That is no damage, so nothing
    /// may repair or replace the file.
    UnknownFormat(u32),
    /// The disk failed.
    Disk(crate::disk::DiskError),
    /// No page is left within the file's size limit or on the file system.
    NoSpace,
    /// A page is not in memory. Only a [`super::Probe`] fails in this way.
    NotLoaded,
}

impl TreeError {
    pub(super) fn corrupt(page: PageId, what: &'static str) -> TreeError {
        TreeError::Corrupt { page, what }
    }
}

impl fmt::Display for TreeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TreeError::Corrupt { page, what } => {
                write!(f, "the tree file is damaged at page {page}: {what}")
            }
            TreeError::UnknownFormat(version) => write!(
                f,
                "the tree file has format {version}, which this release does not know; use the \
                 newer release that has written it"
            ),
            TreeError::Disk(e) => e.fmt(f),
            TreeError::NotLoaded => f.write_str("a page of the tree is not in memory"),
            TreeError::NoSpace => f.write_str("no space left for the tree file"),
        }
    }
}

impl std::error::Error for TreeError {}

impl From<crate::disk::DiskError> for TreeError {
    fn from(e: crate::disk::DiskError) -> TreeError {
        match e.kind {
            crate::disk::DiskErrorKind::NoSpace => TreeError::NoSpace,
            _ => TreeError::Disk(e),
        }
    }
}
