//! Looking up many keys at once, so that the CPU fetches their memory in parallel.

use super::api::{TreeError, WARM_KEYS};
use super::page_source::{Link, PageSource, child_link, key_of, value_of};
use super::version::Version;
use super::write_buffer::position::Position;
use super::write_buffer::read::TreeView;
use crate::page::{KeyBounds, Page, Root, bisect_together, compare_keys};
use std::cell::Cell;

/// For each key, the bounds of the keys in its leaf, and the pointer to the leaf.
type Leaves<'a> = [(KeyBounds<'a>, Link); WARM_KEYS];

/// Descends the branches with all of these keys, level by level, so that memory for one key is fetched
/// while the others are processed. Returns `None` if the tree is empty.
#[inline(always)]
pub(super) fn find_leaves<'a>(
    source: &'a impl PageSource,
    root: &Root,
    keys: &[&[u8]],
) -> Result<Option<Leaves<'a>>, TreeError> {
    let Some(pointer) = root.page else {
        return Ok(None);
    };
    let mut leaves = [(KeyBounds::default(), Link::from(pointer)); WARM_KEYS];
    let mut pages = [source.page(pointer, root.level)?; WARM_KEYS];
    for level in (0..root.level).rev() {
        // Each loop prefetches what the next one reads: entries of the page table, slots, and cells.
        let slots = find_cells(source, &pages[..keys.len()], keys)?;
        for (((key_bounds, link), page), slot) in
            leaves[..keys.len()].iter_mut().zip(pages).zip(slots)
        {
            if level == 0 {
                *key_bounds = page.key_bounds(slot, KeyBounds::default());
            }
            *link = child_link(source, page, slot);
            source.frames().prefetch_entry(link.pointer.id);
        }
        for (_, link) in &leaves[..keys.len()] {
            source.frames().prefetch_slots(link.pointer.id);
        }
        if level == 0 {
            break;
        }
        for ((_, link), page) in leaves[..keys.len()].iter().zip(&mut pages) {
            *page = source.page(*link, level)?;
        }
    }
    Ok(Some(leaves))
}

fn find_cells<'a>(
    source: &'a impl PageSource,
    pages: &[&'a Page],
    keys: &[&[u8]],
) -> Result<[usize; WARM_KEYS], TreeError> {
    bisect_together(pages, keys, |page, run| source.run(page, run))
}

/// Calls `found` with the index, the leaf and the cell of each key that a tree's pages have.
fn find_stored(
    tree: &TreeView<'_, impl PageSource>,
    keys: &[&[u8]],
    mut found: impl FnMut(usize, Link, usize),
) -> Result<(), TreeError> {
    let source = tree.source;
    let Some(leaves) = find_leaves(source, tree.root, keys)?.filter(|_| !keys.is_empty()) else {
        return Ok(());
    };
    let mut pages = [source.page(leaves[0].1, 0)?; WARM_KEYS];
    let leaves = &leaves[..keys.len()];
    // Among few large cells, such as events, a guess is faster, and also fetches the value.
    let guesses = !pages[0].has_small_cells();
    for (at, &(key_bounds, link)) in leaves.iter().enumerate() {
        pages[at] = source.page(link, 0)?;
        if guesses {
            pages[at].prefetch_guess(keys[at], key_bounds);
        }
    }
    let cells = (!guesses)
        .then(|| find_cells(source, &pages[..keys.len()], keys))
        .transpose()?;
    for (at, (&(key_bounds, link), leaf)) in leaves.iter().zip(pages).enumerate() {
        let cell = match &cells {
            Some(cells) => compare_keys(key_of(source, leaf, cells[at])?, keys[at])
                .is_eq()
                .then_some(cells[at]),
            None => leaf
                .find(keys[at], key_bounds, &|run| source.run(leaf, run))?
                .ok(),
        };
        if let Some(cell) = cell {
            found(at, link, cell);
        }
    }
    Ok(())
}

/// Where the entry of a key is.
#[derive(Debug, Clone, Copy)]
enum Found {
    Stored(Link, usize),
    Buffered(Position),
}

/// The positions of keys that are about to be looked up, in the order of the look-ups.
#[derive(Debug, Default)]
pub(super) struct PrefetchedKeys {
    /// The version of the state in which the positions were found.
    version: Cell<Version>,
    /// Invariant: the first `count` are set.
    found: [Cell<Option<Found>>; WARM_KEYS],
    count: Cell<usize>,
    next: Cell<usize>,
}

impl PrefetchedKeys {
    /// Looks up these keys in parallel. If a page cannot be read, the look-up that needs it will return
    /// the error.
    pub(super) fn look_up(
        &self,
        version: Version,
        tree: &TreeView<'_, impl PageSource>,
        keys: &[&[u8]],
    ) {
        let mut found = [None; WARM_KEYS];
        let mut others = [&[][..]; WARM_KEYS];
        let mut indexes = [0; WARM_KEYS];
        let mut count = 0;
        for (at, (key, position)) in keys.iter().zip(tree.buffer.find_together(keys)).enumerate() {
            if tree.buffer.record(position).is_some() {
                found[at] = position.map(Found::Buffered);
            } else {
                others[count] = key;
                indexes[count] = at;
                count += 1;
            }
        }
        let _ = find_stored(tree, &others[..count], |at, link, cell| {
            found[indexes[at]] = Some(Found::Stored(link, cell))
        });
        self.version.set(version);
        self.next.set(0);
        self.count.set(0);
        for found in found.into_iter().flatten() {
            self.found[self.count.replace(self.count.get() + 1)].set(Some(found));
        }
    }

    /// Returns the value of `key`, which is fastest if it is the next of the keys that were looked up.
    /// After the last key the first one follows again.
    #[inline(always)]
    pub(super) fn get<'a>(
        &self,
        version: Version,
        tree: &TreeView<'a, impl PageSource>,
        key: &[u8],
    ) -> Result<Option<&'a [u8]>, TreeError> {
        let next = self.next.get();
        if self.count.get() > 0
            && self.version.get() == version
            && let Some((found, value)) = self.entry(next, tree)
            && compare_keys(found, key).is_eq()
        {
            self.next.set(if next + 1 == self.count.get() {
                0
            } else {
                next + 1
            });
            return Ok(value);
        }
        tree.get(key)
    }

    /// Returns a key that was found, and its value. Damage is left to the look-up from the root, because
    /// it may concern another key.
    #[inline(always)]
    fn entry<'a>(
        &self,
        at: usize,
        tree: &TreeView<'a, impl PageSource>,
    ) -> Option<(&'a [u8], Option<&'a [u8]>)> {
        match self.found[at].get()? {
            Found::Stored(link, index) => {
                let leaf = tree.source.page(link, 0).ok()?;
                Some((
                    key_of(tree.source, leaf, index).ok()?,
                    Some(value_of(tree.source, leaf, index).ok()?),
                ))
            }
            Found::Buffered(position) => {
                let change = tree.buffer.record(Some(position))?.change();
                Some((change.key, change.value))
            }
        }
    }
}
