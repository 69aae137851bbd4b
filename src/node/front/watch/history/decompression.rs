//! Turns stored changes into events for clients, and decompresses each value once for all watches.

use quoin_protocol::api::{Event, EventKind, KeyValue};
use quoin_storage::mvcc::{self, Error, Revision};
use std::collections::BTreeMap;
use std::rc::Rc;

/// An event whose values are still in their stored form. Its size is known without decompressing them.
#[derive(Debug, Clone, Copy)]
pub struct StoredEvent<'v> {
    pub change: mvcc::Event<'v>,
    /// The put before the change, if the watches ask for it.
    pub previous: Option<mvcc::Event<'v>>,
}

impl<'v> StoredEvent<'v> {
    pub fn revision(&self) -> i64 {
        self.change.revision.main
    }

    /// Returns the bytes of the keys and values that a client receives.
    pub fn bytes(&self) -> usize {
        let bytes = |change: &mvcc::Event<'_>| change.key.len() + change.value.len();
        bytes(&self.change) + self.previous.as_ref().map_or(0, bytes)
    }

    /// Returns the changes whose values are compressed.
    pub fn compressed(&self) -> impl Iterator<Item = &mvcc::Event<'v>> {
        let changes = std::iter::once(&self.change).chain(&self.previous);
        changes.filter(|change| change.value.is_compressed())
    }
}

/// The values that were decompressed in this turn. They were read in place, and not from checked copies, so they may be
/// damaged. The cache must therefore not outlast the turn, or it would keep serving such bytes.
#[derive(Debug, Default)]
pub struct DecompressionCache {
    values: BTreeMap<Revision, Rc<Vec<u8>>>,
    bytes: usize,
}

impl DecompressionCache {
    /// Returns the length of all values.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the length of the values that [`DecompressionCache::decompress`] would add for these events.
    pub fn missing_bytes(&self, events: &[StoredEvent<'_>]) -> usize {
        let compressed = events.iter().flat_map(StoredEvent::compressed);
        let missing = compressed.filter(|change| !self.values.contains_key(&change.revision));
        missing.map(|change| change.value.len()).sum()
    }

    /// Decompresses the values of events, unless that was done before.
    pub fn decompress<'e>(
        &mut self,
        events: &'e [StoredEvent<'e>],
    ) -> Result<Decompressed<'e>, Error> {
        let mut values = Vec::new();
        for change in events.iter().flat_map(StoredEvent::compressed) {
            if !self.values.contains_key(&change.revision) {
                let value = change.value.decompress(change.key)?.into_owned();
                self.bytes += value.len();
                self.values.insert(change.revision, Rc::new(value));
            }
            values.push(Rc::clone(&self.values[&change.revision]));
        }
        Ok(Decompressed { events, values })
    }
}

/// Events, and their decompressed values in the order of [`StoredEvent::compressed`].
pub struct Decompressed<'e> {
    events: &'e [StoredEvent<'e>],
    values: Vec<Rc<Vec<u8>>>,
}

impl Decompressed<'_> {
    /// Returns the events that clients receive.
    pub fn events<'s>(&'s self) -> Vec<Event<'s>> {
        let mut values = self.values.iter();
        let mut pair = |change: &mvcc::Event<'s>| KeyValue {
            key: change.key,
            create_revision: change.create_revision,
            mod_revision: change.revision.main,
            version: change.version,
            value: if change.value.is_compressed() {
                values.next().expect("each is decompressed")
            } else {
                change.value.stored()
            },
            lease: change.lease,
        };
        let event = |event: &StoredEvent<'s>| Event {
            kind: if event.change.tombstone {
                EventKind::Delete
            } else {
                EventKind::Put
            },
            kv: pair(&event.change),
            prev_kv: event.previous.as_ref().map(&mut pair),
        };
        self.events.iter().map(event).collect()
    }
}
