//! The right to write an archive: `flock` in a directory, and a [`Lease`] in a bucket.
//!
//! The lock keeps archivers from disturbing each other, and from deleting at the same time. New files are
//! safe without it, because none is ever replaced.

use super::failure::is_lasting;
use super::files::Location;
use super::lease::Lease;
use super::lock_records::Holder;
use crate::error::{CommandError, bad_arguments, failed};
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::time::Duration;

/// The lock of an archive, whether this process has it or not.
pub struct Lock {
    dir: Location,
    /// In a directory: the locked file.
    file: Option<File>,
    /// Why that file could not be locked, until this has been reported.
    flock_error: Option<Errno>,
    lease: Option<Lease>,
}

impl Lock {
    /// The time between two calls of [`Lock::hold`]. Most of them send no request.
    pub const PAUSE: Duration = Duration::from_millis(250);

    /// Prepares the lock of an archiver that writes a file in each `interval`.
    pub fn new(dir: &Location, interval: Duration) -> Lock {
        Lock {
            dir: dir.clone(),
            file: None,
            flock_error: None,
            lease: dir
                .bucket
                .clone()
                .map(|bucket| Lease::new(dir, bucket, interval)),
        }
    }

    /// Returns whether a file with this name belongs to the lock, in a directory or in a bucket.
    pub fn has_file(name: &str) -> bool {
        Lease::has_file(name)
    }

    /// Takes or renews the lock. If another process may have had it since the last call, the result is
    /// not [`Holder::ThisProcess`]. While the store `is_idle`, it is renewed rarely.
    pub fn hold(&mut self, is_idle: bool) -> Result<Holder, CommandError> {
        let Some(lease) = &mut self.lease else {
            return self.hold_file().map_err(|error| {
                let location = self.dir.join("lock");
                failed(format_args!(
                    "{location}: {error}; the directory must exist and be writable"
                ))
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

    /// Returns, once, what the bucket or the file system has refused although the archiver can begin without it.
    pub fn take_warnings(&mut self) -> Vec<String> {
        let of_file = self.flock_error.take().map(|error| {
            format!(
                "{} cannot be locked: {error}; make sure that no other archiver uses this directory, \
                 because two may together delete files that a restore needs",
                self.dir.join("lock")
            )
        });
        let of_lease = self.lease.iter_mut().flat_map(Lease::take_warnings);
        of_lease.chain(of_file).collect()
    }

    fn hold_file(&mut self) -> io::Result<Holder> {
        let path = &self.dir.path.join("lock");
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
            self.file = match flock(&file, FlockOperation::NonBlockingLockExclusive) {
                Ok(()) => Some(file),
                Err(Errno::WOULDBLOCK) => None,
                // A file system without locks is still better than no archive. But a second archiver
                // would then act as the holder, too, so the operator has to rule that out.
                Err(error) => {
                    self.flock_error = Some(error);
                    Some(file)
                }
            };
        }
        Ok(match self.file {
            Some(_) => Holder::ThisProcess,
            None => Holder::Running,
        })
    }
}
