//! A connection for tokio's tasks.

use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::{AsFd as _, OwnedFd};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf, Ready};
use tokio::net::{TcpStream, UnixStream, lookup_host};
use tokio::time::timeout_at;

use super::blocking::BlockingStream;
use super::connector::{Connector, Protocol, Session};
use super::endpoint::{Endpoint, Location, first_part};
use super::send_queue::{self, SendQueue};

/// An open connection. Flush it after writing.
#[derive(Debug)]
pub struct AsyncStream {
    /// Despite its type it may be a Unix socket.
    socket: TcpStream,
    session: Option<Box<dyn Session>>,
}

impl AsyncStream {
    /// Connects, and completes the handshake if the endpoint has TLS, all before `limit`.
    pub async fn open(
        endpoint: &str,
        connector: &Connector,
        protocol: Protocol,
        limit: Instant,
    ) -> io::Result<AsyncStream> {
        let endpoint = Endpoint::parse(endpoint)?;
        let session = connector.begin(&endpoint, protocol)?;
        let opening = async {
            let socket = match endpoint.location {
                Location::Tcp(address) => connect(address, limit).await?,
                Location::Unix(path) => {
                    let socket = UnixStream::connect(path).await?.into_std()?;
                    TcpStream::from_std(OwnedFd::from(socket).into())?
                }
            };
            AsyncStream::over(socket, session).await
        };
        timeout_at(limit.into(), opening).await?
    }

    /// Completes the handshake of the session, if there is one.
    pub async fn over(
        socket: TcpStream,
        session: Option<Box<dyn Session>>,
    ) -> io::Result<AsyncStream> {
        while let Some(session) = &session {
            match session.handshake(&mut Attempt(&socket)) {
                Ok(()) => break,
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                Err(_) if session.has_unsent() => socket.writable().await?,
                Err(_) => socket.readable().await?,
            }
        }
        Ok(AsyncStream { socket, session })
    }

    /// Takes the connection from its runtime, for threads. Flush it first.
    pub fn into_blocking(self) -> io::Result<BlockingStream> {
        let socket = self.socket.into_std()?;
        socket.set_nonblocking(false)?;
        let session = self.session;
        Ok(BlockingStream { socket, session })
    }

    /// Waits until an attempt to read may succeed, or one to write if the caller `has_output` or
    /// the stream needs a flush.
    pub async fn ready(&self, has_output: bool) -> io::Result<Ready> {
        let has_unsent = self.session.as_ref().is_some_and(|it| it.has_unsent());
        let interest = if has_output || has_unsent {
            Interest::READABLE | Interest::WRITABLE
        } else {
            Interest::READABLE
        };
        self.socket.ready(interest).await
    }

    /// Reads without waiting.
    pub fn try_read(&self, into: &mut [u8]) -> io::Result<usize> {
        // The socket counts as readable until an attempt finds it empty, and the session makes
        // none while it has bytes left. So no task waits for bytes that have arrived already.
        match &self.session {
            Some(session) => session.read(&mut Attempt(&self.socket), into),
            None => self.socket.try_read(into),
        }
    }

    /// Writes without waiting. With no bytes, it flushes.
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match &self.session {
            Some(session) => session.write(&mut Attempt(&self.socket), bytes),
            None => self.socket.try_write(bytes),
        }
    }

    fn poll_attempt<T>(
        &self,
        cx: &mut Context<'_>,
        poll_ready: fn(&TcpStream, &mut Context<'_>) -> Poll<io::Result<()>>,
        mut attempt: impl FnMut() -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        loop {
            ready!(poll_ready(&self.socket, cx))?;
            match attempt() {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                result => return Poll::Ready(result),
            }
        }
    }
}

impl SendQueue for AsyncStream {
    fn unacknowledged_bytes(&self) -> usize {
        send_queue::unacknowledged_bytes(self.socket.as_fd())
    }
}

impl AsyncRead for AsyncStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.session.is_none() {
            // This saves the attempt that would find the socket empty.
            return Pin::new(&mut self.socket).poll_read(cx, into);
        }
        let attempt = || self.try_read(into.initialize_unfilled());
        let count = ready!(self.poll_attempt(cx, TcpStream::poll_read_ready, attempt))?;
        into.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for AsyncStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_attempt(cx, TcpStream::poll_write_ready, || self.try_write(bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(session) = self.session.as_ref().filter(|it| it.has_unsent()) else {
            return Poll::Ready(Ok(()));
        };
        let attempt = || session.flush(&mut Attempt(&self.socket));
        self.poll_attempt(cx, TcpStream::poll_write_ready, attempt)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(cx))?;
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

/// Connects to the first address of a name that accepts the connection.
async fn connect(address: &str, limit: Instant) -> io::Result<TcpStream> {
    let mut last = io::Error::new(ErrorKind::NotFound, "the name has no address");
    let addresses: Vec<_> = lookup_host(address).await?.collect();
    for (tried, address) in addresses.iter().enumerate() {
        let part = first_part(Instant::now(), limit, addresses.len() - tried);
        match timeout_at(part.into(), TcpStream::connect(*address)).await {
            Ok(Ok(socket)) => return socket.set_nodelay(true).map(|()| socket),
            Ok(Err(error)) => last = error,
            Err(_) => last = ErrorKind::TimedOut.into(),
        }
    }
    Err(last)
}

/// A socket whose reads and writes do not wait.
struct Attempt<'s>(&'s TcpStream);

impl Read for Attempt<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(into)
    }
}

impl Write for Attempt<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
