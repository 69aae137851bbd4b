//! The writer's side of the write buffer.

use super::editor::BufferEditor;
use super::finder::{Finder, FoundKeys};
use super::journal::{JournalRecord, Replay};
use super::record::{Flags, KEY_BYTES_MAX, NewRecord, VALUE_BYTES_MAX};
use super::state::{BufferState, KeyTreeVersion};
use super::view::BufferView;
use crate::page::{JOURNAL_TAIL_MAX, JournalHead, MetaPage};
use crate::tree::api::{Interval, LOOKUP_BATCH_KEYS, TreeError, TreeId};
use crate::tree::edit::TreeEditor;
use crate::tree::memory::{Frames, NodeOwner};
use crate::tree::plan::Change;
use crate::tree::read;
use crate::tree::version::Version;
use std::sync::Arc;

/// Later changes of a transaction bypass the buffer. They belong to a long delete, which changes whole leaves.
const CHANGES_PER_TXN: u64 = 1 << 15;
/// Bounds [`WriteBuffer::misses`], so that it follows the load.
const MISSES_MAX: i16 = 1024;
/// A look-up in the key tree takes about as long as this many in the buffer.
const MISS_WEIGHT: i16 = 8;
/// The buffer may exceed its intended size by a quarter.
const HEADROOM_DIVISOR: u64 = 4;
/// The journal may grow to this multiple of the buffer's intended size.
const JOURNAL_FACTOR: u64 = 4;

/// The index of a key among those that were looked up.
enum LookUp {
    /// In [`WriteBuffer::found`].
    Own(usize),
    /// In [`WriteBuffer::offered`].
    Offered(usize),
}

/// The write buffer, and its journal.
pub struct WriteBuffer {
    /// `entries`, `key_tree` and `journal` include the changes of the open transaction.
    entries: BufferEditor,
    key_tree: KeyTreeVersion,
    journal: JournalHead,
    committed: BufferState,
    committed_journal: JournalHead,
    /// The number of changes of keys in the open transaction.
    changes: u64,
    /// Rises with each change that has needed the key tree, and falls with each other one.
    pub misses: i16,
    finder: Finder,
    /// The keys that the writer has looked up ahead.
    found: FoundKeys,
    /// The keys that another thread has looked up ahead.
    pub offered: FoundKeys,
}

impl WriteBuffer {
    /// Rebuilds the buffer from the journal of a checkpoint.
    pub fn recover(frames: &Arc<Frames>, meta: &MetaPage) -> Result<WriteBuffer, TreeError> {
        let mut buffer = WriteBuffer {
            entries: BufferEditor::new(NodeOwner::new(Arc::clone(frames), meta.txn)),
            key_tree: KeyTreeVersion {
                pass: meta.journal.pass.into(),
                next_key: meta.journal.next_key[..].into(),
                ..KeyTreeVersion::default()
            },
            journal: meta.journal.clone(),
            committed: BufferState::default(),
            committed_journal: JournalHead::default(),
            changes: 0,
            misses: 0,
            finder: Finder::default(),
            found: FoundKeys::default(),
            offered: FoundKeys::default(),
        };
        let replay = Replay {
            frames,
            buffer: &mut buffer.entries,
            version: &buffer.key_tree,
            head: &meta.journal,
        };
        replay.run(&meta.roots[TreeId::Journal as usize])?;
        buffer.commit(meta.txn, Version::default());
        Ok(buffer)
    }

    #[inline(always)]
    pub fn view(&self) -> BufferView<'_> {
        self.entries.view()
    }

    pub fn committed(&self) -> &BufferState {
        &self.committed
    }

    pub fn committed_journal(&self) -> &JournalHead {
        &self.committed_journal
    }

    /// Returns the memory that the changes take.
    pub fn bytes(&self) -> u64 {
        self.entries.owner.live_bytes()
    }

    pub fn begin(&mut self, txn: u64) {
        self.entries.owner.open_txn(txn);
        self.changes = 0;
    }

    /// Ends the transaction `txn`, which readers of `version` see. Returns its number of changes.
    pub fn commit(&mut self, txn: u64, version: Version) -> u64 {
        self.entries.owner.commit(version);
        self.committed_journal = self.journal.clone();
        self.committed = BufferState {
            txn,
            root: self.view().root,
            key_tree: self.key_tree.clone(),
            journal_start: self.journal.start,
        };
        self.changes
    }

    pub fn abort(&mut self) {
        self.entries.abort(self.committed.root);
        self.key_tree = self.committed.key_tree.clone();
        self.journal = self.committed_journal.clone();
        // A later transaction can reach the same version with other changes.
        self.found.reset(&self.key_tree);
    }

    /// See [`NodeOwner::reclaim`].
    pub fn reclaim(&mut self, oldest_pinned: Version) {
        self.entries.owner.reclaim(oldest_pinned);
    }

    /// Returns whether a change with a key and a value of these lengths fits. The flush keeps the
    /// buffer near `bytes`, so the limits on the buffer and the journal are reached only if it is stuck.
    #[inline]
    pub fn has_capacity(&self, key_len: usize, value_len: usize, bytes: u64) -> bool {
        let journal_bytes = (self.journal.end - self.journal.start) * JOURNAL_TAIL_MAX as u64;
        key_len <= KEY_BYTES_MAX
            && value_len <= VALUE_BYTES_MAX
            && self.changes < CHANGES_PER_TXN
            && self.entries.has_capacity(bytes + bytes / HEADROOM_DIVISOR)
            && journal_bytes < JOURNAL_FACTOR * bytes
    }

    /// See [`BufferEditor::changes_after`].
    pub fn changes_after(
        &mut self,
        txn: u64,
        interval: Interval<'_>,
    ) -> impl Iterator<Item = Change<'_>> {
        self.entries.changes_after(txn, interval)
    }

    /// Returns whether a change of this key is buffered.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.entries.find(key).is_some_and(|it| it.slot.is_some())
    }

    /// Returns an earlier look-up of a key, if its result is still valid.
    #[inline]
    fn earlier_look_up(&self, key: &[u8]) -> Option<LookUp> {
        let own = self.found.find(key, &self.key_tree).map(LookUp::Own);
        own.or_else(|| self.offered.find(key, &self.key_tree).map(LookUp::Offered))
    }

    #[inline(always)]
    fn entry(&self, look_up: LookUp) -> Change<'_> {
        match look_up {
            LookUp::Own(at) => self.found.entry(at),
            LookUp::Offered(at) => self.offered.entry(at),
        }
    }

    /// Returns the value of a key.
    pub fn get<'a>(
        &'a self,
        editor: &'a TreeEditor,
        key: &[u8],
    ) -> Result<Option<&'a [u8]>, TreeError> {
        if let Some(record) = self.view().record(self.entries.find(key)) {
            return Ok(record.change().value);
        }
        if let Some(look_up) = self.earlier_look_up(key) {
            return Ok(self.entry(look_up).value);
        }
        read::get(&editor.owner, editor.root(TreeId::Key), key)
    }

    /// See [`crate::tree::TreeWrite::prepare`].
    pub fn prepare(&mut self, editor: &TreeEditor, keys: &[&[u8]]) {
        self.found.reset(&self.key_tree);
        let mut missing: [&[u8]; LOOKUP_BATCH_KEYS] = [&[]; LOOKUP_BATCH_KEYS];
        let mut count = 0;
        let positions = self.entries.prepare(keys);
        self.offered.peek(|| {
            for (key, position) in keys.iter().zip(positions) {
                if position.is_none_or(|it| it.slot.is_none())
                    && self.earlier_look_up(key).is_none()
                {
                    missing[count] = key;
                    count += 1;
                }
            }
        });
        if count > 0 {
            let root = editor.root(TreeId::Key);
            // The change that needs a damaged page reports it.
            let _ = self
                .finder
                .find(&editor.owner, root, &missing[..count], &mut self.found);
        }
    }

    /// Returns the key tree's entry of a key, and keeps it for the next call.
    #[inline(always)]
    fn look_up(&mut self, editor: &TreeEditor, key: &[u8]) -> Result<Change<'_>, TreeError> {
        if let Some(look_up) = self.earlier_look_up(key) {
            return Ok(self.entry(look_up));
        }
        self.found.reset(&self.key_tree);
        let root = editor.root(TreeId::Key);
        self.finder
            .find(&editor.owner, root, &[key], &mut self.found)?;
        Ok(self.found.entry(0))
    }

    /// Returns the value of a key whose change is about to be buffered.
    #[inline(always)]
    pub fn get_for_update(
        &mut self,
        editor: &TreeEditor,
        key: &[u8],
    ) -> Result<Option<&[u8]>, TreeError> {
        let position = self.entries.find_for_update(key);
        if position.is_none_or(|it| it.slot.is_none()) {
            return Ok(self.look_up(editor, key)?.value);
        }
        Ok(self
            .view()
            .record(position)
            .and_then(|record| record.change().value))
    }

    /// Buffers a change; there must be space for it.
    pub fn add(&mut self, editor: &mut TreeEditor, change: Change<'_>) -> Result<(), TreeError> {
        let key = change.key;
        let value = change.value.unwrap_or_default();
        let position = self.entries.find(key);
        let old_flags = self.view().record(position).map(|old| old.flags());
        let was_counted = match old_flags {
            Some(flags) => flags.was_counted(),
            None => self.look_up(editor, key)?.counted,
        };
        let flags = Flags::new(change, was_counted);
        let pass = self.key_tree.pass_of(key);
        self.record(editor, JournalRecord::change(flags, pass, key, value))?;
        let step = if old_flags.is_some() { -1 } else { MISS_WEIGHT };
        self.misses = (self.misses + step).clamp(-MISSES_MAX, MISSES_MAX);
        self.entries.set(position, NewRecord { flags, key, value });
        self.changes += 1;
        Ok(())
    }

    /// Records that a key has changed directly in the key tree.
    pub fn bypassed(&mut self, editor: &mut TreeEditor, key: &[u8]) -> Result<(), TreeError> {
        self.key_tree.count_direct_change(key);
        if self.changes < CHANGES_PER_TXN {
            self.changes += 1;
        }
        if self.contains(key) {
            let pass = self.key_tree.pass_of(key);
            self.record(editor, JournalRecord::withdrawal(pass, key))?;
            self.entries.remove_key(key);
        }
        Ok(())
    }

    /// Appends a record to the journal.
    #[inline(always)]
    fn record(
        &mut self,
        editor: &mut TreeEditor,
        record: JournalRecord<'_>,
    ) -> Result<(), TreeError> {
        if self.journal.tail.len() + record.len() > JOURNAL_TAIL_MAX {
            self.store_tail(editor)?;
        }
        record.encode(&mut self.journal.tail);
        self.journal.has_long_records |= record.is_long();
        Ok(())
    }

    /// Moves the journal's tail from the meta page into a new entry of the journal's tree.
    fn store_tail(&mut self, editor: &mut TreeEditor) -> Result<(), TreeError> {
        let JournalHead { end, tail, .. } = &mut self.journal;
        editor.insert(TreeId::Journal, &end.to_be_bytes(), &[tail], true)?;
        *end += 1;
        tail.clear();
        Ok(())
    }

    /// Records that the flush has reached a key; `None` means the end of its pass.
    pub fn flushed_until(
        &mut self,
        editor: &mut TreeEditor,
        end: Option<&[u8]>,
    ) -> Result<(), TreeError> {
        let start = &self.key_tree.next_key;
        self.entries.remove(Interval { start, end });
        if self.view().root.is_none() {
            // Everything is flushed, so recovery needs no record.
            self.journal.tail.clear();
            self.journal.has_long_records = false;
            self.journal.start = self.journal.end;
            self.journal.pass_start = self.journal.end;
        } else if end.is_none() {
            // The pass has flushed all that was recorded before it began.
            self.store_tail(editor)?;
            self.journal.start = self.journal.pass_start;
            self.journal.pass_start = self.journal.end;
        }
        if end.is_none() {
            self.key_tree.pass += 1;
        }
        self.key_tree.next_key = end.unwrap_or_default().into();
        self.journal.pass = self.key_tree.pass as u8;
        self.journal.next_key = self.key_tree.next_key.to_vec();
        Ok(())
    }
}
