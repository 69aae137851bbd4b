//! The protocol of a connection: its state, and what it means for the services.
//!
//! Only the `protocols` use the state. A service asks for the one property on which it depends.

use super::budget::Budgets;
use super::http_calls::HttpCalls;
use super::native_state::NativeState;
use quoin_protocol::wire::{Features, TraceParent};
use quoin_state::apply::SessionTag;

/// The protocol that a connection uses, or used before it began to close.
#[derive(Debug)]
pub enum Protocol {
    /// Also before the first bytes have arrived.
    Native(NativeState),
    /// gRPC, or the JSON gateway.
    Http(Box<HttpCalls>),
}

/// The form of a connection's responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// Frames of the native protocol.
    Native,
    /// Messages and errors of etcd's API.
    Etcd,
}

/// What the services ask.
impl Protocol {
    #[inline]
    pub fn encoding(&self) -> Encoding {
        match self {
            Protocol::Native(_) => Encoding::Native,
            Protocol::Http(_) => Encoding::Etcd,
        }
    }

    /// Returns whether the writes and logins of the connection take effect in the order of their arrival.
    #[inline]
    pub fn keeps_order(&self) -> bool {
        matches!(self, Protocol::Native(_))
    }

    /// Returns whether a login holds for the whole connection. If not, each call has its own token, which it keeps for
    /// as long as it is open.
    #[inline]
    pub fn keeps_login(&self) -> bool {
        matches!(self, Protocol::Native(_))
    }

    /// Returns whether each request is a call with a stream of its own. The protocol then counts, limits and times it,
    /// and takes a long response in pieces, as fast as the client reads them.
    #[inline]
    pub fn has_call_streams(&self) -> bool {
        matches!(self, Protocol::Http(_))
    }

    /// Returns whether one watch message may be sent in pieces. A native frame begins with the checksum of its body,
    /// and the JSON gateway converts only whole messages.
    pub fn can_split_watch_message(&self) -> bool {
        matches!(self, Protocol::Http(calls) if !calls.has_json_watches)
    }

    /// Returns whether the client may use a feature. Only native clients have to negotiate one.
    pub fn allows(&self, feature: Features) -> bool {
        match self {
            Protocol::Native(native) => native.has_feature(feature),
            Protocol::Http(_) => true,
        }
    }

    /// Returns the tag of a request that belongs to a session.
    #[inline]
    pub fn session_tag(&self, request: u64) -> Option<SessionTag> {
        match self {
            Protocol::Native(native) => native.session_tag(request),
            Protocol::Http(_) => None,
        }
    }

    /// Returns the parent span that a trace frame has named for a request.
    #[inline]
    pub fn take_trace_parent(&mut self, request: u64) -> Option<Box<TraceParent>> {
        match self {
            Protocol::Native(native) => native.take_trace_parent(request),
            Protocol::Http(_) => None,
        }
    }

    /// Returns whether the protocol has to end streams, for lack of places for them or of a leader.
    pub fn must_end_streams(&mut self, budgets: &Budgets, is_leaderless: bool) -> bool {
        let Protocol::Http(calls) = self else {
            return false;
        };
        calls.check_stream_shortage(budgets) || is_leaderless && calls.requires_leader
    }
}

/// The state, for the code of each protocol.
impl Protocol {
    #[inline]
    pub fn native(&self) -> &NativeState {
        match self {
            Protocol::Native(native) => native,
            Protocol::Http(_) => unreachable!("an HTTP connection has no frames"),
        }
    }

    #[inline]
    pub fn native_mut(&mut self) -> &mut NativeState {
        match self {
            Protocol::Native(native) => native,
            Protocol::Http(_) => unreachable!("an HTTP connection has no frames"),
        }
    }

    #[inline]
    pub fn calls(&mut self) -> &mut HttpCalls {
        match self {
            Protocol::Http(calls) => calls,
            Protocol::Native(_) => unreachable!("a native connection has no calls"),
        }
    }
}
