//! The files of an archive. Each appears whole, and is never replaced.

use super::bucket::{Bucket, read_range};
use super::list_cache::ListCache;
use super::lock_records::LockDirectory;
use crate::archive::listing::Listing;
use crate::data::part_file::{PartFile, sync_name};
use crate::data::scratch::scratch_error;
use crate::error::{CommandError, bad_arguments, failed, refusal};
use crate::output::format_bytes;
use quoin_transport::sync::lock;
use std::fmt::{self, Display};
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The time between two lines of progress.
const PROGRESS_PAUSE: Duration = Duration::from_secs(1);
/// The longest file that is read into memory.
const SMALL_BYTES: u64 = 1 << 20;

/// What becomes of the reports of long work.
#[derive(Debug, Clone)]
enum Progress {
    /// They are printed; this is the time of the last one.
    Shown(Arc<Mutex<Instant>>),
    /// They fail once the flag is set.
    Until(Arc<AtomicBool>),
}

/// The address of a directory or a file.
#[derive(Debug, Clone)]
pub struct Location {
    pub(super) path: PathBuf,
    pub(super) bucket: Option<Arc<Bucket>>,
    /// The lock directory that other archivers would write to, as the lease holder last saw it.
    lock_directory: Arc<Mutex<Option<LockDirectory>>>,
    /// Only an archiver has one, and uses it only for a bucket.
    list_cache: Option<Arc<ListCache>>,
    progress: Progress,
}

impl Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.display().fmt(f)
    }
}

/// Returns the scheme of what looks like a URL, even a mistyped one, and the rest.
fn split_scheme(address: &Path) -> Option<(&str, &str)> {
    let (scheme, rest) = address.to_str()?.split_once(':')?;
    let is_url = rest.starts_with('/') || scheme.eq_ignore_ascii_case("s3");
    (is_url && !scheme.contains('/')).then_some((scheme, rest))
}

fn ignoring(kind: ErrorKind, result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| {
        if error.kind() == kind {
            Ok(())
        } else {
            Err(error)
        }
    })
}

impl Location {
    /// Reads the address of an archive. Long work on it shows its progress.
    pub fn open(address: &Path) -> Result<Location, CommandError> {
        let open = |(scheme, rest): (&str, &str)| match rest.strip_prefix("//") {
            Some(rest) if scheme.eq_ignore_ascii_case("s3") => {
                let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
                Bucket::open(name, prefix).map(Arc::new)
            }
            _ => Err(io::Error::other(
                "an archive is a directory or s3://BUCKET/PREFIX; for a directory with this \
                 name, prepend ./",
            )),
        };
        let bucket = split_scheme(address).map(open).transpose();
        Ok(Location {
            path: address.to_owned(),
            bucket: bucket
                .map_err(|error| bad_arguments(format_args!("{}: {error}", address.display())))?,
            lock_directory: Arc::default(),
            list_cache: None,
            progress: Progress::Shown(Arc::new(Instant::now().into())),
        })
    }

    /// Returns whether an address names an archive, and not the file of a backup.
    pub fn is_archive(address: &Path) -> bool {
        address.is_dir() || split_scheme(address).is_some()
    }

    /// Returns the same location, at which long work is silent, and fails once the flag is set.
    pub fn until(&self, flag: &Arc<AtomicBool>) -> Location {
        Location {
            progress: Progress::Until(Arc::clone(flag)),
            ..self.clone()
        }
    }

    /// Returns the same archive, for the process that writes it. In a bucket, its lists may miss
    /// what others do to older files, until [`Location::invalidate`] or
    /// [`Location::invalidate_lists`] is called.
    pub fn with_list_cache(self) -> Location {
        Location {
            list_cache: Some(Arc::default()),
            ..self
        }
    }

    /// Makes the next list of this file's chain show all changes from the file's number on. It follows
    /// each write and removal, even a failed one, which may have succeeded.
    pub fn invalidate(&self) {
        if let Some(cache) = &self.list_cache {
            cache.invalidate(self.key());
        }
    }

    /// Makes the next list of each chain show all changes of the files that it retains.
    pub fn invalidate_lists(&self) {
        if let Some(cache) = &self.list_cache {
            cache.invalidate_all();
        }
    }

    /// Reports the progress of long-running work; fails if it should stop.
    pub fn progress(&self, text: impl Display) -> Result<(), CommandError> {
        match &self.progress {
            Progress::Until(flag) if flag.load(Ordering::Relaxed) => {
                return Err(refusal("interrupted"));
            }
            Progress::Until(_) => {}
            Progress::Shown(last) => {
                let mut last = lock(last);
                if last.elapsed() >= PROGRESS_PAUSE {
                    *last = Instant::now();
                    eprintln!("{text}");
                }
            }
        }
        Ok(())
    }

    fn transferred(&self, done: u64, total: u64) -> io::Result<()> {
        let [done, total] = [done, total].map(format_bytes);
        let shown = self.progress(format_args!("copying {self}: {done} of {total}"));
        shown.map_err(|_| ErrorKind::Interrupted.into())
    }

    /// Returns the location of a name in this directory.
    pub fn join(&self, name: &str) -> Location {
        Location {
            path: self.path.join(name),
            ..self.clone()
        }
    }

    /// Returns the name within the bucket.
    pub(super) fn key(&self) -> &str {
        self.path
            .to_str()
            .and_then(|it| it.splitn(4, '/').nth(3))
            .unwrap_or_default()
    }

    /// Returns the error for a failed call. A failure of a disk may mean that the file is damaged.
    /// A failure of a bucket says nothing about the file, unless that is missing, so it becomes a
    /// refusal, and never counts as damage.
    pub fn error(&self, error: io::Error) -> CommandError {
        if self.bucket.is_some() && error.kind() != ErrorKind::NotFound {
            refusal(format_args!("{self}: {error}"))
        } else {
            failed(format_args!("{self}: {error}"))
        }
    }

    /// Like [`Location::error`], for a read of this file.
    fn read_error(&self, error: io::Error) -> CommandError {
        if error.kind() == ErrorKind::NotFound {
            self.invalidate();
        }
        let is_unreadable = match error.kind() {
            ErrorKind::NotFound | ErrorKind::Interrupted => false,
            ErrorKind::PermissionDenied => true,
            _ => self.bucket.is_some(),
        };
        if is_unreadable {
            return CommandError::Unreadable(format!("{self}: {error}"));
        }
        self.error(error)
    }

    /// Fails if another archiver may be deleting files, too. Each might rely on what the other deletes.
    pub fn check_alone(&self) -> Result<(), CommandError> {
        let in_bucket = |bucket: &Bucket, _: &str| {
            let directory = lock(&self.lock_directory).clone();
            if let Some(mut directory) = directory {
                directory.poll(bucket)?;
                if directory.contender().is_some() || directory.is_closed() {
                    return Err(io::Error::other("another archiver may have started"));
                }
            }
            bucket.check_fence()
        };
        self.call(|_| Ok(()), in_bucket)
    }

    /// Sets where [`Location::check_alone`] looks, for all locations of this archive.
    pub(super) fn set_lock_directory(&self, directory: &LockDirectory) {
        *lock(&self.lock_directory) = Some(directory.clone());
    }

    fn call<T>(
        &self,
        in_directory: impl FnOnce(&Path) -> io::Result<T>,
        in_bucket: impl FnOnce(&Bucket, &str) -> io::Result<T>,
    ) -> Result<T, CommandError> {
        let result = self
            .bucket
            .as_ref()
            .map_or_else(|| in_directory(&self.path), |it| in_bucket(it, self.key()));
        result.map_err(|error| self.error(error))
    }

    /// Returns the local staging directory for files that are being written.
    pub fn draft_dir(&self) -> PathBuf {
        self.bucket
            .as_ref()
            .map_or_else(|| self.path.clone(), |_| std::env::temp_dir())
    }

    /// Creates this directory, unless it exists.
    pub fn create_dir(&self, with_parents: bool) -> Result<(), CommandError> {
        let create = |path: &Path| {
            if path.is_dir() {
                Ok(())
            } else {
                DirBuilder::new()
                    .recursive(with_parents)
                    .mode(0o700)
                    .create(path)
                    .and_then(|()| sync_name(path))
            }
        };
        self.call(create, |_, _| Ok(()))
    }

    /// Removes this directory, unless another program has put files there.
    pub fn remove_dir(&self) {
        let _ = self.call(|path| fs::remove_dir(path), |_, _| Ok(()));
    }

    /// Returns the names of the files and directories in this archive.
    pub fn names(&self) -> Result<Vec<String>, CommandError> {
        let name = |entry: fs::DirEntry| entry.file_name().to_string_lossy().into_owned();
        self.call(
            |path| fs::read_dir(path)?.map(|entry| entry.map(name)).collect(),
            |bucket, key| match &self.list_cache {
                Some(cache) => cache.names(bucket, key),
                None => bucket.names(key),
            },
        )
    }

    /// Lists the files of this chain.
    pub fn list(&self) -> Result<Listing, CommandError> {
        if let (Some(bucket), Some(cache)) = (&self.bucket, &self.list_cache) {
            let listed = cache.list(bucket, self.key());
            return listed.map_err(|error| self.error(error));
        }
        let mut files = Listing::default();
        self.each_file(|name, bytes| files.add(name, bytes))?;
        files.sort();
        Ok(files)
    }

    /// Visits the name and the length of each file in this directory.
    fn each_file(&self, mut visit: impl FnMut(&str, u64)) -> Result<(), CommandError> {
        let listed = match &self.bucket {
            Some(bucket) => bucket.each_file(self.key(), "", visit),
            None => fs::read_dir(&self.path).and_then(|mut entries| {
                entries.try_for_each(|entry| {
                    let entry = entry?;
                    let found = entry
                        .path()
                        .metadata()
                        .map(|it| visit(&entry.file_name().to_string_lossy(), it.len()));
                    ignoring(ErrorKind::NotFound, found)
                })
            }),
        };
        listed.map_err(|error| self.error(error))
    }

    /// Reads a short part of this file.
    pub fn read(&self, range: Range<u64>) -> Result<Vec<u8>, CommandError> {
        let read = match &self.bucket {
            Some(bucket) => bucket.read(self.key(), range).map(Vec::from),
            None => File::open(&self.path).and_then(|file| read_range(&file, range)),
        };
        read.map_err(|error| self.read_error(error))
    }

    /// Reads a file that [`Location::write_small`] has written.
    pub fn read_small(&self) -> Result<Vec<u8>, CommandError> {
        let read = match &self.bucket {
            Some(bucket) => bucket.read_small(self.key(), SMALL_BYTES).map(Vec::from),
            None => File::open(&self.path).and_then(|file| {
                let mut bytes = Vec::new();
                file.take(SMALL_BYTES).read_to_end(&mut bytes)?;
                Ok(bytes)
            }),
        };
        read.map_err(|error| self.read_error(error))
    }

    /// Creates a short file without secrets, which an archiver can read even if root has written it.
    pub fn write_small(&self, bytes: &[u8]) -> Result<(), CommandError> {
        let write = |path: &Path| {
            let mut part = PartFile::create(path)?;
            part.file().set_permissions(Permissions::from_mode(0o644))?;
            part.file()
                .write_all(bytes)
                .and_then(|()| part.complete_new())
        };
        self.call(write, |bucket, key| bucket.create(key, bytes.into()))
    }

    /// Opens this file, which has `length` bytes. All but the first `needed` may read as zeros.
    pub fn fetch(&self, length: u64, needed: u64) -> Result<LocalFile, CommandError> {
        let Some(bucket) = &self.bucket else {
            let file = File::open(&self.path).map_err(|error| self.read_error(error))?;
            return Ok(LocalFile {
                file,
                path: self.path.clone(),
            });
        };
        let copy = LocalFile::temporary().and_then(|copy| copy.file.set_len(length).map(|()| copy));
        let copy = copy.map_err(|error| refusal(scratch_error(error)))?;
        match bucket.download(self.key(), needed.min(length), &copy.file, &|done| {
            self.transferred(done, length)
        }) {
            Err(error) if error.raw_os_error().is_some() => Err(refusal(scratch_error(error))),
            copied => copied
                .map(|()| copy)
                .map_err(|error| self.read_error(error)),
        }
    }

    /// Creates this file without contents, durably, unless it exists.
    pub fn mark(&self) -> Result<(), CommandError> {
        self.call(
            |path| {
                File::options()
                    .append(true)
                    .create(true)
                    .mode(0o600)
                    .open(path)
                    .and_then(|_| sync_name(path))
            },
            |bucket, key| {
                let created = bucket.create(key, Vec::new());
                self.invalidate();
                ignoring(ErrorKind::AlreadyExists, created)
            },
        )
    }

    /// Begins this file.
    pub fn draft(&self) -> io::Result<Draft> {
        let file = match &self.bucket {
            Some(bucket) => DraftFile::Upload(Arc::clone(bucket), LocalFile::temporary()?),
            None => DraftFile::Part(PartFile::create(&self.path)?),
        };
        Ok(Draft {
            file,
            location: self.clone(),
        })
    }

    /// Removes those of the files that this directory has, durably, and in any order.
    pub fn remove(&self, names: &[String]) -> Result<(), CommandError> {
        let in_directory = |path: &Path| {
            names.iter().try_for_each(|name| {
                ignoring(ErrorKind::NotFound, fs::remove_file(path.join(name)))
            })?;
            names
                .first()
                .map_or(Ok(()), |name| sync_name(&path.join(name)))
        };
        let keys = names.iter().map(|name| self.join(name).key().to_owned());
        self.call(in_directory, |bucket, _| {
            let mut notes = keys.clone().filter(|key| key.ends_with(".part"));
            notes.try_for_each(|note| ignoring(ErrorKind::NotFound, bucket.abort(&note)))?;
            let removed = bucket.remove(keys);
            if let Some(lowest) = names.iter().min() {
                self.join(lowest).invalidate();
            }
            removed
        })
    }
}

/// An open file of a directory, or the copy of one in a bucket.
#[derive(Debug)]
pub struct LocalFile {
    pub file: File,
    pub path: PathBuf,
}

impl LocalFile {
    /// Creates a file without a name, so that a kill leaves nothing behind.
    fn temporary() -> io::Result<LocalFile> {
        let file = tempfile::tempfile()?;
        let path = format!("/proc/self/fd/{}", file.as_raw_fd()).into();
        Ok(LocalFile { file, path })
    }

    /// Reads a short part.
    pub fn read(&self, range: Range<u64>) -> io::Result<Vec<u8>> {
        read_range(&self.file, range)
    }
}

enum DraftFile {
    Part(PartFile),
    Upload(Arc<Bucket>, LocalFile),
}

/// A file that is being written, and disappears when it is dropped.
pub struct Draft {
    file: DraftFile,
    location: Location,
}

impl Draft {
    /// Returns the local file.
    pub fn file(&mut self) -> &mut File {
        match &mut self.file {
            DraftFile::Part(part) => part.file(),
            DraftFile::Upload(_, local) => &mut local.file,
        }
    }

    /// Returns where the file can be read until it is complete.
    pub fn path(&self) -> &Path {
        match &self.file {
            DraftFile::Part(part) => part.path(),
            DraftFile::Upload(_, local) => &local.path,
        }
    }

    /// Makes the file durable under its name; fails if that is taken.
    pub fn complete(self) -> Result<(), CommandError> {
        let location = &self.location;
        let completed = match self.file {
            DraftFile::Part(part) => part.complete_new(),
            DraftFile::Upload(bucket, LocalFile { file, .. }) => file.metadata().and_then(|it| {
                bucket.upload(location.key(), &file, &|done| {
                    location.transferred(done, it.len())
                })
            }),
        };
        location.invalidate();
        completed.map_err(|error| location.error(error))
    }
}
