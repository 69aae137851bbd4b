//! The directory of a temporary server, and the removal of those that killed servers have left.
//!
//! A server locks its directory until it ends, and then writes a marker into it. So a directory with a
//! marker and without a lock is abandoned. The marker contains the directory's name and inode number, so
//! it is not valid in a copy, nor after somebody has renamed the directory to keep it.

use quoin_data::data_dir::directory::lock_exclusive;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// The name of each directory begins with this.
const PREFIX: &str = "quoin-temporary-";
/// The name of the marker.
const MARKER: &str = "marker";
/// The name of the data directory.
const DATA: &str = "data";
/// A background thread may create a file during the removal, but it gets no further work.
const REMOVAL_ATTEMPTS: usize = 5;

/// A directory that this process has created and locked. It is removed when the value is dropped.
pub struct TemporaryDirectory {
    path: PathBuf,
    _lock: File,
}

impl TemporaryDirectory {
    /// Creates a private directory in `base`, and removes the abandoned ones of the same user there.
    pub fn create(base: &Path) -> io::Result<TemporaryDirectory> {
        let directory = tempfile::Builder::new()
            .prefix(PREFIX)
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(base)?;
        let path = directory.path();
        let lock = File::open(path)?;
        lock.lock()?;
        fs::write(path.join(MARKER), marker(path, &lock)?)?;
        remove_abandoned(base, lock.metadata()?.uid());
        Ok(TemporaryDirectory {
            path: directory.keep(),
            _lock: lock,
        })
    }

    /// Returns the path for the server's data.
    pub fn data_dir(&self) -> PathBuf {
        self.path.join(DATA)
    }
}

impl Drop for TemporaryDirectory {
    fn drop(&mut self) {
        remove_or_warn(&self.path);
    }
}

/// Returns the contents of the marker for the `directory` that was opened at `path`.
fn marker(path: &Path, directory: &File) -> io::Result<String> {
    let name = path.file_name().unwrap_or_default().display();
    Ok(format!("{name} {}\n", directory.metadata()?.ino()))
}

fn remove_abandoned(base: &Path, user: u32) {
    for entry in fs::read_dir(base).into_iter().flatten().flatten() {
        // The metadata of an entry is that of a symbolic link itself, not of its target.
        let is_candidate = entry.file_name().to_string_lossy().starts_with(PREFIX)
            && entry
                .metadata()
                .is_ok_and(|found| found.is_dir() && found.uid() == user);
        if is_candidate && let Ok(Some(_lock)) = lock_if_abandoned(&entry.path()) {
            remove_or_warn(&entry.path());
        }
    }
}

fn lock_if_abandoned(path: &Path) -> io::Result<Option<File>> {
    let directory = File::open(path)?;
    let is_marked = fs::read_to_string(path.join(MARKER))? == marker(path, &directory)?;
    Ok((is_marked && lock_exclusive(&directory)?).then_some(directory))
}

fn remove_or_warn(path: &Path) {
    // The marker goes last, so that another server completes a removal that is interrupted.
    if let Err(error) = remove(&path.join(DATA)).and_then(|()| remove(path)) {
        crate::log_warn!(
            "the temporary directory {} cannot be removed: {error}",
            path.display()
        );
    }
}

/// Removes a directory with its contents, unless it is gone already.
fn remove(path: &Path) -> io::Result<()> {
    let mut attempts = 1;
    loop {
        match fs::remove_dir_all(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(_) if attempts < REMOVAL_ATTEMPTS => attempts += 1,
            result => return result,
        }
    }
}
