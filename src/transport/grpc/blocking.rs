//! gRPC calls from a thread that waits for them.

use std::io;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::HeaderValue;
use tokio::runtime::{self, Runtime};
use tokio::time::{timeout, timeout_at};

use super::connection::{Call, Connection};
use super::error::CallError;
use crate::{AsyncStream, Connector, Endpoint, Protocol};

/// The longest message that is accepted.
const MESSAGE_BYTES_MAX: usize = 256 << 20;

/// A connection to one server.
#[derive(Debug)]
pub struct Channel {
    /// Runs only while a call waits.
    runtime: Runtime,
    connection: Connection,
}

impl Channel {
    /// Connects, and waits until the server has shown that it speaks HTTP/2.
    pub fn open(
        endpoint: &str,
        connector: &Connector,
        limit: Instant,
    ) -> Result<Channel, CallError> {
        let parsed = Endpoint::parse(endpoint).map_err(CallError::NotConnected)?;
        let runtime = runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(CallError::NotConnected)?;
        let connection = runtime.block_on(async {
            let stream = AsyncStream::open(endpoint, connector, Protocol::Http2, limit).await;
            let stream = stream.map_err(|error| match error.kind() {
                io::ErrorKind::Unsupported => CallError::NotHttp2(error),
                _ => CallError::NotConnected(error),
            })?;
            let handshake = Connection::handshake(stream, &parsed, MESSAGE_BYTES_MAX);
            let in_time = timeout_at(limit.into(), handshake).await;
            in_time.map_err(|_| CallError::NotConnected(silence()))?
        })?;
        Ok(Channel {
            runtime,
            connection,
        })
    }

    /// Closes the connection, so that the calls of all threads fail.
    pub fn close(&self) {
        self.connection.close();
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
            _ => Err(CallError::not_grpc()),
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
        let call = self.wait(
            patience,
            self.connection.begin(token, method, request, is_last),
        )?;
        Ok(Responses {
            channel: self,
            patience,
            call,
        })
    }

    fn wait<T>(
        &self,
        patience: Duration,
        work: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, CallError> {
        let in_time = self
            .runtime
            .block_on(async { timeout(patience, work).await });
        in_time.map_err(|_| CallError::Broken(silence()))?
    }
}

/// The messages of a response.
#[derive(Debug)]
pub struct Responses<'c> {
    channel: &'c Channel,
    /// The longest wait for more bytes. After a wait has timed out, the call can go on.
    pub patience: Duration,
    call: Call,
}

impl Responses<'_> {
    /// Sends another request. If the call has ended, [`Responses::receive`] says why.
    pub fn send(&mut self, request: &[u8]) {
        self.call.send(request);
    }

    /// Returns the next message; `None` after the last one of a call that has succeeded.
    pub fn receive(&mut self) -> Result<Option<Bytes>, CallError> {
        loop {
            if let Some(message) = self.call.take_message()? {
                return Ok(Some(message));
            }
            if !self.channel.wait(self.patience, self.call.read_more())? {
                return Ok(None);
            }
        }
    }
}

fn silence() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "no answer in time")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write as _;
    use std::net::{Shutdown, TcpListener};
    use std::thread;

    /// Opens a channel to a server that only sends `greeting`.
    fn open(greeting: &'static [u8], then_closes: bool) -> Result<(), CallError> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        // The socket stays open until the thread is joined.
        let server = thread::spawn(move || {
            let (mut socket, _) = listener.accept().unwrap();
            socket.write_all(greeting).unwrap();
            if then_closes {
                socket.shutdown(Shutdown::Write).unwrap();
            }
            socket
        });
        let limit = Instant::now() + Duration::from_secs(60);
        let opened = Channel::open(&address, &Connector::default(), limit).map(drop);
        server.join().unwrap();
        opened
    }

    #[test]
    fn a_channel_waits_for_the_settings_of_the_server_and_for_nothing_else() {
        const EMPTY_SETTINGS: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0];
        open(EMPTY_SETTINGS, false).unwrap();
        for greeting in [&b""[..], b"HTTP/1.1 400 Bad Request\r\n\r\n"] {
            let opened = open(greeting, true);
            assert!(matches!(opened, Err(CallError::NotHttp2(_))), "{opened:?}");
        }
    }
}
