//! Delivers revisions with more changes than a turn may read.
//!
//! Laggards that reach such a revision wait until its changes can be searched by key. Then each
//! receives the events that match it. If these are also too many for one turn, they are encoded
//! over several turns, for one interest at a time.

use super::ids::{GroupId, StreamId, WatchIndex};
use super::laggards::EventSource;
use super::large_revision_queue::{RevisionEncoding, WaitingStream};
use super::registry::Watches;
use super::runs::ChunkedDelivery;
use super::sink::{TooLarge, WatchSink};
use quoin_protocol::api::WatchRefusal;
use quoin_state::limits;
use quoin_storage::mvcc::{Error, Horizon, View};
use quoin_storage::tree::TreeRead;
use std::ops::ControlFlow;

/// How far the preparation of a large revision has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Preparation {
    /// Its events can be delivered.
    Complete,
    /// It takes more turns.
    Unfinished,
}

impl<O: Copy> Watches<O> {
    /// Queues a stream whose laggards have reached a large revision, after the streams already
    /// waiting.
    pub(super) fn wait_for_large_revision(
        &mut self,
        stream: StreamId,
        revision: i64,
        group: Option<GroupId>,
    ) {
        let entry = &mut self.streams[stream];
        if !entry.blocked {
            entry.blocked = true;
            self.large_revisions.push(WaitingStream {
                stream,
                revision,
                group,
            });
        }
    }

    /// Serves the streams that wait for large revisions, one after the other.
    pub(super) fn serve_large_revisions<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        view: &View<'_, T>,
        events: usize,
        sink: &mut S,
    ) -> Result<usize, Error> {
        let served = self.serve_within(events, |watches, left| {
            watches.serve_large_revision(view, sink, left)
        });
        if self.large_revisions.is_empty() {
            self.large_revisions.take_encoding();
            sink.discard_encoded();
        }
        served
    }

    /// Continues with the large revision of the first waiting stream. Breaks if there is
    /// none, or if the revision takes more turns.
    fn serve_large_revision<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        view: &View<'_, T>,
        sink: &mut S,
        left: &mut usize,
    ) -> Result<ControlFlow<()>, Error> {
        let Some(first) = self.large_revisions.first() else {
            return Ok(ControlFlow::Break(()));
        };
        let mut laggards = self.waiting_laggards(first, view.horizon(), sink);
        let preparation = if laggards.is_empty() {
            Ok(Preparation::Complete)
        } else {
            self.prepare_large_revision(first, view, sink, left)
        };
        if let Ok(Preparation::Unfinished) = preparation {
            return Ok(ControlFlow::Break(()));
        }
        self.large_revisions.remove_first();
        let Some(stream) = self.streams.get_mut(first.stream) else {
            return Ok(ControlFlow::Continue(()));
        };
        stream.blocked = false;
        let cost = match preparation {
            Ok(_) => self.deliver_prepared(first, &mut laggards, view, sink, *left),
            Err(error) => {
                self.end_watches(first.stream, &laggards, WatchRefusal::Corrupt, sink);
                Err(error)
            }
        };
        self.wake(first.stream);
        *left = left.saturating_sub(cost? + limits::WATCH_SCAN_COST);
        Ok(ControlFlow::Continue(()))
    }

    /// Delivers the revision for which laggards have waited; returns the cost within the turn, in
    /// events.
    fn deliver_prepared<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        waiting: WaitingStream,
        laggards: &mut [WatchIndex],
        view: &View<'_, T>,
        sink: &mut S,
        events_left: usize,
    ) -> Result<usize, Error> {
        if laggards.is_empty() {
            return Ok(0);
        }
        match waiting.group {
            Some(_) => {
                let is_synced = laggards.iter().any(|watch| self.watches[*watch].was_live);
                let header_revision = if is_synced {
                    waiting.revision
                } else {
                    view.horizon().revision
                };
                self.send_encoded(waiting.stream, laggards, header_revision, sink);
                // Copying the encoded events takes long, so it uses up the rest of this turn.
                Ok(events_left)
            }
            // Deliver the events now: by the next turn, another revision may have been made
            // searchable instead of this one.
            None => self.deliver_from_runs(waiting.stream, laggards, view, sink),
        }
    }

    /// Continues to prepare the revision for which a stream waits.
    fn prepare_large_revision<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        first: WaitingStream,
        view: &View<'_, T>,
        sink: &mut S,
        left: &mut usize,
    ) -> Result<Preparation, Error> {
        self.large_revisions
            .scan(first.revision, self.config.turn.runs, view, left)?;
        if !self.large_revisions.is_searchable(first.revision) {
            return Ok(Preparation::Unfinished);
        }
        match first.group {
            Some(group) => self.encode_next_part(first, group, view, sink, left),
            None => Ok(Preparation::Complete),
        }
    }

    /// Returns the waiting laggards; none if their client does not keep up.
    fn waiting_laggards<S: WatchSink<O>>(
        &mut self,
        first: WaitingStream,
        horizon: Horizon,
        sink: &mut S,
    ) -> Vec<WatchIndex> {
        let stream = self.streams.get(first.stream);
        let Some(stream) = stream.filter(|stream| stream.blocked && !stream.closed) else {
            return Vec::new();
        };
        if sink.budget(stream.owner) == 0 {
            return Vec::new();
        }
        let mut waiting_laggards = self.next_laggards(first.stream, horizon, sink);
        waiting_laggards.retain(|watch| {
            let entry = &self.watches[*watch];
            entry.next == first.revision && first.group.is_none_or(|group| group == entry.group)
        });
        waiting_laggards
    }

    /// Delivers the searchable revision to laggards of a stream that have reached it; returns the
    /// cost within the turn, in events.
    pub(super) fn deliver_from_runs<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        stream: StreamId,
        laggards: &mut [WatchIndex],
        view: &View<'_, T>,
        sink: &mut S,
    ) -> Result<usize, Error> {
        let Some(runs) = self.large_revisions.searchable() else {
            return Ok(0);
        };
        let source = EventSource::LargeRevision(&runs);
        self.deliver_to_laggards(stream, laggards, view, source, sink)
    }

    /// Encodes the next part of the searchable revision for a group.
    fn encode_next_part<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        first: WaitingStream,
        group: GroupId,
        view: &View<'_, T>,
        sink: &mut S,
        left: &mut usize,
    ) -> Result<Preparation, Error> {
        let owner = self.streams[first.stream].owner;
        let bytes = self.config.turn.bytes;
        let interest = self.groups.interest(group);
        let encoding = self.large_revisions.take_encoding().filter(|encoding| {
            encoding.group == group
                && encoding.revision == first.revision
                && sink.can_share_encoded(owner)
        });
        let mut encoding = encoding.unwrap_or_else(|| {
            sink.begin_encoding(owner, interest.fragment());
            RevisionEncoding {
                group,
                revision: first.revision,
                next: Some(0),
                events: 0,
                is_too_large: false,
            }
        });
        if let (Some(from), Some(runs)) = (encoding.next, self.large_revisions.searchable()) {
            let part = runs.read(view, interest, from, left, bytes)?;
            if part.bytes >= bytes {
                *left = 0;
            }
            encoding.events += part.events.len();
            encoding.next = part.next;
            let decompressed = self.scratch.decompression_cache.decompress(&part.events)?;
            if encoding.events > limits::WATCH_REVISION_EVENTS_MAX
                || sink.encode_more(&decompressed.events()).is_err()
            {
                // The events are too large for a message, so every watch that waits for them is
                // ended.
                sink.begin_encoding(owner, false);
                encoding.next = None;
                encoding.is_too_large = true;
            }
        }
        let preparation = match encoding.next {
            Some(_) => Preparation::Unfinished,
            None => Preparation::Complete,
        };
        self.large_revisions.keep_encoding(encoding);
        Ok(preparation)
    }

    /// Sends the encoded events to as many laggards as there is space for, or begins their chunked delivery.
    fn send_encoded<S: WatchSink<O>>(
        &mut self,
        stream: StreamId,
        laggards: &[WatchIndex],
        revision: i64,
        sink: &mut S,
    ) {
        let Some(encoding) = self.large_revisions.encoding() else {
            return;
        };
        let next = encoding.revision + 1;
        let ids: Vec<i64> = laggards
            .iter()
            .map(|watch| self.watches[*watch].id)
            .collect();
        let owner = self.streams[stream].owner;
        let sent = if encoding.is_too_large {
            Err(TooLarge)
        } else if encoding.events == 0 {
            Ok(laggards.len())
        } else {
            sink.send_encoded(owner, &ids, revision)
                .or_else(|TooLarge| {
                    let receivers = sink.begin_chunked_delivery(owner, &ids, revision)?;
                    self.streams[stream].chunked_delivery = Some(Box::new(ChunkedDelivery {
                        runs: self
                            .large_revisions
                            .searchable()
                            .expect("the revision is searchable"),
                        interest: self.groups.interest(encoding.group).clone(),
                        next: 0,
                        events_left: encoding.events,
                    }));
                    self.large_revisions
                        .begin_chunked_delivery(encoding.revision, stream);
                    Ok(receivers)
                })
        };
        let Ok(sent) = sent else {
            // Only in this way can a client learn which revision it has to skip.
            for watch in laggards.iter().map(|watch| &self.watches[*watch]) {
                if watch.progress {
                    sink.send_progress(owner, &[watch.id], encoding.revision - 1);
                }
            }
            return self.end_watches(stream, laggards, WatchRefusal::TooLarge, sink);
        };
        for watch in &laggards[..sent] {
            self.watches[*watch].idle = false;
            self.move_to(*watch, next);
        }
    }
}
