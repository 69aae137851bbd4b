//! The errors of reading a file of etcd.

use std::{fmt, io};

/// Why a file of etcd could not be read. The text does not name the file.
#[derive(Debug)]
pub enum FileError {
    /// The system could not read the file.
    Io(io::Error),
    /// The file is damaged or cut off, or contains something that no store of quoin can contain.
    Damaged {
        /// The offset in the file, in bytes.
        at: u64,
        /// What is wrong there.
        what: String,
    },
}

impl FileError {
    /// Returns the error for damage at an offset in the file.
    pub fn damaged(at: u64, what: impl fmt::Display) -> FileError {
        let what = what.to_string();
        FileError::Damaged { at, what }
    }
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FileError::Io(error) => error.fmt(f),
            FileError::Damaged { at, what } => {
                write!(f, "etcd's database is damaged at byte {at}: {what}")
            }
        }
    }
}

impl std::error::Error for FileError {}

impl From<io::Error> for FileError {
    fn from(error: io::Error) -> FileError {
        FileError::Io(error)
    }
}
