//! Tests of single cases.

use super::store::{RecordingSink, SECOND, SentMessage, Store, budget, config, short_turn};
use crate::watch::{StreamId, WatchConfig, WatchLimits, Watches};
use quoin_protocol::api::{EventKind, OwnedEvent, WatchCreate, WatchRefusal};
use quoin_state::limits;

fn of(key: &'static [u8]) -> WatchCreate<'static> {
    WatchCreate {
        key,
        ..WatchCreate::default()
    }
}

fn from(key: &'static [u8], start_revision: i64) -> WatchCreate<'static> {
    WatchCreate {
        start_revision,
        ..of(key)
    }
}

struct Bench {
    store: Store,
    watches: Watches<u32>,
    sink: RecordingSink,
}

impl Bench {
    fn new() -> Bench {
        Bench {
            store: Store::new(),
            watches: Watches::new(config()),
            sink: RecordingSink::default(),
        }
    }

    /// Creates a bench whose turns do very little.
    fn short() -> Bench {
        let turn = short_turn();
        Bench {
            watches: Watches::new(WatchConfig { turn, ..config() }),
            ..Bench::new()
        }
    }

    fn watch(&mut self, stream: StreamId, create: &WatchCreate<'_>) -> Result<i64, WatchRefusal> {
        let revision = self.store.meta.revision;
        self.watches.create(stream, create, revision, 0)
    }

    fn put(&mut self, key: &[u8]) {
        self.store.write(&[(key, Some(b"value"))]);
    }

    fn settle(&mut self) {
        self.store.settle(&mut self.watches, &mut self.sink);
    }

    /// Returns the revisions of the events that a stream received, message by message.
    fn revisions(&mut self, stream: u32) -> Vec<Vec<i64>> {
        let sent = self.sink.take(stream);
        sent.into_iter()
            .map(|sent| match sent {
                SentMessage::Events { events, .. } => {
                    events.iter().map(|event| event.kv.mod_revision).collect()
                }
                other => panic!("{other:?}"),
            })
            .collect()
    }
}

#[test]
fn ids_are_given_and_refused_as_in_etcd() {
    let mut bench = Bench::new();
    let (a, b) = (bench.watches.open(0, None), bench.watches.open(1, None));
    assert_eq!(bench.watch(a, &of(b"x")), Ok(0));
    let with_id = |watch_id| WatchCreate {
        watch_id,
        ..of(b"x")
    };
    assert_eq!(bench.watch(a, &with_id(1)), Ok(1));
    assert_eq!(bench.watch(a, &of(b"x")), Ok(2));
    assert_eq!(bench.watch(a, &with_id(2)), Err(WatchRefusal::DuplicateId));
    assert_eq!(bench.watch(b, &of(b"x")), Ok(0), "each stream has its own");
    assert!(bench.watches.cancel(a, 1));
    assert_eq!(bench.watch(a, &with_id(1)), Ok(1));
    let range = |key, range_end| WatchCreate {
        range_end,
        ..of(key)
    };
    let empty = Err(WatchRefusal::EmptyRange);
    assert_eq!(bench.watch(a, &range(b"x", b"x")), empty);
    assert_eq!(bench.watch(a, &range(b"x", b"w")), empty);
    assert_eq!(bench.watch(a, &range(b"x", b"\0")), Ok(3));
    assert_eq!(bench.watch(a, &range(b"", b"\0")), Ok(4));
    let past = bench.watch(a, &from(b"x", -1));
    assert_eq!(past, Err(WatchRefusal::Compacted));
}

#[test]
fn watches_over_the_bound_are_refused() {
    let limits = WatchLimits {
        watches: budget(2),
        key_bytes: budget(3),
        ..WatchLimits::default()
    };
    let mut watches = Watches::new(WatchConfig { limits, ..config() });
    let stream = watches.open(0, None);
    assert_eq!(
        watches.create(stream, &of(b"four"), 1, 0),
        Err(WatchRefusal::TooMany)
    );
    assert_eq!(watches.create(stream, &of(b"one"), 1, 0), Ok(0));
    watches.cancel(stream, 0);
    assert_eq!(watches.create(stream, &of(b"a"), 1, 0), Ok(1));
    assert_eq!(watches.create(stream, &of(b"b"), 1, 0), Ok(2));
    assert_eq!(
        watches.create(stream, &of(b"c"), 1, 0),
        Err(WatchRefusal::TooMany)
    );
}

#[test]
fn one_event_is_encoded_once_for_all_who_want_it() {
    let mut bench = Bench::new();
    for owner in 0..10 {
        let stream = bench.watches.open(owner, None);
        for _ in 0..10 {
            bench.watch(stream, &of(b"key")).unwrap();
        }
    }
    bench.put(b"key");
    bench.put(b"other");
    bench.settle();
    assert_eq!(bench.sink.batches, 1);
    assert_eq!(bench.sink.sent.len(), 10, "one message for each stream");
    for (_, sent) in &bench.sink.sent {
        let SentMessage::Events {
            watches, events, ..
        } = sent
        else {
            panic!("{sent:?}")
        };
        assert_eq!((watches.len(), events.len()), (10, 1));
    }
}

#[test]
fn the_past_is_told_in_bounded_turns_and_joined_to_the_present() {
    let mut bench = Bench::new();
    let many = 2 * limits::WATCH_EVENTS_PER_TURN + 10;
    for _ in 0..many {
        bench.put(b"key");
    }
    let stream = bench.watches.open(0, None);
    bench.watch(stream, &from(b"key", 2)).unwrap();
    // Progress is not reported while the watch lags, although its client reads everything.
    bench.watches.request_progress(stream);
    bench.store.turn(&mut bench.watches, &mut bench.sink);
    let first = bench.revisions(0).concat();
    assert!(
        first.len() <= limits::WATCH_EVENTS_PER_TURN,
        "{}",
        first.len()
    );
    bench.put(b"key");
    bench.settle();
    bench.put(b"key");
    bench.settle();
    let all = [first, bench.revisions(0).concat()].concat();
    assert_eq!(all, (2..2 + many as i64 + 2).collect::<Vec<_>>());
    assert_eq!(bench.watches.registry().groups().live_watches(), 1);
}

#[test]
fn a_watch_that_ends_a_turn_right_before_the_head_goes_on_with_it() {
    let mut bench = Bench::new();
    let live = bench.watches.open(1, None);
    bench.watch(live, &of(b"other")).unwrap();
    let many = limits::WATCH_EVENTS_PER_TURN as i64 + 1;
    for _ in 0..many {
        bench.put(b"key");
    }
    bench.settle();
    let stream = bench.watches.open(0, None);
    bench.watch(stream, &from(b"key", 2)).unwrap();
    bench.settle();
    bench.put(b"key");
    bench.settle();
    let received = bench.revisions(0).concat();
    assert_eq!(received, (2..2 + many + 1).collect::<Vec<_>>());
}

#[test]
fn a_stalled_watch_costs_no_memory_and_delays_nobody() {
    let mut bench = Bench::new();
    let (slow, fast) = (bench.watches.open(0, None), bench.watches.open(1, None));
    bench.watch(slow, &of(b"key")).unwrap();
    bench.watch(fast, &of(b"key")).unwrap();
    bench.sink.stalled.insert(0);
    let before = bench.watches.memory();
    for _ in 0..1_000 {
        bench.put(b"key");
        bench.settle();
    }
    assert_eq!(bench.watches.memory(), before);
    assert_eq!(bench.revisions(1).len(), 1_000);
    assert!(bench.revisions(0).is_empty());
    assert!(!bench.watches.has_work(), "nobody waits busily");
    bench.sink.stalled.clear();
    bench.watches.wake(slow);
    bench.settle();
    let received = bench.revisions(0).concat();
    assert_eq!(received, (2..1_002).collect::<Vec<_>>());
}

#[test]
fn a_watch_with_a_small_budget_receives_small_parts() {
    let mut bench = Bench::new();
    let stream = bench.watches.open(0, None);
    bench.watch(stream, &of(b"key")).unwrap();
    // Each event has eight bytes of key and value, so the third one exceeds the budget, and ends
    // the read.
    bench.sink.budget = Some(20);
    for _ in 0..50 {
        bench.put(b"key");
    }
    bench.settle();
    // The watched event alone is larger than the free space.
    bench.store.write(&[
        (b"key", Some(b"a value of thirty bytes in all")),
        (b"other", None),
    ]);
    bench.settle();
    let received = bench.revisions(0);
    assert!(received.iter().all(|part| part.len() <= 3), "{received:?}");
    assert_eq!(received.concat(), (2..53).collect::<Vec<_>>());
    // When there is space again, all events are sent at once.
    bench.sink.budget = None;
    for _ in 0..50 {
        bench.put(b"key");
    }
    bench.settle();
    assert_eq!(bench.revisions(0), [(53..103).collect::<Vec<_>>()]);
}

#[test]
fn a_large_event_for_many_takes_several_turns() {
    const MANY: u32 = 20;
    let mut bench = Bench::new();
    let value = vec![7; limits::WATCH_BYTES_PER_TURN / 4];
    for owner in 0..MANY {
        let stream = bench.watches.open(owner, None);
        bench.watch(stream, &of(b"key")).unwrap();
    }
    // As if other clients had used up the space.
    bench.sink.budget = Some(1);
    bench.store.write(&[(b"key", Some(&value))]);
    let mut received = Vec::new();
    while received.len() < MANY as usize {
        bench.store.turn(&mut bench.watches, &mut bench.sink);
        let now: Vec<u32> = (0..MANY)
            .filter(|owner| bench.revisions(*owner) == [[2]])
            .collect();
        assert!((1..=4).contains(&now.len()), "{now:?}");
        received.extend(now);
    }
    received.sort_unstable();
    assert_eq!(received, (0..MANY).collect::<Vec<_>>());
    assert!(!bench.watches.has_work());
}

#[test]
fn a_purge_that_overtakes_the_head_takes_nothing_from_who_begins_behind_it() {
    let mut bench = Bench::new();
    let (early, late) = (bench.watches.open(0, None), bench.watches.open(1, None));
    bench.watch(early, &of(b"key")).unwrap();
    bench.watch(late, &from(b"key", 4)).unwrap();
    for _ in 2..=6 {
        bench.put(b"key");
    }
    bench.store.compact(4);
    bench.store.purge(100);
    bench.settle();
    assert_eq!(bench.sink.take(0), [SentMessage::Compacted(0, 4)]);
    assert_eq!(bench.revisions(1).concat(), [4, 5, 6]);
}

#[test]
fn a_compaction_does_not_take_from_a_live_watch_what_is_not_purged() {
    let mut bench = Bench::new();
    let stream = bench.watches.open(0, None);
    bench.watch(stream, &of(b"key")).unwrap();
    bench.put(b"key");
    bench.put(b"key");
    bench.store.compact(3);
    bench.settle();
    assert_eq!(bench.revisions(0).concat(), [2, 3]);
    bench.put(b"key");
    bench.put(b"key");
    bench.store.compact(5);
    bench.store.purge(100);
    bench.settle();
    assert_eq!(bench.sink.take(0), [SentMessage::Compacted(0, 5)]);
    assert!(bench.watches.is_empty());
    bench.watch(stream, &from(b"key", 4)).unwrap();
    bench.watch(stream, &from(b"key", 5)).unwrap();
    bench.settle();
    let sent = bench.sink.take(0);
    assert_eq!(sent[1], SentMessage::Compacted(1, 5), "{sent:?}");
    assert!(
        matches!(&sent[0], SentMessage::Events { watches, .. } if watches == &[2]),
        "{sent:?}"
    );
}

#[test]
fn progress_is_told_to_quiet_watches_and_on_request() {
    let mut bench = Bench::new();
    let stream = bench.watches.open(0, None);
    let notify = |key, start_revision| WatchCreate {
        progress_notify: true,
        ..from(key, start_revision)
    };
    bench.watch(stream, &notify(b"a", 0)).unwrap();
    bench.watch(stream, &notify(b"b", 0)).unwrap();
    bench.watch(stream, &of(b"c")).unwrap();
    bench.put(b"a");
    bench.settle();
    bench.sink.take(0);
    let mut now = 2 * SECOND;
    bench.watches.tick(now, &mut bench.sink);
    assert_eq!(bench.sink.take(0), [SentMessage::Progress(vec![1], 2)]);
    bench.watches.tick(now, &mut bench.sink);
    assert_eq!(bench.sink.take(0), [], "not again so soon");
    now += 2 * SECOND;
    bench.watches.tick(now, &mut bench.sink);
    assert_eq!(bench.sink.take(0), [SentMessage::Progress(vec![0, 1], 2)]);

    bench.watches.request_progress(stream);
    assert!(bench.watches.has_work());
    bench.settle();
    assert_eq!(bench.sink.take(0), [SentMessage::Progress(vec![], 2)]);

    // A watch that begins in the future delays the stream's progress report until then.
    bench.watch(stream, &notify(b"d", 3)).unwrap();
    bench.watches.request_progress(stream);
    bench.settle();
    assert_eq!(bench.sink.take(0), []);
    now += 2 * SECOND;
    bench.watches.tick(now, &mut bench.sink);
    assert_eq!(bench.sink.take(0), [SentMessage::Progress(vec![0, 1], 2)]);
    bench.put(b"z");
    bench.watches.request_progress(stream);
    bench.settle();
    assert_eq!(bench.sink.take(0), [SentMessage::Progress(vec![], 3)]);

    let other = bench.watches.open(1, None);
    bench.watches.request_progress(other);
    bench.settle();
    assert_eq!(bench.sink.take(1), [], "a stream without watches has none");
}

#[test]
fn who_asks_for_progress_is_told_of_all_that_a_turn_has_met() {
    let mut bench = Bench::new();
    let stream = bench.watches.open(0, None);
    bench.watch(stream, &of(b"a")).unwrap();
    // More events than one turn reads.
    let last = 1 + 2 * limits::WATCH_EVENTS_PER_TURN as i64;
    for _ in 1..last {
        bench.put(b"b");
    }
    bench.watches.request_progress(stream);
    bench.store.turn(&mut bench.watches, &mut bench.sink);
    assert_eq!(bench.sink.take(0), [], "the client may know of the last");
    bench.settle();
    assert_eq!(bench.sink.take(0), [SentMessage::Progress(vec![], last)]);
}

#[test]
fn the_pair_before_is_that_before_the_revision() {
    let mut bench = Bench::new();
    let stream = bench.watches.open(0, None);
    let create = WatchCreate {
        prev_kv: true,
        ..of(b"k")
    };
    bench.watch(stream, &create).unwrap();
    let (k, put) = (&b"k"[..], |value: &'static [u8]| Some(value));
    bench.store.write_unseen(&[(k, put(b"1"))]);
    bench.store.write_unseen(&[(k, put(b"2")), (k, None)]);
    // This revision creates the key and deletes it.
    bench.store.write_unseen(&[(k, put(b"3")), (k, None)]);
    bench.store.write_unseen(&[(k, put(b"4"))]);
    bench
        .store
        .write_unseen(&[(k, None), (k, put(b"5")), (k, None), (k, put(b"6"))]);
    // One watch starts in the past, and the other is live.
    let past = bench.watches.open(1, None);
    let all = WatchCreate {
        prev_kv: true,
        ..from(b"k", 2)
    };
    bench.watch(past, &all).unwrap();
    bench.settle();
    let none: Option<&[u8]> = None;
    let expected = [
        (put(b"1"), none),
        (put(b"2"), put(b"1")),
        (none, put(b"1")),
        (put(b"3"), none),
        (none, none),
        (put(b"4"), none),
        (none, put(b"4")),
        (put(b"5"), none),
        (none, put(b"4")),
        (put(b"6"), none),
    ];
    for owner in [0, 1] {
        let mut received = Vec::new();
        for sent in bench.sink.take(owner) {
            match sent {
                SentMessage::Events { events, .. } => received.extend(events),
                other => panic!("{other:?}"),
            }
        }
        let received: Vec<_> = received
            .iter()
            .map(|event| {
                let put = event.kind == EventKind::Put;
                let before = event.prev_kv.as_ref();
                (
                    put.then_some(&event.kv.value[..]),
                    before.map(|kv| &kv.value[..]),
                )
            })
            .collect();
        assert_eq!(received, expected, "stream {owner}");
    }
}

/// The key did not exist before a revision that puts and deletes it, and its earlier delete is
/// purged.
#[test]
fn there_is_no_pair_before_a_purged_delete() {
    let mut bench = Bench::new();
    let (k, put) = (&b"k"[..], Some(&b"v"[..]));
    bench.store.write_unseen(&[(k, put)]);
    bench.store.write_unseen(&[(k, None)]);
    bench.put(b"other");
    bench.store.write_unseen(&[(k, put), (k, None)]);
    bench.store.compact(4);
    bench.store.purge(100);
    let stream = bench.watches.open(0, None);
    let create = WatchCreate {
        prev_kv: true,
        ..from(b"k", 5)
    };
    bench.watch(stream, &create).unwrap();
    bench.settle();
    let sent = bench.sink.take(0);
    let [SentMessage::Events { events, .. }] = &sent[..] else {
        panic!("{sent:?}")
    };
    assert_eq!(events.len(), 2);
    assert!(events.iter().all(|event| event.prev_kv.is_none()));
}

/// Writes a revision that deletes this many keys, all of which exist.
fn delete_many(bench: &mut Bench, keys: usize) {
    let keys: Vec<String> = (0..keys).map(|n| format!("k{n:04}")).collect();
    let puts: Vec<_> = keys
        .iter()
        .map(|key| (key.as_bytes(), Some(&b"v"[..])))
        .collect();
    bench.store.write(&puts);
    bench.settle();
    bench.sink = RecordingSink::default();
    let deletes: Vec<_> = keys.iter().map(|key| (key.as_bytes(), None)).collect();
    bench.store.write(&deletes);
}

/// A compaction follows directly after events that a live watch cannot receive in the same turn.
#[test]
fn a_compaction_does_not_end_a_live_watch_that_has_to_wait_for_large_events() {
    const KEYS: usize = 40;
    let mut bench = Bench::short();
    let stream = bench.watches.open(0, None);
    let create = WatchCreate {
        range_end: b"l",
        prev_kv: true,
        ..of(b"k")
    };
    bench.watch(stream, &create).unwrap();
    for budget in [None, Some(1)] {
        match budget {
            // A revision with many events.
            None => delete_many(&mut bench, KEYS),
            // One event that is larger than the client's share of the output.
            Some(_) => bench.put(b"k"),
        }
        let revision = bench.store.meta.revision;
        bench.put(b"other");
        bench.store.compact(revision + 1);
        bench.sink.budget = budget;
        while bench.sink.sent.is_empty() {
            assert!(
                bench.watches.delivered() < revision,
                "the purge has to wait"
            );
            bench.store.turn(&mut bench.watches, &mut bench.sink);
        }
        bench.settle();
        assert_eq!(bench.watches.delivered(), revision + 1);
        let sent = bench.sink.take(0);
        let [SentMessage::Events { events, .. }] = &sent[..] else {
            panic!("{sent:?}")
        };
        assert_eq!(events.len(), if budget.is_none() { KEYS } else { 1 });
        assert!(events.iter().all(|event| event.kv.mod_revision == revision));
        let deleted = |event: &OwnedEvent| event.kind == EventKind::Delete;
        assert!(
            events
                .iter()
                .all(|event| event.prev_kv.is_some() == deleted(event))
        );
    }
}

#[test]
fn what_too_many_want_at_once_is_told_to_all_of_them() {
    const KEYS: usize = 40;
    let mut bench = Bench::short();
    let ends: Vec<String> = (0..30).map(|n| format!("l{n}")).collect();
    for (owner, ends) in (0..).zip(ends.chunks(10)) {
        let stream = bench.watches.open(owner, None);
        for end in ends {
            let create = WatchCreate {
                key: b"k",
                range_end: end.as_bytes(),
                ..WatchCreate::default()
            };
            let revision = bench.store.meta.revision;
            bench.watches.create(stream, &create, revision, 0).unwrap();
        }
        bench.watch(stream, &of(b"k0007")).unwrap();
        bench.watch(stream, &of(b"other")).unwrap();
    }
    delete_many(&mut bench, KEYS);
    bench.settle();
    for owner in 0..3 {
        let mut received = Vec::new();
        for sent in bench.sink.take(owner) {
            let SentMessage::Events {
                watches, events, ..
            } = sent
            else {
                panic!("{sent:?}")
            };
            let all = if watches == [10] { 1 } else { KEYS };
            assert_eq!(events.len(), all, "a revision is not parted: {watches:?}");
            received.extend(watches);
        }
        received.sort_unstable();
        assert_eq!(received, (0..11).collect::<Vec<_>>());
    }
    // The watches are live again.
    assert_eq!(bench.watches.registry().groups().live_watches(), 36);
    assert_eq!(bench.watches.counts().lagging, 0);
}

#[test]
fn identical_watches_are_served_as_far_as_the_budget_allows() {
    let mut bench = Bench::new();
    let stream = bench.watches.open(0, None);
    for _ in 0..10 {
        bench.watch(stream, &of(b"key")).unwrap();
    }
    bench.sink.at_once = Some(3);
    bench.put(b"key");
    bench.settle();
    let received = bench.sink.take(0).into_iter().map(|sent| match sent {
        SentMessage::Events { watches, .. } => watches,
        other => panic!("{other:?}"),
    });
    let received: Vec<_> = received.collect();
    assert!(
        received.iter().all(|watches| watches.len() <= 3),
        "{received:?}"
    );
    let mut received = received.concat();
    received.sort_unstable();
    assert_eq!(received, (0..10).collect::<Vec<_>>());
}

#[test]
fn a_stream_that_ends_is_told_nothing_more_and_removed_in_several_turns() {
    let mut bench = Bench::short();
    let (gone, other) = (bench.watches.open(0, None), bench.watches.open(1, None));
    for _ in 0..100 {
        bench.watch(gone, &of(b"key")).unwrap();
    }
    bench.watch(other, &of(b"key")).unwrap();
    bench.watches.close(gone);
    assert!(bench.watches.len() > 80, "{}", bench.watches.len());
    bench.put(b"key");
    bench.settle();
    assert_eq!(bench.sink.take(0), []);
    assert_eq!(bench.revisions(1), [[2]]);
    assert_eq!(bench.watches.len(), 1);
    // The next stream reuses its number.
    let next = bench.watches.open(0, None);
    assert_eq!(next, gone);
    bench.watch(next, &from(b"key", 2)).unwrap();
    bench.settle();
    assert_eq!(bench.revisions(0), [[2]]);
}

#[test]
fn a_client_leaves_others_capacity_for_watches() {
    let mut bench = Bench::new();
    let stream = bench.watches.open(0, None);
    let long = vec![b'k'; 1 << 20];
    let create = |number: &u8| WatchCreate {
        key: &long[usize::from(*number)..],
        ..WatchCreate::default()
    };
    let taken = (0..=255u8).take_while(|n| bench.watches.create(stream, &create(n), 1, 0).is_ok());
    let taken = taken.count();
    assert!((40..100).contains(&taken), "{taken}");
    // Streams of one client share its limits.
    let same_client = bench.watches.open(0, Some(stream));
    let refused = Err(WatchRefusal::TooMany);
    assert_eq!(
        bench.watches.create(same_client, &create(&200), 1, 0),
        refused
    );
    let other = bench.watches.open(1, None);
    assert!(bench.watches.create(other, &create(&200), 1, 0).is_ok());
}

#[test]
fn what_was_encoded_for_a_watch_is_not_told_to_one_that_follows_it() {
    let mut bench = Bench::short();
    let stream = bench.watches.open(0, None);
    let interval = |range_end, start_revision| WatchCreate {
        range_end,
        ..from(b"k", start_revision)
    };
    let first = bench.watch(stream, &interval(b"l", 0)).unwrap();
    delete_many(&mut bench, 20);
    let revision = bench.store.meta.revision;
    while bench.sink.parts < 3 {
        bench.store.turn(&mut bench.watches, &mut bench.sink);
    }
    // The next watch reuses its slot, with another interest.
    assert!(bench.watches.cancel(stream, first));
    let next = bench.watch(stream, &interval(b"k0010", revision)).unwrap();
    bench.settle();
    let sent = bench.sink.take(0);
    let [
        SentMessage::Events {
            watches, events, ..
        },
    ] = &sent[..]
    else {
        panic!("{sent:?}")
    };
    assert_eq!((&watches[..], events.len()), (&[next][..], 10));
}
