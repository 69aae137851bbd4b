//! The responses that a connection has yet to send.
//!
//! Encoders append to the buffer directly, and [`Output::commit`] then charges their bytes to the
//! output budget. Every method that removes committed bytes releases them.

use super::budget::Budgets;
use super::call_response::{CallResponse, CallResponses};
use quoin_state::limits;

/// How often the server checks whether a client whose socket accepts no more data is still reading.
const SLOW_READER_CHECK_MS: u64 = 5_000;

/// The output of one connection.
#[derive(Debug)]
pub struct Output {
    /// Bytes to send, of which the first `sent` have been sent.
    buffer: Vec<u8>,
    sent: usize,
    /// When the client last read something, or when there was first something to read.
    since_ns: u64,
    http: Option<Box<HttpOutput>>,
}

/// The additional state for HTTP, where the messages are taken from the buffer, and framed before they are sent.
#[derive(Debug, Default)]
struct HttpOutput {
    /// Finished calls whose messages are in the buffer.
    responses: Vec<CallResponse>,
    taken: Taken,
    /// See [`limits::STREAMED_BYTES_PER_CONNECTION`].
    unsent_bytes_max: usize,
    /// See [`limits::BLOCKED_BYTES_PER_CONNECTION`].
    blocked_bytes_max: usize,
}

/// The bytes that have left the buffer to be framed, and that the socket has not accepted yet. Over HTTP/1.1 they are
/// counted here, and have no parts. HTTP/2 counts them with its streams, and this is a copy of its last figures.
#[derive(Debug, Default, Clone, Copy)]
pub struct Taken {
    pub bytes: usize,
    /// What belongs to no watch.
    pub unwatched: usize,
    /// What waits for the flow-control window of its own stream, rather than for the connection.
    pub blocked: usize,
    /// The part of `blocked` that belongs to watches.
    pub blocked_events: usize,
}

/// Writing.
impl Output {
    pub(super) fn new(now_ns: u64) -> Output {
        Output {
            buffer: Vec::new(),
            sent: 0,
            since_ns: now_ns,
            http: None,
        }
    }

    pub(super) fn use_http(&mut self, memory: &limits::FrontMemory) {
        self.http = Some(Box::new(HttpOutput {
            unsent_bytes_max: memory.scale(limits::STREAMED_BYTES_PER_CONNECTION),
            blocked_bytes_max: memory.scale(limits::BLOCKED_BYTES_PER_CONNECTION),
            ..HttpOutput::default()
        }));
    }

    /// Prepares for a response, and returns the offset at which it starts. Calls `allocate` if there is no buffer.
    #[inline]
    pub(super) fn begin(&mut self, now_ns: u64, allocate: impl FnOnce() -> Vec<u8>) -> usize {
        self.start_read_timer(now_ns);
        if self.buffer.capacity() == 0 {
            self.buffer = allocate();
        }
        self.position()
    }

    /// Starts the client's time limit for reading, unless earlier output has started it.
    #[inline]
    fn start_read_timer(&mut self, now_ns: u64) {
        if self.backlog() == 0 {
            self.since_ns = now_ns;
        }
    }

    /// Returns the offset at which the next byte is written.
    pub fn position(&self) -> usize {
        self.buffer.len()
    }

    /// Returns the buffer, for an encoder to append to.
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.buffer
    }

    /// Appends `bytes`. If the buffer is empty, they replace it without a copy, and the old buffer is returned for
    /// reuse.
    pub fn append_owned(&mut self, bytes: Vec<u8>) -> Option<Vec<u8>> {
        if self.buffer.is_empty() && !bytes.is_empty() {
            return Some(std::mem::replace(&mut self.buffer, bytes));
        }
        self.buffer.extend_from_slice(&bytes);
        None
    }

    /// Discards the uncommitted bytes from `start` on.
    pub fn roll_back(&mut self, start: usize) {
        self.buffer.truncate(start);
    }

    /// Charges the bytes from `start` on, and returns their number.
    #[inline]
    pub fn commit(&self, start: usize, budgets: &mut Budgets) -> usize {
        let written = self.position() - start;
        budgets.charge_output(written);
        written
    }

    /// Assigns the bytes after the previous response to a call, if the connection uses HTTP. `response` gets the offset
    /// at which they end, and returns the record of that call.
    #[inline]
    pub(super) fn end_response(&mut self, response: impl FnOnce(usize) -> CallResponse) {
        if let Some(http) = &mut self.http {
            http.responses.push(response(self.buffer.len()));
        }
    }
}

/// Sending.
impl Output {
    /// Takes the finished calls of an HTTP connection. They stay charged until they have been sent.
    #[inline]
    pub(super) fn take_responses(&mut self) -> Option<CallResponses> {
        debug_assert!(self.has_only_responses(), "output without a response");
        let http = self.http.as_mut()?;
        http.taken.bytes += self.buffer.len();
        Some(CallResponses {
            bytes: std::mem::take(&mut self.buffer),
            list: std::mem::take(&mut http.responses),
        })
    }

    /// Replaces the taken bytes by what an HTTP/2 connection holds now. Returns whether that is less than before.
    pub(super) fn replace_taken(
        &mut self,
        taken: Taken,
        now_ns: u64,
        budgets: &mut Budgets,
    ) -> bool {
        if taken.bytes > self.taken_bytes() {
            self.start_read_timer(now_ns);
        }
        let http = self.http.as_mut().expect("the connection uses HTTP");
        let before = std::mem::replace(&mut http.taken, taken).bytes;
        budgets.replace_output(before, taken.bytes);
        if taken.bytes < before {
            self.since_ns = now_ns;
        }
        taken.bytes < before
    }

    /// Records that `count` bytes were sent. Returns the buffer if it is no longer needed.
    #[inline]
    pub(super) fn advance(
        &mut self,
        count: usize,
        now_ns: u64,
        budgets: &mut Budgets,
    ) -> Option<Vec<u8>> {
        self.since_ns = now_ns;
        if let Some(http) = &mut self.http {
            assert!(
                count <= http.taken.bytes,
                "{count} of {} sent",
                http.taken.bytes
            );
            http.taken.bytes -= count;
            budgets.release_output(count);
            return None;
        }
        self.sent += count;
        let length = self.buffer.len();
        assert!(self.sent <= length, "{} of {length} bytes sent", self.sent);
        if self.sent == length {
            budgets.release_output(length);
            self.sent = 0;
            return Some(std::mem::take(&mut self.buffer));
        }
        if self.sent > limits::POOLED_BUFFER_BYTES && self.sent > length / 2 {
            self.drop_sent(budgets);
        }
        None
    }

    fn drop_sent(&mut self, budgets: &mut Budgets) {
        let sent = std::mem::take(&mut self.sent);
        self.buffer.drain(..sent);
        budgets.release_output(sent);
    }

    /// Frees what a stalled client's output does not need: the bytes already sent, and spare
    /// capacity. There may be thousands of such clients.
    pub fn trim(&mut self, budgets: &mut Budgets) {
        self.drop_sent(budgets);
        self.buffer.shrink_to_fit();
    }

    /// Releases the output of a closed connection, and returns the buffer.
    pub(super) fn release(self, budgets: &mut Budgets) -> Vec<u8> {
        let taken = self.http.map_or(0, |http| http.taken.bytes);
        budgets.release_output(self.buffer.len() + taken);
        self.buffer
    }
}

/// Queries.
impl Output {
    /// Returns when the client last read something, or when there was first something to read.
    pub(super) fn last_progress_ns(&self) -> u64 {
        self.since_ns
    }

    /// Returns whether there are responses to take.
    pub fn has_responses(&self) -> bool {
        self.http
            .as_ref()
            .is_some_and(|http| !http.responses.is_empty())
    }

    /// Returns the bytes that were taken and have not been sent.
    fn taken_bytes(&self) -> usize {
        self.http.as_ref().map_or(0, |http| http.taken.bytes)
    }

    pub fn unsent(&self) -> &[u8] {
        &self.buffer[self.sent..]
    }

    /// Returns the bytes of responses that have not been sent.
    pub fn unsent_bytes(&self) -> usize {
        self.buffer.len() - self.sent + self.taken_bytes()
    }

    /// Returns the unsent bytes that count against the limits of the connection. Those of a stream whose own window is
    /// closed hold up only that stream, unless there are too many of them.
    #[inline]
    pub fn backlog(&self) -> usize {
        let http = self.http.as_ref();
        let exempt = http.map_or(0, |http| http.taken.blocked.min(http.blocked_bytes_max));
        self.unsent_bytes().saturating_sub(exempt)
    }

    /// Returns [`Taken::blocked`].
    pub fn blocked_bytes(&self) -> usize {
        self.http.as_ref().map_or(0, |http| http.taken.blocked)
    }

    /// Returns the [`Output::backlog`] at which no further request is served.
    pub fn unsent_bytes_max(&self) -> usize {
        match &self.http {
            Some(http) => http.unsent_bytes_max,
            None => limits::OUTPUT_BYTES_PER_CONNECTION,
        }
    }

    /// Returns whether everything has been sent.
    pub(super) fn is_all_sent(&self) -> bool {
        self.unsent_bytes() == 0 && !self.has_responses()
    }

    /// Returns whether every byte of an HTTP connection's output belongs to a response. Any other
    /// byte would become part of the next response.
    pub fn has_only_responses(&self) -> bool {
        let http = self.http.as_ref();
        http.is_none_or(|http| {
            let end = http.responses.last().map_or(0, |response| response.end);
            end == self.buffer.len()
        })
    }

    /// Like [`Output::backlog`], for the unsent bytes that watches have to wait for.
    pub fn watch_backlog(&self) -> usize {
        let exempt = self.http.as_ref().map_or(0, |http| {
            http.taken.unwatched + http.taken.blocked_events.min(http.blocked_bytes_max)
        });
        self.unsent_bytes().saturating_sub(exempt)
    }

    /// Returns the unsent bytes that belong to no watch. Over the native protocol, all output of a
    /// connection with watches counts as theirs.
    pub fn unwatched_bytes(&self, has_watches: bool) -> usize {
        match &self.http {
            _ if !has_watches => self.unsent_bytes(),
            Some(http) => http.taken.unwatched,
            None => 0,
        }
    }

    /// Returns whether the client has read nothing since the last scan although there was output.
    pub fn is_stalled(&self, now_ns: u64) -> bool {
        let waited_ns = now_ns.saturating_sub(self.since_ns);
        !self.unsent().is_empty() && waited_ns >= limits::DEADLINE_SCAN_MS * 1_000_000
    }

    /// Returns whether the runtime should now check whether the client still reads.
    pub fn may_read_slowly(&self, now_ns: u64) -> bool {
        let waited_ms = now_ns.saturating_sub(self.since_ns) / 1_000_000;
        // The connection is checked in the last part of each interval, which is long enough to
        // contain at least one scan.
        let late_ms = SLOW_READER_CHECK_MS - 2 * limits::DEADLINE_SCAN_MS;
        self.unsent_bytes() > 0 && waited_ms % SLOW_READER_CHECK_MS >= late_ms
    }
}
