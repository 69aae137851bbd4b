//! The work of one turn: first the head advances, then the laggards, then progress is reported.

use super::history::{self, HistoryRange, ReadLimits, ReadResult};
use super::registry::{Demotion, Position, Watches};
use super::sink::{EventBatch, NextRead, TooLarge, WatchSink, event_bytes};
use quoin_protocol::api::Event;
use quoin_state::limits;
use quoin_storage::mvcc::{Error, Revision, View};
use quoin_storage::tree::TreeRead;

impl<O: Copy> Watches<O> {
    /// Delivers the new events in the root of `view`, within the limits of a turn. If
    /// [`Watches::has_work`] returns true afterwards, another turn has to follow. An error reports
    /// damaged data; the watches that would have received it are ended.
    pub fn turn<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        view: &View<'_, T>,
        sink: &mut S,
    ) -> Result<(), Error> {
        self.newest_revision = self.newest_revision.max(view.horizon().revision);
        self.begin_turn();
        let advanced = self.advance(view, sink);
        if self.live > 0 && self.head < self.newest_revision {
            self.note_lag(self.head);
        }
        let caught_up = self.catch_up(view, sink);
        let sent = self.serve_large_revisions(view, sink);
        self.report_requested_progress(sink);
        if self.queue.is_empty() && self.cold.is_empty() && self.large_revisions.is_empty() {
            // The remaining laggards do not count here, because they wait for clients that do not
            // keep up.
            self.undelivered = i64::MAX;
        }
        advanced.and(caught_up).and(sent)
    }

    /// Advances the head, and with it the live watches.
    fn advance<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        view: &View<'_, T>,
        sink: &mut S,
    ) -> Result<(), Error> {
        let horizon = view.horizon();
        if self.live == 0 {
            // With no live watch, the head can advance to the start of the first watch that is
            // ahead.
            self.demotion = None;
            let first = self.ahead.first_key_value();
            let before = first.map_or(i64::MAX, |(next, _)| next - 1);
            self.head = self.head.max(horizon.revision.min(before));
        }
        let steps = self.place_reached(self.config.turn.steps);
        if self.head >= horizon.revision || self.is_head_cold {
            return Ok(());
        }
        let overtaken = self.head + 1 < horizon.kept;
        if overtaken && !matches!(self.demotion, Some(Demotion::All(..))) {
            // The next events were purged, so all live watches have missed them. The watches become
            // laggards, which are ended for that reason.
            self.demotion = Some(Demotion::All(0, horizon.compacted - 1));
        }
        match self.demotion {
            None => self.serve_live(view, sink),
            Some(Demotion::Interested(from)) => self.demote_interested(view, from, steps),
            Some(Demotion::All(from, head)) => {
                self.demote_all(from, head, steps);
                Ok(())
            }
        }
    }

    fn serve_live<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        view: &View<'_, T>,
        sink: &mut S,
    ) -> Result<(), Error> {
        let read_limits = ReadLimits {
            events: self.config.turn.events,
            bytes: self.config.turn.bytes,
            revision: self.config.turn.events,
        };
        match history::read(view, self.head + 1, read_limits) {
            Ok(ReadResult::HistoryRange(history)) => self.deliver(view, history, sink),
            Ok(ReadResult::LargeRevision(at)) => {
                self.begin_demotion(at);
                Ok(())
            }
            Err(error) => {
                // The damage hides which watches match these events. So all become laggards, and
                // those that then reach the damaged data are cancelled.
                self.demotion = Some(Demotion::All(0, view.horizon().revision));
                Err(error)
            }
        }
    }

    /// Starts to demote the watches that match this revision, because its events cannot all be
    /// delivered in one turn.
    fn begin_demotion(&mut self, revision: i64) {
        self.head = revision - 1;
        self.demotion = Some(Demotion::Interested(Revision::first(revision)));
    }

    /// Turns live watches into laggards if they match an event of one revision, starting at the
    /// event `from`.
    fn demote_interested<T: TreeRead>(
        &mut self,
        view: &View<'_, T>,
        from: Revision,
        mut steps: usize,
    ) -> Result<(), Error> {
        let revision = from.main;
        let mut rest = None;
        let mut some = Vec::new();
        let read = view.unpurged_events(from, &mut |event| {
            if event.revision.main != revision {
                return Ok(false);
            }
            if steps == 0 {
                rest = Some(event.revision);
                return Ok(false);
            }
            loop {
                // Watches that are already laggards are no longer found.
                some.clear();
                let all = self
                    .groups
                    .visit_interested(event.key, event.tombstone, &mut |group| {
                        some.push(group);
                        some.len() < 64
                    });
                for group in &some {
                    while let Some(watch) = self.groups.live(*group).first() {
                        if steps == 0 {
                            rest = Some(event.revision);
                            return Ok(false);
                        }
                        steps = steps.saturating_sub(self.steps(watch));
                        self.move_to(watch, revision);
                    }
                }
                if all {
                    break;
                }
            }
            steps = steps.saturating_sub(2);
            Ok(true)
        });
        if read.is_err() {
            self.demotion = Some(Demotion::All(0, view.horizon().revision));
            return read;
        }
        self.demotion = rest.map(Demotion::Interested);
        if rest.is_none() {
            self.head = revision;
        }
        Ok(())
    }

    /// Turns all live watches into laggards, starting at the index `from`. Then sets the head to
    /// `head`.
    fn demote_all(&mut self, from: usize, head: i64, mut steps: usize) {
        let next = self.head + 1;
        for at in from..self.watches.capacity() {
            if steps == 0 {
                self.demotion = Some(Demotion::All(at, head));
                return;
            }
            steps -= 1;
            let watch = self.watches.get(at);
            if watch.is_some_and(|watch| watch.position == Position::Live) {
                let watch = at as u32;
                steps = steps.saturating_sub(self.steps(watch));
                self.move_to(watch, next);
            }
        }
        self.demotion = None;
        self.head = self.head.max(head);
    }

    /// Delivers a slice of events to the live watches, or as much of it as one turn may deliver.
    fn deliver<'v, T: TreeRead, S: WatchSink<O>>(
        &mut self,
        view: &View<'v, T>,
        history: HistoryRange<'v>,
        sink: &mut S,
    ) -> Result<(), Error> {
        let HistoryRange {
            mut events,
            mut through,
            ..
        } = history;
        let mut deliveries: Vec<(u32, u32)> = Vec::new();
        loop {
            deliveries.clear();
            let each = events.iter().map(|event| (event.key, event.tombstone));
            let all = self.groups.visit_interested_batch(each, &mut |group, at| {
                deliveries.push((group, at));
                deliveries.len() < self.config.turn.pairs
            });
            // Sort by group; the sort is stable, so the events of each group stay in order.
            deliveries.sort_by_key(|(group, _)| *group);
            let groups = deliveries.chunk_by(|a, b| a.0 == b.0);
            let watches: usize = groups.map(|of| self.groups.live_count(of[0].0)).sum();
            if all && watches <= self.config.turn.watches {
                break;
            }
            let first = events[0].revision.main;
            let one = events.partition_point(|event| event.revision.main == first);
            if one == events.len() {
                self.begin_demotion(first);
                return Ok(());
            }
            events.truncate(one);
            through = first;
        }
        let previous = || {
            let wanted =
                (deliveries.iter()).filter(|(group, _)| self.groups.interest(*group).prev_kv());
            history::previous(wanted.map(|(_, at)| &events[*at as usize]))
        };
        if self.head_waits < limits::LOADS_PER_HEAD && sink.must_wait(NextRead::Events(&previous)) {
            (self.is_head_cold, self.head_waits) = (true, self.head_waits + 1);
            return Ok(());
        }
        self.head_waits = 0;
        assert!(through > self.head, "the head only advances");
        self.head = through;
        let mut result = Ok(());
        let mut batch: Vec<Event<'v>> = Vec::new();
        for deliveries in deliveries.chunk_by(|a, b| a.0 == b.0) {
            let group = deliveries[0].0;
            let prev_kv = self.groups.interest(group).prev_kv();
            batch.clear();
            let events = deliveries.iter().map(|(_, at)| &events[*at as usize]);
            let read = events.clone().try_for_each(|event| {
                batch.push(history::api_event(view, event, prev_kv)?);
                Ok(())
            });
            match read {
                Ok(()) => self.deliver_to_group(group, &batch, sink),
                Err(error) => {
                    // As laggards, the group's watches will read the damaged data again and be
                    // ended.
                    let first = events.clone().next().map_or(through, |e| e.revision.main);
                    while let Some(watch) = self.groups.live(group).first() {
                        self.move_to(watch, first);
                    }
                    result = Err(error);
                }
            }
        }
        result
    }

    /// Delivers events, at least one, to the live watches of a group.
    fn deliver_to_group<S: WatchSink<O>>(
        &mut self,
        group: u32,
        events: &[Event<'_>],
        sink: &mut S,
    ) {
        let mut members = std::mem::take(&mut self.members);
        members.clear();
        let mut at = self.groups.live(group).first();
        while let Some(watch) = at {
            members.push((self.watch(watch).stream, watch));
            at = self.after(watch);
        }
        members.sort_by_key(|(stream, _)| *stream);
        let (first, last) = (&events[0], &events[events.len() - 1]);
        let batch = EventBatch {
            events,
            revision: last.kv.mod_revision,
            fragment: self.groups.interest(group).fragment(),
        };
        let bytes = events.iter().map(event_bytes).sum();
        sink.next_batch();
        for members in members.chunk_by(|a, b| a.0 == b.0) {
            let stream = self.stream(members[0].0);
            if stream.closed {
                continue;
            }
            let sent = match sink.budget(stream.owner) {
                0 => 0,
                budget if budget < bytes => 0,
                // If the events are too large for a message, the watches become laggards. The
                // delivery to laggards then ends them for that reason.
                _ => self.send(members, &batch, sink).unwrap_or(0),
            };
            // The others get these events as laggards when there is space in their output.
            for (_, watch) in &members[sent..] {
                self.move_to(*watch, first.kv.mod_revision);
            }
        }
        self.members = members;
    }

    /// Sends events to the first of these watches of a stream, and to as many others as the output
    /// has space for; returns how many watches received them.
    pub(super) fn send<S: WatchSink<O>>(
        &mut self,
        members: &[(u32, u32)],
        batch: &EventBatch<'_>,
        sink: &mut S,
    ) -> Result<usize, TooLarge> {
        let owner = self.stream(members[0].0).owner;
        let mut ids = std::mem::take(&mut self.message_ids);
        ids.clear();
        for (_, watch) in members {
            let entry = &mut self.watches[*watch as usize];
            entry.idle = false;
            ids.push(entry.id);
        }
        let sent = sink.send_events(owner, &ids, batch);
        self.message_ids = ids;
        sent
    }
}
