//! The file to which the audit log is appended.

use quoin_data::audit_files;
use quoin_data::rotation;
use quoin_state::audit::LineFormatter;
use quoin_storage::disk::is_unsupported;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;

/// The current file, open and locked.
#[derive(Debug)]
pub struct CurrentFile {
    file: File,
    /// The device and the inode.
    id: (u64, u64),
    pub bytes: u64,
}

impl CurrentFile {
    /// Opens or creates the file, and removes an incomplete last line.
    pub fn open(path: &Path) -> io::Result<CurrentFile> {
        rotation::check_regular(path)?;
        let mut options = OpenOptions::new();
        options.read(true).append(true).create(true).mode(0o600);
        let file = options.custom_flags(libc::O_NOFOLLOW).open(path)?;
        // Other errors mean that the file system has no locks.
        if matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
            return Err(io::Error::other("another server writes to it"));
        }
        let metadata = file.metadata()?;
        let mut start = vec![0; metadata.len().min(LineFormatter::START.len() as u64) as usize];
        file.read_exact_at(&mut start, 0)?;
        // After a power cut, a file may contain zeros instead of its lines.
        if !LineFormatter::START.as_bytes().starts_with(&start)
            && start.iter().any(|byte| *byte != 0)
        {
            return Err(io::Error::other(
                "it contains something other than an audit log",
            ));
        }
        let bytes = end_of_lines(&file, metadata.len())?;
        if bytes < metadata.len() {
            file.set_len(bytes)?;
        }
        let is_possible = |error: &io::Error| {
            !is_unsupported(error) && error.kind() != io::ErrorKind::PermissionDenied
        };
        match File::open(audit_files::directory(path)).and_then(|directory| directory.sync_all()) {
            // If a power cut takes the file, the start records a gap.
            Err(error) if !is_possible(&error) => crate::log_warn!(
                "the directory of the audit log cannot be synced, so a power cut may remove its \
                 newest file: {error}"
            ),
            synced => synced?,
        }
        let id = (metadata.dev(), metadata.ino());
        Ok(CurrentFile { file, id, bytes })
    }

    /// Returns whether no other program has moved, removed or truncated the file.
    pub fn is_at(&self, path: &Path) -> bool {
        let found = fs::symlink_metadata(path);
        found.is_ok_and(|found| (found.dev(), found.ino()) == self.id && found.len() >= self.bytes)
    }

    /// Replaces this file by the one at the path, which may be the same.
    pub fn reopen(&mut self, path: &Path) -> io::Result<()> {
        let _ = self.file.unlock();
        *self = CurrentFile::open(path)?;
        Ok(())
    }

    /// Appends the beginning of `text`; returns its length.
    pub fn append(&mut self, text: &[u8]) -> io::Result<usize> {
        let written = self.file.write(text)?;
        self.bytes += written as u64;
        match written {
            0 => Err(ErrorKind::WriteZero.into()),
            written => Ok(written),
        }
    }

    pub fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}

/// Returns the offset after the last line break.
fn end_of_lines(file: &File, mut end: u64) -> io::Result<u64> {
    let mut buffer = [0; 4096];
    while end > 0 {
        let start = end.saturating_sub(buffer.len() as u64);
        let block = &mut buffer[..(end - start) as usize];
        file.read_exact_at(block, start)?;
        if let Some(at) = block.iter().rposition(|byte| *byte == b'\n') {
            return Ok(start + at as u64 + 1);
        }
        end = start;
    }
    Ok(0)
}

/// Gives the current file its number, and removes the oldest files, so that `files_max` remain with the
/// next current one. That is at least 2, so the highest number stays.
pub fn rotate(path: &Path, files_max: usize) -> io::Result<()> {
    let numbers = audit_files::numbers(path)?;
    let (current, rotated) = numbers.split_last().expect("the current file has a number");
    fs::rename(path, audit_files::rotated_path(path, *current))?;
    for number in &rotated[..(rotated.len() + 2).saturating_sub(files_max)] {
        let old = audit_files::rotated_path(path, *number);
        if let Err(warning) = rotation::remove(&old, "audit log") {
            crate::log_warn!("{warning}");
        }
    }
    Ok(())
}

#[cfg(test)]
impl CurrentFile {
    /// Lets the lines vanish and the sync fail, as a failing disk does.
    pub fn break_disk(&mut self) {
        self.file = OpenOptions::new().write(true).open("/dev/null").unwrap();
    }
}
