//! Tests how full the pages are, and how large the file gets.

use crate::support::{NAME, Rng, open_at, options, remove_all, seeded};
use quoin_storage::disk::sim::SimDisk;
use quoin_storage::mvcc::{EVENT_COST, Meta, WriteTxn, compact, compact_step};
use quoin_storage::page::PageId;
use quoin_storage::tree::{
    CheckReport, CheckpointStep, Inspector, TreeId, TreeOptions, TreeWrite, Writer,
};

fn key(n: u64) -> [u8; 24] {
    let mut key = [0; 24];
    key[..8].copy_from_slice(&n.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes());
    key[16..].copy_from_slice(&n.to_be_bytes());
    key
}

fn fill(report: &CheckReport, tree: TreeId) -> f64 {
    let at = tree as usize;
    report.leaf_bytes[at] as f64 / (report.leaves[at] * 4096) as f64
}

fn fresh(options: TreeOptions) -> Writer {
    let disk = SimDisk::new(3);
    open_at(&disk, options).expect("a new file").0
}

fn revision(n: u64) -> [u8; 12] {
    let mut key = [0; 12];
    key[..8].copy_from_slice(&n.to_be_bytes());
    key
}

#[test]
fn random_inserts_leave_leaves_four_fifths_full() {
    let mut writer = fresh(options());
    for chunk in 0..300u64 {
        let mut txn = writer.begin();
        for n in chunk * 100..(chunk + 1) * 100 {
            txn.insert(TreeId::Key, &key(n), &[&[5; 20]], true)
                .expect("space");
        }
        txn.commit(b"");
        if chunk > 50 && chunk % 25 == 0 {
            let report = writer.check().expect("sound");
            assert!(fill(&report, TreeId::Key) > 0.8, "{report:?}");
        }
    }
}

#[test]
fn ascending_inserts_in_the_middle_leave_leaves_three_quarters_full() {
    let mut writer = fresh(options());
    for n in 0..6000u64 {
        let mut txn = writer.begin();
        for part in [b"a/", b"b/", b"c/"] {
            let key = [&part[..], &n.to_be_bytes()].concat();
            txn.insert(TreeId::Key, &key, &[&[5; 40]], true)
                .expect("space");
        }
        txn.commit(b"");
    }
    let report = writer.check().expect("sound");
    assert!(fill(&report, TreeId::Key) > 0.75, "{report:?}");
}

#[test]
fn random_removals_leave_history_packed() {
    let mut writer = fresh(options());
    let entries: u64 = 30_000;
    for chunk in 0..entries / 100 {
        let mut txn = writer.begin();
        for n in chunk * 100..(chunk + 1) * 100 {
            txn.insert(TreeId::Revision, &revision(n), &[&[5; 280]], true)
                .expect("space");
        }
        txn.commit(b"");
    }
    let report = writer.check().expect("sound");
    assert!(fill(&report, TreeId::Revision) > 0.95, "{report:?}");
    let mut rng = seeded(5);
    let mut left = entries;
    while left > entries / 20 {
        let mut txn = writer.begin();
        for _ in 0..200 {
            let gone = txn.remove(TreeId::Revision, &revision(rng.below(entries)));
            left -= u64::from(gone.expect("sound"));
        }
        txn.commit(b"");
        let report = writer.check().expect("sound");
        assert!(fill(&report, TreeId::Revision) > 0.85, "{left} {report:?}");
    }
}

/// Values of 1 to 4 KiB do not fit a leaf, and would waste most of a page of their own.
#[test]
fn long_values_share_pages_and_waste_no_more_after_removals_than_without_sharing() {
    let options = TreeOptions {
        extent_bytes: 256 << 10,
        ..options()
    };
    for len in [1100, 2082, 4130usize] {
        let mut writer = fresh(options.clone());
        let entries = 3000;
        for chunk in 0..entries / 100 {
            let mut txn = writer.begin();
            for n in chunk * 100..(chunk + 1) * 100 {
                txn.insert(TreeId::Revision, &revision(n), &[&vec![5; len]], true)
                    .expect("space");
            }
            txn.commit(b"");
        }
        let density = |writer: &Writer| {
            let report = writer.check().expect("sound");
            let bytes = report.entries[TreeId::Revision as usize] * len as u64;
            bytes as f64 / (report.blob_pages * 4096) as f64
        };
        let full = density(&writer);
        let mut rng = seeded(5);
        let gone: Vec<_> = (0..entries)
            .filter(|_| rng.happens(70))
            .map(revision)
            .collect();
        for keys in gone.chunks(200) {
            let keys: Vec<&[u8]> = keys.iter().map(|key| &key[..]).collect();
            let mut txn = writer.begin();
            remove_all(&mut txn, TreeId::Revision, &keys);
            txn.commit(b"");
        }
        let left = density(&writer);
        println!("{len} bytes: {full:.2} of the pages used, then {left:.2}");
        let alone = len as f64 / len.next_multiple_of(4096) as f64;
        assert!(full > 0.9 && left > alone, "{len}: {full:.2}, {left:.2}");
    }
}

#[test]
fn long_values_that_are_written_one_at_a_time_share_pages() {
    let mut writer = fresh(options());
    let value = |n: u64| vec![n as u8; 1050 + n as usize * 7 % 900];
    for n in 0..3000 {
        let mut txn = writer.begin();
        txn.insert(TreeId::Revision, &revision(n), &[&value(n)], true)
            .expect("space");
        // Every tenth transaction is discarded, and its value written again.
        if n % 10 == 9 {
            drop(txn);
            txn = writer.begin();
            txn.insert(TreeId::Revision, &revision(n), &[&value(n)], true)
                .expect("space");
        }
        txn.commit(b"");
        if n % 500 == 499 {
            writer.checkpoint_now().expect("no fault");
        }
    }
    let report = writer.check().expect("sound");
    let bytes: usize = (0..3000).map(|n| value(n).len()).sum();
    println!("{} pages for {bytes} bytes", report.blob_pages);
    assert!(bytes as u64 > report.blob_pages * 4096 * 7 / 10);
}

#[test]
fn leaves_that_are_removed_whole_are_not_copied() {
    let mut writer = fresh(TreeOptions::default());
    let keys: Vec<_> = (0..10_000).map(revision).collect();
    let mut txn = writer.begin();
    for key in &keys {
        txn.insert(TreeId::Revision, key, &[&[5; 800]], true)
            .expect("space");
    }
    txn.commit(b"");
    writer.checkpoint_now().expect("no fault");
    let before = writer.dirty_bytes();
    let gone: Vec<&[u8]> = keys[500..9_500].iter().map(|key| &key[..]).collect();
    let mut txn = writer.begin();
    assert_eq!(
        remove_all(&mut txn, TreeId::Revision, &gone).len(),
        gone.len()
    );
    txn.commit(b"");
    // The changed pages are the root, and the branches and a few leaves at both ends of the removed
    // keys.
    let changed = (writer.dirty_bytes() - before) / 4096;
    assert!(changed <= 12, "{changed} pages");
    writer.check().expect("sound");
}

#[test]
fn sparse_leaves_of_unequal_entries_are_merged_all_the_same() {
    let mut writer = fresh(options());
    let mut rng = seeded(6);
    let mut txn = writer.begin();
    for n in 0..8000 {
        let len = [3, 40, 400][rng.below(3) as usize];
        let counted = rng.happens(50);
        txn.insert(TreeId::Key, &key(n), &[&vec![1; len]], counted)
            .expect("space");
    }
    txn.commit(b"");
    for n in (0..8000).filter(|n| n % 10 > 0) {
        let mut txn = writer.begin();
        assert!(txn.remove(TreeId::Key, &key(n)).expect("sound"));
        txn.commit(b"");
    }
    let report = writer.check().expect("sound");
    assert!(fill(&report, TreeId::Key) > 0.62, "{report:?}");
}

/// A store whose keys are overwritten in random order, while compaction removes all old versions.
struct Store {
    writer: Writer,
    meta: Meta,
    keys: u64,
    rng: Rng,
    /// The largest size of the file, in bytes of blocks, since this was last reset.
    most: u64,
}

impl Store {
    fn commit(&mut self, numbers: &[u64]) {
        let mut txn = self.writer.begin();
        for &n in numbers {
            let mut put = WriteTxn::begin(&mut txn, &mut self.meta);
            put.put(&key(n), &[7; 256], 0).expect("space");
            put.finish();
        }
        compact_step(&mut txn, &mut self.meta, 2 * numbers.len()).expect("sound");
        txn.commit(&self.meta.encode());
        if !self.meta.purge_pending() && self.meta.compacted < self.meta.revision {
            let newest = self.meta.revision;
            compact(&mut self.meta, newest).expect("a newer revision");
        }
        let file = self.writer.page_file();
        self.most = self.most.max(file.allocated_bytes().expect("no fault"));
    }

    fn overwrite(&mut self, commits: usize) {
        for _ in 0..commits {
            let rng = &mut self.rng;
            let numbers: Vec<u64> = (0..20).map(|_| rng.below(self.keys)).collect();
            self.commit(&numbers);
        }
    }

    /// Writes a checkpoint, and makes `commits` commits after each MiB that it has written.
    fn checkpoint(&mut self, commits: usize) {
        let Some(job) = self.writer.checkpoint() else {
            return;
        };
        let (mut written, mut next) = (0, 0);
        let done = job.run(&mut |bytes| {
            written += bytes;
            if written >= next {
                next = written + (1 << 20);
                self.overwrite(commits);
            }
        });
        assert!(self.writer.finish_checkpoint(done.expect("no fault")));
    }
}

/// A slow disk may need a second for each sync. It must not look like a disk that hangs.
#[test]
fn the_syncs_of_a_checkpoint_count_as_progress() {
    let mut writer = fresh(options());
    let mut txn = writer.begin();
    txn.insert(TreeId::Key, &key(1), &[&[5; 20]], true)
        .expect("space");
    txn.commit(b"");
    let mut job = writer.checkpoint().expect("something changed");
    let (before, done) = loop {
        let before = writer.checkpoint_writes();
        if let CheckpointStep::Done(done) = job.step().expect("no fault") {
            break (before, done);
        }
    };
    // The last step consists of three syncs and the writes of the two meta pages.
    assert_eq!(writer.checkpoint_writes(), before + 3);
    assert!(writer.finish_checkpoint(done));
}

/// Covers trees that are rewritten completely between two checkpoints, or during a checkpoint, and
/// trees of which only a part is rewritten.
#[test]
fn steady_overwriting_keeps_the_file_within_twice_the_live_bytes() {
    for (between, meanwhile) in [(1000, 12), (300, 0), (25, 1), (3, 0)] {
        let options = TreeOptions {
            extent_bytes: 64 << 10,
            dirty_bytes_max: 64 << 20,
            ..options()
        };
        let mut store = Store {
            writer: fresh(options),
            meta: Meta::default(),
            keys: 6000,
            rng: seeded(9),
            most: 0,
        };
        for n in 0..300 {
            store.commit(&Vec::from_iter(n * 20..(n + 1) * 20));
        }
        let live = store.keys * (24 + 256 + EVENT_COST);
        let mut ends = Vec::new();
        for round in 0..24 {
            if round == 6 {
                store.most = 0;
            }
            store.overwrite(between);
            store.checkpoint(meanwhile);
            ends.push(store.writer.stats().file_bytes);
        }
        let ratio = store.most as f64 / live as f64;
        println!("{between}, {meanwhile}: {ratio:.2} of the live bytes; ends {ends:?}");
        assert!(ratio <= 2.0, "{ratio:.2}");
        // Holes in the file cost nothing, but its length must be bounded, too.
        assert!(ends[12..].iter().all(|&end| end < 7 * live), "{ends:?}");
        store.writer.check().expect("sound");
    }
}

/// Returns the pages of a tree's leaves and long values in a durable state of the file, in
/// ascending order.
fn pages_of(disk: &SimDisk, tree: TreeId) -> Vec<PageId> {
    let inspector = Inspector::open(disk, NAME).expect("a tree file");
    let meta = inspector.metas().into_iter().flatten().flatten().next();
    let root = meta.expect("a whole meta page").roots[tree as usize].page;
    let mut todo: Vec<PageId> = root.iter().map(|page| page.id).collect();
    let mut pages = Vec::new();
    while let Some(id) = todo.pop() {
        let page = inspector.page(id).expect("a page of the file");
        assert_eq!(page.fault, None);
        if page.level == 0 {
            pages.push(id);
            let blobs = page.cells.iter().filter_map(|cell| cell.value_blob);
            pages.extend(blobs.flat_map(|blob| blob.pages()));
        }
        todo.extend(
            page.cells
                .iter()
                .filter_map(|cell| Some(cell.child?.page.id)),
        );
    }
    pages.sort();
    pages
}

#[test]
fn what_is_appended_lies_side_by_side_while_all_else_changes() {
    for (per_commit, len, pages_per_extent) in [(20, 280, 4), (2, 9000, 20)] {
        let disk = SimDisk::new(3);
        let options = TreeOptions {
            extent_bytes: 64 << 10,
            dirty_bytes_max: 64 << 10,
            ..options()
        };
        let (mut writer, _) = open_at(&disk, options).expect("a new file");
        let mut rng = seeded(4);
        for commit in 0..1000u64 {
            let mut txn = writer.begin();
            for _ in 0..20 {
                let key = key(rng.below(8000));
                txn.insert(TreeId::Key, &key, &[&[5; 40]], true)
                    .expect("space");
            }
            for n in commit * per_commit..(commit + 1) * per_commit {
                let value = vec![5; len];
                txn.insert(TreeId::Revision, &revision(n), &[&value], true)
                    .expect("space");
            }
            txn.commit(b"");
            if commit % 20 == 0 {
                writer.checkpoint_now().expect("no fault");
            }
        }
        writer.checkpoint_now().expect("no fault");
        writer.audit();
        let pages = pages_of(&disk, TreeId::Revision);
        let extents = 1 + pages
            .windows(2)
            .filter(|two| two[1] > two[0].plus(1))
            .count();
        println!("{} pages in {extents} extents", pages.len());
        assert!(pages.len() >= pages_per_extent * extents);
    }
}

#[test]
fn restarts_do_not_make_the_file_larger() {
    let disk = SimDisk::new(3);
    let options = TreeOptions {
        extent_bytes: 64 << 10,
        dirty_bytes_max: 64 << 10,
        reserve_file_bytes: 0,
        ..options()
    };
    let mut rng = seeded(4);
    let mut most = Vec::new();
    for _ in 0..12 {
        let (mut writer, _) = open_at(&disk, options.clone()).expect("a sound file");
        for commit in 0..600 {
            let mut txn = writer.begin();
            for _ in 0..20 {
                let key = key(rng.below(8000));
                txn.insert(TreeId::Key, &key, &[&[5; 300]], true)
                    .expect("space");
            }
            txn.commit(b"");
            if commit % 4 == 0 {
                writer.checkpoint_now().expect("no fault");
            }
        }
        writer.checkpoint_now().expect("no fault");
        let blocks = writer.page_file().allocated_bytes().expect("no fault");
        most.push(blocks as f64 / writer.stats().live_bytes as f64);
    }
    println!("{most:.2?} of the live pages");
    assert!(most.iter().all(|&ratio| ratio < 2.0), "{most:.2?}");
}
