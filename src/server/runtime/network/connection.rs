//! A client's connection, as the protocols use it. The calls of the HTTP protocols to the front go
//! through this file.

use crate::runtime::network::front_context::FrontContext;
use crate::runtime::network::listen::ListenerKind;
use crate::runtime::network::transport::Transport;
use quoin_etcd::client_library::ClientLibrary;
use quoin_etcd::{Method, pb};
use quoin_front::{
    Allowance, CallResponses, ConnectionId, Credentials, FrontConnection, SocketAction,
};
use quoin_state::limits;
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

    /// Returns the number by which the front will identify a new call. Its low half is `key`.
    pub fn number_call(&self, key: usize) -> u64 {
        self.call_count.set(self.call_count.get().wrapping_add(1));
        u64::from(self.call_count.get()) << 32 | key as u64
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

    /// Accesses the connection in its front.
    pub fn with_front<R>(&self, access: impl FnOnce(&mut FrontConnection<'_>) -> R) -> R {
        let mut front = self.context.front.borrow_mut();
        let connection = front.connection(self.id);
        access(&mut connection.expect("it is registered until the handle is dropped"))
    }

    /// Whether the front has closed the connection.
    pub fn is_closed(&self) -> bool {
        self.with_front(|front| front.socket_action()) == SocketAction::Close
    }

    /// Passes a message of the call `number` to the front; returns its cost, as counted for
    /// [`limits::QUANTUM`].
    ///
    /// The response to [`Method::PrefixesPage`] only says whether the client may read the page, so that
    /// a refused client neither starts the counting nor causes the work.
    pub fn call(
        &self,
        by: Credentials<'_>,
        number: u64,
        method: Method,
        message: &[u8],
        now_ns: u64,
    ) -> usize {
        self.context.request_turn();
        let call = |message: &[u8]| {
            self.with_front(|front| front.call_as(by, number, method, message, now_ns))
        };
        match method {
            Method::MetricsPage => call(&page(&self.context.metrics_text())) + limits::QUANTUM,
            Method::PrefixesPage => call(&[]) + limits::QUANTUM,
            _ => call(message),
        }
    }

    /// Answers a call of [`Method::PrefixesPage`] that the front has permitted. `cached` is filled by the
    /// first of several calls that are answered together.
    pub fn send_prefixes(&self, by: Credentials<'_>, number: u64, cached: &mut Option<Vec<u8>>) {
        self.context.request_turn();
        let page = cached.get_or_insert_with(|| page(&self.context.prefixes_text()));
        let now_ns = self.now_ns();
        self.with_front(|front| front.call_as(by, number, Method::PrefixesPage, page, now_ns));
    }

    /// Counts `count` new calls, or none if there are too many.
    pub fn open_calls(&self, count: usize) -> bool {
        let opened = (0..count).take_while(|_| self.open_call()).count();
        if opened < count {
            self.close_calls(opened);
        }
        opened == count
    }

    /// Whether the front accepts a message of `bytes` now. A lease must not expire because of the
    /// writes of other clients, so its renewal is always accepted.
    pub fn has_capacity_for_call(&self, method: Method, bytes: usize) -> bool {
        method == Method::LeaseKeepAlive || self.has_capacity_for(bytes)
    }

    /// Requests the next chunk of a response.
    pub fn continue_response(&self, number: u64) {
        self.context.request_turn();
        let now_ns = self.now_ns();
        self.with_front(|front| front.continue_response(number, now_ns));
    }

    /// Ends a call whose response is not needed any more.
    pub fn end_call(&self, number: u64) {
        self.with_front(|front| front.end_call(number));
        self.context.request_turn();
    }

    /// Records whether a watch stream can receive events now.
    pub fn set_stalled(&self, number: u64, is_stalled: bool) {
        self.with_front(|front| front.set_stalled(number, is_stalled));
        if !is_stalled {
            self.context.request_turn();
        }
    }

    /// Records how many of the unsent bytes delay no watch (`apart`), and how many are watch events
    /// that wait in streams whose window is closed (`queued`).
    pub fn set_watch_backlog(&self, apart: usize, queued: usize) {
        self.with_front(|front| front.set_watch_backlog(apart, queued));
        // Watches that paused because of too many unsent bytes may be able to continue.
        self.context.request_turn_for_work();
    }

    /// Records that the client has read something. A slow client may read for minutes before
    /// [`ConnectionHandle::release_bytes`] is called.
    pub fn client_reads(&self) {
        let now_ns = self.now_ns();
        self.with_front(|front| front.sent(0, now_ns));
    }

    /// Records that `bytes` of responses have been sent or discarded.
    pub fn release_bytes(&self, bytes: usize) {
        if bytes > 0 {
            let now_ns = self.now_ns();
            self.with_front(|front| front.sent(bytes, now_ns));
            // Responses that waited because of too many unsent bytes may be able to continue.
            self.context.request_turn_for_work();
        }
    }
}

/// Returns a page as the message of a call. It passes through the front, so that it is admitted and
/// counted like any response.
fn page(text: &str) -> Vec<u8> {
    let mut page = Vec::new();
    pb::put_bytes(&mut page, 2, text.as_bytes());
    page
}

/// Passes calls on to the method of [`FrontConnection`] with the same name.
macro_rules! pass_on {
    ($($name:ident($($argument:ident: $kind:ty),*) -> $result:ty;)*) => {
        impl ConnectionHandle {
            $(#[doc = concat!("See [`FrontConnection::", stringify!($name), "`].")]
            pub fn $name(&self, $($argument: $kind),*) -> $result {
                self.with_front(|front| front.$name($($argument),*))
            })*
        }
    };
}

pass_on! {
    allowance(now_ns: u64) -> Allowance;
    settle(allowance: Allowance) -> ();
    take_preamble() -> Vec<u8>;
    message_bytes_max() -> usize;
    repeats_writes() -> bool;
    begin_grpc() -> ();
    has_leader() -> bool;
    require_leader() -> ();
    set_watch_library(stream: u64, library: ClientLibrary) -> ();
    take_leader_loss() -> bool;
    take_stream_shortage() -> bool;
    can_accept_call() -> bool;
    can_accept_message() -> bool;
    open_call() -> bool;
    open_grpc_call(method: Method, weight: usize, streams_max: u32) -> bool;
    close_grpc_call(method: Method, weight: usize) -> ();
    close_calls(count: usize) -> ();
    has_responses() -> bool;
    take_responses() -> CallResponses;
    charge_input(now: usize, before: usize) -> bool;
    charge_output(bytes: usize, now_ns: u64) -> ();
    response_budget() -> usize;
    input_capacity(needed: usize) -> usize;
    has_capacity_for(bytes: usize) -> bool;
    can_accept_renewal() -> bool;
    has_spare_input() -> bool;
    may_deliver(stream: u64) -> bool;
    has_had_watch(stream: u64) -> bool;
    memory() -> limits::FrontMemory;
    set_partial_since(since_ns: Option<u64>) -> ();
}

impl Drop for ConnectionHandle {
    fn drop(&mut self) {
        self.context.disconnect(self.id);
    }
}
