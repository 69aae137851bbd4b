//! The write-ahead log: pre-zeroed, recycled segments of checksummed records, with one durable
//! write at a time.
//!
//! `docs/reference/formats.md` describes the binary format. A [`LogWriter`] is used as follows:
//!
//! 1. [`LogWriter::open`] recovers the log and returns its contents.
//! 2. [`LogWriter::stage`] adds records, and [`LogWriter::flush`] makes everything staged durable
//!    in one write (group commit). [`LogWriter::append`] does both in one call.
//! 3. [`LogWriter::confirm_last_write`] records on disk that the newest write is durable; call it
//!    when there is nothing else to write.
//! 4. [`LogWriter::truncate_front`] truncates the log after a checkpoint has made entries
//!    unnecessary.
//! 5. [`LogWriter::read`] returns a job that reads old entries again.
//! 6. When [`LogWriter::spare`] returns a job, run it, preferably on another thread, and pass its
//!    result to [`LogWriter::add_spare`]. Without a spare, the writer has to create a segment
//!    itself during a `flush`.

mod api;
mod batch;
mod check;
mod format;
mod fuzz;
mod inspect;
mod live_files;
mod recover;
mod replay;
mod scan;
mod segments;
mod terms;
#[cfg(test)]
mod tests;
mod writer;

pub use api::{
    Entry, EntryId, EntryRef, Eviction, HardState, LogError, LogOptions, LogSize, RecoveryReport,
    SegmentNumber, VERSION,
};
#[doc(hidden)]
pub use check::{check, check_headers, read, read_with};
pub use format::{BATCH_BYTES_MAX, ENTRY_BYTES_MAX, SEGMENT_BYTES_MAX};
pub use fuzz::fuzz_record;
pub use inspect::{LogItem, inspect};
pub use segments::{FILE_PREFIX, Spare, SpareJob};
pub use terms::Terms;
pub use writer::{LogWriter, ReadJob, Recovered};
