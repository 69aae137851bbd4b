//! The work of one turn: first the head advances, then the laggards, then progress is reported.

use super::decompression::DecompressionCache;
use super::head::Demotion;
use super::registry::Watches;
use super::sink::WatchSink;
use quoin_storage::mvcc::{Error, Horizon, View};
use quoin_storage::tree::TreeRead;

impl<O: Copy> Watches<O> {
    /// Delivers the new events in the root of `view` to the live watches, and reads about `laggard_events` for the others;
    /// returns how many of these it has. If [`Watches::has_work`] returns true afterwards, another turn has to follow.
    /// An error reports damaged data; the watches that would have received it are ended.
    pub fn turn<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        view: &View<'_, T>,
        laggard_events: usize,
        sink: &mut S,
    ) -> Result<usize, Error> {
        self.head.observe(view.horizon().revision);
        self.begin_turn();
        let advanced = self.advance_head(view, sink);
        self.note_head_lag();
        let events = laggard_events.min(self.config.turn.events);
        // The passes and the streams each get at least half, if they have work.
        let for_passes = if self.queue.has_ready() {
            events.div_ceil(2)
        } else {
            events
        };
        let passed = self.advance_passes(view, for_passes, sink);
        let for_streams = events - passed.as_ref().map_or(0, |cost| (events / 2).min(*cost));
        let caught_up = self.catch_up(view, for_streams, sink);
        let sent = self.serve_large_revisions(view, events, sink);
        self.scratch.decompression_cache = DecompressionCache::default();
        self.report_requested_progress(events > 0, sink);
        if self.laggards_wait_only_for_clients() {
            self.backlog.mark_delivered();
        }
        advanced?;
        Ok(passed? + caught_up? + sent?)
    }

    /// Advances the head, and with it the live watches.
    fn advance_head<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        view: &View<'_, T>,
        sink: &mut S,
    ) -> Result<(), Error> {
        let horizon = view.horizon();
        if self.groups.live_watches() == 0 {
            self.skip_unwatched_revisions(horizon.revision);
        }
        let steps_left = self.place_reached(self.config.turn.steps);
        if self.head.revision() >= horizon.revision || self.head.is_cold() {
            return Ok(());
        }
        self.begin_demotion_if_purged(horizon);
        match self.head.demotion() {
            None => self.serve_live(view, sink),
            Some(Demotion::Interested { from }) => self.demote_interested(view, from, steps_left),
            Some(Demotion::All {
                from_slot,
                new_head,
            }) => {
                self.demote_all(from_slot, new_head, steps_left);
                Ok(())
            }
        }
    }

    /// Advances the head without reading events, up to the start of the first watch that is ahead.
    fn skip_unwatched_revisions(&mut self, newest: i64) {
        debug_assert_eq!(
            self.groups.live_watches(),
            0,
            "a live watch would miss these events"
        );
        let last_unwatched = match self.ahead.first_start() {
            Some(start) => newest.min(start - 1),
            None => newest,
        };
        self.head.advance_to(last_unwatched);
    }

    /// If the events after the head were purged, all live watches have missed them. The watches
    /// become laggards, which are ended for that reason.
    fn begin_demotion_if_purged(&mut self, horizon: Horizon) {
        let is_purged = self.head.revision() + 1 < horizon.kept;
        if is_purged && !matches!(self.head.demotion(), Some(Demotion::All { .. })) {
            self.begin_demotion_of_all(horizon.compacted - 1);
        }
    }

    /// Returns whether all laggards, if there are any, wait for clients that do not keep up.
    fn laggards_wait_only_for_clients(&self) -> bool {
        self.queue.is_empty() && self.passes.is_empty() && self.large_revisions.is_empty()
    }
}
