//! The right to write an archive: `flock` in a folder, and a lease in a bucket.
//!
//! The lock only keeps archivers from disturbing each other. The files are safe without it, because none
//! is ever replaced.

use super::bucket::{Bucket, random};
use super::files::Place;
use crate::error::{CommandError, bad_arguments, failed};
use bytes::Bytes;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::time::{Duration, Instant};

const LEASE_MIN: Duration = Duration::from_secs(4);
const LEASE_MAX: Duration = Duration::from_secs(60);
const LEASE_BYTES_MAX: u64 = 256;

/// The lock of an archive, whether this process has it or not.
pub struct Lock {
    place: Place,
    file: Option<File>,
    /// Identifies this process.
    holder: String,
    lease: Duration,
    /// The lease of another process, and when it was first read. So no clocks are compared.
    seen: Option<(Bytes, Instant)>,
    /// Whether the last look has found that lease renewed.
    was_renewed: bool,
    /// Whether the bucket is known to refuse a write whose condition fails.
    is_tested: bool,
}

impl Lock {
    /// Prepares the lock of an archiver that writes a file in each `interval`.
    pub fn new(dir: &Place, interval: Duration) -> Lock {
        Lock {
            place: dir.join("lock"),
            file: None,
            holder: format!("{:016x}", random()),
            lease: interval.saturating_mul(15).clamp(LEASE_MIN, LEASE_MAX),
            seen: None,
            was_renewed: false,
            is_tested: false,
        }
    }

    /// Returns the time between two calls of [`Lock::hold`].
    pub fn pause(&self) -> Duration {
        self.place
            .bucket
            .as_ref()
            .map_or(Duration::from_millis(250), |_| self.lease / 5)
    }

    /// Returns whether the other process that has the lock is known to run. A lease outlives its holder.
    pub fn has_live_holder(&self) -> bool {
        self.place.bucket.is_none() || self.was_renewed
    }

    /// Takes or renews the lock. Returns false if another process has it, or may have had it since the
    /// last call.
    pub fn hold(&mut self) -> Result<bool, CommandError> {
        let Some(bucket) = self.place.bucket.clone() else {
            let held = self.hold_file();
            return held.map_err(|error| {
                failed(format_args!(
                    "{}: {error}; the folder must exist and be writable",
                    self.place
                ))
            });
        };
        self.hold_lease(&bucket)
            .or_else(|error| match error.kind() {
                ErrorKind::AlreadyExists => Ok(false),
                ErrorKind::NotFound | ErrorKind::PermissionDenied | ErrorKind::Unsupported => {
                    Err(bad_arguments(format_args!(
                        "{}: {error}\ncheck the bucket, and the variables AWS_*",
                        self.place
                    )))
                }
                _ => Err(self.place.error(error)),
            })
    }

    fn hold_file(&mut self) -> io::Result<bool> {
        let path = &self.place.path;
        if let Some(file) = self.file.take() {
            // The path may lead to another disk by now.
            let [held, named] = [file.metadata()?, path.metadata()?].map(|it| (it.dev(), it.ino()));
            self.file = (held == named).then_some(file);
        } else {
            let file = File::options()
                .append(true)
                .create(true)
                .mode(0o600)
                .open(path)?;
            // On a file system without locks, two archivers take turns.
            let is_taken =
                flock(&file, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK);
            self.file = (!is_taken).then_some(file);
        }
        Ok(self.file.is_some())
    }

    fn hold_lease(&mut self, bucket: &Bucket) -> io::Result<bool> {
        let key = self.place.key();
        let (text, version) = match bucket.read_small(key, LEASE_BYTES_MAX) {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            found => Some(found?),
        }
        .unzip();
        if let Some(text) =
            text.filter(|it| !it.is_empty() && !it.starts_with(self.holder.as_bytes()))
        {
            let millis = String::from_utf8_lossy(&text)
                .split(' ')
                .nth(1)
                .and_then(|it| it.parse().ok());
            self.was_renewed = self.seen.take_if(|(seen, _)| *seen != text).is_some();
            let (_, since) = self.seen.get_or_insert((text, Instant::now()));
            if since.elapsed()
                < millis
                    .map_or(LEASE_MAX, Duration::from_millis)
                    .min(LEASE_MAX)
            {
                return Ok(false);
            }
        }
        let (began, text) = (
            Instant::now(),
            format!("{} {} {:x}", self.holder, self.lease.as_millis(), random()),
        );
        bucket.replace(key, version, text.clone().into())?;
        if !self.is_tested {
            match bucket.replace(key, None, text.into()) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => self.is_tested = true,
                Err(error) => return Err(error),
                Ok(()) => {
                    let why = "the server ignores If-None-Match, so files could be overwritten; archive into a folder, and copy that";
                    return Err(io::Error::new(ErrorKind::Unsupported, why));
                }
            }
        }
        bucket.set_fence(began + self.lease * 9 / 10);
        Ok(true)
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        if let Some(bucket) = self
            .place
            .bucket
            .as_ref()
            .filter(|it| self.is_tested && it.check_fence().is_ok())
            && let Ok((text, version)) = bucket.read_small(self.place.key(), LEASE_BYTES_MAX)
            && text.starts_with(self.holder.as_bytes())
        {
            // If this fails, the next archiver waits for the end of the lease.
            let _ = bucket.replace(self.place.key(), Some(version), Vec::new());
        }
    }
}
