//! What an HTTP/2 connection and the runtime tell each other, besides the bytes of the socket.

use crate::connections::call_response::CallResponse;
use bytes::Bytes;
use http::request::Parts;
use quoin_etcd::Method;
use quoin_http2::StreamId;

/// Something that only the runtime can do for a connection.
#[derive(Debug)]
pub enum RouteEvent {
    /// A request that is not gRPC has begun.
    Request(StreamId, Box<Parts>),
    /// The runtime can continue a request: more of its body has arrived, or all of its response so far was sent.
    Ready(StreamId),
    /// The front has answered a call of etcd's API that the runtime has made for this request. The runtime must number
    /// such a call with the id of the stream in the low 32 bits, by which the response finds its stream, and with high
    /// bits that are not 0.
    Response(StreamId, CallResponse, Bytes),
    /// The stream of a request has ended.
    Ended(StreamId),
    /// The requests that require a leader have to end.
    LeaderLost,
    /// The server stops.
    Stopping,
    /// A gRPC call asks for a page that only the runtime can make, such as the metrics, and has passed the check of its
    /// permissions. Reply with [`Http2::send_page`](crate::Http2::send_page).
    Page(StreamId, Method),
    /// Decompress this message to at most so many bytes on another thread, and reply with
    /// [`Http2::end_decompression`](crate::Http2::end_decompression).
    Decompress(Vec<u8>, usize),
}

/// What the runtime holds for a request that is not gRPC.
#[derive(Debug, Clone, Copy, Default)]
pub struct RouteState {
    /// The bytes of its body that it keeps, and has charged to the budget for input.
    pub kept_bytes: usize,
    /// Whether it waits for the client to complete a message.
    pub is_partial: bool,
    /// The bytes of [`RouteEvent::Response`] that it has not yet turned into its own response.
    pub held_bytes: usize,
    /// The number of its call whose messages come unasked, such as a watch.
    pub subscription: Option<u64>,
}
