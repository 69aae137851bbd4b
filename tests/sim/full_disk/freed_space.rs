//! Tests when the space that compactions free returns to the file system.

use super::{Harness, MIB, SECOND, settings};
use crate::MS;
use quoin_protocol::api::{CompactRequest, Request};
use quoin_state::limits::FREED_SPACE_IDLE_MS;
use quoin_storage::disk::sim::SimDisk;

/// The number of keys; their values take 2 MB.
const KEYS: u64 = 1_000;

impl Harness {
    fn tree_blocks_bytes(&self) -> u64 {
        let file = self.node.replica().state_machine().store().page_file();
        file.allocated_bytes().expect("the disk works")
    }

    /// Compacts all of history, and waits for the purge, but not so long that the clients count as
    /// idle.
    fn compact_briefly(&mut self, physical: bool) {
        let revision = self.node.replica().state_machine().meta().revision;
        self.propose(&[Request::Compact(CompactRequest { revision, physical })]);
        let idle_ns = self.now_ns + FREED_SPACE_IDLE_MS * MS;
        while self.node.replica().state_machine().has_purge_work() {
            self.advance_clock(MS / 2);
            assert!(self.now_ns < idle_ns, "the purge takes too long");
        }
    }

    /// Makes `puts` puts at this interval; returns the least space that the tree file took.
    fn write(&mut self, puts: u64, interval_ns: u64) -> u64 {
        let sizes = (0..puts).map(|put| {
            assert!(!self.put_refused(put % KEYS));
            self.advance_clock(interval_ns);
            self.tree_blocks_bytes()
        });
        sizes.min().expect("something was put")
    }
}

/// Returns a store whose history is three times as large as its keys, and the space of its tree
/// file.
fn with_history() -> (Harness, u64) {
    let mut harness = Harness::on(SimDisk::new(1), settings);
    harness.write(4 * KEYS, 10 * MS);
    let bytes = harness.tree_blocks_bytes();
    assert!(bytes > 7 * MIB, "{bytes}");
    (harness, bytes)
}

#[test]
fn freed_space_is_kept_while_clients_write_and_returned_when_they_stop() {
    let (mut harness, largest) = with_history();
    harness.compact_briefly(false);
    let least = harness.write(10, SECOND);
    assert!(least >= largest, "{least} of {largest}");
    harness.advance_clock(FREED_SPACE_IDLE_MS * MS + 2 * SECOND);
    let left = harness.tree_blocks_bytes();
    assert!(left < largest * 2 / 3, "{left} of {largest}");
}

#[test]
fn a_physical_compaction_returns_the_freed_space_although_clients_write() {
    let (mut harness, largest) = with_history();
    harness.compact_briefly(true);
    let left = harness.write(10, SECOND);
    assert!(left < largest * 2 / 3, "{left} of {largest}");
}

#[test]
fn freed_space_is_returned_if_clients_write_too_little_to_fill_it() {
    let (mut harness, largest) = with_history();
    harness.compact_briefly(false);
    harness.write(10, SECOND);
    harness.compact_briefly(false);
    let left = harness.write(10, SECOND);
    assert!(left < largest * 2 / 3, "{left} of {largest}");
}

/// The checkpoint after a purge frees its pages, so only a further one can return them.
#[test]
fn an_idle_server_returns_the_freed_space_and_then_makes_no_checkpoints() {
    let (mut harness, largest) = with_history();
    harness.compact_briefly(true);
    harness.advance_clock(60 * SECOND);
    let left = harness.tree_blocks_bytes();
    assert!(left < largest * 2 / 3, "{left} of {largest}");
    let stats = |harness: &Harness| harness.node.replica().state_machine().store().stats();
    let before = stats(&harness).checkpoints;
    harness.advance_clock(60 * SECOND);
    assert_eq!(stats(&harness).checkpoints, before);
}
