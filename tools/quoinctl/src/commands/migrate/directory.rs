//! The data directory of a move, from its creation until it is complete or removed.

use super::console::megabytes;
use crate::error::{CommandError, failed, refusal};
use quoin_data::data_dir::directory::RESTORING;
use quoin_data::data_dir::layout::{MEMBER, has_store, is_marked};
use quoin_data::data_dir::{IDENTITY, TREE};
use rustix::fs::statvfs;
use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// The file for etcd's snapshot. It exists during the whole move, and so marks the directory as one
/// whose files `--abort` may remove. A running move holds a lock on it.
const SNAPSHOT: &str = quoin_data::data_dir::member_directory::MIGRATION;

/// The directory of an unfinished move. Dropping it removes the files of the move.
pub struct Directory {
    path: PathBuf,
    /// The open [`SNAPSHOT`]; `None` if the files are to stay.
    snapshot: Option<File>,
    is_new: bool,
}

/// Checks that a move can use the directory, and that its disk has `needed` bytes.
pub fn check(path: &Path, needed: u64) -> Result<(), CommandError> {
    let shown = path.display();
    if path.join(SNAPSHOT).exists() && !has_store(path) {
        return Err(refusal(format_args!(
            "{shown} belongs to another migration; if it was killed, repeat its command with --abort"
        )));
    }
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        entries => Some(entries.map_err(|error| error_in(path, error))?),
    };
    let mut entries = entries.into_iter().flatten().flatten();
    let is_marker = |name: &OsStr| name == IDENTITY && is_marked(path);
    if entries.any(|entry| entry.file_name() != "lost+found" && !is_marker(&entry.file_name())) {
        return Err(refusal(format_args!(
            "{shown} is not empty; name a new directory with --data-dir"
        )));
    }
    let existing = path.ancestors().find(|it| it.exists());
    let disk = statvfs(existing.unwrap_or(Path::new(".")));
    let disk = disk.map_err(|error| error_in(path, error.into()))?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    if free < needed {
        return Err(refusal(format_args!(
            "the disk of {shown} has {} free, but the snapshot and the new store need about {}; free \
             some space, or name another --data-dir",
            megabytes(free),
            megabytes(needed)
        )));
    }
    Ok(())
}

fn error_in(path: &Path, error: io::Error) -> CommandError {
    failed(format_args!("{}: {error}", path.display()))
}

impl Directory {
    /// Creates the directory if it is missing, and marks it.
    pub fn create(path: &Path) -> Result<Directory, CommandError> {
        let is_new = !path.exists();
        let create = || -> io::Result<File> {
            // The files contain all keys and the password hashes.
            quoin_storage::disk::create_all(path)?;
            let mut options = OpenOptions::new();
            options.write(true).create_new(true).mode(0o600);
            let file = options.open(path.join(SNAPSHOT))?;
            file.try_lock()?;
            Ok(file)
        };
        Ok(Directory {
            snapshot: Some(create().map_err(|error| error_in(path, error))?),
            path: path.to_owned(),
            is_new,
        })
    }

    /// Takes over what a killed move has left, if anything. Fails if the move still runs, or if
    /// quoin could serve the directory.
    pub fn open_unfinished(path: &Path) -> Result<Option<Directory>, CommandError> {
        let shown = path.display();
        let snapshot = match File::open(path.join(SNAPSHOT)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            opened => Some(opened.map_err(|error| error_in(path, error))?),
        };
        if snapshot
            .as_ref()
            .is_some_and(|file| file.try_lock().is_err())
        {
            return Err(refusal(format_args!(
                "the migration into {shown} is still running; stop it with Ctrl-C or SIGTERM instead"
            )));
        }
        if has_store(path) {
            return Err(refusal(format_args!(
                "{shown} is a complete store, and etcd must not serve alongside it. Stop quoin, \
                 move the directory away, and repeat this command. etcd lacks what quoin has \
                 written since the migration; to keep that, go back with 'quoinctl snapshot \
                 export' instead"
            )));
        }
        Ok(snapshot.map(|file| Directory {
            path: path.to_owned(),
            snapshot: Some(file),
            is_new: false,
        }))
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the path of the file for etcd's snapshot, and the file.
    pub fn snapshot(&self) -> (PathBuf, &File) {
        let file = self.snapshot.as_ref().expect("only `keep` closes it");
        (self.path.join(SNAPSHOT), file)
    }

    /// Returns the error for a file in this directory.
    pub fn error(&self, error: io::Error) -> CommandError {
        error_in(&self.path, error)
    }

    /// Leaves the complete store in place, and returns its path.
    pub fn keep(mut self) -> PathBuf {
        // The file is empty, and quoin ignores it.
        let _ = fs::remove_file(self.path.join(SNAPSHOT));
        self.snapshot = None;
        self.path.clone()
    }

    /// Removes the files of the move, as far as that is possible. The next move names what is left.
    pub fn discard(&self) {
        // With an identity, the files are those of a server that was started here by mistake.
        if !has_store(&self.path) {
            // A move that 0.2.0 has begun has its files beside the directory.
            let directories = [self.path.join(MEMBER), self.path.clone()];
            for entry in directories
                .iter()
                .flat_map(fs::read_dir)
                .flatten()
                .flatten()
            {
                if entry.path().file_stem().is_some_and(|stem| stem == TREE) {
                    let _ = fs::remove_file(entry.path());
                }
            }
            let _ = fs::remove_file(self.path.join(MEMBER).join(RESTORING));
            let _ = fs::remove_dir(self.path.join(MEMBER));
        }
        let _ = fs::remove_file(self.path.join(SNAPSHOT));
        if self.is_new {
            let _ = fs::remove_dir(&self.path);
        }
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if self.snapshot.is_some() {
            self.discard();
        }
    }
}
