//! Decides which flow-control windows of a connection open, and finds the uploads that have stopped.
//!
//! A *short* message fits in the initial window of its stream. Of a *long* one, only the beginning arrives, which has
//! its length. The oldest long messages are *admitted* as memory becomes free, by extending their windows. Admitting only
//! a few also makes them complete sooner: grpc-go interleaves the frames of all its calls, so with all windows open, all
//! messages would complete only at the end.
//!
//! Only the connection's window can hold short messages back. It stops renewals, too, so it closes only for complete
//! messages, which need nothing more from the client.

use quoin_http2::{INITIAL_WINDOW_BYTES, StreamId};
use quoin_state::limits::{self, FrontMemory};
use std::collections::{BTreeMap, BTreeSet};

/// Flow-control window of a whole connection, unless the front is short of memory for input.
const CONNECTION_WINDOW_BYTES: usize = 4 * limits::MIB;
/// Bytes of the long messages of a connection that are admitted, or wait to be served; further ones wait with the
/// windows of their streams closed. If as many bytes of short messages wait, the connection's window closes.
const WAITING_MESSAGES_BYTES: usize = 16 * limits::MIB;
/// A message up to this size never closes the connection's window. The limit on calls bounds the memory of these.
const TINY_MESSAGE_BYTES: usize = 128;
/// If a client sends nothing of its admitted messages for this long, they no longer hold up the others.
const UPLOAD_STALL_MS: u64 = 1_000;

/// What the next message of a stream needs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Need {
    /// Nothing: there is none, or its memory is bounded otherwise.
    #[default]
    Nothing,
    /// The client has to send its rest; this is its whole length, as far as that is known.
    Rest(usize),
    /// The server has to serve these bytes.
    Service(usize),
}

/// A stream's part of [`Uploads`].
#[derive(Debug, Default)]
pub struct Upload {
    pub need: Need,
    /// Whether its message is long, and not admitted.
    pub is_queued: bool,
    /// When the message began, and when it was admitted or a part last arrived.
    began_ns: u64,
    progress_ns: u64,
}

#[derive(Debug, Default)]
pub struct Uploads {
    long_bytes_max: usize,
    short_bytes_max: usize,
    /// The complete messages.
    long_bytes: usize,
    short_bytes: usize,
    admitted_bytes: usize,
    /// The part of `admitted_bytes` that does not count against the limit, because the client has stopped sending it.
    /// The client may be a proxy that waits for a slow client of its own, and the messages of its other clients must
    /// not wait for that one.
    stalled_bytes: usize,
    /// When a message was last admitted, or a part of an admitted one has arrived.
    progress_ns: u64,
    queued: BTreeMap<StreamId, usize>,
    /// The streams whose client has to complete a message that is not queued, by its last progress.
    awaited: BTreeSet<(u64, StreamId)>,
    /// Until when these have waited for other messages of the connection, or for its window.
    passed_ns: u64,
}

impl Uploads {
    /// Sets the limits. Without `has_spare`, the front is short of memory for input, and long messages are admitted
    /// one at a time.
    pub fn limit(&mut self, memory: &FrontMemory, has_spare: bool, now_ns: u64) {
        if self.wanted_window().is_none() {
            (self.progress_ns, self.passed_ns) = (now_ns, now_ns);
        }
        let bytes = memory.scale(WAITING_MESSAGES_BYTES);
        let bytes = bytes.max(4 * limits::MIB);
        (self.long_bytes_max, self.short_bytes_max) = if has_spare {
            (bytes, bytes)
        } else {
            (0, bytes / 16)
        };
    }

    /// Returns the size to which the connection's window should open; `None` if it has to stay closed.
    pub fn wanted_window(&self) -> Option<usize> {
        (self.short_bytes <= self.short_bytes_max)
            .then(|| self.short_bytes_max.min(CONNECTION_WINDOW_BYTES))
    }

    /// Records what the next message of a stream needs.
    pub fn update(&mut self, id: StreamId, upload: &mut Upload, need: Need, now_ns: u64) {
        if need == upload.need {
            return;
        }
        if !matches!(upload.need, Need::Rest(_)) {
            upload.began_ns = now_ns;
        }
        match std::mem::replace(&mut upload.need, need) {
            Need::Rest(_) if std::mem::take(&mut upload.is_queued) => drop(self.queued.remove(&id)),
            Need::Rest(length) => {
                self.awaited.remove(&(upload.progress_ns, id));
                self.admitted_bytes -= if is_long(length) { length } else { 0 };
                self.stalled_bytes = self.stalled_bytes.min(self.admitted_bytes);
            }
            Need::Service(length) if is_long(length) => self.long_bytes -= length,
            Need::Service(..=TINY_MESSAGE_BYTES) | Need::Nothing => {}
            Need::Service(length) => self.short_bytes -= length,
        }
        match need {
            Need::Rest(length) if is_long(length) => {
                upload.is_queued = true;
                self.queued.insert(id, length);
            }
            Need::Rest(_) => self.await_rest(id, upload, now_ns),
            Need::Service(length) if is_long(length) => self.long_bytes += length,
            Need::Service(..=TINY_MESSAGE_BYTES) | Need::Nothing => {}
            Need::Service(length) => self.short_bytes += length,
        }
    }

    /// Records that the client may send the rest of a message.
    pub fn await_rest(&mut self, id: StreamId, upload: &mut Upload, now_ns: u64) {
        (upload.is_queued, upload.progress_ns) = (false, now_ns);
        self.awaited.insert((now_ns, id));
    }

    /// Records that a part of a stream's message has arrived.
    pub fn record_progress(&mut self, id: StreamId, upload: &mut Upload, now_ns: u64) {
        let Need::Rest(length) = upload.need else {
            return;
        };
        // A client sends its messages in order or in turns, so one may have to wait for long on a slow link. But it
        // does not wait for those that began after its last part.
        if self
            .awaited
            .first()
            .is_some_and(|it| upload.began_ns <= it.0)
        {
            self.passed_ns = now_ns;
        }
        if !upload.is_queued {
            self.awaited.remove(&(upload.progress_ns, id));
            self.await_rest(id, upload, now_ns);
            // While there is enough memory, messages that arrive slowly count as stalled, too.
            if is_long(length) && self.admitted_bytes > 2 * self.long_bytes_max {
                self.progress_ns = now_ns;
            }
        }
    }

    /// Reserves memory for the oldest queued message if it fits, and returns its stream. The caller must then call
    /// [`Uploads::await_rest`]. The client has been able to send since `free_ns`.
    pub fn next_to_admit(&mut self, free_ns: u64, now_ns: u64) -> Option<StreamId> {
        let (&id, &length) = self.queued.first_key_value()?;
        if self.stalls_at_ns(free_ns).is_some_and(|it| it <= now_ns) {
            self.stalled_bytes = self.admitted_bytes;
        }
        let bytes = self.admitted_bytes - self.stalled_bytes + self.long_bytes;
        // The limit doubles with each stall, so that many stalled messages delay the others only by a few seconds.
        if bytes > 0 && bytes + length > self.long_bytes_max.max(self.stalled_bytes) {
            return None;
        }
        self.queued.remove(&id);
        self.admitted_bytes += length;
        self.progress_ns = now_ns;
        Some(id)
    }

    /// Returns when [`Uploads::next_to_admit`] has to be called, if nothing arrives until then.
    pub fn stalls_at_ns(&self, free_ns: u64) -> Option<u64> {
        let holds_up_others = !self.queued.is_empty() && self.admitted_bytes > self.stalled_bytes;
        holds_up_others.then(|| self.progress_ns.max(free_ns) + UPLOAD_STALL_MS * 1_000_000)
    }

    /// Returns the stream whose client has left its message incomplete for the longest time, and since when.
    pub fn longest_silent(&self) -> Option<(u64, StreamId)> {
        let &(progress_ns, id) = self.awaited.first()?;
        Some((progress_ns.max(self.passed_ns), id))
    }

    pub fn last_queued(&self) -> Option<StreamId> {
        self.queued.keys().next_back().copied()
    }
}

fn is_long(length: usize) -> bool {
    length > INITIAL_WINDOW_BYTES
}
