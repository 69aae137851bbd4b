//! Tests when the space that compactions free returns to the file system.

use super::{Harness, MIB, SECOND, settings};
use quoin::api::{CompactRequest, Request};
use quoin::limits::FREED_SPACE_IDLE_MS;
use quoin_storage::disk::sim::SimDisk;

/// The number of keys; their values take 2 MB.
const KEYS: u64 = 1_000;

impl Harness {
    fn tree_blocks_bytes(&self) -> u64 {
        let file = self.node.replica.state_machine().store().page_file();
        file.allocated_bytes().expect("the disk works")
    }

    /// Writes the first `keys` keys in turn, `puts` times in all, after a compaction. Returns the
    /// least space that the tree file took meanwhile.
    fn compact_and_write(&mut self, keys: u64, puts: u64) -> u64 {
        let revision = self.node.replica.state_machine().meta().revision;
        self.propose(&[Request::Compact(CompactRequest {
            revision,
            physical: false,
        })]);
        let sizes = (0..puts).map(|put| {
            assert!(!self.put_refused(put % keys));
            self.advance_clock(SECOND / 100);
            self.tree_blocks_bytes()
        });
        sizes.min().expect("something was put")
    }
}

/// Returns a store whose history is twice as large as its keys, and the space of its tree file.
fn with_history() -> (Harness, u64) {
    let mut harness = Harness::on(SimDisk::new(1), settings);
    harness.compact_and_write(KEYS, 3 * KEYS);
    let bytes = harness.tree_blocks_bytes();
    assert!(bytes > 5 * MIB, "{bytes}");
    (harness, bytes)
}

#[test]
fn freed_space_is_kept_while_clients_write_and_returned_when_they_stop() {
    let (mut harness, largest) = with_history();
    for _ in 0..2 {
        let least = harness.compact_and_write(KEYS, 2 * KEYS);
        assert!(least >= largest, "{least} of {largest}");
    }
    harness.compact_and_write(KEYS, 1);
    for _ in 0..FREED_SPACE_IDLE_MS / 1000 + 3 {
        harness.advance_clock(SECOND);
    }
    let left = harness.tree_blocks_bytes();
    assert!(left < largest * 2 / 3, "{left} of {largest}");
}

#[test]
fn a_physical_compaction_returns_the_freed_space_at_once() {
    let (mut harness, largest) = with_history();
    let revision = harness.node.replica.state_machine().meta().revision;
    harness.propose(&[Request::Compact(CompactRequest {
        revision,
        physical: true,
    })]);
    for _ in 0..200 {
        assert!(!harness.put_refused(0));
        harness.advance_clock(SECOND / 100);
    }
    let left = harness.tree_blocks_bytes();
    assert!(left < largest * 2 / 3, "{left} of {largest}");
}

#[test]
fn freed_space_is_returned_if_clients_write_too_little_to_fill_it() {
    let (mut harness, largest) = with_history();
    harness.compact_and_write(10, 10);
    let left = harness.compact_and_write(10, 300);
    assert!(left < largest * 2 / 3, "{left} of {largest}");
}
