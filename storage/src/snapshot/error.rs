//! The error of reading a snapshot.

use std::fmt;
use std::io;

/// Why a snapshot could not be read.
#[derive(Debug)]
pub enum SnapshotError {
    /// Reading the file failed.
    Io(io::Error),
    /// The snapshot is damaged.
    Damaged {
        /// The byte offset in the file at which the damage was found.
        at: u64,
        /// The kind of damage.
        what: String,
    },
}

impl fmt::Display for SnapshotError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SnapshotError::Io(error) => write!(f, "the snapshot could not be read: {error}"),
            SnapshotError::Damaged { at, what } => {
                write!(f, "the snapshot is damaged at byte {at}: {what}")
            }
        }
    }
}

impl std::error::Error for SnapshotError {}
