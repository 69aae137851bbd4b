//! Removing an entry, and merging pages that become too empty.

use super::editor::TreeEditor;
use super::lookup::Path;
use super::pack_values::MOVED_REACH;
use crate::page::{COUNTED, PageBytes, PageId, Root, StoredKey, as_bytes, page_ref};
use crate::tree::api::{TreeError, TreeId};
use crate::tree::leaf_fill::{FILL_MAX, SPARSE};
use crate::tree::page_source::{PageSource, child_page, key_of};
use crate::tree::space::PageUse;
use std::ops::Range;

impl TreeEditor {
    /// Removes a key; returns whether it existed.
    pub fn remove(&mut self, tree: TreeId, key: &[u8]) -> Result<bool, TreeError> {
        let mut lookup = std::mem::take(&mut self.lookup[tree as usize]);
        let position = lookup.seek(&self.owner, &self.roots[tree as usize], key);
        let removed = position.and_then(|position| {
            let Ok(index) = position else {
                return Ok(false);
            };
            self.remove_entries(tree, &mut lookup.path, index..index + 1, None)?;
            Ok(true)
        });
        if !matches!(removed, Ok(false)) {
            lookup.invalidate();
        }
        self.lookup[tree as usize] = lookup;
        self.failed |= removed.is_err();
        removed
    }

    /// Removes the entry of the first key, and then those of the following keys, as long as each is
    /// the next entry of the same leaf. The keys must ascend. Returns the number of entries
    /// removed; 0 if the first key has no entry.
    pub fn remove_first(&mut self, tree: TreeId, keys: &[&[u8]]) -> Result<usize, TreeError> {
        let mut lookup = std::mem::take(&mut self.lookup[tree as usize]);
        lookup.invalidate();
        let removed = self.remove_neighbours(tree, &mut lookup.path, keys);
        self.lookup[tree as usize] = lookup;
        self.failed |= removed.is_err();
        removed
    }

    /// See [`TreeEditor::remove_first`]; `path` is overwritten.
    fn remove_neighbours(
        &mut self,
        tree: TreeId,
        path: &mut Path,
        keys: &[&[u8]],
    ) -> Result<usize, TreeError> {
        let Some(key) = keys.first() else {
            return Ok(0);
        };
        let Ok(first) = path.descend(&self.owner, &self.roots[tree as usize], key)? else {
            return Ok(0);
        };
        let leaf = path.steps[path.steps.len() - 1];
        let page = self.owner.page(leaf.page, 0)?;
        let mut end = first + 1;
        while end < page.count()
            && let Some(next) = keys.get(end - first)
            && key_of(&self.owner, page, end)? == *next
        {
            end += 1;
        }
        let next_key = keys.get(end - first).copied();
        let staying = (end..page.count())
            .take(MOVED_REACH)
            .take_while(|&index| {
                page.value_blob(index).is_some() && Some(page.stored_key(index)) != next_key
            })
            .count();
        self.remove_entries(tree, path, first..end, Some(staying))?;
        Ok(end - first)
    }

    /// Removes these entries of the path's leaf. If the caller knows how many of the following entries
    /// are `staying`, the long values around the gap may be moved, to save pages. This is not done when
    /// entries are removed one by one, because the next removal might concern a value just moved.
    fn remove_entries(
        &mut self,
        tree: TreeId,
        path: &mut Path,
        entries: Range<usize>,
        staying: Option<usize>,
    ) -> Result<(), TreeError> {
        let depth = path.steps.len() - 1;
        let page = self.owner.page(path.steps[depth].page, 0)?;
        // Whether the leaf loses all its entries. It is then freed without being copied first.
        let whole = depth > 0 && entries.len() == page.count();
        let mut counted = 0;
        let mut long_keys = Vec::new();
        let mut long_values = false;
        for index in entries.clone() {
            if page.flags(index) & COUNTED != 0 {
                counted += 1;
            }
            long_keys.extend(page.key_blob(index));
            long_values |= page.value_blob(index).is_some();
        }
        if long_values {
            self.free_values(path, entries.clone())?;
        }
        self.make_first_writable(tree, path, if whole { depth } else { depth + 1 })?;
        self.add_counts(tree, path, -counted);
        for blob in long_keys {
            self.free_key(blob);
        }
        if whole {
            let parent = path.steps[depth - 1];
            let leaf = self.owner.page_mut(parent.page.id).child(parent.slot).page;
            self.free_page(leaf);
            self.remove_child(parent.page.id, parent.slot);
            path.steps.pop();
        } else {
            let page = self.owner.page_mut(path.leaf());
            entries.clone().rev().for_each(|index| page.remove(index));
            if long_values && let Some(staying) = staying {
                self.pack_values(path, entries.start, staying)?;
            }
        }
        self.rebalance(tree, path)
    }

    /// Removes empty pages of the path from their parents and merges sparse ones, from the leaf
    /// upwards.
    pub(super) fn rebalance(&mut self, tree: TreeId, path: &Path) -> Result<(), TreeError> {
        for depth in (1..path.steps.len()).rev() {
            let child = path.steps[depth].page;
            let parent = path.steps[depth - 1].page.id;
            let slot = path.steps[depth - 1].slot;
            let page = self.owner.page_mut(child.id);
            if page.count() == 0 {
                self.free_page(child);
                self.remove_child(parent, slot);
                continue;
            }
            let leaf = page.is_leaf();
            let sparse = page.used() < SPARSE;
            let packed = leaf && self.pack_leaves(tree, parent, slot)?;
            let fewer = packed || sparse && self.merge(parent, slot)?;
            if !fewer {
                return Ok(());
            }
        }
        self.shrink_root(tree)
    }

    /// Removes the cell at `slot` from a branch whose child no longer exists.
    pub(super) fn remove_child(&mut self, branch: PageId, slot: usize) {
        let page = self.owner.page_mut(branch);
        let mut gone = page.key_blob(slot);
        page.remove(slot);
        if slot == 0 && page.count() > 0 {
            debug_assert!(gone.is_none());
            gone = page.key_blob(0);
            page.strip_first_key();
        }
        if let Some(blob) = gone {
            self.free_key(blob);
        }
    }

    /// Merges the child at `slot` with a neighbour, if both fit in one page.
    fn merge(&mut self, branch: PageId, slot: usize) -> Result<bool, TreeError> {
        let parent = self.owner.own_branch(branch);
        let used = child_page(&self.owner, parent, slot)?.used();
        let permissions = [slot + 1, slot];
        for right in permissions {
            if right == 0 || right >= parent.count() {
                continue;
            }
            let other = if right == slot { slot - 1 } else { right };
            let page = child_page(&self.owner, parent, other)?;
            // The separator becomes the key of the right branch's first cell.
            let separator = if page.is_leaf() {
                0
            } else {
                parent.stored_key(right).len()
            };
            if used + page.used() + separator <= FILL_MAX {
                self.merge_into_left(branch, right)?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Moves all cells of the child at `right` to the child before it.
    fn merge_into_left(&mut self, branch: PageId, right: usize) -> Result<(), TreeError> {
        let left = self.make_child_writable(branch, right - 1, PageUse::Change)?;
        let parent = self.owner.own_branch(branch);
        let right_child = parent.child(right);
        let flags = parent.flags(right);
        let separator_blob = parent.key_blob(right);
        self.separator.clear();
        self.separator.extend_from_slice(parent.stored_key(right));
        let right_page: PageBytes = *as_bytes(child_page(&self.owner, parent, right)?);
        let right_page = page_ref(&right_page);
        let left = self.owner.page_mut(left.id);
        if right_page.is_leaf() {
            left.append_all(right_page);
        } else {
            let first = right_page.child(0);
            self.cell
                .branch(StoredKey::copy(flags, &self.separator), first);
            for index in 0..right_page.count() {
                let cell = if index == 0 {
                    self.cell.bytes()
                } else {
                    right_page.cell(index)
                };
                let done = left.insert(left.count(), cell);
                assert!(done, "there was enough free space");
            }
        }
        let page = self.owner.page_mut(branch);
        let mut merged = page.child(right - 1);
        merged.counted = merged.counted.wrapping_add(right_child.counted);
        page.set_child(right - 1, merged);
        page.remove(right);
        if right_page.is_leaf()
            && let Some(blob) = separator_blob
        {
            self.free_key(blob);
        }
        self.free_page(right_child.page);
        Ok(())
    }

    /// Replaces an empty root by an empty tree, and a root branch with one child by that child.
    fn shrink_root(&mut self, tree: TreeId) -> Result<(), TreeError> {
        loop {
            let root = &mut self.roots[tree as usize];
            let Some(top) = root.page.filter(|page| page.is_uncommitted()) else {
                return Ok(());
            };
            let page = self.owner.own_page(top.id, root.level)?;
            if page.count() == 0 {
                *root = Root::default();
            } else if page.is_leaf() || page.count() > 1 {
                return Ok(());
            } else {
                root.page = Some(page.child(0).page);
                root.level -= 1;
            }
            self.free_page(top);
        }
    }
}
