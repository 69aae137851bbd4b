//! Tells the lag that the server causes from the lag that a client causes.

use quoin_protocol::api::Event;
use quoin_state::limits::WATCH_LAGGARDS_PER_SCAN;

/// The runtime needs this many turns to pass a full buffer to a socket that has capacity for it. A stream that is full
/// for longer waits for its client.
pub const TURNS_TO_SEND: u64 = 4;

/// A client that lets its stream wait this long is slow. A fast one makes a stream wait, too, whenever a burst fills
/// its flow-control window.
const SLOW_CLIENT_NS: u64 = 50_000_000;

/// A client keeps up while its lag, in revisions and copies of responses, is at most this.
const CLIENT_LAG_MAX: i64 = 1024;

/// etcd queues this many responses for a stream before it merges revisions. So a client that is further behind
/// still keeps up if its next events need no more responses than that.
const QUEUED_RESPONSES_MAX: usize = 128;

// One read serves up to `WATCH_LAGGARDS_PER_SCAN` equal watches, each with a copy of the response. If those were more
// than `QUEUED_RESPONSES_MAX`, a client could count as not keeping up for a single revision, and that revision would
// get the store's revision in its header instead of its own.
const _: () = assert!(WATCH_LAGGARDS_PER_SCAN <= QUEUED_RESPONSES_MAX);

/// The parts of a stream's lag.
#[derive(Debug, Default)]
pub struct StreamLag {
    /// The part of the lag, in revisions, that the server has caused. Only this part can make laggards count as
    /// falling behind or far behind; see `pace`.
    pub revisions: i64,
    /// The revisions that were made while the stream waited for its client, less those delivered since.
    client_revisions: i64,
    /// The newest revision when the stream was last found to wait for its client.
    full_at_revision: Option<i64>,
    /// Whether the last wait of the stream's laggards was a long one, for their own client.
    is_client_slow: bool,
    last_read: Option<Read>,
    /// Whether the stream has waited for something else than the front's time since `last_read`. The revisions that
    /// were made meanwhile then do not count as lag that the server has caused.
    is_excused: bool,
    full_since: Option<Turn>,
}

/// The revisions of a watch and of the store when events were read.
#[derive(Debug, Clone, Copy)]
pub struct Read {
    pub delivered: i64,
    pub newest: i64,
}

impl StreamLag {
    /// Records that the stream has no capacity for events, and the newest revision if its own client is the cause.
    pub fn record_full(&mut self, turn: Turn, unread_at: Option<i64>) {
        self.full_at_revision = unread_at;
        self.full_since.get_or_insert(turn);
    }

    /// Records that it may have capacity again.
    pub fn record_wake(&mut self, turn: Turn, newest: i64) {
        let unread_at = self.full_at_revision.take();
        let Some(since) = self.full_since else {
            return;
        };
        let has_waited = turn.number > since.number + TURNS_TO_SEND;
        let is_long = turn.now_ns >= since.now_ns + SLOW_CLIENT_NS;
        self.is_client_slow = has_waited && is_long && unread_at.is_some();
        if has_waited {
            self.excuse();
            self.client_revisions += newest - unread_at.unwrap_or(newest);
        }
    }

    /// Returns whether the client reads about as fast as responses are made. `events` are about to be sent to
    /// each of `watches` equal watches.
    ///
    /// The client's lag consists of the revisions that were made while the stream waited for it. The server may have
    /// caused the rest of the backlog, but only one response for each revision. So if the client is slow, the copies
    /// for its other watches count as its lag, too.
    pub fn client_keeps_up(&self, events: &[Event<'_>], watches: usize) -> bool {
        let revisions = events
            .chunk_by(|a, b| a.kv.mod_revision == b.kv.mod_revision)
            .count();
        let copies = if self.is_client_slow {
            revisions * (watches - 1)
        } else {
            0
        };
        self.client_revisions + copies as i64 <= CLIENT_LAG_MAX
            || revisions + copies <= QUEUED_RESPONSES_MAX
    }

    /// Records that some watches have advanced by this many revisions, which reduces the client's lag. Each group of
    /// the stream's watches counts, even for the same revisions. So the lag may be underestimated, and in doubt a
    /// client keeps up.
    pub fn record_advance(&mut self, revisions: i64) {
        self.full_since = None;
        self.client_revisions = (self.client_revisions - revisions).max(0);
    }

    /// Records that a stream without laggards has got one. Former laggards may have been cancelled while the stream was
    /// full, and their wait is forgotten, or all the time since would count as a wait for the client.
    pub fn record_first_laggard(&mut self) {
        self.is_client_slow = false;
        self.full_at_revision = None;
        self.full_since = None;
    }

    /// Records that a watch has become live.
    pub fn record_catch_up(&mut self) {
        self.client_revisions = 0;
    }

    /// Records that the lag may grow until the next read, for another reason than the front's time.
    pub fn excuse(&mut self) {
        self.is_excused = true;
    }

    /// Records a read for a laggard, and updates the lag that the server has caused. Returns whether more of the
    /// front's time would reduce the lag: there is such lag, and the stream has waited for nothing else since its last
    /// read.
    pub fn record_read(&mut self, read: Read) -> bool {
        self.full_since = None;
        let is_excused = std::mem::take(&mut self.is_excused);
        if let Some(last) = self.last_read.replace(read) {
            if !is_excused {
                self.revisions += read.newest - last.newest;
            }
            // Only three quarters of the delivered revisions are subtracted. So the stream counts as lagging until it
            // advances a third faster than the store, and gets the time to make up for the pauses of its client, too.
            self.revisions -= (read.delivered - last.delivered).max(0) * 3 / 4;
        }
        self.revisions = self.revisions.min(read.newest - read.delivered).max(0);
        !is_excused && self.revisions > 0
    }
}

/// A turn of a front, and its time.
#[derive(Debug, Default, Clone, Copy)]
pub struct Turn {
    pub number: u64,
    pub now_ns: u64,
}
