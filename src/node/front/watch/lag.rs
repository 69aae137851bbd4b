//! Tells the lag that the server causes from the lag that a client causes.

use super::history::HistoryRange;
use quoin_protocol::api::Event;
use quoin_state::limits::{WATCH_WINDOW_BYTES, WATCH_WINDOW_REVISIONS};

/// The runtime needs this many turns to pass a full buffer to a socket that has capacity for it. A stream that is full
/// for longer waits for its client.
const TURNS_TO_SEND: u64 = 4;

/// A client whose pauses have left it at most this many of the store's revisions behind keeps up.
const CLIENT_LAG_MAX: i64 = 1024;

/// etcd queues this many responses for a stream before it merges revisions. So a client that is further behind
/// still keeps up if no more revisions than that concern its watch.
const QUEUED_RESPONSES_MAX: usize = 128;

/// The parts of a stream's lag.
#[derive(Debug, Default)]
pub(super) struct StreamLag {
    /// The part that the server has caused.
    pub revisions: i64,
    /// The revisions that were made while the stream waited for its client, less those delivered since.
    client_revisions: i64,
    /// The newest revision when the stream was last found to wait for its client.
    full_at_revision: Option<i64>,
    last_read: Option<Read>,
    /// Whether the stream has waited for something else than the front since then.
    is_excused: bool,
    full_since_turn: Option<u64>,
}

/// The revisions of a watch and of the store when events were read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Read {
    pub delivered: i64,
    pub newest: i64,
}

impl StreamLag {
    /// Records that the stream has no capacity for events, and the newest revision if its own client is the cause.
    pub fn record_full(&mut self, turn: u64, unread_at: Option<i64>) {
        self.full_at_revision = unread_at;
        self.full_since_turn.get_or_insert(turn);
    }

    /// Records that it may have capacity again.
    pub fn record_wake(&mut self, turn: u64, newest: i64) {
        let missed = newest - self.full_at_revision.take().unwrap_or(newest);
        if self
            .full_since_turn
            .is_some_and(|since| turn > since + TURNS_TO_SEND)
        {
            self.excuse();
            self.client_revisions += missed;
        }
    }

    /// Returns whether the client reads about as fast as events are made. `events` are the next ones of a watch.
    pub fn client_keeps_up(&self, events: &[Event<'_>]) -> bool {
        let revisions = events.chunk_by(|a, b| a.kv.mod_revision == b.kv.mod_revision);
        self.client_revisions <= CLIENT_LAG_MAX || revisions.count() <= QUEUED_RESPONSES_MAX
    }

    /// Records that some watches have advanced by this many revisions. Each group of the stream's watches counts,
    /// so in doubt a client keeps up.
    pub fn record_advance(&mut self, revisions: i64) {
        self.full_since_turn = None;
        self.client_revisions = (self.client_revisions - revisions).max(0);
    }

    /// Records that a watch has become live.
    pub fn record_catch_up(&mut self) {
        self.client_revisions = 0;
    }

    /// Records that the lag may grow until the next read, for another reason than the front's time.
    pub fn excuse(&mut self) {
        self.is_excused = true;
    }

    /// Returns whether more of the front's time would reduce the lag.
    pub fn record_read(&mut self, read: Read) -> bool {
        self.full_since_turn = None;
        let is_excused = std::mem::take(&mut self.is_excused);
        if let Some(last) = self.last_read.replace(read) {
            if !is_excused {
                self.revisions += read.newest - last.newest;
            }
            // Deliveries do not count in full, so that the stream also makes up for the pauses of its client.
            self.revisions -= (read.delivered - last.delivered).max(0) * 3 / 4;
        }
        self.revisions = self.revisions.min(read.newest - read.delivered).max(0);
        !is_excused && self.revisions > 0
    }
}

/// What the recent turns of a front have found.
#[derive(Debug, Default)]
pub(super) struct Turns {
    pub current: u64,
    overdue_until: u64,
    late_until: u64,
    /// The average in the last read of events.
    bytes_per_revision: i64,
}

impl Turns {
    pub fn are_watches_overdue(&self) -> bool {
        self.current < self.overdue_until
    }

    /// Records an overdue watch, which counts until its stream should be able to take events again.
    pub fn record_overdue(&mut self) {
        self.overdue_until = self.current + 1 + TURNS_TO_SEND;
    }

    pub fn are_watches_late(&self) -> bool {
        self.current < self.late_until
    }

    /// Learns from a read how large the revisions are.
    pub fn record_sizes(&mut self, history: &HistoryRange<'_>) {
        if !history.events.is_empty() {
            self.bytes_per_revision =
                history.bytes as i64 / (history.through - history.first_revision() + 1);
        }
    }

    /// Records a lag, which counts until its stream should be able to take events again.
    pub fn record_lag(&mut self, revisions: i64) {
        if revisions > WATCH_WINDOW_REVISIONS
            || revisions * self.bytes_per_revision > WATCH_WINDOW_BYTES
        {
            self.late_until = self.current + 1 + TURNS_TO_SEND;
        }
    }
}
