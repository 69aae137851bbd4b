//! Compares a new tree with a model into which the same events are inserted one by one.

use super::*;
use quoin_storage::disk::sim::{Fault, Rng, SimDisk};
use quoin_storage::mvcc::{CompressedValue, Purger, Revision, Value, View, WriteTxn};
use quoin_storage::tree::model::ModelTree;
use quoin_storage::tree::{Interval, TreeId, TreeRead, TreeWrite};

const KEYS: u64 = 300;

/// Returns keys that differ early or late, only in their trailing zeros, or outside their leaf.
fn key(number: u64) -> Vec<u8> {
    let digits = number.to_string();
    match number % 5 {
        0 => digits.into_bytes(),
        1 => format!("/registry/pods/{digits}").into_bytes(),
        2 => vec![0; number as usize / 5 + 1],
        3 => format!("{digits:a>300}").into_bytes(),
        _ => format!("{digits:b>600}").into_bytes(),
    }
}

/// Makes random transactions. A few keys get long histories.
fn write_randomly(tree: &mut impl TreeWrite, meta: &mut Meta, rng: &mut Rng, count: usize) {
    for _ in 0..count {
        let mut txn = WriteTxn::begin(&mut *tree, &mut *meta);
        let keys = if rng.happens(30) { 3 } else { KEYS };
        let first = rng.below(keys);
        for number in first..=first + rng.below(3) {
            if rng.happens(15) {
                txn.delete(&key(number)).unwrap();
                continue;
            }
            let length_max = if rng.happens(10) { 6_000 } else { 100 };
            let plain = vec![number as u8; rng.below(length_max) as usize];
            let compressed = CompressedValue::of(&plain).filter(|_| rng.happens(50));
            let value = compressed
                .as_ref()
                .map_or(Value::from(&plain), CompressedValue::value);
            let lease = [0, 0, 7, -7][rng.below(4) as usize];
            txn.put(&key(number), value, lease).unwrap();
        }
        txn.finish();
    }
}

fn purge(tree: &mut impl TreeWrite, meta: &mut Meta) {
    let mut purger = Purger::default();
    while purger.is_pending(meta) {
        purger.step(tree, meta, 100).unwrap();
    }
}

/// Returns a store whose history is complete, compacted, or compacted and purged.
fn original(seed: u64) -> (ModelTree, Meta) {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    let rng = &mut Rng::new(seed);
    write_randomly(&mut tree, &mut meta, rng, 200);
    if seed % 3 >= 1 {
        let revision = meta.revision - 50;
        mvcc::compact(&mut meta, revision).unwrap();
    }
    if seed % 3 == 2 {
        purge(&mut tree, &mut meta);
    }
    write_randomly(&mut tree, &mut meta, rng, 400);
    (tree, meta)
}

fn history<'t>(tree: &'t ModelTree, meta: &Meta) -> Vec<Event<'t>> {
    let mut events = Vec::new();
    let view = View::new(tree, meta.horizon());
    let rest = view.history_part(Revision::NONE, meta.revision, usize::MAX, &mut |event| {
        events.push(*event);
        Ok(true)
    });
    assert_eq!(rest.unwrap(), None);
    events
}

/// Creates a tree that begins a checkpoint every few pages.
fn new_tree(disk: &SimDisk, compacted: i64, key_table_bytes: usize) -> NewTree {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let mut tree = NewTree::create(&disk, compacted, false).unwrap();
    tree.keys = KeyTable::new(key_table_bytes, 1);
    tree.ordered_checkpoint_bytes = 64 << 10;
    tree
}

/// Opens what a power cut leaves of the tree.
fn reopen(disk: &SimDisk) -> (Writer, Meta) {
    let disk = disk.crash();
    tree::check(&disk, TREE).unwrap();
    let (writer, _shared) = tree::open(Arc::new(disk), TREE, TreeOptions::default()).unwrap();
    let meta = Meta::decode(writer.user_data()).unwrap();
    (writer, meta)
}

type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

/// Returns the entries of a tree, and how many of them are counted.
fn contents(tree: &impl TreeRead, id: TreeId) -> (Pairs, u64) {
    let mut pairs = Pairs::new();
    let scanned = tree.scan(id, Interval::ALL, &mut |key, value| {
        pairs.push((key.to_vec(), value.to_vec()));
        true
    });
    scanned.unwrap();
    (pairs, tree.count(id, Interval::ALL).unwrap())
}

/// Compares all records of two stores, and reads the keys at old revisions in both.
fn assert_equal(tree: &impl TreeRead, meta: &Meta, model: &ModelTree, model_meta: &Meta) {
    assert_eq!(meta, model_meta);
    for id in [TreeId::Key, TreeId::Revision, TreeId::State] {
        assert!(contents(tree, id) == contents(model, id), "{id:?}");
    }
    mvcc::check(tree, meta).unwrap();
    let view = View::new(tree, meta.horizon());
    let model_view = View::new(model, meta.horizon());
    for revision in (meta.compacted.max(1)..=meta.revision).step_by(97) {
        for key in (0..KEYS).map(key) {
            let expected = model_view.get_at(&key, revision).unwrap();
            assert_eq!(view.get_at(&key, revision).unwrap(), expected);
        }
    }
}

/// Writes more, and then compacts and purges.
fn continue_store(tree: &mut impl TreeWrite, meta: &mut Meta, seed: u64) {
    write_randomly(tree, meta, &mut Rng::new(!seed), 100);
    let revision = meta.revision - 200;
    mvcc::compact(meta, revision).unwrap();
    purge(tree, meta);
}

#[test]
fn the_result_is_that_of_inserting_one_by_one() {
    for seed in 0..12 {
        // The table is drained after each event, often, a few times, or only by an edit and at the end.
        let key_table_bytes = [0, 2 << 10, 32 << 10, KEY_TABLE_BYTES][seed as usize % 4];
        let (original, original_meta) = original(seed);
        let events = history(&original, &original_meta);
        let disk = SimDisk::new(seed);
        let mut tree = new_tree(&disk, original_meta.compacted, key_table_bytes);
        let (mut model, mut model_meta) = (ModelTree::new(), tree.meta.clone());
        for (number, event) in events.iter().enumerate() {
            tree.add(event).unwrap();
            mvcc::restore_event(&mut model, &mut model_meta, event).unwrap();
            if number == 100 {
                let keys = tree.edit(|txn, _| Ok::<_, mvcc::Error>(contents(&*txn, TreeId::Key)));
                assert!(keys.unwrap() == contents(&model, TreeId::Key), "{seed}");
            }
        }
        assert!(
            tree.running.is_some(),
            "no checkpoint was on another thread"
        );
        tree.flush().unwrap();
        drop(tree);

        let (mut writer, mut meta) = reopen(&disk);
        let mut txn = writer.begin();
        assert_equal(&txn, &meta, &model, &model_meta);
        continue_store(&mut txn, &mut meta, seed);
        continue_store(&mut model, &mut model_meta, seed);
        assert_equal(&txn, &meta, &model, &model_meta);
    }
}

#[test]
fn a_change_is_checked_against_its_key_in_the_table_and_in_the_tree() {
    let put = |main: i64, create_revision: i64, version: i64| Event {
        revision: Revision::first(main),
        tombstone: false,
        key: b"key",
        value: Value::default(),
        create_revision,
        version,
        lease: 0,
        prev: Revision::NONE,
    };
    for key_table_bytes in [0, KEY_TABLE_BYTES] {
        for wrong in [put(4, 4, 1), put(4, 3, 3), put(4, 2, 2), put(2, 3, 2)] {
            let mut tree = new_tree(&SimDisk::new(1), -1, key_table_bytes);
            tree.add(&put(3, 3, 1)).unwrap();
            let refused = tree.add(&wrong);
            assert!(
                matches!(refused, Err(mvcc::Error::Corrupt { .. })),
                "{wrong:?}"
            );
        }
    }
}

#[test]
fn a_full_disk_during_any_checkpoint_is_reported_or_loses_nothing() {
    let (original, original_meta) = original(0);
    let events = history(&original, &original_meta);
    let mut failures = 0;
    for operation in (1..).step_by(7) {
        let disk = SimDisk::new(operation);
        let mut tree = new_tree(&disk, original_meta.compacted, 32 << 10);
        let failing = disk.operations() + operation;
        disk.fail_at(failing, Fault::NoSpace);
        let added = events.iter().try_for_each(|event| tree.add(event));
        if added.and_then(|()| tree.flush()).is_err() {
            failures += 1;
            continue;
        }
        let is_last = disk.operations() < failing;
        drop(tree);
        let (mut writer, meta) = reopen(&disk);
        let txn = writer.begin();
        mvcc::check(&txn, &meta).unwrap();
        let (_, count) = contents(&txn, TreeId::Revision);
        assert_eq!(count, events.len() as u64, "operation {operation}");
        if is_last {
            break;
        }
    }
    assert!(failures > 0, "no operation has failed");
}
