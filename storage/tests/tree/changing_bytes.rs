//! Bytes of the file change while the tree is open: before and after their page was read, and in the
//! middle of transactions. The writer and checked snapshots fail or are right, and so do reads in
//! place after a second. Before that, these may return anything, but must not panic.

use crate::support::*;
use quoin_storage::disk::sim::SimDisk;
use quoin_storage::page::{PAGE_SIZE, PageId};
use quoin_storage::tree::{
    Interval, Reader, Snapshot, TreeError, TreeOptions, TreeRead, TreeWrite, check,
};

const SECOND: u64 = 1_000_000_000;

const SHAPE: Shape = Shape {
    keys: 400,
    long_keys: true,
    large_values: true,
    removes: 30,
};

/// Damages pages, and can undo that.
struct Damager {
    disk: SimDisk,
    /// The flipped bytes and bits, each with its page as it was afterwards.
    flips: Vec<(usize, u8, Vec<u8>)>,
}

impl Damager {
    /// Flips a bit, often among the slots, or in the first cell, where it breaks a length or a pointer.
    fn flip(&mut self, rng: &mut Rng) {
        let file = self.disk.bytes(NAME).expect("the file");
        let pages = (file.len() / PAGE_SIZE) as u64 - PageId::FIRST.number();
        let start = PageId::FIRST.plus(rng.below(pages)).offset() as usize;
        let first_cell = u16::from_le_bytes([file[start + 24], file[start + 25]]);
        let offset = match rng.below(3) {
            0 => rng.below(48),
            1 => u64::from(first_cell) + rng.below(24),
            _ => rng.next_u64(),
        };
        let (offset, bit) = (offset as usize % PAGE_SIZE, rng.below(8) as u8);
        let mut page = file[start..][..PAGE_SIZE].to_vec();
        page[offset] ^= 1 << bit;
        self.disk.flip_bit(NAME, (start + offset) as u64, bit);
        self.flips.push((start + offset, bit, page));
    }

    /// Restores the damaged pages that were not written again.
    fn undo(&mut self) {
        while let Some((at, bit, page)) = self.flips.pop() {
            let file = self.disk.bytes(NAME).expect("the file");
            if file[at / PAGE_SIZE * PAGE_SIZE..][..PAGE_SIZE] == page {
                self.disk.flip_bit(NAME, at as u64, bit);
            }
        }
    }
}

/// Returns whether an operation has met damage.
fn has_failed(result: Result<(), TreeError>) -> bool {
    match result {
        Ok(()) => false,
        Err(TreeError::Corrupt { .. }) => true,
        Err(other) => panic!("{other}"),
    }
}

/// Reads every key, and all entries, in all ways; returns how many reads were wrong, and how many failed.
fn read_all(snapshot: &Snapshot<'_>, model: &Model) -> (u64, u64) {
    let (mut wrong, mut failed) = (0, 0);
    for (tree, map) in IDS.into_iter().zip(&model.maps) {
        for (key, (value, _)) in map {
            let [together, ..] = snapshot.get_together(tree, &[key]);
            wrong += u64::from(together.is_some_and(|found| found != value));
            for read in [snapshot.get(tree, key), snapshot.get_near(tree, key)] {
                failed += u64::from(read.is_err());
                wrong += u64::from(read.is_ok_and(|found| found != Some(value)));
            }
        }
        let mut expected = map.iter();
        let scanned = snapshot.scan(tree, Interval::ALL, &mut |key, value| {
            let next = expected.next();
            wrong += u64::from(next.is_none_or(|(k, (v, _))| (&k[..], &v[..]) != (key, value)));
            true
        });
        wrong += u64::from(scanned.is_ok() && expected.next().is_some());
        let from = Interval::new(b"key-3", b"key-7");
        let count = map
            .iter()
            .filter(|(key, (_, counted))| *counted && from.contains(key));
        let count = count.count() as u64;
        wrong += u64::from(snapshot.count(tree, from).is_ok_and(|it| it != count));
    }
    (wrong, failed)
}

/// What the histories have shown.
#[derive(Debug, Default)]
struct Seen {
    wrong_at_once: u64,
    failed_reads: u64,
    failed_txns: u64,
    committed_txns: u64,
}

impl Seen {
    /// Damages pages that were just read, and reads again at once, and a second later.
    fn read(&mut self, reader: &Reader, model: &Model, now_ns: u64, damage: impl FnOnce()) {
        assert_eq!(read_all(&reader.pin_in_place(now_ns), model).0, 0);
        damage();
        self.wrong_at_once += read_all(&reader.pin_in_place(now_ns), model).0;
        let (wrong, failed) = read_all(&reader.pin_in_place(now_ns + SECOND), model);
        assert_eq!(wrong, 0, "after a second");
        self.failed_reads += failed;
    }

    fn history(&mut self, seed: u64) {
        let (disk, rng) = (SimDisk::new(seed), &mut seeded(seed));
        // Most transactions spill.
        let options = TreeOptions {
            dirty_bytes_max: 64 << 10,
            ..options()
        };
        let (mut writer, shared) = open_at(&disk, options.clone()).expect("a new file");
        let (reader, mut model) = (shared.reader().expect("a slot"), Model::default());
        let flips = Vec::new();
        let mut damager = Damager { disk, flips };
        for round in 0..16 {
            let (mut txn, mut changed) = (writer.begin(), model.clone());
            let is_damaging = round >= 6;
            let fails = (0..if is_damaging { 25 } else { 100 }).any(|_| {
                if is_damaging && rng.happens(10) {
                    damager.flip(rng);
                }
                has_failed(step(&mut txn, &mut changed, &SHAPE, rng))
            });
            if fails {
                drop(txn);
                self.failed_txns += 1;
            } else {
                txn.commit(b"");
                self.committed_txns += u64::from(is_damaging);
                model = changed;
            }
            if round == 0 || rng.happens(60) {
                writer.checkpoint_now().expect("a checkpoint");
            }
            if is_damaging {
                let now_ns = 2 * round * SECOND;
                self.read(&reader, &model, now_ns, || damager.flip(rng));
                // All pages were just checked in place, which does not count for a checked snapshot.
                damager.flip(rng);
                let in_place = reader.pin_in_place(now_ns + SECOND);
                assert_eq!(read_all(&in_place.checked(), &model).0, 0);
            }
            if rng.happens(30) {
                damager.undo();
            }
        }
        // No damage was given a new checksum, so without it the file is whole.
        writer.checkpoint_now().expect("a checkpoint");
        damager.undo();
        drop((reader, shared, writer));
        check(&damager.disk, NAME).expect("a sound file");
        let (_writer, shared) = open_at(&damager.disk, options).expect("a sound file");
        compare_snapshot(&shared.reader().expect("a slot").pin(), &model).expect("a sound file");
    }
}

#[test]
#[cfg_attr(miri, ignore = "too slow")]
fn bytes_that_change_reach_no_late_read_and_no_new_page() {
    let histories = std::env::var("QUOIN_HISTORIES").map_or(20, |n| n.parse().expect("a number"));
    let mut seen = Seen::default();
    (0..histories.max(10)).for_each(|seed| seen.history(seed));
    println!("{seen:?}");
    assert!(seen.wrong_at_once > 0 && seen.failed_reads > 0, "{seen:?}");
    assert!(seen.failed_txns > 0 && seen.committed_txns > 0, "{seen:?}");
}

#[test]
fn a_damaged_pointer_never_leads_into_the_memory_of_the_writer() {
    let disk = SimDisk::new(1);
    let (mut writer, shared) = open_at(&disk, options()).expect("a new file");
    let mut txn = writer.begin();
    txn.insert(IDS[0], b"needle", &[&[1; 2000]], true)
        .expect("a step");
    txn.commit(b"");
    writer.checkpoint_now().expect("a checkpoint");
    let reader = shared.reader().expect("a slot");
    let read = || {
        Ok(reader
            .pin_in_place(0)
            .get(IDS[0], b"needle")?
            .map(Vec::from))
    };
    let is_right = |read: Result<_, TreeError>| read.map(|value| value == Some(vec![1; 2000]));
    assert!(is_right(read()).expect("a read"));
    // The first pages that the pointer can name include this one, which is not published.
    let mut txn = writer.begin();
    txn.insert(IDS[1], b"secret", &[&[2; 2000]], true)
        .expect("a step");
    let file = disk.bytes(NAME).expect("the file");
    let pointer = 6 + file
        .windows(6)
        .position(|it| it == b"needle")
        .expect("a key") as u64;
    for change in 1..=u8::MAX {
        let bits = (0..8).filter(|bit| change >> bit & 1 == 1);
        let flip = || {
            bits.clone()
                .for_each(|bit| disk.flip_bit(NAME, pointer, bit))
        };
        flip();
        assert!(!read().is_ok_and(|value| value == Some(vec![2; 2000])));
        flip();
    }
}

#[test]
#[cfg_attr(miri, ignore = "too slow")]
fn values_beyond_the_bound_on_copies_are_checked_at_each_read() {
    let disk = SimDisk::new(1);
    let options = TreeOptions {
        address_space_bytes: 1 << 30,
        ..TreeOptions::default()
    };
    let (mut writer, shared) = open_at(&disk, options).expect("a new file");
    let value = |number: u8| vec![number; 1 << 20];
    for number in 101..=240 {
        let mut txn = writer.begin();
        txn.insert(IDS[0], &[number], &[&value(number)], true)
            .expect("a step");
        txn.commit(b"");
        writer.checkpoint_now().expect("a checkpoint");
    }
    let reader = shared.reader().expect("a slot");
    let snapshot = reader.pin();
    let is_right = |number| Ok(snapshot.get(IDS[0], &[number])? == Some(&value(number)[..]));
    assert!((101..=240).all(|number| is_right(number).expect("a read")));
    let file = disk.bytes(NAME).expect("the file");
    for number in [101, 240] {
        let page = file
            .chunks(PAGE_SIZE)
            .position(|page| page == [number; PAGE_SIZE]);
        disk.flip_bit(NAME, (page.expect("a value") * PAGE_SIZE) as u64, 0);
    }
    assert!(is_right(101).expect("its copy"));
    assert!(has_failed(is_right(240).map(drop)));
}

#[test]
fn a_commit_that_has_to_be_durable_is_published_by_its_checkpoint() {
    let disk = SimDisk::new(1);
    let (mut writer, shared) = open_at(&disk, options()).expect("a new file");
    let reader = shared.reader().expect("a slot");
    let published = || {
        reader
            .pin()
            .get(IDS[0], b"key")
            .expect("a read")
            .map(Vec::from)
    };
    let mut txn = writer.begin();
    txn.insert(IDS[0], b"key", &[b"old"], true).expect("a step");
    txn.commit(b"");
    let earlier = writer.checkpoint().expect("a change");
    let mut txn = writer.begin();
    txn.insert(IDS[0], b"key", &[b"new"], true).expect("a step");
    txn.commit_when_durable(b"");
    assert!(writer.finish_checkpoint(earlier.run(&mut |_| ()).expect("a checkpoint")));
    assert!(writer.is_withholding());
    assert_eq!(published().expect("a value"), b"old");
    assert!(writer.checkpoint_now().expect("a checkpoint"));
    assert!(!writer.is_withholding());
    assert_eq!(published().expect("a value"), b"new");
    writer.check().expect("sound");
}
