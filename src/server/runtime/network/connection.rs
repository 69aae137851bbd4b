//! A client's connection, as the protocols use it: the way to its state in the front, and the calls after which the
//! worker needs a turn.

use crate::runtime::network::front_context::FrontContext;
use crate::runtime::network::listen::ListenerKind;
use crate::runtime::network::transport::Transport;
use quoin_etcd::Method;
use quoin_front::{
    ConnectionId, Credentials, FrontConnection, Http2, HttpConnection, SocketAction,
};
use quoin_http2::StreamId;
use std::cell::Cell;
use std::fmt::Display;
use std::rc::Rc;
use std::task::Context;

/// A connection that is registered with its front until the handle is dropped.
pub struct ConnectionHandle {
    /// The front that serves the connection.
    pub context: Rc<FrontContext>,
    pub id: ConnectionId,
    /// The kind of listener that accepted it.
    pub listener_kind: ListenerKind,
    /// The number of calls so far, modulo 2³².
    call_count: Cell<u32>,
}

impl ConnectionHandle {
    /// Registers a connection; `None` if the front has too many.
    pub fn open(context: &Rc<FrontContext>, transport: &Transport) -> Option<ConnectionHandle> {
        let listener_kind = transport.listener_kind;
        let id = context.connect(transport)?;
        Some(ConnectionHandle {
            context: Rc::clone(context),
            id,
            listener_kind,
            call_count: Cell::new(0),
        })
    }

    /// Returns the number by which the front will identify a new call. Its low half is the id of the request's
    /// stream, if that has one. Its high half is never 0, which tells it from the number of a gRPC call.
    pub fn number_call(&self, stream: Option<StreamId>) -> u64 {
        self.call_count
            .set(self.call_count.get().wrapping_add(1).max(1));
        u64::from(self.call_count.get()) << 32 | stream.map_or(0, |id| u64::from(id.0))
    }

    /// Returns the time, in nanoseconds since the start of the server.
    pub fn now_ns(&self) -> u64 {
        self.context.clock.now_ns()
    }

    /// Stores the waker of the connection's task.
    pub fn register_task(&self, cx: &Context<'_>) {
        self.context.tasks.register(self.id, cx);
    }

    /// Wakes the connection's task when the front's scheduler lets it read further requests.
    pub fn wait_for_quantum(&self) {
        self.with_front(|front| front.wait_for_quantum());
        self.context.request_turn();
    }

    /// Logs why the client was refused, and what would help.
    pub fn log_refusal(&self, why: impl Display) {
        self.context.log_refusal(self.context.client(self.id), why);
    }

    /// Tells the front the time, before an access that passes something in.
    #[inline]
    pub fn at(&self, now_ns: u64) -> &ConnectionHandle {
        self.context.front_mut().at(now_ns);
        self
    }

    /// Accesses the connection in its front.
    pub fn with_front<R>(&self, access: impl FnOnce(&mut FrontConnection<'_>) -> R) -> R {
        let mut front = self.context.front_mut();
        let connection = front.connection(self.id);
        access(&mut connection.expect("it is registered until the handle is dropped"))
    }

    /// Accesses the calls of an HTTP connection.
    pub fn with_http<R>(&self, access: impl FnOnce(&mut HttpConnection<'_, '_>) -> R) -> R {
        self.with_front(|front| access(&mut front.http()))
    }

    /// Accesses the connection in its front, once that serves it over HTTP/2.
    pub fn with_http2<R>(&self, access: impl FnOnce(&mut Http2<'_>) -> R) -> R {
        let mut front = self.context.front_mut();
        access(&mut front.http2(self.id).expect("HTTP/2 has begun"))
    }

    /// Whether the front has closed the connection.
    pub fn is_closed(&self) -> bool {
        self.with_front(|front| front.socket_action()) == SocketAction::Close
    }

    /// Passes a message of the call `number` to the front; returns its cost, as counted for
    /// [`quoin_state::limits::QUANTUM`].
    pub fn call(
        &self,
        by: Credentials<'_>,
        number: u64,
        method: Method,
        message: &[u8],
        now_ns: u64,
    ) -> usize {
        self.context.request_turn();
        self.at(now_ns)
            .with_http(|http| http.call(by, number, method, message))
    }

    /// Requests the next chunk of a response.
    pub fn continue_response(&self, number: u64) {
        self.context.request_turn();
        let now_ns = self.now_ns();
        self.at(now_ns)
            .with_http(|http| http.continue_response(number));
    }

    /// Ends a call whose response is not needed any more.
    pub fn end_call(&self, number: u64) {
        self.with_http(|http| http.end_call(number));
        self.context.request_turn();
    }

    /// Records that the client has read something. A slow client may read for minutes before
    /// [`ConnectionHandle::release_bytes`] is called.
    pub fn client_reads(&self) {
        let now_ns = self.now_ns();
        self.at(now_ns).with_front(|front| front.sent(0));
    }

    /// Records that `bytes` of responses have been sent or discarded.
    pub fn release_bytes(&self, bytes: usize) {
        if bytes > 0 {
            let now_ns = self.now_ns();
            self.at(now_ns).with_front(|front| front.sent(bytes));
            // Responses that waited because of too many unsent bytes may be able to continue.
            self.context.request_turn_for_work();
        }
    }
}

impl Drop for ConnectionHandle {
    fn drop(&mut self) {
        self.context.disconnect(self.id);
    }
}
