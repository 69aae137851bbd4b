//! Begins checkpoints, and accounts for those that have ended.

use super::{RunningCheckpoint, Shrinking, Writer};
use crate::page::{Blob, MetaPage, PAGE_SIZE, PageRange};
use crate::tree::api::TreeError;
use crate::tree::checkpoint::{CheckpointDone, CheckpointJob, CheckpointPlan, MetaPagesWritten};
use crate::tree::version::Version;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

impl Writer {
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

    /// Begins a checkpoint of the newest committed state. Returns `None` if nothing was committed
    /// since the last one, or if one is running. The job runs on another thread, and its result is
    /// passed to [`Writer::finish_checkpoint`].
    pub fn checkpoint(&mut self) -> Option<CheckpointJob> {
        if self.running.is_some() || !self.changed {
            return None;
        }
        self.editor.owner.end_blobs();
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
        all.insert_extent(bitmap.pages());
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
            punch: self.extents_to_punch(more, all.len()),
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
    /// grow the file: by `extent_pages`, or by these pages and a shorter gap before them. The bitmap must
    /// cover the new pages, too.
    pub(super) fn next_bitmap_pages(&self) -> u64 {
        let end = self.editor.allocator.end().number() + 2 * self.options.extent_pages();
        let len = end.div_ceil(8) + end.div_ceil(4 * 8 * PAGE_SIZE as u64);
        len.div_ceil(PAGE_SIZE as u64)
    }

    /// Allocates pages for the bitmap of live pages. Returns the bitmap, in which these pages are
    /// marked, too.
    fn take_bitmap(&mut self) -> (Blob, Vec<u8>) {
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
        let blob = Blob {
            id: taken.start,
            offset: 0,
            crc: crc32fast::hash(&bytes),
            len: u32::try_from(bytes.len()).expect("less than 4 GiB"),
        };
        assert_eq!(blob.pages(), taken, "the bitmap fills its pages");
        (blob, bytes)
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
}
