//! Disk space reserved in a separate file, for checkpoints on a full disk.

use crate::disk::{Disk, DiskError, PageFile, SpareFile};
use crate::page::PAGE_SIZE;
use crate::tree::api::TreeError;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Returns the name of the file that reserves space for `name`.
fn reserve_file_name(name: &str) -> String {
    format!("{name}.spare")
}

/// Spare disk space: the first `held` bytes of a file have blocks. A running checkpoint releases
/// some of them on its own thread, while the writer reads `held`.
#[derive(Clone)]
pub struct ReserveFile {
    file: Option<Arc<dyn SpareFile>>,
    bytes: u64,
    /// Bytes wanted beyond `bytes`, for one large change. If only these are missing, the disk does
    /// not count as full.
    extra: u64,
    held: Arc<AtomicU64>,
    /// Whether the last checkpoint ran out of space although some was held in reserve.
    exhausted: bool,
}

/// Bytes of the spare space that are released at a time if the disk is full.
const RESERVE_STEP: u64 = 16 * PAGE_SIZE as u64;
/// The maximum size of [`ReserveFile::overhead_bytes`].
const OVERHEAD_BYTES_MAX: u64 = 2 * RESERVE_STEP;

/// Rounds down to whole pages.
fn whole_pages(bytes: u64) -> u64 {
    bytes - bytes % PAGE_SIZE as u64
}

impl ReserveFile {
    /// Opens the file, which may grow to `bytes_max`. Keeps what an earlier process held beyond
    /// `bytes`: the log may contain the change that needs it.
    pub fn open(
        disk: &dyn Disk,
        name: &str,
        bytes: u64,
        bytes_max: u64,
    ) -> Result<ReserveFile, TreeError> {
        let bytes = whole_pages(bytes);
        let mut reserve_file = ReserveFile {
            file: None,
            bytes,
            extra: 0,
            held: Arc::default(),
            exhausted: false,
        };
        if bytes > 0 {
            let file = disk.open_spare(&reserve_file_name(name), bytes_max.max(bytes))?;
            // These blocks are not allocated again to find out whether they exist: on a full disk, XFS
            // and older versions of btrfs refuse even a range that has all its blocks.
            let held = whole_pages(file.held()?);
            reserve_file.extra = held.saturating_sub(bytes);
            reserve_file.held = Arc::new(AtomicU64::new(held));
            reserve_file.file = Some(file);
        }
        reserve_file.refill()?;
        Ok(reserve_file)
    }

    /// Returns the target size in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the number of bytes that are held.
    pub fn held(&self) -> u64 {
        self.held.load(Ordering::Acquire)
    }

    /// Returns how many of the held bytes are not for pages. XFS needs some free blocks beyond those
    /// that it allocates, and even to free others.
    pub fn overhead_bytes(&self) -> u64 {
        OVERHEAD_BYTES_MAX.min(whole_pages(self.bytes / 16))
    }

    /// Returns the number of bytes missing from the target size.
    fn missing(&self) -> u64 {
        self.bytes.saturating_sub(self.held())
    }

    pub fn is_complete(&self) -> bool {
        self.held() >= self.bytes
    }

    /// Returns the bytes wanted beyond the target size.
    pub fn extra(&self) -> u64 {
        self.extra
    }

    /// Sets the bytes wanted beyond the target size, from the next [`ReserveFile::refill`] on.
    pub fn set_extra(&mut self, extra: u64) {
        self.extra = extra.next_multiple_of(PAGE_SIZE as u64);
    }

    /// Returns whether the last checkpoint ran out of space.
    pub fn exhausted(&self) -> bool {
        self.exhausted
    }

    /// Records that a checkpoint ran out of space.
    pub fn mark_exhausted(&mut self) -> Result<(), TreeError> {
        self.exhausted = true;
        self.restore_headroom()
    }

    /// Releases the space that the file system needs to overwrite blocks.
    fn restore_headroom(&mut self) -> Result<(), TreeError> {
        if let Some(file) = self.file.as_ref().filter(|_| self.held() > 0) {
            self.release(file.wanted_back()?, 0)?;
        }
        Ok(())
    }

    /// Tries to reserve all of the space, or as much as is available; a full disk is not an error.
    /// Space that is no longer wanted is given back to the file system.
    pub fn refill(&mut self) -> Result<(), TreeError> {
        self.exhausted = false;
        let surplus = self.held().saturating_sub(self.bytes + self.extra);
        if surplus > 0 {
            self.release(surplus, 0)?;
        }
        self.restore_headroom()?;
        let Some(file) = &self.file else {
            return Ok(());
        };
        let mut len = self.missing();
        while len > 0 {
            match file.grow(self.held(), len).map_err(TreeError::from) {
                Ok(()) => {
                    self.held.fetch_add(len, Ordering::AcqRel);
                    len = len.min(self.missing());
                }
                // Tries half the length, in whole pages, until not even a page fits.
                Err(TreeError::NoSpace) if len > PAGE_SIZE as u64 => {
                    len = (len / 2).next_multiple_of(PAGE_SIZE as u64);
                }
                Err(TreeError::NoSpace) => return Ok(()),
                Err(e) => return Err(e),
            }
        }
        // The extra space is useful only as a whole: if it does not fit, return the partial
        // allocation, which other writers need.
        let held = self.held();
        let more = (self.bytes + self.extra).saturating_sub(held);
        if more > 0 {
            match file.grow(held, more).map_err(TreeError::from) {
                Ok(()) => {
                    self.held.fetch_add(more, Ordering::AcqRel);
                }
                Err(TreeError::NoSpace) => file.truncate(held)?,
                Err(e) => return Err(e),
            }
        }
        Ok(())
    }

    /// Allocates blocks of the tree file, releasing space for them if the disk is full.
    pub fn allocate(&mut self, tree: &dyn PageFile, at: u64, len: u64) -> Result<(), TreeError> {
        match tree.allocate(at, len).map_err(TreeError::from) {
            Err(TreeError::NoSpace) => {}
            other => return other,
        }
        // Other processes may take the released space first, so release only a little at a time, and
        // leave enough for the next `punch`.
        let end = at + len;
        let kept = whole_pages(self.overhead_bytes() / 2);
        for at in (at..end).step_by(RESERVE_STEP as usize) {
            let step = RESERVE_STEP.min(end - at);
            self.make_space(kept, || tree.allocate(at, step))?;
        }
        Ok(())
    }

    /// Returns blocks of the tree file to the file system. XFS needs a few free blocks for this. If
    /// there are none, releases some of the held space first.
    pub fn punch(&mut self, tree: &dyn PageFile, at: u64, len: u64) -> Result<(), TreeError> {
        self.make_space(0, || tree.punch(at, len))
    }

    /// Repeats a call as long as it finds no space. Before each repetition, releases a part of the
    /// held space, but leaves `kept` bytes.
    fn make_space(
        &mut self,
        kept: u64,
        call: impl Fn() -> Result<(), DiskError>,
    ) -> Result<(), TreeError> {
        while let Err(error) = call().map_err(TreeError::from) {
            if !matches!(error, TreeError::NoSpace) || !self.release(RESERVE_STEP, kept)? {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Releases `bytes` bytes of the held space, or less if only `kept` bytes would be left. Callers
    /// should ask for no more than they need, because on a full disk other processes also use what
    /// becomes free. Returns whether there was anything to release.
    fn release(&mut self, bytes: u64, kept: u64) -> Result<bool, TreeError> {
        let Some(file) = &self.file else {
            return Ok(false);
        };
        let len = bytes.min(self.held().saturating_sub(kept));
        if len > 0 {
            let held = self.held.fetch_sub(len, Ordering::AcqRel) - len;
            // Unlike a hole, the end of a file can be freed on any full disk.
            file.truncate(held)?;
        }
        Ok(len > 0)
    }
}
