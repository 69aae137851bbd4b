//! The state of a gRPC call on its connection.

use super::ready::StreamWakerHandle;
use super::stream::{ContentType, Incoming, Outgoing};
use crate::runtime::network::connection::ConnectionHandle;
use crate::runtime::network::timed_call::TimedCall;
use crate::runtime::network::token::CallToken;
use bytes::Bytes;
use h2::server::SendResponse;
use quoin_etcd::client_library::ClientLibrary;
use quoin_etcd::{Code, Method, Status};
use quoin_state::limits;
use slab::Slab;

/// A call, from its headers to its last response.
pub struct Call {
    /// The number by which the front identifies the call. Unlike a key, it is not reused. Its low
    /// half is the call's key.
    pub number: u64,
    pub method: Method,
    pub token: CallToken,
    pub phase: Phase,
    /// See [`CallHeaders::library`](super::stream::CallHeaders::library).
    pub library: Option<ClientLibrary>,
    pub timed: TimedCall,
    pub content_type: ContentType,
    pub deadline_ns: u64,
    /// Whether the call is a stream that ends when the cluster has had no leader for a while.
    pub requires_leader: bool,
    pub respond: SendResponse<Bytes>,
    /// The receiving side, while more messages may arrive.
    pub incoming: Option<Incoming>,
    /// The number of messages that the front has received and not answered.
    pub unanswered: usize,
    /// The refusal of a renewal, while it waits for the responses to the others on its stream.
    pub refusal: Option<Box<Status>>,
    /// The sending side, once there is a response.
    pub outgoing: Option<Outgoing>,
    /// The waker with which the codec wakes this call; created when the call first has to wait.
    pub stream_waker: Option<StreamWakerHandle>,
    /// The bytes of responses that the codec has not received yet.
    pub queued_bytes: usize,
    pub next_response: NextResponse,
    pub event_flow: EventFlow,
    /// Whether the call is in the connection's send queue.
    pub is_queued: bool,
    /// Whether the client of a subscription has closed its sending half.
    pub is_half_closed: bool,
    /// When the call began, or passed its last message to the front.
    pub active_ns: u64,
}

/// How far a call has progressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// No message has been passed to the front, so the call has had no effect.
    Opened,
    /// At least one message has been passed to the front.
    Started,
    /// The outcome is decided and counted. No more messages are read.
    Ended,
}

/// What a call expects next from the front.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NextResponse {
    /// The result of the permission check for [`Method::PrefixesPage`].
    PermissionCheck,
    /// A message, or a chunk that is already scheduled.
    Message,
    /// Another chunk, which must be requested once the codec has the previous one.
    UnrequestedChunk,
}

/// Whether the front may send watch events to a call, and if not, why.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventFlow {
    Open,
    /// Too many bytes are waiting for the codec.
    Backlogged,
    /// The client's flow-control window is closed.
    WindowClosed,
}

impl Call {
    /// Pauses the call's watches while the client's window is closed or too much output is waiting,
    /// and resumes them afterwards.
    pub fn update_event_flow(&mut self, is_window_closed: bool, handle: &ConnectionHandle) {
        if !self.method.is_subscription() {
            return;
        }
        let queued = self.outgoing.as_ref().map_or(0, |outgoing| outgoing.queued);
        let was_stalled = self.event_flow != EventFlow::Open;
        self.event_flow = if is_window_closed {
            EventFlow::WindowClosed
        } else if queued >= limits::WATCH_BYTES_PER_SCAN {
            EventFlow::Backlogged
        } else {
            EventFlow::Open
        };
        let is_stalled = self.event_flow != EventFlow::Open;
        if is_stalled != was_stalled {
            handle.set_stalled(self.number, is_stalled);
        }
    }

    /// Whether all messages have arrived and been answered.
    pub fn is_answered(&self) -> bool {
        self.unanswered == 0 && self.incoming.is_none()
    }
}

/// Counts the outcome of a call, once.
pub fn count_end(call: &mut Call, code: Code, handle: &ConnectionHandle) {
    if std::mem::replace(&mut call.phase, Phase::Ended) != Phase::Ended {
        call.timed.end(handle, call.number, code);
    }
}

/// Returns the open call with this number, and its key.
pub fn find_call(calls: &mut Slab<Call>, number: u64) -> Option<(usize, &mut Call)> {
    let key = (number & u64::from(u32::MAX)) as usize;
    // The key may belong to a newer call.
    let call = calls.get_mut(key).filter(|call| call.number == number);
    call.map(|call| (key, call))
}
