//! One HTTP/2 stream: the request's headers and messages, and the response.

use crate::runtime::network::token::CallToken;
use crate::runtime::observability::metrics::client_version_index;
use bytes::{Buf as _, Bytes};
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use http::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use http::{Response, StatusCode, request};
use quoin_etcd::client_library::ClientLibrary;
use quoin_etcd::message::{self, Parsed};
use quoin_etcd::{Code, Method, Status, timeout};
use quoin_state::limits;
use std::collections::VecDeque;
use std::task::{Context, Poll, Waker};

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
/// A longer content type is not repeated in the response.
const CONTENT_TYPE_BYTES_MAX: usize = 32;

/// A valid call, as its headers describe it.
pub struct CallHeaders {
    pub method: Method,
    /// The client's version, as an index into [`CLIENT_VERSIONS`].
    ///
    /// [`CLIENT_VERSIONS`]: crate::runtime::observability::metrics::CLIENT_VERSIONS
    pub version: usize,
    /// Whether the messages of the client may be compressed.
    pub gzip: bool,
    /// Whether the call is a stream that ends when the cluster has had no leader for a while.
    pub requires_leader: bool,
    /// Present if the call is for a snapshot or a watch, and has the header `user-agent`.
    pub library: Option<ClientLibrary>,
    /// The time limit, if there is one.
    pub timeout_ns: Option<u64>,
    pub content_type: ContentType,
    pub token: CallToken,
}

/// The content type of a call, which its response repeats; `None` means plain `application/grpc`.
pub type ContentType = Option<Box<HeaderValue>>;

/// Why a request is refused because of its headers.
pub struct HeaderRejection {
    http: StatusCode,
    content_type: ContentType,
    status: Status,
}

impl HeaderRejection {
    /// Whether the request is not gRPC at all.
    pub fn is_not_grpc(&self) -> bool {
        self.http == StatusCode::UNSUPPORTED_MEDIA_TYPE
    }

    /// Sends the refusal.
    pub fn send(&self, respond: &mut SendResponse<Bytes>) {
        refuse_with(respond, self.http, &self.content_type, &self.status);
    }
}

/// Reads a request's headers. If several are wrong, reports the one that etcd checks first.
pub fn read_head(head: &request::Parts, has_leader: bool) -> Result<CallHeaders, HeaderRejection> {
    let content_header = head.headers.get(CONTENT_TYPE);
    let content_header = content_header.map_or(&[][..], HeaderValue::as_bytes);
    let Some(content_type) = content_type(content_header) else {
        let content_header = String::from_utf8_lossy(content_header);
        return Err(HeaderRejection {
            http: StatusCode::UNSUPPORTED_MEDIA_TYPE,
            content_type: None,
            status: Status::new(
                Code::InvalidArgument,
                format!("invalid gRPC request content-type {content_header:?}"),
            ),
        });
    };
    let refuse = |http, code, text| {
        Err(HeaderRejection {
            http,
            content_type: content_type.clone(),
            status: Status::new(code, text),
        })
    };
    // Of several headers, the last one counts.
    let timeout = head.headers.get_all(GRPC_TIMEOUT).iter().next_back();
    let timeout = timeout.map(|value| timeout::parse_grpc_timeout(value.as_bytes()));
    let timeout_ns = match timeout.transpose() {
        Ok(timeout_ns) => timeout_ns,
        Err(malformed) => return refuse(StatusCode::BAD_REQUEST, Code::Internal, malformed),
    };
    if head.method != http::Method::POST {
        let text = format!(
            "Received a HEADERS frame with :method {:?} which should be POST",
            head.method.as_str()
        );
        return refuse(StatusCode::METHOD_NOT_ALLOWED, Code::Internal, text);
    }
    match read_call(head, has_leader) {
        Ok(call) => Ok(CallHeaders {
            timeout_ns,
            content_type,
            ..call
        }),
        Err(status) => Err(HeaderRejection {
            http: StatusCode::OK,
            content_type,
            status,
        }),
    }
}

/// Returns the content type of the response to a call of content type `content_header`; `None` if
/// that is not gRPC.
fn content_type(content_header: &[u8]) -> Option<ContentType> {
    let rest = content_header.strip_prefix(b"application/grpc")?;
    match rest {
        [] | [b'+' | b';'] => Some(None),
        [b'+' | b';', content_type @ ..] if content_type.len() > CONTENT_TYPE_BYTES_MAX => {
            Some(None)
        }
        [b'+' | b';', content_type @ ..] => {
            let content_type = [b"application/grpc+", content_type].concat();
            Some(HeaderValue::from_bytes(&content_type).ok().map(Box::new))
        }
        _ => None,
    }
}

/// Reads the headers of a gRPC call, except its time limit and its content type.
fn read_call(head: &request::Parts, has_leader: bool) -> Result<CallHeaders, Status> {
    // A call has few headers. Comparing their names costs less than checking and hashing this one.
    let header = |name: &str| {
        let found = head.headers.keys().find(|key| key.as_str() == name)?;
        head.headers.get(found).map(HeaderValue::as_bytes)
    };
    let method = Method::from_path(head.uri.path())?;
    let gzip = match header("grpc-encoding").unwrap_or_default() {
        b"" | b"identity" => false,
        b"gzip" => true,
        other => {
            let name = String::from_utf8_lossy(other);
            return Err(Status::new(
                Code::Unimplemented,
                format!("grpc: Decompressor is not installed for grpc-encoding {name:?}"),
            ));
        }
    };
    let version = header("client-api-version");
    if version.is_some_and(|version| std::str::from_utf8(version).is_err()) {
        return Err(Status::new(
            Code::InvalidArgument,
            "etcdserver: invalid client api version",
        ));
    }
    let is_stream = method.is_stream() || method.server_streaming();
    let requires_leader = (is_stream || !has_leader) && header("hasleader") == Some(b"true");
    if requires_leader && !has_leader {
        return Err(quoin_protocol::api::Error::NoLeader.into());
    }
    Ok(CallHeaders {
        method,
        version: client_version_index(version),
        gzip,
        requires_leader,
        library: match method {
            Method::Snapshot | Method::Watch => {
                header("user-agent").map(|agent| ClientLibrary::of(agent, version.is_some()))
            }
            _ => None,
        },
        timeout_ns: None,
        content_type: None,
        token: CallToken::of_grpc(&head.headers),
    })
}

/// The receiving side of a call.
pub struct Incoming {
    body: RecvStream,
    /// Data received after the last message, not parsed yet.
    rest: Bytes,
    /// Whether messages may be compressed.
    gzip: bool,
    /// The part of an incomplete message that has arrived.
    pub buffer: Vec<u8>,
    /// When the incomplete message began.
    pub since_ns: u64,
    /// The length of the incomplete message with its prefix, as far as it is known.
    pub total: usize,
    /// Whether the client may send the rest of the incomplete message.
    pub admission: Admission,
    /// Received bytes for which the stream's flow-control window has not been opened again.
    pub withheld: usize,
    pub read_state: ReadState,
    /// The bytes that count against the front's budget for input.
    pub charged: usize,
}

/// Whether a stream's next message can be read, or the previous one still holds it up.
pub enum ReadState {
    Ready,
    /// This complete message waits until the front has capacity for it.
    Postponed(Box<NextMessage>),
    /// Another thread is decompressing a message. The stream must not be polled meanwhile.
    Decompressing,
}

/// The state of a stream's incomplete message; see `large_messages`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// There is no such message, or it is small.
    Unneeded,
    /// The message waits, with this sequence number.
    Waiting(u64),
    /// The client may send the message, which has this many bytes.
    Admitted(usize),
}

/// The result of reading a call's messages.
pub enum NextMessage {
    Complete(Bytes),
    /// A complete, compressed message.
    Compressed(Bytes),
    /// A message is complete, but the front has no capacity for it yet.
    Postponed,
    /// More data is to come.
    Incomplete,
    /// The client has sent its last message.
    End,
    /// The client has ended its side within a message.
    Truncated,
    /// The message is invalid; the call ends with this status.
    Invalid(Status),
    /// The client has reset the call.
    Reset,
}

impl Incoming {
    /// Creates the receiving side of a new call.
    pub fn new(body: RecvStream, gzip: bool, now_ns: u64) -> Incoming {
        Incoming {
            body,
            rest: Bytes::new(),
            gzip,
            buffer: Vec::new(),
            since_ns: now_ns,
            total: 0,
            admission: Admission::Unneeded,
            withheld: 0,
            read_state: ReadState::Ready,
            charged: 0,
        }
    }

    /// Whether the client may have sent data that has not been read.
    pub fn may_have_more(&self) -> bool {
        !self.body.is_end_stream()
    }

    /// Whether nothing has been read of a further message.
    pub fn is_between_messages(&self) -> bool {
        self.buffer.is_empty() && matches!(self.read_state, ReadState::Ready)
    }

    /// Allows the client to send as much again as has arrived.
    pub fn open_window(&mut self) {
        if self.withheld > 0 {
            let bytes = std::mem::take(&mut self.withheld);
            // This fails only if the stream has been reset.
            let _ = self.body.flow_control().release_capacity(bytes);
        }
    }

    /// Returns the initial window of streams that the client has acknowledged.
    pub fn initial_window(&mut self) -> isize {
        let flow_control = self.body.flow_control();
        flow_control.available_capacity() + flow_control.used_capacity() as isize
    }

    /// Makes the codec check whether it has to send a window update.
    pub fn check_window(&mut self) {
        let _ = self.body.flow_control().release_capacity(0);
    }

    /// Whether another complete message has already arrived.
    pub fn has_another(&mut self, bytes_max: usize) -> bool {
        let mut cx = Context::from_waker(Waker::noop());
        let next = self.poll(&mut cx, bytes_max);
        self.open_window();
        matches!(next, NextMessage::Complete(_) | NextMessage::Compressed(_))
    }

    /// Returns a stream of which nothing more is read, if the client has not ended it, with the time
    /// until which the server waits for that.
    pub fn into_unended(self, now_ns: u64) -> Option<(u64, RecvStream)> {
        let mut body = self.body;
        let until_ns = now_ns + limits::STREAM_END_MS * 1_000_000;
        (!has_more(&mut body)).then_some((until_ns, body))
    }

    /// Reads the next data of a body that is not gRPC; see [`Incoming::poll`] for the window.
    pub fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, h2::Error>>> {
        let polled = self.body.poll_data(cx);
        if let Poll::Ready(Some(Ok(data))) = &polled {
            self.withheld += data.len();
        }
        polled
    }

    /// Reads the next message. The client can send more only after [`Incoming::open_window`].
    pub fn poll(&mut self, cx: &mut Context<'_>, bytes_max: usize) -> NextMessage {
        if let ReadState::Postponed(message) =
            std::mem::replace(&mut self.read_state, ReadState::Ready)
        {
            return *message;
        }
        loop {
            let chunk = match std::mem::take(&mut self.rest) {
                rest if !rest.is_empty() => rest,
                _ => match self.body.poll_data(cx) {
                    Poll::Pending => return NextMessage::Incomplete,
                    Poll::Ready(Some(Ok(chunk))) => {
                        self.withheld += chunk.len();
                        chunk
                    }
                    Poll::Ready(Some(Err(_))) => return NextMessage::Reset,
                    // As in etcd, a partial message prefix is ignored.
                    Poll::Ready(None) if self.buffer.len() < message::PREFIX_BYTES => {
                        return NextMessage::End;
                    }
                    Poll::Ready(None) => return NextMessage::Truncated,
                },
            };
            // A message that arrived in one piece is not copied.
            let kept = !self.buffer.is_empty();
            let bytes = if kept {
                self.buffer.extend_from_slice(&chunk);
                &self.buffer[..]
            } else {
                &chunk[..]
            };
            match message::parse(bytes, bytes_max) {
                Ok(Parsed::Message {
                    compressed: true, ..
                }) if !self.gzip => {
                    return NextMessage::Invalid(Status::new(
                        Code::Internal,
                        "grpc: compressed flag set with identity or empty encoding",
                    ));
                }
                Ok(Parsed::Message {
                    consumed,
                    compressed,
                    ..
                }) => {
                    let mut whole = if kept {
                        Bytes::from(std::mem::take(&mut self.buffer))
                    } else {
                        chunk
                    };
                    self.rest = whole.split_off(consumed);
                    whole.advance(message::PREFIX_BYTES);
                    return if compressed {
                        NextMessage::Compressed(whole)
                    } else {
                        NextMessage::Complete(whole)
                    };
                }
                Ok(Parsed::NeedMore { total }) => {
                    self.total = total;
                    if !kept {
                        self.buffer.extend_from_slice(&chunk);
                    }
                }
                Err(status) => return NextMessage::Invalid(status),
            }
        }
    }
}

/// Whether the client has ended or reset a stream, or has sent more data.
pub fn has_more(body: &mut RecvStream) -> bool {
    let mut cx = Context::from_waker(Waker::noop());
    body.poll_data(&mut cx).is_ready()
}

/// The status for a call that ends before its message has begun, or within it.
pub fn missing_message_error(method: Method, cut: bool) -> Status {
    match (method.is_stream() || method.server_streaming(), cut) {
        (false, false) => Status::new(Code::Unknown, "EOF"),
        (false, true) => Status::new(Code::Unknown, "unexpected EOF"),
        (true, true) => Status::new(Code::Internal, "unexpected EOF"),
        (true, false) => Status::new(
            Code::Internal,
            "cardinality violation: received no request message from non-client-streaming RPC",
        ),
    }
}

/// The status for a call with several messages where only one is allowed.
pub fn several_messages_error() -> Status {
    Status::new(
        Code::Internal,
        "cardinality violation: received multiple request messages for non-client-streaming RPC",
    )
}

/// Refuses a call with headers only. Errors are ignored, because they mean that the client is gone.
pub fn refuse(respond: &mut SendResponse<Bytes>, content_type: &ContentType, status: &Status) {
    refuse_with(respond, StatusCode::OK, content_type, status);
}

fn refuse_with(
    respond: &mut SendResponse<Bytes>,
    http: StatusCode,
    content_type: &ContentType,
    status: &Status,
) {
    let mut response = Response::new(());
    *response.status_mut() = http;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, content_header(content_type));
    put_status(headers, status);
    let _ = respond.send_response(response, true);
}

fn content_header(content_type: &ContentType) -> HeaderValue {
    content_type.as_deref().cloned().unwrap_or(GRPC)
}

/// The sending side of a call.
pub struct Outgoing {
    stream: SendStream<Bytes>,
    /// The unsent rest of each message, and whether it keeps a much larger buffer alive.
    queue: VecDeque<(Bytes, bool)>,
    /// The number of bytes in the queue.
    pub queued: usize,
    /// The number of messages added since the queue last had to wait for the client.
    new_messages: usize,
    /// The outcome of the call, once it has ended.
    end: Option<Result<(), Status>>,
    /// The number of bytes missing from the message whose chunks are arriving.
    missing_bytes: usize,
}

/// The progress of the sending side.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SendProgress {
    /// The codec has all messages and the trailers, or the client is gone.
    Finished,
    /// The codec has all messages so far.
    Idle,
    /// One turn's worth was sent, and there is more.
    TurnOver,
    /// The client must open its flow-control window first.
    WindowClosed,
}

impl Outgoing {
    /// Sends the response headers; `None` if the client is gone.
    pub fn begin(
        respond: &mut SendResponse<Bytes>,
        content_type: &ContentType,
    ) -> Option<Outgoing> {
        let mut response = Response::new(());
        response
            .headers_mut()
            .insert(CONTENT_TYPE, content_header(content_type));
        Outgoing::with_head(respond, response)
    }

    /// Like [`Outgoing::begin`], with any status and headers.
    pub fn with_head(respond: &mut SendResponse<Bytes>, head: Response<()>) -> Option<Outgoing> {
        let stream = respond.send_response(head, false).ok()?;
        Some(Outgoing {
            stream,
            queue: VecDeque::new(),
            queued: 0,
            new_messages: 0,
            end: None,
            missing_bytes: 0,
        })
    }

    /// Adds a message, which is a slice of a buffer of `shared` bytes.
    pub fn push(&mut self, message: Bytes, shared: usize) {
        self.queued += message.len();
        self.new_messages += 1;
        self.missing_bytes = message::missing_bytes(&message, self.missing_bytes);
        let pins_buffer = shared / 2 > message.len();
        self.queue.push_back((message, pins_buffer));
    }

    /// Adds a piece of a body that is not gRPC.
    pub fn push_text(&mut self, piece: Bytes) {
        if !piece.is_empty() {
            self.queued += piece.len();
            self.queue.push_back((piece, false));
        }
    }

    /// Ends such a body, of which the codec has all pieces.
    pub fn end_text(&mut self) {
        // This fails only if the stream has been reset.
        let _ = self.stream.send_data(Bytes::new(), true);
    }

    /// Whether the client has reset the call; if not, `cx` is woken when it does.
    pub fn poll_reset(&mut self, cx: &mut Context<'_>) -> bool {
        self.stream.poll_reset(cx).is_ready()
    }

    /// Whether the codec has received all messages so far, and each of them completely.
    pub fn is_between_messages(&self) -> bool {
        self.queue.is_empty() && self.missing_bytes == 0
    }

    /// Resets the stream, however much of the response was sent.
    pub fn cancel(&mut self) {
        self.stream.send_reset(Reason::CANCEL);
    }

    /// Ends the call after the messages added so far.
    pub fn end(&mut self, how: Result<(), Status>) {
        self.end.get_or_insert(how);
    }

    /// Passes on as many bytes as the client's windows allow, `bytes_max` at most, and adds their
    /// number to `passed_bytes`. `waker` is woken when the windows allow more.
    pub fn poll(
        &mut self,
        waker: &mut impl FnMut() -> Waker,
        bytes_max: usize,
        passed_bytes: &mut usize,
    ) -> SendProgress {
        while let Some((message, _)) = self.queue.front_mut() {
            // The streams of a connection share a window, so none reserves more than it can send
            // now.
            // A turn ends with a whole frame, so that a small window does not lead to small frames.
            let wanted = message.len().min(bytes_max);
            if *passed_bytes >= bytes_max && !message.is_empty() {
                self.detach_buffers();
                return SendProgress::TurnOver;
            }
            self.stream.reserve_capacity(wanted);
            let capacity = self.stream.capacity().min(wanted);
            if capacity == 0 && wanted > 0 {
                let waker = waker();
                match self.stream.poll_capacity(&mut Context::from_waker(&waker)) {
                    Poll::Pending => {
                        self.detach_buffers();
                        return SendProgress::WindowClosed;
                    }
                    Poll::Ready(Some(Ok(_))) => continue,
                    Poll::Ready(Some(Err(_)) | None) => return self.discard(passed_bytes),
                }
            }
            let piece = message.split_to(capacity);
            if message.is_empty() {
                self.queue.pop_front();
            }
            *passed_bytes += piece.len();
            self.queued -= piece.len();
            if self.stream.send_data(piece, false).is_err() {
                return self.discard(passed_bytes);
            }
        }
        let Some(end) = &self.end else {
            return SendProgress::Idle;
        };
        if end.is_err() && self.missing_bytes > 0 {
            // After a partial message, clients ignore the status and report a broken response.
            // After a reset with this reason they may retry.
            self.stream.send_reset(Reason::REFUSED_STREAM);
            return SendProgress::Finished;
        }
        let mut trailers = HeaderMap::with_capacity(2);
        match end {
            Ok(()) => {
                trailers.insert(GRPC_STATUS, HeaderValue::from_static("0"));
                trailers.insert(GRPC_MESSAGE, HeaderValue::from_static(""));
            }
            Err(status) => put_status(&mut trailers, status),
        }
        let _ = self.stream.send_trailers(trailers);
        SendProgress::Finished
    }

    /// Copies messages that may wait for long out of larger buffers, so that these can be freed.
    fn detach_buffers(&mut self) {
        let new_messages = std::mem::take(&mut self.new_messages).min(self.queue.len());
        let from = self.queue.len() - new_messages;
        for (message, pins_buffer) in self.queue.range_mut(from..) {
            if std::mem::take(pins_buffer) {
                *message = Bytes::copy_from_slice(message);
            }
        }
    }

    /// Drops the rest, because the client is gone.
    pub fn discard(&mut self, passed_bytes: &mut usize) -> SendProgress {
        self.queue.clear();
        *passed_bytes += std::mem::take(&mut self.queued);
        SendProgress::Finished
    }
}

fn put_status(headers: &mut HeaderMap, status: &Status) {
    headers.insert(GRPC_STATUS, HeaderValue::from(status.code as u16));
    if let Ok(text) = HeaderValue::try_from(status.percent_encoded()) {
        headers.insert(GRPC_MESSAGE, text);
    }
}
