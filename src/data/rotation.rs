//! What the rotations of the server's log and of the audit log share. Each names its files itself.

use std::ffi::OsStr;
use std::path::Path;
use std::{fs, io};

/// Returns the directory of the current file and of the rotated ones.
pub fn directory(path: &Path) -> &Path {
    let parent = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

/// Fails if a rotation would rename a link or a device, such as /dev/stdout.
pub fn check_regular(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(found) if !found.is_file() => Err(io::Error::other("it is not a regular file")),
        _ => Ok(()),
    }
}

/// Returns whether a file of `bytes` must be rotated before it gets `more`. An empty file takes a text
/// of any length.
pub fn is_due(bytes: u64, more: usize, bytes_max: u64) -> bool {
    bytes > 0 && bytes + more as u64 > bytes_max
}

/// Returns the numbers or times of the rotated files, each once, from the oldest. `parse` returns
/// `None` for the name of any other file.
pub fn list<T: Ord>(path: &Path, parse: impl Fn(&OsStr) -> Option<T>) -> io::Result<Vec<T>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory(path))? {
        found.extend(parse(&entry?.file_name()));
    }
    found.sort_unstable();
    found.dedup();
    Ok(found)
}

/// Removes a rotated file if it exists. An error is the text of a warning, which calls the file `kind`.
pub fn remove(old: &Path, kind: &str) -> Result<(), String> {
    match fs::remove_file(old) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(format!(
            "the old {kind} '{}' cannot be removed: {error}",
            old.display()
        )),
        _ => Ok(()),
    }
}
