//! Puts the leaves of a [`Rewrite`] into a tree.

use super::editor::TreeEditor;
use super::leaf_plan::PACK_LEAVES;
use super::lookup::Path;
use crate::page::{Child, PagePointer, StoredKey, page_ref};
use crate::tree::api::{TreeError, TreeId};
use crate::tree::page_source::PageSource;
use crate::tree::plan::{NewLeaf, Rewrite};
use crate::tree::space::PageUse;

impl TreeEditor {
    /// Replaces the old leaves, of which the first covers `key`. Returns `false`, and changes nothing, if
    /// they are no longer neighbours in one branch.
    pub fn install(
        &mut self,
        tree: TreeId,
        key: &[u8],
        rewrite: &Rewrite,
    ) -> Result<bool, TreeError> {
        self.lookup[tree as usize].invalidate();
        let installed = self.replace_leaves(tree, key, rewrite);
        self.failed |= installed.is_err();
        installed
    }

    /// Packs the last leaf of a short rewrite with its neighbours, which other rewrites must not need.
    pub fn pack_after(&mut self, tree: TreeId, rewrite: &Rewrite) -> Result<(), TreeError> {
        let Some(last) = rewrite
            .new
            .last()
            .filter(|_| rewrite.new.len() < PACK_LEAVES)
        else {
            return Ok(());
        };
        self.lookup[tree as usize].invalidate();
        let mut path = self.path_to(tree, page_ref(&last.bytes).stored_key(0))?;
        let packed = self
            .make_writable(tree, &mut path)
            .and_then(|()| self.rebalance(tree, &path));
        self.failed |= packed.is_err();
        packed
    }

    fn path_to(&self, tree: TreeId, key: &[u8]) -> Result<Path, TreeError> {
        let mut path = Path::default();
        path.descend(&self.owner, self.root(tree), key)
            .map(|_| path)
    }

    /// Returns the path to the branch above the leaf of a key.
    fn path_to_branch(&self, tree: TreeId, key: &[u8]) -> Result<Path, TreeError> {
        let mut path = Path::default();
        path.descend_branches(&self.owner, self.root(tree), key)?;
        Ok(path)
    }

    fn replace_leaves(
        &mut self,
        tree: TreeId,
        key: &[u8],
        rewrite: &Rewrite,
    ) -> Result<bool, TreeError> {
        let mut path = self.path_to_branch(tree, key)?;
        let Some(&step) = path.steps.last() else {
            return Ok(false);
        };
        let branch = self.owner.page(step.page, 1)?;
        let old = (step.slot..step.count)
            .take(rewrite.old.len())
            .map(|slot| branch.child(slot));
        if !old
            .clone()
            .map(|child| child.page)
            .eq(rewrite.old.iter().copied())
        {
            return Ok(false);
        }
        let counted: u64 = old.map(|child| child.counted).sum();
        self.make_writable(tree, &mut path)?;
        self.add_counts(tree, &path, -(counted as i64));
        // The first cell stays for the first new leaf, with its key.
        for at in (rewrite.new.len().min(1)..rewrite.old.len()).rev() {
            self.remove_child(path.leaf(), step.slot + at);
        }
        rewrite.old.iter().for_each(|page| self.free_page(*page));
        let mut slot = step.slot;
        for (at, leaf) in rewrite.new.iter().enumerate() {
            let child = self.store_leaf(leaf, rewrite.new.get(at + 1));
            self.add_counts(tree, &path, child.counted as i64);
            if at == 0 {
                self.owner.page_mut(path.leaf()).set_child(slot, child);
                continue;
            }
            slot += 1;
            self.cell
                .branch(StoredKey::new(&leaf.separator, None), child);
            if !self.insert_cell(tree, &path, slot)? {
                path = self.path_to_branch(tree, &leaf.separator)?;
                slot = path.steps[path.steps.len() - 1].slot;
            }
        }
        if rewrite.new.len() < rewrite.old.len() {
            self.rebalance(tree, &path)?;
        }
        Ok(true)
    }

    fn store_leaf(&mut self, leaf: &NewLeaf, next: Option<&NewLeaf>) -> Child {
        let id = self.take_page(PageUse::Change);
        self.owner
            .store_leaf(id, &leaf.bytes, next.map(|next| &*next.bytes));
        Child {
            page: PagePointer::uncommitted(id),
            counted: leaf.counted,
        }
    }
}
