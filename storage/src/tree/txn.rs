//! The open transaction.

use super::api::{Interval, Removed, ScanMode, TreeError, TreeId, TreeRead, TreeWrite};
use super::memory::{FrameOwner, Hints};
use super::plan::{Change, EditPlan};
use super::planner::plan_removal;
use super::write_buffer::finder::FoundKeys;
use super::write_buffer::read::TreeView;
use super::writer::Writer;
use crate::page::PAGE_SIZE;
use std::ops::Range;

/// Pages that must be available before an insert begins: for the copies and splits of one path, the
/// separators that they make, and the next checkpoint's bitmap.
const PAGES_LEFT_MIN: u64 = 256;

/// Changes that become visible together, at [`Txn::commit`]; if the transaction is dropped before,
/// they are discarded.
///
/// After an insert or a removal has failed, the transaction must be dropped.
pub struct Txn<'w> {
    writer: &'w mut Writer,
    use_reserve: bool,
    keep: bool,
    /// Whether changes of keys may be buffered. Where space is short, each takes its pages at once.
    may_buffer: bool,
    /// The maximum number of pages that the transaction may allocate.
    pages_max: u64,
}

impl Writer {
    /// Begins a transaction, or continues the one that was suspended.
    pub fn begin(&mut self) -> Txn<'_> {
        self.open_txn();
        self.editor.owner.trim_copies();
        Txn {
            may_buffer: !self.full() && self.extra_reserve() == 0,
            writer: self,
            use_reserve: false,
            keep: false,
            pages_max: u64::MAX,
        }
    }
}

impl Txn<'_> {
    /// Allows inserts while the disk is full, using the reserved space: for deletes and compaction,
    /// which write a little to free more.
    pub fn use_reserve(&mut self) {
        self.use_reserve = true;
    }

    /// Limits the transaction: once its changes have made `new_bytes` bytes of new pages, further
    /// changes fail with [`TreeError::NoSpace`].
    pub fn limit(&mut self, new_bytes: u64) {
        self.may_buffer = false;
        self.pages_max = new_bytes / PAGE_SIZE as u64;
    }

    /// Publishes the changes. `user_data` is stored with them, for the caller's own use: at most
    /// [`crate::page::USER_DATA_MAX`] bytes.
    pub fn commit(mut self, user_data: &[u8]) {
        self.keep = true;
        self.writer.commit(user_data);
    }

    /// Like [`Txn::commit`], but the changes are published only when a checkpoint has made them
    /// durable: for changes that a replay of the log might not repeat. No transaction may begin
    /// while [`Writer::is_withholding`].
    pub fn commit_when_durable(self, user_data: &[u8]) {
        self.writer.is_withholding = true;
        self.commit(user_data);
    }

    /// Leaves the transaction open; the next [`Writer::begin`] continues it. Until then nothing of
    /// it is visible, and checkpoints may begin and finish.
    pub fn suspend(mut self) {
        self.keep = true;
    }

    /// Offers look-ups for the next changes. They change no result: what is out of date is ignored.
    pub fn offer(&mut self, found: FoundKeys) {
        self.writer.write_buffer.offered = found;
    }

    /// Returns a tree as the transaction sees it.
    pub(super) fn tree(&self, tree: TreeId) -> TreeView<'_, FrameOwner> {
        let editor = &self.writer.editor;
        let mut buffer = self.writer.write_buffer.view();
        buffer.root.take_if(|_| tree != TreeId::Key);
        TreeView {
            source: &editor.owner,
            root: editor.root(tree),
            buffer,
        }
    }

    /// Returns whether a change with a key and a value of these lengths is buffered.
    #[inline]
    fn can_buffer(&self, tree: TreeId, key_len: usize, value_len: usize) -> bool {
        let Writer {
            write_buffer,
            options,
            ..
        } = &*self.writer;
        tree == TreeId::Key
            && self.may_buffer
            && write_buffer.has_capacity(key_len, value_len, options.write_buffer_bytes)
    }

    /// Changes the pages of a tree, without regard to the write buffer.
    pub(super) fn edit(&mut self, tree: TreeId, plan: &EditPlan) -> Result<(), TreeError> {
        // The rewrites come first, because the other changes may move entries between leaves.
        let mut installed = Vec::new();
        for rewrite in &plan.rewrites {
            self.check_space(2 * rewrite.new.len() as u64)?;
            let key = plan.changes.key(rewrite.changes.start);
            if self.writer.editor.install(tree, key, rewrite)? {
                installed.push(rewrite);
            }
        }
        let mut next = 0;
        for rewrite in installed {
            self.edit_each(tree, plan, next..rewrite.changes.start)?;
            self.check_space(0)?;
            self.writer.editor.pack_after(tree, rewrite)?;
            next = rewrite.changes.end;
        }
        self.edit_each(tree, plan, next..plan.planned())
    }

    fn edit_each(
        &mut self,
        tree: TreeId,
        plan: &EditPlan,
        indexes: Range<usize>,
    ) -> Result<(), TreeError> {
        let mut removed = Vec::new();
        for Change {
            key,
            value,
            counted,
        } in indexes.map(|at| plan.changes.get(at))
        {
            self.check_space(0)?;
            match value {
                Some(value) => self.writer.editor.insert(tree, key, &[value], counted)?,
                None => removed.push(key),
            }
        }
        let mut rest = &removed[..];
        while !rest.is_empty() {
            self.check_space(0)?;
            rest = &rest[self.writer.editor.remove_first(tree, rest)?.max(1)..];
        }
        Ok(())
    }

    /// Records that the flush has reached a key; `None` means the end of its pass.
    pub(super) fn flushed_until(&mut self, end: Option<&[u8]>) -> Result<(), TreeError> {
        self.check_space(0)?;
        self.writer
            .write_buffer
            .flushed_until(&mut self.writer.editor, end)
    }

    #[inline(always)]
    fn check_space(&mut self, pages: u64) -> Result<(), TreeError> {
        // While a checkpoint is running, only the checkpoint may use the reserve.
        let use_reserve = self.use_reserve && !self.writer.is_checkpointing();
        let Writer {
            editor,
            reserve_file,
            options,
            ..
        } = &mut *self.writer;
        editor.owner.trim_copies();
        let over = editor.taken_pages() + pages > self.pages_max;
        if over || editor.allocator.available() < PAGES_LEFT_MIN + pages {
            return Err(TreeError::NoSpace);
        }
        let reserve_file = use_reserve.then_some(reserve_file);
        editor.spill_if_full(options.dirty_bytes_max, reserve_file, self.use_reserve)
    }
}

impl Drop for Txn<'_> {
    fn drop(&mut self) {
        if !self.keep {
            self.writer.editor.abort();
            self.writer.write_buffer.abort();
        }
    }
}

impl TreeRead for Txn<'_> {
    fn get(&self, tree: TreeId, key: &[u8]) -> Result<Option<&[u8]>, TreeError> {
        match tree {
            TreeId::Key => self.writer.write_buffer.get(&self.writer.editor, key),
            _ => self.writer.editor.get(tree, key),
        }
    }

    fn scan_with<'v>(
        &'v self,
        tree: TreeId,
        interval: Interval<'_>,
        mode: ScanMode,
        visit: &mut dyn FnMut(&'v [u8], &'v [u8]) -> bool,
    ) -> Result<(), TreeError> {
        self.tree(tree).scan(interval, mode, visit)
    }

    fn count(&self, tree: TreeId, interval: Interval<'_>) -> Result<u64, TreeError> {
        self.tree(tree).count(interval)
    }

    #[inline]
    fn hints(&self) -> Option<&Hints> {
        Some(self.writer.publisher.hints())
    }

    fn plan_removal(
        &self,
        tree: TreeId,
        keys: &[&[u8]],
        removed: Removed<'_>,
    ) -> Result<EditPlan, TreeError> {
        let TreeView { source, root, .. } = self.tree(tree);
        plan_removal(source, tree, root, keys, removed)
    }
}

impl TreeWrite for Txn<'_> {
    fn prepare(&mut self, keys: &[&[u8]]) {
        if self.can_buffer(TreeId::Key, 0, 0) {
            self.writer.editor.owner.trim_copies();
            self.writer.write_buffer.prepare(&self.writer.editor, keys);
        }
    }

    fn insert(
        &mut self,
        tree: TreeId,
        key: &[u8],
        value: &[&[u8]],
        counted: bool,
    ) -> Result<(), TreeError> {
        if !self.use_reserve && self.writer.full() {
            return Err(TreeError::NoSpace);
        }
        let len: usize = value.iter().map(|part| part.len()).sum();
        // Separators take space, too: each may need as many pages as the longest key that it
        // separates.
        self.check_space(((len + 3 * key.len()) / PAGE_SIZE) as u64)?;
        let is_buffered = self.can_buffer(tree, key.len(), len);
        let Writer {
            editor,
            write_buffer,
            ..
        } = &mut *self.writer;
        if is_buffered && let &[value] = value {
            let value = Some(value);
            return write_buffer.add(
                editor,
                Change {
                    key,
                    value,
                    counted,
                },
            );
        }
        editor.insert(tree, key, value, counted)?;
        match tree {
            TreeId::Key => write_buffer.bypassed(editor, key),
            _ => Ok(()),
        }
    }

    fn get_for_update(&mut self, tree: TreeId, key: &[u8]) -> Result<Option<&[u8]>, TreeError> {
        let is_buffered = self.can_buffer(tree, key.len(), 0);
        let Writer {
            editor,
            write_buffer,
            ..
        } = &mut *self.writer;
        if is_buffered || tree == TreeId::Key && write_buffer.contains(key) {
            editor.owner.trim_copies();
            return write_buffer.get_for_update(editor, key);
        }
        editor.get_for_update(tree, key)
    }

    fn remove(&mut self, tree: TreeId, key: &[u8]) -> Result<bool, TreeError> {
        self.check_space(0)?;
        if tree != TreeId::Key {
            return self.writer.editor.remove(tree, key);
        }
        if self.get_for_update(tree, key)?.is_none() {
            return Ok(false);
        }
        let is_buffered = self.can_buffer(tree, key.len(), 0);
        let Writer {
            editor,
            write_buffer,
            ..
        } = &mut *self.writer;
        if is_buffered {
            write_buffer.add(editor, Change::removal(key))?;
        } else {
            editor.remove(tree, key)?;
            write_buffer.bypassed(editor, key)?;
        }
        Ok(true)
    }

    fn remove_planned(&mut self, tree: TreeId, plan: &EditPlan) -> Result<(), TreeError> {
        self.edit(tree, plan)
    }
}
