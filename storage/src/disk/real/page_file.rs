//! The page file on the real disk.
//!
//! It is written through the page cache.

use super::direct_file::DirectFile;
use super::file_system::{Feature, FileSystem, allocated_bytes};
use super::memory_lock::MemoryLock;
use super::write::allocate;
use crate::disk::aligned::{AlignedBuf, BLOCK_SIZE, assert_block_aligned};
use crate::disk::api::PageFile;
use crate::disk::error::{DiskError, DiskErrorKind, check_poisoned};
use crate::disk::mmap::{self, Mapping, MemoryMap, Writeback};
use rustix::fs::{Advice, SeekFrom, fadvise, fdatasync, seek};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

/// The maximum number of bytes of pages in one write. Newer kernels cache the data of one write as
/// a single folio, and the larger a folio is, the longer each later write to one of its pages
/// takes.
const PIECE_BYTES: usize = 4 * BLOCK_SIZE;

/// The maximum number of bytes for which one call asks the device to read ahead: some devices refuse
/// longer requests, and the kernel issues at most one request per call.
const READ_BYTES: usize = 32 * BLOCK_SIZE;

/// A file that is kept in memory is read in parts of this size.
const LOAD_BYTES: usize = 8 << 20;

pub(super) struct RealPageFile {
    name: String,
    file: File,
    /// The same file, open for direct reads.
    direct: DirectFile,
    mapping: Mapping,
    memory_lock: OnceLock<MemoryLock>,
    /// Whether a write or a sync has failed, so that the state of the file is unknown. Locked while
    /// the file is changed.
    poisoned: Mutex<bool>,
}

impl RealPageFile {
    /// Uses a file and its map; `direct` is the same file.
    pub(super) fn new(
        name: &str,
        file: File,
        direct: DirectFile,
        mapping: Mapping,
    ) -> RealPageFile {
        RealPageFile {
            name: name.to_owned(),
            file,
            direct,
            mapping,
            memory_lock: OnceLock::new(),
            poisoned: Mutex::new(false),
        }
    }

    fn file_system(&self) -> &FileSystem {
        self.direct.file_system()
    }

    /// Allocates a range, in whatever way the file system allows.
    fn allocate_blocks(&self, offset: u64, len: u64) -> io::Result<()> {
        if self.file_system().allocate(&self.file, offset, len)? {
            return Ok(());
        }
        if self.file.metadata()?.len() < offset + len {
            self.file.set_len(offset + len)?;
        }
        if self.file_system().has(Feature::Overwrite) {
            self.fill_holes(offset, offset + len)
        } else {
            // The next write would need new blocks again.
            Ok(())
        }
    }

    /// Writes zeros to the blocks of a range that read as zeros, because they may be holes.
    fn fill_holes(&self, start: u64, end: u64) -> io::Result<()> {
        let mut buffer = [0; PIECE_BYTES];
        for offset in (start..end).step_by(PIECE_BYTES) {
            let piece = &mut buffer[..(end - offset).min(PIECE_BYTES as u64) as usize];
            self.file.read_exact_at(piece, offset)?;
            let offsets = (offset..).step_by(BLOCK_SIZE);
            for (offset, block) in offsets.zip(piece.chunks(BLOCK_SIZE)) {
                if block == [0; BLOCK_SIZE] {
                    self.file.write_all_at(block, offset)?;
                }
            }
        }
        Ok(())
    }

    fn error(&self, call: &'static str, offset: Option<u64>, error: io::Error) -> DiskError {
        DiskError::from_io(&self.name, call, offset, error)
    }

    /// An error is final, like that of a sync: the kernel may have dropped the pages.
    fn writeback(&self, offset: u64, len: u64, step: Writeback) -> Result<(), DiskError> {
        assert_block_aligned(offset, len);
        let mut poisoned = self.lock("begin sync")?;
        let call = || mmap::writeback(&self.file, offset, len, step);
        let file_system = self.file_system();
        let done = match step {
            Writeback::Start => file_system.attempt(Feature::Writeback, call).map(drop),
            // No error may pass for a missing feature here, because the next sync would not repeat it.
            Writeback::Await if file_system.has(Feature::Writeback) => call(),
            Writeback::Await => Ok(()),
        };
        done.map_err(|e| {
            *poisoned = true;
            self.error("begin sync", Some(offset), e)
        })
    }

    /// Locks the file for a change; fails if it is poisoned.
    fn lock(&self, call: &'static str) -> Result<MutexGuard<'_, bool>, DiskError> {
        // No call leaves the value in a partly changed state, even if it panics.
        let poisoned = self.poisoned.lock();
        let poisoned = poisoned.unwrap_or_else(PoisonError::into_inner);
        check_poisoned(&self.name, call, *poisoned)?;
        Ok(poisoned)
    }
}

impl PageFile for RealPageFile {
    fn map(&self) -> &MemoryMap {
        self.mapping.map()
    }

    fn len(&self) -> Result<u64, DiskError> {
        let metadata = self.file.metadata();
        Ok(metadata.map_err(|e| self.error("stat", None, e))?.len())
    }

    fn allocate(&self, offset: u64, len: u64) -> Result<(), DiskError> {
        assert_block_aligned(offset, len);
        self.mapping.assert_inside(offset, len);
        let _lock = self.lock("allocate")?;
        let result = self.allocate_blocks(offset, len);
        result.map_err(|e| self.error("allocate", Some(offset), e))
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        assert_block_aligned(offset, bytes.len() as u64);
        self.mapping.assert_inside(offset, bytes.len() as u64);
        let mut poisoned = self.lock("write")?;
        let offsets = (offset..).step_by(PIECE_BYTES);
        for (offset, piece) in offsets.zip(bytes.chunks(PIECE_BYTES)) {
            self.file.write_all_at(piece, offset).map_err(|e| {
                let error = self.error("write", Some(offset), e);
                // After a write that failed because the file system was full, the file can still be
                // written. Any other error is final.
                *poisoned = !matches!(error.kind, DiskErrorKind::NoSpace);
                error
            })?;
        }
        if let Some(lock) = self.memory_lock.get() {
            let len = bytes.len() as u64;
            lock.grow(&self.mapping, offset + len);
            self.mapping
                .populate_locked(offset, lock.covered(offset, len));
        }
        Ok(())
    }

    fn start_writeback(&self, offset: u64, len: u64) -> Result<(), DiskError> {
        self.writeback(offset, len, Writeback::Start)
    }

    fn await_writeback(&self, offset: u64, len: u64) -> Result<(), DiskError> {
        self.writeback(offset, len, Writeback::Await)
    }

    fn will_need(&self, offset: u64, len: u64) {
        let end = offset.saturating_add(len);
        for start in (offset..end).step_by(READ_BYTES) {
            let piece = (end - start).min(READ_BYTES as u64);
            self.mapping.will_need(start, piece);
        }
    }

    fn evict(&self, offset: u64, len: u64) {
        self.mapping.release(offset, len);
        // Where this call matters for durability, `DirectFile::open` has tried it.
        let _ = fadvise(&self.file, offset, len.try_into().ok(), Advice::DontNeed);
    }

    fn keep_in_memory(&self, bytes_max: u64, report: fn(u64, Option<io::Error>)) {
        let _no_changes = self.lock("lock");
        let lock = self
            .memory_lock
            .get_or_init(|| MemoryLock::new(bytes_max, report));
        let mut end = 0;
        while let Ok(start) = seek(&self.file, SeekFrom::Data(end))
            && let Ok(hole) = seek(&self.file, SeekFrom::Hole(start))
            && hole > end
        {
            end = hole;
            lock.grow(&self.mapping, end);
            for offset in (start..end).step_by(LOAD_BYTES) {
                let len = lock.covered(offset, (end - offset).min(LOAD_BYTES as u64));
                self.will_need(offset, len);
                self.mapping.populate_locked(offset, len);
            }
        }
    }

    fn is_cached(&self, offset: u64, len: u64) -> bool {
        self.mapping.is_cached(offset, len)
    }

    fn load(&self, offset: u64, len: u64) -> bool {
        // A read through the map would end the process if the device failed.
        let mut blocks = (offset..offset + len).step_by(BLOCK_SIZE);
        self.mapping.populate(offset, len)
            || blocks.all(|block| self.file.read_exact_at(&mut [0], block).is_ok())
    }

    fn read_device(&self, offset: u64, into: &mut AlignedBuf) -> Result<(), DiskError> {
        assert_block_aligned(offset, into.len() as u64);
        if self.file_system().has(Feature::DirectIo) {
            return self.direct.read(offset, into);
        }
        // The kernel evicts no page that is locked. If it refuses to change the lock, only the
        // scrub's view of these pages, or their place in memory, is at stake.
        let len = into.len() as u64;
        let locked = self.memory_lock.get().map(|lock| lock.covered(offset, len));
        let unlocked =
            locked.filter(|len| *len > 0 && self.mapping.set_locked(offset, *len, false).is_ok());
        self.evict(offset, len);
        let read = self.direct.read(offset, into);
        if let Some(len) = unlocked
            && self.mapping.set_locked(offset, len, true).is_ok()
        {
            self.mapping.populate_locked(offset, len);
        }
        read
    }

    fn sync(&self) -> Result<(), DiskError> {
        let mut poisoned = self.lock("sync")?;
        // A failed sync is never repeated: the next one may succeed although data was lost.
        fdatasync(&self.file).map_err(|e| {
            *poisoned = true;
            self.error("sync", None, e.into())
        })
    }

    fn punch(&self, offset: u64, len: u64) -> Result<(), DiskError> {
        assert_block_aligned(offset, len);
        self.mapping.assert_inside(offset, len);
        let _lock = self.lock("punch")?;
        let punch = || allocate(&self.file, offset, len, true);
        let result = self.file_system().attempt(Feature::Punch, punch).map(drop);
        result.map_err(|e| self.error("punch", Some(offset), e))
    }

    fn can_punch(&self) -> bool {
        self.file_system().has(Feature::Punch)
    }

    fn truncate(&self, len: u64) -> Result<(), DiskError> {
        self.mapping.assert_inside(0, len);
        let _lock = self.lock("truncate")?;
        self.file
            .set_len(len)
            .map_err(|e| self.error("truncate", Some(len), e))
    }

    fn free_bytes(&self) -> Result<u64, DiskError> {
        self.file_system()
            .free_bytes(&self.file)
            .map_err(|e| self.error("statvfs", None, e))
    }

    fn allocated_bytes(&self) -> Result<u64, DiskError> {
        allocated_bytes(&self.file).map_err(|e| self.error("stat", None, e))
    }
}
