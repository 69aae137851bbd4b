//! Serves lagging watches, one stream after the other, in slices, until they have reached the head.

use super::history::{self, HistoryRange, ReadLimits, ReadResult};
use super::registry::{StreamId, Watches};
use super::runs::SortedRuns;
use super::sink::{EventBatch, NextRead, TooLarge, WatchSink, event_bytes};
use quoin_protocol::api::{Event, WatchRefusal};
use quoin_state::limits;
use quoin_storage::mvcc::{Error, Horizon, View};
use quoin_storage::tree::TreeRead;

/// The source of the events for laggards.
#[derive(Clone, Copy)]
pub(super) enum EventSource<'s, 'v> {
    /// A slice of the history, read once for all laggards of a stream.
    History(&'s HistoryRange<'v>),
    /// One revision, searched by key for each interest.
    LargeRevision(&'s SortedRuns),
}

/// The events that laggards with the same interest receive from a source.
struct MatchingEvents<'v> {
    /// How much the read of these events counts towards the turn's limit on events.
    cost: usize,
    events: Vec<Event<'v>>,
    /// The revision up to which the laggards are served after these events.
    through: i64,
    /// The first matching revision, if it is too large to be delivered in one turn.
    large_revision: Option<i64>,
}

impl<O: Copy> Watches<O> {
    /// Calls `serve_next`, which serves one stream, until the laggards have received as many events
    /// as one turn may deliver, or until it returns `false`.
    pub(super) fn serve_streams(
        &mut self,
        mut serve_next: impl FnMut(&mut Self, &mut usize) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let mut left = self.config.turn.events;
        while left > 0 && serve_next(self, &mut left)? {}
        Ok(())
    }

    /// Serves the streams whose laggards can continue, one after the other.
    pub(super) fn catch_up<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        view: &View<'_, T>,
        sink: &mut S,
    ) -> Result<(), Error> {
        self.serve_streams(|watches, left| watches.catch_up_next(view, sink, left))
    }

    /// Serves the next stream; returns `false` if there is none.
    fn catch_up_next<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        view: &View<'_, T>,
        sink: &mut S,
        left: &mut usize,
    ) -> Result<bool, Error> {
        let Some(stream) = self.queue.pop_front() else {
            return Ok(false);
        };
        *left -= 1;
        // The stream may have ended, and its number may have been reused.
        let entry = self.streams.get_mut(stream as usize);
        let Some(entry) = entry.filter(|entry| entry.queued && !entry.closed) else {
            return Ok(true);
        };
        entry.queued = false;
        if entry.blocked {
            return Ok(true);
        }
        let budget = sink.budget(entry.owner);
        if budget == 0 {
            // [`Watches::wake`] continues the stream when there is space.
            return Ok(true);
        }
        let read_limits = ReadLimits {
            events: *left,
            bytes: budget.min(limits::WATCH_BYTES_PER_SCAN),
            revision: self.config.turn.events,
        };
        let cost = self.catch_up_stream(stream, view, sink, read_limits);
        self.wake(StreamId(stream));
        // A read has a cost even if it finds nothing.
        *left = left.saturating_sub(cost? + limits::WATCH_SCAN_COST);
        Ok(true)
    }

    /// Reads events for some laggards of a stream; returns the cost within the turn, in events.
    fn catch_up_stream<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        stream: u32,
        view: &View<'_, T>,
        sink: &mut S,
        read_limits: ReadLimits,
    ) -> Result<usize, Error> {
        let mut laggards = self.next_laggards(stream, view.horizon(), sink);
        let Some(from) = laggards.first().map(|watch| self.watch(*watch).next) else {
            return Ok(limits::WATCH_LAGGARDS_PER_SCAN);
        };
        self.note_lag(from - 1);
        let waits = std::mem::take(&mut self.streams[stream as usize].waits);
        let may_wait = waits < limits::LOADS_PER_LAGGARD;
        if may_wait
            && sink.must_wait(NextRead::History(
                from,
                (read_limits.events, read_limits.bytes),
            ))
        {
            return Ok(self.wait_for_pages(stream, waits + 1));
        }
        let read = if self.searchable_revision() == Some(from) {
            Ok(ReadResult::LargeRevision(from))
        } else {
            history::read(view, from, read_limits)
        };
        match read {
            Ok(ReadResult::HistoryRange(history)) => {
                let interest = self.groups.interest(self.watch(laggards[0]).group);
                let previous = || {
                    let events = history.events.iter();
                    history::previous(
                        events.filter(|at| interest.matches_event(at.key, at.tombstone)),
                    )
                };
                if may_wait && interest.prev_kv() && sink.must_wait(NextRead::Events(&previous)) {
                    return Ok(self.wait_for_pages(stream, waits + 1));
                }
                // Laggards that are further ahead wait until the others have reached them.
                laggards.retain(|watch| {
                    let next = self.watch(*watch).next;
                    (from..=history.through + 1).contains(&next)
                });
                // Large events cost as much as the same number of bytes in small ones.
                const USUAL: usize = limits::WATCH_BYTES_PER_TURN / limits::WATCH_EVENTS_PER_TURN;
                let cost = history.events.len().max(history.bytes / USUAL);
                let source = EventSource::History(&history);
                Ok(cost + self.deliver_to_laggards(stream, &mut laggards, view, source, sink)?)
            }
            Ok(ReadResult::LargeRevision(at)) => {
                // The revisions from `from` up to the large one have no events, so the watches skip
                // them.
                laggards.retain(|watch| (from..=at).contains(&self.watch(*watch).next));
                for watch in &laggards {
                    self.watches[*watch as usize].next = at;
                }
                if self.searchable_revision() == Some(at) {
                    return self.deliver_from_runs(stream, &mut laggards, view, sink);
                }
                self.wait_for_large_revision(stream, at, None);
                Ok(self.config.turn.events)
            }
            Err(error) => {
                self.end_watches(stream, &laggards, WatchRefusal::Corrupt, sink);
                Err(error)
            }
        }
    }

    /// Sets a stream aside until [`Watches::pages_loaded`]; returns the cost of the probe, in events.
    fn wait_for_pages(&mut self, stream: u32, waits: u8) -> usize {
        let entry = &mut self.streams[stream as usize];
        (entry.queued, entry.waits) = (true, waits);
        self.cold.push(stream);
        self.config.turn.events / 4
    }

    /// Returns the next laggards of a stream, and ends those whose next events were compacted. A
    /// watch that has been live may still read compacted events until they are purged.
    pub(super) fn next_laggards<S: WatchSink<O>>(
        &mut self,
        stream: u32,
        horizon: Horizon,
        sink: &mut S,
    ) -> Vec<u32> {
        let owner = self.stream(stream).owner;
        let mut taken = Vec::new();
        let mut at = self.stream(stream).laggards.first();
        for _ in 0..limits::WATCH_LAGGARDS_PER_SCAN {
            let Some(watch) = at else { break };
            at = self.after(watch);
            let entry = self.watch(watch);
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
        stream: u32,
        laggards: &mut [u32],
        view: &View<'v, T>,
        source: EventSource<'_, 'v>,
        sink: &mut S,
    ) -> Result<usize, Error> {
        let sort_key = |watches: &Watches<O>, watch: u32| {
            let entry = watches.watch(watch);
            (entry.group, entry.next)
        };
        laggards.sort_by_key(|watch| sort_key(self, *watch));
        let chunks: Vec<&[u32]> = laggards
            .chunk_by(|a, b| sort_key(self, *a) == sort_key(self, *b))
            .collect();
        let owner = self.stream(stream).owner;
        let mut cost = 0;
        for chunk in chunks {
            let budget = sink.budget(owner);
            if budget == 0 || cost >= self.config.turn.events {
                break;
            }
            let (group, next) = sort_key(self, chunk[0]);
            let matching = match self.matching(group, next, view, source, budget) {
                Ok(matching) => matching,
                Err(error) => {
                    self.end_watches(stream, chunk, WatchRefusal::Corrupt, sink);
                    return Err(error);
                }
            };
            cost += matching.cost;
            if let Some(revision) = matching.large_revision {
                for watch in chunk {
                    self.watches[*watch as usize].next = revision;
                }
                self.wait_for_large_revision(stream, revision, Some(group));
                break;
            }
            let mut sent = chunk.len();
            if !matching.events.is_empty() {
                let members: Vec<_> = chunk.iter().map(|watch| (stream, *watch)).collect();
                let batch = EventBatch {
                    events: &matching.events,
                    revision: view.horizon().revision,
                    fragment: self.groups.interest(group).fragment(),
                };
                sink.next_batch();
                match self.send(&members, &batch, sink) {
                    Ok(count) => sent = count,
                    Err(TooLarge) => {
                        self.end_watches(stream, chunk, WatchRefusal::TooLarge, sink);
                        continue;
                    }
                }
            }
            for watch in &chunk[..sent] {
                self.move_to(*watch, matching.through + 1);
            }
        }
        Ok(cost)
    }

    /// Returns the events of a source for a group, starting at a revision.
    fn matching<'v, T: TreeRead>(
        &self,
        group: u32,
        next: i64,
        view: &View<'v, T>,
        source: EventSource<'_, 'v>,
        budget: usize,
    ) -> Result<MatchingEvents<'v>, Error> {
        let runs = match source {
            EventSource::History(history) => {
                return self.matching_history(group, next, view, history, budget);
            }
            EventSource::LargeRevision(runs) => runs,
        };
        let turn = self.config.turn;
        let mut left = turn.events;
        let part = runs.read(view, self.groups.interest(group), 0, &mut left, turn.bytes)?;
        Ok(MatchingEvents {
            cost: turn.events - left + limits::WATCH_SCAN_COST,
            events: part.events,
            through: runs.revision,
            large_revision: part.next.map(|_| runs.revision),
        })
    }

    /// Returns the events of a slice for a group, starting at a revision: as many revisions as
    /// there is space for, but at least one.
    fn matching_history<'v, T: TreeRead>(
        &self,
        group: u32,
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
        };
        let (mut bytes, mut last) = (0, 0);
        for event in &history.events {
            let at = event.revision.main;
            if at < next || !interest.matches_event(event.key, event.tombstone) {
                continue;
            }
            let sent = history::api_event(view, event, interest.prev_kv())?;
            if matching
                .events
                .last()
                .is_none_or(|before| before.kv.mod_revision != at)
            {
                last = matching.events.len();
            }
            bytes += event_bytes(&sent);
            if last > 0 && bytes > budget.min(large_revision_bytes) {
                // Stop before this revision.
                matching.events.truncate(last);
                matching.through = at - 1;
                break;
            }
            if bytes > large_revision_bytes && !matching.events.is_empty() {
                matching.large_revision = Some(at);
                break;
            }
            matching.events.push(sent);
        }
        matching.cost = history.events.len() / 64 + matching.events.len();
        Ok(matching)
    }

    /// Ends laggards of a stream.
    pub(super) fn end_watches<S: WatchSink<O>>(
        &mut self,
        stream: u32,
        watches: &[u32],
        why: WatchRefusal,
        sink: &mut S,
    ) {
        let owner = self.stream(stream).owner;
        for watch in watches {
            // Some may already have ended.
            if let Some(entry) = self.watches.get(*watch as usize) {
                sink.send_canceled(owner, entry.id, why);
                self.remove(*watch);
            }
        }
    }
}
