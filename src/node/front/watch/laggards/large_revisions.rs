//! Delivers revisions with more changes than a turn may read.
//!
//! Laggards that reach such a revision wait until its changes can be searched by key. Then each
//! receives the events that match it. If these are also too many for one turn, they are encoded
//! over several turns, for one interest at a time.

use super::delivery::{Delivery, EventSource, serve_within};
use super::prepared::{PreparedRevision, RevisionEncoding};
use crate::watch::collections::ids::{GroupId, StreamId, WatchIndex};
use crate::watch::feed::Feed;
use crate::watch::history::segments::ChunkedDelivery;
use crate::watch::registry::Registry;
use crate::watch::registry::laggard_queue::WaitingStream;
use crate::watch::sink::{TooLarge, WatchSink};
use quoin_protocol::api::WatchRefusal;
use quoin_state::limits;
use quoin_storage::mvcc::Error;
use quoin_storage::tree::TreeRead;
use std::ops::ControlFlow;

/// The maximum number of events of one revision that a watch can receive; a watch that matches more
/// is cancelled.
const WATCH_REVISION_EVENTS_MAX: usize = 1 << 20;

/// How far the preparation of a large revision has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Preparation {
    /// Its events can be delivered.
    Complete,
    /// It takes more turns.
    Unfinished,
}

/// The work of one turn for the streams that wait for large revisions.
pub struct LargeRevisions<'a, 'v, O, T, S> {
    registry: &'a mut Registry<O>,
    prepared: &'a mut PreparedRevision,
    feed: &'a mut Feed<'v, T, S>,
}

impl<'a, 'v, O: Copy, T: TreeRead, S: WatchSink<O>> LargeRevisions<'a, 'v, O, T, S> {
    pub fn new(
        registry: &'a mut Registry<O>,
        prepared: &'a mut PreparedRevision,
        feed: &'a mut Feed<'v, T, S>,
    ) -> Self {
        LargeRevisions {
            registry,
            prepared,
            feed,
        }
    }

    /// Serves the streams that wait for large revisions, one after the other.
    pub fn serve_large_revisions(&mut self, events: usize) -> Result<usize, Error> {
        let served = serve_within(events, |left| self.serve_large_revision(left));
        if self.registry.streams().first_blocked().is_none() {
            self.prepared.take_encoding();
            self.feed.sink.discard_encoded();
        }
        served
    }

    /// Continues with the large revision of the first waiting stream. Breaks if there is
    /// none, or if the revision takes more turns.
    fn serve_large_revision(&mut self, left: &mut usize) -> Result<ControlFlow<()>, Error> {
        let Some(first) = self.registry.streams().first_blocked() else {
            return Ok(ControlFlow::Break(()));
        };
        let mut laggards = self.waiting_laggards(first);
        let preparation = if laggards.is_empty() {
            Ok(Preparation::Complete)
        } else {
            self.prepare_large_revision(first, left)
        };
        if let Ok(Preparation::Unfinished) = preparation {
            return Ok(ControlFlow::Break(()));
        }
        if !self.registry.streams_mut().unblock_first() {
            return Ok(ControlFlow::Continue(()));
        }
        let cost = match preparation {
            Ok(_) => self.deliver_prepared(first, &mut laggards, *left),
            Err(error) => {
                self.delivery()
                    .end_watches(first.stream, &laggards, WatchRefusal::Corrupt);
                Err(error)
            }
        };
        self.registry.wake(first.stream);
        *left = left.saturating_sub(cost? + limits::WATCH_SCAN_COST);
        Ok(ControlFlow::Continue(()))
    }

    /// Delivers the revision for which laggards have waited; returns the cost within the turn, in
    /// events.
    fn deliver_prepared(
        &mut self,
        waiting: WaitingStream,
        laggards: &mut [WatchIndex],
        events_left: usize,
    ) -> Result<usize, Error> {
        if laggards.is_empty() {
            return Ok(0);
        }
        match waiting.group {
            Some(_) => {
                let is_synced = laggards.iter().any(|watch| self.registry[*watch].was_live);
                let header_revision = if is_synced {
                    waiting.revision
                } else {
                    self.feed.view.horizon().revision
                };
                self.send_encoded(waiting.stream, laggards, header_revision);
                // Copying the encoded events takes long, so it uses up the rest of this turn.
                Ok(events_left)
            }
            // Deliver the events now: by the next turn, another revision may have been made
            // searchable instead of this one.
            None => {
                let segments = self.prepared.searchable(waiting.revision);
                let segments = segments.expect("the revision is prepared");
                self.delivery().deliver_to_laggards(
                    waiting.stream,
                    laggards,
                    EventSource::LargeRevision(&segments),
                )
            }
        }
    }

    /// Continues to prepare the revision for which a stream waits.
    fn prepare_large_revision(
        &mut self,
        first: WaitingStream,
        left: &mut usize,
    ) -> Result<Preparation, Error> {
        self.prepared.scan(
            first.revision,
            self.feed.limits.segments,
            &self.feed.view,
            left,
        )?;
        if self.prepared.searchable(first.revision).is_none() {
            return Ok(Preparation::Unfinished);
        }
        match first.group {
            Some(group) => self.encode_next_part(first, group, left),
            None => Ok(Preparation::Complete),
        }
    }

    /// Returns the waiting laggards; none if their client does not keep up.
    fn waiting_laggards(&mut self, first: WaitingStream) -> Vec<WatchIndex> {
        let stream = self.registry.streams().get(first.stream);
        let Some(stream) = stream.filter(|stream| stream.is_blocked() && !stream.is_closed())
        else {
            return Vec::new();
        };
        if self.feed.sink.budget(stream.owner) == 0 {
            return Vec::new();
        }
        let mut waiting_laggards = self.delivery().next_laggards(first.stream);
        waiting_laggards.retain(|watch| {
            let entry = &self.registry[*watch];
            entry.next == first.revision && first.group.is_none_or(|group| group == entry.group)
        });
        waiting_laggards
    }

    /// Encodes the next part of the searchable revision for a group.
    fn encode_next_part(
        &mut self,
        first: WaitingStream,
        group: GroupId,
        left: &mut usize,
    ) -> Result<Preparation, Error> {
        let owner = self.registry[first.stream].owner;
        let bytes = self.feed.limits.bytes;
        let interest = self.registry.groups().interest(group);
        let encoding = self.prepared.take_encoding().filter(|encoding| {
            encoding.interest == *interest
                && encoding.revision == first.revision
                && self.feed.sink.can_share_encoded(owner)
        });
        let mut encoding = encoding.unwrap_or_else(|| {
            self.feed.sink.begin_encoding(owner, interest.fragment());
            RevisionEncoding {
                interest: interest.clone(),
                revision: first.revision,
                next: Some(0),
                events: 0,
                is_too_large: false,
            }
        });
        if let (Some(from), Some(segments)) =
            (encoding.next, self.prepared.searchable(first.revision))
        {
            let part = segments.read(&self.feed.view, interest, from, left, bytes)?;
            if part.bytes >= bytes {
                *left = 0;
            }
            encoding.events += part.events.len();
            encoding.next = part.next;
            let decompressed = self.feed.cache.decompress(&part.events)?;
            if encoding.events > WATCH_REVISION_EVENTS_MAX
                || self.feed.sink.encode_more(&decompressed.events()).is_err()
            {
                // The events are too large for a message, so every watch that waits for them is
                // ended.
                self.feed.sink.begin_encoding(owner, false);
                encoding.next = None;
                encoding.is_too_large = true;
            }
        }
        let preparation = match encoding.next {
            Some(_) => Preparation::Unfinished,
            None => Preparation::Complete,
        };
        self.prepared.keep_encoding(encoding);
        Ok(preparation)
    }

    /// Sends the encoded events to as many laggards as there is space for, or begins their chunked delivery.
    fn send_encoded(&mut self, stream: StreamId, laggards: &[WatchIndex], revision: i64) {
        let Some(encoding) = self.prepared.encoding() else {
            return;
        };
        let next = encoding.revision + 1;
        let ids: Vec<i64> = laggards
            .iter()
            .map(|watch| self.registry[*watch].id)
            .collect();
        let owner = self.registry[stream].owner;
        let sent = if encoding.is_too_large {
            Err(TooLarge)
        } else if encoding.events == 0 {
            Ok(laggards.len())
        } else {
            self.feed
                .sink
                .send_encoded(owner, &ids, revision)
                .or_else(|TooLarge| {
                    let receivers = self
                        .feed
                        .sink
                        .begin_chunked_delivery(owner, &ids, revision)?;
                    let segments = self.prepared.searchable(encoding.revision);
                    let delivery = ChunkedDelivery {
                        segments: segments.expect("the revision is searchable"),
                        interest: encoding.interest.clone(),
                        next: 0,
                        events_left: encoding.events,
                    };
                    self.registry
                        .streams_mut()
                        .begin_chunked_delivery(stream, delivery);
                    Ok(receivers)
                })
        };
        let Ok(sent) = sent else {
            // The watches end, and a client that resumed them at their last events would reach this revision again.
            // Progress up to the revision before it tells the client exactly which one it has to skip.
            for watch in laggards.iter().map(|watch| &self.registry[*watch]) {
                if watch.progress {
                    self.feed
                        .sink
                        .send_progress(owner, &[watch.id], encoding.revision - 1);
                }
            }
            return self
                .delivery()
                .end_watches(stream, laggards, WatchRefusal::TooLarge);
        };
        for watch in &laggards[..sent] {
            self.registry[*watch].idle = false;
            self.registry.move_to(*watch, next);
        }
    }

    fn delivery(&mut self) -> Delivery<'_, 'v, O, T, S> {
        Delivery::new(self.registry, self.feed)
    }
}
