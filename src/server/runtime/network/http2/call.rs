//! The state of a gRPC call on its connection.

use super::ready::StreamWakerHandle;
use super::stream::{ContentType, Incoming, Outgoing};
use crate::runtime::network::connection::ConnectionHandle;
use crate::runtime::network::timed_call::TimedCall;
use crate::runtime::network::token::CallToken;
use bytes::Bytes;
use h2::server::SendResponse;
use quoin_etcd::{Code, Method};
use slab::Slab;

/// A call, from its headers to its last response.
pub struct Call {
    /// The number by which the front identifies the call. Unlike a key, it is not reused. Its low
    /// half is the call's key.
    pub number: u64,
    pub method: Method,
    pub token: CallToken,
    /// Whether the call is for [`Method::PrefixesPage`], and the front has yet to permit it.
    pub awaits_check: bool,
    /// See [`CallHeaders::has_user_agent`](super::stream::CallHeaders::has_user_agent).
    pub has_user_agent: bool,
    pub timed: TimedCall,
    pub content_type: ContentType,
    pub deadline_ns: u64,
    /// Whether the call is a stream that ends when the cluster has had no leader for a while.
    pub requires_leader: bool,
    /// Whether the outcome of the call is decided and counted.
    pub ended: bool,
    pub respond: SendResponse<Bytes>,
    /// The receiving side, while more messages may arrive.
    pub incoming: Option<Incoming>,
    /// Whether a message is being decompressed. Further messages of the call are read only after
    /// that.
    pub is_decompressing: bool,
    pub has_message: bool,
    /// The number of messages that the front has received and not answered.
    pub unanswered: usize,
    /// The sending side, once there is a response.
    pub outgoing: Option<Outgoing>,
    /// The waker with which the codec wakes this call; created when the call first has to wait.
    pub stream_waker: Option<StreamWakerHandle>,
    /// The bytes of responses that the codec has not received yet.
    pub queued_bytes: usize,
    pub is_queued: bool,
    /// Whether the output waits for the client's flow-control window.
    pub window_closed: bool,
    /// Whether the front was asked to send no watch events for now.
    pub is_stalled: bool,
    /// Whether the call is in the list of postponed calls.
    pub put_off: bool,
    /// Whether the front has more of the response.
    pub more: bool,
}

impl Call {
    /// Whether all messages have arrived and been answered.
    pub fn is_answered(&self) -> bool {
        self.unanswered == 0 && self.incoming.is_none()
    }
}

/// Counts the outcome of a call, once.
pub fn count_end(call: &mut Call, code: Code, handle: &ConnectionHandle) {
    if !std::mem::replace(&mut call.ended, true) {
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
