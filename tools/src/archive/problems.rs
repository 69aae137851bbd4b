//! The files that are damaged or missing.

use crate::error::{CommandError, refusal};
use std::collections::BTreeMap;

/// A segment or a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileId {
    pub chain: String,
    pub number: u64,
    pub extension: &'static str,
}

/// Why a segment or a snapshot could not be read.
#[derive(Debug)]
pub struct FileError(pub FileId, pub CommandError);

impl FileError {
    /// Returns whether the file is at fault, and not the way to it.
    pub fn is_damage(&self) -> bool {
        matches!(self.1, CommandError::Damaged(_) | CommandError::Failed(_))
    }
}

impl From<FileError> for CommandError {
    fn from(error: FileError) -> CommandError {
        error.1
    }
}

/// Files, each with a sentence that names it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Problems(pub BTreeMap<FileId, String>);

impl Problems {
    /// Returns what was read from a file, or adds its damage. An outage of a bucket stays an error.
    pub fn sound<T>(&mut self, read: Result<T, FileError>) -> Result<Option<T>, CommandError> {
        match read {
            Err(error) if error.is_damage() => {
                self.0.entry(error.0).or_insert(error.1.to_string());
                Ok(None)
            }
            read => Ok(Some(read?)),
        }
    }

    /// Returns the sentences. The segments of a pack may share one.
    pub fn texts(&self) -> Vec<&str> {
        let mut texts = Vec::from_iter(self.0.values().map(String::as_str));
        texts.dedup();
        texts
    }

    /// Fails unless there are none.
    pub fn refuse(&self) -> Result<(), CommandError> {
        let advice = "files are damaged or missing; copy them back from a copy of the archive, and run 'quoinctl archive check'";
        self.0
            .is_empty()
            .then_some(())
            .ok_or_else(|| refusal(advice))
    }
}
