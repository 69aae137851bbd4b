//! The right to write an archive: `flock` in a directory, and a [`Lease`] in a bucket.
//!
//! The lock keeps archivers from disturbing each other, and from deleting at the same time. New files are
//! safe without it, because none is ever replaced.
//!
//! A lease cannot replace `flock` on a file system that lacks it. A lease needs lists that show every completed
//! write, and network file systems cache the lists of directories.

use super::failure::is_lasting;
use super::files::Location;
use super::lease::Lease;
use super::lock_records::Holder;
use crate::error::{CommandError, bad_arguments, failed};
use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::time::Duration;

/// The file for `flock`. In a bucket, it is a leftover of release 0.4.0.
const LOCK_FILE: &str = "lock";

/// The lock of an archive, whether this process has it or not.
pub struct Lock {
    dir: Location,
    /// In a directory: the locked file.
    file: Option<File>,
    /// Whether the operator has promised that no other archiver uses the directory.
    is_sole: bool,
    lease: Option<Lease>,
}

/// Why the lock file of a directory cannot be used.
enum FileError {
    Io(io::Error),
    /// `flock` has failed, and not because another process has the lock.
    NoLocks(io::Error),
}

impl From<io::Error> for FileError {
    fn from(error: io::Error) -> FileError {
        FileError::Io(error)
    }
}

impl Lock {
    /// The time between two calls of [`Lock::hold`]. Most of them send no request.
    pub const PAUSE: Duration = Duration::from_millis(250);

    /// Prepares the lock of an archiver that writes a file in each `interval`. If it `is_sole`, it
    /// needs no file system with locks.
    pub fn new(dir: &Location, interval: Duration, is_sole: bool) -> Result<Lock, CommandError> {
        if is_sole && dir.bucket.is_some() {
            return Err(bad_arguments(
                "--sole-archiver applies only to a directory, because a bucket always has a lock",
            ));
        }
        Ok(Lock {
            dir: dir.clone(),
            file: None,
            is_sole,
            lease: dir
                .bucket
                .clone()
                .map(|bucket| Lease::new(dir, bucket, interval)),
        })
    }

    /// Returns whether a file with this name belongs to the lock, in a directory or in a bucket.
    pub fn has_file(name: &str) -> bool {
        name == LOCK_FILE || Lease::has_file(name)
    }

    /// Takes or renews the lock. If another process may have had it since the last call, the result is
    /// not [`Holder::ThisProcess`]. While the store `is_idle`, it is renewed rarely.
    pub fn hold(&mut self, is_idle: bool) -> Result<Holder, CommandError> {
        let Some(lease) = &mut self.lease else {
            return self.hold_file().map_err(|error| {
                let location = self.dir.join(LOCK_FILE);
                match error {
                    FileError::Io(error) => failed(format_args!(
                        "{location}: {error}; the directory must exist and be writable"
                    )),
                    FileError::NoLocks(error) => bad_arguments(format_args!(
                        "{location} cannot be locked: {error}; without the lock, two archivers could \
                         together delete files that a restore needs\nuse a file system with flock, or \
                         add --sole-archiver if no other archiver can ever run on this directory"
                    )),
                }
            });
        };
        lease.hold(is_idle).map_err(|error| {
            if is_lasting(&error) {
                let dir = &self.dir;
                return bad_arguments(format_args!(
                    "{dir}: {error}\ncheck the bucket, its permissions, and the AWS_* variables"
                ));
            }
            self.dir.error(error)
        })
    }

    /// Makes the next [`Lock::hold`] poll the other holders, however recent the last poll is.
    pub fn poll_again(&mut self) {
        self.lease.iter_mut().for_each(Lease::poll_again);
    }

    /// Returns, once, what the bucket has refused although the archiver can begin without it.
    pub fn take_warnings(&mut self) -> Vec<String> {
        self.lease
            .iter_mut()
            .flat_map(Lease::take_warnings)
            .collect()
    }

    fn hold_file(&mut self) -> Result<Holder, FileError> {
        let path = &self.dir.path.join(LOCK_FILE);
        if let Some(file) = self.file.take() {
            // The path may lead to another file by now, for example because another disk was
            // mounted there. The lock on the old file then excludes nobody, so it is dropped, and
            // the next call locks the new file.
            let [held, named] = [file.metadata()?, path.metadata()?].map(|it| (it.dev(), it.ino()));
            self.file = (held == named).then_some(file);
        } else {
            let file = File::options()
                .append(true)
                .create(true)
                .mode(0o600)
                .open(path)?;
            self.file = match file.try_lock() {
                Ok(()) => Some(file),
                Err(TryLockError::WouldBlock) => None,
                Err(_) if self.is_sole => Some(file),
                Err(TryLockError::Error(error)) => return Err(FileError::NoLocks(error)),
            };
        }
        Ok(match self.file {
            Some(_) => Holder::ThisProcess,
            None => Holder::Running,
        })
    }
}
