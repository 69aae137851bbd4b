//! Gets that use hints, against a map: with old roots, aborted transactions, collisions and restarts.

use super::real::{FILE, options};
use crate::disk::sim::SimDisk;
use crate::mvcc::{Meta, Revision, View, WriteTxn};
use crate::tree::{self, LOOKUP_BATCH_KEYS, Snapshot, TreeId, TreeOptions, TreeRead};
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::sync::Arc;

const KEYS: u8 = 6;

/// The revision of each live key.
type Model = BTreeMap<u8, i64>;

#[derive(Debug, Clone)]
enum Step {
    /// Puts the keys that have `true`, and deletes the others.
    Write {
        changes: BTreeMap<u8, bool>,
        commits: bool,
    },
    /// Reads a key in one of the roots since the last restart.
    Get { key: u8, age: usize },
}

fn step() -> impl Strategy<Value = Step> {
    let changes = prop::collection::btree_map(0..KEYS, prop::bool::weighted(0.7), 1..4);
    prop_oneof![
        1 => (changes, prop::bool::weighted(0.7)).prop_map(|(changes, commits)| Step::Write { changes, commits }),
        3 => (0..KEYS, 0..3usize).prop_map(|(key, age)| Step::Get { key, age }),
    ]
}

fn get(root: &Snapshot<'_>, key: u8) -> Option<i64> {
    let view = View::new(root, Meta::decode(root.user_data()).unwrap().horizon());
    let mut pairs = [None; LOOKUP_BATCH_KEYS];
    view.get_together(&[&[key]], &mut pairs);
    let pair = pairs[0].or_else(|| view.get(&[key]).unwrap())?;
    assert_eq!(pair.key, [key]);
    Some(pair.mod_revision)
}

/// Opens the tree, runs the steps, and returns the last state.
fn run(disk: &SimDisk, slots: u64, first: Model, steps: &[Step]) -> Model {
    let options = TreeOptions {
        hint_bytes: 8 * slots,
        ..options()
    };
    let (mut writer, tree) = tree::open(Arc::new(disk.clone()), FILE, options).unwrap();
    let reader = tree.reader().unwrap();
    let mut roots = vec![(reader.pin(), first)];
    for step in steps {
        match step {
            Step::Get { key, age } => {
                let (root, model) = &roots[roots.len().saturating_sub(1 + age)];
                assert_eq!(get(root, *key), model.get(key).copied());
            }
            Step::Write { changes, commits } => {
                let mut model = roots[roots.len() - 1].1.clone();
                let mut meta = Meta::decode(writer.user_data()).unwrap();
                let mut txn = writer.begin();
                let mut write = WriteTxn::begin(&mut txn, &mut meta);
                for (&key, &is_put) in changes {
                    if is_put {
                        write.put(&[key], b"value", 0).unwrap();
                        model.insert(key, write.revision());
                        let hint = write.tree().hints().unwrap().slot(&[key]).load();
                        assert_eq!(Revision::from_hint(hint.unwrap()).main, write.revision());
                    } else {
                        write.delete(&[key]).unwrap();
                        model.remove(&key);
                    }
                }
                write.finish();
                if *commits {
                    txn.commit(&meta.encode());
                    roots.push((reader.pin(), model));
                }
            }
        }
    }
    writer.checkpoint_now().unwrap();
    roots.pop().unwrap().1
}

proptest! {
    #[test]
    fn no_hint_gives_a_stale_read(
        slots in 1..20u64,
        lives in prop::collection::vec(prop::collection::vec(step(), 0..60), 3),
    ) {
        let disk = SimDisk::new(1);
        lives.iter().fold(Model::new(), |model, steps| run(&disk, slots, model, steps));
    }
}

#[test]
fn damage_that_a_read_in_place_overlooks_leaves_no_hint() {
    let disk = SimDisk::new(1);
    let open = || {
        // The key has to be in a page of the file.
        let options = TreeOptions {
            write_buffer_bytes: 0,
            hint_bytes: 8,
            ..options()
        };
        tree::open(Arc::new(disk.clone()), FILE, options).unwrap()
    };
    let (newest, entry) = {
        let (mut writer, tree) = open();
        let mut meta = Meta::decode(writer.user_data()).unwrap();
        for _ in 0..2 {
            let mut txn = writer.begin();
            let mut write = WriteTxn::begin(&mut txn, &mut meta);
            write.put(&[0], b"value", 0).unwrap();
            write.finish();
            txn.commit(&meta.encode());
        }
        writer.checkpoint_now().unwrap();
        let reader = tree.reader().unwrap();
        let root = reader.pin();
        let entry = root.get(TreeId::Key, &[0]).unwrap().unwrap();
        (meta.horizon().revision, entry.to_vec())
    };
    let file = disk.bytes(FILE).unwrap();
    let start = file
        .windows(entry.len())
        .rposition(|bytes| bytes == entry)
        .unwrap();
    let mut stale_while_damaged = 0;
    for at in start..start + entry.len() {
        let (_writer, tree) = open();
        let reader = tree.reader().unwrap();
        // The page is checked here, and then trusted for a second.
        reader.pin_in_place(0).get(TreeId::Key, &[0]).unwrap();
        disk.flip_bit(FILE, at as u64, 0);
        let root = reader.pin_in_place(0);
        let mut pairs = [None; LOOKUP_BATCH_KEYS];
        View::new(&root, Meta::decode(root.user_data()).unwrap().horizon())
            .get_together(&[&[0]], &mut pairs);
        stale_while_damaged += usize::from(pairs[0].is_some_and(|pair| pair.mod_revision < newest));
        disk.flip_bit(FILE, at as u64, 0);
        let hint = root.hints().unwrap().slot(&[0]).load();
        assert!(hint.is_none_or(|hint| Revision::from_hint(hint).main == newest));
    }
    assert!(stale_while_damaged > 0, "no damage has named the older put");
}

#[test]
fn a_revision_that_does_not_fit_has_no_hint() {
    let largest = Revision {
        main: (1 << 44) - 1,
        sub: 4095,
    };
    assert_eq!(largest.to_hint().map(Revision::from_hint), Some(largest));
    assert_eq!(Revision::first(1 << 44).to_hint(), None);
    assert_eq!(Revision { main: 2, sub: 4096 }.to_hint(), None);
}
