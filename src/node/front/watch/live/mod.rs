//! Delivers the events after the head to the live watches, and advances the head past them.

mod demotion;
pub mod sleep;

use super::collections::ids::GroupId;
use super::feed::{Feed, Recipient};
use super::history::decompression::StoredEvent;
use super::history::{self, HistoryRange, ReadLimits, ReadResult};
use super::pace::Pace;
use super::registry::Registry;
use super::registry::head::Demotion;
use super::sink::{EventBatch, NextRead, Pages, WatchSink};
use quoin_storage::mvcc::{self, Error};
use quoin_storage::tree::TreeRead;
use std::ops::ControlFlow;

/// An event that the live watches of a group have to receive.
#[derive(Debug, Clone, Copy)]
struct Delivery {
    group: GroupId,
    /// The index of the event among those of the turn, which are few enough for a `u32`.
    event_index: u32,
}

impl Delivery {
    fn event<'e, 'v>(&self, events: &'e [mvcc::Event<'v>]) -> &'e mvcc::Event<'v> {
        &events[self.event_index as usize]
    }
}

/// The deliveries of a turn, sorted by group, and within a group by event.
struct Deliveries(Vec<Delivery>);

impl Deliveries {
    /// Sorts deliveries, in which the events of each group must be in order already.
    fn new(mut deliveries: Vec<Delivery>) -> Deliveries {
        // The sort is stable, so the events of each group stay in order.
        deliveries.sort_by_key(|delivery| delivery.group);
        debug_assert!(
            deliveries.is_sorted_by_key(|delivery| (delivery.group, delivery.event_index))
        );
        Deliveries(deliveries)
    }

    fn iter(&self) -> impl Iterator<Item = &Delivery> {
        self.0.iter()
    }

    /// Returns each group with its deliveries, of which there is at least one.
    fn by_group(&self) -> impl Iterator<Item = (GroupId, &[Delivery])> {
        let chunks = self.0.chunk_by(|a, b| a.group == b.group);
        chunks.map(|deliveries| (deliveries[0].group, deliveries))
    }
}

/// The work of one turn for the live watches.
pub struct LiveDelivery<'a, 'v, O, T, S> {
    registry: &'a mut Registry<O>,
    pace: &'a mut Pace,
    feed: &'a mut Feed<'v, T, S>,
}

impl<'a, 'v, O: Copy, T: TreeRead, S: WatchSink<O>> LiveDelivery<'a, 'v, O, T, S> {
    pub fn new(
        registry: &'a mut Registry<O>,
        pace: &'a mut Pace,
        feed: &'a mut Feed<'v, T, S>,
    ) -> Self {
        LiveDelivery {
            registry,
            pace,
            feed,
        }
    }

    /// Advances the head, and with it the live watches.
    pub fn advance_head(&mut self) -> Result<(), Error> {
        let horizon = self.feed.view.horizon();
        if self.registry.groups().live_watches() == 0 {
            self.skip_unwatched_revisions(horizon.revision);
        }
        let steps_left = self.registry.place_reached(self.feed.limits.steps);
        if self.registry.head().revision() >= horizon.revision || self.registry.head().is_cold() {
            return Ok(());
        }
        demotion::begin_if_purged(self.registry, horizon);
        match self.registry.head().demotion() {
            None => self.serve_live(),
            Some(Demotion::Interested { from }) => {
                demotion::demote_interested(self.registry, &self.feed.view, from, steps_left)
            }
            Some(Demotion::All {
                from_slot,
                new_head,
            }) => {
                demotion::demote_all(self.registry, from_slot, new_head, steps_left);
                Ok(())
            }
        }
    }

    /// Advances the head without reading events, up to the start of the first watch that is ahead.
    fn skip_unwatched_revisions(&mut self, newest: i64) {
        debug_assert_eq!(
            self.registry.groups().live_watches(),
            0,
            "a live watch would miss these events"
        );
        let last_unwatched = match self.registry.first_start_ahead() {
            Some(start) => newest.min(start - 1),
            None => newest,
        };
        self.registry.head_mut().advance_to(last_unwatched);
    }

    /// Reads the events after the head, and delivers them or starts a demotion.
    fn serve_live(&mut self) -> Result<(), Error> {
        let read_limits = ReadLimits {
            events: self.feed.limits.events,
            bytes: self.feed.limits.bytes,
            events_per_revision: self.feed.limits.events,
        };
        match history::read(
            &self.feed.view,
            self.registry.head().revision() + 1,
            read_limits,
        ) {
            Ok(ReadResult::HistoryRange(history)) => {
                self.pace.record_sizes(&history);
                self.serve_range(history)
            }
            Ok(ReadResult::LargeRevision(revision)) => {
                demotion::begin_of_interested(self.registry, revision);
                Ok(())
            }
            Err(error) => {
                // The damage hides which watches match these events. So all become laggards, and
                // those that then reach the damaged data are cancelled.
                demotion::begin_of_all(self.registry, self.feed.view.horizon().revision);
                Err(error)
            }
        }
    }

    /// Advances the live watches through a range, or as much of it as one turn may deliver.
    fn serve_range(&mut self, mut history: HistoryRange<'v>) -> Result<(), Error> {
        let Some(deliveries) = self.fit_into_turn(&mut history) else {
            demotion::begin_of_interested(self.registry, history.first_revision());
            return Ok(());
        };
        if self.load_previous_pairs(&deliveries, &history.events) == Pages::Loading {
            self.registry.head_mut().wait_for_pages();
            return Ok(());
        }
        assert!(
            history.through > self.registry.head().revision(),
            "the head only advances"
        );
        self.registry.head_mut().advance_to(history.through);
        self.deliver(&deliveries, &history.events)
    }

    /// Returns the deliveries of a range. If they are too many for a turn, shortens the range to its
    /// first revision; returns `None` if that does not help.
    fn fit_into_turn(&self, history: &mut HistoryRange<'_>) -> Option<Deliveries> {
        if let Some(deliveries) = self.find_deliveries(&history.events) {
            return Some(deliveries);
        }
        if history.is_single_revision() {
            return None;
        }
        history.keep_first_revision();
        self.find_deliveries(&history.events)
    }

    /// Matches events with groups; returns `None` if the deliveries are too many for a turn.
    fn find_deliveries(&self, events: &[mvcc::Event<'_>]) -> Option<Deliveries> {
        let mut found = Vec::new();
        let search = self
            .registry
            .groups()
            .visit_interested_batch(events, &mut |group, at| {
                found.push(Delivery {
                    group,
                    event_index: at as u32,
                });
                if found.len() < self.feed.limits.pairs {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            });
        if search.is_break() {
            return None;
        }
        let deliveries = Deliveries::new(found);
        (self.count_recipients(&deliveries) <= self.feed.limits.watches).then_some(deliveries)
    }

    fn count_recipients(&self, deliveries: &Deliveries) -> usize {
        deliveries
            .by_group()
            .map(|(group, _)| self.registry.groups().live_count(group))
            .sum()
    }

    /// Starts to load the previous pairs that the deliveries need, unless the head has waited too
    /// often already.
    fn load_previous_pairs(
        &mut self,
        deliveries: &Deliveries,
        events: &[mvcc::Event<'_>],
    ) -> Pages {
        if !self.registry.head().may_wait_for_pages() {
            return Pages::Readable;
        }
        let list_previous = || {
            let needs_previous =
                |delivery: &&Delivery| self.registry.groups().interest(delivery.group).prev_kv();
            let needing = deliveries.iter().filter(needs_previous);
            history::previous(needing.map(|delivery| delivery.event(events)))
        };
        self.feed.sink.load_pages(NextRead::Events(&list_previous))
    }

    /// Carries out deliveries, group by group. Damaged data affects only the groups that need it.
    fn deliver(
        &mut self,
        deliveries: &Deliveries,
        events: &[mvcc::Event<'v>],
    ) -> Result<(), Error> {
        let mut result = Ok(());
        let mut stored = Vec::new();
        for (group, of_group) in deliveries.by_group() {
            let prev_kv = self.registry.groups().interest(group).prev_kv();
            stored.clear();
            let found = of_group.iter().try_for_each(|delivery| {
                stored.push(history::stored_event(
                    &self.feed.view,
                    delivery.event(events),
                    prev_kv,
                )?);
                Ok(())
            });
            if let Err(error) = found.and_then(|()| self.deliver_to_group(group, &stored)) {
                // As laggards, the watches will read the damaged data again and be ended.
                self.leave_group_behind(group, of_group[0].event(events).revision.main);
                result = Err(error);
            }
        }
        result
    }

    /// Turns the live watches of a group into laggards at a revision that the head has passed.
    #[cold]
    fn leave_group_behind(&mut self, group: GroupId, next: i64) {
        assert!(
            next <= self.registry.head().revision(),
            "the watches would stay live"
        );
        while let Some(watch) = self.registry.groups().first_live(group) {
            self.registry.move_to(watch, next);
        }
    }

    /// Delivers events, at least one, to the live watches of a group.
    fn deliver_to_group(
        &mut self,
        group: GroupId,
        stored: &[StoredEvent<'_>],
    ) -> Result<(), Error> {
        let batch_bytes = stored.iter().map(StoredEvent::bytes).sum();
        if !self.may_decompress(group, stored, batch_bytes) {
            self.leave_group_behind(group, stored[0].revision());
            return Ok(());
        }
        let decompressed = self.feed.cache.decompress(stored)?;
        let batch = EventBatch {
            events: &decompressed.events(),
            revision: stored[stored.len() - 1].revision(),
            is_complete: true,
            fragment: self.registry.groups().interest(group).fragment(),
            is_synced: true,
        };
        // The recipients are copied first, because a watch that becomes a laggard during the delivery leaves the
        // group's list.
        let recipients = self.list_recipients(group);
        self.feed.sink.next_batch();
        for of_stream in recipients.chunk_by(|a, b| a.stream == b.stream) {
            self.deliver_to_stream(of_stream, &batch, batch_bytes);
        }
        self.feed.scratch.recipients = recipients;
        Ok(())
    }

    /// Returns whether the turn has time to decompress the values of a batch, and a live watch of the group has space
    /// for it. Even a few deletes can have very long previous values. If the result is `false`, the watches become
    /// laggards, which get such events in parts.
    fn may_decompress(
        &mut self,
        group: GroupId,
        stored: &[StoredEvent<'_>],
        batch_bytes: usize,
    ) -> bool {
        let missing = self.feed.cache.missing_bytes(stored);
        if missing == 0 {
            return true;
        }
        let recipients = self.list_recipients(group);
        let mut streams = recipients.iter().map(|it| &self.registry[it.stream]);
        let has_space =
            streams.any(|it| !it.is_closed() && it.budget(self.feed.sink) >= batch_bytes);
        self.feed.scratch.recipients = recipients;
        has_space && self.feed.cache.bytes() + missing <= self.feed.limits.large_revision_bytes
    }

    /// Returns the live watches of a group, sorted by stream, in the spare vector.
    fn list_recipients(&mut self, group: GroupId) -> Vec<Recipient> {
        let mut recipients = std::mem::take(&mut self.feed.scratch.recipients);
        recipients.clear();
        let mut next = self.registry.groups().first_live(group);
        while let Some(watch) = next {
            let entry = &self.registry[watch];
            recipients.push(Recipient {
                stream: entry.stream,
                watch,
            });
            next = entry.next_at_position();
        }
        recipients.sort_by_key(|recipient| recipient.stream);
        recipients
    }

    /// Delivers a batch to live watches, at least one, of the same stream. Those for which the
    /// output has no space become laggards, and receive it later.
    fn deliver_to_stream(
        &mut self,
        recipients: &[Recipient],
        batch: &EventBatch<'_>,
        batch_bytes: usize,
    ) {
        let stream = recipients[0].stream;
        let entry = &self.registry[stream];
        if entry.is_closed() {
            return;
        }
        let budget = entry.budget(self.feed.sink);
        let served = if budget > 0 && budget >= batch_bytes {
            let watches = recipients.iter().map(|recipient| recipient.watch);
            // If the events are too large for a message, the watches become laggards. The delivery
            // to laggards then ends them for that reason.
            self.feed
                .send(self.registry, stream, watches, batch)
                .unwrap_or(0)
        } else {
            0
        };
        for recipient in &recipients[served..] {
            self.registry
                .move_to(recipient.watch, batch.events[0].kv.mod_revision);
        }
    }
}
