//! A store to watch, with its whole history, and a sink that records messages.

use crate::watch::{
    Budget, EventBatch, TooLarge, WatchConfig, WatchLimits, WatchSink, WatchTurnLimits, Watches,
};
use quoin_protocol::api::{Event, EventKind, OwnedEvent, OwnedKeyValue, WatchRefusal};
use quoin_state::limits;
use quoin_storage::disk::sim::SimDisk;
use quoin_storage::mvcc::{self, CompressedValue, Horizon, Meta, Value, View, WriteTxn};
use quoin_storage::tree::{self, Reader, TreeOptions, Writer};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub const SECOND: u64 = 1_000_000_000;

pub fn config() -> WatchConfig {
    WatchConfig {
        progress_interval_ns: SECOND,
        limits: WatchLimits::default(),
        turn: WatchTurnLimits::default(),
        seed: 7,
        hash_seed: 7,
    }
}

/// Limits so small that a turn does very little.
pub fn short_turn() -> WatchTurnLimits {
    WatchTurnLimits {
        events: 4,
        bytes: 64,
        pairs: 6,
        watches: 5,
        steps: 9,
        large_revision_bytes: 24,
        segments: 3,
    }
}

/// A budget that one client may use up.
pub fn budget(total: usize) -> Budget {
    Budget {
        total,
        clients: quoin_state::limits::CONNECTIONS_PER_FRONT,
        reserved: total,
        share: 1,
    }
}

/// A tree, together with its whole history.
pub struct Store {
    writer: Writer,
    reader: Reader,
    pub meta: Meta,
    /// Every event, with the previous pair.
    pub history: Vec<OwnedEvent>,
    live: BTreeMap<Vec<u8>, OwnedKeyValue>,
}

impl Store {
    pub fn new() -> Store {
        let options = TreeOptions {
            address_space_bytes: 1 << 30,
            reserve_file_bytes: 0,
            ..TreeOptions::default()
        };
        let (writer, shared) = tree::open(Arc::new(SimDisk::new(1)), "tree", options).unwrap();
        Store {
            writer,
            reader: shared.reader().unwrap(),
            meta: Meta::default(),
            history: Vec::new(),
            live: BTreeMap::new(),
        }
    }

    /// Writes puts (with a value) and deletes as one revision.
    pub fn write(&mut self, ops: &[(&[u8], Option<&[u8]>)]) {
        let revision = self.meta.revision + 1;
        let mut txn = self.writer.begin();
        let mut write = WriteTxn::begin(&mut txn, &mut self.meta);
        let mut touched = BTreeSet::new();
        for (key, value) in ops {
            if !touched.insert(*key) {
                continue;
            }
            let before = self.live.get(*key).cloned();
            let event = match value {
                Some(value) => {
                    let compressed = CompressedValue::of(value);
                    let stored = compressed
                        .as_ref()
                        .map_or(Value::from(value), CompressedValue::value);
                    write.put(key, stored, 0).unwrap();
                    let kv = OwnedKeyValue {
                        key: key.to_vec(),
                        value: value.to_vec(),
                        create_revision: before.as_ref().map_or(revision, |kv| kv.create_revision),
                        mod_revision: revision,
                        version: before.as_ref().map_or(1, |kv| kv.version + 1),
                        lease: 0,
                    };
                    self.live.insert(key.to_vec(), kv.clone());
                    (EventKind::Put, kv)
                }
                None if before.is_none() => continue,
                None => {
                    write.delete(key).unwrap();
                    self.live.remove(*key);
                    let kv = OwnedKeyValue {
                        key: key.to_vec(),
                        mod_revision: revision,
                        ..OwnedKeyValue::default()
                    };
                    (EventKind::Delete, kv)
                }
            };
            self.history.push(OwnedEvent {
                kind: event.0,
                kv: event.1,
                prev_kv: before,
            });
        }
        write.finish();
        txn.commit(&self.meta.encode());
    }

    /// Like [`Store::write`], for revisions that change a key more than once; they are not added to
    /// the history.
    pub fn write_unseen(&mut self, ops: &[(&[u8], Option<&[u8]>)]) {
        let mut txn = self.writer.begin();
        let mut write = WriteTxn::begin(&mut txn, &mut self.meta);
        for (key, value) in ops {
            match value {
                Some(value) => drop(write.put(key, value, 0).unwrap()),
                None => drop(write.delete(key).unwrap()),
            }
        }
        write.finish();
        txn.commit(&self.meta.encode());
    }

    pub fn compact(&mut self, revision: i64) {
        if mvcc::compact(&mut self.meta, revision).is_ok() {
            self.writer.begin().commit(&self.meta.encode());
        }
    }

    pub fn purge(&mut self, events: usize) {
        let mut txn = self.writer.begin();
        mvcc::compact_step(&mut txn, &mut self.meta, events).unwrap();
        txn.commit(&self.meta.encode());
    }

    /// Runs one turn of the watches on the newest root; returns the cost of the laggards, in events.
    pub fn turn(&self, watches: &mut Watches<u32>, sink: &mut impl WatchSink<u32>) -> usize {
        let snapshot = self.reader.pin();
        let view = View::new(&snapshot, Horizon::decode(snapshot.user_data()).unwrap());
        watches.turn(&view, usize::MAX, sink).unwrap()
    }

    /// Runs turns until there is no work left.
    pub fn settle(&self, watches: &mut Watches<u32>, sink: &mut impl WatchSink<u32>) {
        self.turn(watches, sink);
        for _ in 0..100_000 {
            if !watches.has_work() {
                return;
            }
            self.turn(watches, sink);
        }
        panic!("the watches never come to rest");
    }
}

/// A message that a stream received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SentMessage {
    Events {
        watches: Vec<i64>,
        events: Vec<OwnedEvent>,
        revision: i64,
    },
    Compacted(i64, i64),
    Ended(i64, WatchRefusal),
    Progress(Vec<i64>, i64),
}

/// Records the messages to each stream, in order.
#[derive(Debug, Default)]
pub struct RecordingSink {
    pub sent: Vec<(u32, SentMessage)>,
    /// Streams whose clients are not reading.
    pub stalled: BTreeSet<u32>,
    /// The number of further messages after which all streams stall.
    pub patience: Option<usize>,
    /// The free space in bytes; unlimited if `None`.
    pub budget: Option<usize>,
    /// The maximum number of watches of a stream that get the same events at once.
    pub at_once: Option<usize>,
    /// How often events were encoded.
    pub batches: usize,
    /// The encoded events of a large revision, and the number of parts.
    pub long: Vec<OwnedEvent>,
    pub parts: usize,
    /// Where in memory the value of the first event of each message was.
    pub addresses: Vec<usize>,
}

impl RecordingSink {
    fn record_events(
        &mut self,
        owner: u32,
        watches: &[i64],
        events: Vec<OwnedEvent>,
        revision: i64,
    ) -> usize {
        let told = self.at_once.unwrap_or(usize::MAX).min(watches.len());
        let sent = SentMessage::Events {
            watches: watches[..told].to_vec(),
            events,
            revision,
        };
        self.record(owner, sent);
        told
    }

    fn record(&mut self, owner: u32, sent: SentMessage) {
        if let Some(left) = &mut self.patience {
            *left = left.saturating_sub(1);
        }
        self.sent.push((owner, sent));
    }

    /// Returns the messages that a stream received since the last call.
    pub fn take(&mut self, stream: u32) -> Vec<SentMessage> {
        let (of, others) = std::mem::take(&mut self.sent)
            .into_iter()
            .partition(|(owner, _)| *owner == stream);
        self.sent = others;
        let of: Vec<(u32, SentMessage)> = of;
        of.into_iter().map(|(_, sent)| sent).collect()
    }
}

impl WatchSink<u32> for RecordingSink {
    fn budget(&mut self, owner: u32) -> usize {
        if self.stalled.contains(&owner) || self.patience == Some(0) {
            0
        } else {
            self.budget.unwrap_or(usize::MAX)
        }
    }

    fn next_batch(&mut self) {
        self.batches += 1;
    }

    fn send_events(
        &mut self,
        owner: u32,
        watches: &[i64],
        batch: &EventBatch<'_>,
    ) -> Result<usize, TooLarge> {
        self.addresses
            .push(batch.events[0].kv.value.as_ptr().addr());
        let events = batch.events.iter().map(Event::to_owned).collect();
        Ok(self.record_events(owner, watches, events, batch.revision))
    }

    fn begin_encoding(&mut self, _: u32, _: bool) {
        self.long.clear();
        self.parts = 0;
    }

    fn encode_more(&mut self, events: &[Event<'_>]) -> Result<(), TooLarge> {
        assert!(events.len() <= limits::WATCH_EVENTS_PER_TURN);
        self.long.extend(events.iter().map(Event::to_owned));
        self.parts += 1;
        Ok(())
    }

    fn can_share_encoded(&mut self, _: u32) -> bool {
        true
    }

    fn send_encoded(
        &mut self,
        owner: u32,
        watches: &[i64],
        revision: i64,
    ) -> Result<usize, TooLarge> {
        Ok(self.record_events(owner, watches, self.long.clone(), revision))
    }

    fn begin_chunked_delivery(&mut self, _: u32, _: &[i64], _: i64) -> Result<usize, TooLarge> {
        unreachable!("this sink keeps every revision")
    }

    fn continue_chunked_delivery(&mut self, _: u32, _: &[Event<'_>], _: bool) {
        unreachable!("no chunked delivery has begun")
    }

    fn abort_chunked_delivery(&mut self, _: u32) {
        unreachable!("no chunked delivery has begun")
    }

    fn discard_encoded(&mut self) {
        self.long = Vec::new();
    }

    fn send_compacted(&mut self, owner: u32, watch: i64, compact_revision: i64) {
        self.record(owner, SentMessage::Compacted(watch, compact_revision));
    }

    fn send_canceled(&mut self, owner: u32, watch: i64, _: i64, why: WatchRefusal) {
        self.record(owner, SentMessage::Ended(watch, why));
    }

    fn send_progress(&mut self, owner: u32, watches: &[i64], revision: i64) {
        self.record(owner, SentMessage::Progress(watches.to_vec(), revision));
    }
}
