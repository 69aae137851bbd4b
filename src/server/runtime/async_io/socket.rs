//! Sockets: accepting connections, reading and writing.
//!
//! Each may be a TCP or a Unix socket, so only calls that work for both kinds are used.

use super::reactor::sockets::{RingSocket, Sockets};
use super::{IoBackend, backend};
use crate::runtime::machine::os;
use socket2::SockRef;
use std::future::poll_fn;
use std::io;
use std::net;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::unix::AsyncFd;
use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};

/// Begins the writes that tasks have queued for the next submission. A task calls this before work
/// that may take long, so that responses do not wait for it.
pub fn submit_writes() {
    if backend() == IoBackend::IoUring {
        Sockets::current().borrow_mut().submit();
    }
}

/// A listening socket.
pub enum AsyncListener {
    IoUring(RingSocket),
    Epoll(AsyncFd<net::TcpListener>),
}

impl AsyncListener {
    /// Gives a listening socket to the executor of this thread.
    pub fn new(socket: net::TcpListener) -> io::Result<AsyncListener> {
        socket.set_nonblocking(true)?;
        Ok(match backend() {
            IoBackend::IoUring => AsyncListener::IoUring(RingSocket::new(socket.into())),
            IoBackend::Epoll => AsyncListener::Epoll(os::listener_on_epoll(socket)?),
        })
    }

    /// Waits for a client and accepts its connection.
    pub async fn accept(&self) -> io::Result<AcceptedStream> {
        match self {
            AsyncListener::IoUring(listener) => Ok(AcceptedStream(
                poll_fn(|cx| listener.poll_accept(cx)).await?,
            )),
            AsyncListener::Epoll(listener) => loop {
                let mut ready = listener.readable().await?;
                // The standard library's `accept` fails for clients of Unix sockets.
                let accepted = ready.try_io(|socket| SockRef::from(socket).accept());
                if let Ok(accepted) = accepted {
                    return Ok(AcceptedStream(accepted?.0.into()));
                }
            },
        }
    }
}

/// An open connection that belongs to no executor yet.
#[derive(Debug)]
pub struct AcceptedStream(OwnedFd);

impl From<OwnedFd> for AcceptedStream {
    fn from(socket: OwnedFd) -> AcceptedStream {
        AcceptedStream(socket)
    }
}

impl AcceptedStream {
    /// Gives the connection to the executor of this thread.
    pub fn bind(self) -> io::Result<AsyncStream> {
        Ok(match backend() {
            IoBackend::IoUring => AsyncStream::IoUring(RingSocket::new(self.0)),
            IoBackend::Epoll => {
                let stream = net::TcpStream::from(self.0);
                stream.set_nonblocking(true)?;
                AsyncStream::Epoll(tokio::net::TcpStream::from_std(stream)?)
            }
        })
    }

    /// Closes the connection.
    pub fn close(self) {
        drop(self.0);
    }
}

/// A connection that belongs to the executor of this thread. Dropping the value closes it.
pub enum AsyncStream {
    IoUring(RingSocket),
    Epoll(tokio::net::TcpStream),
}

impl AsyncStream {
    /// Reads into `bytes`; returns how many were read, and 0 at the end of the stream.
    pub fn poll_read(&mut self, cx: &mut Context<'_>, bytes: &mut [u8]) -> Poll<io::Result<usize>> {
        match self {
            AsyncStream::IoUring(stream) => stream.poll_read(cx, bytes),
            AsyncStream::Epoll(stream) => {
                let mut read = ReadBuf::new(bytes);
                let polled = Pin::new(stream).poll_read(cx, &mut read);
                polled.map_ok(|()| read.filled().len())
            }
        }
    }

    /// Writes as many of `bytes` as the socket accepts; returns their number. After `Pending`, the
    /// bytes of the next call must begin with the same ones.
    pub fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self {
            AsyncStream::IoUring(stream) => stream.poll_write(cx, bytes),
            AsyncStream::Epoll(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }

    /// Whether a pending write waits for the client. If not, it only waits to be submitted together
    /// with those of other connections.
    pub fn is_full(&self) -> bool {
        match self {
            AsyncStream::IoUring(stream) => stream.is_full(),
            AsyncStream::Epoll(_) => true,
        }
    }

    /// Closes the sending half. Completes at once.
    pub fn poll_close_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            AsyncStream::IoUring(stream) => Poll::Ready(stream.close_write()),
            AsyncStream::Epoll(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}

impl AsFd for AsyncStream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            AsyncStream::IoUring(stream) => stream.as_fd(),
            AsyncStream::Epoll(stream) => stream.as_fd(),
        }
    }
}
