//! The open transaction.

use super::api::{Interval, ScanMode, TreeError, TreeId, TreeRead, TreeWrite};
use super::memory::FrameOwner;
use super::read;
use super::writer::Writer;
use crate::page::{PAGE_SIZE, Root};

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
            may_buffer: self.may_buffer(),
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
    /// it is visible, and checkpoints may finish and, unless [`Writer::is_checkpoint_blocked`], begin.
    pub fn suspend(mut self) {
        self.keep = true;
    }

    /// Returns the pages and the root of a tree, as the transaction sees it.
    fn tree(&self, tree: TreeId) -> (&FrameOwner, &Root) {
        let editor = &self.writer.editor;
        (&editor.owner, editor.root(tree))
    }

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
        if over || editor.allocator.available() < PAGES_LEFT_MIN + pages + editor.merge_pages() {
            return Err(TreeError::NoSpace);
        }
        let reserve_file = use_reserve.then_some(reserve_file);
        editor.spill_if_full(options.unflushed_bytes_max, reserve_file, self.use_reserve)
    }
}

impl Drop for Txn<'_> {
    fn drop(&mut self) {
        if !self.keep {
            self.writer.editor.abort();
        }
    }
}

impl TreeRead for Txn<'_> {
    fn get(&self, tree: TreeId, key: &[u8]) -> Result<Option<&[u8]>, TreeError> {
        let (owner, root) = self.tree(tree);
        read::get(owner, root, key)
    }

    fn scan_with<'v>(
        &'v self,
        tree: TreeId,
        interval: Interval<'_>,
        mode: ScanMode,
        visit: &mut dyn FnMut(&'v [u8], &'v [u8]) -> bool,
    ) -> Result<(), TreeError> {
        let (owner, root) = self.tree(tree);
        read::scan(owner, root, interval, mode, visit)
    }

    fn count(&self, tree: TreeId, interval: Interval<'_>) -> Result<u64, TreeError> {
        let (owner, root) = self.tree(tree);
        read::count(owner, root, interval)
    }

    fn warm(&self, tree: TreeId, keys: &[&[u8]]) {
        self.writer.editor.warm(tree, keys);
    }
}

impl TreeWrite for Txn<'_> {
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
        if let (TreeId::Key, true, [value]) = (tree, self.may_buffer, value)
            && self.writer.editor.try_buffer(key, value, counted)?
        {
            return Ok(());
        }
        self.writer.editor.insert(tree, key, value, counted)
    }

    fn get_for_update(&mut self, tree: TreeId, key: &[u8]) -> Result<Option<&[u8]>, TreeError> {
        self.writer.editor.get_for_update(tree, key)
    }

    fn remove(&mut self, tree: TreeId, key: &[u8]) -> Result<bool, TreeError> {
        self.check_space(0)?;
        self.writer.editor.remove(tree, key)
    }

    fn remove_first(
        &mut self,
        tree: TreeId,
        keys: &[&[u8]],
        pages_max: u64,
        removed: &mut dyn FnMut(usize),
    ) -> Result<usize, TreeError> {
        let end = self.writer.editor.taken_pages().saturating_add(pages_max);
        let mut at = 0;
        while at < keys.len() && (at == 0 || self.writer.editor.taken_pages() < end) {
            self.check_space(0)?;
            let count = self.writer.editor.remove_first(tree, &keys[at..])?;
            (at..at + count).for_each(&mut *removed);
            at += count.max(1);
        }
        Ok(at)
    }
}
