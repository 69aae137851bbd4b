//! What a request shares with the task of its connection: its open calls and their responses, and
//! what it waits for.

use crate::runtime::network::connection::ConnectionHandle;
use bytes::Bytes;
use quoin_etcd::timeout::{self, NO_DEADLINE_NS};
use quoin_etcd::{Method, Status, message};
use quoin_front::{CallResponse, Credentials};
use quoin_http2::StreamId;
use quoin_state::limits;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll};

/// The responses to a call. Each is either the reason for a refusal, or a message with its prefix
/// (or a chunk of one) and whether more follows.
type Responses = VecDeque<Result<(Bytes, bool), Status>>;

/// What a request has done since the task of its connection last asked.
#[derive(Default)]
pub struct Report {
    /// Bytes of the front's responses that were passed on as text, or discarded. The front counts
    /// them until the task releases them.
    pub released_bytes: usize,
    /// The request has to be polled at this time.
    pub deadline_ns: Option<u64>,
    /// Whether it has to be polled when the front accepts further calls.
    pub waits_for_capacity: bool,
}

/// The way to the front for the request of an HTTP/2 stream, or for those of an HTTP/1.1 connection.
pub struct Exchange {
    pub handle: Rc<ConnectionHandle>,
    /// Whether the connection uses TLS.
    pub is_encrypted: bool,
    /// The stream, whose id is the low half of the numbers of its calls.
    stream: Option<StreamId>,
    /// Whether a chunk of a response stream was written in this turn.
    chunk_written: Cell<bool>,
    /// The open calls, each with its responses that have not been processed yet.
    calls: RefCell<BTreeMap<u64, Responses>>,
    subscription: Cell<Option<u64>>,
    held_bytes: Cell<usize>,
    input_bytes: Cell<usize>,
    partial_since_ns: Cell<Option<u64>>,
    has_lost_leader: Cell<bool>,
    cost: Cell<usize>,
    report: RefCell<Report>,
}

/// Methods for the task of the connection.
impl Exchange {
    /// Creates the exchange of a connection over HTTP/1.1.
    pub fn of_connection(handle: Rc<ConnectionHandle>, is_encrypted: bool) -> Exchange {
        Exchange {
            handle,
            is_encrypted,
            stream: None,
            chunk_written: Cell::new(false),
            calls: RefCell::default(),
            subscription: Cell::new(None),
            held_bytes: Cell::new(0),
            input_bytes: Cell::new(0),
            partial_since_ns: Cell::new(None),
            has_lost_leader: Cell::new(false),
            cost: Cell::new(0),
            report: RefCell::default(),
        }
    }

    /// Creates the exchange of a stream, to which its connection has to deliver the responses.
    pub fn of_stream(
        handle: Rc<ConnectionHandle>,
        is_encrypted: bool,
        stream: StreamId,
    ) -> Exchange {
        Exchange {
            stream: Some(stream),
            ..Exchange::of_connection(handle, is_encrypted)
        }
    }

    /// Begins a turn of the request.
    pub fn begin_turn(&self) {
        self.chunk_written.set(false);
    }

    pub fn take_report(&self) -> Report {
        self.report.take()
    }

    /// Returns the front's work since the last call; see [`quoin_state::limits::QUANTUM`].
    pub fn take_cost(&self) -> usize {
        self.cost.take()
    }

    /// Assigns a response of the front to its call.
    pub fn deliver(&self, response: CallResponse, mut messages: Bytes) {
        self.held_bytes.set(self.held_bytes.get() + messages.len());
        let mut calls = self.calls.borrow_mut();
        let Some(responses) = calls.get_mut(&response.stream) else {
            return self.release(messages.len());
        };
        if let Some(status) = response.refused {
            self.release(messages.len());
            return responses.push_back(Err(status));
        }
        // Each of the messages that were joined for gRPC becomes a line of its own.
        for _ in 1..response.count {
            let length = message::missing_bytes(&messages[..message::PREFIX_BYTES], 0);
            let first = messages.split_to(message::PREFIX_BYTES + length);
            responses.push_back(Ok((first, false)));
        }
        responses.push_back(Ok((messages, response.more)));
    }

    /// The bytes that were delivered and have not been released.
    pub fn held_bytes(&self) -> usize {
        self.held_bytes.get()
    }

    /// The bytes of the request that count against the front's budget for input.
    pub fn input_bytes(&self) -> usize {
        self.input_bytes.get()
    }

    /// When the incomplete message began, if there is one.
    pub fn partial_since(&self) -> Option<u64> {
        self.partial_since_ns.get()
    }

    /// The number of the open call whose messages come unasked, such as a watch.
    pub fn subscription(&self) -> Option<u64> {
        self.subscription.get()
    }

    /// Records that the streams that require a leader have to end.
    pub fn lose_leader(&self) {
        self.has_lost_leader.set(true);
    }

    /// Ends the calls for whose responses nobody waits any more.
    pub fn end_calls(&self) {
        let numbers: Vec<u64> = self.calls.borrow().keys().copied().collect();
        for number in numbers {
            self.remove_call(number);
            self.handle.end_call(number);
        }
    }
}

/// Methods for the routes.
impl Exchange {
    /// Takes the responses from the front, unless they may belong to other streams.
    pub fn take_responses(&self) {
        if self.stream.is_none() {
            for (response, message) in self
                .handle
                .with_http(|http| http.take_responses())
                .into_messages()
            {
                self.deliver(response, message);
            }
        }
    }

    /// Returns the oldest response to a call that has not been processed yet.
    pub fn next_response(&self, number: u64) -> Option<Result<(Bytes, bool), Status>> {
        let mut calls = self.calls.borrow_mut();
        calls.get_mut(&number).and_then(VecDeque::pop_front)
    }

    /// Adds a call, and returns the number by which the front will identify it.
    pub fn add_call(&self, method: Method) -> u64 {
        let number = self.handle.number_call(self.stream);
        self.calls.borrow_mut().insert(number, Responses::new());
        self.subscription
            .set(method.is_subscription().then_some(number));
        number
    }

    /// Removes a call and discards its remaining responses.
    pub fn remove_call(&self, number: u64) {
        let left = self.calls.borrow_mut().remove(&number);
        let left = left.into_iter().flatten().flatten();
        self.release(left.map(|(framed, _)| framed.len()).sum());
        self.subscription
            .set(self.subscription().filter(|open| *open != number));
    }

    fn release(&self, bytes: usize) {
        self.held_bytes.set(self.held_bytes.get() - bytes);
        self.report.borrow_mut().released_bytes += bytes;
    }

    /// Returns the work since the last [`Exchange::take_cost`].
    pub fn cost(&self) -> usize {
        self.cost.get()
    }

    /// Adds work that was done for the request.
    pub fn add_cost(&self, cost: usize) {
        self.cost.set(self.cost.get().saturating_add(cost));
    }

    /// Passes a message of a call to the front.
    pub fn send(&self, by: Credentials<'_>, number: u64, method: Method, message: &[u8]) {
        let now_ns = self.handle.now_ns();
        if method == Method::Watch {
            self.handle
                .with_http(|http| http.require_whole_watch_messages());
        }
        self.add_cost(self.handle.call(by, number, method, message, now_ns));
    }

    /// Requests the next chunk of a response.
    pub fn continue_response(&self, number: u64) {
        self.handle.continue_response(number);
    }

    /// The longest JSON text of a message. It is longer than the message, because base64 turns three
    /// bytes into four.
    pub fn text_bytes_max(&self) -> usize {
        self.handle.with_front(|front| front.message_bytes_max()) * 2
    }

    /// Like [`ConnectionHandle::charge_input`].
    pub fn charge_input(&self, now: usize, before: usize) -> bool {
        let fits = self.handle.with_http(|http| http.charge_input(now, before));
        let others = self.input_bytes.get() - before;
        self.input_bytes.set(others + if fits { now } else { 0 });
        fits
    }

    /// Records when an incomplete message began, or that there is none.
    pub fn set_partial_since(&self, since_ns: Option<u64>) {
        self.partial_since_ns.set(since_ns);
    }

    /// Records that an incomplete message has grown by `added` to `total` bytes, which may give its client more time.
    pub fn record_upload(&self, total: usize, added: usize) {
        if limits::is_upload_progress(total, added) {
            let renewed = self.partial_since().map(|_| self.handle.now_ns());
            self.partial_since_ns.set(renewed);
        }
    }

    /// Whether the front accepts a message of `bytes` now; if not, the request is polled again when
    /// it may.
    pub fn has_capacity_for(&self, method: Method, bytes: usize) -> bool {
        let has_capacity = match method {
            Method::LeaseKeepAlive => self.handle.with_http(|http| http.can_accept_message()),
            _ => {
                self.handle.with_http(|http| http.can_accept_call())
                    && self
                        .handle
                        .with_front(|front| front.has_capacity_for(bytes))
            }
        };
        self.report.borrow_mut().waits_for_capacity = !has_capacity;
        has_capacity
    }

    /// Records that the stream that begins requires a leader.
    pub fn require_leader(&self) {
        self.has_lost_leader.set(false);
        self.handle.with_http(|http| http.require_leader());
    }

    /// Whether that stream has to end, because there has been no leader for too long.
    pub fn has_lost_leader(&self) -> bool {
        self.has_lost_leader.get()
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

    /// Whether the deadline has passed; if not, the request is polled again when it does.
    pub fn is_past_deadline(&self, deadline_ns: u64) -> bool {
        if deadline_ns == NO_DEADLINE_NS {
            return false;
        }
        let is_past = self.handle.now_ns() >= deadline_ns;
        self.report.borrow_mut().deadline_ns = (!is_past).then_some(deadline_ns);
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
        self.run_call(by, self.add_call(method), method, message, deadline_ns)
            .await
    }

    /// Like [`Exchange::call`], with a number from [`Exchange::add_call`].
    pub async fn run_call(
        self: &Rc<Self>,
        by: Credentials<'_>,
        number: u64,
        method: Method,
        message: &[u8],
        deadline_ns: u64,
    ) -> Result<ResponseStart, Status> {
        if self.is_past_deadline(deadline_ns) {
            self.remove_call(number);
            return Err(timeout::deadline_exceeded());
        }
        self.send(by, number, method, message);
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
    exchange: Rc<Exchange>,
    bytes: usize,
}

impl UnsentBytes {
    pub fn new(exchange: &Rc<Exchange>, bytes: usize) -> UnsentBytes {
        UnsentBytes {
            exchange: Rc::clone(exchange),
            bytes,
        }
    }

    /// Records that the codec has received the next `bytes` bytes of the response.
    pub fn release(&mut self, bytes: usize) {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        self.exchange.release(bytes);
    }
}

impl Drop for UnsentBytes {
    fn drop(&mut self) {
        self.release(self.bytes);
    }
}
