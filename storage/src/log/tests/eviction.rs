//! Opening a log whose entries do not fit in memory.

use super::{append, entry, opened, options, state};
use crate::disk::sim::SimDisk;
use crate::log::{Eviction, LogWriter};
use std::sync::Arc;

#[test]
fn only_committed_entries_are_left_on_disk_and_none_that_was_replaced() {
    let disk = SimDisk::new(1);
    let (mut log, _) = opened(&disk);
    let mut model = Vec::new();
    for term in 1..=40 {
        // Each term replaces the last two entries, and commits their successors in the same batch.
        model.truncate(model.len().saturating_sub(2));
        let first = model.len() as u64 + 1;
        let entries = Vec::from_iter((first..first + 4).map(|index| entry(index, term, 900)));
        append(&mut log, Some(state(term, 0, first + 1)), &entries);
        model.extend(entries);
    }
    drop(log);
    for (bytes_max, kept) in [(0, 2), (10_000, 10), (usize::MAX, model.len())] {
        let mut evicted = Vec::new();
        let visit = &mut |entry| evicted.push(entry);
        let eviction = Some(Eviction { bytes_max, visit });
        let (_, found) = LogWriter::open_with(Arc::new(disk.clone()), options(), eviction).unwrap();
        assert_eq!(found.entries.len(), kept);
        assert_eq!([evicted, found.entries].concat(), model);
    }
}
