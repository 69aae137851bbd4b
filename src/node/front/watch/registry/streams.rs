//! The watch streams of a front: what their clients use, and what each stream waits for.

use super::laggard_queue::{LaggardQueue, WaitingStream};
use super::stream::Stream;
use super::stream_lag::Turn;
use crate::watch::collections::ids::{ClientId, GroupId, StreamId, TypedSlab};
use crate::watch::history::segments::ChunkedDelivery;
use crate::watch::limits::Usage;
use std::collections::{BTreeSet, VecDeque};
use std::ops::{Index, IndexMut};

#[derive(Debug)]
pub struct Streams<O> {
    streams: TypedSlab<StreamId, Stream<O>>,
    /// The usage of each client that has streams.
    clients: TypedSlab<ClientId, Usage>,
    queue: LaggardQueue,
    /// The revision and the stream of each chunked delivery, oldest revision first.
    chunked_deliveries: BTreeSet<(i64, StreamId)>,
    /// The streams whose clients have asked for a report of their progress. Some of them may have ended.
    progress_requests: VecDeque<StreamId>,
}

impl<O: Copy> Streams<O> {
    pub(super) fn new() -> Streams<O> {
        Streams {
            streams: TypedSlab::new(),
            clients: TypedSlab::new(),
            queue: LaggardQueue::default(),
            chunked_deliveries: BTreeSet::new(),
            progress_requests: VecDeque::new(),
        }
    }

    pub fn len(&self) -> usize {
        self.streams.len()
    }

    pub fn get(&self, stream: StreamId) -> Option<&Stream<O>> {
        self.streams.get(stream)
    }

    pub fn ids(&self) -> impl Iterator<Item = StreamId> {
        self.streams.ids()
    }

    /// Returns the bytes of memory used by the slots.
    pub fn memory(&self) -> usize {
        self.streams.memory()
    }

    /// Returns whether an open stream has nothing more to deliver.
    pub fn is_idle(&self, stream: StreamId) -> bool {
        let stream = &self.streams[stream];
        stream.watches.is_empty() && stream.chunked_delivery.is_none()
    }

    // ---- clients and their usage

    /// Returns the number of clients that have streams.
    pub fn client_count(&self) -> usize {
        self.clients.len()
    }

    /// Returns the usage of the client of an open stream.
    pub fn usage_of_client(&self, stream: StreamId) -> Usage {
        self.clients[self.streams[stream].client]
    }

    /// Opens a stream. All streams of a client share its limits: `same_client` is another stream of
    /// the same client, if there is one. `period_ns` is the time between its progress notifications.
    pub fn open(&mut self, owner: O, same_client: Option<StreamId>, period_ns: u64) -> StreamId {
        let client = same_client.map(|stream| self.streams[stream].client);
        let client = client.unwrap_or_else(|| self.clients.insert(Usage::default()));
        self.clients[client].add(Usage::ONE_STREAM);

        self.streams.insert(Stream::new(owner, client, period_ns))
    }

    /// Marks a stream as ended, and releases its client's usage. Its watches remain until they are removed.
    pub(super) fn close(&mut self, stream: StreamId) {
        self.end_chunked_delivery(stream);
        let entry = &mut self.streams[stream];
        debug_assert!(!entry.closed, "a stream is closed once");
        entry.closed = true;
        let client_usage = &mut self.clients[entry.client];
        client_usage.subtract(entry.usage);
        if client_usage.streams == 0 {
            self.clients.remove(entry.client);
        }
    }

    /// Removes a closed stream that has no watches any more.
    pub(super) fn remove(&mut self, stream: StreamId) {
        self.streams.remove(stream);
    }

    /// Adds the usage of a new watch to its stream and its client.
    pub(super) fn charge(&mut self, stream: StreamId, usage: Usage) {
        let stream = &mut self.streams[stream];
        stream.usage.add(usage);
        self.clients[stream.client].add(usage);
    }

    /// Undoes [`Streams::charge`].
    pub(super) fn release(&mut self, stream: StreamId, usage: Usage) {
        let stream = &mut self.streams[stream];
        stream.usage.subtract(usage);
        // The whole usage of a closed stream has been subtracted from its client's already.
        if !stream.closed {
            self.clients[stream.client].subtract(usage);
        }
    }

    // ---- what the laggards of a stream wait for

    /// Continues a stream whose client keeps up again.
    pub(super) fn wake(&mut self, stream: StreamId, turn: Turn, newest_revision: i64) {
        let entry = &mut self.streams[stream];
        if entry.can_continue() {
            entry.lag.record_wake(turn, newest_revision);
            entry.queued = true;
            self.queue.push(stream);
        }
        if entry.progress_due {
            entry.progress_due = false;
            self.request_progress(stream);
        }
    }

    /// Returns whether laggards wait for anything else than their clients.
    pub fn has_queued(&self) -> bool {
        !self.queue.is_empty()
    }

    pub fn has_ready(&self) -> bool {
        self.queue.has_ready()
    }

    /// Takes the next stream that may read for its laggards. The inner result is `None` if that stream has ended or
    /// cannot continue any more.
    pub fn pop_ready(&mut self) -> Option<Option<StreamId>> {
        let stream = self.queue.pop()?;
        // The stream may have ended, and its id may have been reused.
        let entry = self.streams.get_mut(stream);
        let Some(entry) = entry.filter(|entry| entry.queued && !entry.closed) else {
            return Some(None);
        };
        entry.queued = false;
        Some(entry.can_continue().then_some(stream))
    }

    /// Sets a stream aside until [`Streams::pages_loaded`]. This is its `waits`th wait in a row.
    pub fn wait_for_pages(&mut self, stream: StreamId, waits: u8) {
        let entry = &mut self.streams[stream];
        entry.queued = true;
        entry.waits = waits;
        entry.lag.excuse();
        self.queue.wait_for_pages(stream);
    }

    /// Lets the streams that wait for pages look for them again.
    pub(super) fn pages_loaded(&mut self) {
        self.queue.pages_loaded();
    }

    /// Queues a stream whose laggards have reached a large revision, after the streams already
    /// waiting.
    pub fn wait_for_large_revision(
        &mut self,
        stream: StreamId,
        revision: i64,
        group: Option<GroupId>,
    ) {
        let entry = &mut self.streams[stream];
        if !entry.blocked {
            entry.blocked = true;
            self.queue.wait_for_large_revision(WaitingStream {
                stream,
                revision,
                group,
            });
        }
    }

    /// Returns the stream that has waited longest for a large revision. It may have ended.
    pub fn first_blocked(&self) -> Option<WaitingStream> {
        self.queue.first_blocked()
    }

    /// Ends the wait of [`Streams::first_blocked`]; returns whether its stream still exists.
    pub fn unblock_first(&mut self) -> bool {
        let first = self.queue.pop_blocked();
        let stream = first.and_then(|first| self.streams.get_mut(first.stream));
        stream.map(|stream| stream.blocked = false).is_some()
    }

    // ---- chunked deliveries

    /// Lets a stream receive nothing else until it has received this revision.
    pub fn begin_chunked_delivery(&mut self, stream: StreamId, delivery: ChunkedDelivery) {
        self.chunked_deliveries
            .insert((delivery.segments.revision(), stream));
        self.streams[stream].chunked_delivery = Some(Box::new(delivery));
    }

    /// Drops the chunked delivery of a stream, if it has one.
    pub fn end_chunked_delivery(&mut self, stream: StreamId) {
        if let Some(delivery) = self.streams[stream].chunked_delivery.take() {
            self.chunked_deliveries
                .remove(&(delivery.segments.revision(), stream));
        }
    }

    /// Returns the revisions of the chunked deliveries, oldest first.
    pub fn chunked_revisions(&self) -> impl Iterator<Item = i64> {
        self.chunked_deliveries
            .iter()
            .map(|(revision, _)| *revision)
    }

    // ---- requests for progress

    /// Requests the progress of a stream. The next turn reports it if all watches of the stream are
    /// up to date by then. Otherwise nothing is sent, as in etcd, and the client has to ask again.
    pub fn request_progress(&mut self, stream: StreamId) {
        let entry = &mut self.streams[stream];
        if !entry.progress_requested {
            entry.progress_requested = true;
            self.progress_requests.push_back(stream);
        }
    }

    pub fn has_progress_requests(&self) -> bool {
        !self.progress_requests.is_empty()
    }

    /// Takes the next stream whose progress was requested. The inner result is `None` if that stream has ended.
    pub fn pop_progress_request(&mut self) -> Option<Option<StreamId>> {
        let stream = self.progress_requests.pop_front()?;
        // The stream may have ended, and its id may have been reused.
        let entry = self.streams.get_mut(stream).filter(|entry| !entry.closed);
        let is_requested = entry.is_some_and(|entry| std::mem::take(&mut entry.progress_requested));
        Some(is_requested.then_some(stream))
    }
}

impl<O> Index<StreamId> for Streams<O> {
    type Output = Stream<O>;

    #[inline]
    fn index(&self, id: StreamId) -> &Stream<O> {
        &self.streams[id]
    }
}

impl<O> IndexMut<StreamId> for Streams<O> {
    #[inline]
    fn index_mut(&mut self, id: StreamId) -> &mut Stream<O> {
        &mut self.streams[id]
    }
}
