//! Checkpoints: making one published state durable.
//!
//! A checkpoint takes these steps:
//! 1. Surplus free pages are returned to the file system.
//! 2. Blocks on the disk are allocated for all pages to write, so that a full disk ends the
//!    checkpoint before anything is written.
//! 3. The pages are written in the order of their numbers, many consecutive pages at a time.
//! 4. A sync.
//! 5. One meta page and a sync, then the other meta page and a sync.
//!
//! If there is no space for the second meta page, the checkpoint still counts as complete: the first already
//! names the new state, whose pages must not be reused.
//!
//! A meta page that cannot be read may be the newer one, and may be readable later. So a start overwrites it
//! with the other page before it changes anything else. That loses nothing: until both pages name a state,
//! the pages of the previous one and the log since then are kept.

use super::api::TreeError;
use super::memory::Frames;
use super::space::{PageSet, ReserveFile};
use crate::disk::{IoWork, PageFile};
use crate::page::{MetaPage, PAGE_SIZE, PageId, PageRange};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The maximum number of pages written with one call.
const WRITE_PAGES: u64 = 16;
/// Replaces [`WRITE_PAGES`] after [`CheckpointJob::use_long_writes`].
const LONG_WRITE_PAGES: u64 = 128;
/// After this many pages at most, a checkpoint waits for the device to take the ones before them. So the syncs of
/// the log find a short queue however much it hurries, and its progress is that of the device.
const WINDOW_PAGES: u64 = 512;

/// The maximum number of free pages returned to the file system with one call: writes to the log,
/// which lies on the same file system, wait for each call.
const PUNCH_PAGES: u64 = 64;

/// Extents share a writeback call if they lie within this many pages of each other. Pages between
/// them that are already on the device cost nothing.
const GAP_PAGES_MAX: u64 = 1 << 14;

/// Passes written pages to the device at once. Otherwise many would accumulate, and the next sync of the log would
/// have to wait for all of them.
#[derive(Default)]
struct Writeback {
    /// The device may not have the pages from here on yet.
    awaited: PageId,
    /// Where the pages end that are awaited next, and how many pages and extents follow them.
    older_end: PageId,
    newer_pages: u64,
    newer_extents: u64,
}

impl Writeback {
    /// Starts the writeback of extents that come after all earlier ones in the file. After
    /// `extents_max` of them, waits for those before.
    fn start(
        &mut self,
        file: &dyn PageFile,
        extents: &[PageRange],
        extents_max: u64,
    ) -> Result<(), TreeError> {
        let is_near = |extent: &PageRange, next: &PageRange| {
            PageRange::between(extent.start, next.end).len() <= GAP_PAGES_MAX
        };
        for near in extents.chunk_by(is_near) {
            let span = PageRange::between(near[0].start, near[near.len() - 1].end);
            debug_assert!(span.start >= self.older_end, "pages are written in order");
            file.start_writeback(span.start.offset(), span.bytes())?;
            self.newer_pages += near.iter().map(|extent| extent.len()).sum::<u64>();
            self.newer_extents += near.len() as u64;
            if self.newer_pages >= WINDOW_PAGES || self.newer_extents >= extents_max {
                self.await_older(file, span.end)?;
            }
        }
        Ok(())
    }

    fn await_older(&mut self, file: &dyn PageFile, newer_end: PageId) -> Result<(), TreeError> {
        let older = PageRange::between(self.awaited, self.older_end);
        *self = Writeback {
            awaited: older.end,
            older_end: newer_end,
            ..Writeback::default()
        };
        if !older.is_empty() {
            file.await_writeback(older.start.offset(), older.bytes())?;
        }
        Ok(())
    }
}

/// Copies of pages that are to be written together.
#[derive(Default)]
struct WriteBatch {
    bytes: Vec<u8>,
    /// The pages of the copies, in order.
    extents: Vec<PageRange>,
}

impl WriteBatch {
    /// Records that the last page copied has this id.
    fn add(&mut self, id: PageId) {
        match self.extents.last_mut() {
            Some(extent) if extent.end == id => extent.end = id.plus(1),
            _ => self.extents.push(PageRange::new(id, 1)),
        }
    }

    /// Writes the copies to the page cache.
    fn write(&self, file: &dyn PageFile) -> Result<IoWork, TreeError> {
        let mut rest = &self.bytes[..];
        for extent in &self.extents {
            let (bytes, others) = rest.split_at(extent.bytes() as usize);
            file.write(extent.start.offset(), bytes)?;
            rest = others;
        }
        Ok(IoWork {
            operations: self.extents.len() as u64,
            bytes: self.bytes.len() as u64,
        })
    }
}

/// The next step of a checkpoint.
#[derive(Clone, Copy)]
enum Stage {
    /// Return free pages to the file system, beginning with the extent at this index.
    Punch(usize),
    /// Allocate the missing blocks.
    Allocate,
    /// Write the pages from this one on.
    Pages(PageId),
    /// Write the bitmap from this byte on.
    Bitmap(usize),
    /// Sync, and write the meta pages.
    Meta,
    /// Nothing is left to do.
    Done,
}

/// The result of a step of a checkpoint.
pub enum CheckpointStep {
    /// The step has written this much. Returning space counts as an operation without bytes.
    Wrote(IoWork),
    /// The step has finished the checkpoint.
    Done(CheckpointDone),
}

/// The decisions of the writer when the checkpoint began.
pub(super) struct CheckpointPlan {
    pub(super) allocate: Vec<PageRange>,
    pub(super) punch: Vec<PageRange>,
    pub(super) meta: MetaPage,
    /// The index of the meta page to write first.
    pub(super) first_slot: usize,
    pub(super) bitmap: Vec<u8>,
    pub(super) reserve_file: ReserveFile,
    /// Number of pages to write that have no blocks on the disk yet.
    pub(super) unbacked: Arc<AtomicU64>,
    /// See [`super::Writer::checkpoint_writes`].
    pub(super) writes: Arc<AtomicU64>,
}

/// The pages that a checkpoint must write. They stay in memory until
/// [`super::Writer::finish_checkpoint`].
pub struct CheckpointJob {
    frames: Arc<Frames>,
    pages: PageSet,
    plan: CheckpointPlan,
    /// Pages for which this checkpoint allocated blocks.
    allocated: PageSet,
    stage: Stage,
    /// Empty between two steps, but keeps its memory for the next one.
    batch: WriteBatch,
    writeback: Writeback,
    /// See [`CheckpointJob::limit_queue`].
    extents_max: u64,
    /// The maximum number of pages that one step writes.
    step_pages: u64,
    meta_pages: MetaPagesWritten,
}

/// How many meta pages name the checkpoint's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MetaPagesWritten {
    /// None: the disk was full, and nothing has changed.
    Neither,
    /// Only the one written first: there was no space for the second, which can happen on a file
    /// system that never writes in place. The second still names the previous state, so the pages
    /// of that state are not free yet.
    First,
    /// Both: the file can no longer fall back to an older state.
    Both,
}

/// The result of a finished checkpoint, for the writer.
pub struct CheckpointDone {
    pub(super) generation: u64,
    pub(super) meta_pages: MetaPagesWritten,
    pub(super) reserve_file: ReserveFile,
    pub(super) allocated: PageSet,
    /// The rest of each extent in [`CheckpointPlan::punch`]: empty, unless the disk was too full to
    /// return free pages, or the file system has no holes.
    pub(super) unpunched: Vec<PageRange>,
}

impl CheckpointDone {
    /// Whether the state is durable; `false` if the disk was full.
    pub fn durable(&self) -> bool {
        self.meta_pages != MetaPagesWritten::Neither
    }
}

impl fmt::Debug for CheckpointJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CheckpointJob")
            .field("generation", &self.plan.meta.generation)
            .field("pages", &self.pages.len())
            .finish()
    }
}

impl fmt::Debug for CheckpointDone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CheckpointDone")
            .field("generation", &self.generation)
            .field("meta_pages", &self.meta_pages)
            .finish()
    }
}

impl CheckpointJob {
    pub(super) fn new(frames: Arc<Frames>, pages: PageSet, plan: CheckpointPlan) -> CheckpointJob {
        CheckpointJob {
            frames,
            pages,
            plan,
            allocated: PageSet::new(),
            stage: Stage::Punch(0),
            batch: WriteBatch::default(),
            writeback: Writeback::default(),
            extents_max: u64::MAX,
            step_pages: WRITE_PAGES,
            meta_pages: MetaPagesWritten::Neither,
        }
    }

    /// Bytes of pages to write.
    pub fn bytes(&self) -> u64 {
        self.pages.len() * PAGE_SIZE as u64
    }

    /// Returns about what the steps will write.
    pub fn work(&self) -> IoWork {
        let first = self.pages.extent_from(PageId::default());
        let extents = std::iter::successors(first, |extent| self.pages.extent_from(extent.end));
        // A step that ends within an extent divides it.
        let writes = extents.count() as u64 + self.pages.len() / self.step_pages;
        IoWork {
            operations: self.punches() + writes,
            bytes: self.bytes(),
        }
    }

    fn punches(&self) -> u64 {
        self.plan
            .punch
            .iter()
            .map(|extent| extent.len().div_ceil(PUNCH_PAGES))
            .sum()
    }

    /// Returns about how many pages are written, or calls made to return space, before the syncs; at least 1.
    pub(super) fn writes(&self) -> u64 {
        (self.punches() + self.pages.len()).max(1)
    }

    /// Lets a step begin at most this many writes, and keeps about twice as many in the device's queue.
    pub fn limit_queue(&mut self, writes: u64) {
        self.extents_max = writes;
    }

    /// Passes the pages to the device in fewer and longer requests. This is faster, but would delay the
    /// syncs of a log on the same device.
    pub fn use_long_writes(&mut self) {
        self.step_pages = LONG_WRITE_PAGES;
    }

    /// Makes the state durable. `pace` is called after each write with its size in bytes, and may
    /// sleep.
    ///
    /// A full disk is an outcome, not an error: see [`CheckpointDone::durable`]. After an error the
    /// process must stop, because the state of the file is then unknown.
    pub fn run(mut self, pace: &mut dyn FnMut(u64)) -> Result<CheckpointDone, TreeError> {
        loop {
            match self.step()? {
                CheckpointStep::Wrote(work) => pace(work.bytes),
                CheckpointStep::Done(done) => return Ok(done),
            }
        }
    }

    /// Continues to the next write, or to the end; see [`CheckpointJob::run`]. Not to be called
    /// after the end.
    pub fn step(&mut self) -> Result<CheckpointStep, TreeError> {
        let file = Arc::clone(self.frames.file());
        let file = &*file;
        loop {
            let written = match self.stage {
                Stage::Punch(at) => self.punch(file, at),
                Stage::Allocate => self.allocate(file).map(|()| None),
                Stage::Pages(from) => self.write_pages(file, from).map(Some),
                Stage::Bitmap(from) => self.write_bitmap(file, from),
                Stage::Meta => self.write_meta_pages(file).map(|()| None),
                Stage::Done => return self.finish().map(CheckpointStep::Done),
            };
            match written {
                Ok(Some(work)) => {
                    let pages = work.bytes / PAGE_SIZE as u64;
                    self.plan.writes.fetch_add(pages.max(1), Ordering::Relaxed);
                    return Ok(CheckpointStep::Wrote(work));
                }
                Ok(None) => {}
                // The meta pages written so far decide the result.
                Err(TreeError::NoSpace) => self.stage = Stage::Done,
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the next free pages to the file system, before anything is written: the new pages
    /// may need the space. The result is `None` if there was nothing to return.
    fn punch(&mut self, file: &dyn PageFile, at: usize) -> Result<Option<IoWork>, TreeError> {
        let Some(rest) = self.plan.punch.get_mut(at) else {
            self.stage = Stage::Allocate;
            return Ok(None);
        };
        if rest.is_empty() {
            self.stage = Stage::Punch(at + 1);
            return Ok(None);
        }
        let piece = rest.first(PUNCH_PAGES);
        let at = piece.start.offset();
        let len = piece.bytes();
        let punched = self.plan.reserve_file.punch(file, at, len);
        if !file.can_punch() {
            self.stage = Stage::Allocate;
            return punched.map(|()| None);
        }
        rest.start = piece.end;
        match punched {
            // The new pages may not need the space.
            Err(TreeError::NoSpace) => {
                self.stage = Stage::Allocate;
                Ok(None)
            }
            punched => punched.map(|()| {
                Some(IoWork {
                    operations: 1,
                    bytes: 0,
                })
            }),
        }
    }

    fn finish(&mut self) -> Result<CheckpointDone, TreeError> {
        match self.meta_pages {
            MetaPagesWritten::Both => self.plan.reserve_file.refill()?,
            MetaPagesWritten::First | MetaPagesWritten::Neither => {
                self.plan.reserve_file.mark_exhausted()?
            }
        }
        Ok(CheckpointDone {
            generation: self.plan.meta.generation,
            meta_pages: self.meta_pages,
            reserve_file: self.plan.reserve_file.clone(),
            allocated: std::mem::take(&mut self.allocated),
            unpunched: std::mem::take(&mut self.plan.punch),
        })
    }

    /// Syncs all other pages, then writes the meta pages one after the other, so that one is always
    /// whole. When both are written, the file cannot fall back to an older state: the pages of that
    /// state are free at once, and damage to one of the two meta pages costs nothing.
    fn write_meta_pages(&mut self, file: &dyn PageFile) -> Result<(), TreeError> {
        self.sync(file)?;
        let meta = self.plan.meta.encode();
        let first = self.plan.first_slot;
        for (slot, written) in [
            (first, MetaPagesWritten::First),
            (1 - first, MetaPagesWritten::Both),
        ] {
            file.write(PageId::META[slot].offset(), &meta[..])?;
            self.sync(file)?;
            // Once the first meta page is written, the state is durable, whatever happens next.
            self.meta_pages = written;
        }
        self.stage = Stage::Done;
        Ok(())
    }

    fn sync(&self, file: &dyn PageFile) -> Result<(), TreeError> {
        file.sync()?;
        self.plan.writes.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Allocates the missing blocks, using the reserve if the disk is full.
    fn allocate(&mut self, file: &dyn PageFile) -> Result<(), TreeError> {
        for extent in std::mem::take(&mut self.plan.allocate) {
            let at = extent.start.offset();
            let len = extent.bytes();
            self.plan.reserve_file.allocate(file, at, len)?;
            self.plan.unbacked.fetch_sub(extent.len(), Ordering::AcqRel);
            self.frames.file_grew(extent.end);
            self.allocated.insert_extent(extent);
        }
        self.stage = Stage::Pages(PageId::default());
        Ok(())
    }

    /// Writes the next pages from `from` on.
    fn write_pages(&mut self, file: &dyn PageFile, from: PageId) -> Result<IoWork, TreeError> {
        let mut batch = std::mem::take(&mut self.batch);
        let mut next = from;
        'pages: while let Some(extent) = self.pages.extent_from(next) {
            next = extent.end;
            for id in extent {
                debug_assert!(id < self.frames.file_end(), "page {id} has no blocks");
                if !self.frames.copy_published(id, &mut batch.bytes) {
                    // A page without a frame was spilled: it is already in the file.
                    continue;
                }
                batch.add(id);
                if batch.bytes.len() == self.step_pages as usize * PAGE_SIZE {
                    next = id.plus(1);
                    break 'pages;
                }
            }
            if batch.extents.len() as u64 >= self.extents_max {
                break;
            }
        }
        let written = batch.write(file)?;
        self.writeback
            .start(file, &batch.extents, self.extents_max)?;
        batch.extents.clear();
        batch.bytes.clear();
        self.batch = batch;
        if self.pages.extent_from(next).is_some() {
            self.stage = Stage::Pages(next);
            return Ok(written);
        }
        let bitmap = &mut self.plan.bitmap;
        bitmap.resize(bitmap.len().next_multiple_of(PAGE_SIZE), 0);
        self.stage = Stage::Bitmap(0);
        Ok(written)
    }

    /// Writes the next part of the bitmap; returns `None` at the end.
    fn write_bitmap(
        &mut self,
        file: &dyn PageFile,
        from: usize,
    ) -> Result<Option<IoWork>, TreeError> {
        let rest = &self.plan.bitmap[from..];
        let part = &rest[..rest.len().min(WRITE_PAGES as usize * PAGE_SIZE)];
        if part.is_empty() {
            self.stage = Stage::Meta;
            return Ok(None);
        }
        let page = self.plan.meta.bitmap.id.plus((from / PAGE_SIZE) as u64);
        file.write(page.offset(), part)?;
        self.stage = Stage::Bitmap(from + part.len());
        Ok(Some(IoWork {
            operations: 1,
            bytes: part.len() as u64,
        }))
    }
}
