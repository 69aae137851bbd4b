//! The writer: commits, publishes, starts checkpoints, and reclaims retired pages.

use super::api::{TREES, TreeError};
use super::checkpoint::{CheckpointDone, CheckpointJob, CheckpointPlan, MetaPagesWritten};
use super::edit::TreeEditor;
use super::memory::{PublishedRoot, Publisher};
use super::options::TreeOptions;
use super::space::{PageSet, ReserveFile};
use super::version::Version;
use super::write_buffer::buffer::WriteBuffer;
use crate::disk::PageFile;
use crate::page::{MetaPage, PAGE_SIZE, PageRange, Root, Run, USER_DATA_MAX};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The maximum number of free runs returned to the file system at a checkpoint: each is a separate
/// change of the file system's metadata.
const PUNCHED_RUNS_MAX: usize = 512;
/// The maximum number of free pages that a checkpoint returns to the file system. It may return
/// more if it writes many pages: up to twice as many as it writes. The number is limited because a
/// sync of the log waits while the device discards these pages.
const PUNCHED_PAGES: u64 = 2048;
/// While the writer is quiet, a checkpoint may also return one of this many free pages, so that a large
/// file shrinks faster than a small one.
const QUIET_PUNCHED_PART: u64 = 32;
/// The limits of such a checkpoint. A checkpoint under full load returns as many pages.
const QUIET_PUNCHED_PAGES_MAX: u64 = 1 << 14;
const QUIET_PUNCHED_RUNS_MAX: usize = 2048;
/// The maximum number of free runs that a checkpoint returns while the file shrinks.
const SHRUNK_RUNS_MAX: usize = 1 << 14;
/// This many free pages, plus a fraction of the number of live pages, keep their blocks. So a
/// checkpoint need not allocate again what the previous one has returned.
const KEPT_FREE: u64 = 256;
/// At least this many free pages keep their blocks, even if the file takes much more space than its
/// live pages.
const KEPT_FREE_MIN: u64 = 32;
/// Number of retired runs freed at a time, which takes up to a millisecond. See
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

    /// Returns the bytes of pages in memory at which a checkpoint should begin, at most `bytes_max`.
    ///
    /// While a checkpoint is written, the file holds two copies of what has changed. A tree only
    /// slightly larger than `bytes_max` would be rewritten almost completely between two
    /// checkpoints, with new pages scattered between those that stay. Such a tree is therefore
    /// written more often.
    pub fn checkpoint_bytes(&self, bytes_max: u64) -> u64 {
        let live = self.editor.allocator.live_pages() * PAGE_SIZE as u64;
        if live <= bytes_max {
            bytes_max
        } else {
            (live / 20 * 9).clamp(bytes_max / 2, bytes_max)
        }
    }

    /// Returns whether anything was committed since the last checkpoint began.
    pub fn changed(&self) -> bool {
        self.changed
    }

    /// Returns whether a [`super::Txn::commit_when_durable`] waits for a checkpoint.
    pub fn is_withholding(&self) -> bool {
        self.is_withholding
    }

    /// Returns whether a checkpoint is running.
    pub fn is_checkpointing(&self) -> bool {
        self.running.is_some()
    }

    /// Returns how many pages and syncs all checkpoints have finished since the start. While one
    /// is running and this number stays the same, the disk is slow or hangs.
    pub fn checkpoint_writes(&self) -> u64 {
        self.checkpoint_writes.load(Ordering::Relaxed)
    }

    /// Returns which share of its writes the running checkpoint has finished, from 0 to 1. Its syncs follow.
    pub fn checkpoint_progress(&self) -> Option<f64> {
        let writes = &self.running.as_ref()?.writes;
        let done = self.checkpoint_writes().min(writes.end) - writes.start;
        Some(done as f64 / (writes.end - writes.start) as f64)
    }

    /// Returns whether ordinary inserts fail for lack of space: because the disk is full and the
    /// reserve is in use, or because the file has almost reached its size limit.
    pub fn full(&self) -> bool {
        self.reserve_incomplete
            || self.reserve_file.held() < self.held_before
            || self.editor.allocator.is_nearly_used()
            || self.addresses_left() < self.reserve_file.bytes()
    }

    /// Returns the bytes of pages that can still be allocated, if the process has fewer addresses for
    /// the file than the options ask for; otherwise `u64::MAX`. The part of so small a map that the
    /// allocator leaves for deletes may be less than the reserve promises.
    fn addresses_left(&self) -> u64 {
        let limit = self.editor.owner.frames().table().end().offset();
        if limit + PAGE_SIZE as u64 <= self.options.address_space_bytes {
            self.editor.allocator.available() * PAGE_SIZE as u64
        } else {
            u64::MAX
        }
    }

    /// Returns the bytes in reserve: what the spare file holds, and free pages that have blocks.
    fn reserve(&self) -> u64 {
        self.reserve_file.held() + self.editor.allocator.free_backed_pages() * PAGE_SIZE as u64
    }

    /// Decides whether the disk is full, from the size of the reserve at the start or after a
    /// checkpoint.
    fn assess_disk_space(&mut self) {
        self.held_before = self.reserve_file.held().min(self.reserve_file.bytes());
        self.reserve_incomplete =
            self.reserve_file.exhausted() || self.reserve() < self.reserve_file.bytes();
        self.editor
            .allocator
            .set_disk_full(!self.reserve_file.is_complete());
    }

    /// Returns how many bytes of pages may still change before the next checkpoint, so that it can
    /// be written even if the file system has no more space.
    ///
    /// Changed pages without blocks need some of the reserve, and so does the next bitmap. If no
    /// reserve is configured ([`TreeOptions::reserve_file_bytes`]), nothing is guaranteed, and the
    /// result is unlimited.
    pub fn reserve_left(&self) -> u64 {
        if self.reserve_file.bytes() == 0 {
            return u64::MAX;
        }
        let running = self.running.as_ref();
        let under_way = running.map_or(0, |running| running.unbacked.load(Ordering::Acquire));
        let unbacked = self.editor.allocator.dirty_unbacked() + under_way;
        let needed = (unbacked + self.next_bitmap_pages()) * PAGE_SIZE as u64;
        // Extra space that is no longer wanted is used by the next checkpoint or returned after it.
        let unwanted = self.extra_reserve_held().saturating_sub(self.extra_reserve);
        let used = needed.max(unwanted) + self.reserve_file.overhead_bytes();
        // The pages that are kept for growth may be returned at any checkpoint, so nothing may rely
        // on them.
        let kept = self
            .growth_pages()
            .min(self.editor.allocator.free_backed_pages());
        let left = self
            .reserve()
            .saturating_sub(used + kept * PAGE_SIZE as u64);
        left.min(self.addresses_left())
    }

    /// Returns the bytes that the reserve should hold beyond its usual size.
    pub fn extra_reserve(&self) -> u64 {
        self.extra_reserve
    }

    /// Returns the bytes that the reserve holds beyond its usual size.
    pub fn extra_reserve_held(&self) -> u64 {
        self.reserve_file
            .held()
            .saturating_sub(self.reserve_file.bytes())
    }

    /// Sets the bytes that the reserve should hold beyond its usual size, for a large change that
    /// must not fail later. The next checkpoint that begins changes the reserve to the new size.
    /// After it, [`Writer::reserve_left`] shows whether there was space.
    pub fn set_extra_reserve(&mut self, bytes: u64) {
        self.extra_reserve = bytes;
    }

    /// Returns the value of [`Writer::set_expected_growth`].
    pub fn expected_growth(&self) -> u64 {
        self.expected_growth
    }

    /// Sets the bytes by which the trees are expected to grow soon. From the next checkpoint on,
    /// that many more bytes of free pages keep their blocks.
    pub fn set_expected_growth(&mut self, bytes: u64) {
        self.expected_growth = bytes;
    }

    /// Returns the number of free pages that keep their blocks for the expected growth: none while
    /// the spare file needs space.
    fn growth_pages(&self) -> u64 {
        if self.reserve_file.is_complete() {
            self.expected_growth / PAGE_SIZE as u64
        } else {
            0
        }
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
    /// were durable, it frees at most [`RECLAIMED`] plus `more` runs, because a purge retires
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
        let mut runs_max = RECLAIMED + more;
        while runs_max > 0 {
            let gone = allocator.pop_durable(oldest, self.durable.older, runs_max);
            if gone.is_empty() {
                break;
            }
            runs_max -= gone.len();
            for pages in gone {
                owner.drop_frames(pages);
            }
        }
        owner.release_retired(oldest);
        self.has_reclaim_backlog = runs_max == 0;
    }

    /// Begins a checkpoint of the newest committed state. Returns `None` if nothing was committed
    /// since the last one, or if one is running. The job runs on another thread, and its result is
    /// passed to [`Writer::finish_checkpoint`].
    pub fn checkpoint(&mut self) -> Option<CheckpointJob> {
        if self.running.is_some() || !self.changed {
            return None;
        }
        self.editor.owner.end_runs();
        let allocator = &mut self.editor.allocator;
        if let Some(pages) = self.bitmap.take() {
            // Only the meta pages refer to a bitmap, so its pages need not wait for readers.
            allocator.retire(pages, Version::default(), self.begun_generation);
        }
        let generation = self.durable.newest + 1;
        let pages = allocator.take_dirty();
        let (bitmap, bytes) = self.take_bitmap();
        self.begun_generation = generation;
        self.changed = false;
        self.bitmap = Some(bitmap.pages());
        let mut all = pages.clone();
        all.insert_run(bitmap.pages());
        let meta = MetaPage {
            generation,
            txn: self.committed,
            end: self.editor.allocator.end(),
            live: self.editor.allocator.live_pages(),
            roots: self.roots,
            bitmap,
            user_data: self.user_data.clone(),
            journal: self.write_buffer.committed_journal().clone(),
        };
        let allocate = self.editor.allocator.unbacked(&all);
        let more = allocate.iter().copied().map(PageRange::len).sum();
        let unbacked = Arc::new(AtomicU64::new(more));
        self.reserve_file.set_extra(self.extra_reserve);
        let plan = CheckpointPlan {
            unbacked: Arc::clone(&unbacked),
            writes: Arc::clone(&self.checkpoint_writes),
            punch: self.runs_to_punch(more, all.len()),
            allocate,
            meta,
            first_slot: self.durable.next_slot,
            bitmap: bytes,
            reserve_file: self.reserve_file.clone(),
        };
        let frames = Arc::clone(self.editor.owner.frames());
        let job = CheckpointJob::new(frames, pages.clone(), plan);
        let first_write = self.checkpoint_writes();
        self.running = Some(RunningCheckpoint {
            generation,
            pages: all,
            bitmap: bitmap.pages(),
            user_data: self.user_data.clone(),
            unbacked,
            writes: first_write..first_write + job.writes(),
        });
        Some(job)
    }

    /// Returns the number of pages that the next checkpoint's bitmap needs. Allocating them may
    /// grow the file: by an extent, or by these pages and a shorter gap before them. The bitmap must
    /// cover the new pages, too.
    fn next_bitmap_pages(&self) -> u64 {
        let end = self.editor.allocator.end().number() + 2 * self.options.extent_pages();
        let len = end.div_ceil(8) + end.div_ceil(4 * 8 * PAGE_SIZE as u64);
        len.div_ceil(PAGE_SIZE as u64)
    }

    /// Allocates pages for the bitmap of live pages. Returns the bitmap, in which these pages are
    /// marked, too.
    fn take_bitmap(&mut self) -> (Run, Vec<u8>) {
        let pages = self.next_bitmap_pages();
        let taken = self
            .editor
            .allocator
            .take_live(pages)
            .expect("inserts leave enough pages for a bitmap");
        let mut bytes = self
            .editor
            .allocator
            .live()
            .to_bytes(self.editor.allocator.end());
        bytes.resize(bytes.len().max((pages as usize - 1) * PAGE_SIZE + 1), 0);
        let run = Run {
            id: taken.start,
            offset: 0,
            crc: crc32fast::hash(&bytes),
            len: u32::try_from(bytes.len()).expect("less than 4 GiB"),
        };
        assert_eq!(run.pages(), taken, "the bitmap fills its pages");
        (run, bytes)
    }

    /// Returns whether the last checkpoint could not return all surplus free pages to the file
    /// system. Then the next checkpoint should follow soon, even if nothing changes.
    pub fn has_surplus(&self) -> bool {
        let allocator = &self.editor.allocator;
        let has_backlog = allocator.is_sweeping() || self.has_reclaim_backlog;
        allocator.has_surplus() || (allocator.is_quiet && has_backlog)
    }

    /// Returns whether the file has more unused space than a quiet writer keeps. Then checkpoints should
    /// continue at their usual interval, even if nothing changes: a checkpoint cannot return the pages
    /// that it frees itself, nor those that a reader still reaches.
    pub fn is_oversized(&self) -> bool {
        let allocator = &self.editor.allocator;
        let unused = allocator.free_backed_pages() + allocator.pending_pages();
        let kept = allocator.quiet_slack() + KEPT_FREE + self.growth_pages();
        // Each checkpoint leaves a small surplus, and frees a bitmap. That must not cause another one.
        let tolerance = kept / 16 + 2 * self.next_bitmap_pages();
        (unused > kept + tolerance || allocator.is_sweeping())
            && !self.reserve_needs_free_pages()
            && self.page_file().can_punch()
    }

    /// Sets whether so few pages change that disk space matters more than fast checkpoints. A *quiet*
    /// writer keeps fewer free pages, and returns the others faster. Call this before each checkpoint.
    pub fn set_quiet(&mut self, is_quiet: bool) {
        self.editor.allocator.is_quiet = is_quiet && !self.reserve_needs_free_pages();
    }

    /// Returns whether the disk is full, or a large change that is logged may rely on the free pages.
    fn reserve_needs_free_pages(&self) -> bool {
        self.extra_reserve > 0 || !self.reserve_file.is_complete()
    }

    /// Returns how many runs and pages a checkpoint may return if it writes `written` pages.
    fn punch_limits(&self, written: u64) -> (usize, u64) {
        let allocator = &self.editor.allocator;
        let pages_max = PUNCHED_PAGES.max(2 * written);
        if self.is_shrinking() {
            (SHRUNK_RUNS_MAX, u64::MAX)
        } else if allocator.is_quiet {
            let part = QUIET_PUNCHED_PAGES_MAX.min(allocator.free_pages() / QUIET_PUNCHED_PART);
            (QUIET_PUNCHED_RUNS_MAX, pages_max.max(part))
        } else {
            (PUNCHED_RUNS_MAX, pages_max)
        }
    }

    /// Lets the next checkpoints return all pages to the file system that the newest state does not use,
    /// however long that takes. The caller makes checkpoints for as long as [`Writer::is_shrinking`].
    pub fn shrink(&mut self) {
        self.shrinking = Some(Shrinking::Until(self.begun_generation));
    }

    /// Returns whether [`Writer::shrink`] needs another checkpoint, or the end of the running one.
    pub fn is_shrinking(&self) -> bool {
        self.shrinking.is_some()
    }

    /// Chooses the free runs that a checkpoint returns to the file system. The checkpoint writes
    /// `written` pages, of which `more` have no blocks yet. The more space is in use, the fewer
    /// free pages keep their blocks: a tree that is rewritten completely between two checkpoints
    /// takes twice its size on disk, but never three times. The pages for the expected growth are
    /// kept in addition.
    fn runs_to_punch(&mut self, more: u64, written: u64) -> Vec<PageRange> {
        if !self.page_file().can_punch() {
            self.shrinking = None;
            self.editor.allocator.stop_punching();
            return Vec::new();
        }
        let allocator = &self.editor.allocator;
        let live = allocator.live_pages();
        let used = allocator.used_backed_pages() + more;
        let backed_max = (live / 4 * 7).saturating_sub(used).max(KEPT_FREE_MIN);
        let slack = if allocator.is_quiet {
            // The next checkpoint will probably write as much as this one.
            (allocator.slack() + written).min(live / 8)
        } else {
            allocator.slack().max(live / 8)
        };
        let kept = backed_max.min(slack + KEPT_FREE);
        let kept = match self.shrinking {
            // A large change that is logged already may rely on the free pages.
            Some(_) if self.extra_reserve == 0 => kept.min(KEPT_FREE),
            _ => kept + self.growth_pages(),
        };
        // On a full disk the free pages with blocks serve as the reserve, because other processes
        // would use any space that is returned. The number of free pages varies, so twice the
        // reserve is kept. But if the spare file is too small for the pages to write and for the
        // overhead, free pages are returned to make space for both.
        let reserve = if self.reserve_file.is_complete() {
            0
        } else {
            2 * self.reserve_file.bytes() / PAGE_SIZE as u64
        };
        let kept = kept.max(reserve);
        let needed = more * PAGE_SIZE as u64 + self.reserve_file.overhead_bytes();
        let runs = match needed.saturating_sub(self.reserve_file.held()) / PAGE_SIZE as u64 {
            short if short > 0 && self.reserve_file.bytes() > 0 => {
                let rest = self
                    .editor
                    .allocator
                    .free_backed_pages()
                    .saturating_sub(short);
                self.editor
                    .allocator
                    .start_punch(usize::MAX, u64::MAX, rest.min(kept))
            }
            _ => {
                let (runs_max, pages_max) = self.punch_limits(written);
                self.editor.allocator.start_punch(runs_max, pages_max, kept)
            }
        };
        if let Some(Shrinking::Until(generation)) = self.shrinking
            && runs.len() < SHRUNK_RUNS_MAX
            && !self.editor.allocator.is_sweeping()
            && !self.editor.allocator.has_retired_until(generation)
        {
            self.shrinking = Some(Shrinking::LastCheckpoint);
        }
        runs
    }

    /// Handles a finished checkpoint; returns whether it is durable. It is not if the disk was
    /// full: then [`Writer::full`] returns `true`, and a later checkpoint tries again.
    pub fn finish_checkpoint(&mut self, done: CheckpointDone) -> bool {
        let running = self.running.take().expect("a checkpoint is under way");
        assert_eq!(
            running.generation, done.generation,
            "of this very checkpoint"
        );
        let durable = done.durable();
        let meta_pages = done.meta_pages;
        self.editor.allocator.end_punch(&done.unpunched);
        self.shrinking
            .take_if(|shrinking| *shrinking == Shrinking::LastCheckpoint);
        self.editor.allocator.set_backed(&done.allocated);
        self.reserve_file = done.reserve_file;
        if durable {
            self.editor.allocator.set_backed(&running.pages);
            for id in running.pages.iter() {
                self.editor.owner.mark_written(id, self.version);
            }
            let before = std::mem::replace(&mut self.durable.newest, running.generation);
            if meta_pages == MetaPagesWritten::Both {
                // Both meta pages name this state; no older one is reachable.
                self.durable.older = running.generation;
                self.durable.safe_user_data = running.user_data;
            } else {
                // The next checkpoint first writes the meta page that still names the previous
                // state. So that checkpoint is needed even if nothing changes.
                self.durable.older = before;
                self.durable.next_slot = 1 - self.durable.next_slot;
                self.changed = true;
            }
        } else {
            self.changed = true;
            self.bitmap = None;
            self.editor.allocator.release_live(running.bitmap);
            self.editor.allocator.restore_dirty(&running.pages);
        }
        // If nothing is left for another checkpoint, both meta pages name the newest commit.
        self.is_withholding &= self.changed;
        if !self.is_withholding {
            // Publishes a new version. If pages have moved to the file, readers of this version
            // read them there.
            self.publish();
            self.reclaim(0);
        }
        self.assess_disk_space();
        durable
    }

    /// Runs a checkpoint on this thread, without pauses: at the start and at the end of a process,
    /// and in tests.
    pub fn checkpoint_now(&mut self) -> Result<bool, TreeError> {
        let Some(job) = self.checkpoint() else {
            return Ok(false);
        };
        let done = job.run(&mut |_| ())?;
        Ok(self.finish_checkpoint(done))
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
