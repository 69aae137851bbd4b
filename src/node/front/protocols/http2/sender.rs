//! Chooses the next frame of a connection.
//!
//! Encoded frames are sent in order, so the response to a renewal has to wait for all that were encoded before it. To
//! keep that wait short, responses stay with their streams until the socket has nearly nothing left to send, and the
//! connection's window is open. Renewals then come first. Small responses and watch events share the rest equally with
//! large responses, and within each kind the streams take turns.

use super::lanes::{StreamQueue, prune};
use bytes::{Buf as _, Bytes};
use quoin_http2::{ClosedWindow, FRAME_BYTES_MAX, Session, StreamId};
use quoin_state::limits;
use std::collections::{BTreeMap, VecDeque};

/// The memory for a queued piece, besides its bytes.
const PIECE_OVERHEAD_BYTES: usize = 64;

/// What a stream sends.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Content {
    Renewals,
    /// The messages of a subscription, such as a watch.
    Events,
    #[default]
    Other,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Position {
    /// There is nothing to send.
    #[default]
    Idle,
    Queued,
    /// The stream's own window is closed. This is its key in [`Sender::blocked`].
    Blocked(u64),
}

/// What a stream has yet to send. Only a [`Sender`] changes it.
#[derive(Debug, Default)]
pub struct Outgoing {
    pieces: VecDeque<Bytes>,
    queued_bytes: usize,
    /// The bytes of responses that the runtime holds for the stream.
    held_bytes: usize,
    content: Content,
    position: Position,
    /// Whether the last piece ends the stream.
    ends: bool,
}

impl Outgoing {
    pub fn new(content: Content) -> Outgoing {
        Outgoing {
            content,
            ..Outgoing::default()
        }
    }

    pub fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    pub fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    pub fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// Returns whether the stream's watches should get no further events for now.
    pub fn is_stalled(&self) -> bool {
        matches!(self.position, Position::Blocked(_))
            || self.queued_bytes + self.held_bytes >= limits::WATCH_BYTES_PER_SCAN
    }

    fn memory(&self) -> usize {
        self.queued_bytes + self.held_bytes + self.pieces.len() * PIECE_OVERHEAD_BYTES
    }
}

/// The bytes that the streams of a connection have yet to send.
#[derive(Debug, Clone, Copy, Default)]
pub struct Backlog {
    /// What waits for the window of its stream, and so delays no other stream.
    pub blocked_events: usize,
    pub blocked_other: usize,
    /// What waits for the socket, or for the connection's window.
    pub renewals: usize,
    pub events: usize,
    other: usize,
}

impl Backlog {
    pub fn total(&self) -> usize {
        self.renewals + self.events + self.other + self.blocked_events + self.blocked_other
    }

    fn part_of(&mut self, outgoing: &Outgoing) -> &mut usize {
        match (outgoing.content, outgoing.position) {
            (Content::Events, Position::Blocked(_)) => &mut self.blocked_events,
            (_, Position::Blocked(_)) => &mut self.blocked_other,
            (Content::Renewals, _) => &mut self.renewals,
            (Content::Events, _) => &mut self.events,
            (Content::Other, _) => &mut self.other,
        }
    }
}

#[derive(Debug, Default)]
pub struct Sender {
    renewals: StreamQueue,
    small: StreamQueue,
    large: StreamQueue,
    /// The streams whose own windows are closed, in the order in which they closed, and since when.
    blocked: BTreeMap<u64, (u64, StreamId)>,
    last_blocked: u64,
    /// The blocked streams up to this key have to try again, because all windows have grown.
    last_to_retry: u64,
    /// The bytes that were encoded since a large response was last chosen, including its own frame.
    bytes_since_large: usize,
    backlog: Backlog,
    /// The bytes of bodies in the session's output.
    encoded_bytes: usize,
    /// The part of these that belongs to events.
    encoded_events: usize,
}

impl Sender {
    /// Returns what the streams have yet to send, and what of the session's output belongs to watches.
    pub fn backlog(&self) -> (Backlog, usize) {
        (self.backlog, self.encoded_events)
    }

    /// Returns the bytes of bodies in the session's output.
    pub fn encoded_bytes(&self) -> usize {
        self.encoded_bytes
    }

    /// Records that the socket has accepted all of the session's output.
    pub fn output_sent(&mut self) {
        (self.encoded_bytes, self.encoded_events) = (0, 0);
    }

    fn is_empty(&self) -> bool {
        self.renewals.is_empty() && self.small.is_empty() && self.large.is_empty()
    }

    /// Returns whether a queued stream may send.
    fn is_ready(&self, session: &Session) -> bool {
        !self.is_empty()
            && session.output().len() < limits::ENCODED_BYTES
            && session.can_send_data()
    }

    pub fn has_work(&self, session: &Session) -> bool {
        self.is_ready(session) || self.next_to_retry().is_some()
    }

    /// Returns the stream whose window has been closed for the longest time, and since when.
    pub fn longest_blocked(&self) -> Option<(u64, StreamId)> {
        self.blocked.values().next().copied()
    }

    /// Records that all windows have grown. That is work for every blocked stream, so it takes several turns.
    pub fn retry_all(&mut self) {
        self.last_to_retry = self.last_blocked;
    }

    /// Returns the next stream that the caller has to pass to [`Sender::unblock`].
    pub fn next_to_retry(&self) -> Option<StreamId> {
        let (key, (_, id)) = self.blocked.first_key_value()?;
        (*key <= self.last_to_retry).then_some(*id)
    }

    /// Applies `change` to what a stream has yet to send, keeps the backlog in step with it, and queues the stream if
    /// it has something to send.
    fn change(
        &mut self,
        id: StreamId,
        outgoing: &mut Outgoing,
        change: impl FnOnce(&mut Outgoing),
    ) {
        *self.backlog.part_of(outgoing) -= outgoing.memory();
        change(outgoing);
        if outgoing.position == Position::Idle && !outgoing.is_empty() {
            outgoing.position = Position::Queued;
            let queue = match outgoing.content {
                Content::Renewals => &mut self.renewals,
                Content::Other if outgoing.queued_bytes > FRAME_BYTES_MAX => &mut self.large,
                Content::Events | Content::Other => &mut self.small,
            };
            queue.push_back(id);
        }
        *self.backlog.part_of(outgoing) += outgoing.memory();
    }

    /// Forgets a stream that has ended.
    pub fn remove(&mut self, outgoing: &Outgoing) {
        *self.backlog.part_of(outgoing) -= outgoing.memory();
        if let Position::Blocked(key) = outgoing.position {
            self.blocked.remove(&key);
        }
    }

    /// Encodes as much of `bytes` as may be sent at once, which saves a copy. Returns the rest, for [`Sender::queue`].
    pub fn send_now<'b>(
        &mut self,
        session: &mut Session,
        id: StreamId,
        outgoing: &Outgoing,
        mut bytes: &'b [u8],
    ) -> &'b [u8] {
        while !bytes.is_empty()
            && self.is_empty()
            && outgoing.is_empty()
            && session.output().len() < limits::ENCODED_BYTES
            && let Ok(count) = self.encode(session, id, outgoing.content, bytes, false)
        {
            bytes = &bytes[count..];
        }
        bytes
    }

    /// Adds a piece of a response.
    pub fn queue(&mut self, id: StreamId, outgoing: &mut Outgoing, piece: Bytes) {
        if !piece.is_empty() {
            self.change(id, outgoing, |it| {
                it.queued_bytes += piece.len();
                it.pieces.push_back(piece);
            });
        }
    }

    /// Lets a response without trailers end after the pieces so far.
    pub fn queue_end(&mut self, id: StreamId, outgoing: &mut Outgoing) {
        self.change(id, outgoing, |it| {
            it.ends = true;
            it.pieces.extend(it.pieces.is_empty().then(Bytes::new));
        });
    }

    /// Records what the runtime holds for a stream, and whether that consists of events.
    pub fn set_held(
        &mut self,
        id: StreamId,
        outgoing: &mut Outgoing,
        bytes: usize,
        are_events: bool,
    ) {
        let content = if are_events {
            Content::Events
        } else {
            Content::Other
        };
        self.change(id, outgoing, |it| {
            (it.held_bytes, it.content) = (bytes, content)
        });
    }

    /// Records that the window of a stream may have opened.
    pub fn unblock(&mut self, id: StreamId, outgoing: &mut Outgoing) {
        if let Position::Blocked(key) = outgoing.position {
            self.blocked.remove(&key);
            self.change(id, outgoing, |it| it.position = Position::Idle);
        }
    }

    /// Takes the stream that sends next, if any may. It may have ended.
    pub fn next(&mut self, session: &Session) -> Option<StreamId> {
        if !self.is_ready(session) {
            return None;
        }
        if let Some(id) = self.renewals.pop_front() {
            return Some(id);
        }
        if self.small.is_empty()
            || self.bytes_since_large >= 2 * FRAME_BYTES_MAX && !self.large.is_empty()
        {
            self.bytes_since_large = 0;
            return self.large.pop_front();
        }
        self.small.pop_front()
    }

    /// Encodes one frame of the stream that [`Sender::next`] has returned.
    pub fn send_frame(
        &mut self,
        session: &mut Session,
        id: StreamId,
        outgoing: &mut Outgoing,
        now_ns: u64,
    ) {
        let ends = outgoing.ends && outgoing.pieces.len() == 1;
        let piece = outgoing
            .pieces
            .front()
            .expect("a queued stream has a piece");
        let sent = self.encode(session, id, outgoing.content, piece, ends);
        let mut position = Position::Idle;
        if sent == Err(ClosedWindow::Stream) {
            self.last_blocked += 1;
            self.blocked.insert(self.last_blocked, (now_ns, id));
            position = Position::Blocked(self.last_blocked);
        }
        self.change(id, outgoing, |it| {
            it.position = position;
            if let Ok(count) = sent {
                it.queued_bytes -= count;
                it.pieces[0].advance(count);
                if it.pieces[0].is_empty() {
                    it.pieces.pop_front();
                }
            }
            if it.is_empty() {
                // An empty queue keeps its allocation, and a connection may have thousands of idle watch streams. So
                // the allocation is freed.
                it.pieces = VecDeque::new();
            }
        });
    }

    fn encode(
        &mut self,
        session: &mut Session,
        id: StreamId,
        content: Content,
        bytes: &[u8],
        ends: bool,
    ) -> Result<usize, ClosedWindow> {
        if bytes.len() > FRAME_BYTES_MAX {
            // More will follow, and a growing buffer would be copied repeatedly.
            let output = session.output_mut();
            let wanted = (output.len() + bytes.len()).min(limits::ENCODED_BYTES) + FRAME_BYTES_MAX;
            output.reserve(wanted.saturating_sub(output.len()));
        }
        let before = session.output().len();
        let count = session.send_data(id, bytes, ends)?;
        // The session drops the frames of a stream that has ended, so `count` may include bytes that were not encoded.
        // Only the growth of the output tells how many were.
        let encoded = session.output().len() - before;
        self.encoded_bytes += encoded;
        self.bytes_since_large += count;
        if content == Content::Events {
            self.encoded_events += encoded;
        }
        Ok(count)
    }

    /// See [`prune`].
    pub fn prune(&mut self, open: usize, is_open: impl Fn(&StreamId) -> bool) {
        for queue in [&mut self.renewals, &mut self.small, &mut self.large] {
            prune(queue, open, &is_open);
        }
    }
}
