//! Tests the tree on a disk that loses power, fails, or is full, at every operation of random
//! histories. After reopening, the tree has the state of the newest checkpoint that was reported
//! durable, or of one that was being written. `QUOIN_HISTORIES` sets how many histories are tried.

use crate::support::*;
use quoin_storage::disk::sim::{Fault, SimDisk};
use quoin_storage::tree::{TreeError, TreeOptions, check};
use std::ops::Range;

/// The states that a crash may leave: that of the last checkpoint reported durable, and those of
/// the checkpoints begun since then.
#[derive(Default)]
struct Possible {
    durable: Model,
    begun: Vec<Model>,
}

fn small() -> TreeOptions {
    TreeOptions {
        dirty_bytes_max: 128 << 10,
        reserve_file_bytes: 16 << 10,
        write_buffer_bytes: 32 << 10,
        ..options()
    }
}

/// Ignores a lack of space: the operation has changed nothing, and the history continues without
/// it.
fn go_on(step: Result<(), TreeError>) -> Result<(), TreeError> {
    match step {
        Err(TreeError::NoSpace) => Ok(()),
        other => other,
    }
}

/// Runs a random history until it ends or the disk fails.
fn history(seed: u64, disk: &SimDisk, possible: &mut Possible) -> Result<(), TreeError> {
    let shape = Shape {
        keys: 300,
        long_keys: seed.is_multiple_of(3),
        large_values: seed.is_multiple_of(2),
        removes: 30,
    };
    let mut rng = seeded(seed);
    let mut committed = possible.durable.clone();
    let (mut writer, shared) = open_at(disk, small())?;
    assert_eq!(writer.user_data(), committed.user_data);
    let reader = shared.reader().expect("a slot");
    for _ in 0..6 {
        // Pins a reader in half of the rounds, because retired pages are reused at once if no
        // reader is pinned.
        let pin = rng.happens(50).then(|| reader.pin());
        let pinned = committed.clone();
        for _ in 0..1 + rng.below(3) {
            let mut txn = writer.begin();
            let mut model = committed.clone();
            for _ in 0..rng.below(60) {
                go_on(step(&mut txn, &mut model, &shape, &mut rng))?;
            }
            model.user_data = rng.next_u64().to_le_bytes().to_vec();
            txn.commit(&model.user_data);
            committed = model;
        }
        go_on(writer.flush_now(rng.below(25) as usize).map(drop))?;
        let job = writer.checkpoint().expect("something changed");
        possible.begun.push(committed.clone());
        // The writer continues while the checkpoint runs.
        let mut txn = writer.begin();
        let mut model = committed.clone();
        for _ in 0..20 {
            go_on(step(&mut txn, &mut model, &shape, &mut rng))?;
        }
        model.user_data = rng.next_u64().to_le_bytes().to_vec();
        txn.commit(&model.user_data);
        let at_checkpoint = std::mem::replace(&mut committed, model);
        let done = job.run(&mut |_| ())?;
        if writer.finish_checkpoint(done) {
            possible.durable = at_checkpoint;
            possible.begun.clear();
        }
        if let Some(pin) = pin {
            compare_snapshot(&pin, &pinned)?;
        }
    }
    Ok(())
}

/// Opens the tree after a crash, and returns which of the possible states it has.
fn reopen(disk: &SimDisk, possible: &Possible) -> Result<Model, TreeError> {
    let (writer, shared) = open_at(disk, small())?;
    let reader = shared.reader().expect("a slot");
    let snapshot = reader.pin();
    let mut candidates = std::iter::once(&possible.durable).chain(&possible.begun);
    let found = candidates
        .rfind(|model| model.user_data == snapshot.user_data())
        .unwrap_or_else(|| panic!("a state that was never written: {:?}", snapshot.user_data()));
    compare_snapshot(&snapshot, found)?;
    writer.check()?;
    check(disk, NAME)?;
    Ok(found.clone())
}

/// Returns the seeds of the histories to try: one for every `one_for` histories requested.
fn seeds(one_for: u64) -> Range<u64> {
    let histories = std::env::var("QUOIN_HISTORIES").ok();
    let histories: Option<u64> = histories.and_then(|value| value.parse().ok());
    0..histories.unwrap_or(40).div_ceil(one_for)
}

/// Returns the number of disk operations of a history without faults.
fn undisturbed(seed: u64) -> u64 {
    let disk = SimDisk::new(seed);
    history(seed, &disk, &mut Possible::default())
        .unwrap_or_else(|e| panic!("seed {seed}, undisturbed: {e}"));
    let operations = disk.operations();
    assert!(operations > 20, "a history of {operations} operations");
    operations
}

/// Opens the tree again and again, and cuts the power at the first operation of the first attempt,
/// the second operation of the second attempt, and so on, until an attempt succeeds. The state
/// found must survive another crash.
fn recover(mut left: SimDisk, possible: &mut Possible) -> Result<SimDisk, TreeError> {
    let mut at = 1;
    loop {
        left.cut_at(at);
        let opened = reopen(&left, possible);
        match (opened, left.is_cut()) {
            (Ok(found), false) => {
                possible.durable = found;
                possible.begun.clear();
                break;
            }
            (Err(TreeError::Disk(_)), true) => {}
            (Ok(_), true) => panic!("it opened, cut at operation {at}"),
            (Err(e), _) => return Err(e),
        }
        left = left.crash();
        at += 1;
    }
    assert!(at > 1, "opening asks nothing of the disk");
    let left = left.crash();
    reopen(&left, possible)?;
    Ok(left)
}

/// Cuts the power at an operation of a history, and repeatedly during the recovery. Then runs
/// another history on the same disk, and cuts the power somewhere in it.
fn cut(seed: u64, at: u64, length: u64) -> Result<(), TreeError> {
    let mut rng = seeded(seed ^ (at << 32));
    let mut possible = Possible::default();
    let disk = SimDisk::new(seed);
    disk.cut_at(at);
    let ended = history(seed, &disk, &mut possible);
    assert!(ended.is_err() && disk.is_cut(), "a history repeats itself");
    let left = recover(disk.crash(), &mut possible)?;
    left.cut_at(left.operations() + 1 + rng.below(length));
    match history(rng.next_u64(), &left, &mut possible) {
        Err(e) if !left.is_cut() => return Err(e),
        _ => {}
    }
    recover(left.crash(), &mut possible)?;
    Ok(())
}

#[test]
#[cfg_attr(miri, ignore = "too slow")]
fn power_cut_at_every_operation() {
    for seed in seeds(4) {
        let length = undisturbed(seed);
        for at in 1..=length {
            cut(seed, at, length).unwrap_or_else(|e| panic!("seed {seed}, cut at {at}: {e}"));
        }
    }
}

/// Injects a fault into an operation of a history. After the fault the process ends; in half of the
/// cases the machine crashes, too.
fn fault(seed: u64, at: u64, fault: Fault) -> Result<(), TreeError> {
    let disk = SimDisk::new(seed);
    disk.fail_at(at, fault);
    let mut possible = Possible::default();
    let ended = history(seed, &disk, &mut possible);
    assert!(disk.operations() >= at, "a history repeats itself");
    match (&ended, fault) {
        (Err(TreeError::Disk(_)), _) => {}
        // On a full disk a history may continue, or fail to open the tree.
        (Ok(()) | Err(TreeError::NoSpace), Fault::NoSpace) => {}
        _ => panic!("it ended so: {ended:?}"),
    }
    let mut rng = seeded(seed ^ (at << 32));
    let mut left = disk;
    if rng.happens(50) {
        left = left.kill();
        // The next process may find data in the page cache, or names in the directory, that are not
        // durable. It must not rely on them.
        possible.durable = reopen(&left, &possible)?;
        possible.begun.clear();
        if rng.happens(50) {
            history(rng.next_u64(), &left, &mut possible)?;
        }
    }
    recover(left.crash(), &mut possible)?;
    Ok(())
}

#[test]
#[cfg_attr(miri, ignore = "too slow")]
fn a_fault_at_every_operation_stops_the_tree_and_loses_nothing() {
    for seed in seeds(10) {
        for kind in [
            Fault::Eio,
            Fault::ShortWrite,
            Fault::FailedSync,
            Fault::NoSpace,
        ] {
            for at in 1..=undisturbed(seed) {
                fault(seed, at, kind)
                    .unwrap_or_else(|e| panic!("seed {seed}, {kind:?} at {at}: {e}"));
            }
        }
    }
}

/// A checkpoint that fails for lack of space may already have written one of the meta pages.
#[test]
#[cfg_attr(miri, ignore = "too slow")]
fn power_cut_soon_after_a_full_disk_loses_nothing() {
    for seed in seeds(10) {
        let mut rng = seeded(seed);
        for at in 1..=undisturbed(seed) {
            for later in [1 + rng.below(4), 5 + rng.below(20)] {
                let disk = SimDisk::new(seed);
                disk.fail_at(at, Fault::NoSpace);
                disk.cut_at(at + later);
                let mut possible = Possible::default();
                // The history may end because of the full disk or of the power cut.
                let _ = history(seed, &disk, &mut possible);
                assert!(disk.operations() >= at, "a history repeats itself");
                recover(disk.crash(), &mut possible).unwrap_or_else(|e| {
                    panic!("seed {seed}, no space at {at}, cut {later} later: {e}")
                });
            }
        }
    }
}

/// If a process is killed after it has renamed the file and before the new name is durable, the
/// next process finds the name, but must not rely on it.
#[test]
fn a_name_that_an_earlier_process_left_is_durable_before_a_checkpoint_is() {
    let options = TreeOptions {
        reserve_file_bytes: 0,
        ..small()
    };
    for seed in 0..20 {
        let broken_off = (1..100).find_map(|at| {
            let disk = SimDisk::new(seed);
            disk.fail_at(at, Fault::Eio);
            let failed = open_at(&disk, options.clone()).is_err();
            (failed && disk.bytes(NAME).is_some()).then_some(disk)
        });
        let disk = broken_off.expect("the name comes last but one").kill();
        let (mut writer, _shared) = open_at(&disk, options.clone()).expect("a whole file");
        writer.begin().commit(b"kept");
        assert!(writer.checkpoint_now().expect("no fault"));
        let (writer, _shared) = open_at(&disk.crash(), options.clone()).expect("a whole file");
        assert_eq!(writer.user_data(), b"kept", "seed {seed}");
    }
}
