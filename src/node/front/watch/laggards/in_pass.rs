//! Advances the passes: reads each slice of the history once, and looks up which watches its events match.
//!
//! A watch that matches an event becomes a laggard of its stream, receives its events of the slice, and returns
//! to the pass. If it cannot receive them at once, its stream reads for it, so a pass never waits for a client.

use super::delivery::{Delivery, EventSource, PROBES_PER_TURN, serve_within};
use crate::watch::collections::ids::WatchIndex;
use crate::watch::feed::Feed;
use crate::watch::history::{self, HistoryRange, ReadLimits, ReadResult};
use crate::watch::pace::Pace;
use crate::watch::registry::Registry;
use crate::watch::registry::passes::PassId;
use crate::watch::registry::watch::Position;
use crate::watch::sink::{NextRead, Pages, WatchSink};
use quoin_state::limits;
use quoin_storage::mvcc::{Error, Event, Revision};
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

/// The work of one turn for the passes.
pub struct PassReads<'a, 'v, O, T, S> {
    registry: &'a mut Registry<O>,
    pace: &'a mut Pace,
    feed: &'a mut Feed<'v, T, S>,
}

impl<'a, 'v, O: Copy, T: TreeRead, S: WatchSink<O>> PassReads<'a, 'v, O, T, S> {
    pub fn new(
        registry: &'a mut Registry<O>,
        pace: &'a mut Pace,
        feed: &'a mut Feed<'v, T, S>,
    ) -> Self {
        PassReads {
            registry,
            pace,
            feed,
        }
    }

    /// Advances the passes for the cost of about this many events; returns their cost.
    pub fn advance_passes(&mut self, events: usize) -> Result<usize, Error> {
        let read_limits = ReadLimits {
            // A read may take only half of the cost, so that the other half is left to deliver its events.
            events: events.div_ceil(2),
            bytes: limits::WATCH_BYTES_PER_SCAN,
            events_per_revision: self.feed.limits.events,
        };
        let cost = serve_within(events, |left| {
            let Some(pass) = self.registry.next_ready_pass() else {
                return Ok(ControlFlow::Break(()));
            };
            self.advance_pass(pass, read_limits, left)?;
            Ok(ControlFlow::Continue(()))
        });
        self.registry.remove_ended_passes();
        cost
    }

    fn advance_pass(
        &mut self,
        id: PassId,
        read_limits: ReadLimits,
        left: &mut usize,
    ) -> Result<(), Error> {
        let readable = self.feed.view.horizon().compacted..=self.registry.head().revision();
        let pass = &mut self.registry[id];
        let from = pass.position();
        if pass.has_failed() || !readable.contains(&from.main) {
            // The pass cannot read on, so the watches that it has reached leave it. If it is beyond the head, they
            // become live. If its next events are compacted or damaged, their streams read for them, and end them with
            // the reason.
            self.release_reached(id, left);
            return Ok(());
        }
        let next_read = NextRead::History {
            from: from.main,
            events: read_limits.events,
            bytes: read_limits.bytes,
        };
        if pass.may_wait_for_pages() && self.feed.sink.load_pages(next_read) == Pages::Loading {
            pass.wait_for_pages();
            *left = left.saturating_sub(self.feed.limits.events / PROBES_PER_TURN);
            return Ok(());
        }

        let read = match from.sub {
            0 => history::read(&self.feed.view, from.main, read_limits)
                .inspect_err(|_| pass.fail())?,
            _ => ReadResult::LargeRevision(from.main),
        };
        let read_cost = match read {
            ReadResult::HistoryRange(history) => {
                self.pace.record_sizes(&history);
                self.pass_through(id, &history, left)?;
                history.cost()
            }
            ReadResult::LargeRevision(revision) => {
                self.pass_large_revision(id, from.max(Revision::first(revision)), left)
                    .inspect_err(|_| self.registry[id].fail())?;
                0
            }
        };
        // A pass that has reached the head releases its watches at once. Under writes the head advances in every turn,
        // so in the next turn the pass would be behind again, and its watches would never become live.
        if self.registry[id].position().main > self.registry.head().revision() {
            self.release_reached(id, left);
        }
        *left = left.saturating_sub(read_cost + limits::WATCH_SCAN_COST);
        Ok(())
    }

    /// Delivers the events of a slice, as far as the turn lasts.
    fn pass_through(
        &mut self,
        id: PassId,
        history: &HistoryRange<'v>,
        left: &mut usize,
    ) -> Result<(), Error> {
        for event in &history.events {
            self.registry[id].advance_to(Revision::first(event.revision.main));
            loop {
                match self.take_interested(id, event, left) {
                    Lookup::Match(watch) => {
                        *left = left.saturating_sub(self.deliver_from_pass(watch, history)?);
                    }
                    Lookup::NoMatch => break,
                    Lookup::TurnEnded => return Ok(()),
                }
            }
        }
        self.registry[id].advance_to(Revision::first(history.through + 1));
        Ok(())
    }

    /// Examines the changes of a large revision, and leaves the watches that they match to their streams.
    fn pass_large_revision(
        &mut self,
        id: PassId,
        from: Revision,
        left: &mut usize,
    ) -> Result<(), Error> {
        let mut next = Revision::first(from.main + 1);
        let root = self.feed.view;
        root.unpurged_events(from, &mut |event| {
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
        self.registry[id].advance_to(next);
        Ok(())
    }

    /// Finds a watch of a pass that matches an event, and makes it a laggard of its stream.
    fn take_interested(&mut self, id: PassId, event: &Event<'_>, left: &mut usize) -> Lookup {
        let revision = event.revision.main;
        while let Some(watch) = self.registry[id].first_unindexed(revision) {
            if !self.charge_move(watch, left) {
                return Lookup::TurnEnded;
            }
            self.registry.index_in_pass(watch, id);
        }
        let Some(watch) = self.registry[id].first_interested(event, self.registry.groups()) else {
            return Lookup::NoMatch;
        };
        if !self.charge_move(watch, left) {
            return Lookup::TurnEnded;
        }
        self.registry.move_to(watch, revision);
        Lookup::Match(watch)
    }

    /// Delivers a slice to a watch that has just left its pass, unless it would have to wait; returns the cost.
    fn deliver_from_pass(
        &mut self,
        watch: WatchIndex,
        history: &HistoryRange<'v>,
    ) -> Result<usize, Error> {
        let stream = self.registry[watch].stream;
        let entry = &self.registry[stream];
        // The slice may extend beyond the head. A watch that has left the pass for such an event is no laggard any
        // more, and gets the event from the head, so nothing is delivered here.
        let lags = self.registry[watch].position() == Position::Lagging;
        if !lags || entry.is_closed() || entry.is_blocked() || entry.budget(self.feed.sink) == 0 {
            return Ok(0);
        }
        if self.delivery().load_previous_pairs_of(watch, history) == Pages::Loading {
            return Ok(self.feed.limits.events / PROBES_PER_TURN);
        }
        self.pace.record_laggard(self.registry, watch);
        self.delivery()
            .deliver_to_laggards(stream, &mut [watch], EventSource::Pass(history))
    }

    /// Removes the watches that a pass has reached, as far as the turn lasts.
    fn release_reached(&mut self, id: PassId, left: &mut usize) {
        let next = self.registry[id].position().main;
        while let Some(watch) = self.registry[id].first_reached()
            && self.charge_move(watch, left)
        {
            self.registry.move_to(watch, next);
            let stream = self.registry[watch].stream;
            self.registry.wake(stream);
        }
    }

    /// Subtracts the cost of moving a watch; returns `false` if nothing was left.
    fn charge_move(&self, watch: WatchIndex, left: &mut usize) -> bool {
        let has_time = *left > 0;
        *left = left.saturating_sub(self.registry.steps(watch).div_ceil(STEPS_PER_EVENT));
        has_time
    }

    fn delivery(&mut self) -> Delivery<'_, 'v, O, T, S> {
        Delivery::new(self.registry, self.feed)
    }
}
