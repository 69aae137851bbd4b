//! One stream: a gRPC call, or a request for the runtime's routes.

use super::head::{CallHead, ContentType};
use super::route_events::RouteState;
use super::sender::Outgoing;
use super::uploads::{Need, Upload};
use crate::access::call_token::CallToken;
use crate::metrics::timed_call::TimedCall;
use quoin_etcd::message::{self, Parsed};
use quoin_etcd::{Code, Method, Status, timeout};
use quoin_http2::{INITIAL_WINDOW_BYTES, Session, StreamId};

/// A call with less time left than this cannot be served in time.
const LEAST_TIME_NS: u64 = 1_000;

/// A stream, from its headers until the end of its response is encoded.
#[derive(Debug)]
pub struct Stream {
    pub kind: Kind,
    /// The stream counts as this many calls against the front's limit on open calls.
    pub weight: usize,
    pub incoming: Incoming,
    pub outgoing: Outgoing,
    /// Whether the head of the response was sent.
    pub has_head: bool,
    /// Whether the front's watches were told that the stream takes no events.
    pub is_stalled: bool,
}

#[derive(Debug)]
pub enum Kind {
    Call(Box<Call>),
    Route(Route),
}

/// The state of a gRPC call. The front knows it by the id of its stream.
#[derive(Debug)]
pub struct Call {
    pub head: CallHead,
    pub content_type: ContentType,
    pub token: CallToken,
    pub timed: TimedCall,
    pub phase: Phase,
    pub deadline_ns: u64,
    /// When it began, or its last message was served.
    pub active_ns: u64,
    /// The messages that were served and have not been answered.
    pub unanswered: usize,
    /// The bytes that are missing from the message whose chunks are being sent.
    pub missing_bytes: usize,
    /// The status with which it ends, once that is known not to be OK.
    pub error: Option<Box<Status>>,
    /// Whether the call asks for a page that the runtime makes, such as the metrics, and its permission is still being
    /// checked. The front's next response then only reports the result of that check, and is sent only if it is a
    /// refusal.
    pub needs_page: bool,
    /// Whether the next chunk of the response has to be asked for, once the last one is encoded.
    pub needs_chunk: bool,
}

/// How far a call has progressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// No message has been served, so the call has had no effect.
    Opened,
    /// At least one message has been served.
    Started,
    /// The outcome is decided and counted. The trailers follow what is left of the response.
    Ended,
}

/// The state of a request that is not gRPC.
#[derive(Debug, Default)]
pub struct Route {
    pub state: RouteState,
    /// The length that it has announced for its body, and how much has arrived.
    pub body_bytes: Option<usize>,
    pub received_bytes: usize,
}

/// What has arrived on a stream, and was not served yet. These bytes are charged to the budget for input.
#[derive(Debug, Default)]
pub struct Incoming {
    buffer: Vec<u8>,
    start: usize,
    /// Whether the client sends nothing more.
    pub has_ended: bool,
    /// Whether the server needs nothing more, and discards what arrives.
    pub is_closed: bool,
    pub is_in_lane: bool,
    pub upload: Upload,
}

/// A complete message of a call.
#[derive(Clone, Copy)]
pub struct Message<'s> {
    pub bytes: &'s [u8],
    pub is_compressed: bool,
}

impl Message<'_> {
    fn parse(bytes: &[u8]) -> Option<Message<'_>> {
        match message::parse(bytes, usize::MAX).ok()? {
            Parsed::Message {
                message,
                compressed,
                ..
            } => Some(Message {
                bytes: message,
                is_compressed: compressed,
            }),
            Parsed::NeedMore { .. } => None,
        }
    }

    /// Returns its length with its prefix.
    pub fn framed_len(&self) -> usize {
        message::PREFIX_BYTES + self.bytes.len()
    }
}

impl Incoming {
    pub fn bytes(&self) -> &[u8] {
        &self.buffer[self.start..]
    }

    pub fn append(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Removes the first `count` bytes. Once the removed bytes are more than half of the buffer, the rest is copied to
    /// a new one, because only the rest is charged to the budget.
    pub fn consume(&mut self, count: usize) {
        self.start += count;
        if self.start > self.buffer.len() / 2 {
            (self.buffer, self.start) = (self.bytes().to_vec(), 0);
        }
    }

    /// Returns the first message of a call, if it is complete.
    pub fn message(&self) -> Option<Message<'_>> {
        Message::parse(self.bytes())
    }
}

/// What has to happen with the bytes that a call has received.
pub enum Input {
    /// A message is complete.
    Serve(Need),
    Wait(Need),
    /// The client has sent its last message, and that was served.
    End,
}

impl Call {
    pub fn method(&self) -> Method {
        self.head.method
    }

    pub fn is_late(&self, now_ns: u64) -> bool {
        now_ns + LEAST_TIME_NS > self.deadline_ns
    }

    /// Decides what to do with the bytes that have arrived. A message longer than `bytes_max` is refused as soon as its
    /// prefix has arrived, so its body is never kept.
    pub fn inspect(&self, incoming: &Incoming, bytes_max: usize) -> Result<Input, Status> {
        let (method, bytes) = (self.method(), incoming.bytes());
        let lacks_message = !method.client_streaming() && self.phase == Phase::Opened;
        let has_prefix = bytes.len() >= message::PREFIX_BYTES;
        Ok(match message::parse(bytes, bytes_max)? {
            // The stream's own flow-control window bounds the memory of its complete messages, so `Uploads` need not
            // count them. A renewal thus neither waits for other messages nor delays them.
            Parsed::Message { .. } if method.is_stream() => Input::Serve(Need::Nothing),
            Parsed::Message { .. } => Input::Serve(Need::Service(bytes.len())),
            _ if incoming.has_ended && (has_prefix || lacks_message) => {
                return Err(missing_message_error(method, has_prefix));
            }
            // As in etcd, a partial prefix is ignored.
            _ if incoming.has_ended => Input::End,
            // A stream may be silent between its messages.
            _ if bytes.is_empty() && method.is_stream() => Input::Wait(Need::Nothing),
            Parsed::NeedMore { total } => Input::Wait(Need::Rest(total)),
        })
    }

    /// Returns the error if the first message of `incoming` must not be served.
    pub fn check(
        &self,
        incoming: &Incoming,
        message: Message<'_>,
        now_ns: u64,
    ) -> Result<(), Status> {
        let method = self.method();
        let has_another = || {
            !method.is_stream()
                && Message::parse(&incoming.bytes()[message.framed_len()..]).is_some()
        };
        let text = if message.is_compressed && !self.head.gzip {
            "grpc: compressed flag set with identity or empty encoding"
        } else if self.is_late(now_ns) {
            return Err(timeout::deadline_exceeded());
        } else if method.server_streaming()
            && !method.client_streaming()
            && (self.phase == Phase::Started || has_another())
        {
            "cardinality violation: received multiple request messages for non-client-streaming RPC"
        } else {
            return Ok(());
        };
        Err(Status::new(Code::Internal, text))
    }
}

/// Returns the status of a call that ends before its message has begun, or within it.
fn missing_message_error(method: Method, is_cut: bool) -> Status {
    match (method.is_stream() || method.server_streaming(), is_cut) {
        (false, false) => Status::new(Code::Unknown, "EOF"),
        (false, true) => Status::new(Code::Unknown, "unexpected EOF"),
        (true, true) => Status::new(Code::Internal, "unexpected EOF"),
        (true, false) => Status::new(
            Code::Internal,
            "cardinality violation: received no request message from non-client-streaming RPC",
        ),
    }
}

impl Route {
    /// Returns whether what has arrived agrees with the announced length.
    pub fn has_valid_length(&self, has_ended: bool) -> bool {
        self.body_bytes.is_none_or(|announced| {
            self.received_bytes == announced || self.received_bytes < announced && !has_ended
        })
    }

    /// Returns what the body needs. A message in it has no prefix that announces its length. So it is assumed to be
    /// short until half of the initial window has arrived, and to have `bytes_max` from then on, but never more than
    /// the announced length of the body.
    pub fn need(&self, stream: &Stream, bytes_max: usize) -> Need {
        let (kept_bytes, incoming) = (self.state.kept_bytes, &stream.incoming);
        let length = if kept_bytes < INITIAL_WINDOW_BYTES / 2 {
            INITIAL_WINDOW_BYTES
        } else {
            bytes_max
        };
        if self.state.is_partial && !incoming.has_ended {
            Need::Rest(length.min(self.body_bytes.unwrap_or(usize::MAX)))
        } else if stream.has_head {
            // As for a stream of gRPC, the window bounds what waits until the client has read.
            Need::Nothing
        } else {
            Need::Service(incoming.bytes().len() + kept_bytes)
        }
    }
}

impl Stream {
    pub fn call(&self) -> Option<&Call> {
        match &self.kind {
            Kind::Call(call) => Some(call),
            Kind::Route(_) => None,
        }
    }

    /// Sends the head of a call's response, unless it was sent.
    pub fn send_head(&mut self, id: StreamId, session: &mut Session) {
        if let Kind::Call(call) = &self.kind
            && !std::mem::replace(&mut self.has_head, true)
        {
            let content_type = (&b"content-type"[..], call.content_type.as_bytes());
            session.send_headers(id, &[(b":status", b"200"), content_type], false);
        }
    }

    /// Returns the size to which the stream's window should open now. `None` leaves the window as it is, as when what
    /// has arrived has to be served first, or when the message has not been admitted yet.
    pub fn wanted_window(&self) -> Option<usize> {
        let incoming = &self.incoming;
        if incoming.has_ended || incoming.is_in_lane || incoming.upload.is_queued {
            return None;
        }
        match (&self.kind, incoming.upload.need) {
            (Kind::Call(call), Need::Rest(length)) => {
                let for_next = usize::from(call.method().is_stream()) * INITIAL_WINDOW_BYTES;
                // Some clients send even an empty last frame only into an open window.
                Some(for_next.max(length - incoming.bytes().len() + 1))
            }
            (Kind::Route(_), _) if !incoming.bytes().is_empty() => None,
            (Kind::Route(_), Need::Rest(length)) => Some(length),
            _ => Some(INITIAL_WINDOW_BYTES),
        }
    }
}
