//! Random histories on the real tree and a simulated disk, whose power is cut at every operation.
//! The recovered state must be that of a finished checkpoint, and replaying the log from its
//! applied index must lead to the same result as without a power cut.

use super::history::{Model, Step, check, compact_both, steps, transact};
use crate::disk::sim::SimDisk;
use crate::mvcc::{Error, Meta, Purger, Revision, View, WriteTxn};
use crate::page::PAGE_SIZE;
use crate::tree::{
    self, Interval, TreeError, TreeHandle, TreeOptions, TreeRead, TreeWrite, Writer,
};
use proptest::prelude::*;
use std::sync::Arc;

pub(super) const FILE: &str = "tree";

pub(super) fn options() -> TreeOptions {
    TreeOptions {
        address_space_bytes: 64 << 20,
        dirty_bytes_max: 1 << 20,
        reserve_file_bytes: 1 << 20,
        write_buffer_bytes: 16 << 10,
        ..TreeOptions::default()
    }
}

/// A store that replays a log.
pub(super) struct Machine {
    pub writer: Writer,
    shared: TreeHandle,
    meta: Meta,
}

impl Machine {
    pub fn open(disk: &SimDisk) -> Result<Machine, TreeError> {
        let (writer, shared) = tree::open(Arc::new(disk.clone()), FILE, options())?;
        let reader = shared.reader().expect("the first reader");
        let snapshot = reader.pin();
        let meta = Meta::open(&snapshot, snapshot.user_data()).expect("the store is whole");
        drop(snapshot);
        drop(reader);
        Ok(Machine {
            writer,
            shared,
            meta,
        })
    }

    /// Replays the log from the applied index on, and ends with a checkpoint. `models[n]` is the
    /// state after `n` entries.
    pub fn play(&mut self, log: &[Step], models: &[Model]) -> Result<(), TreeError> {
        let mut at = usize::try_from(self.meta.applied_index).unwrap();
        assert!(at <= log.len());
        while at < log.len() {
            at = self.batch(log, models, at)?;
        }
        self.writer.checkpoint_now()?;
        Ok(())
    }

    /// Applies the steps of one transaction of the tree: up to the next commit, abort or restart.
    fn batch(&mut self, log: &[Step], models: &[Model], from: usize) -> Result<usize, TreeError> {
        let ends = |step: &Step| matches!(step, Step::Commit | Step::Abort | Step::Restart);
        let len = log[from..]
            .iter()
            .position(ends)
            .map_or(log.len() - from, |at| at + 1);
        let to = from + len;
        if matches!(log[to - 1], Step::Abort) {
            // Applies the steps in a transaction that is aborted, as a server does when it runs out
            // of space. They are repeated below.
            let mut meta = self.meta.clone();
            let mut txn = self.writer.begin();
            for (at, step) in (from..).zip(&log[from..to]) {
                apply(&mut txn, &mut meta, &models[at], step)?;
            }
            drop(txn);
        }
        let mut txn = self.writer.begin();
        for (at, step) in (from..).zip(&log[from..to]) {
            apply(&mut txn, &mut self.meta, &models[at], step)?;
        }
        check(&txn, &self.meta, &models[to]);
        self.meta.applied_index = to as u64;
        txn.commit(&self.meta.encode());
        if matches!(log[to - 1], Step::Restart) {
            self.writer.checkpoint_now()?;
        }
        Ok(to)
    }

    fn check(&self, models: &[Model]) {
        let reader = self.shared.reader().expect("a slot");
        let snapshot = reader.pin();
        let meta = Meta::open(&snapshot, snapshot.user_data()).expect("the store is whole");
        assert_eq!(meta, self.meta);
        check(
            &snapshot,
            &meta,
            &models[usize::try_from(meta.applied_index).unwrap()],
        );
    }
}

fn apply<T: TreeWrite>(
    tree: &mut T,
    meta: &mut Meta,
    before: &Model,
    step: &Step,
) -> Result<(), TreeError> {
    let mut model = before.clone();
    match step {
        Step::Txn(ops) => transact(tree, meta, &mut model, ops),
        Step::Compact(part) => compact_both(meta, &mut model, *part),
        Step::Purge(events) => match purge(tree, meta, usize::from(*events)) {
            Ok(()) => {}
            Err(Error::Tree(e)) => return Err(e),
            Err(e) => panic!("{e}"),
        },
        Step::Commit | Step::Abort | Step::Restart => {}
    }
    Ok(())
}

/// Resumes the purge. If `events` is odd, interrupts it after that many events.
fn purge<T: TreeWrite>(tree: &mut T, meta: &mut Meta, events: usize) -> Result<(), Error> {
    let mut purger = Purger::open(tree)?;
    while purger.is_pending(meta)
        && (purger.step(tree, meta, events)? == 0 || events.is_multiple_of(2))
    {}
    Ok(())
}

/// Returns the model's state before the first entry and after each.
pub(super) fn models(log: &[Step]) -> Vec<Model> {
    let mut tree = crate::tree::model::ModelTree::new();
    let mut meta = Meta::default();
    let mut models = vec![Model::default()];
    for step in log {
        let mut model = models.last().expect("the first").clone();
        match step {
            Step::Txn(ops) => transact(&mut tree, &mut meta, &mut model, ops),
            Step::Compact(part) => compact_both(&mut meta, &mut model, *part),
            _ => {}
        }
        models.push(model);
    }
    models
}

/// Replays until the power fails or the log ends; returns the disk as a restarted machine finds it.
fn until_cut(disk: &SimDisk, log: &[Step], models: &[Model]) -> SimDisk {
    let played = Machine::open(disk).and_then(|mut machine| machine.play(log, models));
    assert!(
        played.is_ok() != disk.is_cut(),
        "only a cut stops it: {played:?}"
    );
    disk.crash()
}

pub(super) fn whole(disk: &SimDisk, log: &[Step], models: &[Model]) {
    let mut machine = Machine::open(disk).expect("the tree opens");
    machine.check(models);
    machine.play(log, models).expect("nothing fails any more");
    machine.check(models);
    let mut txn = machine.writer.begin();
    purge(&mut txn, &mut machine.meta, 4).expect("a sound tree");
    txn.commit(&machine.meta.encode());
    machine.check(models);
    machine
        .writer
        .checkpoint_now()
        .expect("nothing fails any more");
    drop(machine);
    tree::check(disk, FILE).expect("a sound file");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    #[test]
    fn the_real_tree_answers_as_the_model(log in steps(80)) {
        let models = models(&log);
        whole(&SimDisk::new(1), &log, &models);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(6))]

    #[test]
    fn no_cut_loses_a_checkpoint_or_tears_a_revision(log in steps(40), seed: u64) {
        let models = models(&log);
        let calm = SimDisk::new(seed);
        until_cut(&calm, &log, &models);
        for number in 1..=calm.operations() {
            let disk = SimDisk::new(seed ^ number);
            disk.cut_at(number);
            let mut found = until_cut(&disk, &log, &models);
            if number % 3 == 0 {
                // Cuts the power again during recovery.
                found.cut_at(found.operations() + 1 + number % 5);
                found = until_cut(&found, &log, &models);
            }
            whole(&found, &log, &models);
        }
    }
}

/// Keys and values larger than a page are complete after a checkpoint and a restart.
#[test]
fn large_keys_and_values_come_back() {
    let key = |n: usize| vec![n as u8; [1, 600, 5000, 70_000][n % 4]];
    let value = |n: usize| vec![!n as u8; [0, 3000, 300_000][n % 3]];
    let disk = SimDisk::new(9);
    let mut machine = Machine::open(&disk).unwrap();
    let mut txn = machine.writer.begin();
    for n in 0..24 {
        let mut command = WriteTxn::begin(&mut txn, &mut machine.meta);
        command.put(&key(n), &value(n), 0).unwrap();
        if n % 5 == 0 {
            command.put_keep_value(&key(n), 0).unwrap();
        }
        command.finish();
    }
    txn.commit(&machine.meta.encode());
    machine.writer.checkpoint_now().unwrap();
    drop(machine);
    let machine = Machine::open(&disk.kill()).unwrap();
    let reader = machine.shared.reader().unwrap();
    let snapshot = reader.pin();
    let view = View::new(&snapshot, machine.meta.horizon());
    for n in 0..24 {
        let pair = view.get(&key(n)).unwrap().unwrap();
        assert_eq!(
            (pair.key, pair.value.stored()),
            (&key(n)[..], &value(n)[..])
        );
    }
}

/// A scan of the newest revision reads few deleted keys, however many there are.
#[test]
fn a_scan_skips_pages_with_only_deleted_keys() {
    const KEYS: u32 = 5_000;
    let is_kept = |n: &u32| n.is_multiple_of(KEYS / 4);
    let mut machine = Machine::open(&SimDisk::new(3)).unwrap();
    let mut txn = machine.writer.begin();
    let mut puts = WriteTxn::begin(&mut txn, &mut machine.meta);
    for n in 0..KEYS {
        puts.put(&n.to_be_bytes(), b"v", 0).unwrap();
    }
    puts.finish();
    let mut deletes = WriteTxn::begin(&mut txn, &mut machine.meta);
    for n in (0..KEYS).filter(|n| !is_kept(n)) {
        deletes.delete(&n.to_be_bytes()).unwrap();
    }
    deletes.finish();
    txn.commit(&machine.meta.encode());

    let reader = machine.shared.reader().unwrap();
    let (snapshot, txn) = (reader.pin(), machine.writer.begin());
    let horizon = machine.meta.horizon();
    for reverse in [false, true] {
        let mut expected: Vec<_> = (0..KEYS).filter(is_kept).map(u32::to_be_bytes).collect();
        if reverse {
            expected.reverse();
        }
        for (found, steps) in [
            keys_and_steps(&View::new(&snapshot, horizon), reverse),
            keys_and_steps(&View::new(&txn, horizon), reverse),
        ] {
            assert_eq!(found, expected);
            assert!(steps < u64::from(KEYS) / 3, "{steps} steps");
        }
    }
}

/// Returns the keys that exist at the newest revision, and the number of entries read.
fn keys_and_steps<T: TreeRead>(view: &View<'_, T>, reverse: bool) -> (Vec<Vec<u8>>, u64) {
    let (mut keys, mut left) = (Vec::new(), u64::MAX);
    let rest = view.scan_part(Interval::ALL, 0, reverse, &mut left, &mut |item| {
        keys.push(item.key.to_vec());
        Ok(true)
    });
    assert_eq!(rest.unwrap(), None);
    (keys, u64::MAX - left)
}

/// A watch keeps its position, so a wrong one would outlast the second in which damage may be served.
#[test]
fn damage_that_is_read_in_place_never_moves_a_scan_of_events_out_of_order() {
    let disk = SimDisk::new(1);
    let mut machine = Machine::open(&disk).unwrap();
    let mut txn = machine.writer.begin();
    for _ in 0..4 {
        let mut write = WriteTxn::begin(&mut txn, &mut machine.meta);
        write.put(b"key", b"needle", 0).unwrap();
        write.finish();
    }
    txn.commit(&machine.meta.encode());
    machine.writer.checkpoint_now().unwrap();
    let reader = machine.shared.reader().unwrap();
    let scan = || {
        let (snapshot, mut seen) = (reader.pin_in_place(0), Vec::new());
        let view = View::new(&snapshot, machine.meta.horizon());
        let result = view.unpurged_events(Revision::first(2), &mut |event| {
            seen.push(event.revision);
            Ok(true)
        });
        assert!(seen.is_sorted_by(|a, b| a < b), "{seen:?}");
        assert!(seen.iter().all(|at| (2..=5).contains(&at.main)), "{seen:?}");
        result.map(|()| seen.len())
    };
    assert_eq!(scan().unwrap(), 4);
    let (file, mut refused) = (disk.bytes(FILE).unwrap(), 0);
    let pages = file.chunks(PAGE_SIZE).enumerate();
    for (number, _) in pages.filter(|(_, page)| page.windows(6).any(|it| it == b"needle")) {
        // A damaged header would mark the page for good.
        for at in number * PAGE_SIZE + 32..(number + 1) * PAGE_SIZE {
            disk.flip_bit(FILE, at as u64, 2);
            refused += usize::from(scan().is_err_and(|e| e.to_string().contains("out of order")));
            disk.flip_bit(FILE, at as u64, 2);
        }
    }
    assert!(refused > 0);
}
