//! Sends laggards the events that were read for them, and advances them past these events.

use crate::watch::collections::ids::{GroupId, StreamId, WatchIndex};
use crate::watch::feed::Feed;
use crate::watch::history::decompression::StoredEvent;
use crate::watch::history::segments::SortedSegments;
use crate::watch::history::{self, BYTES_PER_EVENT, HistoryRange};
use crate::watch::registry::Registry;

use crate::watch::sink::{EventBatch, NextRead, Pages, TooLarge, WatchSink};
use quoin_protocol::api::WatchRefusal;
use quoin_state::limits;
use quoin_storage::mvcc::Error;
use quoin_storage::tree::TreeRead;
use std::ops::ControlFlow;

/// A watch that matches less than one of this many events joins a pass. Alone, it would mostly read events that it does
/// not need, whereas a pass reads them once for all its watches.
const SPARSE_RATIO: usize = 8;

/// Comparing this many events with an interest costs as much as delivering one.
const COMPARISONS_PER_EVENT: usize = 64;

/// The number of probes for missing pages that use up a turn.
pub const PROBES_PER_TURN: usize = 4;

/// The source of the events for laggards.
#[derive(Clone, Copy)]
pub enum EventSource<'s, 'v> {
    /// A slice of the history, read once for all laggards of a stream.
    History(&'s HistoryRange<'v>),
    /// A slice that a pass has read.
    Pass(&'s HistoryRange<'v>),
    /// One revision, searched by key for each interest.
    LargeRevision(&'s SortedSegments),
}

/// What laggards of a stream have in common if they receive the same messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Cursor {
    group: GroupId,
    next: i64,
    was_live: bool,
}

/// The events that laggards with the same interest receive from a source.
struct MatchingEvents<'v> {
    /// How much the read of these events counts towards the turn's limit on events.
    cost: usize,
    events: Vec<StoredEvent<'v>>,
    /// The revision up to which the laggards are served after these events.
    through: i64,
    /// The first matching revision, if it is too large to be delivered in one turn.
    large_revision: Option<i64>,
    /// Whether the laggards continue in a pass.
    joins_pass: bool,
}

pub struct Delivery<'a, 'v, O, T, S> {
    registry: &'a mut Registry<O>,
    feed: &'a mut Feed<'v, T, S>,
}

impl<'a, 'v, O: Copy, T: TreeRead, S: WatchSink<O>> Delivery<'a, 'v, O, T, S> {
    pub fn new(registry: &'a mut Registry<O>, feed: &'a mut Feed<'v, T, S>) -> Self {
        Delivery { registry, feed }
    }

    /// Delivers events to laggards, for one interest after the other, and advances them past the
    /// events; returns the cost within the turn, in events. If data is damaged, ends the laggards
    /// that need it.
    pub fn deliver_to_laggards(
        &mut self,
        stream: StreamId,
        laggards: &mut [WatchIndex],
        source: EventSource<'_, 'v>,
    ) -> Result<usize, Error> {
        laggards.sort_by_key(|watch| self.cursor_of(*watch));
        let chunks: Vec<&[WatchIndex]> = laggards
            .chunk_by(|a, b| self.cursor_of(*a) == self.cursor_of(*b))
            .collect();
        let owner = self.registry[stream].owner;
        let mut cost = 0;
        for chunk in chunks {
            let budget = self.feed.sink.budget(owner);
            if budget == 0 || cost >= self.feed.limits.events {
                break;
            }
            let Cursor {
                group,
                next,
                was_live,
            } = self.cursor_of(chunk[0]);
            let matching = self
                .matching(group, next, source, budget)
                .inspect_err(|_| self.end_watches(stream, chunk, WatchRefusal::Corrupt))?;
            cost += matching.cost;
            if let Some(revision) = matching.large_revision {
                self.skip_to(chunk, revision);
                self.registry
                    .streams_mut()
                    .wait_for_large_revision(stream, revision, Some(group));
                break;
            }
            cost += self.feed.cache.missing_bytes(&matching.events) / BYTES_PER_EVENT;
            let decompressed = self
                .feed
                .cache
                .decompress(&matching.events)
                .inspect_err(|_| self.end_watches(stream, chunk, WatchRefusal::Corrupt))?;
            let events = &decompressed.events();
            let lag = &self.registry[stream].lag;
            let batch = EventBatch {
                events,
                revision: self.feed.view.horizon().revision,
                is_complete: matching.through >= self.feed.view.horizon().revision,
                fragment: self.registry.groups().interest(group).fragment(),
                is_synced: was_live && lag.client_keeps_up(events, chunk.len()),
            };
            self.advance_laggards(stream, chunk, &batch, &matching);
            self.registry[stream]
                .lag
                .record_advance(matching.through + 1 - next);
        }
        Ok(cost)
    }

    /// Returns the next laggards of a stream, and ends those whose next events were compacted. A
    /// watch that has been live may still read compacted events until they are purged.
    pub fn next_laggards(&mut self, stream: StreamId) -> Vec<WatchIndex> {
        let owner = self.registry[stream].owner;
        let horizon = self.feed.view.horizon();
        let mut taken = Vec::new();
        let mut at = self.registry[stream].first_laggard();
        for _ in 0..limits::WATCH_LAGGARDS_PER_SCAN {
            let Some(watch) = at else { break };
            let entry = &self.registry[watch];
            at = entry.next_at_position();
            let oldest = if entry.was_live {
                horizon.kept
            } else {
                horizon.compacted
            };
            if entry.next < oldest {
                self.feed
                    .sink
                    .send_compacted(owner, entry.id, horizon.compacted);
                self.registry.remove(watch);
            } else {
                taken.push(watch);
            }
        }
        taken
    }

    /// Starts to load the previous pairs that a watch needs for the events of a range.
    pub fn load_previous_pairs_of(
        &mut self,
        watch: WatchIndex,
        history: &HistoryRange<'_>,
    ) -> Pages {
        let interest = self.registry.groups().interest(self.registry[watch].group);
        if !interest.prev_kv() {
            return Pages::Readable;
        }
        let list_previous = || {
            history::previous(
                history
                    .events
                    .iter()
                    .filter(|event| interest.matches_event(event)),
            )
        };
        self.feed.sink.load_pages(NextRead::Events(&list_previous))
    }

    /// Advances laggards to a revision, without changing their order in their stream.
    pub fn skip_to(&mut self, laggards: &[WatchIndex], revision: i64) {
        for watch in laggards {
            self.registry[*watch].next = revision;
        }
    }

    /// Ends laggards of a stream.
    pub fn end_watches(&mut self, stream: StreamId, watches: &[WatchIndex], why: WatchRefusal) {
        let owner = self.registry[stream].owner;
        for watch in watches {
            // Some may already have ended.
            if let Some(entry) = self.registry.get_watch(*watch) {
                self.feed
                    .sink
                    .send_canceled(owner, entry.id, entry.next, why);
                self.registry.remove(*watch);
            }
        }
    }

    fn cursor_of(&self, watch: WatchIndex) -> Cursor {
        let entry = &self.registry[watch];
        Cursor {
            group: entry.group,
            next: entry.next,
            was_live: entry.was_live,
        }
    }

    /// Sends a batch, unless it is empty, to as many laggards as there is space for, and advances
    /// those past its events.
    fn advance_laggards(
        &mut self,
        stream: StreamId,
        laggards: &[WatchIndex],
        batch: &EventBatch<'_>,
        matching: &MatchingEvents<'_>,
    ) {
        let sent = if batch.events.is_empty() {
            Ok(laggards.len())
        } else {
            self.feed.sink.next_batch();
            self.feed
                .send(self.registry, stream, laggards.iter().copied(), batch)
        };
        match sent {
            Ok(served) => {
                for watch in &laggards[..served] {
                    if matching.joins_pass {
                        self.registry.move_to_pass(*watch, matching.through + 1);
                    } else {
                        self.registry.move_to(*watch, matching.through + 1);
                    }
                }
            }
            Err(TooLarge) => self.end_watches(stream, laggards, WatchRefusal::TooLarge),
        }
    }

    /// Returns the events of a source for a group, starting at a revision.
    fn matching(
        &self,
        group: GroupId,
        next: i64,
        source: EventSource<'_, 'v>,
        budget: usize,
    ) -> Result<MatchingEvents<'v>, Error> {
        let segments = match source {
            EventSource::History(history) | EventSource::Pass(history) => {
                let mut matching = self.matching_history(group, next, history, budget)?;
                let is_sparse = matching.events.len() * SPARSE_RATIO < history.events.len();
                // Passes do not read compacted revisions. So a watch that still needs those stays with its own cursor,
                // with which it can read them until they are purged, if it has been live.
                matching.joins_pass = (is_sparse || matches!(source, EventSource::Pass(_)))
                    && matching.through == history.through
                    && history.through >= self.feed.view.horizon().compacted;
                return Ok(matching);
            }
            EventSource::LargeRevision(segments) => segments,
        };
        let turn = self.feed.limits;
        let mut left = turn.events;
        let part = segments.read(
            &self.feed.view,
            self.registry.groups().interest(group),
            0,
            &mut left,
            turn.bytes,
        )?;
        Ok(MatchingEvents {
            cost: turn.events - left + limits::WATCH_SCAN_COST,
            events: part.events,
            through: segments.revision(),
            large_revision: part.next.map(|_| segments.revision()),
            joins_pass: false,
        })
    }

    /// Returns the events of a slice for a group, starting at a revision: as many revisions as
    /// there is space for, but at least one.
    fn matching_history(
        &self,
        group: GroupId,
        next: i64,
        history: &HistoryRange<'v>,
        budget: usize,
    ) -> Result<MatchingEvents<'v>, Error> {
        let interest = self.registry.groups().interest(group);
        let large_revision_bytes = self.feed.limits.large_revision_bytes;
        let mut matching = MatchingEvents {
            cost: 0,
            events: Vec::new(),
            through: history.through,
            large_revision: None,
            joins_pass: false,
        };
        let mut bytes = 0;
        // The index of the last revision's first event.
        let mut revision_start = 0;
        for event in &history.events {
            let at = event.revision.main;
            if at < next || !interest.matches_event(event) {
                continue;
            }
            let sent = history::stored_event(&self.feed.view, event, interest.prev_kv())?;
            if matching
                .events
                .last()
                .is_none_or(|before| before.revision() != at)
            {
                revision_start = matching.events.len();
            }
            bytes += sent.bytes();
            if revision_start > 0 && bytes > budget.min(large_revision_bytes) {
                // Stop before this revision.
                matching.events.truncate(revision_start);
                matching.through = at - 1;
                break;
            }
            if bytes > large_revision_bytes && !matching.events.is_empty() {
                matching.large_revision = Some(at);
                break;
            }
            matching.events.push(sent);
        }
        matching.cost = history.events.len() / COMPARISONS_PER_EVENT + matching.events.len();
        Ok(matching)
    }
}

/// Calls `serve_next` until it has used up the cost of this many events, or breaks. Returns the cost.
pub fn serve_within(
    events: usize,
    mut serve_next: impl FnMut(&mut usize) -> Result<ControlFlow<()>, Error>,
) -> Result<usize, Error> {
    let mut left = events;
    while left > 0 {
        if serve_next(&mut left)?.is_break() {
            break;
        }
    }
    Ok(events - left)
}
