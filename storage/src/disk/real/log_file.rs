//! A log segment on the real disk.

use super::device::writes_without_flush;
use super::direct_file::DirectFile;
use super::file_system::Feature;
use super::write::write_fully;
use crate::disk::aligned::{AlignedBuf, BLOCK_SIZE, assert_block_aligned};
use crate::disk::api::LogFile;
use crate::disk::error::{DiskError, check_poisoned, is_unsupported};
use crate::disk::ring::Ring;
use rustix::fs::fdatasync;
use rustix::io::{ReadWriteFlags, pwrite, pwritev2, retry_on_intr};
use std::fs::TryLockError;
use std::io::{self, IoSlice};
use std::sync::{Arc, Mutex, PoisonError};

/// Number of zero blocks written at once to a new log segment that is needed soon.
const ZERO_BLOCKS: usize = 256;
/// The same for a segment that is not needed soon. A sync of the log waits for such a write if both
/// arrive at the same time.
const SMALL_ZERO_BLOCKS: usize = 16;

/// What the segments of a log share.
#[derive(Clone, Default)]
pub(super) struct LogAccess {
    /// The ring for durable writes, if io_uring may be used. The log has one write in flight, so no
    /// thread ever waits for this lock.
    pub(super) ring: Option<Arc<Mutex<Ring>>>,
    /// Whether to assume that the device needs flushes; `None` asks the kernel.
    pub(super) needs_flush: Option<bool>,
    /// See [`RealDisk::on_wait`](super::RealDisk::on_wait).
    pub(super) on_wait: Option<fn(&str)>,
}

/// The result of one write.
struct Written {
    /// How many bytes were written.
    len: usize,
    /// Whether the write had the flag `RWF_DSYNC`; otherwise a sync has to follow.
    has_flag: bool,
}

/// A log segment.
pub(super) struct RealLogFile {
    name: String,
    direct: DirectFile,
    access: LogAccess,
    /// Whether a durable write needs a flush of the device's cache. For a write of the ring with `RWF_DSYNC`, a thread
    /// of the kernel would issue that flush, and wait for milliseconds on a busy core. So this thread syncs instead.
    needs_flush: bool,
    poisoned: bool,
}

impl RealLogFile {
    pub(super) fn new(name: &str, direct: DirectFile, access: LogAccess) -> RealLogFile {
        // Each segment is checked, because a link may lead to another file system.
        direct.file_system().check_durable_writes(direct.file());
        let ask_kernel = || !writes_without_flush(direct.file());
        RealLogFile {
            name: name.to_owned(),
            needs_flush: access.needs_flush.unwrap_or_else(ask_kernel),
            direct,
            access,
            poisoned: false,
        }
    }

    fn error(&self, call: &'static str, offset: Option<u64>, error: io::Error) -> DiskError {
        DiskError::from_io(&self.name, call, offset, error)
    }

    fn check_poisoned(&self, call: &'static str) -> Result<(), DiskError> {
        check_poisoned(&self.name, call, self.poisoned)
    }

    /// Writes `bytes` at `offset`. If `durable` is set, they are on stable storage on return.
    fn write(&mut self, offset: u64, bytes: &[u8], durable: bool) -> Result<(), DiskError> {
        self.check_poisoned("write")?;
        let written = self.write_all(offset, bytes, durable);
        written.map_err(|(call, e)| {
            self.poisoned = true;
            self.error(call, Some(offset), e)
        })
    }

    /// Does the work of [`RealLogFile::write`]. An error comes with the name of the failed call.
    fn write_all(
        &self,
        offset: u64,
        bytes: &[u8],
        durable: bool,
    ) -> Result<(), (&'static str, io::Error)> {
        let mut is_synced = true;
        let pieces = write_fully(bytes.len(), |from| {
            let offset = offset + from as u64;
            let bytes = &bytes[from..];
            if durable && let Some(written) = self.write_batch(offset, bytes)? {
                is_synced &= written.has_flag;
                return Ok(written.len);
            }
            is_synced = false;
            let write = |file: &_| Ok(retry_on_intr(|| pwrite(file, bytes, offset))?);
            self.direct.transfer(write)
        });
        let pieces = pieces.map_err(|e| ("write", e))?;
        // A short write may have returned before its bytes were durable.
        if durable && (pieces > 1 || !is_synced) {
            fdatasync(self.direct.file()).map_err(|e| ("sync", e.into()))?;
        }
        Ok(())
    }

    /// Issues a single write for a batch, through the ring or with `RWF_DSYNC`. Returns `None` if the system has
    /// neither.
    fn write_batch(&self, offset: u64, bytes: &[u8]) -> io::Result<Option<Written>> {
        let file = self.direct.file();
        let file_system = self.direct.file_system();
        if let Some(ring) = &self.access.ring {
            let has_flag = file_system.has(Feature::DurableWrite) && !self.needs_flush;
            let flags = if has_flag {
                ReadWriteFlags::DSYNC
            } else {
                ReadWriteFlags::empty()
            };
            let mut ring = ring.lock().unwrap_or_else(PoisonError::into_inner);
            match ring.write(file, offset, bytes, flags) {
                Err(error) if was_not_started(&error) || is_unsupported(&error) => {}
                result => return result.map(|len| Some(Written { len, has_flag })),
            }
        }
        file_system.attempt(Feature::DurableWrite, || {
            let slices = [IoSlice::new(bytes)];
            let write = || pwritev2(file, &slices, offset, ReadWriteFlags::DSYNC);
            Ok(Written {
                len: retry_on_intr(write)?,
                has_flag: true,
            })
        })
    }

    /// Locks the file until it is closed; waits if another process has the lock.
    ///
    /// A process can end while the disk still executes a write that it has submitted to io_uring.
    /// That write could change the file after the next process has read it, or replace entries that
    /// the next process has acknowledged. The kernel closes the file only after the write, so the
    /// lock lasts as long as the danger. A process that uses no ring takes the lock, too, because
    /// its predecessor may have used one.
    fn lock(&self) -> Result<(), DiskError> {
        let file = self.direct.file();
        let locked = match file.try_lock() {
            Err(TryLockError::WouldBlock) => {
                if let Some(report) = self.access.on_wait {
                    report(&self.name);
                }
                loop {
                    match file.lock() {
                        Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                        locked => break locked,
                    }
                }
            }
            locked => locked.map_err(io::Error::from),
        };
        locked.map_err(|e| self.error("lock", None, e))
    }

    /// Writes zeros to the first `len` bytes. If the disk has no space for them, this fails,
    /// usually before anything is written. For `pace`, see `Disk::create_log`.
    pub(super) fn fill_with_zeros(
        &mut self,
        len: u64,
        pace: &mut dyn FnMut(u64) -> bool,
    ) -> Result<(), DiskError> {
        let file = self.direct.file();
        let file_system = self.direct.file_system();
        let checked = file_system.check_headroom(file, len);
        // If the file system cannot allocate, the writes below do.
        let allocated = checked.and_then(|()| file_system.allocate(file, 0, len));
        allocated.map_err(|e| self.error("allocate", None, e))?;
        let zeros = AlignedBuf::new(ZERO_BLOCKS);
        let mut offset = 0;
        while offset < len {
            let blocks = if pace(offset) {
                ZERO_BLOCKS
            } else {
                SMALL_ZERO_BLOCKS
            };
            let count = ((blocks * BLOCK_SIZE) as u64).min(len - offset) as usize;
            self.write(offset, &zeros[..count], false)?;
            offset += count as u64;
        }
        Ok(())
    }
}

/// Returns whether io_uring has given up on a write for a reason of its own, for example because it
/// may not start a thread for it. The disk has not failed then, so the write may be issued again.
fn was_not_started(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(libc::EAGAIN | libc::EINTR | libc::ECANCELED)
    )
}

impl LogFile for RealLogFile {
    fn write_durable(&mut self, offset: u64, blocks: &AlignedBuf) -> Result<(), DiskError> {
        assert_block_aligned(offset, blocks.len() as u64);
        self.write(offset, blocks, true)
    }

    fn read(&self, offset: u64, into: &mut AlignedBuf) -> Result<(), DiskError> {
        assert_block_aligned(offset, into.len() as u64);
        self.direct.read(offset, into)
    }

    fn sync(&mut self) -> Result<(), DiskError> {
        self.check_poisoned("sync")?;
        self.lock()?;
        // A failed sync is never repeated: the next one may succeed although data was lost.
        fdatasync(self.direct.file()).map_err(|e| {
            self.poisoned = true;
            self.error("sync", None, e.into())
        })?;
        self.direct.drop_cached()
    }

    fn len(&self) -> Result<u64, DiskError> {
        let metadata = self.direct.file().metadata();
        Ok(metadata.map_err(|e| self.error("stat", None, e))?.len())
    }
}
