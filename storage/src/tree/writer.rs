//! The writer: commits, publishes, and reclaims retired pages. Its modules have the work for the disk.

mod checkpoints;
mod punching;
mod reserve;

use super::api::TREES;
use super::edit::TreeEditor;
use super::memory::{PublishedRoot, Publisher};
use super::options::TreeOptions;
use super::space::{PageSet, ReserveFile};
use super::version::Version;
use super::write_buffer::buffer::WriteBuffer;
use crate::disk::PageFile;
use crate::page::{MetaPage, PAGE_SIZE, PageRange, Root, USER_DATA_MAX};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

/// Number of retired extents freed at a time, which takes up to a millisecond. See
/// [`Writer::reclaim`].
const RECLAIMED: usize = 1 << 12;

/// The contents of the two meta pages in the file.
pub(super) struct DurableMeta {
    /// The newest meta page's generation.
    pub(super) newest: u64,
    /// The generation of the other meta page; `newest` if that page is damaged. The two differ only
    /// if a crash or a full disk has interrupted a checkpoint between its two meta writes.
    pub(super) older: u64,
    /// The index of the meta page that the next checkpoint writes first.
    pub(super) next_slot: usize,
    /// The user data of the oldest state to which a damaged file may fall back.
    pub(super) safe_user_data: Vec<u8>,
}

struct RunningCheckpoint {
    generation: u64,
    pages: PageSet,
    bitmap: PageRange,
    user_data: Vec<u8>,
    /// The number of the checkpoint's pages that have no blocks on the disk yet.
    unbacked: Arc<AtomicU64>,
    /// [`Writer::checkpoint_writes`] at its beginning, and about what it is when the syncs begin.
    writes: std::ops::Range<u64>,
}

/// The progress of [`Writer::shrink`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shrinking {
    /// The pages that were retired up to this generation have yet to be returned.
    Until(u64),
    /// The running checkpoint returns the last of them.
    LastCheckpoint,
}

/// Sizes of a tree file and of its pages in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TreeStats {
    /// Bytes of pages that the newest committed state uses.
    pub live_bytes: u64,
    /// The length that the file will have after the next checkpoint.
    pub file_bytes: u64,
    /// Bytes of free pages.
    pub free_bytes: u64,
    /// Bytes of retired pages that a reader or a meta page still reaches.
    pub pending_bytes: u64,
    /// Bytes of pages in memory.
    pub dirty_bytes: u64,
    /// Number of checkpoints written since the file was created.
    pub checkpoints: u64,
}

/// The one writer of a tree file.
pub struct Writer {
    pub(super) editor: TreeEditor,
    pub(super) write_buffer: WriteBuffer,
    /// See [`Writer::key_changes`].
    pub(super) key_changes: u64,
    pub(super) options: TreeOptions,
    pub(super) publisher: Publisher,
    /// The newest published version.
    version: Version,
    /// The newest transaction begun; its pages carry this number.
    txn: u64,
    /// The newest transaction committed.
    committed: u64,
    pub(super) roots: [Root; TREES],
    user_data: Vec<u8>,
    durable: DurableMeta,
    /// The newest checkpoint begun.
    begun_generation: u64,
    /// The pages of the newest checkpoint's bitmap.
    pub(super) bitmap: Option<PageRange>,
    running: Option<RunningCheckpoint>,
    checkpoint_writes: Arc<AtomicU64>,
    changed: bool,
    /// Whether the newest commit is not published yet. Readers still reach the pages that it has
    /// replaced, so nothing is reclaimed meanwhile.
    pub(super) is_withholding: bool,
    pub(super) reserve_file: ReserveFile,
    /// Whether the reserve was incomplete after the last checkpoint.
    reserve_incomplete: bool,
    /// The bytes that the spare file held after the last checkpoint, up to its usual size. If the
    /// next checkpoint uses some of them, the disk is full.
    held_before: u64,
    /// The bytes that the reserve should hold beyond its usual size.
    extra_reserve: u64,
    /// See [`Writer::set_expected_growth`].
    expected_growth: u64,
    shrinking: Option<Shrinking>,
    /// Whether [`Writer::reclaim`] has last stopped at its limit.
    has_reclaim_backlog: bool,
}

impl Writer {
    pub(super) fn new(
        editor: TreeEditor,
        write_buffer: WriteBuffer,
        publisher: Publisher,
        durable: DurableMeta,
        meta: MetaPage,
        reserve_file: ReserveFile,
        options: TreeOptions,
    ) -> Writer {
        let bitmap = (meta.bitmap.len > 0).then(|| meta.bitmap.pages());
        let extra_reserve = reserve_file.extra();
        let mut writer = Writer {
            editor,
            write_buffer,
            key_changes: 0,
            options,
            publisher,
            version: Version(1),
            txn: meta.txn,
            committed: meta.txn,
            roots: meta.roots,
            user_data: meta.user_data,
            begun_generation: durable.newest,
            durable,
            bitmap,
            running: None,
            checkpoint_writes: Arc::default(),
            changed: false,
            is_withholding: false,
            reserve_file,
            reserve_incomplete: false,
            held_before: 0,
            extra_reserve,
            expected_growth: 0,
            shrinking: None,
            has_reclaim_backlog: false,
        };
        writer.assess_disk_space();
        writer
    }

    /// Opens a transaction, unless a suspended one is still open.
    pub(super) fn open_txn(&mut self) {
        assert!(!self.is_withholding, "the last commit is not published");
        if !self.editor.is_open() {
            self.txn += 1;
            self.editor.begin(self.txn, self.roots);
            self.write_buffer.begin(self.txn);
        }
    }

    /// Returns the user data of the newest commit.
    pub fn user_data(&self) -> &[u8] {
        &self.user_data
    }

    /// Returns the user data of the oldest state that the file may fall back to if its newest meta
    /// page is damaged. The log may be truncated up to the last entry that this state includes, and
    /// no further.
    pub fn safe_user_data(&self) -> &[u8] {
        &self.durable.safe_user_data
    }

    /// Returns the tree file.
    pub fn page_file(&self) -> Arc<dyn PageFile> {
        Arc::clone(self.editor.owner.frames().file())
    }

    /// Returns the bytes of pages in memory. The caller should begin a checkpoint well before they
    /// reach [`TreeOptions::dirty_bytes_max`], and wait for it at that limit.
    pub fn dirty_bytes(&self) -> u64 {
        self.editor.owner.bytes()
    }

    /// Returns whether anything was committed since the last checkpoint began.
    pub fn changed(&self) -> bool {
        self.changed
    }

    /// Returns whether a [`super::Txn::commit_when_durable`] waits for a checkpoint.
    pub fn is_withholding(&self) -> bool {
        self.is_withholding
    }

    /// Returns the sizes of the file and of the pages in memory.
    pub fn stats(&self) -> TreeStats {
        let bytes = |pages: u64| pages * PAGE_SIZE as u64;
        TreeStats {
            live_bytes: bytes(self.editor.allocator.live_pages()),
            file_bytes: self.editor.allocator.end().offset(),
            free_bytes: bytes(self.editor.allocator.free_pages()),
            pending_bytes: bytes(self.editor.allocator.pending_pages()),
            dirty_bytes: self.editor.owner.bytes(),
            checkpoints: self.durable.newest - 1,
        }
    }

    pub(super) fn commit(&mut self, user_data: &[u8]) {
        assert!(
            user_data.len() <= USER_DATA_MAX,
            "{} user bytes",
            user_data.len()
        );
        self.roots = self.editor.commit();
        self.key_changes += self
            .write_buffer
            .commit(self.txn, Version(self.version.0 + 1));
        self.user_data.clear();
        self.user_data.extend_from_slice(user_data);
        self.committed = self.txn;
        self.changed = true;
        if self.is_withholding {
            self.editor
                .close(Version(self.version.0 + 1), self.begun_generation);
            return;
        }
        self.publish();
        let retired = self.editor.close(self.version, self.begun_generation);
        // Reclaims more than this transaction has retired, so that the backlog never grows.
        self.reclaim(2 * retired);
    }

    fn publish(&mut self) {
        self.version.0 += 1;
        self.publisher.publish(PublishedRoot {
            version: self.version,
            write_buffer: self.write_buffer.committed().clone(),
            roots: self.roots,
            user_data: self.user_data.clone(),
        });
    }

    /// Frees retired pages that neither a reader nor a meta page reaches any more. Of those that
    /// were durable, it frees at most [`RECLAIMED`] plus `more` extents, because a purge retires
    /// millions, and the caller has other work to do.
    fn reclaim(&mut self, more: usize) {
        let oldest = self.publisher.oldest_pinned();
        self.write_buffer.reclaim(oldest);
        let TreeEditor {
            owner, allocator, ..
        } = &mut self.editor;
        while let Some(pages) = allocator.pop_dirty(oldest) {
            owner.drop_frames(pages);
        }
        let mut extents_max = RECLAIMED + more;
        while extents_max > 0 {
            let gone = allocator.pop_durable(oldest, self.durable.older, extents_max);
            if gone.is_empty() {
                break;
            }
            extents_max -= gone.len();
            for pages in gone {
                owner.drop_frames(pages);
            }
        }
        owner.release_retired(oldest);
        self.has_reclaim_backlog = extents_max == 0;
    }

    /// Asserts that every page below the end is live, free or pending, and only one of these.
    pub fn audit(&self) {
        self.editor.allocator.audit(self.editor.taken());
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if self.editor.is_open() {
            self.editor.abort();
        }
    }
}
