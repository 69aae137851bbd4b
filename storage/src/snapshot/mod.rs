//! Encodes a store as one stream of bytes: its leases, alarms, users and roles, and all retained
//! history up to one revision. docs/reference/formats.md describes every byte.
//!
//! Writing and reading a snapshot each take one pass over the data, with bounded memory. Except in
//! [`FORMAT_UNPADDED`], the length is known before the first event is read, because the store records
//! the total size of its events.

mod auth_copy;
mod blocks;
mod convert;
mod encode;
mod error;
mod format;
mod frames;
mod moment;
mod opening;
mod read;
mod records;
#[cfg(test)]
pub(crate) mod tests;
mod write;

pub use auth_copy::AuthCopy;
pub use blocks::check_blocks;
pub use convert::BackupConverter;
pub use encode::SnapshotEncoder;
pub use error::SnapshotError;
pub use format::{
    BLOCK_BYTES, FORMAT, FORMAT_AS_STORED, FORMAT_UNPADDED, FORMAT_WITH_USERS, HEADER_BYTES, MAGIC,
    PAIR_BYTES_MAX, SnapshotHeader,
};
pub use frames::{Decompressing, PartCompressor, compress_part};
pub use opening::{CheckedFile, OPENING_BYTES_MAX, Opening, stated_file_bytes};
pub use read::{SnapshotReader, SnapshotRecord};
pub use records::SnapshotRecords;
pub use write::SnapshotWriter;
