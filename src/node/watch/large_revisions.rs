//! Delivers revisions with more changes than a turn may read.
//!
//! Laggards that reach such a revision wait until its changes can be searched by key. Then each
//! receives the events that match it. If these are also too many for one turn, they are encoded
//! over several turns, for one interest at a time.

use super::laggards::EventSource;
use super::registry::{StreamId, Watches};
use super::runs::{RevisionEncoding, SortedRuns, WaitingStream};
use super::sink::{TooLarge, WatchSink};
use quoin_protocol::api::WatchRefusal;
use quoin_state::limits;
use quoin_storage::mvcc::{Error, Horizon, View};
use quoin_storage::tree::TreeRead;

impl<O: Copy> Watches<O> {
    /// Returns the revision whose changes can be searched by key, if there is one.
    pub(super) fn searchable_revision(&self) -> Option<i64> {
        let runs = self.runs.as_ref().filter(|runs| runs.is_complete());
        runs.map(|runs| runs.revision)
    }

    /// Queues a stream whose laggards have reached a large revision, after the streams already
    /// waiting.
    pub(super) fn wait_for_large_revision(
        &mut self,
        stream: u32,
        revision: i64,
        group: Option<u32>,
    ) {
        if !std::mem::replace(&mut self.streams[stream as usize].blocked, true) {
            self.large_revisions.push_back(WaitingStream {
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
        sink: &mut S,
    ) -> Result<(), Error> {
        let served =
            self.serve_streams(|watches, left| watches.serve_large_revision(view, sink, left));
        if self.large_revisions.is_empty() {
            self.encoding = None;
            sink.discard_encoded();
        }
        served
    }

    /// Continues with the large revision of the first waiting stream. Returns `false` if there is
    /// none, or if the revision takes more turns.
    fn serve_large_revision<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        view: &View<'_, T>,
        sink: &mut S,
        left: &mut usize,
    ) -> Result<bool, Error> {
        let Some(first) = self.large_revisions.front().copied() else {
            return Ok(false);
        };
        let mut laggards = self.waiting_laggards(first, view.horizon(), sink);
        let prepared = if laggards.is_empty() {
            Ok(true)
        } else {
            self.prepare_large_revision(first, view, sink, left)
        };
        if let Ok(false) = prepared {
            return Ok(false);
        }
        self.large_revisions.pop_front();
        let Some(stream) = self.streams.get_mut(first.stream as usize) else {
            return Ok(true);
        };
        stream.blocked = false;
        let cost = match (prepared, first.group) {
            (Err(error), _) => {
                self.end_watches(first.stream, &laggards, WatchRefusal::Corrupt, sink);
                Err(error)
            }
            (Ok(_), _) if laggards.is_empty() => Ok(0),
            (Ok(_), Some(_)) => {
                self.send_encoded(first.stream, &laggards, view.horizon().revision, sink);
                // Copying the encoded events takes long, so it uses up the rest of this turn.
                Ok(*left)
            }
            // Deliver the events now: by the next turn, another revision may have been made
            // searchable instead of this one.
            (Ok(_), None) => self.deliver_from_runs(first.stream, &mut laggards, view, sink),
        };
        self.wake(StreamId(first.stream));
        *left = left.saturating_sub(cost? + limits::WATCH_SCAN_COST);
        Ok(true)
    }

    /// Continues to prepare the revision for which a stream waits; returns `true` when its events
    /// can be delivered.
    fn prepare_large_revision<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        first: WaitingStream,
        view: &View<'_, T>,
        sink: &mut S,
        left: &mut usize,
    ) -> Result<bool, Error> {
        self.scan_large_revision(first.revision, view, left)?;
        match first.group {
            _ if self.searchable_revision() != Some(first.revision) => Ok(false),
            Some(group) => self.encode_next_part(first, group, view, sink, left),
            None => Ok(true),
        }
    }

    /// Returns the waiting laggards; none if their client does not keep up.
    fn waiting_laggards<S: WatchSink<O>>(
        &mut self,
        first: WaitingStream,
        horizon: Horizon,
        sink: &mut S,
    ) -> Vec<u32> {
        let stream = self.streams.get(first.stream as usize);
        let Some(stream) = stream.filter(|stream| stream.blocked && !stream.closed) else {
            return Vec::new();
        };
        if sink.budget(stream.owner) == 0 {
            return Vec::new();
        }
        let mut waiting_laggards = self.next_laggards(first.stream, horizon, sink);
        waiting_laggards.retain(|watch| {
            let entry = self.watch(*watch);
            entry.next == first.revision && first.group.is_none_or(|group| group == entry.group)
        });
        waiting_laggards
    }

    /// Continues to make a revision searchable, within the limit of `left` changes.
    fn scan_large_revision<T: TreeRead>(
        &mut self,
        revision: i64,
        view: &View<'_, T>,
        left: &mut usize,
    ) -> Result<(), Error> {
        let runs = self.runs.take().filter(|runs| runs.revision == revision);
        let mut runs = runs.unwrap_or_else(|| SortedRuns::new(revision, self.config.turn.runs));
        runs.scan(view, left)?;
        self.runs = Some(runs);
        Ok(())
    }

    /// Delivers the searchable revision to laggards of a stream that have reached it; returns the
    /// cost within the turn, in events.
    pub(super) fn deliver_from_runs<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        stream: u32,
        laggards: &mut [u32],
        view: &View<'_, T>,
        sink: &mut S,
    ) -> Result<usize, Error> {
        let Some(runs) = self.runs.take() else {
            return Ok(0);
        };
        let source = EventSource::LargeRevision(&runs);
        let cost = self.deliver_to_laggards(stream, laggards, view, source, sink);
        self.runs = Some(runs);
        cost
    }

    /// Encodes the next part of the searchable revision for a group; returns `true` when it is
    /// complete.
    fn encode_next_part<T: TreeRead, S: WatchSink<O>>(
        &mut self,
        first: WaitingStream,
        group: u32,
        view: &View<'_, T>,
        sink: &mut S,
        left: &mut usize,
    ) -> Result<bool, Error> {
        let owner = self.stream(first.stream).owner;
        let bytes = self.config.turn.bytes;
        let interest = self.groups.interest(group);
        let encoding = self.encoding.take().filter(|encoding| {
            (encoding.group, encoding.revision) == (group, first.revision)
                && sink.can_share_encoded(owner)
        });
        let mut encoding = encoding.unwrap_or_else(|| {
            sink.begin_encoding(owner, interest.fragment());
            RevisionEncoding {
                group,
                revision: first.revision,
                next: Some(0),
                events: 0,
            }
        });
        if let (Some(from), Some(runs)) = (encoding.next, &self.runs) {
            let part = runs.read(view, interest, from, left, bytes)?;
            if part.bytes >= bytes {
                *left = 0;
            }
            encoding.events += part.events.len();
            encoding.next = part.next;
            if encoding.events > limits::WATCH_REVISION_EVENTS_MAX
                || sink.encode_more(&part.events).is_err()
            {
                // The events are too large for a message, so every watch that waits for them is
                // ended.
                sink.begin_encoding(owner, false);
                encoding.next = None;
                encoding.events = usize::MAX;
            }
        }
        let whole = encoding.next.is_none();
        self.encoding = Some(encoding);
        Ok(whole)
    }

    /// Sends the encoded events to as many laggards as there is space for.
    fn send_encoded<S: WatchSink<O>>(
        &mut self,
        stream: u32,
        laggards: &[u32],
        revision: i64,
        sink: &mut S,
    ) {
        let Some(encoding) = &self.encoding else {
            return;
        };
        let next = encoding.revision + 1;
        let ids: Vec<i64> = laggards.iter().map(|watch| self.watch(*watch).id).collect();
        let owner = self.stream(stream).owner;
        let sent = match encoding.events {
            0 => Ok(laggards.len()),
            usize::MAX => Err(TooLarge),
            _ => sink.send_encoded(owner, &ids, revision),
        };
        let Ok(sent) = sent else {
            // Only in this way can a client learn which revision it has to skip.
            for watch in laggards.iter().map(|watch| self.watch(*watch)) {
                if watch.progress {
                    sink.send_progress(owner, &[watch.id], encoding.revision - 1);
                }
            }
            return self.end_watches(stream, laggards, WatchRefusal::TooLarge, sink);
        };
        for watch in &laggards[..sent] {
            self.watches[*watch as usize].idle = false;
            self.move_to(*watch, next);
        }
    }
}
