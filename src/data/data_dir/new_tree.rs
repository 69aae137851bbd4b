//! Fills the tree file of a new store; see docs/internals/decisions/restore.md.

#[cfg(test)]
mod tests;

use crate::data_dir::TREE;
use quoin_state::limits::{self, MIB};
use quoin_storage::disk::Disk;
use quoin_storage::mvcc::{self, Event, KeyTable, Meta};
use quoin_storage::tree::{
    self, CheckpointDone, CheckpointJob, TreeError, TreeOptions, Txn, Writer,
};
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};

/// The memory for keys that are not in the key tree yet; enough for a million short ones. Together with
/// [`CHECKPOINT_BYTES`], which the allocator may keep after a purge, it must stay well below 300 MB.
const KEY_TABLE_BYTES: usize = 112 * MIB;
/// Bytes of pages that were changed in key order, at which another thread begins to write them. They
/// will not change again, so to wait longer would only take more memory.
const ORDERED_CHECKPOINT_BYTES: u64 = 16 * MIB as u64;
/// Bytes of changed pages at which [`NewTree::edit`] writes them. A purge changes many leaves
/// repeatedly, so fewer checkpoints write much less.
const CHECKPOINT_BYTES: u64 = 128 * MIB as u64;

const _: () = assert!(CHECKPOINT_BYTES < limits::DIRTY_BYTES_MAX);

/// A tree file that is being filled. Only after [`NewTree::flush`] is the file a whole store.
///
/// Nothing else reads it, so one transaction stays open from checkpoint to checkpoint, and changes
/// its pages without copying them. After any error the caller must drop this value.
pub(super) struct NewTree {
    writer: Writer,
    pub meta: Meta,
    keys: KeyTable,
    running: Option<RunningCheckpoint>,
    /// [`ORDERED_CHECKPOINT_BYTES`], except in tests.
    ordered_checkpoint_bytes: u64,
    /// Whether an operation has failed. The tree may then lack any of the earlier changes.
    has_failed: bool,
}

struct RunningCheckpoint {
    thread: JoinHandle<Result<CheckpointDone, TreeError>>,
    /// The bytes of its pages, which stay in memory until it has ended.
    dirty_bytes: u64,
}

impl NewTree {
    /// Creates the tree file for a history that is compacted at `compacted`. A tree that no server
    /// will use needs no reserve of disk space.
    pub fn create(
        disk: &Arc<dyn Disk>,
        compacted: i64,
        has_reserve: bool,
    ) -> Result<NewTree, TreeError> {
        let defaults = TreeOptions::default();
        let options = TreeOptions {
            dirty_bytes_max: limits::DIRTY_BYTES_MAX,
            reserve_file_bytes: if has_reserve {
                defaults.reserve_file_bytes
            } else {
                0
            },
            ..defaults
        };
        let (writer, _shared) = tree::open(Arc::clone(disk), TREE, options)?;
        let seed = RandomState::new().hash_one(TREE);
        Ok(NewTree {
            writer,
            meta: Meta::to_restore(compacted),
            keys: KeyTable::new(KEY_TABLE_BYTES, seed),
            running: None,
            ordered_checkpoint_bytes: ORDERED_CHECKPOINT_BYTES,
            has_failed: false,
        })
    }

    /// Adds a change after all others, with the checks of [`mvcc::restore_event`].
    pub fn add(&mut self, event: &Event<'_>) -> Result<(), mvcc::Error> {
        self.guarded(|tree| -> Result<(), mvcc::Error> {
            let mut txn = tree.writer.begin();
            tree.keys.add(&mut txn, &mut tree.meta, event)?;
            txn.suspend();
            tree.write_behind()?;
            if tree.keys.is_full() {
                tree.write_keys()?;
            }
            Ok(())
        })
    }

    /// Reads or changes the trees, which then contain all changes that were added. `change` must not
    /// add a key to the store; only [`NewTree::add`] may.
    pub fn edit<T, E: From<mvcc::Error>>(
        &mut self,
        change: impl FnOnce(&mut Txn<'_>, &mut Meta) -> Result<T, E>,
    ) -> Result<T, E> {
        self.guarded(|tree| -> Result<T, E> {
            tree.write_keys()?;
            let mut txn = tree.writer.begin();
            let result = change(&mut txn, &mut tree.meta)?;
            txn.suspend();
            if tree.writer.dirty_bytes() >= CHECKPOINT_BYTES {
                tree.checkpoint_now()?;
            }
            Ok(result)
        })
    }

    /// Makes all changes durable.
    pub fn flush(&mut self) -> Result<(), mvcc::Error> {
        self.guarded(|tree| {
            tree.write_keys()?;
            tree.checkpoint_now()
        })
    }

    /// Runs an operation, unless an earlier one has failed.
    #[inline]
    fn guarded<T, E>(
        &mut self,
        operation: impl FnOnce(&mut NewTree) -> Result<T, E>,
    ) -> Result<T, E> {
        assert!(!self.has_failed, "a tree is used after an error");
        let result = operation(self);
        self.has_failed = result.is_err();
        result
    }

    /// Moves the keys from memory to the trees.
    fn write_keys(&mut self) -> Result<(), mvcc::Error> {
        if self.keys.is_empty() {
            return Ok(());
        }
        let mut sorted = self.keys.drain()?;
        loop {
            let mut txn = self.writer.begin();
            let has_written = sorted.write_next(&mut txn)?;
            txn.suspend();
            if !has_written {
                return Ok(());
            }
            self.write_behind()?;
        }
    }

    /// Begins a checkpoint on another thread, if enough pages have changed since the last one began.
    fn write_behind(&mut self) -> Result<(), mvcc::Error> {
        let being_written = self.running.as_ref().map_or(0, |it| it.dirty_bytes);
        if self.writer.dirty_bytes() < being_written + self.ordered_checkpoint_bytes {
            return Ok(());
        }
        self.commit()?;
        // The job follows through a channel, because it would be lost with a thread that is refused.
        let (sender, receiver) = mpsc::channel::<CheckpointJob>();
        let run = move || receiver.recv().expect("a job is sent").run(&mut |_| ());
        let builder = thread::Builder::new().name("quoin-checkpt".to_owned());
        let Ok(thread) = builder.spawn(run) else {
            return self.checkpoint_now();
        };
        let sent = sender.send(self.begin_checkpoint());
        sent.expect("the thread waits for its job");
        self.running = Some(RunningCheckpoint {
            thread,
            dirty_bytes: self.writer.dirty_bytes(),
        });
        Ok(())
    }

    fn checkpoint_now(&mut self) -> Result<(), mvcc::Error> {
        self.commit()?;
        let done = self.begin_checkpoint().run(&mut |_| ())?;
        self.finish_checkpoint(done)
    }

    /// Commits the open transaction, and waits for the end of the running checkpoint.
    fn commit(&mut self) -> Result<(), mvcc::Error> {
        self.writer.begin().commit(&self.meta.encode());
        let Some(running) = self.running.take() else {
            return Ok(());
        };
        let ended = running.thread.join();
        self.finish_checkpoint(ended.expect("a checkpoint does not panic")?)
    }

    /// Returns the checkpoint of the [`NewTree::commit`] just before.
    fn begin_checkpoint(&mut self) -> CheckpointJob {
        let mut job = self.writer.checkpoint().expect("none is running");
        job.use_long_writes();
        job
    }

    fn finish_checkpoint(&mut self, done: CheckpointDone) -> Result<(), mvcc::Error> {
        // On a full disk a checkpoint returns no error, but the store is not durable.
        if self.writer.finish_checkpoint(done) {
            Ok(())
        } else {
            Err(TreeError::NoSpace.into())
        }
    }
}

impl Drop for NewTree {
    fn drop(&mut self) {
        // The caller removes the files next, so nothing may write to them any more.
        if let Some(running) = self.running.take() {
            let _ = running.thread.join();
        }
    }
}
