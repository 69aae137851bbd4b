//! The real disk: one directory of a Linux file system.

#![forbid(unsafe_code)]

mod log_file;
mod page_file;
#[cfg(test)]
mod tests;
mod write;

use super::aligned::assert_block_aligned;
use super::api::{Disk, LogFile, PageFile};
use super::error::{DiskError, DiskErrorKind};
use super::ring::Ring;
use log_file::{LogAccess, RealLogFile};
use page_file::RealPageFile;
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags};
use std::fs::{DirBuilder, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// Suffix of the temporary name under which a file is written until it is complete.
const TEMPORARY: &str = ".tmp";
/// A directory of a real file system.
///
/// Files are opened relative to the open directory, not by path. So the server continues to use
/// this directory even if it is moved, or if another directory takes its path.
pub struct RealDisk {
    /// The directory's path when it was opened; for messages.
    path: PathBuf,
    directory: File,
    log_access: LogAccess,
}

impl RealDisk {
    /// Opens the directory, creating it with mode 0700 if it is absent.
    pub fn open(path: &Path) -> Result<RealDisk, DiskError> {
        let exists = path
            .try_exists()
            .map_err(|e| directory_error(path, "open", e))?;
        if !exists {
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(path)
                .map_err(|e| directory_error(path, "create", e))?;
        }
        Self::open_existing(path)
    }

    /// Opens an existing directory.
    pub fn open_existing(path: &Path) -> Result<RealDisk, DiskError> {
        let directory = File::open(path).map_err(|e| directory_error(path, "open", e))?;
        Self::in_directory(path, directory)
    }

    /// Uses a directory that is already open; `path` names it in messages.
    pub fn in_directory(path: &Path, directory: File) -> Result<RealDisk, DiskError> {
        let metadata = directory
            .metadata()
            .map_err(|e| directory_error(path, "open", e))?;
        if !metadata.is_dir() {
            let error = io::Error::from(io::ErrorKind::NotADirectory);
            return Err(directory_error(path, "open", error));
        }
        Ok(RealDisk {
            path: path.to_owned(),
            directory,
            log_access: LogAccess::default(),
        })
    }

    /// Makes the durable writes of the log go through `ring` instead of a plain system call.
    pub fn with_ring(mut self, ring: Ring) -> RealDisk {
        self.log_access.ring = Some(Arc::new(Mutex::new(ring)));
        self
    }

    /// Sets the function that receives the name of a log segment before [`LogFile::sync`] waits for
    /// a write of an earlier process to that segment.
    pub fn on_wait(mut self, report: fn(&str)) -> RealDisk {
        self.log_access.on_wait = Some(report);
        self
    }

    /// Returns the directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Opens a file in the directory; only its owner can access a newly created file.
    fn open_at(&self, name: &str, flags: OFlags) -> io::Result<File> {
        assert_file_name(name);
        let mode = Mode::RUSR | Mode::WUSR;
        let flags = flags | OFlags::CLOEXEC;
        let open = || rustix::fs::openat(&self.directory, name, flags, mode);
        Ok(File::from(rustix::io::retry_on_intr(open)?))
    }

    fn open_existing_file(&self, name: &str, flags: OFlags) -> Result<File, DiskError> {
        self.open_at(name, OFlags::RDWR | flags)
            .map_err(|e| open_error(name, flags, e))
    }

    /// Creates a temporary file for `name`; truncates one left by an earlier attempt.
    fn create_temporary(&self, name: &str, flags: OFlags) -> Result<(File, String), DiskError> {
        assert!(
            !name.ends_with(TEMPORARY),
            "{name:?} names a temporary file"
        );
        let temporary = format!("{name}{TEMPORARY}");
        let create = OFlags::RDWR | OFlags::CREATE | OFlags::TRUNC;
        match self.open_at(&temporary, create | flags) {
            Ok(file) => Ok((file, temporary)),
            Err(e) => Err(open_error(name, flags, e)),
        }
    }

    /// Renames a complete, synced temporary file to its final name.
    fn publish(&self, temporary: &str, name: &str) -> Result<(), DiskError> {
        self.rename_at(temporary, name)
            .map_err(|e| DiskError::from_io(name, "rename", None, e))?;
        self.sync_dir()
    }

    fn rename_at(&self, from: &str, to: &str) -> io::Result<()> {
        assert_file_name(from);
        assert_file_name(to);
        let directory = &self.directory;
        Ok(rustix::fs::renameat(directory, from, directory, to)?)
    }

    fn remove_at(&self, name: &str) -> io::Result<()> {
        assert_file_name(name);
        Ok(rustix::fs::unlinkat(
            &self.directory,
            name,
            AtFlags::empty(),
        )?)
    }
}

impl Disk for RealDisk {
    fn create_log(
        &self,
        name: &str,
        len: u64,
        pace: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Box<dyn LogFile>, DiskError> {
        assert_block_aligned(0, len);
        let created = self.create_temporary(name, OFlags::DIRECT);
        let (file, temporary) = created.map_err(no_descriptor_as_no_space)?;
        let mut log = RealLogFile::new(name, file, self.log_access.clone());
        let filled = log.fill_with_zeros(len, pace);
        if let Err(e) = filled.and_then(|()| log.sync()) {
            // Removes the file to free its blocks. An error does not matter: the next attempt
            // truncates the file.
            drop(self.remove_at(&temporary));
            return Err(e);
        }
        self.publish(&temporary, name)?;
        Ok(Box::new(log))
    }

    fn open_log(&self, name: &str) -> Result<Box<dyn LogFile>, DiskError> {
        let file = self.open_existing_file(name, OFlags::DIRECT)?;
        let access = self.log_access.clone();
        Ok(Box::new(RealLogFile::new(name, file, access)))
    }

    fn open_pages(&self, name: &str, address_space: u64) -> Result<Arc<dyn PageFile>, DiskError> {
        let error = |call, e| DiskError::from_io(name, call, None, e);
        let create_new = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL;
        let file = match self.open_at(name, create_new) {
            Ok(file) => {
                self.sync_dir()?;
                file
            }
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => {
                self.open_existing_file(name, OFlags::empty())?
            }
            Err(e) => return Err(error("create", e)),
        };
        let direct = self.open_existing_file(name, OFlags::DIRECT)?;
        Ok(Arc::new(RealPageFile::new(
            name,
            file,
            direct,
            address_space,
        )?))
    }

    fn read_small(&self, name: &str, max: usize) -> Result<Option<Vec<u8>>, DiskError> {
        let error = |e| DiskError::from_io(name, "read", None, e);
        let file = match self.open_at(name, OFlags::RDONLY) {
            Ok(file) => file,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(error(e)),
        };
        let mut bytes = Vec::new();
        let limit = (max as u64).saturating_add(1);
        file.take(limit).read_to_end(&mut bytes).map_err(error)?;
        if bytes.len() > max {
            let kind = DiskErrorKind::BadSize(bytes.len() as u64);
            return Err(DiskError::new(name, "read", None, kind));
        }
        Ok(Some(bytes))
    }

    fn write_small(&self, name: &str, bytes: &[u8]) -> Result<(), DiskError> {
        let (mut file, temporary) = self.create_temporary(name, OFlags::empty())?;
        file.write_all(bytes)
            .map_err(|e| DiskError::from_io(name, "write", None, e))?;
        file.sync_all()
            .map_err(|e| DiskError::from_io(name, "sync", None, e))?;
        self.publish(&temporary, name)
    }

    fn list(&self) -> Result<Vec<String>, DiskError> {
        let error = |e: rustix::io::Errno| directory_error(&self.path, "list", e.into());
        let mut names = Vec::new();
        for entry in Dir::read_from(&self.directory).map_err(error)? {
            let entry = entry.map_err(error)?;
            // Includes symbolic links, because a file of the store may be behind one. Also includes
            // entries of unknown type, because some file systems do not report types.
            if !matches!(
                entry.file_type(),
                FileType::RegularFile | FileType::Symlink | FileType::Unknown
            ) {
                continue;
            }
            // Ignores names that are not valid text, and unfinished files.
            if let Ok(name) = entry.file_name().to_str()
                && !name.ends_with(TEMPORARY)
                && name != "."
                && name != ".."
            {
                names.push(name.to_owned());
            }
        }
        names.sort();
        Ok(names)
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.rename_at(from, to)
            .map_err(|e| DiskError::from_io(from, "rename", None, e))
    }

    fn remove(&self, name: &str) -> Result<(), DiskError> {
        self.remove_at(name)
            .map_err(|e| DiskError::from_io(name, "remove", None, e))
    }

    fn sync_dir(&self) -> Result<(), DiskError> {
        self.directory
            .sync_all()
            .map_err(|e| directory_error(&self.path, "sync", e))
    }

    fn free_bytes(&self) -> Result<u64, DiskError> {
        let found = rustix::fs::fstatvfs(&self.directory)
            .map_err(|e| directory_error(&self.path, "statvfs", e.into()))?;
        Ok(found.f_bavail.saturating_mul(found.f_frsize))
    }
}

/// Checks that a name refers to a file directly in the directory.
fn assert_file_name(name: &str) {
    assert!(
        !name.is_empty() && !name.contains('/') && name != "." && name != "..",
        "{name:?} is not a plain file name"
    );
}

fn open_error(name: &str, flags: OFlags, error: io::Error) -> DiskError {
    // A file system without direct I/O returns one of these two errors.
    let direct = flags.contains(OFlags::DIRECT)
        && matches!(error.raw_os_error(), Some(libc::EINVAL | libc::EOPNOTSUPP));
    let mut error = DiskError::from_io(name, "open", None, error);
    if direct {
        error.kind = DiskErrorKind::NoDirectIo;
    }
    error
}

/// Reports a lack of file descriptors as a lack of space. Each segment of the log needs a
/// descriptor, and clients may use all others. The log then does what it does on a full disk: it
/// reuses an old segment, or tries again later.
fn no_descriptor_as_no_space(mut error: DiskError) -> DiskError {
    if let DiskErrorKind::Io(e) = &error.kind
        && matches!(e.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
    {
        error.kind = DiskErrorKind::NoSpace;
    }
    error
}

fn directory_error(path: &Path, call: &'static str, error: io::Error) -> DiskError {
    DiskError::from_io(&path.display().to_string(), call, None, error)
}
