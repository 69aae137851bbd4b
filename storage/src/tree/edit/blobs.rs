//! Long keys and values.
//!
//! A long key has pages of its own. A long value begins directly after the value of the preceding
//! entry, if nothing was written in between. So the values of a transaction are stored back to
//! back, and several may share a page. The first ones also fill the last page of the transaction
//! before, unless a checkpoint has begun since.
//!
//! The entries whose values share a page always follow each other directly. So whether a page is
//! still in use after a removal depends only on the two entries next to the removed entry, and no
//! page needs a count of its values. Before an insert between two such entries, the value of the
//! second one is moved to other pages.

use super::editor::TreeEditor;
use super::lookup::{Path, Step};
use crate::page::{BLOB_LEN_MAX, Blob, COUNTED, PAGE_SIZE, Page, PageRange};
use crate::tree::api::{TreeError, TreeId};
use crate::tree::page_source::{PageSource, child_page, key_of, value_of};
use std::ops::Range;

/// Values longer than this begin a new page. Sharing a page would save little space, and would make
/// reads slower: the checksum of a value that begins inside a page is computed at each read.
const SHARED_LEN_MAX: usize = 32 << 10;
/// Number of pages that must still be available after a long key or value is written. The rest of
/// the change needs them to copy and split the pages of a path, and must not fail.
const PATH_PAGES: u64 = 64;

/// An entry to be written again.
struct Entry {
    key: Vec<u8>,
    value: Vec<u8>,
    counted: bool,
}

impl TreeEditor {
    /// Writes a long key, which is given in parts.
    pub(super) fn write_key(&mut self, parts: &[&[u8]]) -> Result<Blob, TreeError> {
        self.write_blob(parts, None)
    }

    /// Writes the long value of the entry at `index` of the path's leaf.
    pub(super) fn write_value(
        &mut self,
        path: &Path,
        index: usize,
        parts: &[&[u8]],
    ) -> Result<Blob, TreeError> {
        let before = self.value_before(path, index)?;
        self.write_blob(parts, before)
    }

    /// Writes a blob: directly after `before` if possible, else in pages of its own.
    pub(super) fn write_blob(
        &mut self,
        parts: &[&[u8]],
        before: Option<Blob>,
    ) -> Result<Blob, TreeError> {
        let len = parts.iter().map(|part| part.len()).sum::<usize>();
        if len > BLOB_LEN_MAX as usize {
            return Err(TreeError::NoSpace);
        }
        let pages = Blob::pages_for(len as u32);
        if self.allocator.available() < pages + PATH_PAGES {
            return Err(TreeError::NoSpace);
        }
        if len <= SHARED_LEN_MAX
            && let Some(before) = before
            && self.owner.can_follow(before, len)
            && let Some(more) = self.take_following(before, len)
        {
            return Ok(self.owner.continue_blob(more, parts));
        }
        let pages = self.allocator.take_pages(pages).ok_or(TreeError::NoSpace)?;
        self.record_taken(pages);
        Ok(self.owner.write_blob(pages, parts))
    }

    /// Allocates the additional pages for a blob of `len` bytes that begins directly after `blob`.
    /// Returns an empty range if the last page of `blob` has enough space, and `None` if the pages
    /// after it cannot be used.
    fn take_following(&mut self, blob: Blob, len: usize) -> Option<PageRange> {
        let next = blob.last_page().plus(1);
        let free_bytes = (next.offset() - blob.end()) as usize;
        let pages = len.saturating_sub(free_bytes).div_ceil(PAGE_SIZE) as u64;
        if pages == 0 {
            return Some(PageRange::new(next, 0));
        }
        if !self.owner.can_extend_blob(pages) {
            return None;
        }
        let more = self.allocator.continue_pages(next, pages)?;
        self.record_taken(more);
        Some(more)
    }

    fn record_taken(&mut self, pages: PageRange) {
        self.taken.push(pages);
        self.taken_pages += pages.len();
    }

    /// Frees the pages of a long key that the open transaction no longer reaches.
    pub(super) fn free_key(&mut self, blob: Blob) {
        self.freed.push(blob.pages());
    }

    /// Frees the pages of the long values of these entries, except for pages that the entries next
    /// to them use, too. The entries must still be in the path's leaf.
    pub(super) fn free_values(
        &mut self,
        path: &Path,
        entries: Range<usize>,
    ) -> Result<(), TreeError> {
        let leaf = path.steps[path.steps.len() - 1];
        let page = self.owner.page(leaf.page, 0)?;
        let values: Vec<Blob> = entries
            .clone()
            .filter_map(|index| page.value_blob(index))
            .collect();
        let (Some(first), Some(last)) = (values.first(), values.last()) else {
            return Ok(());
        };
        let before = match first.offset {
            0 => None,
            _ => self.value_before(path, entries.start)?,
        };
        let after = match last.end() % PAGE_SIZE as u64 {
            0 => None,
            _ => self.value_from(path, entries.end)?,
        };
        let kept = [before.map(Blob::last_page), after.map(|after| after.id)];
        let mut last = None;
        for blob in values {
            let mut pages = blob.pages();
            if last == Some(pages.start) || kept.contains(&Some(pages.start)) {
                pages.start = pages.start.plus(1);
            }
            last = Some(blob.last_page());
            if !pages.is_empty() && kept.contains(&last) {
                pages.end = blob.last_page();
            }
            if !pages.is_empty() {
                self.freed.push(pages);
            }
        }
        Ok(())
    }

    /// Returns the long value of the entry before `index` of the path's leaf, if it has one.
    pub(super) fn value_before(
        &self,
        path: &Path,
        index: usize,
    ) -> Result<Option<Blob>, TreeError> {
        let leaf = path.steps[path.steps.len() - 1];
        if index > 0 {
            return Ok(self.owner.page(leaf.page, 0)?.value_blob(index - 1));
        }
        let before = self.leaf_beside(path, false)?;
        Ok(before.and_then(|leaf| leaf.value_blob(leaf.count() - 1)))
    }

    /// Returns the long value of the entry at `index` of the path's leaf, or of the first entry of
    /// the next leaf if this leaf ends there.
    pub(super) fn value_from(&self, path: &Path, index: usize) -> Result<Option<Blob>, TreeError> {
        let entry = self.entry_from(path, index)?;
        Ok(entry.and_then(|(leaf, index)| leaf.value_blob(index)))
    }

    fn entry_from(&self, path: &Path, index: usize) -> Result<Option<(&Page, usize)>, TreeError> {
        let leaf = path.steps[path.steps.len() - 1];
        let page = self.owner.page(leaf.page, 0)?;
        if index < page.count() {
            return Ok(Some((page, index)));
        }
        Ok(self.leaf_beside(path, true)?.map(|leaf| (leaf, 0)))
    }

    /// Returns the leaf next to the path's leaf: the one after it, or the one before it.
    fn leaf_beside(&self, path: &Path, after: bool) -> Result<Option<&Page>, TreeError> {
        let leaf = path.steps.len() - 1;
        let turns = |step: &Step| {
            if after {
                step.slot + 1 < step.count
            } else {
                step.slot > 0
            }
        };
        let Some(depth) = path.steps[..leaf].iter().rposition(turns) else {
            return Ok(None);
        };
        let step = path.steps[depth];
        let mut page = self.owner.page(step.page, (leaf - depth) as u8)?;
        let mut slot = if after { step.slot + 1 } else { step.slot - 1 };
        while !page.is_leaf() {
            page = child_page(&self.owner, page, slot)?;
            slot = if after { 0 } else { page.count() - 1 };
        }
        Ok(Some(page))
    }

    /// Makes sure that the values of the entries before and after `key` share no page. Called
    /// before the value of `key` changes.
    pub(super) fn separate_neighbours(
        &mut self,
        tree: TreeId,
        key: &[u8],
    ) -> Result<(), TreeError> {
        match self.sharing_follower(tree, key)? {
            Some(next) => self.insert(tree, &next.key, &[&next.value], next.counted),
            None => Ok(()),
        }
    }

    /// Returns the entry after `key` if its value begins in the page in which the value of the entry
    /// before `key` ends.
    fn sharing_follower(&mut self, tree: TreeId, key: &[u8]) -> Result<Option<Entry>, TreeError> {
        let lookup = &mut self.lookup[tree as usize];
        let position = lookup.seek(&self.owner, &self.roots[tree as usize], key)?;
        let path = &self.lookup[tree as usize].path;
        let Some(leaf) = path.steps.last() else {
            return Ok(None);
        };
        let (index, next) = match position {
            Ok(index) => (index, index + 1),
            Err(index) => (index, index),
        };
        // Usually the value before `key` is short, so nothing is shared, and no other leaf must be
        // read.
        if index > 0
            && self
                .owner
                .page(leaf.page, 0)?
                .value_blob(index - 1)
                .is_none()
        {
            return Ok(None);
        }
        let Some((page, next)) = self.entry_from(path, next)? else {
            return Ok(None);
        };
        let Some(blob) = page.value_blob(next).filter(|blob| blob.offset > 0) else {
            return Ok(None);
        };
        if self.value_before(path, index)?.map(Blob::last_page) != Some(blob.id) {
            return Ok(None);
        }
        Ok(Some(Entry {
            key: key_of(&self.owner, page, next)?.to_vec(),
            value: value_of(&self.owner, page, next)?.to_vec(),
            counted: page.flags(next) & COUNTED != 0,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::sim::SimDisk;
    use crate::tree::{TreeOptions, TreeWrite, open};
    use std::sync::Arc;

    #[test]
    #[cfg_attr(miri, ignore = "too slow")]
    fn a_long_separator_leaves_space_for_the_rest_of_the_split() {
        let options = TreeOptions {
            address_space_bytes: 8 << 20,
            reserve_file_bytes: 0,
            extent_bytes: 16 << 10,
            ..TreeOptions::default()
        };
        let disk = Arc::new(SimDisk::new(1));
        let (mut writer, _shared) = open(disk, "tree", options).expect("a new file");
        let mut key = vec![b'b'; 250 * PAGE_SIZE];
        let mut txn = writer.begin();
        for last in 0..4 {
            key[250 * PAGE_SIZE - 1] = last;
            txn.insert(TreeId::Key, &key, &[&[1; 900]], true)
                .expect("there is space");
        }
        txn.commit(b"");
        let mut number = 0_u64;
        while writer.editor.allocator.available() > 300 {
            number += 1;
            let mut txn = writer.begin();
            txn.insert(TreeId::State, &number.to_be_bytes(), &[&[1; 4096]], false)
                .expect("there is space");
            txn.commit(b"");
        }
        // The leaf is full. This key splits it between two of the long keys, and the separator needs
        // 250 pages.
        let split = writer.begin().insert(TreeId::Key, b"a", &[&[1; 900]], true);
        assert!(matches!(split, Err(TreeError::NoSpace)), "{split:?}");
        writer.check().expect("sound");
    }
}
