//! The gRPC client of the tests and the comparisons, over the h2 crate.
//!
//! It sends any headers and any bytes, and opens its windows only as its caller reads. So it can also
//! make malformed calls, leave responses unread, and send HTTP/2 requests that are not gRPC.
//! [`crate::grpc_messages`] encodes the messages.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use h2::client::{Builder, ResponseFuture, SendRequest};
use h2::{Ping, PingPong, Reason, RecvStream, SendStream};
use http::response::Parts;
use http::{Request, request};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

use crate::grpc_messages::split_message;
use crate::{PATIENCE, Result};

/// Opens calls on one connection, which closes after its last client and its last call are dropped.
#[derive(Clone)]
pub struct Client(SendRequest<Bytes>);

/// Controls a connection. Dropping this leaves the connection open.
pub struct Connection {
    /// The task that drives the connection, and ends with it. Aborting it breaks the connection.
    pub task: JoinHandle<std::result::Result<(), h2::Error>>,
    pings: PingPong,
}

impl Connection {
    /// Sends a ping, and waits for its acknowledgement.
    pub async fn ping(&mut self) -> Result<()> {
        self.pings.ping(Ping::opaque()).await?;
        Ok(())
    }
}

/// The number of bytes that the server may send before the client reads.
#[derive(Clone, Copy)]
pub struct Windows {
    /// The window of each call.
    pub stream: u32,
    /// The window that all calls of the connection share.
    pub connection: u32,
}

impl Windows {
    /// The initial windows of HTTP/2.
    pub const DEFAULT: Windows = Windows {
        stream: 65_535,
        connection: 65_535,
    };
}

/// A call whose headers were sent. Dropping it before its end cancels it.
///
/// A stream may be silent for any time, so the methods that read a part of a response have no time
/// limit.
pub struct Call {
    requests: SendStream<Bytes>,
    pending: ResponseFuture,
    /// The result of `pending`, after the headers have arrived.
    response: Option<(Parts, RecvStream)>,
    /// Bytes of the response that were received, but not yet returned.
    unread: Vec<u8>,
}

impl Call {
    /// Queues a part of the request.
    pub fn send(&mut self, bytes: impl Into<Bytes>) -> Result<()> {
        Ok(self.requests.send_data(bytes.into(), false)?)
    }

    /// Queues the last part of the request.
    pub fn send_last(&mut self, bytes: impl Into<Bytes>) -> Result<()> {
        Ok(self.requests.send_data(bytes.into(), true)?)
    }

    /// Sends a part of the request as fast as the server opens its window. Returns false if the
    /// server has ended the call before all was sent.
    pub async fn send_as_window_opens(&mut self, mut bytes: Bytes, is_last: bool) -> Result<bool> {
        while !bytes.is_empty() {
            self.requests.reserve_capacity(bytes.len());
            let window = patiently(poll_fn(|context| self.requests.poll_capacity(context))).await?;
            let Some(Ok(window)) = window else {
                return Ok(false);
            };
            let piece = bytes.split_to(window.min(bytes.len()));
            let sent = self.requests.send_data(piece, is_last && bytes.is_empty());
            if sent.is_err() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Resets the stream of the call.
    pub fn cancel(&mut self) {
        self.requests.send_reset(Reason::CANCEL);
    }

    /// Waits for the status and the headers of the response, and reads nothing of its body.
    pub async fn head(&mut self) -> Result<&Parts> {
        let (head, _) = self.response().await?;
        Ok(head)
    }

    /// Like [`Call::head`], without waiting.
    pub fn try_head(&mut self) -> Poll<Result<&Parts>> {
        let head = pin!(self.head());
        head.poll(&mut Context::from_waker(Waker::noop()))
    }

    /// Waits for the next message, and returns it without its prefix; `None` at the end.
    pub async fn next_message(&mut self) -> Result<Option<Vec<u8>>> {
        loop {
            if let Some((message, rest)) = split_message(&self.unread) {
                let (message, end) = (message.to_vec(), self.unread.len() - rest.len());
                self.unread.drain(..end);
                return Ok(Some(message));
            }
            if !self.receive().await? {
                return Ok(None);
            }
        }
    }

    /// Like [`Call::next_message`], but the end is an error.
    pub async fn message(&mut self) -> Result<Vec<u8>> {
        if let Some(message) = self.next_message().await? {
            return Ok(message);
        }
        let end = self.finish().await?;
        Err(format!("a message was expected, but the call ended with {end:?}").into())
    }

    /// Waits for the next line of a stream of the JSON gateway; `None` at the end.
    pub async fn next_line(&mut self) -> Result<Option<Vec<u8>>> {
        loop {
            if let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') {
                return Ok(Some(self.unread.drain(..=end).collect()));
            }
            if !self.receive().await? {
                return Ok(None);
            }
        }
    }

    /// Reads the rest of the response. Fails if the server is silent for [`PATIENCE`].
    pub async fn finish(&mut self) -> Result<Response> {
        while patiently(self.receive()).await?? {}
        let bytes = std::mem::take(&mut self.unread);
        let (head, body) = self.response().await?;
        let trailers = body.trailers().await?.unwrap_or_default();
        let text = |name: &str| {
            // A response without a message has its status in the headers.
            let value = trailers.get(name).or(head.headers.get(name));
            let text = value.map(|value| value.to_str().map(str::to_owned));
            text.transpose()
        };
        Ok(Response {
            http: head.status.as_u16(),
            content: text("content-type")?,
            bytes,
            status: text("grpc-status")?,
            message: text("grpc-message")?,
        })
    }

    /// Leaves the window closed until the server resets the stream, and returns the reason.
    pub async fn wait_for_reset(&mut self) -> Result<Reason> {
        let (_, body) = self.response().await?;
        while let Some(chunk) = body.data().await {
            if let Err(error) = chunk {
                return Ok(error.reason().ok_or(error)?);
            }
        }
        Err("the call ended without a reset".into())
    }

    async fn response(&mut self) -> Result<(&Parts, &mut RecvStream)> {
        let response = match self.response.take() {
            Some(response) => response,
            None => (&mut self.pending).await?.into_parts(),
        };
        let (head, body) = self.response.insert(response);
        Ok((&*head, body))
    }

    /// Appends the next frame to `unread`, and opens the window by its length; false at the end.
    async fn receive(&mut self) -> Result<bool> {
        let (_, body) = self.response().await?;
        let Some(chunk) = body.data().await.transpose()? else {
            return Ok(false);
        };
        // This fails if the stream has ended meanwhile.
        let _ = body.flow_control().release_capacity(chunk.len());
        self.unread.extend_from_slice(&chunk);
        Ok(true)
    }
}

/// A response that has ended.
#[derive(Debug)]
pub struct Response {
    /// The HTTP status.
    pub http: u16,
    /// The content type.
    pub content: Option<String>,
    /// The body, as far as it was not read before: the messages, with their prefixes.
    pub bytes: Vec<u8>,
    /// The value of `grpc-status`.
    pub status: Option<String>,
    /// The value of `grpc-message`.
    pub message: Option<String>,
}

impl Response {
    /// Returns the messages if the call has ended with this status.
    pub fn with_status(self, status: &str) -> Result<Vec<u8>> {
        let found = self.status.as_deref().unwrap_or("none");
        if found == status {
            return Ok(self.bytes);
        }
        let message = self.message.as_deref().unwrap_or_default();
        Err(format!("a call ended with status {found} instead of {status}: {message}").into())
    }

    /// Returns the messages if the call has succeeded.
    pub fn ok(self) -> Result<Vec<u8>> {
        self.with_status("0")
    }
}

/// Returns a runtime that runs its tasks only while a thread waits for one.
pub fn runtime() -> Result<Runtime> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    Ok(builder.enable_all().build()?)
}

/// Runs calls on a runtime of their own, and closes their connections at the end.
pub fn run<T>(calls: impl Future<Output = Result<T>>) -> Result<T> {
    runtime()?.block_on(calls)
}

/// Waits for the server, but not for ever.
pub async fn patiently<T>(response: impl Future<Output = T>) -> Result<T> {
    let response = tokio::time::timeout(PATIENCE, response).await;
    response.map_err(|_| format!("the server did not respond within {PATIENCE:?}").into())
}

/// Opens a connection without TLS, with the default windows.
pub async fn connect(server: SocketAddr) -> Result<Client> {
    Ok(connect_with(server, Windows::DEFAULT).await?.0)
}

/// Opens a connection without TLS.
pub async fn connect_with(server: SocketAddr, windows: Windows) -> Result<(Client, Connection)> {
    let stream = patiently(TcpStream::connect(server)).await??;
    // With Nagle's algorithm, two simultaneous calls would wait for each other's acknowledgement.
    stream.set_nodelay(true)?;
    handshake(stream, windows).await
}

/// Begins HTTP/2 on a connected socket. A task of the current runtime drives the connection.
pub async fn handshake(
    socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    windows: Windows,
) -> Result<(Client, Connection)> {
    let mut builder = Builder::new();
    builder
        .initial_window_size(windows.stream)
        .initial_connection_window_size(windows.connection);
    let (client, mut connection) = builder.handshake::<_, Bytes>(socket).await?;
    let pings = connection.ping_pong().expect("the connection is new");
    let task = tokio::spawn(connection);
    Ok((Client(client), Connection { task, pings }))
}

/// Returns the headers of a call.
pub fn request(path: &str) -> request::Builder {
    Request::post(format!("http://quoin{path}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
}

/// Sends the headers of a call.
pub async fn open(client: &Client, request: request::Builder) -> Result<Call> {
    let mut client = patiently(client.0.clone().ready()).await??;
    let (pending, requests) = client.send_request(request.body(())?, false)?;
    Ok(Call {
        requests,
        pending,
        response: None,
        unread: Vec::new(),
    })
}

/// Sends a whole request, without waiting for its response.
pub async fn send(client: &Client, request: request::Builder, body: Vec<u8>) -> Result<Call> {
    let mut call = open(client, request).await?;
    call.send_last(body)?;
    Ok(call)
}

/// Makes a call and waits for its response.
pub async fn call(client: &Client, path: &str, message: Vec<u8>) -> Result<Response> {
    send(client, request(path), message).await?.finish().await
}

/// Makes a call on a new connection.
pub fn call_once(server: SocketAddr, path: &str, message: Vec<u8>) -> Result<Response> {
    run(async { call(&connect(server).await?, path, message).await })
}

/// Makes calls, `at_once` of them in parallel on each new connection. Each must succeed.
pub fn call_all(
    server: SocketAddr,
    path: &str,
    at_once: usize,
    messages: impl Iterator<Item = Vec<u8>>,
) -> Result<()> {
    // Responses that are not read yet must not block the one that is awaited.
    let windows = Windows {
        connection: 1 << 30,
        ..Windows::DEFAULT
    };
    let mut messages = messages.peekable();
    while messages.peek().is_some() {
        run(async {
            let (client, _) = connect_with(server, windows).await?;
            let mut waiting = Vec::new();
            for message in messages.by_ref().take(at_once) {
                waiting.push(send(&client, request(path), message).await?);
            }
            for mut call in waiting {
                call.finish().await?.ok()?;
            }
            Ok(())
        })?;
    }
    Ok(())
}
