//! Where the deliveries of one turn read their events, and where they send them.

use super::collections::ids::{StreamId, WatchIndex};
use super::history::decompression::DecompressionCache;
use super::limits::WatchTurnLimits;
use super::registry::Registry;
use super::sink::{EventBatch, TooLarge, WatchSink};
use quoin_storage::mvcc::View;

/// A live watch that is about to receive events.
#[derive(Debug, Clone, Copy)]
pub struct Recipient {
    pub stream: StreamId,
    pub watch: WatchIndex,
}

/// Memory that deliveries reuse.
#[derive(Debug, Default)]
pub struct Scratch {
    pub recipients: Vec<Recipient>,
    /// The ids of the watches for which a message is being sent.
    pub message_ids: Vec<i64>,
}

pub struct Feed<'v, T, S> {
    /// The root that the turn has pinned.
    pub view: View<'v, T>,
    pub sink: &'v mut S,
    pub limits: WatchTurnLimits,
    /// The values that this turn has decompressed.
    pub cache: DecompressionCache,
    pub scratch: &'v mut Scratch,
}

impl<T, S> Feed<'_, T, S> {
    /// Sends events to the first of these watches of a stream, and to as many others as the output
    /// has space for; returns how many watches received them.
    pub fn send<O: Copy>(
        &mut self,
        registry: &mut Registry<O>,
        stream: StreamId,
        watches: impl Iterator<Item = WatchIndex>,
        batch: &EventBatch<'_>,
    ) -> Result<usize, TooLarge>
    where
        S: WatchSink<O>,
    {
        self.scratch.message_ids.clear();
        for watch in watches {
            let entry = &mut registry[watch];
            debug_assert_eq!(entry.stream, stream);
            entry.idle = false;
            self.scratch.message_ids.push(entry.id);
        }
        self.sink
            .send_events(registry[stream].owner, &self.scratch.message_ids, batch)
    }
}
