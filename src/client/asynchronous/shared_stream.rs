//! A stream that one task reads and another one writes. Unlike with `tokio::io::split`, others can still
//! reach it.

use quoin_transport::AsyncStream;
use quoin_transport::sync::lock;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The stream is closed with the last clone.
#[derive(Clone)]
pub struct SharedStream(Arc<Mutex<AsyncStream>>);

impl SharedStream {
    pub fn new(stream: AsyncStream) -> SharedStream {
        SharedStream(Arc::new(Mutex::new(stream)))
    }

    /// Returns a reference that does not keep the stream open.
    pub fn downgrade(&self) -> Weak<Mutex<AsyncStream>> {
        Arc::downgrade(&self.0)
    }
}

impl AsyncRead for SharedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *lock(&self.0)).poll_read(cx, into)
    }
}

impl AsyncWrite for SharedStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *lock(&self.0)).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *lock(&self.0)).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *lock(&self.0)).poll_shutdown(cx)
    }
}
