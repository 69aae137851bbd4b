//! The socket of a client, below any encryption.

use crate::runtime::async_io::socket::AsyncStream;
use crate::runtime::machine::os;
use std::io;
use std::task::{Context, Poll};

/// A TCP or a Unix socket that notices whether its client reads.
pub struct ClientSocket {
    pub stream: AsyncStream,
    /// The bytes that the socket had accepted and the client had not received, when last checked.
    unreceived: i32,
    /// Whether the client has received something since the last call of [`ClientSocket::has_read`].
    read: bool,
}

impl ClientSocket {
    pub fn new(stream: AsyncStream) -> ClientSocket {
        ClientSocket {
            stream,
            unreceived: 0,
            read: false,
        }
    }

    /// Writes as many of `bytes` as the socket accepts; returns their number.
    pub fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = self.stream.poll_write(cx, bytes);
        match &written {
            Poll::Ready(written) => self.read |= written.as_ref().is_ok_and(|count| *count > 0),
            Poll::Pending if !self.stream.is_full() => {}
            // The kernel accepts data in pieces of up to 64 KiB, so the socket of a slow client may
            // accept nothing for a minute although the client reads steadily.
            Poll::Pending => {
                let unreceived = os::unreceived(&self.stream).unwrap_or(0);
                self.read |= std::mem::replace(&mut self.unreceived, unreceived) > unreceived;
            }
        }
        written
    }

    /// Whether the client has received anything since the last call.
    pub fn has_read(&mut self) -> bool {
        std::mem::take(&mut self.read)
    }
}
