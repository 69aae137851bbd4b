//! The types that the log shares with its users.

use crate::disk::{DiskError, DiskErrorKind};
use std::fmt;

/// The format version that this binary reads and writes.
pub const VERSION: u32 = 1;

/// The number of a segment, counted from 1. A file gets a new number each time it is reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct SegmentNumber(pub u64);

impl SegmentNumber {
    /// Returns the number of the segment that follows this one.
    pub(super) fn next(self) -> SegmentNumber {
        SegmentNumber(self.0 + 1)
    }
}

impl fmt::Display for SegmentNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Identifies an entry: two logs that have an entry with the same index and term are equal up to
/// this entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct EntryId {
    /// The entry's index in the log, counted from 1; 0 means the beginning of an empty log.
    pub index: u64,
    /// The term in which the entry was proposed.
    pub term: u64,
}

/// The size of the part of the log that is still needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogSize {
    /// Bytes of the records, which are mainly entries.
    pub records: u64,
    /// Bytes of the files. This is more, because each write begins a new block.
    pub files: u64,
}

/// Raft's hard state, which must be durable in addition to the entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HardState {
    /// The newest term seen.
    pub term: u64,
    /// The member voted for in that term; 0 means none.
    pub vote: u64,
    /// The newest index known to be committed.
    pub commit: u64,
}

/// An entry to append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryRef<'a> {
    /// The entry's index in the log, counted from 1.
    pub index: u64,
    /// The term in which the entry was proposed.
    pub term: u64,
    /// Raft's entry type; the log only stores it.
    pub kind: u8,
    /// The entry's payload.
    pub data: &'a [u8],
    /// Additional data from the proposer.
    pub context: &'a [u8],
}

impl EntryRef<'_> {
    /// Returns the entry's index and term.
    pub(super) fn id(self) -> EntryId {
        EntryId {
            index: self.index,
            term: self.term,
        }
    }

    /// Returns a copy of the entry.
    pub(super) fn to_entry(self) -> Entry {
        Entry {
            index: self.index,
            term: self.term,
            kind: self.kind,
            data: self.data.to_vec(),
            context: self.context.to_vec(),
        }
    }
}

/// A recovered entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The entry's index in the log, counted from 1.
    pub index: u64,
    /// The term in which the entry was proposed.
    pub term: u64,
    /// Raft's entry type.
    pub kind: u8,
    /// The entry's payload.
    pub data: Vec<u8>,
    /// Additional data from the proposer.
    pub context: Vec<u8>,
}

impl Entry {
    /// Returns the entry, borrowed.
    pub fn as_ref(&self) -> EntryRef<'_> {
        EntryRef {
            index: self.index,
            term: self.term,
            kind: self.kind,
            data: &self.data,
            context: &self.context,
        }
    }
}

/// Options of a log.
#[derive(Debug, Clone)]
pub struct LogOptions {
    /// Identifies the log; segments of another log are refused.
    pub log_id: u64,
    /// A random number, different at each start. It seeds the checksums of new segments. Use it for
    /// nothing else: a client that learned it could send bytes that look like a valid record.
    pub seed: u64,
    /// Size of new segments in bytes.
    pub segment_bytes: u64,
    /// Maximum number of unused segments to keep; any others are removed.
    pub free_segments_max: usize,
    /// The index up to which entries are checked, but not returned when the log is opened: the user
    /// of the log has already applied them.
    pub applied_index: u64,
}

impl LogOptions {
    /// Returns the options that a server uses.
    pub fn new(log_id: u64, seed: u64) -> LogOptions {
        LogOptions {
            log_id,
            seed,
            segment_bytes: 32 << 20,
            free_segments_max: 4,
            applied_index: 0,
        }
    }
}

/// Bounds the memory for the entries that opening a log returns.
pub struct Eviction<'v> {
    /// While the entries take more memory than this, the oldest are left on disk. Those that are not known to be
    /// committed are always returned.
    pub bytes_max: usize,
    /// Receives each entry that is left on disk, in order.
    pub visit: &'v mut dyn FnMut(Entry),
}

/// The problems that recovery found and repaired.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RecoveryReport {
    /// Whether there was no log yet.
    pub fresh: bool,
    /// Number of segments read.
    pub segments: usize,
    /// Number of batches in the segments that were read.
    pub batches: usize,
    /// The file and byte offset of damage in a batch that was never acknowledged. Recovery erases
    /// this batch.
    pub erased_batch: Option<(String, u64)>,
    /// Files in which one of the two header copies had to be rewritten.
    pub repaired_headers: Vec<String>,
}

/// Why a call of the log failed.
#[derive(Debug)]
pub enum LogError {
    /// There is no space for another segment. Nothing was written and nothing is lost: staged
    /// records stay staged, and can be flushed once a truncation has freed a segment.
    NoSpace,
    /// An acknowledged part of the log is damaged or missing.
    Corrupt {
        /// The file.
        file: String,
        /// The byte offset in the file.
        byte: u64,
        /// The problem.
        what: &'static str,
    },
    /// A segment that the log needs is missing.
    Missing {
        /// The sequence number of the segment.
        sequence: SegmentNumber,
        /// A file with an unreadable header, which may be the missing segment.
        damaged: Option<String>,
    },
    /// A segment belongs to another log.
    Foreign {
        /// The file.
        file: String,
        /// The log id found in the file.
        found: u64,
    },
    /// A segment was written in a format version that this binary does not support.
    UnknownVersion {
        /// The file.
        file: String,
        /// The version found.
        version: u32,
    },
    /// An entry does not fit in a batch.
    TooLarge {
        /// The size of the entry in bytes.
        bytes: usize,
        /// The maximum size of an entry in bytes.
        max: usize,
    },
    /// The disk failed: the process must stop.
    Disk(DiskError),
    /// An earlier call failed, so the log refuses further writes.
    Poisoned,
}

impl From<DiskError> for LogError {
    fn from(error: DiskError) -> LogError {
        match error.kind {
            DiskErrorKind::NoSpace => LogError::NoSpace,
            _ => LogError::Disk(error),
        }
    }
}

impl fmt::Display for LogError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LogError::NoSpace => f.write_str("no space for another log segment"),
            LogError::Corrupt { file, byte, what } => {
                write!(f, "the log is damaged: {file} at byte {byte}: {what}")
            }
            LogError::Missing { sequence, damaged } => {
                write!(
                    f,
                    "the log is damaged: segment number {sequence} is missing"
                )?;
                match damaged {
                    Some(file) => write!(f, "; {file} has an unreadable header"),
                    None => Ok(()),
                }
            }
            LogError::Foreign { file, found } => {
                write!(f, "{file} belongs to another log (id {found:016x})")
            }
            LogError::UnknownVersion { file, version } => write!(
                f,
                "{file} has log format {version}; this binary reads format {VERSION}"
            ),
            LogError::TooLarge { bytes, max } => {
                write!(
                    f,
                    "an entry of {bytes} bytes does not fit in the log, which accepts at most {max}"
                )
            }
            LogError::Disk(error) => error.fmt(f),
            LogError::Poisoned => {
                f.write_str("the log accepts no more calls, because an earlier write failed")
            }
        }
    }
}

impl std::error::Error for LogError {}
