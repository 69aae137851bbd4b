//! The cost of a new watch depends on the events that it has missed, not on the versions of its key.

use super::store::{RecordingSink, SentMessage, config};
use crate::watch::Watches;
use quoin_protocol::api::WatchCreate;
use quoin_storage::mvcc::{Meta, View, WriteTxn};
use quoin_storage::tree::counting::CountingTree;

const WRITES: u32 = 20_000;

fn put(tree: &mut CountingTree, meta: &mut Meta, key: u32) {
    let mut txn = WriteTxn::begin(tree, meta);
    txn.put(&key.to_be_bytes(), b"value", 0).unwrap();
    txn.finish();
}

/// Writes `keys` keys in turn, and then watches the one written last, with its previous pairs. The
/// watch has missed the last `missed` writes, which must all be to its key, and one more follows.
/// Returns the visits of the tree until it has received them all.
fn visits_of_watch(writes: u32, keys: u32, missed: u32) -> u64 {
    let (mut tree, mut meta) = (CountingTree::default(), Meta::default());
    for number in (0..writes).rev() {
        put(&mut tree, &mut meta, number % keys);
    }
    let (mut watches, mut sink) = (Watches::<u32>::new(config()), RecordingSink::default());
    let create = WatchCreate {
        key: &[0; 4],
        start_revision: meta.revision + 1 - i64::from(missed),
        prev_kv: true,
        ..WatchCreate::default()
    };
    let stream = watches.open(0, None);
    watches.create(stream, &create, meta.revision, 0).unwrap();
    put(&mut tree, &mut meta, 0);

    tree.take_visits();
    let view = View::new(&tree, meta.horizon());
    watches.turn(&view, usize::MAX, &mut sink).unwrap();
    while watches.has_work() {
        watches.turn(&view, usize::MAX, &mut sink).unwrap();
    }
    let events = sink.take(0).into_iter().flat_map(|sent| match sent {
        SentMessage::Events { events, .. } => events,
        other => panic!("{other:?}"),
    });
    let with_previous = events.filter(|event| event.prev_kv.is_some());
    assert_eq!(with_previous.count(), missed as usize + 1);
    tree.take_visits()
}

#[test]
fn a_new_watch_of_a_hot_key_costs_no_more_than_after_writes_to_many_keys() {
    for missed in [0, 1] {
        let [hot, many] = [1, 100].map(|keys| visits_of_watch(WRITES, keys, missed));
        assert!(hot <= many, "{hot} visits against {many}");
    }
}

#[test]
fn a_watch_from_an_old_revision_costs_nothing_for_earlier_versions() {
    let [long, short] = [WRITES, 2_000].map(|writes| visits_of_watch(writes, 1, 1_000));
    assert!(long <= short, "{long} visits against {short}");
}
