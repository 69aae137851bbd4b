//! A file that bypasses the page cache where the file system allows that.

use super::file_system::{Feature, FileSystem};
use crate::disk::error::{DiskError, DiskErrorKind, is_unsupported};
use rustix::fs::{Advice, OFlags, fadvise, fcntl_getfl, fcntl_setfl};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A file whose reads show what is on the device.
///
/// After a failed sync, the page cache keeps bytes that the device never received. Direct reads
/// bypass them. Without direct I/O, the cached bytes are dropped before the first read.
pub(super) struct DirectFile {
    name: String,
    file: File,
    file_system: Arc<FileSystem>,
    is_direct: AtomicBool,
}

impl DirectFile {
    /// Opens the file `name` with `open`, which receives additional flags.
    pub(super) fn open(
        name: &str,
        file_system: &Arc<FileSystem>,
        open: impl Fn(OFlags) -> io::Result<File>,
    ) -> Result<DirectFile, DiskError> {
        // Without `attempt`, because the error may have another cause. Then both calls fail.
        let opened = match open(OFlags::DIRECT) {
            Err(e) if is_unsupported(&e) => open(OFlags::empty()).map(|file| (file, false)),
            other => other.map(|file| (file, true)),
        };
        let (file, is_direct) = opened.map_err(|e| DiskError::from_io(name, "open", None, e))?;
        let file = DirectFile {
            name: name.to_owned(),
            file,
            file_system: Arc::clone(file_system),
            is_direct: AtomicBool::new(is_direct),
        };
        file.drop_cached()?;
        if !is_direct {
            file_system.set_missing(Feature::DirectIo);
        }
        Ok(file)
    }

    pub(super) fn file(&self) -> &File {
        &self.file
    }

    pub(super) fn file_system(&self) -> &Arc<FileSystem> {
        &self.file_system
    }

    /// Makes the next reads come from the device. This does not affect bytes that still wait to be
    /// written, so call it after a sync.
    pub(super) fn drop_cached(&self) -> Result<(), DiskError> {
        if self.is_direct.load(Ordering::Relaxed) {
            return Ok(());
        }
        fadvise(&self.file, 0, None, Advice::DontNeed)
            .map_err(|_| DiskError::new(&self.name, "open", None, DiskErrorKind::NoDirectIo))
    }

    /// Fills `into` with the bytes at `offset`.
    pub(super) fn read(&self, offset: u64, into: &mut [u8]) -> Result<(), DiskError> {
        self.transfer(|file| file.read_exact_at(into, offset))
            .map_err(|e| DiskError::from_io(&self.name, "read", Some(offset), e))
    }

    /// Makes a read or a write. Some file systems accept `O_DIRECT`, but refuse the transfer, because
    /// their blocks are larger than ours. It is then repeated through the page cache.
    pub(super) fn transfer<T>(
        &self,
        mut call: impl FnMut(&File) -> io::Result<T>,
    ) -> io::Result<T> {
        match call(&self.file) {
            Err(e) if is_unsupported(&e) && self.is_direct.swap(false, Ordering::Relaxed) => {
                fcntl_setfl(&self.file, fcntl_getfl(&self.file)? - OFlags::DIRECT)?;
                fadvise(&self.file, 0, None, Advice::DontNeed)?;
                self.file_system.set_missing(Feature::DirectIo);
                call(&self.file)
            }
            other => other,
        }
    }
}
