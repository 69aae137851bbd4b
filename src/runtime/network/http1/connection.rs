//! The state of a connection over HTTP/1.1 that its requests share: the open calls and their
//! responses.

use crate::etcd::timeout::{self, NO_DEADLINE_NS};
use crate::etcd::{Method, Status, message};
use crate::node::front::Credentials;
use crate::runtime::network::connection::ConnectionHandle;
use crate::runtime::network::http_io::HttpSocket;
use crate::runtime::network::http_io::in_flight::InFlightBytes;
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll};

/// The responses to a call. Each is either the reason for a refusal, or a message with its prefix
/// (or a chunk of one) and whether more follows.
type Responses = VecDeque<Result<(Bytes, bool), Status>>;

/// A connection over HTTP/1.1.
pub struct Http1Connection {
    pub handle: ConnectionHandle,
    /// Whether the connection uses TLS.
    pub is_encrypted: bool,
    /// The number of the last call.
    last_call: Cell<u64>,
    /// The number of requests whose headers have arrived and whose responses are unfinished.
    active_requests: Cell<usize>,
    /// Whether a request began or ended in this turn.
    request_changed: Cell<bool>,
    /// Whether a chunk of a response stream was written in this turn.
    chunk_written: Cell<bool>,
    /// The open calls, each with its responses that have not been processed yet.
    calls: RefCell<HashMap<u64, Responses>>,
    /// The bytes of responses that the codec has received, but that the front still counts as unsent.
    in_flight: RefCell<InFlightBytes>,
}

impl Http1Connection {
    pub fn new(handle: ConnectionHandle, is_encrypted: bool) -> Http1Connection {
        Http1Connection {
            handle,
            is_encrypted,
            last_call: Cell::new(0),
            active_requests: Cell::new(0),
            request_changed: Cell::new(false),
            chunk_written: Cell::new(false),
            calls: RefCell::new(HashMap::new()),
            in_flight: RefCell::default(),
        }
    }

    /// Begins a turn of the connection's task.
    pub fn begin_turn(&self) {
        self.chunk_written.set(false);
        self.take_responses();
    }

    /// Records that a request began (`1`) or ended (`-1`).
    fn count_requests(&self, change: isize) {
        let count = self.active_requests.get().checked_add_signed(change);
        let count = count.expect("a request ends once, after it has begun");
        self.active_requests.set(count);
        self.request_changed.set(true);
    }

    /// Reports to the front when the incomplete headers of a request began to arrive. While a
    /// request is served, its handler reports incomplete input instead.
    pub fn report_partial_input(&self, io: &HttpSocket) {
        let request_changed = self.request_changed.take();
        if self.active_requests.get() > 0 || request_changed {
            io.mark_processed();
        }
        if self.active_requests.get() == 0 {
            self.handle.set_partial_since(io.bytes_since());
        }
    }

    /// Reports to the front how many bytes of responses the socket has accepted.
    pub fn report_sent(&self, io: &HttpSocket) {
        let (written, sent) = io.passed();
        let bytes = self.in_flight.borrow_mut().take_sent(written, sent);
        self.handle.release_bytes(bytes);
    }

    /// Takes the responses from the front and assigns them to their calls.
    pub fn take_responses(&self) {
        for (response, message) in self.handle.take_responses().into_messages() {
            let bytes = message.len();
            let result = response.refused.map_or(Ok((message, response.more)), Err);
            match self.calls.borrow_mut().get_mut(&response.stream) {
                Some(responses) => responses.push_back(result),
                None => self.handle.release_bytes(bytes),
            }
        }
    }

    /// Returns the oldest response to a call that has not been processed yet.
    pub fn next_response(&self, number: u64) -> Option<Result<(Bytes, bool), Status>> {
        let mut calls = self.calls.borrow_mut();
        calls.get_mut(&number).and_then(VecDeque::pop_front)
    }

    /// Adds a call, and returns the number by which the front will identify it.
    pub fn add_call(&self) -> u64 {
        let number = self.last_call.get() + 1;
        self.last_call.set(number);
        self.calls.borrow_mut().insert(number, Responses::new());
        number
    }

    /// Removes a call and discards its remaining responses.
    pub fn remove_call(&self, number: u64) {
        let left = self.calls.borrow_mut().remove(&number);
        let left = left.into_iter().flatten().flatten();
        let bytes = left.map(|(framed, _)| framed.len()).sum();
        self.handle.release_bytes(bytes);
    }

    /// Whether a chunk of a response stream may be written now: only one per turn, so that other
    /// tasks run. Without this limit, hyper would request chunks for as long as the socket accepts
    /// data.
    pub fn may_write_chunk(&self, cx: &Context<'_>) -> bool {
        let chunk_written = self.chunk_written.replace(true);
        if chunk_written {
            cx.waker().wake_by_ref();
        }
        !chunk_written
    }

    /// Whether the deadline has passed; if not, wakes the task when it does.
    pub fn is_past_deadline(&self, deadline_ns: u64) -> bool {
        if deadline_ns == NO_DEADLINE_NS {
            return false;
        }
        let is_past = self.handle.now_ns() >= deadline_ns;
        if !is_past {
            let tasks = &self.handle.context.tasks;
            tasks.wake_at(self.handle.id, deadline_ns);
        }
        is_past
    }

    /// Passes a call to the front and waits for the response until the deadline.
    pub async fn call(
        self: &Rc<Self>,
        by: Credentials<'_>,
        method: Method,
        message: &[u8],
        deadline_ns: u64,
    ) -> Result<ResponseStart, Status> {
        if self.is_past_deadline(deadline_ns) {
            return Err(timeout::deadline_exceeded());
        }
        let number = self.add_call();
        let now_ns = self.handle.now_ns();
        self.handle.call(by, number, method, message, now_ns);
        self.take_responses();
        let response = poll_fn(|_| match self.next_response(number) {
            Some(response) => Poll::Ready(Some(response)),
            None if self.is_past_deadline(deadline_ns) => Poll::Ready(None),
            // The front wakes the task when it has a response.
            None => Poll::Pending,
        });
        let response = response.await.unwrap_or_else(|| {
            // End the call as if the client had cancelled it.
            self.handle.end_call(number);
            Err(timeout::deadline_exceeded())
        });
        if !matches!(response, Ok((_, true))) {
            self.remove_call(number);
        }
        let (framed, more) = response?;
        Ok(ResponseStart {
            message: framed.slice(message::PREFIX_BYTES..),
            unsent_bytes: UnsentBytes::new(self, framed.len()),
            more: more.then_some(number),
        })
    }
}

/// A request that is being served; counted until the value is dropped.
pub struct ActiveRequest {
    conn: Rc<Http1Connection>,
    /// Whether the front counts the request as a call, so that the connection does not appear idle.
    counted: bool,
}

impl ActiveRequest {
    pub fn begin(conn: &Rc<Http1Connection>) -> ActiveRequest {
        conn.count_requests(1);
        conn.handle.set_partial_since(None);
        ActiveRequest {
            conn: Rc::clone(conn),
            counted: conn.handle.open_call(),
        }
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        self.conn.count_requests(-1);
        if self.counted {
            self.conn.handle.close_calls(1);
        }
    }
}

/// The response to a call, or its first chunk.
pub struct ResponseStart {
    pub message: Bytes,
    pub unsent_bytes: UnsentBytes,
    /// The number by which the front identifies the call, if it has more of the response.
    pub more: Option<u64>,
}

/// Bytes of a response that the codec has not received yet. The front counts them until the socket
/// has accepted them.
pub struct UnsentBytes {
    conn: Rc<Http1Connection>,
    bytes: usize,
}

impl UnsentBytes {
    pub fn new(conn: &Rc<Http1Connection>, bytes: usize) -> UnsentBytes {
        UnsentBytes {
            conn: Rc::clone(conn),
            bytes,
        }
    }

    /// Records that the codec has received the next `bytes` bytes of the response.
    pub fn release(&mut self, bytes: usize) {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        self.conn.in_flight.borrow_mut().add(bytes);
    }
}

impl Drop for UnsentBytes {
    fn drop(&mut self) {
        self.release(self.bytes);
    }
}
