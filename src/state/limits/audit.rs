//! Limits of the audit log.

use super::KIB;

/// The bytes that a search reads at once. A call ends when it has found as many.
pub const AUDIT_BLOCK_BYTES: usize = 128 * KIB;
/// The bytes of all prefixes, with their separators. Each file names them in one line, which must fit in
/// a block even if all bytes are escaped.
pub const AUDIT_PREFIX_BYTES: usize = 16 * KIB;

const _: () = assert!(7 * AUDIT_PREFIX_BYTES < AUDIT_BLOCK_BYTES);
