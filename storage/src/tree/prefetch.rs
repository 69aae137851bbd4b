//! Looking up many keys at once, so that the CPU fetches their memory in parallel.

use super::api::{TreeError, TreeId, WARM_KEYS};
use super::page_source::{Link, PageSource, child_link, key_of, value_of};
use super::version::Version;
use super::write_buffer::position::Position;
use super::write_buffer::read::TreeView;
use crate::page::{NumberBounds, Page, Root, bisect_together, keys_equal};
use std::cell::Cell;

/// The cell of a key in a leaf.
#[derive(Clone, Copy)]
pub(super) struct FoundCell<'a> {
    link: Link,
    pub leaf: &'a Page,
    pub index: usize,
}

/// Descends a tree with up to [`WARM_KEYS`] keys, level by level. Each loop prefetches what the next one
/// reads: entries of the page table, slots, and cells.
pub(super) struct Descent<'a, 'k, S> {
    source: &'a S,
    tree: TreeId,
    keys: &'k [&'k [u8]],
    /// For each key, the page that it has reached.
    links: [Link; WARM_KEYS],
    pages: [&'a Page; WARM_KEYS],
    /// Only for the revision tree.
    bounds: [NumberBounds; WARM_KEYS],
}

impl<'a, 'k, S: PageSource> Descent<'a, 'k, S> {
    /// Begins at the root; returns `None` if the tree is empty, or if there are no keys.
    #[inline(always)]
    pub fn new(
        source: &'a S,
        tree: TreeId,
        root: &Root,
        keys: &'k [&'k [u8]],
    ) -> Result<Option<Self>, TreeError> {
        let Some(pointer) = root.page.filter(|_| !keys.is_empty()) else {
            return Ok(None);
        };
        Ok(Some(Descent {
            source,
            tree,
            keys: &keys[..keys.len().min(WARM_KEYS)],
            links: [pointer.into(); WARM_KEYS],
            pages: [source.page(pointer, root.level)?; WARM_KEYS],
            bounds: Default::default(),
        }))
    }

    /// Passes the branches below a root of this level, and returns the pointer to each key's leaf.
    pub fn find_leaves(&mut self, root_level: u8) -> Result<&[Link], TreeError> {
        let count = self.keys.len();
        let frames = self.source.frames();
        for level in (0..root_level).rev() {
            let cells = self.search_pages()?;
            for (at, &cell) in cells[..count].iter().enumerate() {
                self.links[at] = child_link(self.source, self.pages[at], cell);
                frames.prefetch_entry(self.links[at].pointer.id);
            }
            // The few pages of the higher levels are usually in the cache.
            for link in self.links[..count].iter().filter(|_| level <= 1) {
                frames.prefetch_slots(link.pointer.id);
            }
            if level > 0 {
                self.read_pages(level)?;
            }
        }
        Ok(&self.links[..count])
    }

    fn read_pages(&mut self, level: u8) -> Result<(), TreeError> {
        for (link, page) in self.links[..self.keys.len()].iter().zip(&mut self.pages) {
            *page = self.source.page(*link, level)?;
        }
        Ok(())
    }

    /// Finds in each page the last cell whose key is not above the wanted one, or else its first cell.
    fn search_pages(&mut self) -> Result<[usize; WARM_KEYS], TreeError> {
        let pages = &self.pages[..self.keys.len()];
        if self.tree != TreeId::Revision {
            return bisect_together(pages, self.keys, |page, run| self.source.run(page, run));
        }
        let mut cells = [0; WARM_KEYS];
        for (at, (page, key)) in pages.iter().zip(self.keys).enumerate() {
            cells[at] = page.guess_cell(key, self.bounds[at]);
        }
        for (at, (page, key)) in pages.iter().zip(self.keys).enumerate() {
            cells[at] = page.find_near(cells[at], key, &|run| self.source.run(page, run))?;
            if page.is_leaf() {
                page.prefetch_value(cells[at]);
            } else {
                self.bounds[at] = page.number_bounds(cells[at], self.bounds[at]);
            }
        }
        Ok(cells)
    }
}

/// Calls `found` with the index and the cell of each key that a tree's pages have.
pub(super) fn find_stored<'a>(
    id: TreeId,
    tree: &TreeView<'a, impl PageSource>,
    keys: &[&[u8]],
    mut found: impl FnMut(usize, FoundCell<'a>),
) -> Result<(), TreeError> {
    let Some(descent) = &mut Descent::new(tree.source, id, tree.root, keys)? else {
        return Ok(());
    };
    descent.find_leaves(tree.root.level)?;
    descent.read_pages(0)?;
    let cells = descent.search_pages()?;
    for (at, (key, &index)) in keys.iter().zip(&cells).enumerate() {
        let leaf = descent.pages[at];
        if keys_equal(key_of(tree.source, leaf, index)?, key) {
            let link = descent.links[at];
            found(at, FoundCell { link, leaf, index });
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
        id: TreeId,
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
        let _ = find_stored(id, tree, &others[..count], |at, cell| {
            found[indexes[at]] = Some(Found::Stored(cell.link, cell.index))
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
            && keys_equal(found, key)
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
