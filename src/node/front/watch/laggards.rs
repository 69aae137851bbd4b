//! Serves the laggards that are in no pass: each stream reads slices of the history at the pace of its client.

use super::decompression::StoredEvent;
use super::history::{self, BYTES_PER_EVENT, HistoryRange, ReadLimits, ReadResult};
use super::ids::{GroupId, StreamId, WatchIndex};
use super::registry::Watches;
use super::runs::SortedRuns;
use super::sink::{EventBatch, NextRead, Pages, TooLarge, WatchSink};
use quoin_protocol::api::WatchRefusal;
use quoin_state::limits;
use quoin_storage::mvcc::{Error, Horizon, View};
use quoin_storage::tree::TreeRead;
use std::ops::ControlFlow;

/// A watch that matches less than one of this many events joins a pass, because its reads are mostly in vain.
const SPARSE_RATIO: usize = 8;

/// Comparing this many events with an interest costs as much as delivering one.
const COMPARISONS_PER_EVENT: usize = 64;

/// The number of probes for missing pages that use up a turn.
pub(super) const PROBES_PER_TURN: usize = 4;

/// The source of the events for laggards.
#[derive(Clone, Copy)]
pub(super) enum EventSource<'s, 'v> {
    /// A slice of the history, read once for all laggards of a stream.
    History(&'s HistoryRange<'v>),
    /// A slice that a pass has read.
    Pass(&'s HistoryRange<'v>),
    /// One revision, searched by key for each interest.
    LargeRevision(&'s SortedRuns),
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

impl<O: Copy> Watches<O> {
    /// Calls `serve_next` until it has used up the cost of this many events, or breaks. Returns the cost.
    pub(super) fn serve_within(
        &mut self,
        events: usize,
        mut serve_next: impl FnMut(&mut Self, &mut usize) -> Result<ControlFlow<()>, Error>,
    ) -> Result<usize, Error> {
        let mut left = events;
        while left > 0 {
            if serve_next(self, &mut left)?.is_break() {
                break;
            }
        }
        Ok(events - left)
    }

    /// Serves the streams whose laggards can continue, one after the other.
    pub(super) fn catch_up<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        view: &View<'_, T>,
        events: usize,
        sink: &mut S,
    ) -> Result<usize, Error> {
        self.serve_within(events, |watches, left| {
            watches.catch_up_next(view, sink, left)
        })
    }

    /// Serves the next stream; breaks if there is none.
    fn catch_up_next<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        view: &View<'_, T>,
        sink: &mut S,
        left: &mut usize,
    ) -> Result<ControlFlow<()>, Error> {
        let Some(stream) = self.queue.pop() else {
            return Ok(ControlFlow::Break(()));
        };
        *left -= 1;
        // The stream may have ended, and its id may have been reused.
        let entry = self.streams.get_mut(stream);
        if let Some(entry) = entry.filter(|entry| entry.queued && !entry.closed) {
            entry.queued = false;
            if entry.can_continue() {
                *left = left.saturating_sub(self.catch_up_stream(stream, view, sink, *left)?);
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Serves a stream if its client keeps up, and queues it again if laggards remain; returns the
    /// cost within the turn, in events.
    fn catch_up_stream<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        stream: StreamId,
        view: &View<'_, T>,
        sink: &mut S,
        events_left: usize,
    ) -> Result<usize, Error> {
        let owner = self.streams[stream].owner;
        let budget = sink.budget(owner);
        if budget == 0 {
            let unread_at = sink.has_unread(owner).then(|| self.head.newest_revision());
            self.streams[stream]
                .lag
                .record_full(self.turns.current, unread_at);
            // [`Watches::wake`] continues the stream when there is space.
            return Ok(0);
        }
        let read_limits = ReadLimits {
            events: events_left,
            bytes: budget.min(limits::WATCH_BYTES_PER_SCAN),
            events_per_revision: self.config.turn.events,
        };
        let cost = if self.streams[stream].chunked_delivery.is_some() {
            self.continue_chunked_delivery(stream, view, sink, read_limits.bytes)
                .inspect_err(|_| sink.abort_chunked_delivery(owner))
        } else {
            self.read_for_laggards(stream, view, sink, read_limits)
        };
        self.wake(stream);
        // A read has a cost even if it finds nothing.
        Ok(cost? + limits::WATCH_SCAN_COST)
    }

    /// Reads events for some laggards of a stream; returns the cost within the turn, in events.
    fn read_for_laggards<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        stream: StreamId,
        view: &View<'_, T>,
        sink: &mut S,
        read_limits: ReadLimits,
    ) -> Result<usize, Error> {
        let laggards = self.next_laggards(stream, view.horizon(), sink);
        let Some(from) = laggards.first().map(|watch| self.watches[*watch].next) else {
            return Ok(limits::WATCH_LAGGARDS_PER_SCAN);
        };
        self.note_lag(laggards[0]);
        let waits = std::mem::take(&mut self.streams[stream].waits);
        let may_wait = waits < limits::LOADS_PER_LAGGARD;
        let next_read = NextRead::History {
            from,
            events: read_limits.events,
            bytes: read_limits.bytes,
        };
        if may_wait && sink.load_pages(next_read) == Pages::Loading {
            return Ok(self.wait_for_pages(stream, waits + 1));
        }
        let read = if self.large_revisions.is_searchable(from) {
            Ok(ReadResult::LargeRevision(from))
        } else {
            history::read(view, from, read_limits)
        };
        match read {
            Ok(ReadResult::HistoryRange(history)) => {
                self.turns.record_sizes(&history);
                if may_wait
                    && self.load_previous_pairs_of(laggards[0], &history, sink) == Pages::Loading
                {
                    return Ok(self.wait_for_pages(stream, waits + 1));
                }
                self.catch_up_through(&history, stream, laggards, view, sink)
            }
            Ok(ReadResult::LargeRevision(revision)) => {
                self.catch_up_to_large_revision(revision, stream, laggards, view, sink)
            }
            Err(error) => {
                self.end_watches(stream, &laggards, WatchRefusal::Corrupt, sink);
                Err(error)
            }
        }
    }

    /// Starts to load the previous pairs that a watch needs for the events of a range.
    pub(super) fn load_previous_pairs_of<S: WatchSink<O>>(
        &self,
        watch: WatchIndex,
        history: &HistoryRange<'_>,
        sink: &mut S,
    ) -> Pages {
        let interest = self.groups.interest(self.watches[watch].group);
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
        sink.load_pages(NextRead::Events(&list_previous))
    }

    /// Delivers a range that was read for the first laggard; returns the cost within the turn, in
    /// events.
    fn catch_up_through<'v, T: TreeRead, S: WatchSink<O>>(
        &mut self,
        history: &HistoryRange<'v>,
        stream: StreamId,
        mut laggards: Vec<WatchIndex>,
        view: &View<'v, T>,
        sink: &mut S,
    ) -> Result<usize, Error> {
        // Laggards that are further ahead wait until the others have reached them.
        let served = self.watches[laggards[0]].next..=history.through + 1;
        laggards.retain(|watch| served.contains(&self.watches[*watch].next));
        let source = EventSource::History(history);
        Ok(history.cost() + self.deliver_to_laggards(stream, &mut laggards, view, source, sink)?)
    }

    /// Delivers the large revision that the first laggard needs next, or lets the stream wait for
    /// it; returns the cost within the turn, in events.
    fn catch_up_to_large_revision<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        revision: i64,
        stream: StreamId,
        mut laggards: Vec<WatchIndex>,
        view: &View<'_, T>,
        sink: &mut S,
    ) -> Result<usize, Error> {
        // The revisions before the large one have no events, so the watches skip them.
        let served = self.watches[laggards[0]].next..=revision;
        laggards.retain(|watch| served.contains(&self.watches[*watch].next));
        self.skip_to(&laggards, revision);
        if self.large_revisions.is_searchable(revision) {
            return self.deliver_from_runs(stream, &mut laggards, view, sink);
        }
        self.wait_for_large_revision(stream, revision, None);
        Ok(self.config.turn.events)
    }

    /// Advances laggards to a revision, without changing their order in their stream.
    fn skip_to(&mut self, laggards: &[WatchIndex], revision: i64) {
        for watch in laggards {
            self.watches[*watch].next = revision;
        }
    }

    /// Sets a stream aside until [`Watches::pages_loaded`]; returns the cost of the probe, in events.
    fn wait_for_pages(&mut self, stream: StreamId, waits: u8) -> usize {
        let entry = &mut self.streams[stream];
        entry.queued = true;
        entry.waits = waits;
        entry.lag.excuse();
        self.queue.wait_for_pages(stream);
        self.config.turn.events / PROBES_PER_TURN
    }

    /// Returns the next laggards of a stream, and ends those whose next events were compacted. A
    /// watch that has been live may still read compacted events until they are purged.
    pub(super) fn next_laggards<S: WatchSink<O>>(
        &mut self,
        stream: StreamId,
        horizon: Horizon,
        sink: &mut S,
    ) -> Vec<WatchIndex> {
        let owner = self.streams[stream].owner;
        let mut taken = Vec::new();
        let mut at = self.streams[stream].laggards.first();
        for _ in 0..limits::WATCH_LAGGARDS_PER_SCAN {
            let Some(watch) = at else { break };
            let entry = &self.watches[watch];
            at = entry.position_link.next();
            let oldest = if entry.was_live {
                horizon.kept
            } else {
                horizon.compacted
            };
            if entry.next < oldest {
                sink.send_compacted(owner, entry.id, horizon.compacted);
                self.remove(watch);
            } else {
                taken.push(watch);
            }
        }
        taken
    }

    /// Delivers events to laggards, for one interest after the other, and advances them past the
    /// events; returns the cost within the turn, in events. If data is damaged, ends the laggards
    /// that need it.
    pub(super) fn deliver_to_laggards<'v, T: TreeRead, S: WatchSink<O>>(
        &mut self,
        stream: StreamId,
        laggards: &mut [WatchIndex],
        view: &View<'v, T>,
        source: EventSource<'_, 'v>,
        sink: &mut S,
    ) -> Result<usize, Error> {
        laggards.sort_by_key(|watch| self.cursor_of(*watch));
        let chunks: Vec<&[WatchIndex]> = laggards
            .chunk_by(|a, b| self.cursor_of(*a) == self.cursor_of(*b))
            .collect();
        let owner = self.streams[stream].owner;
        let mut cost = 0;
        for chunk in chunks {
            let budget = sink.budget(owner);
            if budget == 0 || cost >= self.config.turn.events {
                break;
            }
            let Cursor {
                group,
                next,
                was_live,
            } = self.cursor_of(chunk[0]);
            let matching = self
                .matching(group, next, view, source, budget)
                .inspect_err(|_| self.end_watches(stream, chunk, WatchRefusal::Corrupt, sink))?;
            cost += matching.cost;
            if let Some(revision) = matching.large_revision {
                self.skip_to(chunk, revision);
                self.wait_for_large_revision(stream, revision, Some(group));
                break;
            }
            cost += self
                .scratch
                .decompression_cache
                .missing_bytes(&matching.events)
                / BYTES_PER_EVENT;
            let decompressed = self
                .scratch
                .decompression_cache
                .decompress(&matching.events)
                .inspect_err(|_| self.end_watches(stream, chunk, WatchRefusal::Corrupt, sink))?;
            let events = &decompressed.events();
            let lag = &self.streams[stream].lag;
            let batch = EventBatch {
                events,
                revision: view.horizon().revision,
                is_complete: matching.through >= view.horizon().revision,
                fragment: self.groups.interest(group).fragment(),
                is_synced: was_live && lag.client_keeps_up(events, chunk.len()),
            };
            self.advance_laggards(stream, chunk, &batch, &matching, sink);
            self.streams[stream]
                .lag
                .record_advance(matching.through + 1 - next);
        }
        Ok(cost)
    }

    fn cursor_of(&self, watch: WatchIndex) -> Cursor {
        let entry = &self.watches[watch];
        Cursor {
            group: entry.group,
            next: entry.next,
            was_live: entry.was_live,
        }
    }

    /// Sends a batch, unless it is empty, to as many laggards as there is space for, and advances
    /// those past its events.
    fn advance_laggards<S: WatchSink<O>>(
        &mut self,
        stream: StreamId,
        laggards: &[WatchIndex],
        batch: &EventBatch<'_>,
        matching: &MatchingEvents<'_>,
        sink: &mut S,
    ) {
        let sent = if batch.events.is_empty() {
            Ok(laggards.len())
        } else {
            sink.next_batch();
            self.send(stream, laggards.iter().copied(), batch, sink)
        };
        match sent {
            Ok(served) => {
                for watch in &laggards[..served] {
                    self.unlink(*watch);
                    if matching.joins_pass {
                        self.place_in_pass(*watch, matching.through + 1);
                    } else {
                        self.place(*watch, matching.through + 1);
                    }
                }
            }
            Err(TooLarge) => self.end_watches(stream, laggards, WatchRefusal::TooLarge, sink),
        }
    }

    /// Returns the events of a source for a group, starting at a revision.
    fn matching<'v, T: TreeRead>(
        &self,
        group: GroupId,
        next: i64,
        view: &View<'v, T>,
        source: EventSource<'_, 'v>,
        budget: usize,
    ) -> Result<MatchingEvents<'v>, Error> {
        let runs = match source {
            EventSource::History(history) | EventSource::Pass(history) => {
                let mut matching = self.matching_history(group, next, view, history, budget)?;
                let is_sparse = matching.events.len() * SPARSE_RATIO < history.events.len();
                // Passes do not read compacted revisions.
                matching.joins_pass = (is_sparse || matches!(source, EventSource::Pass(_)))
                    && matching.through == history.through
                    && history.through >= view.horizon().compacted;
                return Ok(matching);
            }
            EventSource::LargeRevision(runs) => runs,
        };
        let turn = self.config.turn;
        let mut left = turn.events;
        let part = runs.read(view, self.groups.interest(group), 0, &mut left, turn.bytes)?;
        Ok(MatchingEvents {
            cost: turn.events - left + limits::WATCH_SCAN_COST,
            events: part.events,
            through: runs.revision(),
            large_revision: part.next.map(|_| runs.revision()),
            joins_pass: false,
        })
    }

    /// Returns the events of a slice for a group, starting at a revision: as many revisions as
    /// there is space for, but at least one.
    fn matching_history<'v, T: TreeRead>(
        &self,
        group: GroupId,
        next: i64,
        view: &View<'v, T>,
        history: &HistoryRange<'v>,
        budget: usize,
    ) -> Result<MatchingEvents<'v>, Error> {
        let interest = self.groups.interest(group);
        let large_revision_bytes = self.config.turn.large_revision_bytes;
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
            let sent = history::stored_event(view, event, interest.prev_kv())?;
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

    /// Ends laggards of a stream.
    pub(super) fn end_watches<S: WatchSink<O>>(
        &mut self,
        stream: StreamId,
        watches: &[WatchIndex],
        why: WatchRefusal,
        sink: &mut S,
    ) {
        let owner = self.streams[stream].owner;
        for watch in watches {
            // Some may already have ended.
            if let Some(entry) = self.watches.get(*watch) {
                sink.send_canceled(owner, entry.id, entry.next, why);
                self.remove(*watch);
            }
        }
    }
}
