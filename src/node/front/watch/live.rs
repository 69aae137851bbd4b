//! Delivers the events after the head to the live watches, and advances the head past them.

use super::decompression::StoredEvent;
use super::history::{self, HistoryRange, ReadLimits, ReadResult};
use super::ids::{GroupId, StreamId, WatchIndex};
use super::registry::{Recipient, Watches};
use super::sink::{EventBatch, NextRead, Pages, TooLarge, WatchSink};
use quoin_storage::mvcc::{self, Error, View};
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
        // The sort is stable.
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

impl<O: Copy> Watches<O> {
    /// Reads the events after the head, and delivers them or starts a demotion.
    pub(super) fn serve_live<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        view: &View<'_, T>,
        sink: &mut S,
    ) -> Result<(), Error> {
        let read_limits = ReadLimits {
            events: self.config.turn.events,
            bytes: self.config.turn.bytes,
            events_per_revision: self.config.turn.events,
        };
        match history::read(view, self.head.revision() + 1, read_limits) {
            Ok(ReadResult::HistoryRange(history)) => {
                self.turns.record_sizes(&history);
                self.serve_range(view, history, sink)
            }
            Ok(ReadResult::LargeRevision(revision)) => {
                self.begin_demotion_of_interested(revision);
                Ok(())
            }
            Err(error) => {
                // The damage hides which watches match these events. So all become laggards, and
                // those that then reach the damaged data are cancelled.
                self.begin_demotion_of_all(view.horizon().revision);
                Err(error)
            }
        }
    }

    /// Advances the live watches through a range, or as much of it as one turn may deliver.
    fn serve_range<'v, T: TreeRead, S: WatchSink<O>>(
        &mut self,
        view: &View<'v, T>,
        mut history: HistoryRange<'v>,
        sink: &mut S,
    ) -> Result<(), Error> {
        let Some(deliveries) = self.fit_into_turn(&mut history) else {
            self.begin_demotion_of_interested(history.first_revision());
            return Ok(());
        };
        if self.load_previous_pairs(&deliveries, &history.events, sink) == Pages::Loading {
            self.head.wait_for_pages();
            return Ok(());
        }
        assert!(
            history.through > self.head.revision(),
            "the head only advances"
        );
        self.head.advance_to(history.through);
        self.deliver(view, &deliveries, &history.events, sink)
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
            .groups
            .visit_interested_batch(events, &mut |group, at| {
                found.push(Delivery {
                    group,
                    event_index: at as u32,
                });
                if found.len() < self.config.turn.pairs {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            });
        if search.is_break() {
            return None;
        }
        let deliveries = Deliveries::new(found);
        (self.count_recipients(&deliveries) <= self.config.turn.watches).then_some(deliveries)
    }

    fn count_recipients(&self, deliveries: &Deliveries) -> usize {
        deliveries
            .by_group()
            .map(|(group, _)| self.groups.live_count(group))
            .sum()
    }

    /// Starts to load the previous pairs that the deliveries need, unless the head has waited too
    /// often already.
    fn load_previous_pairs<S: WatchSink<O>>(
        &self,
        deliveries: &Deliveries,
        events: &[mvcc::Event<'_>],
        sink: &mut S,
    ) -> Pages {
        if !self.head.may_wait_for_pages() {
            return Pages::Readable;
        }
        let list_previous = || {
            let needs_previous =
                |delivery: &&Delivery| self.groups.interest(delivery.group).prev_kv();
            let needing = deliveries.iter().filter(needs_previous);
            history::previous(needing.map(|delivery| delivery.event(events)))
        };
        sink.load_pages(NextRead::Events(&list_previous))
    }

    /// Carries out deliveries, group by group. Damaged data affects only the groups that need it.
    fn deliver<'v, T: TreeRead, S: WatchSink<O>>(
        &mut self,
        view: &View<'v, T>,
        deliveries: &Deliveries,
        events: &[mvcc::Event<'v>],
        sink: &mut S,
    ) -> Result<(), Error> {
        let mut result = Ok(());
        let mut stored = Vec::new();
        for (group, of_group) in deliveries.by_group() {
            let prev_kv = self.groups.interest(group).prev_kv();
            stored.clear();
            let found = of_group.iter().try_for_each(|delivery| {
                stored.push(history::stored_event(
                    view,
                    delivery.event(events),
                    prev_kv,
                )?);
                Ok(())
            });
            if let Err(error) = found.and_then(|()| self.deliver_to_group(group, &stored, sink)) {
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
        assert!(next <= self.head.revision(), "the watches would stay live");
        while let Some(watch) = self.groups.first_live(group) {
            self.move_to(watch, next);
        }
    }

    /// Delivers events, at least one, to the live watches of a group.
    fn deliver_to_group<S: WatchSink<O>>(
        &mut self,
        group: GroupId,
        stored: &[StoredEvent<'_>],
        sink: &mut S,
    ) -> Result<(), Error> {
        let batch_bytes = stored.iter().map(StoredEvent::bytes).sum();
        if !self.may_decompress(group, stored, batch_bytes, sink) {
            self.leave_group_behind(group, stored[0].revision());
            return Ok(());
        }
        let decompressed = self.scratch.decompression_cache.decompress(stored)?;
        let batch = EventBatch {
            events: &decompressed.events(),
            revision: stored[stored.len() - 1].revision(),
            is_complete: true,
            fragment: self.groups.interest(group).fragment(),
            is_synced: true,
        };
        // The list of the group changes while some of its watches become laggards.
        let recipients = self.list_recipients(group);
        sink.next_batch();
        for of_stream in recipients.chunk_by(|a, b| a.stream == b.stream) {
            self.deliver_to_stream(of_stream, &batch, batch_bytes, sink);
        }
        self.scratch.recipients = recipients;
        Ok(())
    }

    /// Returns whether the turn has time to decompress the values of a batch, and a live watch of the group
    /// has space for it. A few deletes can have very long previous values, which laggards get in parts.
    fn may_decompress<S: WatchSink<O>>(
        &mut self,
        group: GroupId,
        stored: &[StoredEvent<'_>],
        batch_bytes: usize,
        sink: &mut S,
    ) -> bool {
        let missing = self.scratch.decompression_cache.missing_bytes(stored);
        if missing == 0 {
            return true;
        }
        let recipients = self.list_recipients(group);
        let mut streams = recipients.iter().map(|it| &self.streams[it.stream]);
        let has_space = streams.any(|it| !it.closed && it.budget(sink) >= batch_bytes);
        self.scratch.recipients = recipients;
        has_space
            && self.scratch.decompression_cache.bytes() + missing
                <= self.config.turn.large_revision_bytes
    }

    /// Returns the live watches of a group, sorted by stream, in the spare vector.
    fn list_recipients(&mut self, group: GroupId) -> Vec<Recipient> {
        let mut recipients = std::mem::take(&mut self.scratch.recipients);
        recipients.clear();
        let mut next = self.groups.first_live(group);
        while let Some(watch) = next {
            let entry = &self.watches[watch];
            recipients.push(Recipient {
                stream: entry.stream,
                watch,
            });
            next = entry.position_link.next();
        }
        recipients.sort_by_key(|recipient| recipient.stream);
        recipients
    }

    /// Delivers a batch to live watches, at least one, of the same stream. Those for which the
    /// output has no space become laggards, and receive it later.
    fn deliver_to_stream<S: WatchSink<O>>(
        &mut self,
        recipients: &[Recipient],
        batch: &EventBatch<'_>,
        batch_bytes: usize,
        sink: &mut S,
    ) {
        let stream = recipients[0].stream;
        let entry = &self.streams[stream];
        if entry.closed {
            return;
        }
        let budget = entry.budget(sink);
        let served = if budget > 0 && budget >= batch_bytes {
            let watches = recipients.iter().map(|recipient| recipient.watch);
            // If the events are too large for a message, the watches become laggards. The delivery
            // to laggards then ends them for that reason.
            self.send(stream, watches, batch, sink).unwrap_or(0)
        } else {
            0
        };
        for recipient in &recipients[served..] {
            self.move_to(recipient.watch, batch.events[0].kv.mod_revision);
        }
    }

    /// Sends events to the first of these watches of a stream, and to as many others as the output
    /// has space for; returns how many watches received them.
    pub(super) fn send<S: WatchSink<O>>(
        &mut self,
        stream: StreamId,
        watches: impl Iterator<Item = WatchIndex>,
        batch: &EventBatch<'_>,
        sink: &mut S,
    ) -> Result<usize, TooLarge> {
        self.scratch.message_ids.clear();
        for watch in watches {
            let entry = &mut self.watches[watch];
            debug_assert_eq!(entry.stream, stream);
            entry.idle = false;
            self.scratch.message_ids.push(entry.id);
        }
        sink.send_events(self.streams[stream].owner, &self.scratch.message_ids, batch)
    }
}
