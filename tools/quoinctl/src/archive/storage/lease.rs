//! The lock of an archive in a bucket, made of small files that are never rewritten.
//!
//! An archiver writes a *lock record*, then lists its directory. It holds the lease unless it finds
//! another archiver's unexpired record, so if two start at once, at least one backs off. Renewal
//! works the same way. A record's lifetime starts when it is first seen, so no clocks are compared.
//!
//! A versioned bucket keeps a delete marker for each removed record, and listings must skip them
//! all. So records are stored in numbered directories, and the holder regularly moves to the next
//! one.
//!
//! Providers differ in their support for `If-Match`, and some limit the versions of a name, so no file is
//! rewritten. Deleting a record's version would leave no marker, but needs another permission, and Object
//! Lock forbids it. The small file that closes a directory stays, for an archiver that wakes up late.
//!
//! A record lasts for a short time while the store is busy, so that a restart after a kill is quick, and for
//! minutes while it is idle, which saves requests. It expires by a clock that includes time spent suspended.
//! A virtual machine's clocks may stop nevertheless, so each renewal also checks for competing archivers.
//!
//! Until an archiver notices a competitor, both may write, which is safe. Two deletions at once are not,
//! because each may rely on what the other deletes. So the archiver looks at all records once more after it
//! has chosen what to delete.

use super::bucket::{Bucket, random};
use super::failure::is_lasting;
use super::files::Location;
use super::lock_records::{Holder, LENGTH_MAX, LockDirectory, LockRecord};
use super::uptime::uptime;
use std::io::{self, ErrorKind, Write as _};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

/// The directory with the numbered directories.
const LOCK_DIRECTORIES: &str = "leases";
const RECORDS_PER_DIRECTORY: u32 = 1024;
/// The lifetime of a lock record while the store is busy, in intervals, and its bounds.
const BUSY_INTERVALS: u32 = 15;
const BUSY_MIN: Duration = Duration::from_secs(4);
const BUSY_MAX: Duration = Duration::from_secs(60);
/// The number of outdated records removed per request.
const OUTDATED_MAX: usize = 8;
/// The longest pause of an archiver that has backed off because another one began at the same time.
/// The pause is random, so that the two do not collide again.
const BACK_OFF_MS: u64 = 500;

/// The time in which this process has the lease.
#[derive(Clone, Copy)]
struct Term {
    /// When it began to write the lock record that is in force.
    began: Duration,
    length: Duration,
}

/// The lease of an archive, whether this process has it or not. All times are [`uptime`]s.
pub struct Lease {
    dir: Location,
    bucket: Arc<Bucket>,
    busy_length: Duration,
    /// The last lock record that this process has tried to write.
    own: LockRecord,
    term: Option<Term>,
    /// The newest directory that this process knows, and its number.
    current: LockDirectory,
    directory_number: u64,
    /// A standby sends no request before this time.
    next_poll: Duration,
    /// If records cannot be removed, they all get a long lifetime, so that few accumulate.
    can_remove: bool,
    is_probed: bool,
    warnings: Vec<String>,
}

impl Lease {
    /// Prepares the lease of an archiver that writes a file in each `interval`.
    pub fn new(dir: &Location, bucket: Arc<Bucket>, interval: Duration) -> Lease {
        let holder = random();
        Lease {
            dir: dir.clone(),
            bucket,
            busy_length: interval
                .saturating_mul(BUSY_INTERVALS)
                .clamp(BUSY_MIN, BUSY_MAX),
            own: LockRecord {
                holder,
                number: 0,
                length: Duration::ZERO,
            },
            term: None,
            current: numbered_directory(dir, 0, holder),
            directory_number: 0,
            next_poll: Duration::ZERO,
            can_remove: true,
            is_probed: false,
            warnings: Vec::new(),
        }
    }

    /// See [`super::Lock::has_file`].
    pub fn has_file(name: &str) -> bool {
        // Release 0.5.0 has left its lock records beside the chains.
        name == LOCK_DIRECTORIES || LockRecord::parse(name).is_some()
    }

    /// See [`super::Lock::hold`].
    pub fn hold(&mut self, is_idle: bool) -> io::Result<Holder> {
        let Some(term) = self.term else {
            return self.take();
        };
        let (length, pause) = if is_idle || !self.can_remove {
            (LENGTH_MAX, LENGTH_MAX / 2)
        } else {
            (self.busy_length, self.busy_length / 4)
        };
        if uptime() >= term.began + pause.min(term.length / 2) {
            // A renewal that fails is tried again, until the fence ends the term.
            let _ = self.renew(length);
        }
        if self.bucket.check_fence().is_err() {
            self.term = None;
            return Ok(self.other_holder());
        }
        Ok(Holder::ThisProcess)
    }

    /// See [`super::Lock::poll_again`].
    pub fn poll_again(&mut self) {
        self.next_poll = Duration::ZERO;
    }

    /// See [`super::Lock::take_warnings`].
    pub fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }

    fn take(&mut self) -> io::Result<Holder> {
        if uptime() >= self.next_poll || self.is_free() {
            self.poll_for_contenders()?;
        }
        if !self.is_free() {
            return Ok(self.other_holder());
        }
        let began = uptime();
        // The numbers continue across holders. So they count the lock records of the directory, and
        // a suspended holder sees from a higher one that it has lost the lease.
        self.own.number = self.own.number.max(self.current.highest_contender_number());
        self.write_next_record(self.busy_length)?;
        self.current.poll(&self.bucket)?;
        if !self.is_free() {
            self.back_off()?;
            thread::sleep(Duration::from_millis(random() % BACK_OFF_MS));
            return Ok(self.other_holder());
        }
        self.begin_term(began);
        if !self.is_probed {
            self.probe().inspect_err(|_| self.term = None)?;
            self.is_probed = true;
        }
        Ok(Holder::ThisProcess)
    }

    /// Lists the newest directory.
    fn poll_for_contenders(&mut self) -> io::Result<()> {
        self.current.poll(&self.bucket)?;
        if self.current.contender().is_none() || self.current.is_closed() {
            self.find_newest_directory()?;
        }
        self.next_poll = self.current.next_poll().unwrap_or_default();
        Ok(())
    }

    fn find_newest_directory(&mut self) -> io::Result<()> {
        let names = self.bucket.names(self.dir.join(LOCK_DIRECTORIES).key())?;
        let numbers = names.iter().filter_map(|name| name.parse::<u32>().ok());
        let newest = u64::from(numbers.max().unwrap_or(0));
        // A holder writes into the next directory before it closes its own, so the newest directory
        // is normally open. If it is closed, somebody has deleted all files of its successor, which
        // therefore is not listed. That successor is then used.
        for number in [newest, newest + 1] {
            if number != self.directory_number {
                let mut directory = numbered_directory(&self.dir, number, self.own.holder);
                directory.poll(&self.bucket)?;
                (self.current, self.directory_number) = (directory, number);
                // An earlier, failed move of this process may have left a lock record with the
                // number 1 here. So its next record gets at least the number 2, and supersedes that
                // one.
                self.own.number = 1;
            }
            if !self.current.is_closed() {
                break;
            }
        }
        Ok(())
    }

    /// Returns whether the last list shows no contender, and an open directory.
    fn is_free(&self) -> bool {
        self.current.contender().is_none() && !self.current.is_closed()
    }

    fn other_holder(&self) -> Holder {
        let contender = self.current.contender();
        contender.unwrap_or(Holder::Unknown(Duration::ZERO))
    }

    fn renew(&mut self, length: Duration) -> io::Result<()> {
        self.bucket.check_fence()?;
        let began = uptime();
        // The new lock record may have a shorter lifetime than the last one, and replaces it as
        // soon as it is stored, even if the response is lost. So the fence is shortened before the
        // write. Otherwise this process could still write after the others have seen its record
        // expire.
        self.bucket.shorten_fence(fence_after(began, length));
        self.write_next_record(length)?;
        self.current.poll(&self.bucket)?;
        // An unexpired fence does not prove that this process still has the lease: while a virtual
        // machine is paused, its clocks may stand still. So the lease also counts as lost if
        // another archiver has written a record with the same or a higher number.
        if !self.is_free() || self.current.highest_contender_number() >= self.own.number {
            return self.back_off();
        }
        self.bucket.check_fence()?;
        self.begin_term(began);
        if self.own.number >= RECORDS_PER_DIRECTORY {
            return self.move_to_next_directory();
        }
        let outdated = self.outdated();
        if outdated.len() >= OUTDATED_MAX {
            self.remove(outdated)?;
        }
        Ok(())
    }

    /// Moves the lease to the next lock directory: writes a lock record there, closes the current
    /// directory, and then lists both. This order keeps two archivers from holding the lease. A
    /// contender that lists the directory after it is closed finds the lock record in the next one.
    /// A contender that has written its lock record before is in the lists made here.
    fn move_to_next_directory(&mut self) -> io::Result<()> {
        let mut next = numbered_directory(&self.dir, self.directory_number + 1, self.own.holder);
        let first = LockRecord {
            number: 1,
            ..self.own
        };
        let moved = next
            .write(&self.bucket, first)
            .and_then(|()| self.current.close(&self.bucket))
            .and_then(|()| self.current.poll(&self.bucket))
            .and_then(|()| next.poll(&self.bucket));
        if moved.is_err() {
            // The next directory may exist now. A new archiver would look only there, and would not
            // see renewals in the current one. So this process gives up the lease.
            return self.back_off();
        }
        let closed = std::mem::replace(&mut self.current, next);
        (self.own, self.directory_number) = (first, self.directory_number + 1);
        if closed.contender().is_some() || !self.is_free() {
            return self.back_off();
        }
        self.dir.set_lock_directory(&self.current);
        self.remove(closed.outdated(u32::MAX).collect())
    }

    fn begin_term(&mut self, began: Duration) {
        let length = self.own.length;
        self.term = Some(Term { began, length });
        self.dir.set_lock_directory(&self.current);
        self.bucket.set_fence(fence_after(began, length));
    }

    fn write_next_record(&mut self, length: Duration) -> io::Result<()> {
        self.own.number = self.own.number.saturating_add(1);
        self.own.length = length;
        self.current.write(&self.bucket, self.own)
    }

    /// Ends the term, if there is one, and withdraws the last lock record.
    fn back_off(&mut self) -> io::Result<()> {
        self.bucket.shorten_fence(Duration::ZERO);
        self.poll_again();
        self.own = self.own.withdrawal();
        self.current.write(&self.bucket, self.own)
    }

    fn outdated(&self) -> Vec<String> {
        self.current.outdated(self.own.number).collect()
    }

    /// Removes lock records. If the bucket refuses that, withdraws those of contenders that have
    /// ended.
    fn remove(&mut self, mut keys: Vec<String>) -> io::Result<()> {
        if !self.can_remove {
            // The bucket has refused the last removal. So only one file is tried, which is enough
            // to notice when the permissions have changed.
            keys.truncate(1);
        }
        let removed = self.bucket.remove(keys.clone());
        self.can_remove = !removed.as_ref().is_err_and(is_lasting);
        if removed.is_ok() {
            self.current.forget(&keys);
        } else if !self.can_remove {
            // The records of archivers that have ended cannot be removed, so they are withdrawn. A
            // lifetime begins when a record is first seen, so each later archiver would otherwise
            // wait for them to expire again.
            for record in self.current.abandoned() {
                self.current.write(&self.bucket, record.withdrawal())?;
            }
        }
        removed
    }

    /// Tries each kind of call that the archiver will need. Fails only for those without which
    /// nothing can be saved.
    fn probe(&mut self) -> io::Result<()> {
        let record = self.current.key_of(&self.own.name());
        self.bucket.read(&record, 0..1)?;
        match self.bucket.put_once(&record, "probe".into()) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
            Ok(()) => {
                let why = "the server ignores If-None-Match, so files could be overwritten; \
                 archive into a directory, and copy that";
                return Err(io::Error::new(ErrorKind::Unsupported, why));
            }
        }
        // No lock record has this number, so the file counts as an outdated one.
        let upload = LockRecord {
            number: 0,
            ..self.own
        };
        let upload = self.current.key_of(&upload.name());
        if let Err(error) = self.probe_upload(&upload) {
            let warning = format!("snapshots of more than 8 MiB cannot be saved: {error}");
            self.warnings.push(warning);
        }
        if let Err(error) = self.remove([self.outdated(), vec![upload]].concat()) {
            let warning = format!("old files can be neither merged nor deleted: {error}");
            self.warnings.push(warning);
        }
        Ok(())
    }

    fn probe_upload(&self, key: &str) -> io::Result<()> {
        let mut file = tempfile::tempfile()?;
        file.write_all(key.as_bytes())?;
        self.bucket.upload_in_parts(key, &file, &|_| Ok(()))
    }
}

impl Drop for Lease {
    /// Withdraws the lock record, so that the next archiver can begin at once. If that fails, the
    /// next archiver waits until the record expires.
    fn drop(&mut self) {
        // If the last poll has not found this process's record, the bucket is unavailable or
        // rejects lock records, so a withdrawal would fail, too. An expired record needs none.
        if self.current.has_recent(self.own) {
            let _ = self.back_off();
        }
    }
}

fn numbered_directory(dir: &Location, number: u64, own_holder: u64) -> LockDirectory {
    let location = dir.join(LOCK_DIRECTORIES).join(&number.to_string());
    LockDirectory::new(location.key(), own_holder)
}

/// Returns until when a lock record lets its holder write: for nine tenths of its lifetime. The
/// last tenth is a margin, in case the clock of another archiver runs faster.
fn fence_after(began: Duration, length: Duration) -> Duration {
    began + length * 9 / 10
}
