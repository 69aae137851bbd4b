//! The real disk: one directory of a Linux file system.

#![forbid(unsafe_code)]

mod address_space;
mod device;
mod direct_file;
mod file_system;
mod log_file;
mod memory_lock;
mod page_file;
mod spare_file;
#[cfg(test)]
mod tests;
mod write;

pub use address_space::MAP_BYTES_MIN;
pub use file_system::Feature;

use super::aligned::assert_block_aligned;
use super::api::{Disk, LogFile, PageFile, SpareFile};
use super::error::{DiskError, DiskErrorKind};
use super::ring::Ring;
use direct_file::DirectFile;
use file_system::FileSystem;
use log_file::{LogAccess, RealLogFile};
use page_file::RealPageFile;
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags};
use spare_file::RealSpareFile;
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
#[derive(Clone)]
pub struct RealDisk {
    /// The directory's path when it was opened; for messages.
    path: PathBuf,
    directory: Arc<File>,
    file_system: Arc<FileSystem>,
    log_access: LogAccess,
}

impl RealDisk {
    /// Opens the directory, creating it with mode 0700 if it is absent.
    pub fn open(path: &Path) -> Result<RealDisk, DiskError> {
        let exists = path
            .try_exists()
            .map_err(|e| directory_error(path, "open", e))?;
        if !exists {
            create_all(path).map_err(|e| directory_error(path, "create", e))?;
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
            file_system: Arc::new(FileSystem::of(&directory)),
            directory: Arc::new(directory),
            log_access: LogAccess::default(),
        })
    }

    /// Makes the durable writes of the log go through `ring` instead of a plain system call.
    pub fn with_ring(mut self, ring: Ring) -> RealDisk {
        self.log_access.ring = Some(Arc::new(Mutex::new(ring)));
        self
    }

    /// Chooses the method of syncing as for a device that does, or does not, need flushes of its cache.
    #[cfg(test)]
    pub(super) fn assuming_flushes(mut self, needs_flush: bool) -> RealDisk {
        self.log_access.needs_flush = Some(needs_flush);
        self
    }

    /// Sets the function that receives the name of a log segment before [`LogFile::sync`] waits for
    /// a write of an earlier process to that segment.
    pub fn on_wait(mut self, report: fn(&str)) -> RealDisk {
        self.log_access.on_wait = Some(report);
        self
    }

    /// Sets the function that is called once for each feature that turns out to be missing, for
    /// this value and its clones. Call this before any file is used.
    pub fn on_missing(self, report: fn(Feature)) -> RealDisk {
        self.file_system.on_missing(report);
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

    /// Opens a file for reading and writing, with direct I/O if possible. Messages call it `name`.
    fn open_direct(&self, name: &str, file: &str, flags: OFlags) -> Result<DirectFile, DiskError> {
        let open = |more| self.open_at(file, OFlags::RDWR | flags | more);
        DirectFile::open(name, &self.file_system, open)
    }

    /// Opens a file for reading and writing. If it is absent, creates it with a durable name.
    fn open_or_create(&self, name: &str) -> Result<File, DiskError> {
        let error = |call, e| DiskError::from_io(name, call, None, e);
        match self.open_at(name, OFlags::RDWR | OFlags::CREATE | OFlags::EXCL) {
            Ok(file) => self.sync_dir().map(|()| file),
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => {
                let opened = self.open_at(name, OFlags::RDWR);
                opened.map_err(|e| error("open", e))
            }
            Err(e) => Err(error("create", e)),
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
        let temporary = temporary_name(name);
        let created = self.open_direct(name, &temporary, OFlags::CREATE | OFlags::TRUNC);
        let file = created.map_err(no_descriptor_as_no_space)?;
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
        let file = self.open_direct(name, name, OFlags::empty())?;
        let access = self.log_access.clone();
        Ok(Box::new(RealLogFile::new(name, file, access)))
    }

    fn open_pages(&self, name: &str, address_space: u64) -> Result<Arc<dyn PageFile>, DiskError> {
        let file = self.open_or_create(name)?;
        let mapping = address_space::map(name, &file, address_space)?;
        let direct = self.open_direct(name, name, OFlags::empty())?;
        Ok(Arc::new(RealPageFile::new(name, file, direct, mapping)))
    }

    fn open_spare(&self, name: &str, _bytes_max: u64) -> Result<Arc<dyn SpareFile>, DiskError> {
        Ok(Arc::new(RealSpareFile {
            name: name.to_owned(),
            file: self.open_or_create(name)?,
            file_system: Arc::clone(&self.file_system),
        }))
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
        let temporary = temporary_name(name);
        let created = self.open_at(&temporary, OFlags::RDWR | OFlags::CREATE | OFlags::TRUNC);
        let mut file = created.map_err(|e| DiskError::from_io(name, "open", None, e))?;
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
        let free = self.file_system.free_bytes(&self.directory);
        free.map_err(|e| directory_error(&self.path, "statvfs", e))
    }
}

/// Creates a directory and its missing parents, with durable names, for their owner only.
pub fn create_all(path: &Path) -> io::Result<()> {
    // This removes a `.` at the end, which cannot be created.
    let path: PathBuf = path.components().collect();
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    let create = || DirBuilder::new().mode(0o700).create(&path);
    let created = match (create(), parent) {
        (Err(e), Some(parent)) if e.kind() == io::ErrorKind::NotFound => {
            create_all(parent).and_then(|()| create())
        }
        (created, _) => created,
    };
    match created {
        Ok(()) => File::open(parent.unwrap_or(Path::new(".")))?.sync_all(),
        Err(e) if e.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(e) => Err(e),
    }
}

/// Checks that a name refers to a file directly in the directory.
fn assert_file_name(name: &str) {
    assert!(
        !name.is_empty() && !name.contains('/') && name != "." && name != "..",
        "{name:?} is not a plain file name"
    );
}

/// Returns the name under which `name` is written. A file that an earlier attempt has left there is
/// truncated.
fn temporary_name(name: &str) -> String {
    assert!(
        !name.ends_with(TEMPORARY),
        "{name:?} names a temporary file"
    );
    format!("{name}{TEMPORARY}")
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
