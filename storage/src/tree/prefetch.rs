//! Looking up many keys at once, so that the processor fetches their memory in parallel.

use super::api::{TreeError, WARM_KEYS};
use super::page_source::{Link, PageSource, child_link, key_of, value_of};
use super::read::get;
use super::version::Version;
use crate::page::{KeyBounds, Page, PageId, PagePointer, Root};
use std::cell::Cell;

/// The leaf where a key belongs, the bounds of the leaf's keys, and the pointer to the leaf.
type LeafPosition<'a> = (&'a Page, KeyBounds<'a>, Link);

/// Descends the tree with all of these keys, level by level, so that memory for one key is fetched
/// while the others are processed. Returns the leaves; `None` if the tree is empty or a page cannot
/// be read. The look-up that needs the page will return the error.
#[inline(always)]
fn descend<'a>(
    source: &'a impl PageSource,
    root: &Root,
    keys: &[&[u8]],
) -> Option<[LeafPosition<'a>; WARM_KEYS]> {
    let pointer = root.page?;
    let top = source.page(pointer, root.level).ok()?;
    let mut leaves = [(top, KeyBounds::default(), Link::from(pointer)); WARM_KEYS];
    for level in (0..root.level).rev() {
        // Each loop prefetches what the next one reads: entries of the page table, slots, and cells.
        for ((page, key_bounds, link), key) in leaves.iter_mut().zip(keys) {
            let load = |run| source.run(page, run);
            let index = page.find_child(key, *key_bounds, &load).ok()?;
            *key_bounds = page.key_bounds(index, *key_bounds);
            *link = child_link(source, page, index);
            source.frames().prefetch_entry(link.pointer.id);
        }
        for (_, _, link) in &leaves[..keys.len()] {
            source.frames().prefetch_slots(link.pointer.id);
        }
        for ((page, key_bounds, link), key) in leaves.iter_mut().zip(keys) {
            *page = source.page(*link, level).ok()?;
            // The few pages of the higher levels are usually in the cache.
            if level <= 1 {
                page.prefetch_guess(key, *key_bounds);
            }
        }
    }
    Some(leaves)
}

/// Calls `found` with the leaf and the cell of each of these keys that exists, in their order.
#[inline(always)]
fn find_cells(
    source: &impl PageSource,
    root: &Root,
    keys: &[&[u8]],
    mut found: impl FnMut(Link, usize),
) {
    let Some(leaves) = descend(source, root, keys) else {
        return;
    };
    let mut buffers = [None; WARM_KEYS];
    for (at, ((leaf, key_bounds, link), key)) in leaves.into_iter().zip(keys).enumerate() {
        if let Ok(Ok(cell)) = leaf.find(key, key_bounds, &|run| source.run(leaf, run)) {
            found(link, cell);
            if let Some(buffer) = source.frames().buffer_of(leaf) {
                buffer.prefetch_cell(cell);
                buffers[at] = Some((buffer, cell));
            }
        }
    }
    for (buffer, cell) in buffers.into_iter().flatten() {
        buffer.prefetch_records(cell);
    }
}

/// The leaves of the keys that the writer is about to change, in the order of the changes.
///
/// A change copies its whole leaf, which is rarely in the processor's cache. So each change
/// prefetches the leaf of the next one. The leaves are only hints: they may be out of date.
#[derive(Debug, Default)]
pub struct NextLeaves {
    leaves: [Cell<PageId>; WARM_KEYS],
    /// Number of `leaves` that are set.
    count: Cell<usize>,
    /// The index of the leaf to prefetch next.
    next: Cell<usize>,
}

impl NextLeaves {
    /// Finds the leaves of these keys, without reading them, and prefetches the first. Finds none if
    /// a branch cannot be read; the change that needs the branch will return the error.
    pub(super) fn find(&self, source: &impl PageSource, root: &Root, keys: &[&[u8]]) {
        self.count.set(0);
        self.next.set(0);
        let keys = &keys[..keys.len().min(WARM_KEYS)];
        let Some(leaves) = find_leaves(source, root, keys) else {
            return;
        };
        for (leaf, pointer) in self.leaves.iter().zip(&leaves[..keys.len()]) {
            leaf.set(pointer.id);
            source.frames().prefetch_slots(pointer.id);
        }
        self.count.set(keys.len());
        self.prefetch_next(source);
    }

    /// Prefetches the next leaf, if one is left.
    #[inline]
    pub(super) fn prefetch_next(&self, source: &impl PageSource) {
        let next = self.next.get();
        if next < self.count.get() {
            source.frames().prefetch_page(self.leaves[next].get());
            self.next.set(next + 1);
        }
    }
}

/// Like [`descend`], for keys that will be changed. Returns the pointers to their leaves.
#[inline(always)]
fn find_leaves(
    source: &impl PageSource,
    root: &Root,
    keys: &[&[u8]],
) -> Option<[PagePointer; WARM_KEYS]> {
    let mut pointers = [root.page?; WARM_KEYS];
    for level in (1..=root.level).rev() {
        if level < root.level {
            // The changes will copy the published branches.
            let published = pointers[..keys.len()]
                .iter()
                .filter(|at| !at.is_uncommitted());
            published.for_each(|at| source.frames().prefetch_page(at.id));
        }
        for (pointer, key) in pointers.iter_mut().zip(keys) {
            let branch = source.page(*pointer, level).ok()?;
            let load = |run| source.run(branch, run);
            *pointer = branch.child(branch.bisect_child(key, &load).ok()?).page;
            source.frames().prefetch_entry(pointer.id);
        }
    }
    Some(pointers)
}

/// The positions (leaf and cell) of keys that are about to be looked up, in the order of the
/// look-ups.
#[derive(Debug, Default)]
pub(super) struct PrefetchedKeys {
    /// The version of the state in which the positions were found.
    version: Cell<Version>,
    /// Invariant: the first `count` are set.
    found: [Cell<Option<(Link, usize)>>; WARM_KEYS],
    count: Cell<usize>,
    next: Cell<usize>,
}

impl PrefetchedKeys {
    /// Looks up these keys in parallel.
    pub(super) fn look_up(
        &self,
        version: Version,
        source: &impl PageSource,
        root: &Root,
        keys: &[&[u8]],
    ) {
        self.version.set(version);
        self.count.set(0);
        self.next.set(0);
        let keys = &keys[..keys.len().min(WARM_KEYS)];
        let mut count = 0;
        find_cells(source, root, keys, |link, cell| {
            self.found[count].set(Some((link, cell)));
            count += 1;
        });
        self.count.set(count);
    }

    /// Returns the value of `key`, if it is the next of the keys that were looked up. After the
    /// last key the first one follows again. Damage is left to the look-up from the root, because it
    /// may concern another key.
    #[inline(always)]
    fn take<'a>(
        &self,
        version: Version,
        source: &'a impl PageSource,
        key: &[u8],
    ) -> Option<&'a [u8]> {
        if self.count.get() == 0 || self.version.get() != version {
            return None;
        }
        let next = self.next.get();
        let (link, index) = self.found[next].get()?;
        let leaf = source.page(link, 0).ok()?;
        if key_of(source, leaf, index).ok()? != key {
            return None;
        }
        self.next.set(if next + 1 == self.count.get() {
            0
        } else {
            next + 1
        });
        value_of(source, leaf, index).ok()
    }
}

/// Like [`get`], but first tries the positions that `prefetched` found in the same state.
pub(super) fn get_prefetched<'a>(
    source: &'a impl PageSource,
    root: &Root,
    key: &[u8],
    version: Version,
    prefetched: &PrefetchedKeys,
) -> Result<Option<&'a [u8]>, TreeError> {
    match prefetched.take(version, source, key) {
        None => get(source, root, key),
        found => Ok(found),
    }
}
