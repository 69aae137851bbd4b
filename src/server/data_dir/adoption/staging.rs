//! Replaces the store of a data directory so that a crash at any point loses nothing. The new store
//! is built in a directory of its own, and counts from the moment at which its guard is in place.
//! It ends beside the directory `member`, with the request to move it inside, so that it can also
//! complete the steps that 0.2.0 has begun. `docs/reference/formats.md` lists them.

use quoin_data::data_dir::directory::{SPARE, data_dir_error, is_reserved, is_segment};
use quoin_data::data_dir::layout::{self, MOVING};
use quoin_data::data_dir::member_directory::{
    self, MEMBER, MemberDirectory, SNAP, STAGING, Snap, encode_guard, read_identity,
};
use quoin_data::data_dir::{IDENTITY, MEMBERS, Steps, TREE, paths};
use quoin_data::start_error::StartError;
use quoin_replica::cluster::cluster_file::CLUSTER_FILE;
use quoin_storage::disk::{Disk, RealDisk};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The file with the number in the names of the directories for old data. It exists until all old data
/// is in these directories.
const NUMBER: &str = "number";
/// The name of etcd's directory `snap` here, if the file system cannot exchange two names.
const PARKED_SNAP: &str = "snap.etcd";

/// The directory [`STAGING`] of a locked data directory.
pub struct Staging<'a> {
    dir: &'a Path,
    /// `--wal-dir`, if it exists and is not the data directory.
    log: Option<&'a Path>,
    directory: PathBuf,
    /// `member/snap`.
    snap: PathBuf,
    steps: Steps<'a>,
}

impl<'a> Staging<'a> {
    /// The arguments are those of [`super::adopt`].
    pub fn new(dir: &'a Path, log: Option<&'a Path>, steps: Steps<'a>) -> Staging<'a> {
        Staging {
            dir,
            log,
            directory: dir.join(STAGING),
            snap: dir.join(MEMBER).join(SNAP),
            steps,
        }
    }

    /// Completes an interrupted replacement if it counts already, and otherwise undoes it.
    pub fn recover(&self) -> Result<(), StartError> {
        if self.is_committed()? {
            self.complete()
        } else {
            self.discard()
        }
    }

    /// Replaces the store with the one that `build` writes to the directory that it is given.
    pub fn install(
        &self,
        build: impl FnOnce(&Path) -> Result<(), StartError>,
    ) -> Result<(), StartError> {
        self.steps
            .run(&self.directory, || paths::create_all(&self.directory))?;
        let committed = build(&self.directory).and_then(|()| self.commit());
        if committed.is_err() && matches!(self.is_committed(), Ok(false)) {
            // If this fails, too, the next start tries again.
            let _ = self.discard();
        }
        committed.and_then(|()| self.complete())
    }

    fn is_committed(&self) -> Result<bool, StartError> {
        let staged = read_identity(&self.directory)?;
        let snap = MemberDirectory::of(self.dir)?.snap;
        Ok(staged.is_some_and(|staged| snap == Snap::Guard(Some(staged.log_id))))
    }

    fn commit(&self) -> Result<(), StartError> {
        let missing = || data_dir_error(&self.directory, ErrorKind::NotFound.into());
        let identity = read_identity(&self.directory)?.ok_or_else(missing)?;
        self.write(NUMBER, self.unused_number().to_string().as_bytes())?;
        self.write(SNAP, &encode_guard(identity.log_id))?;
        let guard = self.directory.join(SNAP);
        if self.snap.is_dir() {
            // With one call, etcd finds either all its files or the guard.
            let exchange = || renameat_with(CWD, &guard, CWD, &self.snap, RenameFlags::EXCHANGE);
            if self.steps.run(&self.snap, || Ok(exchange().is_ok()))? {
                return self.steps.sync_parents(&guard, &self.snap);
            }
            self.steps
                .rename(&self.snap, &self.directory.join(PARKED_SNAP))?;
        }
        self.steps.rename(&guard, &self.snap)
    }

    /// Returns the number in the names of the directories to which the next replacement moves old data.
    fn unused_number(&self) -> u64 {
        let is_used = |number: u64| {
            let names = [format!("etcd.{number}"), format!("quoin.{number}")];
            let mut places = self
                .log_locations()
                .into_iter()
                .chain([self.dir.join(MEMBER)]);
            places.any(|place| names.iter().any(|name| place.join(name).exists()))
        };
        (1..u64::MAX).find(|number| !is_used(*number)).unwrap_or(0)
    }

    /// Returns the directories in which a log may be.
    fn log_locations(&self) -> Vec<PathBuf> {
        let usual = [self.dir.join(MEMBER).join("wal"), self.dir.to_owned()];
        let places = usual.into_iter().chain(self.log.map(Path::to_owned));
        places.collect()
    }

    /// Removes the directory. Its files are derived from others, but a subdirectory belongs to etcd.
    fn discard(&self) -> Result<(), StartError> {
        if !self.directory.exists() {
            return Ok(());
        }
        let parked = self.directory.join(PARKED_SNAP);
        if parked.exists() {
            self.steps.rename(&parked, &self.snap)?;
        }
        for name in self.names(&self.directory)? {
            let file = self.directory.join(name);
            self.steps.run(&file, || fs::remove_file(&file))?;
        }
        self.steps
            .run(&self.directory, || fs::remove_dir(&self.directory))
    }

    fn complete(&self) -> Result<(), StartError> {
        // The process that has put the guard in place may have ended before it could sync.
        self.steps
            .sync_parents(&self.directory.join(SNAP), &self.snap)?;
        let file = self.directory.join(NUMBER);
        if file.exists() {
            let read = |text: String| text.parse().map_err(io::Error::other);
            let number = fs::read_to_string(&file).and_then(read);
            let number: u64 = number.map_err(|error| data_dir_error(&file, error))?;
            self.move_etcd_aside(&format!("etcd.{number}"))?;
            self.move_quoin_aside(&format!("quoin.{number}"))?;
            self.steps
                .run(self.dir, || member_directory::remove_restored(self.dir))?;
            self.steps.run(self.dir, || Ok(()))?;
            member_directory::record_guard(self.dir)?;
            self.steps.run(&file, || fs::remove_file(&file))?;
            self.steps
                .run(&self.directory, || paths::sync(&self.directory))?;
        }
        self.steps.run(self.dir, || Ok(()))?;
        RealDisk::open_existing(self.dir)?.write_small(MOVING, &[])?;
        // The identity comes last: without it, the directory is discarded.
        for name in [TREE, SPARE, MEMBERS, CLUSTER_FILE, IDENTITY] {
            if self.directory.join(name).exists() {
                self.steps
                    .rename(&self.directory.join(name), &self.dir.join(name))?;
            }
        }
        self.discard()
    }

    fn move_etcd_aside(&self, aside: &str) -> Result<(), StartError> {
        let kept = self.dir.join(aside).join(MEMBER);
        for name in [SNAP, PARKED_SNAP] {
            if self.directory.join(name).is_dir() {
                self.move_into(&self.directory.join(name), &kept, SNAP)?;
            }
        }
        if !kept.exists() {
            return Ok(());
        }
        let wal = self.dir.join(MEMBER).join("wal");
        // A link or a mount point must stay, because it leads to the disk of the log.
        if !wal.is_symlink() && self.names(&wal)?.iter().any(|it| it.ends_with(".wal")) {
            let target = kept.join("wal");
            if self
                .steps
                .run(&wal, || Ok(fs::rename(&wal, &target).is_ok()))?
            {
                self.steps.sync_parents(&wal, &target)?;
            }
        }
        for place in self.log_locations() {
            self.move_files(&place, aside, |name| name.ends_with(".wal"))?;
        }
        crate::log_info!(
            "etcd's files are kept unchanged in {}; the server does not need them",
            self.dir.join(aside).display()
        );
        Ok(())
    }

    fn move_quoin_aside(&self, aside: &str) -> Result<(), StartError> {
        let member = self.dir.join(MEMBER);
        let is_marked = layout::is_marked(self.dir);
        let is_beside = |name: &str| is_reserved(name) && !(is_marked && name == IDENTITY);
        self.move_files(self.dir, aside, is_beside)?;
        self.move_files(&member, aside, is_reserved)?;
        if let Some(log) = self.log {
            self.move_files(log, aside, is_segment)?;
        }
        let places = [self.dir, &member].into_iter().chain(self.log);
        let kept = places.map(|place| place.join(aside));
        kept.filter(|it| it.exists())
            .for_each(|it| report_replaced(&it));
        Ok(())
    }

    /// Moves files of `place` into its directory `aside`, so that they stay on their file system.
    fn move_files(
        &self,
        place: &Path,
        aside: &str,
        is_old: impl Fn(&str) -> bool,
    ) -> Result<(), StartError> {
        for name in self.names(place)?.iter().filter(|name| is_old(name)) {
            let path = place.join(name);
            // The directory of the log may have any name.
            if !self
                .log
                .is_some_and(|log| paths::is_same_directory(log, &path))
            {
                self.move_into(&path, &place.join(aside), name)?;
            }
        }
        Ok(())
    }

    fn move_into(&self, from: &Path, directory: &Path, name: &str) -> Result<(), StartError> {
        self.steps.run(directory, || paths::create_all(directory))?;
        self.steps.rename(from, &directory.join(name))
    }

    fn names(&self, directory: &Path) -> Result<Vec<String>, StartError> {
        paths::names(directory).map_err(|error| data_dir_error(directory, error))
    }

    fn write(&self, name: &str, bytes: &[u8]) -> Result<(), StartError> {
        self.steps.run(&self.directory, || Ok(()))?;
        Ok(RealDisk::open_existing(&self.directory)?.write_small(name, bytes)?)
    }
}

/// Logs that a directory holds data which was replaced.
pub fn report_replaced(aside: &Path) {
    crate::log_warn!(
        "the directory '{MEMBER}' was replaced, so the server serves what was put there; the \
         previous data is kept in {}",
        aside.display()
    );
}
