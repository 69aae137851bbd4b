//! The cost of catching up is the sum of the history and the watches, not their product.

use super::store::{RecordingSink, SentMessage, Store, config};
use crate::watch::Watches;
use quoin_protocol::api::WatchCreate;

const REVISIONS: usize = 20_000;
const KEYS: usize = 5_000;
const STREAMS: u32 = 200;

fn key(number: usize) -> Vec<u8> {
    format!("{number:05}").into_bytes()
}

/// Writes each key four times, and a large revision in the middle.
fn history() -> Store {
    let mut store = Store::new();
    for number in 0..REVISIONS {
        store.write(&[(&key(number % KEYS), Some(b"v"))]);
        if number == REVISIONS / 2 {
            let keys: Vec<_> = (KEYS..2 * KEYS).map(key).collect();
            let puts: Vec<_> = keys.iter().map(|key| (&key[..], Some(&b"v"[..]))).collect();
            store.write(&puts);
        }
    }
    store
}

/// Opens a stream that watches one of the keys, as a single key or as an interval.
fn resume(watches: &mut Watches<u32>, store: &Store, owner: u32, start_revision: i64) {
    let number = KEYS - 1 - 20 * owner as usize;
    let end = key(number + 1);
    let create = WatchCreate {
        key: &key(number),
        range_end: if owner.is_multiple_of(2) { b"" } else { &end },
        start_revision,
        ..WatchCreate::default()
    };
    let stream = watches.open(owner, None);
    watches
        .create(stream, &create, store.meta.revision, 0)
        .unwrap();
}

fn count_events(sink: &mut RecordingSink, owner: u32) -> usize {
    let counts = sink.take(owner).into_iter().map(|sent| match sent {
        SentMessage::Events { events, .. } => events.len(),
        other => panic!("{other:?}"),
    });
    counts.sum()
}

#[test]
fn streams_that_resume_one_after_the_other_share_their_reads() {
    let store = history();
    let (mut watches, mut sink) = (Watches::new(config()), RecordingSink::default());
    sink.stalled.insert(0);
    let mut cost = 0;
    for owner in 0..STREAMS {
        resume(&mut watches, &store, owner, i64::from(STREAMS - owner));
        if owner.is_multiple_of(20) {
            cost += store.turn(&mut watches, &mut sink);
        }
    }
    while watches.has_work() {
        cost += store.turn(&mut watches, &mut sink);
    }
    assert!(cost < 8 * REVISIONS, "{cost} events");
    for owner in 1..STREAMS {
        assert_eq!(count_events(&mut sink, owner), REVISIONS / KEYS);
    }
    assert_eq!(watches.counts().lagging, 1, "the stalled one");
}

#[test]
fn a_watch_with_little_lag_does_not_wait_for_a_long_pass() {
    let store = history();
    let (mut watches, mut sink) = (Watches::new(config()), RecordingSink::default());
    resume(&mut watches, &store, 1, 1);
    store.turn(&mut watches, &mut sink);
    resume(&mut watches, &store, 0, store.meta.revision - 5);
    store.turn(&mut watches, &mut sink);
    assert_eq!(count_events(&mut sink, 0), 1);
    assert_eq!(watches.counts().lagging, 1);
}

#[test]
fn a_pass_ends_although_every_turn_has_a_new_revision() {
    let mut store = history();
    let (mut watches, mut sink) = (Watches::new(config()), RecordingSink::default());
    (0..STREAMS).for_each(|owner| resume(&mut watches, &store, owner, 1));
    for _ in 0..100 {
        store.write(&[(b"other", Some(b"v"))]);
        store.turn(&mut watches, &mut sink);
    }
    assert_eq!(watches.counts().lagging, 0);
}
