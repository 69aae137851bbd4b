//! The state of a connection over HTTP/1.1, between hyper and the router.

use super::in_flight::InFlightBytes;
use super::socket::HttpSocket;
use crate::runtime::network::connection::ConnectionHandle;
use crate::runtime::network::routes::{
    self, Body, BrokenResponse, Exchange, RequestBody, UnsentText,
};
use bytes::Bytes;
use http::{Request, Response};
use http_body::{Body as _, Frame, SizeHint};
use hyper::body::Incoming;
use quoin_etcd::Status;
use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

/// A connection over HTTP/1.1.
pub struct Http1Connection {
    pub handle: Rc<ConnectionHandle>,
    /// Serves one request after the other.
    exchange: Rc<Exchange>,
    /// The number of requests whose headers have arrived and whose responses are unfinished.
    active_requests: Cell<usize>,
    /// Whether a request began or ended in this turn.
    request_changed: Cell<bool>,
    /// The bytes of responses that the codec has received, but that the front still counts as unsent.
    in_flight: RefCell<InFlightBytes>,
}

impl Http1Connection {
    pub fn new(handle: ConnectionHandle, is_encrypted: bool) -> Http1Connection {
        let handle = Rc::new(handle);
        Http1Connection {
            exchange: Rc::new(Exchange::of_connection(Rc::clone(&handle), is_encrypted)),
            handle,
            active_requests: Cell::new(0),
            request_changed: Cell::new(false),
            in_flight: RefCell::default(),
        }
    }

    /// Answers a request, and counts it as being served until the response has been sent.
    pub async fn respond(
        self: Rc<Self>,
        request: Request<Incoming>,
    ) -> Result<Response<ActiveBody>, Infallible> {
        let (head, body) = request.into_parts();
        let _request = ActiveRequest::begin(&self);
        let exchange = Rc::clone(&self.exchange);
        let response = routes::respond_if_allowed(exchange, head, Box::new(body)).await;
        Ok(response.map(|body| ActiveBody { body, _request }))
    }

    /// Begins a turn of the connection's task.
    pub fn begin_turn(&self) {
        self.exchange.begin_turn();
        self.exchange.take_responses();
        if self.handle.with_http(|http| http.take_leader_loss()) {
            self.exchange.lose_leader();
        }
    }

    /// Records that a request began (`1`) or ended (`-1`).
    fn count_requests(&self, change: isize) {
        let count = self.active_requests.get().checked_add_signed(change);
        let count = count.expect("a request ends once, after it has begun");
        self.active_requests.set(count);
        self.request_changed.set(true);
    }

    /// Reports to the front when the incomplete headers or message of a request began to arrive.
    pub fn report_partial_input(&self, io: &HttpSocket) {
        let request_changed = self.request_changed.take();
        if self.active_requests.get() > 0 || request_changed {
            io.mark_processed();
        }
        let since_ns = io.bytes_since().or(self.exchange.partial_since());
        self.handle
            .with_http(|http| http.set_partial_since(since_ns));
    }

    /// Ends a turn: sets the timer for the request's deadline, and reports to the front how many bytes
    /// of responses the socket has accepted.
    pub fn end_turn(&self, io: &HttpSocket) {
        // There is only one request at a time, so it never waits for an allowance.
        let mut allowance = self
            .handle
            .at(self.handle.now_ns())
            .with_front(|front| front.allowance());
        allowance.charge(self.exchange.take_cost());
        self.handle.with_front(|front| front.settle(allowance));
        let report = self.exchange.take_report();
        if let Some(deadline_ns) = report.deadline_ns {
            self.handle
                .context
                .tasks
                .wake_at(self.handle.id, deadline_ns);
        }
        let in_flight = &mut *self.in_flight.borrow_mut();
        let (written, sent) = io.passed();
        in_flight.add(report.released_bytes);
        self.handle
            .release_bytes(in_flight.take_sent(written, sent));
    }
}

impl RequestBody for Incoming {
    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        let frame = ready!(Pin::new(self).poll_frame(cx));
        Poll::Ready(frame.map(|frame| match frame {
            // Trailers have no effect.
            Ok(frame) => Ok(frame.into_data().unwrap_or_default()),
            Err(_) => Err(routes::incomplete_body()),
        }))
    }
}

/// A request that is being served; counted until the value is dropped.
struct ActiveRequest {
    conn: Rc<Http1Connection>,
    /// Whether the front counts the request as a call, so that the connection does not appear idle.
    counted: bool,
}

impl ActiveRequest {
    fn begin(conn: &Rc<Http1Connection>) -> ActiveRequest {
        conn.count_requests(1);
        ActiveRequest {
            conn: Rc::clone(conn),
            counted: conn.handle.with_http(|http| http.open_calls(1)),
        }
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        self.conn.count_requests(-1);
        if self.counted {
            self.conn.handle.with_http(|http| http.close_calls(1));
        }
    }
}

/// The body of a response, with its request.
pub struct ActiveBody {
    body: Body,
    _request: ActiveRequest,
}

impl http_body::Body for ActiveBody {
    type Data = UnsentText;
    type Error = BrokenResponse;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<UnsentText>, BrokenResponse>>> {
        self.body.poll_chunk(cx).map_ok(Frame::data)
    }

    fn size_hint(&self) -> SizeHint {
        let length = self.body.exact_length();
        length.map_or_else(SizeHint::default, |it| SizeHint::with_exact(it as u64))
    }

    fn is_end_stream(&self) -> bool {
        self.body.exact_length() == Some(0)
    }
}
