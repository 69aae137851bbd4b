//! The destination of events: the interface between watches and the front that sends their
//! messages.

use quoin_protocol::api::{Event, WatchRefusal};

/// Events for one or more watches.
#[derive(Debug, Clone, Copy)]
pub struct EventBatch<'b> {
    /// The events in order of revision: all changes of each revision that match the watches.
    pub events: &'b [Event<'b>],
    /// The revision for the header of a native frame: that of the last event or, for laggards, the store's.
    pub revision: i64,
    /// Whether the watches need no further event up to `revision`.
    pub is_complete: bool,
    /// Whether the events of one revision may be split over several messages.
    pub fragment: bool,
    /// Whether each revision gets a response of its own, with that revision in the header, as etcd does for a watch
    /// that keeps up. Clients rely on that: some read only the first event of a response, and would miss the others.
    pub is_synced: bool,
}

/// Returns the bytes of an event's keys and values, including the previous pair.
pub fn event_bytes(event: &Event<'_>) -> usize {
    let prev = event.prev_kv.as_ref();
    let prev = prev.map_or(0, |kv| kv.key.len() + kv.value.len());
    event.kv.key.len() + event.kv.value.len() + prev
}

impl<'b> EventBatch<'b> {
    /// Returns the responses of etcd's API: the revision for each header, and the events.
    ///
    /// A header never names a revision whose events the watch has yet to receive. etcd's gRPC proxy takes
    /// it for the progress of the watch, and would skip those events.
    pub fn etcd_responses(&self) -> impl Iterator<Item = (i64, &'b [Event<'b>])> {
        let batch = *self;
        let share_response = move |a: &Event<'_>, b: &Event<'_>| {
            !batch.is_synced || a.kv.mod_revision == b.kv.mod_revision
        };
        self.events.chunk_by(share_response).map(move |events| {
            if batch.is_complete && !batch.is_synced {
                (batch.revision, events)
            } else {
                (events[events.len() - 1].kv.mod_revision, events)
            }
        })
    }
}

/// The events do not fit in one message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooLarge;

/// What watches are about to read from the store.
#[derive(Clone, Copy)]
pub enum NextRead<'r> {
    /// Consecutive changes.
    History {
        /// The first revision.
        from: i64,
        /// The maximum number of changes.
        events: usize,
        /// The maximum bytes of their keys and values.
        bytes: usize,
    },
    /// Single changes. The function lists them, and is called only if that is needed.
    Events(&'r dyn Fn() -> Vec<quoin_storage::mvcc::Revision>),
}

/// The state of the pages that a read needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum Pages {
    /// The read can go ahead.
    Readable,
    /// The read has to wait for [`super::Watches::pages_loaded`].
    Loading,
}

/// Receives the messages of a front's watches.
pub trait WatchSink<O> {
    /// Returns how many bytes of keys and values may be sent to the owner now. 0 means that the
    /// client does not keep up; its watches then pause until [`super::Watches::wake`]. A revision
    /// is not split: unless the result is 0, a lagging watch may receive a revision that is larger.
    fn budget(&mut self, owner: O) -> usize;

    /// Returns whether the owner has yet to read what was sent. If its budget is 0 although it has read everything,
    /// other clients have used up the memory, so the wait does not count as the lag of this client.
    fn has_unread(&mut self, _owner: O) -> bool {
        true
    }

    /// Starts to load the pages that a read needs, if they are not in memory.
    fn load_pages(&mut self, _read: NextRead<'_>) -> Pages {
        Pages::Readable
    }

    /// Announces that the next calls of [`WatchSink::send_events`] are for other events than the previous ones. Between
    /// two such announcements, the sink may encode the events once and reuse the bytes for every stream.
    fn next_batch(&mut self);

    /// Sends events to watches of a stream: to the first one, and to as many others as there is
    /// space for. Returns how many watches received the events.
    fn send_events(
        &mut self,
        owner: O,
        watches: &[i64],
        batch: &EventBatch<'_>,
    ) -> Result<usize, TooLarge>;

    /// Begins to encode a revision that is too large for one turn, for watches of this owner.
    fn begin_encoding(&mut self, owner: O, fragment: bool);

    /// Encodes more events of the revision for which [`WatchSink::begin_encoding`] was called.
    fn encode_more(&mut self, events: &[Event<'_>]) -> Result<(), TooLarge>;

    /// Returns whether the events encoded since [`WatchSink::begin_encoding`], which was called for
    /// one owner, can also be sent to this owner.
    fn can_share_encoded(&mut self, owner: O) -> bool;

    /// Like [`WatchSink::send_events`], for the events encoded since [`WatchSink::begin_encoding`].
    /// Fails if they were too large to be kept in memory. `revision` is that of [`EventBatch::revision`].
    fn send_encoded(&mut self, owner: O, watches: &[i64], revision: i64)
    -> Result<usize, TooLarge>;

    /// Begins to send a revision in parts, after [`WatchSink::send_encoded`] has failed. Returns how many of
    /// the watches will receive it, or an error if the owner's protocol cannot split a revision.
    fn begin_chunked_delivery(
        &mut self,
        owner: O,
        watches: &[i64],
        revision: i64,
    ) -> Result<usize, TooLarge>;

    /// Sends the next events of the owner's chunked delivery.
    fn continue_chunked_delivery(&mut self, owner: O, events: &[Event<'_>], is_last: bool);

    /// Disconnects an owner whose chunked delivery cannot be completed. Its budget must be 0 from then on.
    fn abort_chunked_delivery(&mut self, owner: O);

    /// Drops what was encoded since [`WatchSink::begin_encoding`].
    fn discard_encoded(&mut self);

    /// Reports that a watch has ended because its next events were compacted. A new watch can start
    /// at `compact_revision`.
    fn send_compacted(&mut self, owner: O, watch: i64, compact_revision: i64);

    /// Reports that a watch has ended at the revision `next`, which it has not received.
    fn send_canceled(&mut self, owner: O, watch: i64, next: i64, why: WatchRefusal);

    /// Reports that these watches of a stream have received everything up to `revision`. An empty
    /// list means all watches of the stream.
    fn send_progress(&mut self, owner: O, watches: &[i64], revision: i64);
}
