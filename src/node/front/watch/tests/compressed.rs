//! Watches of compressed values.

use super::store::{RecordingSink, SentMessage, Store, config};
use crate::watch::{WatchConfig, WatchTurnLimits, Watches};
use quoin_protocol::api::{OwnedEvent, WatchCreate};
use quoin_storage::mvcc::CompressedValue;

/// Opens a stream with one watch of all keys from `key` on.
fn watch(watches: &mut Watches<u32>, store: &Store, owner: u32, key: &[u8]) {
    let create = WatchCreate {
        key,
        range_end: b"\0",
        prev_kv: true,
        ..WatchCreate::default()
    };
    let stream = watches.open(owner, None);
    let revision = store.meta.revision;
    watches.create(stream, &create, revision, 0).unwrap();
}

fn events(sink: &mut RecordingSink, owner: u32) -> Vec<OwnedEvent> {
    let events = |message| match message {
        SentMessage::Events { events, .. } => events,
        other => panic!("{other:?}"),
    };
    sink.take(owner).into_iter().flat_map(events).collect()
}

#[test]
fn a_value_is_decompressed_once_for_different_watches() {
    let (mut store, mut sink) = (Store::new(), RecordingSink::default());
    let mut watches = Watches::new(config());
    for (owner, key) in (0..).zip([b"a", b"b", b"c"]) {
        watch(&mut watches, &store, owner, key);
    }
    store.write(&[(b"pod", Some(&[1; 5000]))]);
    store.write(&[(b"pod", Some(&[2; 5000]))]);
    assert!(CompressedValue::of(&[2; 5000]).is_some());
    store.turn(&mut watches, &mut sink);
    assert_eq!(sink.addresses, [sink.addresses[0]; 3]);
    for owner in 0..3 {
        assert_eq!(events(&mut sink, owner), store.history);
    }
}

#[test]
fn the_long_values_before_a_short_revision_are_decompressed_over_many_turns() {
    let (mut store, mut sink) = (Store::new(), RecordingSink::default());
    let turn = WatchTurnLimits {
        bytes: 10_000,
        large_revision_bytes: 20_000,
        ..WatchTurnLimits::default()
    };
    let mut watches = Watches::new(WatchConfig { turn, ..config() });
    let keys = Vec::from_iter((0..40).map(|key| [key]));
    for key in &keys {
        store.write(&[(key, Some(&[key[0]; 5000]))]);
    }
    watch(&mut watches, &store, 0, b"\0");
    store.write(&Vec::from_iter(keys.iter().map(|key| (&key[..], None))));
    store.settle(&mut watches, &mut sink);
    assert_eq!(events(&mut sink, 0), store.history[40..]);
    assert_eq!(sink.parts, 20);
}
