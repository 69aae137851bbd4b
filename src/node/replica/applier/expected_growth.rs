//! Estimates how much of the space that a compaction frees the next writes will fill again.
//!
//! The tree keeps this space, and does not return it to the file system, because that can stall the
//! log's disk; see docs/internals/decisions/purge.md.

use crate::config::MS;
use quoin_state::limits::{FREED_SPACE_BYTES_MAX, FREED_SPACE_IDLE_MS};

/// The space that a compaction frees is kept for new writes for at most this long: twice the time
/// between the compactions of Kubernetes.
const FREED_SPACE_KEPT_MS: u64 = 600_000;

/// The estimate of the growth. Times are in nanoseconds.
#[derive(Debug, Default)]
pub struct ExpectedGrowth {
    /// The compacted revision, and when it last changed.
    compacted: i64,
    compacted_ns: u64,
    /// Bytes of entries that were applied between the last two compactions, and since the last one.
    bytes_before: u64,
    bytes_since: u64,
    /// When the last entry was applied.
    applied_ns: u64,
}

impl ExpectedGrowth {
    /// Creates the estimate for a store with this compacted revision.
    pub fn new(compacted: i64) -> ExpectedGrowth {
        ExpectedGrowth {
            compacted,
            ..ExpectedGrowth::default()
        }
    }

    /// Records that entries of this size were applied; `compacted` is the compacted revision after
    /// them.
    pub fn applied(&mut self, bytes: u64, compacted: i64, now_ns: u64) {
        self.bytes_since += bytes;
        self.applied_ns = now_ns;
        if compacted != self.compacted {
            self.compacted = compacted;
            self.compacted_ns = now_ns;
            self.bytes_before = std::mem::take(&mut self.bytes_since);
        }
    }

    /// Expects no growth until the next compaction.
    pub fn clear(&mut self) {
        self.bytes_before = 0;
    }

    /// Returns the bytes of free pages that will probably be needed until the next purge has ended.
    /// These are twice the bytes of the entries, because a purge copies pages before it frees them.
    pub fn bytes(&self, now_ns: u64) -> u64 {
        if now_ns < self.ends_ns() {
            (2 * self.bytes_before).min(FREED_SPACE_BYTES_MAX)
        } else {
            0
        }
    }

    /// Returns when the estimate falls to zero, unless more entries are applied.
    pub fn ends_ns(&self) -> u64 {
        let idle_ns = self.applied_ns + FREED_SPACE_IDLE_MS * MS;
        idle_ns.min(self.compacted_ns + FREED_SPACE_KEPT_MS * MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_writes_between_two_compactions_are_expected_again_while_clients_write() {
        let mut growth = ExpectedGrowth::new(7);
        growth.applied(900, 7, 0);
        assert_eq!(growth.bytes(0), 0, "nothing was freed yet");
        growth.applied(100, 8, MS);
        assert_eq!(growth.bytes(FREED_SPACE_IDLE_MS * MS), 2000);
        assert_eq!(growth.bytes((1 + FREED_SPACE_IDLE_MS) * MS), 0);
        growth.applied(10, 8, FREED_SPACE_KEPT_MS * MS);
        assert_eq!(growth.bytes(FREED_SPACE_KEPT_MS * MS), 2000);
        let late_ns = (1 + FREED_SPACE_KEPT_MS) * MS;
        assert_eq!(growth.bytes(late_ns), 0, "the compactions have stopped");
        growth.applied(10, 9, late_ns);
        assert_eq!(growth.bytes(late_ns), 40);
        growth.applied(FREED_SPACE_BYTES_MAX, 10, late_ns);
        assert_eq!(growth.bytes(late_ns), FREED_SPACE_BYTES_MAX);
    }
}
