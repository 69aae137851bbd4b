//! The state of a watch stream.

use super::stream_lag::StreamLag;
use crate::watch::collections::ids::{ClientId, WatchIndex};
use crate::watch::collections::lists::List;
use crate::watch::history::segments::ChunkedDelivery;
use crate::watch::limits::Usage;
use crate::watch::sink::WatchSink;

/// A watch stream.
#[derive(Debug)]
pub struct Stream<O> {
    pub owner: O,
    /// The client to which the usage of the stream is charged.
    pub(super) client: ClientId,
    pub(super) usage: Usage,
    /// Whether the stream has ended, and its watches are being removed.
    pub(super) closed: bool,
    /// All watches of the stream.
    pub(super) watches: List,
    /// Where the search for a free id begins, if a client does not choose the id of a watch.
    pub(super) next_id: i64,
    /// The laggards for which the stream reads, and the number of those that share a pass.
    pub(super) laggards: List,
    pub(super) in_passes: usize,
    /// The number of watches that begin after the head.
    pub(super) ahead: usize,
    /// Whether the stream is in the queue of streams whose laggards can continue.
    pub(super) queued: bool,
    pub lag: StreamLag,
    /// How often the laggards have waited for pages since their last events.
    pub(super) waits: u8,
    /// Whether the stream's laggards cannot continue, because some of them wait for a large
    /// revision.
    pub(super) blocked: bool,
    /// While there is a chunked delivery, the stream receives nothing else.
    pub(super) chunked_delivery: Option<Box<ChunkedDelivery>>,
    /// Whether the client requested the stream's progress.
    pub(super) progress_requested: bool,
    /// Whether a requested progress report waits until the client keeps up, or until the laggards have been served. The
    /// stream's next wake-up repeats the request.
    pub progress_due: bool,
    /// The number of watches with progress notifications.
    pub progress_watches: usize,
    pub(super) future_start: FutureStart,
    /// The number of watches still to be checked in the current progress report.
    pub unreported: usize,
    /// When idle watches get their next progress notification, if ever.
    pub due_ns: Option<u64>,
    /// The time between two progress notifications.
    pub period_ns: u64,
}

impl<O: Copy> Stream<O> {
    /// Creates a stream without watches.
    pub(super) fn new(owner: O, client: ClientId, period_ns: u64) -> Stream<O> {
        Stream {
            owner,
            client,
            usage: Usage::ONE_STREAM,
            closed: false,
            watches: List::default(),
            next_id: 0,
            laggards: List::default(),
            in_passes: 0,
            ahead: 0,
            queued: false,
            lag: StreamLag::default(),
            waits: 0,
            blocked: false,
            chunked_delivery: None,
            progress_requested: false,
            progress_due: false,
            progress_watches: 0,
            future_start: FutureStart::default(),
            unreported: 0,
            due_ns: None,
            period_ns,
        }
    }

    pub fn is_closed(&self) -> bool {
        self.closed
    }

    /// Returns whether the stream's laggards wait for a large revision.
    pub fn is_blocked(&self) -> bool {
        self.blocked
    }

    /// Returns the first of the laggards for which the stream reads.
    pub fn first_laggard(&self) -> Option<WatchIndex> {
        self.laggards.first()
    }

    /// Returns whether the next turn that serves laggards may advance some of the stream's.
    pub fn may_advance(&self) -> bool {
        self.queued || self.in_passes > 0
    }

    pub fn chunked_delivery(&mut self) -> Option<&mut ChunkedDelivery> {
        self.chunked_delivery.as_deref_mut()
    }

    /// Returns whether the stream should be added to the queue of streams whose laggards can
    /// continue.
    pub fn can_continue(&self) -> bool {
        let is_behind = !self.laggards.is_empty() || self.chunked_delivery.is_some();
        is_behind && !self.queued && !self.blocked && !self.closed
    }

    /// Like [`WatchSink::budget`], for new messages on this stream.
    pub fn budget(&self, sink: &mut impl WatchSink<O>) -> usize {
        match self.chunked_delivery {
            Some(_) => 0,
            None => sink.budget(self.owner),
        }
    }

    /// Returns whether the stream has watches, and all of them have begun and have received the
    /// events up to the head.
    pub fn is_current(&self, head: i64) -> bool {
        !self.watches.is_empty()
            && self.laggards.is_empty()
            && self.in_passes == 0
            && self.ahead == 0
            && !self.future_start.is_after(head)
    }

    /// Returns how often the laggards have waited for pages in a row, and begins to count anew.
    pub fn take_waits(&mut self) -> u8 {
        std::mem::take(&mut self.waits)
    }

    /// Returns the number of watches of the stream.
    pub fn watch_count(&self) -> usize {
        self.usage.watches
    }
}

/// Of the live watches of a stream that were created to begin at a future revision, counts those that begin last. A
/// watch becomes live when the head is one revision before its start, and the stream must not report progress until the
/// head has reached that start; see [`Stream::is_current`].
#[derive(Debug, Clone, Copy, Default)]
pub struct FutureStart {
    revision: i64,
    watches: usize,
}

impl FutureStart {
    /// Counts a watch that has become live, and begins at `start`.
    pub fn add(&mut self, start: i64) {
        if self.revision != start {
            *self = FutureStart {
                revision: start,
                watches: 0,
            };
        }
        self.watches += 1;
    }

    /// Stops counting a watch that is no longer live, and begins at `start`.
    pub fn remove(&mut self, start: i64) {
        if self.revision == start {
            debug_assert!(self.watches > 0, "the watch was added");
            self.watches -= 1;
        }
    }

    /// Returns whether one of the watches begins after this revision.
    fn is_after(&self, revision: i64) -> bool {
        self.watches > 0 && self.revision > revision
    }
}
