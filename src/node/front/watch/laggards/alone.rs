//! Serves the laggards that are in no pass: each stream reads slices of the history at the pace of its client.

use super::chunked_delivery;
use super::delivery::{Delivery, EventSource, PROBES_PER_TURN, serve_within};
use super::prepared::PreparedRevision;
use crate::watch::collections::ids::{StreamId, WatchIndex};
use crate::watch::feed::Feed;
use crate::watch::history::{self, HistoryRange, ReadLimits, ReadResult};
use crate::watch::pace::Pace;
use crate::watch::registry::Registry;
use crate::watch::sink::{NextRead, Pages, WatchSink};
use quoin_protocol::api::WatchRefusal;
use quoin_state::limits;
use quoin_storage::mvcc::Error;
use quoin_storage::tree::TreeRead;
use std::ops::ControlFlow;

/// The work of one turn for the laggards that have a cursor of their own.
pub struct OwnReads<'a, 'v, O, T, S> {
    registry: &'a mut Registry<O>,
    pace: &'a mut Pace,
    prepared: &'a mut PreparedRevision,
    feed: &'a mut Feed<'v, T, S>,
}

impl<'a, 'v, O: Copy, T: TreeRead, S: WatchSink<O>> OwnReads<'a, 'v, O, T, S> {
    pub fn new(
        registry: &'a mut Registry<O>,
        pace: &'a mut Pace,
        prepared: &'a mut PreparedRevision,
        feed: &'a mut Feed<'v, T, S>,
    ) -> Self {
        OwnReads {
            registry,
            pace,
            prepared,
            feed,
        }
    }

    /// Serves the streams whose laggards can continue, one after the other.
    pub fn catch_up(&mut self, events: usize) -> Result<usize, Error> {
        serve_within(events, |left| self.catch_up_next(left))
    }

    /// Serves the next stream; breaks if there is none.
    fn catch_up_next(&mut self, left: &mut usize) -> Result<ControlFlow<()>, Error> {
        let Some(ready) = self.registry.streams_mut().pop_ready() else {
            return Ok(ControlFlow::Break(()));
        };
        *left -= 1;
        if let Some(stream) = ready {
            *left = left.saturating_sub(self.catch_up_stream(stream, *left)?);
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Serves a stream if its client keeps up, and queues it again if laggards remain; returns the
    /// cost within the turn, in events.
    fn catch_up_stream(&mut self, stream: StreamId, events_left: usize) -> Result<usize, Error> {
        let owner = self.registry[stream].owner;
        let budget = self.feed.sink.budget(owner);
        if budget == 0 {
            let unread_at = self
                .feed
                .sink
                .has_unread(owner)
                .then(|| self.registry.head().newest_revision());
            let turn = self.registry.turn();
            self.registry[stream].lag.record_full(turn, unread_at);
            // `Registry::wake` continues the stream when there is space.
            return Ok(0);
        }
        let read_limits = ReadLimits {
            events: events_left,
            bytes: budget.min(limits::WATCH_BYTES_PER_SCAN),
            events_per_revision: self.feed.limits.events,
        };
        let cost = if self.registry[stream].chunked_delivery().is_some() {
            chunked_delivery::send_next_part(self.registry, self.feed, stream, read_limits.bytes)
                .inspect_err(|_| self.feed.sink.abort_chunked_delivery(owner))
        } else {
            self.read_for_laggards(stream, read_limits)
        };
        self.registry.wake(stream);
        // A read has a cost even if it finds nothing.
        Ok(cost? + limits::WATCH_SCAN_COST)
    }

    /// Reads events for some laggards of a stream; returns the cost within the turn, in events.
    fn read_for_laggards(
        &mut self,
        stream: StreamId,
        read_limits: ReadLimits,
    ) -> Result<usize, Error> {
        let laggards = self.delivery().next_laggards(stream);
        let Some(from) = laggards.first().map(|watch| self.registry[*watch].next) else {
            return Ok(limits::WATCH_LAGGARDS_PER_SCAN);
        };
        self.pace.record_laggard(self.registry, laggards[0]);
        let waits = self.registry[stream].take_waits();
        let may_wait = waits < limits::LOADS_PER_LAGGARD;
        let next_read = NextRead::History {
            from,
            events: read_limits.events,
            bytes: read_limits.bytes,
        };
        if may_wait && self.feed.sink.load_pages(next_read) == Pages::Loading {
            return Ok(self.wait_for_pages(stream, waits + 1));
        }
        let read = if self.prepared.searchable(from).is_some() {
            Ok(ReadResult::LargeRevision(from))
        } else {
            history::read(&self.feed.view, from, read_limits)
        };
        match read {
            Ok(ReadResult::HistoryRange(history)) => {
                self.pace.record_sizes(&history);
                if may_wait
                    && self
                        .delivery()
                        .load_previous_pairs_of(laggards[0], &history)
                        == Pages::Loading
                {
                    return Ok(self.wait_for_pages(stream, waits + 1));
                }
                self.catch_up_through(&history, stream, laggards)
            }
            Ok(ReadResult::LargeRevision(revision)) => {
                self.catch_up_to_large_revision(revision, stream, laggards)
            }
            Err(error) => {
                self.delivery()
                    .end_watches(stream, &laggards, WatchRefusal::Corrupt);
                Err(error)
            }
        }
    }

    /// Delivers a range that was read for the first laggard; returns the cost within the turn, in
    /// events.
    fn catch_up_through(
        &mut self,
        history: &HistoryRange<'v>,
        stream: StreamId,
        mut laggards: Vec<WatchIndex>,
    ) -> Result<usize, Error> {
        // Laggards that are further ahead wait until the others have reached them.
        let served = self.registry[laggards[0]].next..=history.through + 1;
        laggards.retain(|watch| served.contains(&self.registry[*watch].next));
        let source = EventSource::History(history);
        Ok(history.cost()
            + self
                .delivery()
                .deliver_to_laggards(stream, &mut laggards, source)?)
    }

    /// Delivers the large revision that the first laggard needs next, or lets the stream wait for
    /// it; returns the cost within the turn, in events.
    fn catch_up_to_large_revision(
        &mut self,
        revision: i64,
        stream: StreamId,
        mut laggards: Vec<WatchIndex>,
    ) -> Result<usize, Error> {
        // The read found no events between the first laggard's cursor and the large revision, so the laggards in
        // between can skip to that revision without missing any.
        let served = self.registry[laggards[0]].next..=revision;
        laggards.retain(|watch| served.contains(&self.registry[*watch].next));
        self.delivery().skip_to(&laggards, revision);
        if let Some(segments) = self.prepared.searchable(revision) {
            let source = EventSource::LargeRevision(&segments);
            return self
                .delivery()
                .deliver_to_laggards(stream, &mut laggards, source);
        }
        self.registry
            .streams_mut()
            .wait_for_large_revision(stream, revision, None);
        Ok(self.feed.limits.events)
    }

    /// Sets a stream aside until its pages are loaded; returns the cost of the probe, in events.
    fn wait_for_pages(&mut self, stream: StreamId, waits: u8) -> usize {
        self.registry.streams_mut().wait_for_pages(stream, waits);
        self.feed.limits.events / PROBES_PER_TURN
    }

    fn delivery(&mut self) -> Delivery<'_, 'v, O, T, S> {
        Delivery::new(self.registry, self.feed)
    }
}
