//! Appending an entry after the last one of a tree, as events and the entries of the journal are.
//!
//! The last leaf stays open between two appends, so they need no search and no staged cell.

use super::editor::TreeEditor;
use super::lookup::Step;
use crate::page::{
    Child, KEY_INLINE_MAX, PageId, PagePointer, StoredKey, VALUE_INLINE_MAX, separator,
};
use crate::tree::api::{TreeError, TreeId};
use crate::tree::space::PageUse;

impl TreeEditor {
    /// Appends a short entry to the open leaf of a tree. Returns `false`, and changes nothing, if the entry
    /// needs the general insert.
    #[inline]
    pub(super) fn append(
        &mut self,
        tree: TreeId,
        key: &[u8],
        value: &[&[u8]],
        counted: bool,
    ) -> Result<bool, TreeError> {
        let Some(leaf) = self.lookup[tree as usize].open_leaf() else {
            return Ok(false);
        };
        let value_len: usize = value.iter().map(|part| part.len()).sum();
        if key.len() > KEY_INLINE_MAX || value_len > VALUE_INLINE_MAX {
            return Ok(false);
        }
        self.owner.unspill(leaf)?;
        let mut page = self.owner.page_mut(leaf);
        // The general insert uses dead bytes before it begins another leaf.
        if !page.ends_before(key) || page.dead() > 0 {
            return Ok(false);
        }
        if !page.can_push(key.len(), value_len) {
            let Some(next) = self.open_next_leaf(tree, key)? else {
                return Ok(false);
            };
            page = self.owner.page_mut(next);
        }
        let cell = page.push(key, value, counted);
        self.owner.prefetch_next_frame(cell);
        if counted {
            self.roots[tree as usize].counted += 1;
            self.lookup[tree as usize]
                .path
                .add_counts(&mut self.owner, 1);
        }
        Ok(true)
    }

    /// Adds an empty leaf for `key` after the open one; returns `None` if no branch has space for it.
    fn open_next_leaf(&mut self, tree: TreeId, key: &[u8]) -> Result<Option<PageId>, TreeError> {
        let [.., parent, full] = self.lookup[tree as usize].path.steps[..] else {
            return Ok(None);
        };
        let leaf = self.owner.own_page(full.page.id, 0)?;
        let separator = separator(leaf.stored_key(leaf.count() - 1), key);
        if !self
            .owner
            .own_branch(parent.page.id)
            .can_add_child(separator.len())
        {
            return Ok(None);
        }
        self.owner.checksum_early(full.page.id);

        let id = self.take_page(PageUse::Append);
        self.owner.new_page(id, 0);
        let page = PagePointer::uncommitted(id);
        let cell = self
            .cell
            .branch(StoredKey::new(separator, None), Child { page, counted: 0 });
        let fits = self
            .owner
            .page_mut(parent.page.id)
            .insert(parent.count, cell);
        assert!(fits, "the branch has enough free space");

        let steps = &mut self.lookup[tree as usize].path.steps;
        steps.truncate(steps.len() - 2);
        steps.push(Step {
            slot: parent.count,
            count: parent.count + 1,
            ..parent
        });
        steps.push(Step {
            page,
            slot: 0,
            count: 0,
        });
        Ok(Some(id))
    }
}
