//! Measures how much clients write, for the work in the background.

use crate::config::{MS, ReplicaConfig};
use quoin_state::limits;

/// A server counts as busy for this long after a second with many changes.
const BUSY_MS: u64 = 2_000;

/// A server is *quiet* once it has not been busy for this long. So the pauses of a heavy load do not make
/// the tree file return space that it needs again at once.
const QUIET_AFTER_NS: u64 = 30_000 * MS;

/// The recent writes of clients. Times are in nanoseconds.
#[derive(Debug, Clone, Copy, Default)]
pub struct Activity {
    /// See [`ReplicaConfig::busy_changes`].
    busy_changes: u64,
    /// The changes of keys in the second that ends at this time.
    changes: u64,
    second_ends_ns: u64,
    /// Until then the server is *busy*: the purge waits until it pays.
    pub busy_until_ns: u64,
    /// Until then clients count as writing, and the work in the background pauses between its slices.
    writes_until_ns: u64,
}

impl Activity {
    pub fn new(config: &ReplicaConfig) -> Activity {
        Activity {
            busy_changes: config.busy_changes,
            ..Activity::default()
        }
    }

    /// Records that entries were applied, with this many changes of keys.
    pub fn applied(&mut self, changes: u64, now_ns: u64) {
        if now_ns >= self.second_ends_ns {
            self.changes = 0;
            self.second_ends_ns = now_ns + 1_000 * MS;
        }
        self.changes += changes;
        if self.changes >= self.busy_changes {
            self.busy_until_ns = now_ns + BUSY_MS * MS;
        }
        if changes > 0 {
            self.writes_until_ns = now_ns + limits::WRITES_IDLE_MS * MS;
        }
    }

    pub fn is_busy(&self, now_ns: u64) -> bool {
        now_ns < self.busy_until_ns
    }

    /// Returns from when on the server is quiet, unless it becomes busy again.
    pub fn quiet_ns(&self) -> u64 {
        self.busy_until_ns + QUIET_AFTER_NS
    }

    /// Returns from when on the writes count as paused, unless another one comes.
    pub fn paused_ns(&self) -> u64 {
        self.busy_until_ns
            .max(self.writes_until_ns + limits::FLUSH_REST_MS * MS)
    }

    pub fn has_writes(&self, now_ns: u64) -> bool {
        now_ns < self.writes_until_ns
    }

    /// Returns when a slice may follow one that began at `last_ns`. Without pauses, the slices would take a
    /// whole core while writes wait for the log, and each step of a write would wait for one.
    pub fn next_slice_ns(&self, last_ns: u64, pause_us: u64) -> u64 {
        (last_ns + pause_us * 1_000).min(self.writes_until_ns)
    }
}
