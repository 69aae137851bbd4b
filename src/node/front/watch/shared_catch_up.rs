//! Advances the passes: reads each slice of the history once, and looks up which watches its events match.
//!
//! A watch that matches an event becomes a laggard of its stream, receives its events of the slice, and returns
//! to the pass. If it cannot receive them at once, its stream reads for it, so a pass never waits for a client.

use super::history::{self, HistoryRange, ReadLimits, ReadResult};
use super::ids::WatchIndex;
use super::laggards::{EventSource, PROBES_PER_TURN};
use super::passes::PassId;
use super::registry::{Position, Watches};
use super::sink::{NextRead, Pages, WatchSink};
use quoin_state::limits;
use quoin_storage::mvcc::{Error, Event, Revision, View};
use quoin_storage::tree::TreeRead;
use std::ops::ControlFlow;

/// Moving watches for this many steps costs as much as reading an event.
const STEPS_PER_EVENT: usize = 4;

/// What a pass has to do about an event.
enum Lookup {
    /// Serve this watch, which has left the pass, and look again.
    Match(WatchIndex),
    /// Go on to the next event.
    NoMatch,
    /// Look again in the next turn.
    TurnEnded,
}

impl<O: Copy> Watches<O> {
    /// Advances the passes for the cost of about this many events; returns their cost.
    pub(super) fn advance_passes<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        view: &View<'_, T>,
        events: usize,
        sink: &mut S,
    ) -> Result<usize, Error> {
        let read_limits = ReadLimits {
            // The other half is for deliveries.
            events: events.div_ceil(2),
            bytes: limits::WATCH_BYTES_PER_SCAN,
            events_per_revision: self.config.turn.events,
        };
        let cost = self.serve_within(events, |watches, left| {
            let Some(pass) = watches.passes.next_ready() else {
                return Ok(ControlFlow::Break(()));
            };
            watches.advance_pass(pass, view, read_limits, sink, left)?;
            Ok(ControlFlow::Continue(()))
        });
        self.passes.remove_ended();
        cost
    }

    fn advance_pass<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        id: PassId,
        view: &View<'_, T>,
        read_limits: ReadLimits,
        sink: &mut S,
        left: &mut usize,
    ) -> Result<(), Error> {
        let pass = &mut self.passes[id];
        let from = pass.position();
        let readable = view.horizon().compacted..=self.head.revision();
        if pass.has_failed() || !readable.contains(&from.main) {
            // The watches become live, or their streams end them with the reason.
            self.release_reached(id, left);
            return Ok(());
        }
        let next_read = NextRead::History {
            from: from.main,
            events: read_limits.events,
            bytes: read_limits.bytes,
        };
        if pass.may_wait_for_pages() && sink.load_pages(next_read) == Pages::Loading {
            pass.wait_for_pages();
            *left = left.saturating_sub(self.config.turn.events / PROBES_PER_TURN);
            return Ok(());
        }

        let read = match from.sub {
            0 => history::read(view, from.main, read_limits).inspect_err(|_| pass.fail())?,
            _ => ReadResult::LargeRevision(from.main),
        };
        let read_cost = match read {
            ReadResult::HistoryRange(history) => {
                self.turns.record_sizes(&history);
                self.pass_through(id, &history, view, sink, left)?;
                history.cost()
            }
            ReadResult::LargeRevision(revision) => {
                self.pass_large_revision(id, from.max(Revision::first(revision)), view, left)
                    .inspect_err(|_| self.passes[id].fail())?;
                0
            }
        };
        // The head advances in every turn under writes, so the watches could not join it in the next one.
        if self.passes[id].position().main > self.head.revision() {
            self.release_reached(id, left);
        }
        *left = left.saturating_sub(read_cost + limits::WATCH_SCAN_COST);
        Ok(())
    }

    /// Delivers the events of a slice, as far as the turn lasts.
    fn pass_through<'v, T: TreeRead, S: WatchSink<O>>(
        &mut self,
        id: PassId,
        history: &HistoryRange<'v>,
        view: &View<'v, T>,
        sink: &mut S,
        left: &mut usize,
    ) -> Result<(), Error> {
        for event in &history.events {
            self.passes[id].advance_to(Revision::first(event.revision.main));
            loop {
                match self.take_interested(id, event, left) {
                    Lookup::Match(watch) => {
                        *left = left
                            .saturating_sub(self.deliver_from_pass(watch, history, view, sink)?);
                    }
                    Lookup::NoMatch => break,
                    Lookup::TurnEnded => return Ok(()),
                }
            }
        }
        self.passes[id].advance_to(Revision::first(history.through + 1));
        Ok(())
    }

    /// Examines the changes of a large revision, and leaves the watches that they match to their streams.
    fn pass_large_revision<T: TreeRead>(
        &mut self,
        id: PassId,
        from: Revision,
        view: &View<'_, T>,
        left: &mut usize,
    ) -> Result<(), Error> {
        let mut next = Revision::first(from.main + 1);
        view.unpurged_events(from, &mut |event| {
            if event.revision.main != from.main {
                return Ok(false);
            }
            loop {
                match self.take_interested(id, event, left) {
                    Lookup::Match(_) => {}
                    Lookup::NoMatch if *left > 0 => {
                        *left -= 1;
                        return Ok(true);
                    }
                    Lookup::NoMatch | Lookup::TurnEnded => {
                        next = event.revision;
                        return Ok(false);
                    }
                }
            }
        })?;
        self.passes[id].advance_to(next);
        Ok(())
    }

    /// Finds a watch of a pass that matches an event, and makes it a laggard of its stream.
    fn take_interested(&mut self, id: PassId, event: &Event<'_>, left: &mut usize) -> Lookup {
        let revision = event.revision.main;
        while let Some(watch) = self.passes[id].ahead.first_reached(revision) {
            if !self.charge_move(watch, left) {
                return Lookup::TurnEnded;
            }
            self.index_in_pass(watch, id);
        }
        let Some(watch) = self.passes[id].first_interested(event, &self.groups) else {
            return Lookup::NoMatch;
        };
        if !self.charge_move(watch, left) {
            return Lookup::TurnEnded;
        }
        self.move_to(watch, revision);
        Lookup::Match(watch)
    }

    /// Delivers a slice to a watch that has just left its pass, unless it would have to wait; returns the cost.
    fn deliver_from_pass<'v, T: TreeRead, S: WatchSink<O>>(
        &mut self,
        watch: WatchIndex,
        history: &HistoryRange<'v>,
        view: &View<'v, T>,
        sink: &mut S,
    ) -> Result<usize, Error> {
        let stream = self.watches[watch].stream;
        let entry = &self.streams[stream];
        // The slice may extend beyond the head, which delivers those events itself.
        let lags = self.watches[watch].position == Position::Lagging;
        if !lags || entry.closed || entry.blocked || entry.budget(sink) == 0 {
            return Ok(0);
        }
        if self.load_previous_pairs_of(watch, history, sink) == Pages::Loading {
            return Ok(self.config.turn.events / PROBES_PER_TURN);
        }
        self.note_lag(watch);
        self.deliver_to_laggards(stream, &mut [watch], view, EventSource::Pass(history), sink)
    }

    /// Removes the watches that a pass has reached, as far as the turn lasts.
    fn release_reached(&mut self, id: PassId, left: &mut usize) {
        let next = self.passes[id].position().main;
        while let Some(watch) = self.passes[id].first_reached()
            && self.charge_move(watch, left)
        {
            self.move_to(watch, next);
            self.wake(self.watches[watch].stream);
        }
    }

    /// Subtracts the cost of moving a watch; returns `false` if nothing was left.
    fn charge_move(&self, watch: WatchIndex, left: &mut usize) -> bool {
        let has_time = *left > 0;
        *left = left.saturating_sub(self.steps(watch).div_ceil(STEPS_PER_EVENT));
        has_time
    }
}
