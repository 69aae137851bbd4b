//! Buffered overwrites: histories that consist mostly of them, and readers on other threads.

use crate::support::*;
use quoin_storage::disk::sim::SimDisk;
use quoin_storage::tree::{Interval, TreeId, TreeRead, TreeWrite, Writer};

const SHAPE: Shape = Shape {
    keys: 900,
    long_keys: false,
    large_values: false,
    removes: 60,
};

/// Writes the same value to a few hundred keys, and as the user data.
fn write_all(writer: &mut Writer, value: &[u8], commits: bool) -> Model {
    let (mut txn, mut model, mut rng) = (writer.begin(), Model::default(), seeded(0));
    for _ in 0..if cfg!(miri) { 20 } else { SHAPE.keys } {
        let key = SHAPE.key(&mut rng);
        txn.insert(TreeId::Key, &key, &[value], true).unwrap();
        model.maps[0].insert(key, (value.to_vec(), true));
    }
    model.user_data = value.to_vec();
    if commits {
        txn.commit(value);
    }
    model
}

fn transact(writer: &mut Writer, committed: &mut Model, rng: &mut Rng) {
    let (mut txn, mut model) = (writer.begin(), committed.clone());
    for _ in 0..1 + rng.below(12) {
        overwrite(&mut txn, &mut model.maps[0], &SHAPE, rng).unwrap();
        if rng.happens(30) {
            step(&mut txn, &mut model, &SHAPE, rng).unwrap();
        }
    }
    // A sparse leaf takes the cells of its neighbours.
    let from = model.maps[0]
        .range(SHAPE.key(rng)..)
        .map(|(key, _)| key.clone());
    for key in from
        .take(if rng.happens(4) { 40 } else { 0 })
        .collect::<Vec<_>>()
    {
        assert!(txn.remove(TreeId::Key, &key).unwrap());
        model.maps[0].remove(&key);
    }
    probe(&txn, &model, &SHAPE, rng).unwrap();
    if rng.happens(85) {
        txn.commit(&model.user_data);
        *committed = model;
    }
}

#[test]
#[cfg_attr(miri, ignore = "too slow")]
fn old_readers_aborts_slices_and_crashes_see_the_state_of_the_model() {
    let (mut buffered, mut unfinished) = (0, 0);
    for seed in 0..20 {
        let (disk, mut rng) = (SimDisk::new(seed), seeded(seed));
        let (mut writer, shared) = open_at(&disk, options()).unwrap();
        let (reader, mut model) = (
            shared.reader().unwrap(),
            write_all(&mut writer, &[0; 30], true),
        );
        for _ in 0..80 {
            let pinned = rng
                .happens(50)
                .then(|| (reader.pin_in_place(0), model.clone()));
            for _ in 0..3 {
                transact(&mut writer, &mut model, &mut rng);
            }
            buffered += writer.buffered_leaves();
            if writer.is_merging() || rng.happens(8) {
                match writer.prepare_checkpoint(2) {
                    true => drop(writer.checkpoint_now().unwrap()),
                    false => unfinished += 1,
                }
            }
            if let Some((snapshot, model)) = pinned {
                compare_snapshot(&snapshot, &model).unwrap();
            }
            compare_snapshot(&reader.pin(), &model).unwrap();
        }
        writer.begin().commit(&model.user_data);
        assert!(writer.checkpoint_now().unwrap());
        writer.check().unwrap();
        assert_eq!(writer.unflushed_bytes(), 0, "all buffers are freed");
        let (_, reopened) = open_at(&disk.crash(), options()).unwrap();
        compare_snapshot(&reopened.reader().unwrap().pin(), &model).unwrap();
    }
    assert!(
        buffered > 3000 && unfinished > 30,
        "{buffered}, {unfinished}"
    );
}

#[test]
fn a_checkpoint_waits_for_a_suspended_transaction_and_a_withheld_one_merges() {
    let disk = SimDisk::new(1);
    let (mut writer, shared) = open_at(&disk, options()).unwrap();
    let (reader, old) = (
        shared.reader().unwrap(),
        write_all(&mut writer, b"old", true),
    );
    let (mut txn, mut new) = (writer.begin(), old.clone());
    overwrite(&mut txn, &mut new.maps[0], &SHAPE, &mut seeded(1)).unwrap();
    txn.suspend();
    assert!(writer.is_checkpoint_blocked() && writer.checkpoint().is_none());
    writer.begin().commit_when_durable(b"old");
    compare_snapshot(&reader.pin(), &old).unwrap();
    assert!(writer.checkpoint_now().unwrap());
    compare_snapshot(&reader.pin(), &new).unwrap();
}

#[test]
fn a_reader_on_another_thread_sees_whole_commits() {
    let (mut writer, shared) = open_at(&SimDisk::new(1), options()).unwrap();
    let reader = shared.reader().unwrap();
    let writing = std::thread::spawn(move || {
        for round in 0..if cfg!(miri) { 8 } else { 2000u16 } {
            write_all(&mut writer, &round.to_le_bytes(), round % 3 != 1);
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
