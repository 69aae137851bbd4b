//! Random histories, watches, stalls and reconnects, compared with the whole history. The events of
//! each watch must have the properties that etcd guarantees (ordered, unique, atomic, bookmarkable,
//! resumable and complete), match its filters, and contain the right creation flags and previous
//! pairs.

use super::store::{RecordingSink, SECOND, SentMessage, Store, config, short_turn};
use crate::watch::{StreamId, WatchConfig, Watches};
use proptest::prelude::*;
use quoin_protocol::api::{EventKind, OwnedEvent, WatchCreate, WatchRefusal};
use std::collections::BTreeMap;

const STREAMS: u32 = 3;

#[derive(Debug, Clone)]
enum Step {
    Write(Vec<(u8, bool)>),
    /// Compacts at this fraction of the history.
    Compact(u8),
    Purge(u8),
    Turn,
    /// A turn in which the streams stall after this many messages.
    ShortTurn(u8),
    Stall(u8, bool),
    Create(u8, WatchSpec),
    Cancel(u8, u8),
    Ask(u8),
    Tick,
    /// A stream ends, and its watches are created again where they stopped.
    Reconnect(u8),
}

/// A watch to create.
#[derive(Debug, Clone)]
struct WatchSpec {
    key: Vec<u8>,
    range_end: Vec<u8>,
    /// 0 to 10: a fraction of the history; 11 and 12: the future; 13 and more: now.
    start: u8,
    options: [bool; 5],
    id: u8,
}

fn key(number: u8) -> Vec<u8> {
    vec![b'a' + number % 3, b'a' + number / 3 % 3]
}

fn spec() -> impl Strategy<Value = WatchSpec> {
    let range = (any::<u8>(), 0..6u8, any::<u8>()).prop_map(|(a, kind, b)| match kind {
        0 => (key(a), vec![0]),
        1 => (vec![key(a)[0]], vec![key(a)[0] + 1]),
        2 => (key(a), key(b)),
        3 => (vec![], vec![0]),
        _ => (key(a), vec![]),
    });
    (range, 0..16u8, any::<[bool; 5]>(), 0..24u8).prop_map(|(range, start, options, id)| {
        WatchSpec {
            key: range.0,
            range_end: range.1,
            start,
            options,
            id,
        }
    })
}

fn step() -> impl Strategy<Value = Step> {
    let ops = prop::collection::vec((any::<u8>(), prop::bool::weighted(0.7)), 1..9);
    prop_oneof![
        8 => ops.prop_map(Step::Write),
        1 => any::<u8>().prop_map(Step::Compact),
        1 => any::<u8>().prop_map(Step::Purge),
        4 => Just(Step::Turn),
        2 => any::<u8>().prop_map(|n| Step::ShortTurn(n % 4)),
        2 => (any::<u8>(), any::<bool>()).prop_map(|(s, on)| Step::Stall(s, on)),
        4 => (any::<u8>(), spec()).prop_map(|(s, spec)| Step::Create(s, spec)),
        1 => (any::<u8>(), any::<u8>()).prop_map(|(s, w)| Step::Cancel(s, w)),
        1 => any::<u8>().prop_map(Step::Ask),
        1 => Just(Step::Tick),
        1 => any::<u8>().prop_map(Step::Reconnect),
    ]
}

/// The state of a watch in its client.
#[derive(Debug, Clone)]
struct WatchModel {
    spec: WatchSpec,
    /// Every event before this revision was received, or does not belong to the watch.
    next: i64,
    /// Whether the watch began at a future revision.
    future: bool,
    /// Whether the watch was up to date when it was created.
    was_live: bool,
}

impl WatchModel {
    fn wants(&self, event: &OwnedEvent) -> bool {
        let key = &event.kv.key;
        let start = match &self.spec.key[..] {
            [] => &[0][..],
            start => start,
        };
        let holds = match &self.spec.range_end[..] {
            [] => key == start,
            [0] => &key[..] >= start,
            end => &key[..] >= start && &key[..] < end,
        };
        let left_out = match event.kind {
            EventKind::Put => self.spec.options[3],
            EventKind::Delete => self.spec.options[4],
        };
        holds && !left_out
    }
}

struct World {
    store: Store,
    watches: Watches<u32>,
    sink: RecordingSink,
    streams: Vec<StreamId>,
    seen: Vec<BTreeMap<i64, WatchModel>>,
    now_ns: u64,
}

impl World {
    /// If `short`, a turn does so little that everything takes several turns.
    fn new(short: bool) -> World {
        let turn = if short { short_turn() } else { config().turn };
        let mut watches = Watches::new(WatchConfig { turn, ..config() });
        World {
            store: Store::new(),
            streams: (0..STREAMS)
                .map(|owner| watches.open(owner, None))
                .collect(),
            seen: (0..STREAMS).map(|_| BTreeMap::new()).collect(),
            watches,
            sink: RecordingSink::default(),
            now_ns: 0,
        }
    }

    fn run(&mut self, step: &Step) {
        let stream = |s: &u8| usize::from(*s) % STREAMS as usize;
        match step {
            Step::Write(ops) => {
                let value = (self.store.meta.revision as u32).to_le_bytes();
                let ops: Vec<_> = ops.iter().map(|(k, put)| (key(*k), *put)).collect();
                let ops: Vec<(&[u8], Option<&[u8]>)> = ops
                    .iter()
                    .map(|(key, put)| (&key[..], put.then_some(&value[..])))
                    .collect();
                self.store.write(&ops);
            }
            Step::Compact(part) => {
                let meta = &self.store.meta;
                let from = meta.compacted.max(1);
                let span = meta.revision - from + 1;
                self.store.compact(from + span * i64::from(*part) / 256);
            }
            Step::Purge(events) => self.store.purge(usize::from(*events)),
            Step::Turn => self.turn(),
            Step::ShortTurn(messages) => {
                self.sink.patience = Some(usize::from(*messages));
                self.sink.budget = Some(1 + usize::from(*messages) * 4);
                self.sink.at_once = Some(1 + usize::from(*messages));
                self.turn();
                (self.sink.patience, self.sink.budget) = (None, None);
                self.sink.at_once = None;
                self.watches.wake_all();
            }
            Step::Stall(s, true) => {
                self.sink.stalled.insert(stream(s) as u32);
            }
            Step::Stall(s, false) => {
                self.sink.stalled.remove(&(stream(s) as u32));
                self.watches.wake(self.streams[stream(s)]);
            }
            Step::Create(s, spec) => {
                let revision = self.store.meta.revision;
                let start = match spec.start {
                    part @ 0..=10 => (revision * i64::from(part) / 10).max(1),
                    11 => revision + 1,
                    12 => revision + 3,
                    _ => 0,
                };
                self.create(stream(s), spec.clone(), start);
            }
            Step::Cancel(s, which) => {
                let ids: Vec<i64> = self.seen[stream(s)].keys().copied().collect();
                if !ids.is_empty() {
                    let id = ids[usize::from(*which) % ids.len()];
                    self.seen[stream(s)].remove(&id);
                    assert!(self.watches.cancel(self.streams[stream(s)], id));
                }
                assert!(!self.watches.cancel(self.streams[stream(s)], -7));
            }
            Step::Ask(s) => self.watches.request_progress(self.streams[stream(s)]),
            Step::Tick => {
                self.now_ns += 2 * SECOND;
                self.watches.tick(self.now_ns, &mut self.sink);
                self.receive_all();
            }
            Step::Reconnect(s) => {
                let at = stream(s);
                self.watches.close(self.streams[at]);
                self.streams[at] = self.watches.open(at as u32, None);
                for seen in std::mem::take(&mut self.seen[at]).into_values() {
                    self.create(at, seen.spec, seen.next);
                }
            }
        }
    }

    fn create(&mut self, at: usize, spec: WatchSpec, start: i64) {
        let revision = self.store.meta.revision;
        let [prev_kv, progress_notify, fragment, no_put, no_delete] = spec.options;
        let create = WatchCreate {
            key: &spec.key,
            range_end: &spec.range_end,
            start_revision: start,
            watch_id: i64::from(spec.id).max(16) - 16,
            prev_kv,
            progress_notify,
            fragment,
            no_put,
            no_delete,
        };
        let stream = self.streams[at];
        let created = self.watches.create(stream, &create, revision, self.now_ns);
        let start_key: &[u8] = if spec.key.is_empty() { &[0] } else { &spec.key };
        let empty = spec.range_end.len() > 1 && start_key >= &spec.range_end[..];
        let taken = self.seen[at].contains_key(&create.watch_id) && create.watch_id != 0;
        match created {
            Ok(id) => {
                assert!(!empty && !taken);
                assert!(create.watch_id == 0 || create.watch_id == id);
                let seen = WatchModel {
                    next: if start == 0 { revision + 1 } else { start },
                    future: start > revision,
                    was_live: start == 0 || start > revision,
                    spec,
                };
                assert!(self.seen[at].insert(id, seen).is_none(), "the id was free");
            }
            Err(WatchRefusal::EmptyRange) => assert!(empty),
            Err(WatchRefusal::DuplicateId) => assert!(taken),
            Err(other) => panic!("{other:?}"),
        }
    }

    fn turn(&mut self) {
        self.store.turn(&mut self.watches, &mut self.sink);
        self.receive_all();
    }

    /// Compares all received messages with the history.
    fn receive_all(&mut self) {
        for (owner, sent) in std::mem::take(&mut self.sink.sent) {
            let at = owner as usize;
            match sent {
                SentMessage::Events {
                    watches,
                    events,
                    revision,
                } => {
                    assert!(!events.is_empty() && !watches.is_empty());
                    for id in watches {
                        self.receive(at, id, &events, revision);
                    }
                }
                SentMessage::Compacted(id, compacted) => {
                    assert_eq!(compacted, self.store.meta.compacted);
                    let seen = self.seen[at].remove(&id).expect("a watch that exists");
                    let oldest = if seen.was_live {
                        self.store.meta.horizon().kept
                    } else {
                        compacted
                    };
                    assert!(seen.next < oldest, "{seen:?} was not overtaken");
                }
                SentMessage::Ended(id, why) => panic!("watch {id}: {why:?}"),
                SentMessage::Progress(ids, revision) => {
                    assert!(revision <= self.store.meta.revision);
                    let all: Vec<i64> = self.seen[at].keys().copied().collect();
                    assert!(!all.is_empty());
                    for id in if ids.is_empty() { all } else { ids.clone() } {
                        let seen = self.seen[at].get_mut(&id).expect("a watch that exists");
                        assert!(ids.is_empty() || seen.spec.options[1]);
                        assert!(seen.next <= revision + i64::from(!seen.future));
                        let missed = self.store.history.iter().any(|event| {
                            let rev = event.kv.mod_revision;
                            (seen.next..=revision).contains(&rev) && seen.wants(event)
                        });
                        assert!(!missed, "{seen:?} told {revision} too early");
                        seen.next = seen.next.max(revision + 1);
                        seen.future = false;
                    }
                }
            }
        }
    }

    /// Checks events that a watch received: they must be the next ones that match it, in whole
    /// revisions.
    fn receive(&mut self, at: usize, id: i64, events: &[OwnedEvent], revision: i64) {
        let seen = self.seen[at].get_mut(&id).expect("a watch that exists");
        let last = events.last().expect("not empty").kv.mod_revision;
        assert!(last <= revision && revision <= self.store.meta.revision);
        let mut expected = self.store.history.iter().filter(|event| {
            (seen.next..=last).contains(&event.kv.mod_revision) && seen.wants(event)
        });
        for event in events {
            let real = expected.next().expect("no event twice, none unwanted");
            assert_eq!((event.kind, &event.kv), (real.kind, &real.kv));
            assert_eq!(
                event.borrow().is_create(),
                real.kind == EventKind::Put && real.prev_kv.is_none()
            );
            match &event.prev_kv {
                Some(_) => {
                    assert!(seen.spec.options[0]);
                    assert_eq!(event.prev_kv, real.prev_kv);
                }
                None if seen.spec.options[0] && real.prev_kv.is_some() => {
                    assert!(event.kv.mod_revision <= self.store.meta.compacted);
                }
                None => {}
            }
        }
        assert_eq!(expected.next(), None, "no event left out");
        seen.next = last + 1;
        seen.future = false;
    }

    /// Lets the stalled clients continue, checks that every watch then receives all its events, and
    /// closes the streams.
    fn finish(&mut self) {
        self.sink.stalled.clear();
        self.watches.wake_all();
        self.store.settle(&mut self.watches, &mut self.sink);
        self.receive_all();
        for seen in self.seen.iter().flat_map(BTreeMap::values) {
            let missed = self
                .store
                .history
                .iter()
                .find(|event| event.kv.mod_revision >= seen.next && seen.wants(event));
            assert_eq!(missed, None, "{seen:?}");
        }
        let count: usize = self.seen.iter().map(BTreeMap::len).sum();
        assert_eq!(self.watches.len(), count);
        for stream in &self.streams {
            self.watches.close(*stream);
        }
        while self.watches.has_work() {
            self.watches.registry().begin_turn();
        }
        assert!(self.watches.is_empty());
        assert_eq!(self.watches.registry().groups().live_watches(), 0);
        assert_eq!(self.watches.counts().lagging, 0);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn every_watch_hears_what_it_should(
        short in any::<bool>(),
        steps in prop::collection::vec(step(), 1..120),
    ) {
        let mut world = World::new(short);
        for step in &steps {
            world.run(step);
        }
        world.finish();
    }
}
