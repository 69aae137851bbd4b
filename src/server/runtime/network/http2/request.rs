//! The state of a request that is not gRPC. The router answers it, as it does over HTTP/1.1.

use super::ready::StreamWakerHandle;
use super::stream::{Admission, Incoming, Outgoing};
use super::waiting::Lane;
use crate::runtime::network::routes::{self, Body, Exchange, RequestBody};
use bytes::Bytes;
use h2::server::SendResponse;
use http::header::{CONNECTION, CONTENT_LENGTH, HOST, HeaderValue};
use http::request::Parts;
use http::{Method, Response};
use quoin_etcd::Status;
use quoin_front::Allowance;
use quoin_state::limits;
use slab::Slab;
use std::cell::Cell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

/// Is set in the keys of requests, so that they can share queues with the keys of calls.
const KEY_BIT: usize = 1 << 31;

/// A body is read until this many bytes wait in its stream.
const READ_AHEAD_BYTES: usize = super::send_queue::TURN_BYTES;

/// The requests of a connection, by their keys.
#[derive(Default)]
pub struct Requests(Slab<Box<Request>>);

impl Requests {
    /// Returns the key that the next request will have.
    pub fn next_key(&self) -> usize {
        self.0.vacant_key() | KEY_BIT
    }

    pub fn insert(&mut self, request: Request) {
        self.0.insert(Box::new(request));
    }

    /// Returns `None` also for the key of a call.
    pub fn get(&mut self, key: usize) -> Option<&mut Request> {
        self.0.get_mut(key ^ KEY_BIT).map(|request| &mut **request)
    }

    pub fn remove(&mut self, key: usize) -> Option<Box<Request>> {
        self.0.try_remove(key ^ KEY_BIT)
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Request> {
        self.0.iter_mut().map(|(_, request)| &mut **request)
    }

    pub fn drain(&mut self) -> impl Iterator<Item = Box<Request>> {
        self.0.drain()
    }
}

/// Passes the data of a stream to the router, one frame at a time and only when the router asks.
#[derive(Default)]
struct Handover {
    is_wanted: Cell<bool>,
    /// The next data, or the end.
    next: Cell<Option<Option<Result<Bytes, Status>>>>,
}

impl RequestBody for Rc<Handover> {
    fn poll_data(&mut self, _: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        let next = self.next.take();
        self.is_wanted.set(next.is_none());
        next.map_or(Poll::Pending, Poll::Ready)
    }
}

/// How far the response is.
enum Stage {
    /// The router has not answered yet.
    Head(Pin<Box<dyn Future<Output = Response<Body>>>>),
    Body(Body),
    /// All of it is in the stream's queue.
    Complete,
}

/// The stream of a request was reset, by either side.
pub struct Reset;

/// A request, from its headers to the end of its response.
pub struct Request {
    pub exchange: Rc<Exchange>,
    /// As how many open calls the request counts.
    pub weight: usize,
    stage: Stage,
    is_head: bool,
    handover: Rc<Handover>,
    respond: SendResponse<Bytes>,
    pub incoming: Incoming,
    /// The sending side, once there is a response.
    pub outgoing: Option<Outgoing>,
    pub stream_waker: StreamWakerHandle,
    /// When the request has to be checked for its deadline.
    pub deadline_ns: Option<u64>,
    /// The bytes of responses that the codec has not received yet, and the part of them that is
    /// watch events.
    pub queued_bytes: usize,
    pub queued_watch_bytes: usize,
    pub is_queued: bool,
    /// Whether the output waits for the client's flow-control window.
    pub window_closed: bool,
    /// Whether the front was asked to send no watch events for now.
    pub is_stalled: bool,
    pub lane: Lane,
    /// Whether the router has seen the request.
    pub has_begun: bool,
}

/// Returns as how many open calls a request counts, so that their limit bounds its memory: that of
/// the router's state, and of the headers.
pub fn weight(head: &Parts) -> usize {
    let headers = head.headers.iter();
    let bytes: usize = headers
        .map(|(name, value)| size_of::<HeaderValue>() + name.as_str().len() + value.len())
        .sum();
    let path = head.uri.path_and_query();
    3 + (bytes + path.map_or(0, |path| path.as_str().len())) / limits::TOKEN_BYTES_PER_CALL
}

impl Request {
    /// Creates the request; the router sees it at the first [`Request::poll`].
    pub fn new(
        exchange: Exchange,
        mut head: Parts,
        mut incoming: Incoming,
        respond: SendResponse<Bytes>,
        stream_waker: StreamWakerHandle,
    ) -> Request {
        let weight = weight(&head);
        let lane = if head.uri.path().ends_with("/lease/keepalive") {
            Lane::Renewals
        } else {
            Lane::Calls
        };
        let is_head = head.method == Method::HEAD;
        // `:authority` takes precedence over a header `Host` (RFC 9113, 8.3.1).
        let authority = head.uri.authority();
        if let Some(host) = authority.and_then(|host| HeaderValue::from_str(host.as_str()).ok()) {
            head.headers.insert(HOST, host);
        }
        let length = head.headers.get(CONTENT_LENGTH);
        let length = length.and_then(|length| length.to_str().ok()?.parse().ok());
        incoming.total = exchange.text_bytes_max().min(length.unwrap_or(usize::MAX));
        let exchange = Rc::new(exchange);
        let handover = Rc::<Handover>::default();
        let body = Box::new(Rc::clone(&handover));
        let response = routes::respond_if_allowed(Rc::clone(&exchange), head, body);
        Request {
            exchange,
            weight,
            stage: Stage::Head(Box::pin(response)),
            is_head,
            handover,
            respond,
            incoming,
            outgoing: None,
            stream_waker,
            deadline_ns: None,
            queued_bytes: 0,
            queued_watch_bytes: 0,
            is_queued: false,
            window_closed: false,
            is_stalled: false,
            lane,
            has_begun: false,
        }
    }

    /// Whether the stream's queue has the end of the response.
    pub fn is_complete(&self) -> bool {
        matches!(self.stage, Stage::Complete)
    }

    /// The number of bytes in the stream's queue.
    pub fn unsent(&self) -> usize {
        self.outgoing.as_ref().map_or(0, |outgoing| outgoing.queued)
    }

    /// Returns since when the client has left a message incomplete. The time for which the server
    /// makes it wait is not the client's.
    pub fn partial_since(&self) -> Option<u64> {
        let is_delayed = matches!(self.incoming.admission, Admission::Waiting(_));
        let since_ns = self.exchange.partial_since().filter(|_| !is_delayed)?;
        Some(since_ns.max(self.incoming.since_ns))
    }

    /// Lets the router work, and gives it the data that it asks for, until it waits or the turn is
    /// over.
    pub fn poll(&mut self, allowance: &mut Allowance) -> Result<(), Reset> {
        let waker = self.stream_waker.waker().clone();
        let cx = &mut Context::from_waker(&waker);
        self.has_begun = true;
        self.exchange.begin_turn();
        while !self.poll_reset(cx) {
            let polled = self.poll_response(cx, allowance);
            allowance.charge(self.exchange.take_cost());
            polled?;
            if !self.handover.is_wanted.take() {
                return Ok(());
            }
            let Poll::Ready(next) = self.incoming.poll_data(cx) else {
                return Ok(());
            };
            let next = next.map(|data| data.map_err(|_| routes::incomplete_body()));
            if let Some(Ok(data)) = &next {
                // Parsing JSON takes far longer than reading protobuf.
                allowance.charge(1 + data.len() / limits::KIB);
            }
            self.handover.next.set(Some(next));
            if allowance.is_used() {
                waker.wake_by_ref();
                return Ok(());
            }
        }
        Err(Reset)
    }

    /// Whether the client has reset the stream; if not, the stream is woken when it does.
    pub fn is_reset(&mut self) -> bool {
        let waker = self.stream_waker.waker().clone();
        self.poll_reset(&mut Context::from_waker(&waker))
    }

    /// Whether the client has reset the stream; if not, `cx` is woken when it does.
    fn poll_reset(&mut self, cx: &mut Context<'_>) -> bool {
        match &mut self.outgoing {
            Some(outgoing) => outgoing.poll_reset(cx),
            None => self.respond.poll_reset(cx).is_ready(),
        }
    }

    /// Moves what the router has of the response to the stream's queue, as far as that has capacity.
    fn poll_response(
        &mut self,
        cx: &mut Context<'_>,
        allowance: &mut Allowance,
    ) -> Result<(), Reset> {
        if let Stage::Head(response) = &mut self.stage
            && let Poll::Ready(response) = response.as_mut().poll(cx)
        {
            self.send_head(response)?;
        }
        while let (Stage::Body(body), Some(outgoing)) = (&mut self.stage, &mut self.outgoing)
            && outgoing.queued < READ_AHEAD_BYTES
        {
            match body.poll_piece(cx) {
                Poll::Pending => break,
                Poll::Ready(None) => self.stage = Stage::Complete,
                Poll::Ready(Some(Ok(piece))) => {
                    allowance.charge(1 + piece.len() / 256);
                    // Unlike a connection over HTTP/1.1, this one may have thousands of such pieces.
                    let handle = &self.exchange.handle;
                    handle.charge_output(piece.len(), handle.now_ns());
                    outgoing.push_text(piece);
                }
                Poll::Ready(Some(Err(_))) => {
                    outgoing.cancel();
                    return Err(Reset);
                }
            }
        }
        Ok(())
    }

    fn send_head(&mut self, response: Response<Body>) -> Result<(), Reset> {
        let (mut head, body) = response.into_parts();
        // HTTP/2 forbids this header.
        head.headers.remove(CONNECTION);
        if let Some(length) = body.exact_length() {
            head.headers.insert(CONTENT_LENGTH, length.into());
        }
        self.stage = if self.is_head {
            Stage::Complete
        } else {
            Stage::Body(body)
        };
        let outgoing = Outgoing::with_head(&mut self.respond, Response::from_parts(head, ()));
        self.outgoing = Some(outgoing.ok_or(Reset)?);
        Ok(())
    }

    /// Ends the work of the router, and the calls that it has made.
    pub fn stop(&mut self) {
        self.stage = Stage::Complete;
        self.exchange.end_calls();
    }
}
