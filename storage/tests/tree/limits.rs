//! Tests limits: a full disk, a full file, large transactions, concurrent readers, and the return
//! of free space.

use crate::support::*;
use quoin_storage::disk::Disk;
use quoin_storage::disk::sim::SimDisk;
use quoin_storage::tree::{
    Interval, TreeError, TreeId, TreeOptions, TreeRead, TreeWrite, Writer, check,
};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

const ALL: Interval<'static> = Interval::ALL;

fn key(n: u64) -> [u8; 24] {
    let mut key = *b"key-00000000000000000000";
    key[4..].copy_from_slice(format!("{n:020}").as_bytes());
    key
}

#[test]
#[cfg_attr(miri, ignore = "too slow")]
fn a_full_disk_refuses_inserts_and_lets_removals_free_it() {
    let disk = SimDisk::new(3);
    disk.set_capacity(8 << 20);
    let options = TreeOptions {
        dirty_bytes_max: 1 << 20,
        reserve_file_bytes: 2 << 20,
        ..options()
    };
    let (mut writer, shared) = open_at(&disk, options.clone()).expect("a new file");
    let mut n = 0;
    'fill: loop {
        let mut txn = writer.begin();
        for _ in 0..100 {
            match txn.insert(TreeId::Key, &key(n), &[&[1; 300]], true) {
                Ok(()) => n += 1,
                Err(TreeError::NoSpace) => break 'fill,
                Err(e) => panic!("{e}"),
            }
        }
        txn.commit(&n.to_le_bytes());
        if writer.dirty_bytes() > 800 << 10 {
            writer.checkpoint_now().expect("a full disk is no error");
        }
        assert!(n < 100_000, "8 MiB never fill");
    }
    assert!(writer.full());
    let before = u64::from_le_bytes(writer.user_data().try_into().expect("eight bytes"));
    assert!(before > 5000, "{before} entries in 8 MiB");
    // Reads and removals still work, and removals free space.
    let reader = shared.reader().expect("a slot");
    assert_eq!(reader.pin().count(TreeId::Key, ALL).expect("sound"), before);
    let mut gone = 0;
    while gone < before * 3 / 4 {
        let mut txn = writer.begin();
        txn.use_reserve();
        for _ in 0..200 {
            assert!(txn.remove(TreeId::Key, &key(gone)).expect("removals go on"));
            txn.insert(TreeId::State, b"cursor", &[&gone.to_le_bytes()], false)
                .expect("what removals need goes on");
            gone += 1;
        }
        txn.commit(&(before - gone).to_le_bytes());
        writer.checkpoint_now().expect("checkpoints go on");
    }
    let user_data = writer.user_data().to_vec();
    for _ in 0..3 {
        let mut txn = writer.begin();
        txn.use_reserve();
        txn.insert(TreeId::State, b"cursor", &[b"end"], false)
            .expect("space");
        txn.commit(&user_data);
        assert!(writer.checkpoint_now().expect("no error"));
    }
    assert!(
        !writer.full(),
        "three quarters are gone: {:?}",
        writer.stats()
    );
    let mut txn = writer.begin();
    txn.insert(TreeId::Key, &key(n), &[&[1; 300]], true)
        .expect("space again");
    txn.commit(&user_data);
    writer.checkpoint_now().expect("no error");
    writer.check().expect("sound");
    drop((writer, shared, reader));
    check(&disk, NAME).expect("sound");
    let (writer, _) = open_at(&disk, options).expect("sound");
    assert!(!writer.full());
}

#[test]
#[cfg_attr(miri, ignore = "too slow")]
fn the_end_of_the_addresses_is_no_space() {
    let disk = SimDisk::new(3);
    let options = TreeOptions {
        address_space_bytes: 4 << 20,
        ..options()
    };
    let (mut writer, _shared) = open_at(&disk, options).expect("a new file");
    let mut n = 0;
    let error = 'fill: loop {
        let mut txn = writer.begin();
        for _ in 0..100 {
            if let Err(e) = txn.insert(TreeId::Key, &key(n), &[&[1; 300]], true) {
                break 'fill e;
            }
            n += 1;
        }
        txn.commit(b"");
        writer.checkpoint_now().expect("space for the checkpoint");
        assert!(n < 100_000);
    };
    assert!(matches!(error, TreeError::NoSpace), "{error}");
    assert!(n > 2000, "{n} entries in 4 MiB");
    writer.check().expect("sound");
}

#[test]
#[cfg_attr(miri, ignore = "too slow")]
fn values_and_keys_of_several_mebibytes() {
    let disk = SimDisk::new(3);
    let (mut writer, shared) = open_at(&disk, options()).expect("a new file");
    let big = |n: u8| -> Vec<u8> { (0..5_000_000u32).map(|i| (i * 31) as u8 ^ n).collect() };
    let mut expect = Model::default();
    for n in 0..6u8 {
        let (mut key, value) = (big(0), big(n));
        key.push(n % 3);
        let mut txn = writer.begin();
        txn.insert(TreeId::Key, &key, &[&value], true)
            .expect("space");
        for small in 0..30u8 {
            let mut key = key.clone();
            key.truncate(600_000);
            key.extend_from_slice(&[small; 20]);
            txn.insert(TreeId::Key, &key, &[&[small]], true)
                .expect("space");
            expect.maps[0].insert(key, (vec![small], true));
        }
        txn.commit(b"");
        expect.maps[0].insert(key, (value, true));
        if n % 2 == 1 {
            writer.checkpoint_now().expect("a checkpoint");
        }
    }
    compare_snapshot(&shared.reader().expect("a slot").pin(), &expect).expect("sound");
    writer.check().expect("sound");
    drop((writer, shared));
    check(&disk, NAME).expect("sound");
    let (mut writer, shared) = open_at(&disk, options()).expect("sound");
    compare_snapshot(&shared.reader().expect("a slot").pin(), &expect).expect("sound");
    let mut txn = writer.begin();
    for key in expect.maps[0].keys() {
        assert!(txn.remove(TreeId::Key, key).expect("sound"));
    }
    txn.commit(b"");
    let report = writer.check().expect("sound");
    assert_eq!((report.blob_pages, report.entries), (0, [0; 4]));
}

#[test]
#[cfg_attr(miri, ignore = "too slow")]
fn space_comes_back_online() {
    let disk = SimDisk::new(3);
    let (mut writer, _shared) = open_at(&disk, options()).expect("a new file");
    let entries = if cfg!(miri) { 200 } else { 40_000 };
    let mut txn = writer.begin();
    for n in 0..entries {
        txn.insert(TreeId::Key, &key(n), &[&[3; 200]], true)
            .expect("space");
    }
    txn.commit(b"");
    writer.checkpoint_now().expect("a checkpoint");
    let full = writer.page_file().allocated_bytes().expect("no fault");
    let mut txn = writer.begin();
    for n in 0..entries {
        txn.remove(TreeId::Key, &key(n)).expect("sound");
    }
    txn.commit(b"");
    for _ in 0..4 {
        writer.checkpoint_now().expect("a checkpoint");
        let txn = writer.begin();
        txn.commit(b"");
    }
    let empty = writer.page_file().allocated_bytes().expect("no fault");
    assert!(
        empty < full / 10 || cfg!(miri),
        "{full} bytes, then {empty}"
    );
    assert!(!writer.has_surplus(), "everything was returned");
    writer.check().expect("sound");
}

/// Each checkpoint returns only a part of the free space, so a process may end before all of it is
/// returned.
#[test]
#[cfg_attr(miri, ignore = "too slow")]
fn a_restart_returns_the_free_space_that_was_left() {
    let disk = SimDisk::new(3);
    let (mut writer, shared) = open_at(&disk, options()).expect("a new file");
    let entries = 2_000;
    for first in (0..entries).step_by(200) {
        let mut txn = writer.begin();
        for n in first..first + 200 {
            txn.insert(TreeId::Revision, &key(n), &[&[3; 8_000]], true)
                .expect("space");
        }
        txn.commit(b"");
        writer.checkpoint_now().expect("a checkpoint");
    }
    let full = writer.page_file().allocated_bytes().expect("no fault");
    // The last value stays, so the file cannot become shorter.
    let mut txn = writer.begin();
    for n in 0..entries - 1 {
        assert!(txn.remove(TreeId::Revision, &key(n)).expect("sound"));
    }
    txn.commit(b"");
    writer.checkpoint_now().expect("a checkpoint");
    drop((writer, shared));
    let (writer, _shared) = open_at(&disk, options()).expect("sound");
    let left = writer.page_file().allocated_bytes().expect("no fault");
    assert!(left < full / 10, "{full} bytes, then {left}");
    writer.check().expect("sound");
}

#[test]
fn readers_on_threads_see_whole_states() {
    let disk = SimDisk::new(11);
    let options = TreeOptions {
        dirty_bytes_max: 256 << 10,
        ..options()
    };
    let (mut writer, shared) = open_at(&disk, options).expect("a new file");
    let keys: u64 = if cfg!(miri) { 20 } else { 2000 };
    let rounds: u64 = if cfg!(miri) { 3 } else { 400 };
    let stop = AtomicBool::new(false);
    let reads = AtomicU64::new(0);
    std::thread::scope(|scope| {
        for thread in 0..if cfg!(miri) { 2 } else { 3 } {
            let (shared, stop, reads) = (shared.clone(), &stop, &reads);
            scope.spawn(move || {
                let reader = shared.reader().expect("a slot");
                let mut rng = seeded(thread);
                while !stop.load(Ordering::Relaxed) {
                    let snapshot = reader.pin();
                    let round = snapshot.user_data().to_vec();
                    // The writer overwrites every key in each round, so all values of a state are
                    // of the same round.
                    let mut seen = 0;
                    let visit = &mut |_: &[u8], value: &[u8]| {
                        assert_eq!(&value[..8], &round[..], "a mixed state");
                        seen += 1;
                        true
                    };
                    snapshot.scan(TreeId::Key, ALL, visit).expect("sound");
                    let counted = snapshot.count(TreeId::Key, ALL).expect("sound");
                    assert_eq!(seen, counted);
                    let n = rng.below(keys);
                    if let Some(value) = snapshot.get(TreeId::Key, &key(n)).expect("sound") {
                        assert_eq!(&value[..8], &round[..], "a mixed state");
                    }
                    // Values of several rounds share a page, and the writer adds more to it.
                    let visit = &mut |key: &[u8], value: &[u8]| {
                        assert!(value.iter().all(|byte| *byte == key[7]), "a changed value");
                        true
                    };
                    snapshot.scan(TreeId::Revision, ALL, visit).expect("sound");
                    reads.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        let mut rng = seeded(99);
        let mut running: Option<std::thread::ScopedJoinHandle<'_, _>> = None;
        for round in 0..rounds {
            let mut txn = writer.begin();
            for n in 0..keys {
                let mut value = vec![0u8; 8 + rng.below(200) as usize];
                if n % 97 == 0 {
                    value.resize(5000, 0);
                }
                value[..8].copy_from_slice(&round.to_le_bytes());
                txn.insert(TreeId::Key, &key(n), &[&value], true)
                    .expect("space");
            }
            let revision = round.to_be_bytes();
            txn.insert(TreeId::Revision, &revision, &[&[revision[7]; 1100]], true)
                .expect("space");
            txn.commit(&round.to_le_bytes());
            if running.as_ref().is_some_and(|thread| thread.is_finished()) {
                let done = running.take().expect("looked at").join().expect("no panic");
                writer.finish_checkpoint(done);
            }
            if running.is_none()
                && let Some(job) = writer.checkpoint()
            {
                let run = move || job.run(&mut |_| ()).expect("no fault");
                running = Some(scope.spawn(run));
            }
        }
        stop.store(true, Ordering::Relaxed);
        if let Some(thread) = running {
            writer.finish_checkpoint(thread.join().expect("no panic"));
        }
    });
    assert!(reads.load(Ordering::Relaxed) > 0);
    writer.check().expect("sound");
}

/// A reader pinned over many checkpoints keeps its state, although pages are used again.
#[test]
fn a_reader_pinned_over_many_checkpoints_keeps_its_state() {
    let disk = SimDisk::new(11);
    let (mut writer, shared) = open_at(&disk, options()).expect("a new file");
    let mut expect = Model::default();
    let write = |writer: &mut quoin_storage::tree::Writer, round: u8, model: &mut Model| {
        let mut txn = writer.begin();
        for n in 0..400 {
            let value = vec![round; 100];
            txn.insert(TreeId::Key, &key(n), &[&value], true)
                .expect("space");
            model.maps[0].insert(key(n).to_vec(), (value, true));
        }
        model.user_data = vec![round];
        txn.commit(&[round]);
        assert!(writer.checkpoint_now().expect("no fault"));
    };
    write(&mut writer, 0, &mut expect);
    let reader = shared.reader().expect("a slot");
    let pinned = reader.pin();
    let mut newer = Model::default();
    for round in 1..12 {
        write(&mut writer, round, &mut newer);
        compare_snapshot(&pinned, &expect).expect("the pinned state");
    }
    drop(pinned);
    compare_snapshot(&reader.pin(), &newer).expect("the newest state");
    let txn = writer.begin();
    txn.commit(b"");
    writer.check().expect("sound");
}

/// The end of one value and the beginning of the next may share a page. If the second value is
/// removed, a checkpoint writes only this page of it.
#[test]
fn a_pinned_reader_keeps_a_value_of_which_a_checkpoint_wrote_only_the_first_page() {
    let disk = SimDisk::new(12);
    let (mut writer, shared) = open_at(&disk, options()).expect("a new file");
    let mut expect = Model::default();
    let mut txn = writer.begin();
    for (n, len) in [(0, 3000), (1, 6000)] {
        let value = vec![n as u8; len];
        txn.insert(TreeId::Revision, &key(n), &[&value], true)
            .expect("space");
        expect.maps[TreeId::Revision as usize].insert(key(n).to_vec(), (value, true));
    }
    txn.commit(b"");
    let reader = shared.reader().expect("a slot");
    let pinned = reader.pin();
    let mut txn = writer.begin();
    assert!(txn.remove(TreeId::Revision, &key(1)).expect("sound"));
    txn.commit(b"");
    assert!(writer.checkpoint_now().expect("no fault"));
    compare_snapshot(&pinned, &expect).expect("the pinned state");
}

/// On a full disk, other processes take free space at once. A checkpoint must get the part of the
/// reserve that it needs, and the rest must stay reserved.
#[test]
#[cfg_attr(miri, ignore = "too slow")]
fn on_a_full_disk_others_do_not_take_the_reserve() {
    let disk = SimDisk::new(8);
    disk.set_capacity(8 << 20);
    let options = TreeOptions {
        reserve_file_bytes: 1 << 20,
        dirty_bytes_max: 1 << 20,
        extent_bytes: 64 << 10,
        ..options()
    };
    let (mut writer, _shared) = open_at(&disk, options).expect("a new file");
    let other = disk.open_pages("other", 64 << 20).expect("a file");
    let mut taken = 0;
    let mut take_all = || {
        while other.allocate(taken, 4096).is_ok() {
            taken += 4096;
        }
    };
    let mut written = 0;
    while !writer.full() {
        let mut txn = writer.begin();
        for _ in 0..50 {
            let inserted = txn.insert(TreeId::Key, &key(written), &[&[1; 300]], true);
            inserted.expect("the reserve is whole");
            written += 1;
        }
        txn.commit(b"");
        writer.checkpoint_now().expect("a full disk is no error");
        if written > 5000 {
            take_all();
        }
        assert!(written < 100_000, "8 MiB never fill");
    }
    take_all();
    let random_half = |n: &u64| n.wrapping_mul(0x9e37_79b9) & 1 == 0;
    for chunk in Vec::from_iter((0..written).filter(random_half)).chunks(100) {
        let mut txn = writer.begin();
        txn.use_reserve();
        for &n in chunk {
            assert!(txn.remove(TreeId::Key, &key(n)).expect("removals go on"));
        }
        txn.commit(b"");
        assert!(
            writer.checkpoint_now().expect("no error"),
            "no space for it"
        );
        take_all();
    }
    writer.check().expect("sound");
    disk.set_capacity(64 << 20);
    let txn = writer.begin();
    txn.commit(b"");
    assert!(writer.checkpoint_now().expect("no error"));
    assert!(!writer.full());
}

/// The next checkpoint returns extra space that is no longer wanted, so later changes must not rely
/// on it.
#[test]
fn an_extra_reserve_counts_only_while_it_is_wanted() {
    const EXTRA: u64 = 1 << 20;
    let disk = SimDisk::new(9);
    let (mut writer, _shared) = open_at(&disk, options()).expect("a new file");
    writer.set_extra_reserve(EXTRA);
    writer.begin().commit(b"");
    assert!(writer.checkpoint_now().expect("no fault"));
    assert!(writer.reserve_left() > EXTRA);
    writer.set_extra_reserve(0);
    assert!(writer.reserve_left() < EXTRA);
}

/// Leaves no free space on a disk, as if other processes had taken all of it.
fn take_free_space(disk: &SimDisk) {
    disk.set_capacity(disk.used_bytes());
}

/// On a full disk, the next checkpoint can always be written, even after a restart, if the changes
/// before it are no larger than [`Writer::reserve_left`].
#[test]
#[cfg_attr(miri, ignore = "too slow")]
fn what_fits_the_reserve_can_be_made_durable_on_a_full_disk() {
    const RESERVE: u64 = 2 << 20;
    /// More bytes than a single change of this test can need.
    const CHANGE: u64 = 400 << 10;
    let options = TreeOptions {
        reserve_file_bytes: RESERVE,
        dirty_bytes_max: 16 << 20,
        extent_bytes: 64 << 10,
        ..options()
    };
    for seed in 0..12 {
        let mut rng = seeded(seed);
        let mut disk = SimDisk::new(seed);
        // Every other disk behaves like XFS, which needs a few free blocks even to free others.
        disk.set_overhead_bytes(seed % 2 * (16 << 10));
        let (mut writer, mut shared) = open_at(&disk, options.clone()).expect("a new file");
        let mut expect = Model::default();
        let long_key =
            |n: u64| [&key(n)[..], &vec![b'k'; (n % 7 * n % 9 * 1500) as usize]].concat();
        let change = |writer: &mut Writer, expect: &mut Model, rng: &mut Rng, adds: bool| {
            let mut txn = writer.begin();
            txn.use_reserve();
            let first = rng.below(900);
            let most = if adds { 6 } else { 40 };
            for n in first..first + 1 + rng.below(most) {
                let key = long_key(n);
                if adds {
                    let value = vec![n as u8; rng.below(12_000) as usize];
                    txn.insert(TreeId::Key, &key, &[&value], true)
                        .expect("space");
                    expect.maps[0].insert(key, (value, true));
                } else {
                    txn.remove(TreeId::Key, &key).expect("removals go on");
                    expect.maps[0].remove(&key);
                }
            }
            txn.commit(b"");
        };
        for _ in 0..300 {
            change(&mut writer, &mut expect, &mut rng, true);
            if rng.below(20) == 0 {
                writer.checkpoint_now().expect("there is space");
            }
        }
        take_free_space(&disk);
        let (mut added, mut waited) = (0, 0);
        for _ in 0..3_000 {
            // Inserts always leave enough of the reserve for removals.
            let adds = rng.below(5) > 0 && writer.reserve_left() >= 2 * CHANGE;
            let has_space = writer.reserve_left() >= CHANGE;
            if has_space && rng.below(400) > 0 {
                added += u64::from(adds);
                change(&mut writer, &mut expect, &mut rng, adds);
                continue;
            }
            waited += u64::from(!has_space);
            take_free_space(&disk);
            let before = (writer.reserve_left(), writer.stats());
            let durable = !writer.changed() || writer.checkpoint_now().expect("no fault");
            assert!(durable, "seed {seed}: no space, with {before:?}");
            take_free_space(&disk);
            if rng.below(8) == 0 {
                drop((writer, shared));
                if rng.below(2) == 0 {
                    disk = disk.crash();
                }
                (writer, shared) = open_at(&disk, options.clone()).expect("sound");
            }
            writer.check().expect("sound");
            let left = writer.reserve_left();
            assert!(
                left >= CHANGE,
                "seed {seed}: {left} left for removals, {before:?}"
            );
        }
        println!(
            "seed {seed}: {added} added, {waited} waited, {:?}",
            writer.stats()
        );
        compare_snapshot(&shared.reader().expect("a slot").pin(), &expect).expect("sound");
    }
}
