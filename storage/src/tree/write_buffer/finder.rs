//! Looks up keys that are about to change, in checked copies of the key tree's pages.

use super::state::KeyTreeVersion;
use crate::page::{
    Blob, COUNTED, PAGE_SIZE, Page, PageBytes, PageId, PagePointer, Root, page_ref, word,
};
use crate::tree::api::{LOOKUP_BATCH_KEYS, TreeError, TreeId};
use crate::tree::memory::{Frames, Medium, Snapshot, Stored};
use crate::tree::page_source::{Link, PageSource, value_of};
use crate::tree::plan::{Change, ChangeList};
use crate::tree::together::Descent;
use std::cell::{Cell, OnceCell, RefCell};

/// The most copies of branches that a finder keeps: enough for about fifteen million short keys.
const BRANCHES_MAX: usize = if cfg!(any(miri, loom)) { 4 } else { 2048 };
/// Each branch has one place among these, which it rarely shares with another.
const PLACES: usize = 8 * BRANCHES_MAX;
/// A key is searched among this many entries from the one that was used last.
const SEARCH_AHEAD: usize = 16 * LOOKUP_BATCH_KEYS;

/// The entries that some keys had in the key tree, without regard to the write buffer.
#[derive(Debug, Default)]
pub struct FoundKeys {
    version: KeyTreeVersion,
    entries: ChangeList,
    /// A hash of each key.
    tags: Vec<u32>,
    /// The entry that was used last. Keys are asked for roughly in their order.
    last: Cell<usize>,
}

/// Returns a cheap hash of a key.
fn tag(key: &[u8]) -> u32 {
    /// 2^64 divided by the golden ratio, as in Fibonacci hashing.
    const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
    const ROTATION: u32 = 29;
    let mut hash = 0_u64;
    for at in (0..key.len()).step_by(size_of::<u64>()) {
        hash = (hash.rotate_left(ROTATION) ^ word(key, at)).wrapping_mul(MULTIPLIER);
    }
    (hash >> u32::BITS) as u32
}

impl FoundKeys {
    pub(super) fn reset(&mut self, version: &KeyTreeVersion) {
        // A clone would change a reference count that other cores share.
        if self.version != *version {
            self.version.clone_from(version);
        }
        self.entries.clear();
        self.tags.clear();
        self.last.set(0);
    }

    #[inline(always)]
    pub(super) fn entry(&self, index: usize) -> Change<'_> {
        self.entries.get(index)
    }

    /// Returns the index of a key, if it was looked up, and still holds in `version`.
    #[inline(always)]
    pub(super) fn find(&self, key: &[u8], version: &KeyTreeVersion) -> Option<usize> {
        let at = self.search_near_last(key)?;
        self.last.set(at);
        self.version.agrees_on(version, key).then_some(at)
    }

    /// Runs `search`, and then restores the cursor, because the same keys are searched again.
    pub(super) fn peek(&self, search: impl FnOnce()) {
        let last = self.last.get();
        search();
        self.last.set(last);
    }

    #[inline(always)]
    fn search_near_last(&self, key: &[u8]) -> Option<usize> {
        let last = self.last.get();
        // Usually it is the same key again, or the next one.
        if self.tags.is_empty() {
            None
        } else if self.entries.has_key(last, key) {
            Some(last)
        } else if last + 1 < self.tags.len() && self.entries.has_key(last + 1, key) {
            Some(last + 1)
        } else {
            self.search_by_tag(key)
        }
    }

    fn search_by_tag(&self, key: &[u8]) -> Option<usize> {
        let wanted = tag(key);
        let last = self.last.get();
        let mut near =
            last.saturating_sub(LOOKUP_BATCH_KEYS)..self.tags.len().min(last + SEARCH_AHEAD);
        near.find(|at| self.tags[*at] == wanted && self.entries.has_key(*at, key))
    }

    fn push(&mut self, entry: Change<'_>) {
        self.tags.push(tag(entry.key));
        self.entries.push(entry);
    }
}

/// A checked copy of a page that outlives the state in which it was made.
struct KeptPage {
    pointer: PagePointer,
    bytes: Box<PageBytes>,
}

impl KeptPage {
    /// A later page in the same place could have the same checksum, but not the same transaction.
    fn is_copy_of(&self, pointer: PagePointer, frames: &Frames) -> bool {
        self.pointer == pointer && frames.is_written_by(pointer.id, page_ref(&self.bytes).txn())
    }
}

/// Looks up keys, on any thread. It keeps the branches, so that a key costs one copy and one checksum.
#[derive(Default)]
pub struct Finder {
    branches: Branches,
    leaf: Option<KeptPage>,
}

/// A direct-mapped cache of checked branches.
#[derive(Default)]
struct Branches {
    places: Vec<OnceCell<KeptPage>>,
    count: Cell<usize>,
    /// The places that another branch has asked for.
    wanted: RefCell<Vec<usize>>,
    /// The place that is emptied next if there are too many copies.
    hand: usize,
}

impl Branches {
    /// Evicts the copies whose places are wanted, and those beyond [`BRANCHES_MAX`].
    fn evict(&mut self) {
        self.places.resize_with(PLACES, OnceCell::new);
        let count = self.count.get_mut();
        for at in self.wanted.get_mut().drain(..) {
            if self.places[at].take().is_some() {
                *count -= 1;
            }
        }
        while *count > BRANCHES_MAX {
            self.hand = (self.hand + 1) % PLACES;
            if self.places[self.hand].take().is_some() {
                *count -= 1;
            }
        }
    }
}

/// Returns whether a page is read from the file with the checksum in its pointer.
fn is_stored(frames: &Frames, pointer: PagePointer) -> bool {
    !pointer.is_uncommitted() && frames.is_in_file(pointer.id)
}

/// A source whose branches come from the kept copies.
struct WithBranches<'a, S> {
    source: &'a S,
    branches: &'a Branches,
}

impl<S: PageSource> PageSource for WithBranches<'_, S> {
    #[inline]
    fn page(&self, link: impl Into<Link>, level: u8) -> Result<&Page, TreeError> {
        let WithBranches { source, branches } = self;
        let pointer = link.into().pointer;
        if is_stored(source.frames(), pointer) {
            let at = pointer.id.number() as usize % PLACES;
            let kept = match branches.places[at].get() {
                Some(kept) => kept,
                None => {
                    let copy = source.frames().copy(Stored::page(pointer)?, Medium::Map)?;
                    let bytes = copy.try_into().expect("a page long");
                    branches.count.set(branches.count.get() + 1);
                    branches.places[at].get_or_init(|| KeptPage { pointer, bytes })
                }
            };
            if kept.is_copy_of(pointer, source.frames()) && page_ref(&kept.bytes).level() == level {
                return Ok(page_ref(&kept.bytes));
            }
            branches.wanted.borrow_mut().push(at);
        }
        source.page(pointer, level)
    }

    fn blob(&self, holder: &Page, blob: Blob) -> Result<&[u8], TreeError> {
        self.source.blob(holder, blob)
    }

    fn frames(&self) -> &Frames {
        self.source.frames()
    }
}

impl Finder {
    /// Looks up keys for [`crate::tree::Txn::offer`], except those that have a buffered change. Ends at damage,
    /// which the writer then finds itself.
    pub fn look_up(&mut self, snapshot: &Snapshot<'_>, keys: &[&[u8]]) -> FoundKeys {
        let mut found = FoundKeys::default();
        found.reset(&snapshot.write_buffer().key_tree);
        let snapshot = snapshot.checked();
        let tree = snapshot.tree(TreeId::Key);
        let mut unbuffered = Vec::with_capacity(keys.len());
        for keys in keys.chunks(LOOKUP_BATCH_KEYS) {
            for (key, position) in keys.iter().zip(tree.buffer.find_together(keys)) {
                if position.is_none_or(|it| it.slot.is_none()) {
                    unbuffered.push(*key);
                }
            }
        }
        found.entries.reserve(unbuffered.len());
        for keys in unbuffered.chunks(LOOKUP_BATCH_KEYS) {
            if self.find(tree.source, tree.root, keys, &mut found).is_err() {
                break;
            }
        }
        found
    }

    /// Adds the entries of at most [`LOOKUP_BATCH_KEYS`] keys to `found`. The source must not read in place.
    pub(super) fn find(
        &mut self,
        source: &impl PageSource,
        root: &Root,
        keys: &[&[u8]],
        found: &mut FoundKeys,
    ) -> Result<(), TreeError> {
        self.branches.evict();
        let branches = WithBranches {
            source,
            branches: &self.branches,
        };
        let frames = source.frames();
        let Some(descent) = &mut Descent::new(&branches, TreeId::Key, root, keys)? else {
            // The tree is empty.
            for key in keys {
                found.push(Change::removal(key));
            }
            return Ok(());
        };
        let leaves = descent.find_leaves(root.level)?;
        for (at, (&key, &Link { pointer, .. })) in keys.iter().zip(leaves).enumerate() {
            let leaf = if is_stored(frames, pointer) {
                let next = leaves.get(at + 1).map(|link| link.pointer.id);
                copy_leaf(&mut self.leaf, frames, pointer, next)?
            } else {
                source.page(pointer, 0)?
            };
            found.push(match leaf.bisect(key, &|blob| source.blob(leaf, blob))? {
                Ok(index) => Change {
                    key,
                    value: Some(value_of(source, leaf, index)?),
                    counted: leaf.flags(index) & COUNTED != 0,
                },
                Err(_) => Change::removal(key),
            });
        }
        Ok(())
    }
}

/// Returns a checked copy of a leaf; `last` is the previous one, and `next` the leaf that is read next.
fn copy_leaf<'k>(
    last: &'k mut Option<KeptPage>,
    frames: &Frames,
    pointer: PagePointer,
    next: Option<PageId>,
) -> Result<&'k Page, TreeError> {
    let is_kept = last
        .as_ref()
        .is_some_and(|last| last.is_copy_of(pointer, frames));
    let mut kept = last.take().unwrap_or_else(|| {
        let bytes = Box::new([0; PAGE_SIZE]);
        KeptPage { pointer, bytes }
    });
    if !is_kept {
        kept.pointer = pointer;
        frames.copy_leaf(pointer, next, &mut kept.bytes)?;
    }
    Ok(page_ref(&last.insert(kept).bytes))
}
