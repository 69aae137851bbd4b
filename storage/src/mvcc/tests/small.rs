//! Tests of single cases.

use super::delete_interval;
use crate::mvcc::{
    Error, KeyCounter, Meta, Purger, Revision, View, WriteTxn, compact, compact_step,
    interval_delete_bytes, lease_delete_bytes,
};
use crate::snapshot::tests::written;
use crate::tree::model::ModelTree;
use crate::tree::{Interval, TreeId, TreeRead, TreeWrite};

const ALL: Interval<'static> = Interval::ALL;

#[test]
fn the_empty_store_is_at_revision_one_and_can_be_compacted() {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    assert_eq!(
        View::new(&tree, meta.horizon()).count_at(ALL, 1).unwrap(),
        0
    );
    assert!(matches!(
        compact(&mut meta, -1),
        Err(Error::Compacted { compacted: -1 })
    ));
    assert!(matches!(
        compact(&mut meta, 2),
        Err(Error::FutureRevision { current: 1 })
    ));
    compact(&mut meta, 1).unwrap();
    assert!(compact_step(&mut tree, &mut meta, 10).unwrap());
    assert!(!meta.purge_pending());
    assert_eq!(WriteTxn::begin(&mut tree, &mut meta).finish(), 1);
}

#[test]
fn a_transaction_that_has_written_nothing_leaves_no_trace() {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    let mut txn = WriteTxn::begin(&mut tree, &mut meta);
    assert!(txn.delete(b"k").unwrap().is_none());
    assert!(txn.put_keep_value(b"k", 0).unwrap().is_none());
    assert_eq!(delete_interval(&mut txn, ALL, &mut |_| Ok(())), 0);
    assert!(!txn.changed());
    assert_eq!(txn.view().horizon().revision, 1);

    assert_eq!((tree, meta), (ModelTree::new(), Meta::default()));
}

/// More keys than one part deletes: each is deleted once, and none outside the interval.
#[test]
fn an_interval_of_many_keys_is_deleted_in_order() {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    let key = |n: u32| n.to_be_bytes().repeat(1 + (n as usize % 100) * 8);
    let mut txn = WriteTxn::begin(&mut tree, &mut meta);
    for n in 0..1500 {
        txn.put(&key(n), b"v", 0).unwrap();
    }
    txn.finish();
    let mut txn = WriteTxn::begin(&mut tree, &mut meta);
    let end = key(1400);
    let interval = Interval {
        start: &key(100),
        end: Some(&end),
    };
    assert_eq!(delete_interval(&mut txn, interval, &mut |_| Ok(())), 1300);
    assert_eq!(txn.view().count_at(ALL, 0).unwrap(), 200);
    assert_eq!(txn.view().count_at(ALL, 2).unwrap(), 1500);
    assert_eq!(txn.finish(), 3);
    let mut expected = 100;
    View::new(&tree, meta.horizon())
        .events(Revision::first(3), &mut |event| {
            assert_eq!(
                event.revision,
                Revision {
                    main: 3,
                    sub: expected - 100
                }
            );
            assert!(event.tombstone && event.key == key(expected));
            expected += 1;
            Ok(true)
        })
        .unwrap();
    assert_eq!(expected, 1400);
}

/// Readers at the compacted revision see a delete at that revision; the next compaction removes it,
/// and with it the last trace of the key.
#[test]
fn a_delete_at_the_compacted_revision_stays_until_the_next() {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    for step in 0..3 {
        let mut txn = WriteTxn::begin(&mut tree, &mut meta);
        match step {
            0 => txn.put(b"k", b"v", 0).unwrap(),
            1 => txn.delete(b"k").unwrap(),
            _ => txn.put(b"other", b"v", 0).unwrap(),
        };
        txn.finish();
    }
    compact(&mut meta, 3).unwrap();
    while !compact_step(&mut tree, &mut meta, 1).unwrap() {}
    let view = View::new(&tree, meta.horizon());
    assert!(view.event(Revision::first(2)).unwrap().is_none());
    assert!(view.event(Revision::first(3)).unwrap().unwrap().tombstone);
    assert_eq!(tree.len(TreeId::Key), 2);

    compact(&mut meta, 4).unwrap();
    while !compact_step(&mut tree, &mut meta, 1).unwrap() {}
    assert!(
        View::new(&tree, meta.horizon())
            .event(Revision::first(3))
            .unwrap()
            .is_none()
    );
    assert_eq!(tree.len(TreeId::Key), 1);
    assert_eq!(tree.len(TreeId::Revision), 1);
}

/// A removal that changes many pages ends early, and a restart in the middle loses nothing.
#[test]
fn a_costly_purge_takes_several_calls() {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    for deletes in [false, true] {
        for n in 0..100_u8 {
            let mut txn = WriteTxn::begin(&mut tree, &mut meta);
            if deletes {
                txn.delete(&[n]).unwrap()
            } else {
                txn.put(&[n], b"v", 0).unwrap()
            };
            txn.finish();
        }
    }
    let newest = meta.revision;
    compact(&mut meta, newest).unwrap();
    let (mut purger, mut calls) = (Purger::open(&tree).unwrap(), 0);
    while purger.is_pending(&meta) {
        let keys = tree.len(TreeId::Key);
        calls += purger.step(&mut tree, &mut meta, 80).unwrap().min(1);
        assert!(keys - tree.len(TreeId::Key) <= 20, "each may change a page");
        if calls == 2 {
            (purger, calls) = (Purger::open(&tree).unwrap(), 3);
        }
    }
    assert!(calls > 4, "{calls}");
    // The delete at the compacted revision stays.
    assert_eq!((tree.len(TreeId::Key), tree.len(TreeId::Revision)), (1, 1));
}

/// A server that is restarted again and again never lives long enough for a whole batch.
#[test]
fn a_batch_continues_after_a_restart_where_it_has_stopped() {
    const KEYS: u64 = 1_000;
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    for n in 0..2 * KEYS {
        let mut txn = WriteTxn::begin(&mut tree, &mut meta);
        txn.put(&(n * 389 % KEYS).to_be_bytes(), b"v", 0).unwrap();
        txn.finish();
    }
    let newest = meta.revision;
    compact(&mut meta, newest).unwrap();
    let mut lives = 0;
    while Purger::open(&tree).unwrap().is_pending(&meta) {
        let mut purger = Purger::open(&tree).unwrap();
        while purger.step(&mut tree, &mut meta, 100).unwrap() == 0 {}
        let left = tree.len(TreeId::Revision) as u64 - KEYS;
        assert_eq!(
            purger.dead_bytes(),
            left * (8 + 1 + crate::mvcc::EVENT_COST)
        );
        lives += 1;
    }
    assert_eq!((lives, tree.len(TreeId::Revision) as u64), (10, KEYS));
}

/// A compaction overtakes a reader of an old revision. Until the purge, the reader still finds a
/// key that was deleted after that revision, even if the key has been created again.
#[test]
fn an_overtaken_reader_finds_the_earlier_life_of_a_key() {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    for step in 2..=5 {
        let mut txn = WriteTxn::begin(&mut tree, &mut meta);
        match step {
            3 => txn.delete(b"k").unwrap(),
            4 => txn.put(b"other", b"", 0).unwrap(),
            _ => txn.put(b"k", &[step], 0).unwrap(),
        };
        txn.finish();
        if step == 4 {
            compact(&mut meta, 4).unwrap();
        }
    }
    let view = View::new(&tree, meta.horizon()).unpurged();
    let value = |revision| {
        view.get_at(b"k", revision)
            .unwrap()
            .map(|kv| kv.value.stored())
    };
    assert_eq!(
        [2, 3, 4, 5].map(value),
        [Some(&[2][..]), None, None, Some(&[5][..])]
    );
    assert_eq!(view.count_at(ALL, 2).unwrap(), 1);

    while !compact_step(&mut tree, &mut meta, 1).unwrap() {}
    let view = View::new(&tree, meta.horizon()).unpurged();
    let purged = view.get_at(b"k", 2);
    assert!(matches!(purged, Err(Error::Compacted { compacted: 4 })));
}

/// Writes a key that was deleted before the compacted revision. Members with slower or faster
/// purges must write the same change; only its link to the delete may differ.
#[test]
fn what_is_written_does_not_depend_on_how_far_the_purge_is() {
    let stores = [true, false].map(|purge_first| {
        let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
        for step in 0..4 {
            if step == 3 {
                compact(&mut meta, 4).unwrap();
                while purge_first && !compact_step(&mut tree, &mut meta, 1).unwrap() {}
            }
            let mut txn = WriteTxn::begin(&mut tree, &mut meta);
            match step {
                1 => txn.delete(b"k").unwrap(),
                2 => txn.put(b"other", b"", 0).unwrap(),
                _ => txn.put(b"k", b"v", 0).unwrap(),
            };
            txn.finish();
        }
        while !compact_step(&mut tree, &mut meta, 1).unwrap() {}
        // A snapshot contains no links.
        (written(&tree, &meta), meta)
    });
    assert_eq!(stores[0], stores[1]);
}

/// The revision is not derived from the newest event, because a compaction may remove that event.
#[test]
fn the_revision_does_not_fall_when_every_event_is_gone() {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    for value in [Some(b"v"), None] {
        let mut txn = WriteTxn::begin(&mut tree, &mut meta);
        match value {
            Some(value) => txn.put(b"k", value, 0).unwrap(),
            None => txn.delete(b"k").unwrap(),
        };
        txn.finish();
    }
    let mut txn = WriteTxn::begin(&mut tree, &mut meta);
    txn.put(b"x", b"", 0).unwrap();
    txn.delete(b"x").unwrap();
    txn.finish();
    compact(&mut meta, 4).unwrap();
    while !compact_step(&mut tree, &mut meta, 8).unwrap() {}
    assert_eq!(tree.len(TreeId::Revision), 1);
    assert_eq!(Meta::open(&tree, &meta.encode()).unwrap().revision, 4);
}

/// Damaged links are reported, and never followed in a cycle.
#[test]
fn damaged_history_is_an_error_value() {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    for _ in 0..9 {
        let mut txn = WriteTxn::begin(&mut tree, &mut meta);
        txn.put(b"k", b"v", 0).unwrap();
        txn.finish();
    }
    let good = tree.clone();
    for main in 2..=10 {
        let at = Revision::first(main).to_key();
        let event = good.get(TreeId::Revision, &at).unwrap().unwrap();
        for byte in 0..event.len() {
            for flip in [1, 2, 0x10, 0x80, 0xff] {
                let mut bad = event.to_vec();
                bad[byte] ^= flip;
                tree.insert(TreeId::Revision, &at, &[&bad], true).unwrap();
                let view = View::new(&tree, meta.horizon());
                for revision in 1..=10 {
                    let _ = view.get_at(b"k", revision);
                }
            }
        }
        tree.remove(TreeId::Revision, &at).unwrap();
        let missing = View::new(&tree, meta.horizon()).get_at(b"k", main);
        assert!(matches!(
            missing,
            Err(Error::Corrupt {
                tree: TreeId::Revision,
                ..
            })
        ));
        tree = good.clone();
    }
}

/// Each part may read a later root, but counts only the keys that existed at the revision of the
/// first part.
#[test]
fn a_count_in_parts_is_of_its_revision() {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    let write = |meta: &mut Meta, tree: &mut ModelTree, n: u8, lives: bool| {
        let mut txn = WriteTxn::begin(tree, meta);
        if lives {
            txn.put(&[n], b"v", 0).unwrap();
        } else {
            txn.delete(&[n]).unwrap();
        }
        txn.finish();
    };
    (0..40).for_each(|n| write(&mut meta, &mut tree, n, true));
    let revision = meta.revision;
    (0..20).for_each(|n| write(&mut meta, &mut tree, n, false));
    (50..60).for_each(|n| write(&mut meta, &mut tree, n, true));
    let begin = KeyCounter::new(&View::new(&tree, meta.horizon()), ALL, revision).unwrap();
    for by_keys in [true, false] {
        let mut walk = begin.clone();
        if by_keys {
            walk.count_by_keys(ALL, u64::MAX)
        } else {
            walk.count_by_events()
        }
        let mut parts = 1;
        let count = loop {
            let view = View::new(&tree, meta.horizon());
            if let Some(count) = walk.step(&view, ALL, 4).unwrap() {
                break count;
            }
            parts += 1;
            let n = 100 + parts;
            write(&mut meta, &mut tree, n, true);
            write(&mut meta, &mut tree, 20 + n % 20, false);
        };
        assert_eq!(count, 40);
        assert!(parts >= 30 / 4, "{parts}");
    }
    // Once the revision is compacted, it can no longer be counted.
    let mut walk = begin;
    let newest = meta.revision;
    compact(&mut meta, newest).unwrap();
    let view = View::new(&tree, meta.horizon());
    assert!(matches!(
        walk.step(&view, ALL, 4),
        Err(Error::Compacted { .. })
    ));
    // The purge has not reached the revision, so a reader that began earlier may continue.
    assert_eq!(
        walk.step(&view.unpurged(), ALL, u64::MAX).unwrap(),
        Some(40)
    );
}

/// If it did, each delete of a prefix that is already empty would reserve space, and all writes
/// would wait for that.
#[test]
fn a_delete_needs_no_space_for_keys_that_are_already_deleted() {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    for lives in [true, false] {
        let mut txn = WriteTxn::begin(&mut tree, &mut meta);
        for key in [b"a", b"b", b"c", b"d"] {
            match lives {
                true => drop(txn.put(key, b"v", 0).unwrap()),
                false if key != b"c" => drop(txn.delete(key).unwrap()),
                false => {}
            }
        }
        txn.finish();
    }
    let estimate = |start: &[u8]| {
        let (mut steps, interval) = (100, Interval { start, end: None });
        let (bytes, next) = interval_delete_bytes(&tree, interval, &mut steps).unwrap();
        assert_eq!(next, None);
        (bytes, 100 - steps)
    };
    assert_eq!(estimate(b"d"), (0, 0));
    let (bytes, steps) = estimate(b"c");
    assert!(bytes > 0);
    assert_eq!(steps, 2);
    assert_eq!(estimate(b"a"), (bytes, steps));
}

/// The keys of the first lease are neighbours, and those of the second are far apart.
#[test]
fn keys_of_a_lease_that_share_pages_need_less_space() {
    let (mut tree, mut meta) = (ModelTree::new(), Meta::default());
    let mut txn = WriteTxn::begin(&mut tree, &mut meta);
    for number in 0..4_000u32 {
        let lease = match number {
            0..20 => 1,
            _ if number % 200 == 199 => 2,
            _ => 0,
        };
        txn.put(&number.to_be_bytes(), b"v", lease).unwrap();
    }
    txn.finish();
    let estimate = |lease, steps_max| {
        let (mut sum, mut after) = (0, Some(Vec::new()));
        while let Some(last) = after {
            let mut steps = steps_max;
            let (bytes, next) = lease_delete_bytes(&tree, lease, &last, &mut steps).unwrap();
            (sum, after) = (sum + bytes, next);
        }
        sum
    };
    let (near, far) = (estimate(1, u64::MAX), estimate(2, u64::MAX));
    assert!(far > 20 * 8192, "{far}");
    assert!(near < far / 5, "{near} and {far}");
    assert_eq!((estimate(1, 7), estimate(2, 7)), (near, far));
}
