//! gRPC calls to a server of etcd's API, from a thread that waits for them. Messages are encoded
//! protobuf.

use std::fmt;
use std::io;
use std::time::{Duration, Instant};

use bytes::{Buf as _, Bytes, BytesMut};
use h2::client::{Builder, SendRequest};
use h2::{Ping, RecvStream, SendStream};
use http::{HeaderMap, HeaderValue};
use tokio::runtime::{self, Runtime};
use tokio::task::AbortHandle;
use tokio::time::{timeout, timeout_at};

use super::{AsyncStream, Connector, Endpoint, Location, Protocol, TlsRefusal};
use quoin_etcd::message::{self, PREFIX_BYTES, Parsed};

/// The longest message that is accepted.
const MESSAGE_BYTES_MAX: usize = 256 << 20;

/// How many bytes the server may send ahead, and in one frame. With the defaults of HTTP/2, a
/// snapshot would wait for a round trip after every 64 KiB.
const WINDOW_BYTES: u32 = 8 << 20;
const FRAME_BYTES: u32 = 1 << 20;

/// Why a call has failed.
#[derive(Debug)]
pub enum CallError {
    /// No connection was opened, so the call has had no effect.
    NotConnected(io::Error),
    /// The other end does not speak HTTP/2, so the call has had no effect.
    NotHttp2(io::Error),
    /// The connection broke or went silent during the call.
    Broken(io::Error),
    /// The server has ended the call with this code and message.
    Refused(u32, String),
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CallError::NotConnected(error) | CallError::Broken(error) => error.fmt(f),
            CallError::NotHttp2(error) => write!(f, "the server does not answer gRPC: {error}"),
            CallError::Refused(_, message) => f.write_str(message),
        }
    }
}

/// A connection to one server.
#[derive(Debug)]
pub struct Channel {
    /// Runs only while a call waits.
    runtime: Runtime,
    requests: SendRequest<Bytes>,
    /// The task that owns the socket.
    task: AbortHandle,
    /// The scheme and the authority of the requests.
    origin: String,
}

impl Channel {
    /// Connects, and waits until the server has shown that it speaks HTTP/2.
    pub fn open(
        endpoint: &str,
        connector: &Connector,
        limit: Instant,
    ) -> Result<Channel, CallError> {
        let parsed = Endpoint::parse(endpoint).map_err(CallError::NotConnected)?;
        let scheme = if parsed.secure { "https" } else { "http" };
        let origin = match parsed.location {
            Location::Tcp(address) => format!("{scheme}://{address}"),
            Location::Unix(_) => format!("{scheme}://localhost"),
        };
        let runtime = runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(CallError::NotConnected)?;
        let (requests, task) = runtime.block_on(async {
            let stream = AsyncStream::open(endpoint, connector, Protocol::Http2, limit).await;
            let stream = stream.map_err(|error| match error.kind() {
                io::ErrorKind::Unsupported => CallError::NotHttp2(error),
                _ => CallError::NotConnected(error),
            })?;
            match timeout_at(limit.into(), greet(stream)).await {
                Ok(Ok(greeted)) => Ok(greeted),
                Ok(Err(error)) => match to_io(error) {
                    // With TLS 1.3, a client learns only now that its certificate is refused. The codec
                    // keeps the kind and the text of that error.
                    error if error.kind() == io::ErrorKind::InvalidData => Err(
                        CallError::NotConnected(TlsRefusal(error.to_string()).into()),
                    ),
                    error => Err(CallError::NotHttp2(error)),
                },
                Err(_) => Err(CallError::NotConnected(silence())),
            }
        })?;
        Ok(Channel {
            runtime,
            requests,
            task,
            origin,
        })
    }

    /// Closes the connection, so that the calls of all threads fail.
    pub fn close(&self) {
        self.task.abort();
    }

    /// Sends one message to a method, such as `/etcdserverpb.KV/Range`, and returns the response.
    pub fn call(&self, method: &str, request: &[u8], time: Duration) -> Result<Bytes, CallError> {
        self.call_as(None, method, request, time)
    }

    /// Like [`Channel::call`], with the token of a user.
    pub fn call_as(
        &self,
        token: Option<&HeaderValue>,
        method: &str,
        request: &[u8],
        time: Duration,
    ) -> Result<Bytes, CallError> {
        let mut responses = self.stream_as(token, method, request, time)?;
        match (responses.receive()?, responses.receive()?) {
            (Some(response), None) => Ok(response),
            _ => Err(not_grpc()),
        }
    }

    /// Sends one message to a method whose response has any number of them. `patience` limits each
    /// wait for more bytes.
    pub fn stream(
        &self,
        method: &str,
        request: &[u8],
        patience: Duration,
    ) -> Result<Responses<'_>, CallError> {
        self.stream_as(None, method, request, patience)
    }

    /// Like [`Channel::stream`], with the token of a user.
    pub fn stream_as(
        &self,
        token: Option<&HeaderValue>,
        method: &str,
        request: &[u8],
        patience: Duration,
    ) -> Result<Responses<'_>, CallError> {
        self.begin(token, method, request, patience, true)
    }

    /// Like [`Channel::stream_as`]. Unless the request `is_last`, [`Responses::send`] adds others.
    pub fn begin(
        &self,
        token: Option<&HeaderValue>,
        method: &str,
        request: &[u8],
        patience: Duration,
        is_last: bool,
    ) -> Result<Responses<'_>, CallError> {
        let mut head = http::Request::post(format!("{}{method}", self.origin))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        if let Some(token) = token {
            head = head.header("token", token);
        }
        let head = head.body(());
        let head = head.map_err(|error| CallError::NotConnected(io::Error::other(error)))?;
        let (response, requests) = self.wait(patience, async {
            let mut requests = self.requests.clone().ready().await?;
            let (response, mut body) = requests.send_request(head, false)?;
            // A server may refuse the call before it has read the message; its response says why.
            let _ = body.send_data(framed(request), is_last);
            Ok((response.await?, body))
        })?;
        let (head, body) = response.into_parts();
        Ok(Responses {
            channel: self,
            patience,
            requests,
            headers: head.headers,
            body,
            received: BytesMut::new(),
        })
    }

    fn wait<T>(
        &self,
        patience: Duration,
        work: impl Future<Output = Result<T, h2::Error>>,
    ) -> Result<T, CallError> {
        let done = (self.runtime).block_on(async { timeout(patience, work).await });
        let done = done.map_err(|_| CallError::Broken(silence()))?;
        done.map_err(|error| CallError::Broken(to_io(error)))
    }
}

fn framed(request: &[u8]) -> Bytes {
    let mut framed = Vec::with_capacity(PREFIX_BYTES + request.len());
    let start = message::begin(&mut framed);
    framed.extend_from_slice(request);
    message::finish(&mut framed, start);
    framed.into()
}

async fn greet(stream: AsyncStream) -> Result<(SendRequest<Bytes>, AbortHandle), h2::Error> {
    let (requests, mut connection) = Builder::new()
        .initial_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES)
        .handshake(stream)
        .await?;
    let mut pings = connection.ping_pong().expect("the first call returns it");
    tokio::select! {
        // Only the connection knows why it has ended.
        biased;
        ended = &mut connection => return Err(ended.err().unwrap_or(h2::Reason::CANCEL.into())),
        answer = pings.ping(Ping::opaque()) => answer?,
    };
    // This task ends with the runtime.
    Ok((requests, tokio::spawn(connection).abort_handle()))
}

/// The messages of a response.
#[derive(Debug)]
pub struct Responses<'c> {
    channel: &'c Channel,
    /// The longest wait for more bytes. After a wait has timed out, the call can go on.
    pub patience: Duration,
    requests: SendStream<Bytes>,
    headers: HeaderMap,
    body: RecvStream,
    received: BytesMut,
}

impl Responses<'_> {
    /// Sends another request. If the call has ended, [`Responses::receive`] says why.
    pub fn send(&mut self, request: &[u8]) {
        let _ = self.requests.send_data(framed(request), false);
    }

    /// Returns the next message; `None` after the last one of a call that has succeeded.
    pub fn receive(&mut self) -> Result<Option<Bytes>, CallError> {
        loop {
            match message::parse(&self.received, MESSAGE_BYTES_MAX) {
                Ok(Parsed::NeedMore { .. }) => {}
                Ok(Parsed::Message {
                    compressed: false,
                    consumed,
                    ..
                }) => {
                    self.received.advance(PREFIX_BYTES);
                    let message = self.received.split_to(consumed - PREFIX_BYTES);
                    return Ok(Some(message.freeze()));
                }
                _ => return Err(not_grpc()),
            }
            let body = &mut self.body;
            let part = self.channel.wait(self.patience, async {
                let part = body.data().await.transpose()?;
                (body.flow_control()).release_capacity(part.as_ref().map_or(0, Bytes::len))?;
                Ok(part)
            })?;
            match part {
                Some(part) => self.received.extend_from_slice(&part),
                None => return self.check_status().map(|()| None),
            }
        }
    }

    fn check_status(&mut self) -> Result<(), CallError> {
        let trailers = self.channel.wait(self.patience, self.body.trailers())?;
        // A response without messages may have its status in the first headers.
        let end = trailers.as_ref().unwrap_or(&self.headers);
        let text = |name| end.get(name).and_then(|value| value.to_str().ok());
        match text("grpc-status").and_then(|code| code.parse().ok()) {
            Some(0) if self.received.is_empty() => Ok(()),
            Some(0) | None => Err(not_grpc()),
            Some(code) => {
                let message = text("grpc-message").unwrap_or("the call has failed");
                let message = percent_encoding::percent_decode_str(message).decode_utf8_lossy();
                Err(CallError::Refused(code, message.into_owned()))
            }
        }
    }
}

fn to_io(error: h2::Error) -> io::Error {
    if error.is_io() {
        error.into_io().expect("it is one")
    } else {
        io::Error::other(error)
    }
}

fn silence() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "no answer in time")
}

fn not_grpc() -> CallError {
    let why = "the response is not valid gRPC";
    CallError::Broken(io::Error::new(io::ErrorKind::InvalidData, why))
}
