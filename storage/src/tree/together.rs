//! Looking up many keys at once, so that the CPU fetches their memory in parallel.

use super::api::{LOOKUP_BATCH_KEYS, TreeError, TreeId};
use super::page_source::{Link, PageSource, child_link, key_of};
use super::write_buffer::read::TreeView;
use crate::page::{NumberBounds, Page, Root, bisect_together, keys_equal};
use arrayvec::ArrayVec;

/// Descends a tree with up to [`LOOKUP_BATCH_KEYS`] keys, level by level. Each loop prefetches what the next one
/// reads: entries of the page table, slots, and cells.
pub(super) struct Descent<'a, 'k, S> {
    source: &'a S,
    tree: TreeId,
    keys: &'k [&'k [u8]],
    /// For each key, the page that it has reached.
    links: [Link; LOOKUP_BATCH_KEYS],
    pages: [&'a Page; LOOKUP_BATCH_KEYS],
    /// Only for the revision tree.
    bounds: [NumberBounds; LOOKUP_BATCH_KEYS],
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
            keys: &keys[..keys.len().min(LOOKUP_BATCH_KEYS)],
            links: [pointer.into(); LOOKUP_BATCH_KEYS],
            pages: [source.page(pointer, root.level)?; LOOKUP_BATCH_KEYS],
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
    fn search_pages(&mut self) -> Result<[usize; LOOKUP_BATCH_KEYS], TreeError> {
        let pages = &self.pages[..self.keys.len()];
        if self.tree != TreeId::Revision {
            return bisect_together(pages, self.keys, |page, blob| self.source.blob(page, blob));
        }
        let mut cells = [0; LOOKUP_BATCH_KEYS];
        for (at, (page, key)) in pages.iter().zip(self.keys).enumerate() {
            cells[at] = page.guess_cell(key, self.bounds[at]);
        }
        for (at, (page, key)) in pages.iter().zip(self.keys).enumerate() {
            cells[at] = page.find_near(cells[at], key, &|blob| self.source.blob(page, blob))?;
            if page.is_leaf() {
                page.prefetch_value(cells[at]);
            } else {
                self.bounds[at] = page.number_bounds(cells[at], self.bounds[at]);
            }
        }
        Ok(cells)
    }
}

/// Calls `found` with the index, the leaf and the cell of each key that a tree's pages have.
fn find_stored<'a>(
    id: TreeId,
    tree: &TreeView<'a, impl PageSource>,
    keys: &[&[u8]],
    mut found: impl FnMut(usize, &'a Page, usize),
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
            found(at, leaf, index);
        }
    }
    Ok(())
}

/// See [`super::TreeRead::get_together`].
pub(super) fn get_together<'a>(
    id: TreeId,
    tree: &TreeView<'a, impl PageSource>,
    keys: &[&[u8]],
) -> [Option<&'a [u8]>; LOOKUP_BATCH_KEYS] {
    let mut values = [None; LOOKUP_BATCH_KEYS];
    let mut unbuffered = ArrayVec::<_, LOOKUP_BATCH_KEYS>::new();
    let mut indexes = [0; LOOKUP_BATCH_KEYS];
    for (at, (key, position)) in keys.iter().zip(tree.buffer.find_together(keys)).enumerate() {
        if let Some(record) = tree.buffer.record(position) {
            let change = record.change();
            values[at] = change.value.filter(|_| keys_equal(change.key, key));
        } else {
            indexes[unbuffered.len()] = at;
            unbuffered.push(*key);
        }
    }
    // The look-up that needs a damaged page reports it.
    let _ = find_stored(id, tree, &unbuffered, |at, leaf, index| {
        values[indexes[at]] = leaf
            .value_blob(index)
            .is_none()
            .then(|| leaf.stored_value(index));
    });
    values
}
