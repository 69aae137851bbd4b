//! The watches with which a front learns that a queue may have another item to claim, and their events.
//!
//! These watches belong to no client. All requests that wait for a queue share one stream.

use crate::requests::ids::{QueueId, WatchOwner};
use crate::watch::{StreamId, Watches};
use quoin_protocol::api::{ClaimPrefixes, Event, EventKind, WatchCreate, WatchRefusal};
use quoin_state::limits;
use quoin_storage::mvcc::state::prefix_end;
use std::collections::{BTreeSet, VecDeque};

/// Bytes of unprocessed events that a front keeps for the queues with waiters. Beyond this, it searches the queue.
const QUEUE_EVENT_BYTES: usize = 256 * limits::KIB;

/// The memory of a kept event besides its key.
const EVENT_OVERHEAD: usize = 64;

/// What the watches of a queue report.
#[derive(Debug)]
pub enum QueueEvent {
    /// This item was created, or this mark was deleted.
    Changed(Vec<u8>),
    /// Events were dropped, or one of the watches has ended.
    Missed,
}

/// The events that `claim_waits` has yet to process. Their queues may have ended.
#[derive(Debug, Default)]
pub struct QueueEvents {
    changed: VecDeque<(QueueId, Vec<u8>)>,
    /// The memory of `changed`. Invariant: at most [`QUEUE_EVENT_BYTES`].
    bytes: usize,
    missed: BTreeSet<QueueId>,
}

impl QueueEvents {
    pub fn is_empty(&self) -> bool {
        self.changed.is_empty() && self.missed.is_empty()
    }

    /// Keeps the events that may have made an item claimable. Overwriting an item never does.
    pub(super) fn add(&mut self, queue: QueueId, events: &[Event<'_>]) {
        let is_relevant = |it: &&Event<'_>| it.kind == EventKind::Delete || it.is_create();
        for event in events.iter().filter(is_relevant) {
            let bytes = self.bytes + EVENT_OVERHEAD + event.kv.key.len();
            if bytes > QUEUE_EVENT_BYTES {
                return self.add_missed(queue);
            }
            self.bytes = bytes;
            self.changed.push_back((queue, event.kv.key.to_vec()));
        }
    }

    pub(super) fn add_missed(&mut self, queue: QueueId) {
        self.missed.insert(queue);
    }

    /// Removes and returns the next event.
    pub fn pop(&mut self) -> Option<(QueueId, QueueEvent)> {
        if let Some(queue) = self.missed.pop_first() {
            return Some((queue, QueueEvent::Missed));
        }
        let (queue, key) = self.changed.pop_front()?;
        self.bytes -= EVENT_OVERHEAD + key.len();
        Some((queue, QueueEvent::Changed(key)))
    }
}

/// Opens a stream for the puts of a queue's items and the deletes of its marks after `revision`.
pub(super) fn open_stream(
    matcher: &mut Watches<WatchOwner>,
    queue: QueueId,
    prefixes: ClaimPrefixes<'_>,
    revision: i64,
    now_ns: u64,
) -> Result<StreamId, WatchRefusal> {
    let stream = matcher.open(WatchOwner::of_queue(queue), None);
    for (prefix, is_items) in [(prefixes.items, true), (prefixes.marks, false)] {
        let range_end = prefix_end(prefix).unwrap_or_else(|| vec![0]);
        let create = WatchCreate {
            key: prefix,
            range_end: &range_end,
            no_put: !is_items,
            no_delete: is_items,
            ..WatchCreate::default()
        };
        if let Err(refusal) = matcher.create(stream, &create, revision, now_ns) {
            matcher.close(stream);
            return Err(refusal);
        }
    }
    Ok(stream)
}
