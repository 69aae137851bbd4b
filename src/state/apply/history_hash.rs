//! The hash of a part of history, with which members compare their data.

use quoin_etcd::hash::{Change, HashedValue, Hasher};
use quoin_storage::mvcc::{Error, Event, Revision, View};
use quoin_storage::tree::TreeRead;

/// Bytes of keys and values hashed in one step.
const STEP_BYTES: usize = 1 << 18;

/// Adds an event to a hash, in the form in which etcd stores it; returns the length of that form.
#[inline]
pub fn hash_change(hasher: &mut Hasher, event: &Event<'_>) -> Result<u64, Error> {
    let decompressed;
    let value = match event.value.known_crc() {
        Some(crc) => HashedValue::Summed {
            crc,
            len: event.value.len(),
        },
        None => {
            decompressed = event.value.decompress(event.key)?;
            HashedValue::Bytes(&decompressed)
        }
    };
    Ok(hasher.add(&Change {
        main: event.revision.main,
        sub: event.revision.sub,
        tombstone: event.tombstone,
        key: event.key,
        value,
        create_revision: event.create_revision,
        version: event.version,
        lease: event.lease,
    }))
}

/// The hash of the changes in a part of history; it may be incomplete.
///
/// A change that a compaction has made unreadable counts only if it is the state of its key at the
/// compacted revision. So the hash depends on the log alone, and not on the progress of the purge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HistoryHash {
    /// The first change of the part.
    pub first: Revision,
    /// The first change after the part.
    pub end: Revision,
    /// The first change that is not hashed yet.
    next: Revision,
    /// The compacted revision of the store when the changes were hashed.
    pub compacted: i64,
    /// The CRC-32C of the changes hashed so far.
    pub crc: u32,
}

impl HistoryHash {
    /// Begins the hash of the changes from `first` up to `end`, which is not included.
    pub fn new(first: Revision, end: Revision) -> HistoryHash {
        HistoryHash {
            first,
            end,
            next: first,
            compacted: -1,
            crc: 0,
        }
    }

    /// Returns whether the whole part is hashed.
    pub fn is_complete(&self) -> bool {
        self.next >= self.end
    }

    /// Ends the part at the changes hashed so far.
    pub fn end_here(&mut self) {
        self.end = self.next.min(self.end);
    }

    /// Hashes up to `events_max` more changes. If the store was compacted since the last call,
    /// begins again.
    pub fn step<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        events_max: usize,
    ) -> Result<(), Error> {
        let compacted = view.horizon().compacted;
        if self.compacted != compacted {
            *self = HistoryHash {
                compacted,
                ..HistoryHash::new(self.first, self.end)
            };
        }
        let end = self.end;
        let mut events = Vec::new();
        let mut read = 0;
        let rest = view.history_part(self.next, end.main, events_max, &mut |event| {
            if event.revision >= end || read >= STEP_BYTES {
                return Ok(false);
            }
            read += event.key.len() + event.value.len();
            events.push(*event);
            Ok(true)
        })?;
        view.retain_live(&mut events, compacted, compacted)?;
        let mut hasher = Hasher::resume(self.crc);
        for event in &events {
            hash_change(&mut hasher, event)?;
        }
        self.crc = hasher.hash();
        self.next = rest.unwrap_or(end);
        Ok(())
    }
}
