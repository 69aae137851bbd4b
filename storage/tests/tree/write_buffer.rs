//! The write buffer: histories that consist mostly of buffered changes, with plans and
//! look-ups that arrive late, and readers on other threads.

use crate::support::*;
use quoin_storage::disk::sim::SimDisk;
use quoin_storage::tree::{
    Finder, FlushPlan, FoundKeys, Inspector, Interval, ScanMode, TreeId, TreeOptions, TreeRead,
    TreeWrite, Writer, check,
};

const KEYS: u64 = 6000;

fn with_large_buffer() -> TreeOptions {
    TreeOptions {
        write_buffer_bytes: 4 << 20,
        ..options()
    }
}

/// Instead of a prefix: keys of all lengths, of which a few are too long to be buffered.
const MIXED: usize = usize::MAX;

/// With a long prefix, few keys fill a node or a branch, so that both trees have several levels.
fn key(prefix: usize, number: u64) -> Vec<u8> {
    if prefix == MIXED {
        let len = match number % 400 {
            0 => 513,
            1..=40 => 512,
            41..=100 => 160 + number as usize % 100,
            _ => 5,
        };
        return format!("{:/<len$}", format!("{number:05}")).into_bytes();
    }
    format!("{:/>prefix$}{number:05}", "").into_bytes()
}

/// Returns a few keys anywhere, or many neighbours.
fn some_keys(prefix: usize, rng: &mut Rng) -> Vec<Vec<u8>> {
    let first = rng.below(KEYS);
    if rng.happens(30) {
        (first..first + rng.below(900))
            .map(|n| key(prefix, n))
            .collect()
    } else {
        (0..rng.below(300))
            .map(|_| key(prefix, rng.below(KEYS)))
            .collect()
    }
}

fn transact(writer: &mut Writer, map: &mut Map, keys: &[Vec<u8>], found: FoundKeys, rng: &mut Rng) {
    let (mut txn, mut changed) = (writer.begin(), map.clone());
    txn.offer(found);
    let [removes, counted] = [[0, 100], [10, 70], [0, 0], [100, 0]][rng.below(4) as usize];
    let len_max = if rng.happens(8) { 250 } else { 30 };
    for keys in keys.chunks(16) {
        txn.prepare(&keys.iter().map(|key| &key[..]).collect::<Vec<_>>());
        for key in keys {
            let old = changed.remove(key).map(|(value, _)| value);
            assert_eq!(txn.get(TreeId::Key, key).unwrap(), old.as_deref());
            if rng.happens(removes) {
                assert_eq!(txn.remove(TreeId::Key, key).unwrap(), old.is_some());
                continue;
            }
            let new = (
                vec![rng.next_u64() as u8; rng.below(len_max) as usize],
                rng.happens(counted),
            );
            txn.insert(TreeId::Key, key, &[&new.0], new.1).unwrap();
            changed.insert(key.clone(), new);
        }
    }
    if rng.happens(90) {
        txn.commit(b"");
        *map = changed;
    }
}

#[test]
#[cfg_attr(miri, ignore = "too slow")]
fn late_plans_and_look_ups_old_readers_and_restarts_see_the_state_of_the_model() {
    let (mut passes, mut recovered) = (0, 0);
    for (seed, prefix) in (0..).zip([3, 3, 150, 250, MIXED]) {
        let (disk, mut rng) = (SimDisk::new(seed), seeded(seed));
        let (mut writer, shared) = open_at(&disk, with_large_buffer()).unwrap();
        let (reader, mut model, mut finder) = (
            shared.reader().unwrap(),
            Model::default(),
            Finder::default(),
        );
        for _ in 0..80 {
            let (old, old_model, keys) = (
                reader.pin_in_place(0),
                model.clone(),
                some_keys(prefix, &mut rng),
            );
            let found = finder.look_up(&old, &keys.iter().map(|key| &key[..]).collect::<Vec<_>>());
            let plan = FlushPlan::new(&old, rng.below(900) as usize).unwrap();
            let others = some_keys(prefix, &mut rng);
            transact(
                &mut writer,
                &mut model.maps[0],
                &others,
                FoundKeys::default(),
                &mut rng,
            );
            writer.flush(plan).unwrap();
            transact(&mut writer, &mut model.maps[0], &keys, found, &mut rng);
            if rng.happens(25) {
                assert!(writer.checkpoint_now().unwrap());
                let crashed = SimDisk::new(seed);
                crashed.set_bytes(NAME, disk.bytes(NAME).unwrap());
                recovered += check(&crashed, NAME).unwrap().buffered;
                let (_, reopened) = open_at(&crashed, options()).unwrap();
                compare_snapshot(&reopened.reader().unwrap().pin(), &model).unwrap();
            }
            compare_snapshot(&old, &old_model).unwrap();
            let first = rng.below(KEYS);
            let (start, end) = (key(prefix, first), key(prefix, first + rng.below(2000)));
            compare_interval(
                &reader.pin(),
                &model,
                TreeId::Key,
                Interval::new(&start, &end),
            )
            .unwrap();
        }
        passes += writer.flush_passes();
        while writer.has_flush_work() {
            writer.flush_now(500).unwrap();
        }
        assert_eq!(writer.write_buffer_bytes(), 0, "all nodes are free");
        assert_eq!(
            writer.check().unwrap().entries,
            [model.maps[0].len() as u64, 0, 0, 0]
        );
        compare_snapshot(&reader.pin(), &model).unwrap();
    }
    assert!(passes > 16 && recovered > 10_000, "{passes}, {recovered}");
}

fn write(writer: &mut Writer, numbers: impl Iterator<Item = u64>, value: &[u8], counted: bool) {
    let mut txn = writer.begin();
    numbers.for_each(|n| {
        txn.insert(TreeId::Key, &key(3, n), &[value], counted)
            .unwrap()
    });
    txn.commit(value);
}

#[test]
#[cfg_attr(miri, ignore = "too slow")]
fn a_scan_leaps_over_the_deleted_keys_of_a_queue() {
    let (mut writer, shared) = open_at(&SimDisk::new(1), with_large_buffer()).unwrap();
    write(&mut writer, 0..20_000, b"live", true);
    writer.flush_now(10_000).unwrap();
    let deleted = (0..20_000).filter(|n| n % 2_000 != 1_000);
    write(&mut writer, deleted, b"", false);
    let reader = shared.reader().unwrap();
    for reverse in [false, true] {
        let (mode, mut live, mut visits) = (
            ScanMode {
                reverse,
                only_counted: true,
                with_removed: false,
            },
            0,
            0,
        );
        let mut visit = |_: &[u8], value: &[u8]| {
            (live, visits) = (live + u32::from(value == b"live"), visits + 1);
            true
        };
        reader
            .pin()
            .scan_with(TreeId::Key, Interval::ALL, mode, &mut |key, value| {
                visit(key, value)
            })
            .unwrap();
        assert!(live == 10 && visits < 4_000, "{live} of {visits}");
    }
}

#[test]
#[cfg_attr(miri, ignore = "too slow")]
fn memory_and_journal_stay_bounded_with_any_keys_and_even_without_a_flush() {
    let loads: [fn(u64) -> u64; 4] = [|n| n, |_| 0, |n| n % 10, |n| n * 7919 % 50_000];
    for (load, flushes) in loads
        .into_iter()
        .flat_map(|load| [(load, true), (load, false)])
    {
        let options = TreeOptions {
            write_buffer_bytes: 128 << 10,
            ..options()
        };
        let (mut writer, _shared) = open_at(&SimDisk::new(1), options).unwrap();
        let mut debt = 0.0;
        for round in 0..600 {
            write(
                &mut writer,
                (round * 100..).take(100).map(load),
                b"a value",
                true,
            );
            debt += 100.0 * writer.flush_rate();
            while flushes && debt >= 50.0 {
                debt -= writer.flush_now(50).unwrap().max(1) as f64;
            }
            assert!(writer.write_buffer_bytes() <= if flushes { 128 << 10 } else { 164 << 10 });
        }
        let entries = writer.check().unwrap().entries[TreeId::Journal as usize];
        assert!(entries < if flushes { 400 } else { 600 }, "{entries}");
    }
}

#[test]
#[cfg_attr(miri, ignore = "too slow")]
fn the_journal_of_a_small_store_stays_small_although_the_buffer_could_be_large() {
    let options = TreeOptions {
        write_buffer_bytes: 40 << 20,
        ..options()
    };
    let (mut writer, _shared) = open_at(&SimDisk::new(1), options).unwrap();
    let mut debt = 0.0;
    for _ in 0..300 {
        write(&mut writer, 0..200, b"a value", true);
        debt += 200.0 * writer.flush_rate();
        while debt >= 50.0 {
            debt -= writer.flush_now(50).unwrap().max(1) as f64;
        }
    }
    let entries = writer.check().unwrap().entries[TreeId::Journal as usize];
    assert!(entries < 150, "{entries}");
}

#[test]
fn golden_records() {
    let disk = SimDisk::new(1);
    let (mut writer, _shared) = open_at(&disk, with_large_buffer()).unwrap();
    let mut txn = writer.begin();
    txn.insert(TreeId::Key, b"a", &[b"1"], true).unwrap();
    txn.insert(TreeId::Key, b"b", &[b"22"], false).unwrap();
    txn.commit(b"");
    writer.flush_now(1).unwrap();
    let mut txn = writer.begin();
    txn.remove(TreeId::Key, b"a").unwrap();
    txn.insert(TreeId::Key, b"b", &[&[0; 200]], true).unwrap();
    txn.commit(b"");
    assert!(writer.checkpoint_now().unwrap());
    let [meta, _] = Inspector::open(&disk, NAME).unwrap().metas();
    let journal = meta.unwrap().unwrap().journal;
    assert_eq!((journal.pass, &journal.next_key[..]), (0, &b"b"[..]));
    assert_eq!(
        journal.tail,
        b"\x01\x01\x01a1\x00\x01\x02b22\x16\x01\x00a\x08\x01\x00b"
    );
}

#[test]
fn long_keys_are_buffered_and_need_format_4_only_until_they_are_flushed() {
    let disk = SimDisk::new(1);
    let (mut writer, _shared) = open_at(&disk, with_large_buffer()).unwrap();
    let mut txn = writer.begin();
    txn.insert(TreeId::Key, &[b'a'; 254], &[b"1"], true)
        .unwrap();
    txn.insert(TreeId::Key, &[b'b'; 512], &[b"22"], true)
        .unwrap();
    txn.commit(b"");
    let version = || disk.bytes(NAME).unwrap()[8];

    assert!(writer.checkpoint_now().unwrap());
    let [meta, _] = Inspector::open(&disk, NAME).unwrap().metas();
    let records = [
        &b"\x01\xfe\x01"[..],
        &[b'a'; 254],
        b"1\x01\xff\x02\x00\x02",
        &[b'b'; 512],
        b"22",
    ];
    assert_eq!(meta.unwrap().unwrap().journal.tail, records.concat());
    assert_eq!(version(), 4);

    writer.flush_now(2).unwrap();
    write(&mut writer, 0..1, b"short", true);
    assert!(writer.checkpoint_now().unwrap());
    assert_eq!(version(), 3);
}

#[test]
fn a_checkpoint_has_nothing_of_a_suspended_transaction() {
    let disk = SimDisk::new(1);
    let (mut writer, _shared) = open_at(&disk, with_large_buffer()).unwrap();
    write(&mut writer, 0..1, b"old", true);
    let mut txn = writer.begin();
    txn.insert(TreeId::Key, &key(3, 0), &[b"new"], true)
        .unwrap();
    txn.suspend();
    assert!(writer.checkpoint_now().unwrap());
    let (mut reopened, _) = open_at(&disk.crash(), with_large_buffer()).unwrap();
    assert_eq!(
        reopened
            .begin()
            .get(TreeId::Key, &key(3, 0))
            .unwrap()
            .unwrap(),
        b"old"
    );
}

#[test]
fn a_reader_on_another_thread_sees_whole_commits() {
    let (mut writer, shared) = open_at(&SimDisk::new(1), with_large_buffer()).unwrap();
    let reader = shared.reader().unwrap();
    let writing = std::thread::spawn(move || {
        let (rounds, keys) = if cfg!(miri) { (6, 40) } else { (1000u16, 600) };
        for round in 0..rounds {
            write(&mut writer, 0..keys, &round.to_le_bytes(), true);
            writer.flush_now(keys as usize / 3).unwrap();
        }
    });
    while !writing.is_finished() {
        let snapshot = reader.pin();
        let mut check = |_, value| {
            assert_eq!(value, snapshot.user_data());
            true
        };
        snapshot
            .scan(TreeId::Key, Interval::ALL, &mut check)
            .unwrap();
    }
    writing.join().unwrap();
}

fn value_of(tree: &impl TreeRead, number: u64) -> Option<&[u8]> {
    tree.get(TreeId::Key, &key(3, number)).unwrap()
}

#[test]
fn a_flush_includes_the_changes_that_follow_its_plan() {
    // One overwrite is appended to its leaf; many also cause a copy of it.
    for overwrites in [1, 200] {
        let (mut writer, shared) = open_at(&SimDisk::new(1), with_large_buffer()).unwrap();
        let reader = shared.reader().unwrap();
        write(&mut writer, 0..10, b"planned", true);
        let plan = FlushPlan::new(&reader.pin(), 10).unwrap();
        write(&mut writer, [3, 4, 11].into_iter(), b"late", true);
        write(&mut writer, 3..4, b"planned", true);
        let mut txn = writer.begin();
        txn.remove(TreeId::Key, &key(3, 2)).unwrap();
        txn.commit(b"");
        write(
            &mut writer,
            std::iter::repeat_n(5, overwrites),
            b"later",
            true,
        );
        writer.flush(plan).unwrap();

        assert_eq!(writer.write_buffer_bytes(), 0);
        assert_eq!(value_of(&reader.pin(), 2), None);
        assert_eq!(value_of(&reader.pin(), 3).unwrap(), b"planned");
        assert_eq!(value_of(&reader.pin(), 11).unwrap(), b"late");
        assert_eq!(value_of(&reader.pin(), 4).unwrap(), b"late");
        assert_eq!(value_of(&reader.pin(), 5).unwrap(), b"later");
    }
}

#[test]
fn an_aborted_transaction_stays_invisible_after_the_next_commit() {
    // Many changes also split the leaf to which the first ones were appended.
    for changes in [3, 300] {
        let (mut writer, shared) = open_at(&SimDisk::new(1), with_large_buffer()).unwrap();
        let reader = shared.reader().unwrap();
        write(&mut writer, 1..2, b"kept", true);
        let bytes = writer.write_buffer_bytes();
        let mut txn = writer.begin();
        for number in (0..changes).chain(0..2) {
            txn.insert(TreeId::Key, &key(3, number), &[b"aborted"], true)
                .unwrap();
        }
        assert_eq!(value_of(&reader.pin(), 1).unwrap(), b"kept");
        drop(txn);
        writer.begin().commit(b"");

        let snapshot = reader.pin();
        let values = [0, 1, 2].map(|number| value_of(&snapshot, number));
        assert_eq!(values, [None, Some(&b"kept"[..]), None]);
        assert_eq!(snapshot.count(TreeId::Key, Interval::ALL).unwrap(), 1);
        assert_eq!(writer.write_buffer_bytes(), bytes);
    }
}

#[test]
#[cfg_attr(miri, ignore = "too slow")]
fn each_reader_of_a_hot_key_keeps_its_version() {
    let (mut writer, shared) = open_at(&SimDisk::new(1), with_large_buffer()).unwrap();
    let reader = shared.reader().unwrap();
    let mut snapshots = Vec::new();
    for round in 0..1000_u16 {
        write(&mut writer, 0..1, &round.to_le_bytes(), true);
        snapshots.push(reader.pin());
        if round == 500 {
            // A stamp has 16 bits, so that of the next record would wrap around.
            (0..u16::MAX).for_each(|_| drop(writer.begin()));
        }
    }
    assert!(
        writer.write_buffer_bytes() <= 4096,
        "old versions are dropped"
    );
    for snapshot in &snapshots {
        assert_eq!(value_of(snapshot, 0).unwrap(), snapshot.user_data());
    }
}
