//! Limits of the audit log.

use super::{KIB, MIB};

/// The bytes of a key that a record contains. A longer key is identified by its length and checksum.
pub const AUDIT_KEY_BYTES: usize = 1024;
/// The smallest size of a file, and of the buffer. The longest line fits several times.
pub const AUDIT_BYTES_MIN: u64 = 64 * KIB as u64;
/// How long records wait in memory while the writer is idle.
pub const AUDIT_WRITE_MS: u64 = 50;
/// The bytes of lines that are written at once.
pub const AUDIT_WRITE_BYTES: usize = 128 * KIB;
/// How long written lines wait for a sync.
pub const AUDIT_SYNC_MS: u64 = 1_000;
/// The bytes that wait for a sync at most, so that no sync keeps the disk busy for long.
pub const AUDIT_SYNC_BYTES: u64 = 16 * MIB as u64;
/// How long a checkpoint, a search or a stop waits for the writer.
pub const AUDIT_FLUSH_MS: u64 = 2_000;
/// The records of one kind that a front writes about its clients before it limits their rate.
pub const AUDIT_BURST: u64 = 1_000;
/// The rate for refusals and failed logins, per second.
pub const AUDIT_REFUSALS_PER_SECOND: u64 = 10;
/// The rate for successful logins and for calls that manage the cluster, per second.
pub const AUDIT_PERMITS_PER_SECOND: u64 = 100;
/// A record counts once more against these rates for each this many bytes.
pub const AUDIT_RECORD_BYTES: usize = 256;
/// How often a front reports the number of records beyond these rates.
pub const AUDIT_SUMMARY_MS: u64 = 1_000;
/// The searches that may wait in a front.
pub const AUDIT_SEARCHES_WAITING: usize = 16;
/// How long a search may wait and run.
pub const AUDIT_SEARCH_MS: u64 = 60_000;
/// The bytes of files that one call searches.
pub const AUDIT_SEARCH_BYTES: usize = 32 * MIB;
/// The bytes that a search reads at once. A call ends when it has found as many.
pub const AUDIT_BLOCK_BYTES: usize = 128 * KIB;
/// The bytes of all prefixes, with their separators. Each file names them in one line, which must fit in
/// a block even if all bytes are escaped.
pub const AUDIT_PREFIX_BYTES: usize = 16 * KIB;

const _: () = assert!(7 * AUDIT_PREFIX_BYTES < AUDIT_BLOCK_BYTES);
