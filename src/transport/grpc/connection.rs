//! gRPC calls from the tasks of a tokio runtime. The caller limits their time.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use bytes::{Buf as _, Bytes, BytesMut};
use h2::client::{Builder, SendRequest};
use h2::{RecvStream, SendStream};
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderMap, HeaderValue};
use quoin_etcd::message::{self, PREFIX_BYTES, Parsed};
use tokio::task::AbortHandle;

use super::error::CallError;
use crate::{AsyncStream, Endpoint, Location};

/// How many bytes the server may send ahead, and in one frame. With the defaults of HTTP/2, a
/// snapshot would wait for a round trip after every 64 KiB.
const WINDOW_BYTES: u32 = 8 << 20;
const FRAME_BYTES: u32 = 1 << 20;

/// An HTTP/2 connection to one server. It stays open while a clone or a call exists.
#[derive(Debug, Clone)]
pub struct Connection {
    requests: SendRequest<Bytes>,
    /// The task that owns the socket.
    task: AbortHandle,
    /// The scheme and the authority of the requests.
    origin: Arc<str>,
    message_bytes_max: usize,
}

impl Connection {
    /// Waits until the server at the other end of `stream` has shown that it speaks HTTP/2. A call
    /// fails if a message of its response is longer than `message_bytes_max`.
    pub async fn handshake(
        stream: AsyncStream,
        endpoint: &Endpoint<'_>,
        message_bytes_max: usize,
    ) -> Result<Connection, CallError> {
        let (requests, mut connection) = Builder::new()
            .initial_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .max_frame_size(FRAME_BYTES)
            .initial_max_send_streams(0)
            .handshake(stream)
            .await
            .map_err(CallError::of_handshake)?;
        // The server's first frame has its settings, which raise that limit of streams. A ping would
        // take longer, because quoin delays its acknowledgement.
        let settings = poll_fn(|context| match Pin::new(&mut connection).poll(context) {
            Poll::Ready(ended) => {
                Poll::Ready(Err(ended.err().unwrap_or(h2::Reason::CANCEL.into())))
            }
            Poll::Pending if connection.max_concurrent_send_streams() > 0 => Poll::Ready(Ok(())),
            Poll::Pending => Poll::Pending,
        });
        settings.await.map_err(CallError::of_handshake)?;
        let scheme = if endpoint.secure { "https" } else { "http" };
        let origin = match &endpoint.location {
            Location::Tcp(address) => format!("{scheme}://{address}"),
            Location::Unix(_) => format!("{scheme}://localhost"),
        };
        Ok(Connection {
            requests,
            task: tokio::spawn(connection).abort_handle(),
            origin: origin.into(),
            message_bytes_max,
        })
    }

    /// Closes the connection, so that all its calls fail.
    pub fn close(&self) {
        self.task.abort();
    }

    /// Whether the connection has ended, or the server has announced that it accepts no more calls.
    pub async fn refuses_calls(&self) -> bool {
        self.requests.clone().ready().await.is_err()
    }

    /// Sends the first message to a method, such as `/etcdserverpb.KV/Range`, and waits for the headers
    /// of the response. Unless the request `is_last`, [`Call::send`] adds others.
    pub async fn begin(
        &self,
        token: Option<&HeaderValue>,
        method: &str,
        request: &[u8],
        is_last: bool,
    ) -> Result<Call, CallError> {
        let mut head = http::Request::post([&self.origin, method].concat())
            .header(CONTENT_TYPE, HeaderValue::from_static("application/grpc"))
            .header(TE, HeaderValue::from_static("trailers"));
        if let Some(token) = token {
            head = head.header("token", token);
        }
        let head = head.body(());
        let head = head.map_err(|error| CallError::NotConnected(io::Error::other(error)))?;
        let mut sender = self.requests.clone().ready().await?;
        let (response, mut requests) = sender.send_request(head, false)?;
        // A server may refuse the call before it has read the message; its response says why.
        let _ = requests.send_data(framed(request), is_last);
        let (head, body) = response.await?.into_parts();
        Ok(Call {
            requests,
            headers: head.headers,
            body,
            received: BytesMut::new(),
            message_bytes_max: self.message_bytes_max,
        })
    }
}

fn framed(request: &[u8]) -> Bytes {
    let mut framed = Vec::with_capacity(PREFIX_BYTES + request.len());
    let start = message::begin(&mut framed);
    framed.extend_from_slice(request);
    message::finish(&mut framed, start);
    framed.into()
}

/// A call whose response has begun. Dropping it cancels the call.
#[derive(Debug)]
pub struct Call {
    requests: SendStream<Bytes>,
    headers: HeaderMap,
    body: RecvStream,
    received: BytesMut,
    message_bytes_max: usize,
}

impl Call {
    /// Sends another request. If the call has ended, [`Call::receive`] says why.
    pub fn send(&mut self, request: &[u8]) {
        let _ = self.requests.send_data(framed(request), false);
    }

    /// Returns the next message; `None` after the last one of a call that has succeeded. Dropping the
    /// future loses no message.
    pub async fn receive(&mut self) -> Result<Option<Bytes>, CallError> {
        loop {
            if let Some(message) = self.take_message()? {
                return Ok(Some(message));
            }
            if !self.read_more().await? {
                return Ok(None);
            }
        }
    }

    /// Removes the next message from the received bytes, if it is complete.
    pub(super) fn take_message(&mut self) -> Result<Option<Bytes>, CallError> {
        match message::parse(&self.received, self.message_bytes_max) {
            Ok(Parsed::NeedMore { .. }) => Ok(None),
            Ok(Parsed::Message {
                compressed: false,
                consumed,
                ..
            }) => {
                self.received.advance(PREFIX_BYTES);
                let message = self.received.split_to(consumed - PREFIX_BYTES);
                Ok(Some(message.freeze()))
            }
            _ => Err(CallError::not_grpc()),
        }
    }

    /// Waits for more bytes; returns false if the call has ended with success instead.
    pub(super) async fn read_more(&mut self) -> Result<bool, CallError> {
        let Some(part) = self.body.data().await.transpose()? else {
            self.check_status().await?;
            return Ok(false);
        };
        self.body.flow_control().release_capacity(part.len())?;
        self.received.extend_from_slice(&part);
        Ok(true)
    }

    async fn check_status(&mut self) -> Result<(), CallError> {
        let trailers = self.body.trailers().await?;
        // A response without messages may have its status in the first headers.
        let end = trailers.as_ref().unwrap_or(&self.headers);
        let text = |name| end.get(name).and_then(|value| value.to_str().ok());
        match text("grpc-status").and_then(|code| code.parse().ok()) {
            Some(0) if self.received.is_empty() => Ok(()),
            Some(0) | None => Err(CallError::not_grpc()),
            Some(code) => {
                let message = text("grpc-message").unwrap_or("the call has failed");
                let message = percent_encoding::percent_decode_str(message).decode_utf8_lossy();
                Err(CallError::Refused(code, message.into_owned()))
            }
        }
    }
}
