//! Inserting an entry, and splitting pages that become too full.

use super::editor::TreeEditor;
use super::lookup::{LookupPosition, Path};
use crate::page::{
    BRANCH_CELL_HEADER, COUNTED, CellBuf, Child, KEY_BLOB, KEY_INLINE_MAX, KEY_PREFIX, LEVEL_MAX,
    PAGE_BODY, PageId, PagePointer, StoredKey, StoredValue, VALUE_INLINE_MAX, page_mut, separator,
};
use crate::tree::api::{TreeError, TreeId};
use crate::tree::page_source::key_of;
use crate::tree::space::PageUse;

impl TreeEditor {
    /// Sets the entry of `key`; `value` is given in parts.
    #[inline]
    pub fn insert(
        &mut self,
        tree: TreeId,
        key: &[u8],
        value: &[&[u8]],
        counted: bool,
    ) -> Result<(), TreeError> {
        let appended = self.append(tree, key, value, counted);
        self.failed |= appended.is_err();
        if appended? {
            return Ok(());
        }
        self.insert_anywhere(tree, key, value, counted)
    }

    fn insert_anywhere(
        &mut self,
        tree: TreeId,
        key: &[u8],
        value: &[&[u8]],
        counted: bool,
    ) -> Result<(), TreeError> {
        self.separate_neighbours(tree, key)?;
        let mut lookup = std::mem::take(&mut self.lookup[tree as usize]);
        let changed = self.insert_at(tree, key, &mut lookup, value, counted);
        // After an error or a split, the path is no longer valid.
        match &changed {
            Ok(Some(index)) => lookup.inserted(*index),
            _ => lookup.invalidate(),
        }
        self.lookup[tree as usize] = lookup;
        self.failed |= changed.is_err();
        changed.map(|_| ())
    }

    /// Puts an entry at the position of `key`; returns its index in the leaf of `lookup`, or `None`
    /// if the tree's shape has changed.
    fn insert_at(
        &mut self,
        tree: TreeId,
        key: &[u8],
        lookup: &mut LookupPosition,
        value: &[&[u8]],
        counted: bool,
    ) -> Result<Option<usize>, TreeError> {
        let position = lookup.seek(&self.owner, &self.roots[tree as usize], key)?;
        self.make_writable(tree, &mut lookup.path)?;
        let (Ok(index) | Err(index)) = position;
        let len: usize = value.iter().map(|part| part.len()).sum();
        let value = if len > VALUE_INLINE_MAX {
            StoredValue::Blob(self.write_value(&lookup.path, index, value)?)
        } else {
            StoredValue::Inline(value)
        };
        match position {
            Ok(index) => {
                let same = self.overwrite(tree, &lookup.path, index, value, counted)?;
                Ok(same.then_some(index))
            }
            Err(index) => {
                let long = key.len() > KEY_INLINE_MAX;
                let key_blob = long.then(|| self.write_key(&[key])).transpose()?;
                let key = StoredKey::new(key, key_blob);
                self.cell.leaf(key, value, counted);
                self.add_counts(tree, &lookup.path, i64::from(counted));
                let same = self.insert_cell(tree, &lookup.path, index)?;
                Ok(same.then_some(index))
            }
        }
    }

    /// Replaces the value of the entry at `index` of the path's leaf; returns whether the tree has
    /// kept its shape.
    fn overwrite(
        &mut self,
        tree: TreeId,
        path: &Path,
        index: usize,
        value: StoredValue<'_>,
        counted: bool,
    ) -> Result<bool, TreeError> {
        let leaf = path.leaf();
        let page = self.owner.page_mut(leaf);
        let was_counted = page.flags(index) & COUNTED != 0;
        let was_long = page.value_blob(index).is_some();
        let key = StoredKey::copy(page.flags(index), page.stored_key(index));
        self.cell.leaf(key, value, counted);
        if was_long {
            self.free_values(path, index..index + 1)?;
        }
        self.add_counts(tree, path, i64::from(counted) - i64::from(was_counted));
        let page = self.owner.page_mut(leaf);
        if page.replace(index, self.cell.bytes()) {
            return Ok(true);
        }
        page.remove(index);
        self.insert_cell(tree, path, index)
    }

    /// Inserts the cell in `cell` at `index` of the path's last page, splitting pages upwards as
    /// needed; returns whether nothing was split.
    pub(super) fn insert_cell(
        &mut self,
        tree: TreeId,
        path: &Path,
        index: usize,
    ) -> Result<bool, TreeError> {
        let leaf = path.steps.len() - 1;
        let mut depth = leaf;
        let mut index = index;
        loop {
            let id = path.steps[depth].page.id;
            let page = self.owner.page_mut(id);
            if page.insert(index, self.cell.bytes()) {
                return Ok(depth == leaf);
            }
            let append = index == page.count() && path.is_last_above(depth);
            if page.is_leaf() && depth > 0 && !append {
                let parent = path.steps[depth - 1];
                if self.spread_leaves(parent.page.id, parent.slot, index)? {
                    return Ok(false);
                }
            }
            let (right, counted) = self.split(id, index, append)?;
            if depth == 0 {
                self.grow_root(tree, id, right)?;
                return Ok(false);
            }
            depth -= 1;
            let parent = path.steps[depth];
            let page = self.owner.page_mut(parent.page.id);
            let mut left = page.child(parent.slot);
            left.counted = counted;
            page.set_child(parent.slot, left);
            self.branch_cell(right);
            index = parent.slot + 1;
        }
    }

    /// Splits a page, with the cell in `cell` inserted at `index`. Returns the new right page,
    /// whose key is written to `separator`, and the entry count of the left one.
    fn split(
        &mut self,
        left: PageId,
        index: usize,
        append: bool,
    ) -> Result<(NewChild, u64), TreeError> {
        let level = self.owner.page_mut(left).level();
        assert!(level < LEVEL_MAX, "a tree of {level} levels");
        let right = self.take_page(PageUse::of(append));
        self.owner.new_page(right, level);
        let cell = self.cell.bytes();
        self.owner.edit_two_pages(left, right, |left, right| {
            if append {
                // Keys are inserted in ascending order: the left page stays full, and the new cell
                // begins the right one.
                let done = page_mut(right).insert(0, cell);
                assert!(done, "one cell fits an empty page");
            } else {
                left.split_into(right, index, cell);
            }
        });
        let key_flags = match level {
            0 => self.leaf_separator(left, right)?,
            _ => self.branch_separator(right),
        };
        let counted = self.owner.page_mut(right).counted();
        let child = Child {
            page: PagePointer::uncommitted(right),
            counted,
        };
        let left_counted = self.owner.page_mut(left).counted();
        Ok((NewChild { key_flags, child }, left_counted))
    }

    /// Writes the shortest key that separates two leaves to `separator`, in the form in which a
    /// cell stores it; returns its flags.
    fn leaf_separator(&mut self, left: PageId, right: PageId) -> Result<u8, TreeError> {
        let left = self.owner.own_page(left, 0)?;
        let right = self.owner.own_page(right, 0)?;
        let below = key_of(&self.owner, left, left.count() - 1)?;
        let above = key_of(&self.owner, right, 0)?;
        self.separator.clear();
        self.separator.extend_from_slice(separator(below, above));
        if self.separator.len() <= KEY_INLINE_MAX {
            return Ok(0);
        }
        let key = std::mem::take(&mut self.separator);
        let blob = self.write_key(&[&key])?;
        self.separator.extend_from_slice(&blob.encode());
        self.separator.extend_from_slice(&key[..KEY_PREFIX]);
        Ok(KEY_BLOB)
    }

    /// Moves the first key of a branch to `separator`, because it separates the branch from its
    /// left neighbour and belongs in their parent. Returns its flags.
    fn branch_separator(&mut self, right: PageId) -> u8 {
        let page = self.owner.page_mut(right);
        let flags = page.flags(0);
        self.separator.clear();
        self.separator.extend_from_slice(page.stored_key(0));
        page.strip_first_key();
        flags
    }

    /// Builds the branch cell for a new right child in `cell`.
    fn branch_cell(&mut self, new: NewChild) {
        let key = StoredKey::copy(new.key_flags, &self.separator);
        self.cell.branch(key, new.child);
    }

    fn grow_root(&mut self, tree: TreeId, left: PageId, right: NewChild) -> Result<(), TreeError> {
        let level = self.owner.page_mut(left).level() + 1;
        let total = self.roots[tree as usize].counted;
        let left = Child {
            page: PagePointer::uncommitted(left),
            counted: total.wrapping_sub(right.child.counted),
        };
        self.branch_cell(right);
        let id = self.take_page(PageUse::Change);
        let second = self.cell.bytes();
        let page = self.owner.new_page(id, level);
        let mut first = CellBuf::default();
        let done =
            page.insert(0, first.branch(StoredKey::new(&[], None), left)) && page.insert(1, second);
        assert!(done, "two cells fit an empty page");
        let root = &mut self.roots[tree as usize];
        root.page = Some(PagePointer::uncommitted(id));
        root.level = level;
        Ok(())
    }
}

/// The new right page of a split; `separator` has its key.
struct NewChild {
    key_flags: u8,
    child: Child,
}

const _: () = assert!(BRANCH_CELL_HEADER + KEY_INLINE_MAX + 2 <= PAGE_BODY / 4);
