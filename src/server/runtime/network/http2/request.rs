//! A request that is not gRPC, from its head until the front has all of its response.

use super::woken::StreamWaker;
use crate::runtime::network::connection::ConnectionHandle;
use crate::runtime::network::routes::{self, Body, Exchange, RequestBody};
use bytes::Bytes;
use http::header::CONTENT_LENGTH;
use http::request::Parts;
use http::{Method, Response};
use quoin_etcd::Status;
use quoin_front::Allowance;
use quoin_http2::StreamId;
use quoin_state::limits;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

/// Reading this many bytes of JSON costs one unit of [`limits::QUANTUM`]. That takes far longer than reading protobuf.
const BODY_BYTES_PER_COST: usize = limits::KIB;
/// The same for making a response.
const RESPONSE_BYTES_PER_COST: usize = 256;

/// The body of a request, which the front keeps until the router asks for it.
struct StreamBody(Rc<Exchange>, StreamId);

impl RequestBody for StreamBody {
    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        let StreamBody(exchange, stream) = self;
        if exchange.cost() >= limits::QUANTUM {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let part = ready!(exchange.handle.with_http2(|http2| http2.read_body(*stream)));
        exchange.add_cost(part.as_ref().map_or(0, Bytes::len) / BODY_BYTES_PER_COST);
        Poll::Ready(part.map(Ok))
    }
}

/// How far the response is.
enum Stage {
    /// The router has not answered yet.
    Head(Pin<Box<dyn Future<Output = Response<Body>>>>),
    Body(Body),
    Ended,
}

/// Dropping a request ends the calls that it has made.
pub struct Request {
    stream: StreamId,
    pub exchange: Rc<Exchange>,
    pub waker: Arc<StreamWaker>,
    /// When it has to be polled for its deadline.
    pub deadline_ns: Option<u64>,
    stage: Stage,
    wants_only_head: bool,
}

impl Request {
    /// Creates the request; the router sees it at the first [`Request::poll`].
    pub fn new(
        handle: Rc<ConnectionHandle>,
        is_encrypted: bool,
        stream: StreamId,
        head: Parts,
        waker: Arc<StreamWaker>,
    ) -> Request {
        let exchange = Rc::new(Exchange::of_stream(handle, is_encrypted, stream));
        let wants_only_head = head.method == Method::HEAD;
        let body = Box::new(StreamBody(Rc::clone(&exchange), stream));
        let response = routes::respond_if_allowed(Rc::clone(&exchange), head, body);
        Request {
            stream,
            exchange,
            waker,
            deadline_ns: None,
            stage: Stage::Head(Box::pin(response)),
            wants_only_head,
        }
    }

    pub fn wake(&self) {
        Waker::from(Arc::clone(&self.waker)).wake();
    }

    /// Lets the router work, and passes its response to the front as far as that takes it. Ready when there is no more.
    pub fn poll(&mut self, allowance: &mut Allowance) -> Poll<()> {
        self.exchange.begin_turn();
        let polled = self.poll_response(&mut Context::from_waker(&Waker::from(Arc::clone(
            &self.waker,
        ))));
        allowance.charge(1 + self.exchange.take_cost());
        polled
    }

    fn poll_response(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let (stream, exchange) = (self.stream, &*self.exchange);
        let handle = &*exchange.handle;
        if let Stage::Head(response) = &mut self.stage {
            let (mut head, body) = ready!(response.as_mut().poll(cx)).into_parts();
            let length = body.exact_length();
            head.headers
                .extend(length.map(|length| (CONTENT_LENGTH, length.into())));
            let ends = self.wants_only_head || length == Some(0);
            handle.with_http2(|http2| http2.send_head(stream, &head, ends));
            self.stage = if ends {
                Stage::Ended
            } else {
                Stage::Body(body)
            };
        }
        while let Stage::Body(body) = &mut self.stage {
            if body.exact_length() != Some(0)
                && !handle.with_http2(|http2| http2.wants_body(stream))
            {
                return Poll::Pending;
            }
            match ready!(body.poll_piece(cx)) {
                Some(Ok(piece)) => {
                    exchange.add_cost(1 + piece.len() / RESPONSE_BYTES_PER_COST);
                    handle.with_http2(|http2| http2.send_body(stream, piece));
                    continue;
                }
                Some(Err(_)) => handle.with_http2(|http2| http2.abort_response(stream)),
                None => handle.with_http2(|http2| http2.end_body(stream)),
            }
            self.stage = Stage::Ended;
        }
        Poll::Ready(())
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        // The router's state ends some calls itself.
        self.stage = Stage::Ended;
        self.exchange.end_calls();
    }
}
