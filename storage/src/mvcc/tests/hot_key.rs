//! Tests that a key with many versions costs no more than as many writes to many keys.

use crate::disk::sim::Rng;
use crate::mvcc::{Event, Meta, Purger, Revision, View, WriteTxn, check, compact};
use crate::snapshot::SnapshotWriter;
use crate::tree::counting::CountingTree;
use crate::tree::{Interval, TreeId, TreeRead};

const WRITES: u32 = 20_000;
const MANY_KEYS: u32 = 100;
/// The key that is written last in every store.
const KEY: [u8; 4] = [0; 4];
/// The most visits that find an old version of a key.
const SEARCH_VISITS: u64 = 3 * WRITES.ilog2() as u64;

#[derive(Default)]
struct Store {
    tree: CountingTree,
    meta: Meta,
}

impl Store {
    /// Returns a store after [`WRITES`] puts to this many keys, in turn.
    fn with_keys(keys: u32) -> Store {
        let mut store = Store::default();
        for number in (0..WRITES).rev() {
            let mut txn = WriteTxn::begin(&mut store.tree, &mut store.meta);
            txn.put(&(number % keys).to_be_bytes(), b"value", 0)
                .unwrap();
            txn.finish();
        }
        store
    }

    fn view(&self) -> View<'_, CountingTree> {
        View::new(&self.tree, self.meta.horizon())
    }

    fn events(&self) -> Vec<Event<'_>> {
        let mut events = Vec::new();
        let (view, newest) = (self.view(), self.meta.revision);
        view.history_part(Revision::NONE, newest, usize::MAX, &mut |event| {
            events.push(*event);
            Ok(true)
        })
        .unwrap();
        events
    }

    /// Returns the revision of the version of [`KEY`] that a range over this key finds.
    fn range_at(&self, revision: i64) -> i64 {
        let (view, mut found) = (self.view(), 0);
        let interval = Interval::new(&KEY, &[0, 0, 0, 1]);
        view.scan_at(interval, revision, &mut |item| {
            found = item.key_value()?.mod_revision;
            Ok(true)
        })
        .unwrap();
        assert_eq!(view.count_at(interval, revision).unwrap(), 1);
        found
    }
}

/// Returns the visits of `work` in a store with one key, and in a store with many.
fn visits(work: impl Fn(&mut Store)) -> [u64; 2] {
    [1, MANY_KEYS].map(|keys| {
        let mut store = Store::with_keys(keys);
        store.tree.take_visits();
        work(&mut store);
        store.tree.take_visits()
    })
}

#[track_caller]
fn assert_costs_no_more(work: impl Fn(&mut Store)) {
    let [hot, many] = visits(work);
    assert!((1..=many).contains(&hot), "{hot} visits against {many}");
}

#[test]
fn a_put_reads_no_old_version_and_keeps_the_entry_short() {
    let [hot, many] = [1, MANY_KEYS].map(Store::with_keys);
    assert_eq!(hot.tree.take_visits(), many.tree.take_visits());
    let entry = hot.tree.get(TreeId::Key, &KEY).unwrap().unwrap();
    assert!(entry.len() <= 16 + 4 * WRITES.ilog2() as usize);
}

#[test]
fn a_get_and_a_range_read_no_old_version() {
    assert_costs_no_more(|store| {
        let pair = store.view().get(&KEY).unwrap().unwrap();
        assert_eq!(pair.mod_revision, store.meta.revision);
    });
    assert_costs_no_more(|store| assert_eq!(store.range_at(0), store.meta.revision));
}

#[test]
fn a_get_and_a_range_at_an_old_revision_read_few_versions() {
    let store = Store::with_keys(1);
    for revision in (2..store.meta.revision).step_by(997) {
        store.tree.take_visits();
        let pair = store.view().get_at(&KEY, revision).unwrap().unwrap();
        assert_eq!(pair.mod_revision, revision);
        assert!(store.tree.take_visits() <= SEARCH_VISITS);
        assert_eq!(store.range_at(revision), revision);
        assert!(store.tree.take_visits() <= SEARCH_VISITS);
    }
}

#[test]
fn a_start_reads_no_old_version() {
    assert_costs_no_more(|store| {
        let meta = Meta::open(&store.tree, &store.meta.encode()).unwrap();
        assert!(!Purger::open(&store.tree).unwrap().is_pending(&meta));
    });
}

#[test]
fn a_purge_costs_the_same_for_each_removed_version() {
    let [hot, many] = visits(|Store { tree, meta }| {
        let newest = meta.revision;
        compact(meta, newest).unwrap();
        let (mut purger, mut removed) = (Purger::default(), 0);
        while purger.is_pending(meta) {
            removed += purger.step(tree, meta, 1000).unwrap();
        }
        assert!(removed >= u64::from(WRITES - MANY_KEYS));
    });
    // Each further key keeps a version, which the purge neither looks up nor removes.
    let kept_visits = 2 * u64::from(MANY_KEYS);
    assert!(hot <= many + kept_visits, "{hot} visits against {many}");
}

#[test]
fn a_backup_and_a_check_cost_no_more() {
    assert_costs_no_more(|store| {
        let mut writer = SnapshotWriter::begin(&store.tree, &store.meta, 3, 4).unwrap();
        let (view, mut file) = (store.view(), Vec::new());
        while writer.remaining() > 0 {
            writer
                .step(&view, &store.meta, (1 << 16, 1000), &mut file)
                .unwrap();
        }
    });
    assert_costs_no_more(|store| check(&store.tree, &store.meta).unwrap());
}

#[test]
fn a_hash_searches_a_key_once_for_all_its_compacted_versions() {
    assert_costs_no_more(|store| {
        let compacted = store.meta.revision / 2;
        let mut events = store.events();
        store
            .view()
            .retain_live(&mut events, compacted, compacted)
            .unwrap();
        assert!(events.len() <= (WRITES / 2 + 1 + MANY_KEYS) as usize);
    });
}

#[test]
fn the_retained_events_are_those_that_look_ups_find_live() {
    let (mut store, mut rng) = (Store::default(), Rng::new(1));
    while store.meta.revision < 400 {
        let mut txn = WriteTxn::begin(&mut store.tree, &mut store.meta);
        for _ in 0..=rng.below(3) {
            let key = rng.below(20).to_be_bytes();
            match rng.below(4) {
                0 => txn.delete(&key).unwrap(),
                _ => txn.put(&key, b"value", 0).unwrap(),
            };
        }
        txn.finish();
    }
    let (view, events) = (store.view(), store.events());
    for (through, revision) in [(-1, -1), (200, 200), (200, 215), (400, 400)] {
        for part in events.chunks(97) {
            let (mut retained, mut expected) = (part.to_vec(), part.to_vec());
            view.retain_live(&mut retained, through, revision).unwrap();
            expected.retain(|event| {
                event.revision.main > through || view.is_live_at(event, revision).unwrap()
            });
            assert_eq!(retained, expected);
        }
    }
}
