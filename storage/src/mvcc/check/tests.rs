//! Tests that the checker notices every lost or changed record.

use super::*;
use crate::mvcc::{Event, View, WriteTxn, compact, restore_event};
use crate::tree::TreeWrite;
use crate::tree::model::ModelTree;

fn event(main: i64, key: &'static [u8], create: i64, version: i64) -> Event<'static> {
    Event {
        revision: Revision::first(main),
        tombstone: version == 0,
        key,
        value: b"".into(),
        create_revision: create,
        version,
        lease: 0,
        prev: Revision::NONE,
    }
}

/// Returns why the last of these changes is refused; the others are accepted.
fn refusal(compacted: i64, events: &[Event<'_>]) -> Option<&'static str> {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::to_restore(compacted));
    let (last, rest) = events.split_last().unwrap();
    for event in rest {
        restore_event(&mut tree, &mut meta, event).unwrap();
    }
    match restore_event(&mut tree, &mut meta, last) {
        Ok(()) => {
            check(&tree, &meta).unwrap();
            None
        }
        Err(Error::Corrupt { what, .. }) => Some(what),
        Err(other) => panic!("{other}"),
    }
}

#[test]
fn a_change_that_contradicts_its_keys_history_is_refused() {
    let (a, b) = (b"a", b"b");
    for (compacted, events) in [
        (-1, &[event(2, a, 2, 1)][..]),
        (
            -1,
            &[event(2, a, 2, 1), event(3, b, 3, 1), event(4, a, 2, 2)],
        ),
        (
            -1,
            &[event(2, a, 2, 1), event(3, a, 0, 0), event(4, a, 4, 1)],
        ),
        // The changes before revision 5 are compacted.
        (5, &[event(5, a, 2, 3), event(6, a, 2, 4)]),
        (5, &[event(5, a, 0, 0), event(6, a, 6, 1)]),
    ] {
        assert_eq!(refusal(compacted, events), None, "{events:?}");
    }
    for (compacted, events) in [
        (-1, &[event(3, a, 2, 2)][..]),
        (-1, &[event(3, a, 0, 0)]),
        (-1, &[event(2, a, 2, 1), event(3, a, 3, 1)]),
        (-1, &[event(2, a, 2, 1), event(3, a, 2, 3)]),
        (
            -1,
            &[event(2, a, 2, 1), event(3, a, 0, 0), event(4, a, 0, 0)],
        ),
        (
            -1,
            &[event(2, a, 2, 1), event(3, a, 0, 0), event(4, a, 2, 2)],
        ),
        (5, &[event(5, a, 6, 3)]),
        (5, &[event(5, a, 2, i64::MAX)]),
        (5, &[event(5, a, 2, 1)]),
        (5, &[event(6, a, 2, 3)]),
    ] {
        assert!(refusal(compacted, events).is_some(), "{events:?}");
    }
}

#[test]
fn every_record_that_is_lost_or_changed_is_noticed() {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    for n in 0..40u8 {
        let mut txn = WriteTxn::begin(&mut tree, &mut meta);
        txn.put(&[n % 3], &[n], i64::from(n % 2)).unwrap();
        if n % 13 == 12 {
            txn.delete(&[n % 3]).unwrap();
        }
        txn.finish();
    }
    compact(&mut meta, 7).unwrap();
    while !crate::mvcc::compact_step(&mut tree, &mut meta, 10).unwrap() {}
    check(&tree, &meta).unwrap();
    let mut records = Vec::new();
    for id in [TreeId::Key, TreeId::Revision, TreeId::State] {
        tree.scan(id, ALL, &mut |key, value| {
            records.push((id, key.to_vec(), value.to_vec()));
            true
        })
        .unwrap();
    }
    let answers = |tree: &ModelTree| {
        let view = View::new(tree, meta.horizon());
        let reads = (7..=meta.revision).flat_map(|at| (0..3).map(move |key| (at, key)));
        let read = |(at, key): (i64, u8)| format!("{:?}", view.get_at(&[key], at).unwrap());
        reads.map(read).collect::<Vec<_>>()
    };
    let before = answers(&tree);
    for (id, key, value) in records {
        let mut lost = tree.clone();
        lost.remove(id, &key).unwrap();
        assert!(check(&lost, &meta).is_err(), "{id:?} {key:?}");
        // The last byte of a put is its value. The check cannot notice a changed value, because
        // only the length of a value is stored twice.
        let fixed = value.len() - usize::from(id == TreeId::Revision).min(value.len());
        for at in 0..fixed {
            let mut changed = value.clone();
            changed[at] ^= 1;
            let mut other = tree.clone();
            other.insert(id, &key, &[&changed], true).unwrap();
            // A wrong tree size in a key's entry may pass the check if all reads return the same as
            // before.
            let noticed = check(&other, &meta).is_err() || answers(&other) == before;
            assert!(noticed, "{id:?} {key:?} byte {at}");
        }
    }
    meta.live_bytes += 1;
    assert!(check(&tree, &meta).is_err());
}
