//! The calls that a disk offers.
#![forbid(unsafe_code)]

use super::aligned::AlignedBuf;
use super::error::DiskError;
use super::mmap::MemoryMap;
use std::sync::Arc;

/// One directory that holds the files of one server. Names are plain file names.
pub trait Disk: Send + Sync + 'static {
    /// Creates a log segment of `len` bytes. All blocks are written with zeros, and both they and
    /// the directory entry are durable on return.
    ///
    /// Before each write, `pace` receives the number of bytes that were written. It may pause, so
    /// that other writes to the disk do not have to wait, and returns whether the segment is needed
    /// soon. If not, the next write is a small one.
    ///
    /// A lack of file descriptors is reported as a lack of space.
    fn create_log(
        &self,
        name: &str,
        len: u64,
        pace: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Box<dyn LogFile>, DiskError>;
    /// Opens a log segment for direct reads and durable direct writes.
    fn open_log(&self, name: &str) -> Result<Box<dyn LogFile>, DiskError>;
    /// Opens the page file, creating it empty if absent, and maps `address_space` bytes of
    /// addresses. The map keeps its address while the file is open. It is smaller if the process
    /// lacks the addresses, but covers the file. The file must not grow beyond its map.
    fn open_pages(&self, name: &str, address_space: u64) -> Result<Arc<dyn PageFile>, DiskError>;
    /// Opens a file that only occupies space, creating it empty if absent. The file must not grow
    /// beyond `bytes_max`.
    fn open_spare(&self, name: &str, bytes_max: u64) -> Result<Arc<dyn SpareFile>, DiskError>;
    /// Reads a whole small file; returns `None` if it does not exist. Refuses files over `max`
    /// bytes.
    fn read_small(&self, name: &str, max: usize) -> Result<Option<Vec<u8>>, DiskError>;
    /// Replaces a small file atomically and durably (temporary file, sync, rename, sync of the
    /// directory).
    fn write_small(&self, name: &str, bytes: &[u8]) -> Result<(), DiskError>;
    /// Returns the names of all files, sorted.
    fn list(&self) -> Result<Vec<String>, DiskError>;
    /// Renames a file, replacing the target; durable only after [`Disk::sync_dir`].
    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError>;
    /// Removes a file; durable only after [`Disk::sync_dir`].
    fn remove(&self, name: &str) -> Result<(), DiskError>;
    /// Makes creations, renames and removals durable.
    fn sync_dir(&self) -> Result<(), DiskError>;
    /// Returns the bytes that are still available to this server on the file system; `u64::MAX` if
    /// the file system does not report them.
    fn free_bytes(&self) -> Result<u64, DiskError>;
}

/// An amount of I/O. A volume may limit both of these.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct IoWork {
    /// The requests to the device.
    pub operations: u64,
    /// Their size.
    pub bytes: u64,
}

/// The pace of [`Disk::create_log`] without pauses.
pub fn at_once(_written: u64) -> bool {
    true
}

/// A preallocated segment of the log.
#[expect(
    clippy::len_without_is_empty,
    reason = "the call can fail, and no caller needs it"
)]
pub trait LogFile: Send {
    /// Writes `blocks` at `offset`, and returns when all of it is durable. `offset` is a multiple
    /// of [`super::BLOCK_SIZE`]. After an error the contents of the range are undefined, and the
    /// file refuses further writes: a repeated sync may succeed although data was lost.
    fn write_durable(&mut self, offset: u64, blocks: &AlignedBuf) -> Result<(), DiskError>;
    /// Fills `into` with the bytes at `offset`, a multiple of [`super::BLOCK_SIZE`]. Reads from the
    /// device, not from the page cache.
    fn read(&self, offset: u64, into: &mut AlignedBuf) -> Result<(), DiskError>;
    /// Waits until no write of an earlier process is in progress, and makes durable whatever that
    /// process left in the page cache. Must be called once, before anything is written, and before
    /// recovery reads the file. From then on, the same call of any other opener of the file waits
    /// until this one has closed it.
    fn sync(&mut self) -> Result<(), DiskError>;
    /// Returns the size in bytes.
    fn len(&self) -> Result<u64, DiskError>;
}

/// The file of the tree: one thread writes it, and all threads read it through its map.
#[expect(
    clippy::len_without_is_empty,
    reason = "the call can fail, and no caller needs it"
)]
pub trait PageFile: Send + Sync {
    /// Returns the read-only map of the file.
    fn map(&self) -> &MemoryMap;
    /// Returns the size in bytes.
    fn len(&self) -> Result<u64, DiskError>;
    /// Allocates the blocks of the range, growing the file if needed, so that neither a write nor a
    /// read through the map can fail later for lack of space. A copy-on-write file system cannot
    /// promise that: see [`SpareFile::wanted_back`].
    fn allocate(&self, offset: u64, len: u64) -> Result<(), DiskError>;
    /// Writes bytes at an offset. They are visible through the map on return, but durable only
    /// after `sync`. Offset and length are multiples of [`super::BLOCK_SIZE`].
    fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError>;
    /// Asks the device to start writing out the range, so that a later `sync` has little left to do
    /// and the syncs of other files do not wait for it. Guarantees nothing.
    fn start_writeback(&self, offset: u64, len: u64) -> Result<(), DiskError>;
    /// Waits until the device has taken what [`PageFile::start_writeback`] has begun in the range.
    /// Guarantees nothing either.
    fn await_writeback(&self, _offset: u64, _len: u64) -> Result<(), DiskError> {
        Ok(())
    }
    /// Fills `into` from the device, not from the page cache. After a failed sync the cache
    /// continues to show bytes that the device never received, even to a restarted process.
    /// Therefore code that decides at open which checkpoint is durable must first sync and then
    /// read the meta pages with this call.
    fn read_device(&self, offset: u64, into: &mut AlignedBuf) -> Result<(), DiskError>;
    /// Asks the device to start reading the parts of the range that are not in memory, without
    /// waiting. This is only a hint, and has no effect outside the file.
    fn will_need(&self, _offset: u64, _len: u64) {}

    /// Asks the kernel to drop the range from memory, so that the next reads come from the device.
    /// Bytes that are not written yet stay.
    fn evict(&self, _offset: u64, _len: u64) {}

    /// Reads the file into memory and keeps it there as it grows, but only its first `bytes_max`
    /// bytes. If some part is left out, `report` is called once: with the bytes that are kept, and
    /// with the kernel's refusal if that is the reason.
    fn keep_in_memory(&self, _bytes_max: u64, _report: fn(u64, Option<std::io::Error>)) {}

    /// Returns whether a read of the range through the map would not wait for the device; `true` if
    /// that is unknown.
    fn is_cached(&self, offset: u64, len: u64) -> bool;

    /// Waits until the range is in memory; returns `false` if it cannot be read.
    fn load(&self, offset: u64, len: u64) -> bool;
    /// Makes all earlier writes durable. After an error the file refuses every further call.
    fn sync(&self) -> Result<(), DiskError>;
    /// Returns the blocks of the range to the file system; the range then reads as zeros. If no
    /// block of the file system is free, this may fail for lack of space.
    /// If the file system has no holes, nothing changes.
    fn punch(&self, offset: u64, len: u64) -> Result<(), DiskError>;
    /// Returns `false` once [`PageFile::punch`] has found that the file system has no holes.
    fn can_punch(&self) -> bool {
        true
    }
    /// Truncates the file to `len` bytes. No thread may read the map above `len` until the file has
    /// grown again.
    fn truncate(&self, len: u64) -> Result<(), DiskError>;
    /// Returns the total size of the blocks that the file occupies, in bytes.
    fn allocated_bytes(&self) -> Result<u64, DiskError>;
    /// See [`Disk::free_bytes`].
    fn free_bytes(&self) -> Result<u64, DiskError>;
}

/// A file whose blocks are kept for other files; its bytes have no meaning.
pub trait SpareFile: Send + Sync {
    /// Returns how many bytes at the start of the file have blocks.
    fn held(&self) -> Result<u64, DiskError>;
    /// Allocates `len` more bytes after the first `held`. Both are multiples of
    /// [`super::BLOCK_SIZE`].
    fn grow(&self, held: u64, len: u64) -> Result<(), DiskError>;
    /// Returns how many of its bytes the file should free now, a multiple of [`super::BLOCK_SIZE`]. A
    /// copy-on-write file system needs free space even to overwrite blocks, so a write of the log
    /// would fail if the file waited until the disk is full.
    fn wanted_back(&self) -> Result<u64, DiskError> {
        Ok(0)
    }
    /// Frees all but the first `len` bytes.
    fn truncate(&self, len: u64) -> Result<(), DiskError>;
}
