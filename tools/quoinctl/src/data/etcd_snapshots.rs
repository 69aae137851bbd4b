//! Snapshots of etcd, and copies of its file `member/snap/db`: shows, checks and restores them.

use super::show::describe_auth;
use crate::error::{CommandError, failed};
use crate::output::SnapshotStatus;
use crate::printable::escaped;
use crate::remote::watch::Visit;
use quoin_data::data_dir::convert::{self, Converted, NewStore};
use quoin_data::data_dir::restore::{RestoreError, RestoreOptions};
use quoin_data::etcd_file::{EtcdFile, FileError};
use quoin_state::auth::AuthState;
use std::fs::{File, TryLockError};
use std::io::{self, Read, Seek, Write};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::thread;

/// The number of missing leases whose ids are printed.
const LISTED_LEASES: usize = 20;

/// An open database of etcd.
pub struct EtcdSnapshot {
    file: EtcdFile,
    /// The same file, to copy it.
    pages: File,
    /// The name for error messages.
    path: PathBuf,
}

/// Returns the error for a file in etcd's format that could not be read.
pub fn file_error(path: &Path, error: FileError) -> CommandError {
    let text = format!("{}: {error}", path.display());
    match error {
        FileError::Io(_) => failed(text),
        FileError::Damaged { .. } => CommandError::Damaged(text),
    }
}

/// Returns a file in etcd's format, of which `head` has been read already, as one that can be read in
/// any order, because the pages are not in the order of their keys. A pipe is copied to a temporary
/// file.
pub fn seekable(path: &Path, head: &[u8], file: File) -> Result<File, CommandError> {
    if !file.metadata().is_ok_and(|it| it.is_file()) {
        let copy = tempfile::tempfile().and_then(|mut copy| {
            io::copy(&mut head.chain(&file), &mut copy)?;
            Ok(copy)
        });
        return copy.map_err(|error| {
            failed(format_args!(
                "{} could not be copied to a temporary file: {error}; set TMPDIR to use another directory",
                path.display()
            ))
        });
    }
    // etcd holds an exclusive lock, and reuses pages while they would be read.
    match file.try_lock_shared() {
        Err(TryLockError::WouldBlock) => Err(failed(format_args!(
            "{} is in use by a running etcd; take a snapshot with 'etcdctl snapshot save'",
            path.display()
        ))),
        _ => Ok(file),
    }
}

impl EtcdSnapshot {
    /// Opens a file that is [`seekable`].
    pub fn open(path: &Path, file: File) -> Result<EtcdSnapshot, CommandError> {
        let pages = file.try_clone();
        let pages = pages.map_err(|error| file_error(path, error.into()))?;
        let file = EtcdFile::from_file(file).map_err(|error| file_error(path, error))?;
        let path = path.to_owned();
        Ok(EtcdSnapshot { file, pages, path })
    }

    fn error(&self, error: FileError) -> CommandError {
        file_error(&self.path, error)
    }

    fn restore_error(&self, error: RestoreError) -> CommandError {
        match error {
            RestoreError::EtcdFile(error) => self.error(error),
            other => failed(other),
        }
    }

    /// Compares the file with its SHA-256; returns `false` if it has none.
    pub fn check_sum(&self) -> Result<bool, CommandError> {
        self.file.check_sha256().map_err(|mismatch| {
            // The pages may show where the damage is.
            let file = &self.file;
            let found = file.users().and_then(|_| file.try_leases(|_, _| Ok(())));
            let found = found.and_then(|()| file.events(&mut |_| ()));
            self.error(found.err().unwrap_or(mismatch))
        })
    }

    /// Returns the revisions from the compacted one, which is -1 without a compaction, to the newest.
    pub fn revisions(&self) -> RangeInclusive<i64> {
        self.file.summary().compacted..=self.file.summary().revision
    }

    /// Checks the file's SHA-256, and visits its changes in order.
    pub fn changes(&self, visit: &mut Visit<'_>) -> Result<(), CommandError> {
        self.records(&mut |event| match event.key {
            [] => Ok(()),
            _ => visit(event),
        })
    }

    /// Like [`EtcdSnapshot::changes`], with the records that have no key, and only raise the revision.
    pub fn records(&self, visit: &mut Visit<'_>) -> Result<(), CommandError> {
        self.check_sum()?;
        let mut visited = Ok(());
        let read = self.file.events(&mut |event| {
            if visited.is_ok() {
                visited = visit(event);
            }
        });
        read.map_err(|error| self.error(error)).and(visited)
    }

    /// Shows the state of the store, without reading its history.
    pub fn show(&self, out: &mut dyn Write) -> Result<(), CommandError> {
        let summary = self.file.summary();
        let users = self.file.users().map_err(|error| self.error(error))?;
        let mut leases = 0;
        let counted = self.file.try_leases(|_, _| {
            leases += 1;
            Ok(())
        });
        counted.map_err(|error| self.error(error))?;
        let version = summary
            .storage_version
            .as_ref()
            .or(summary.cluster_version.as_ref());
        let version = version.map(|version| format!(" {}", escaped(version)));
        writeln!(out, "format      etcd{}", version.unwrap_or_default())?;
        writeln!(out, "revision    {}", summary.revision)?;
        match summary.compacted {
            ..0 => writeln!(out, "compacted   never")?,
            compacted => writeln!(out, "compacted   {compacted}")?,
        }
        writeln!(out, "leases      {leases}")?;
        writeln!(out, "alarms      {}", summary.alarms.len())?;
        let auth = AuthState {
            is_enabled: users.is_enabled,
            revision: users.revision,
            bytes: 0,
        };
        if auth != AuthState::default() {
            let state = describe_auth(auth);
            let records = users.users.len() + users.roles.len();
            writeln!(out, "auth        {state}, {records} users and roles")?;
        }
        Ok(writeln!(out, "bytes       {}", summary.bytes)?)
    }

    /// Reads the whole file, and returns the same figures as etcdutl.
    pub fn status(&self) -> Result<SnapshotStatus, CommandError> {
        self.check_sum()?;
        let status = self.file.status().map_err(|error| self.error(error))?;
        let summary = self.file.summary();
        Ok(SnapshotStatus {
            hash: status.hash,
            revision: status.revision,
            keys: status.keys,
            bytes: summary.bytes,
            version: summary.storage_version.clone().unwrap_or_default(),
        })
    }

    /// Checks all pages, and returns them without the SHA-256.
    pub fn checked_pages(&self) -> Result<impl Read, CommandError> {
        self.file.status().map_err(|error| self.error(error))?;
        let mut pages = &self.pages;
        pages.rewind().map_err(|error| self.error(error.into()))?;
        Ok(pages.take(self.file.summary().bytes))
    }

    /// Checks the contents as `restore` would, with temporary data in the empty directory `scratch`.
    pub fn check(&self, scratch: &Path) -> Result<(), CommandError> {
        let checked = convert::check(&self.file, scratch);
        self.warn(&checked.map_err(|error| self.restore_error(error))?);
        Ok(())
    }

    /// Creates a data directory; returns its revision, and the state of authentication in the file.
    pub fn restore(
        &self,
        dir: &Path,
        options: &RestoreOptions,
        skip_hash_check: bool,
    ) -> Result<(i64, AuthState), CommandError> {
        // The SHA-256 is computed meanwhile. No server accepts the store before it is completed.
        let (store, has_sum) = thread::scope(|scope| {
            let sum = (!skip_hash_check).then(|| scope.spawn(|| self.check_sum()));
            let store = NewStore::import(&self.file, dir, options.compress_values, &mut |_| ());
            (
                store,
                sum.map(|sum| sum.join().expect("reading does not panic")),
            )
        });
        let store = store.map_err(|error| self.restore_error(error))?;
        if has_sum.transpose()? == Some(false) {
            return Err(self.lacks_sum());
        }
        let converted = store.complete(options, None);
        let converted = converted.map_err(|error| self.restore_error(error))?;
        self.warn(&converted);
        Ok((converted.revision, converted.auth))
    }

    fn lacks_sum(&self) -> CommandError {
        CommandError::Damaged(format!(
            "{} has no SHA-256. If it is a copy of member/snap/db, it lacks the newest writes unless \
             etcd was stopped cleanly before it was copied; to accept that, pass --skip-hash-check",
            self.path.display()
        ))
    }

    /// Fails if etcd has raised the alarm CORRUPT, which a restored store would lose.
    pub fn refuse_if_corrupt(&self) -> Result<(), CommandError> {
        if !self.file.summary().is_corrupt() {
            return Ok(());
        }
        Err(failed(format_args!(
            "{} has etcd's alarm CORRUPT: either etcd has found wrong data in a member, or \
             'quoinctl migrate' has moved the data elsewhere. Use another backup, or pass \
             --ignore-corrupt-alarm",
            self.path.display()
        )))
    }

    /// Says in what a restored store differs from etcd's.
    fn warn(&self, converted: &Converted) {
        let missing = &converted.granted_leases;
        if !missing.is_empty() {
            let ids = missing.iter().take(LISTED_LEASES);
            let ids: Vec<String> = ids.map(|id| format!("{id:016x}")).collect();
            eprintln!(
                "WARNING: keys are attached to leases that etcd has lost ({} in all): {}. A restore \
                 grants them with the longest TTL; 'quoinctl lease revoke' deletes their keys",
                missing.len(),
                ids.join(", ")
            );
        }
        if !self.file.summary().alarms.is_empty() {
            eprintln!("WARNING: etcd had raised an alarm; a restored store has none");
        }
    }
}
