//! Tests that a scrub reads the whole file, in steps of any size, and reports all damage.

use crate::support::*;
use quoin_storage::disk::sim::SimDisk;
use quoin_storage::tree::{CheckReport, Scrub, Snapshot, TreeError, TreeRead, TreeWrite, check};
use std::collections::BTreeSet;

/// Returns the bytes of a file of a few hundred pages, and the checker's report about it.
fn file() -> (Vec<u8>, CheckReport) {
    let disk = SimDisk::new(3);
    let mut rng = seeded(3);
    let shape = Shape {
        keys: 3000,
        long_keys: true,
        large_values: true,
        removes: 10,
    };
    let (mut writer, _shared) = open_at(&disk, options()).expect("a new file");
    let mut model = Model::default();
    for _ in 0..40 {
        let mut txn = writer.begin();
        for _ in 0..50 {
            step(&mut txn, &mut model, &shape, &mut rng).expect("a step");
        }
        txn.commit(b"");
        writer.checkpoint_now().expect("a checkpoint");
    }
    // One tree contains only a long key.
    let mut txn = writer.begin();
    txn.insert(IDS[2], &[7; 9000], &[b"value"], true)
        .expect("a step");
    txn.commit(b"");
    writer.checkpoint_now().expect("a checkpoint");
    drop(writer);
    let report = check(&disk, NAME).expect("a sound file");
    (disk.bytes(NAME).expect("the file"), report)
}

/// Scrubs the whole file in steps of `pages` pages. Returns the number of pages read, the damage,
/// and the number of steps.
fn pass(snapshot: &Snapshot<'_>, pages: u64) -> (u64, Vec<TreeError>, usize) {
    let (mut scrub, mut read, mut damage) = (Scrub::default(), 0, Vec::new());
    for steps in 1..100_000 {
        let step = scrub.step(snapshot, pages);
        read += step.pages;
        damage.extend(step.damage);
        if step.pass_complete {
            return (read, damage, steps);
        }
    }
    panic!("a pass without an end");
}

fn damaged_at(damage: &[TreeError]) -> BTreeSet<u64> {
    damage
        .iter()
        .map(|error| match error {
            TreeError::Corrupt { page, .. } => page.number(),
            other => panic!("{other}"),
        })
        .collect()
}

#[test]
fn a_pass_reads_every_page_once() {
    let (bytes, report) = file();
    let disk = SimDisk::new(1);
    disk.set_bytes(NAME, bytes);
    let (_writer, shared) = open_at(&disk, options()).expect("a sound file");
    let reader = shared.reader().expect("a slot");
    let snapshot = reader.pin();
    let pages = report.leaves.iter().sum::<u64>() + report.branches + report.blob_pages;
    assert!(
        report.levels[0] >= 2 && report.blob_pages > 10,
        "{report:?}"
    );
    for step in [1, 2, 7, 1000] {
        let (read, damage, steps) = pass(&snapshot, step);
        // Each step reads the path from the root to its first leaf again. The last value of a leaf
        // may share a page with the first value of the next leaf; that page is read twice, too.
        let path = report.levels.iter().max().expect("a tree");
        let again = steps as u64 * path + report.leaves.iter().sum::<u64>();
        assert!(
            read >= pages && read <= pages + again,
            "{read} of {pages}, steps of {step}"
        );
        assert!(damage.is_empty(), "{damage:?}");
        // Long values count towards the length of a step.
        assert!(step < 1000 || steps == 4, "{steps}");
        assert!(step > 1 || steps as u64 > report.leaves[0] / 2, "{steps}");
    }
}

#[test]
fn a_damaged_page_is_named_and_hides_no_other() {
    let (bytes, report) = file();
    let sound = {
        let disk = SimDisk::new(1);
        disk.set_bytes(NAME, bytes.clone());
        let (_writer, shared) = open_at(&disk, options()).expect("a sound file");
        pass(&shared.reader().expect("a slot").pin(), 10).0
    };
    let mut found = 0;
    let mut unread = 0;
    for page in 2..(bytes.len() / 4096) as u64 {
        let mut damaged = bytes.clone();
        damaged[page as usize * 4096 + 2000] ^= 4;
        let disk = SimDisk::new(1);
        disk.set_bytes(NAME, damaged);
        // If the bitmap is damaged, the file cannot be opened.
        let Ok((_writer, shared)) = open_at(&disk, options()) else {
            continue;
        };
        let reader = shared.reader().expect("a slot");
        let (read, damage, _) = pass(&reader.pin(), 10);
        match &damage[..] {
            [] => unread += 1,
            [TreeError::Corrupt { .. }] => found += 1,
            several => {
                // Two steps may report the same page, if one begins where the other ended.
                assert_eq!(damaged_at(several).len(), 1, "{several:?}");
                found += 1;
            }
        }
        // A damaged leaf or long value is skipped alone, a damaged branch with everything below it.
        if damaged_at(&damage).contains(&page) {
            assert!(read < sound);
        }
    }
    // Damage is found on all tree pages. In the last page of a long value, it may lie in the unused
    // part.
    let in_use = report.leaves.iter().sum::<u64>() + report.branches;
    assert!(found >= in_use, "{found} of {in_use}");
    assert!(unread > 0, "free pages are not read");
}

#[test]
fn what_is_in_memory_alone_is_passed_over() {
    let disk = SimDisk::new(9);
    let (mut writer, shared) = open_at(&disk, options()).expect("a new file");
    let reader = shared.reader().expect("a slot");
    assert_eq!(pass(&reader.pin(), 5).0, 0, "an empty tree");
    let mut txn = writer.begin();
    for n in 0..2000u32 {
        txn.insert(IDS[0], &n.to_be_bytes(), &[&[1; 100]], true)
            .expect("a step");
    }
    txn.commit(b"");
    assert_eq!(pass(&reader.pin(), 5).0, 0);
    writer.checkpoint_now().expect("a checkpoint");
    let (read, damage, _) = pass(&reader.pin(), 5);
    assert!(read > 50 && damage.is_empty(), "{read} {damage:?}");
}

#[test]
fn damage_below_the_cache_is_found_and_its_page_is_not_read_again() {
    let disk = SimDisk::new(9);
    let (mut writer, shared) = open_at(&disk, options()).expect("a new file");
    let mut txn = writer.begin();
    // The three values share pages.
    for byte in *b"abc" {
        txn.insert(IDS[0], &[byte], &[&[byte; 1500]], true)
            .expect("a step");
    }
    txn.commit(b"");
    writer.checkpoint_now().expect("a checkpoint");
    let reader = shared.reader().expect("a slot");
    let readable = || b"abc".map(|key| reader.pin_in_place(0).get(IDS[0], &[key]).is_ok());
    assert_eq!(readable(), [true; 3]);
    let file = disk.bytes(NAME).expect("the file");
    for (byte, expected) in [(b'b', [true, false, true]), (b'a', [false, false, true])] {
        let at = file.windows(1500).position(|bytes| bytes == [byte; 1500]);
        disk.flip_bit_on_device(NAME, at.expect("a value") as u64, 0);
        assert!(!pass(&reader.pin(), 5).1.is_empty());
        assert_eq!(readable(), expected);
    }
    assert!(writer.begin().get(IDS[0], b"a").is_err());
}

#[test]
fn a_page_that_the_disk_cannot_read_is_not_read_again() {
    for mut scrub in [Scrub::default(), Scrub::warming()] {
        let disk = SimDisk::new(9);
        let (mut writer, shared) = open_at(&disk, options()).expect("a new file");
        let mut txn = writer.begin();
        txn.insert(IDS[0], b"key", &[b"v"], true).expect("a step");
        txn.commit(b"");
        writer.checkpoint_now().expect("a checkpoint");
        let reader = shared.reader().expect("a slot");
        disk.fail_read_at(disk.reads() + 1);
        assert_eq!(damaged_at(&scrub.step(&reader.pin(), 5).damage).len(), 1);
        assert!(reader.pin_in_place(0).get(IDS[0], b"key").is_err());
    }
}
