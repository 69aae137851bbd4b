//! A log segment on the real disk.

use super::write::{allocate, write_fully};
use crate::disk::aligned::{AlignedBuf, BLOCK_SIZE, assert_block_aligned};
use crate::disk::api::LogFile;
use crate::disk::error::{DiskError, DiskErrorKind, check_poisoned};
use crate::disk::ring::Ring;
use rustix::fs::{FlockOperation, fdatasync, flock};
use rustix::io::{Errno, ReadWriteFlags, pwrite, pwritev2, retry_on_intr};
use std::fs::File;
use std::io::{self, IoSlice};
use std::os::unix::fs::FileExt;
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
    /// See [`RealDisk::on_wait`](super::RealDisk::on_wait).
    pub(super) on_wait: Option<fn(&str)>,
}

/// A log segment, open for direct I/O.
pub(super) struct RealLogFile {
    name: String,
    file: File,
    access: LogAccess,
    poisoned: bool,
}

impl RealLogFile {
    /// Uses a file that is open for direct I/O.
    pub(super) fn new(name: &str, file: File, access: LogAccess) -> RealLogFile {
        RealLogFile {
            name: name.to_owned(),
            file,
            access,
            poisoned: false,
        }
    }

    fn error(&self, call: &'static str, offset: Option<u64>, error: io::Error) -> DiskError {
        let mut error = DiskError::from_io(&self.name, call, offset, error);
        if let DiskErrorKind::Io(e) = &error.kind
            && e.raw_os_error() == Some(libc::EINVAL)
        {
            error.kind = DiskErrorKind::NoDirectIo;
        }
        error
    }

    fn check_poisoned(&self, call: &'static str) -> Result<(), DiskError> {
        check_poisoned(&self.name, call, self.poisoned)
    }

    /// Writes `bytes` at `offset`. If `durable` is set, they are on stable storage on return.
    fn write(&mut self, offset: u64, bytes: &[u8], durable: bool) -> Result<(), DiskError> {
        self.check_poisoned("write")?;
        let result = write_fully(bytes.len(), |from| {
            self.write_once(offset + from as u64, &bytes[from..], durable)
        });
        let result = match result {
            // A short write may have returned before its bytes were durable.
            Ok(pieces) if durable && pieces > 1 => fdatasync(&self.file).map_err(io::Error::from),
            Ok(_) => Ok(()),
            Err(e) => Err(e),
        };
        result.map_err(|e| {
            self.poisoned = true;
            self.error("write", Some(offset), e)
        })
    }

    /// Issues a single write; returns how many bytes it has written.
    fn write_once(&self, offset: u64, bytes: &[u8], durable: bool) -> io::Result<usize> {
        if !durable {
            return Ok(retry_on_intr(|| pwrite(&self.file, bytes, offset))?);
        }
        if let Some(ring) = &self.access.ring {
            let mut ring = ring.lock().unwrap_or_else(PoisonError::into_inner);
            match ring.write_durable(&self.file, offset, bytes) {
                Err(error) if was_not_started(&error) => {}
                written => return written,
            }
        }
        let slices = [IoSlice::new(bytes)];
        let write = || pwritev2(&self.file, &slices, offset, ReadWriteFlags::DSYNC);
        Ok(retry_on_intr(write)?)
    }

    /// Locks the file until it is closed; waits if another process has the lock.
    ///
    /// A process can end while the disk still executes a write that it has submitted to io_uring.
    /// That write could change the file after the next process has read it, or replace entries that
    /// the next process has acknowledged. The kernel closes the file only after the write, so the
    /// lock lasts as long as the danger. A process that uses no ring takes the lock, too, because
    /// its predecessor may have used one.
    fn lock(&self) -> Result<(), DiskError> {
        let mut locked = flock(&self.file, FlockOperation::NonBlockingLockExclusive);
        if locked == Err(Errno::WOULDBLOCK) {
            if let Some(report) = self.access.on_wait {
                report(&self.name);
            }
            locked = retry_on_intr(|| flock(&self.file, FlockOperation::LockExclusive));
        }
        locked.map_err(|e| self.error("lock", None, e.into()))
    }

    /// Writes zeros to the first `len` bytes. If the disk has no space for them, this fails before
    /// anything is written. For `pace`, see `Disk::create_log`.
    pub(super) fn fill_with_zeros(
        &mut self,
        len: u64,
        pace: &mut dyn FnMut(u64) -> bool,
    ) -> Result<(), DiskError> {
        match allocate(&self.file, 0, len, false) {
            // A file system without this call allocates blocks when they are written.
            Err(e) if e.raw_os_error() == Some(libc::EOPNOTSUPP) => {}
            allocated => allocated.map_err(|e| self.error("allocate", None, e))?,
        }
        let zeros = AlignedBuf::new(ZERO_BLOCKS);
        let mut offset = 0;
        while offset < len {
            let blocks = match pace(offset) {
                true => ZERO_BLOCKS,
                false => SMALL_ZERO_BLOCKS,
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
        self.file
            .read_exact_at(into, offset)
            .map_err(|e| self.error("read", Some(offset), e))
    }

    fn sync(&mut self) -> Result<(), DiskError> {
        self.check_poisoned("sync")?;
        self.lock()?;
        // A failed sync is never repeated: the next one may succeed although data was lost.
        fdatasync(&self.file).map_err(|e| {
            self.poisoned = true;
            self.error("sync", None, e.into())
        })
    }

    fn len(&self) -> Result<u64, DiskError> {
        let metadata = self.file.metadata();
        Ok(metadata.map_err(|e| self.error("stat", None, e))?.len())
    }
}
