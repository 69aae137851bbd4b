//! A socket as hyper sees it. Output is buffered and sent in one write per turn, and the input of a turn is bounded,
//! whatever the client sends.

use crate::runtime::async_io::timer::sleep;
use crate::runtime::network::transport::Transport;
use quoin_state::limits;
use std::cell::RefCell;
use std::future::{Future as _, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// Bytes waiting for the socket of an HTTP/1.1 connection; at this limit the codec has to wait.
const SOCKET_OUTPUT_BYTES: usize = 256 * limits::KIB;

/// How long a client may take to read the last response.
const LINGER: Duration = Duration::from_millis(limits::CLOSE_DEADLINE_MS);
/// The size of a read whose data is discarded.
const LINGER_READ_BYTES: usize = 16 * limits::KIB;
/// The size of any other read. Its buffer has to be filled with zeros first.
const READ_BYTES: usize = 8 * limits::KIB;
/// A write of this size is usually a piece of a long response, and more will follow.
const LARGE_WRITE_BYTES: usize = 8 * limits::KIB;

struct State {
    transport: Transport,
    /// What was received before the protocol was known, and hyper has not read yet.
    preamble: Vec<u8>,
    /// The bytes that may still be read in this turn.
    bytes_left: usize,
    /// Whether the socket had no more data in this turn.
    would_block: bool,
    /// Whether hyper has to read again although the socket will not wake the task.
    unfinished: bool,
    /// When the first byte arrived that has not been processed yet.
    since_ns: Option<u64>,
    now_ns: u64,
    /// Bytes for the socket, which has accepted the first `sent` of them.
    output: Vec<u8>,
    sent: usize,
    /// The number of bytes that hyper has ever written.
    written: u64,
    /// Whether the full buffer has refused output of hyper since the last send.
    refused: bool,
}

/// The socket, shared by hyper, which reads and writes through it, and the connection's task.
#[derive(Clone)]
pub struct HttpSocket(Rc<RefCell<State>>);

impl HttpSocket {
    /// Creates the I/O of a connection; `preamble` was already received from the socket.
    pub fn new(transport: Transport, preamble: Vec<u8>) -> HttpSocket {
        HttpSocket(Rc::new(RefCell::new(State {
            transport,
            preamble,
            bytes_left: 0,
            would_block: false,
            unfinished: false,
            since_ns: None,
            now_ns: 0,
            output: Vec::new(),
            sent: 0,
            written: 0,
            refused: false,
        })))
    }

    /// Allows hyper to read the socket again, `capacity` bytes at most. If that is 0, the caller
    /// arranges for the task to be woken.
    pub fn begin_turn(&self, now_ns: u64, capacity: usize) {
        let state = &mut *self.0.borrow_mut();
        state.would_block = capacity == 0;
        state.unfinished = false;
        state.now_ns = now_ns;
        state.bytes_left = capacity.min(limits::READ_BYTES_PER_TURN);
    }

    /// Whether the limit of this turn has kept hyper from reading on.
    pub fn is_unfinished(&self) -> bool {
        self.0.borrow().unfinished
    }

    /// Returns when the first byte since [`HttpSocket::mark_processed`] arrived; `None` if none has.
    pub fn bytes_since(&self) -> Option<u64> {
        self.0.borrow().since_ns
    }

    /// Marks the received bytes as processed.
    pub fn mark_processed(&self) {
        self.0.borrow_mut().since_ns = None;
    }

    /// Closes the connection so that the client can read the last response even while it is still
    /// sending. First closes the sending half, then discards what arrives until the client closes
    /// its half, or for a limited time. Closing a socket with unread input would reset the
    /// connection, and the response could be lost.
    pub async fn linger(&self) {
        let mut enough = pin!(sleep(LINGER));
        let mut scratch = vec![0; LINGER_READ_BYTES];
        poll_fn(|cx| {
            if enough.as_mut().poll(cx).is_ready() {
                return Poll::Ready(());
            }
            let transport = &mut self.0.borrow_mut().transport;
            let _ = transport.poll_close_write(cx);
            match transport.poll_read(cx, &mut scratch) {
                Poll::Pending => Poll::Pending,
                Poll::Ready(Err(_) | Ok(0)) => Poll::Ready(()),
                Poll::Ready(Ok(_)) => {
                    // There may be more to read, but other tasks run first.
                    cx.waker().wake_by_ref();
                    Poll::Pending
                }
            }
        })
        .await;
    }

    /// The number of bytes that hyper has ever written, and how many of them the socket has accepted.
    pub fn passed(&self) -> (u64, u64) {
        let state = self.0.borrow();
        (state.written, state.written - state.unsent().len() as u64)
    }

    /// Whether the client has received anything since the last call.
    pub fn has_read(&self) -> bool {
        self.0.borrow_mut().transport.has_read()
    }

    /// Sends the buffered output; ready when all of it is sent.
    pub fn send(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let state = &mut *self.0.borrow_mut();
        let sent = state.send(cx);
        // Once the socket has accepted everything, it no longer wakes the task. hyper still has
        // the output that was refused, so the task wakes itself.
        if sent.is_ready() && std::mem::take(&mut state.refused) {
            cx.waker().wake_by_ref();
        }
        sent
    }
}

impl State {
    fn unsent(&self) -> &[u8] {
        &self.output[self.sent..]
    }

    fn send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.output.len() {
            match ready!(self.transport.poll_write(cx, &self.output[self.sent..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.sent += count,
            }
            if self.sent >= limits::POOLED_BUFFER_BYTES && self.sent >= self.output.len() / 2 {
                // The buffer may never become empty while the client keeps reading.
                self.output.drain(..std::mem::take(&mut self.sent));
            }
        }
        self.sent = 0;
        self.output.clear();
        if self.output.capacity() > limits::POOLED_BUFFER_BYTES {
            self.output = Vec::new();
        }
        Poll::Ready(Ok(()))
    }

    /// Reads into `bytes`; returns how many were read, and 0 at the end of the stream.
    fn read(&mut self, cx: &mut Context<'_>, bytes: &mut [u8]) -> Poll<io::Result<usize>> {
        let mut count = self.preamble.len().min(bytes.len());
        if count > 0 {
            bytes[..count].copy_from_slice(&self.preamble[..count]);
            self.preamble = self.preamble.split_off(count);
        } else if self.would_block || self.bytes_left == 0 {
            self.unfinished = !self.would_block;
            return Poll::Pending;
        } else {
            let capacity = bytes.len().min(self.bytes_left);
            let polled = self.transport.poll_read(cx, &mut bytes[..capacity]);
            self.would_block = polled.is_pending();
            count = ready!(polled)?;
            self.bytes_left -= count;
        }
        self.since_ns.get_or_insert(self.now_ns);
        Poll::Ready(Ok(count))
    }
}

impl hyper::rt::Read for HttpSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut buf: hyper::rt::ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        let mut scratch = [0; READ_BYTES];
        let capacity = scratch.len().min(buf.remaining());
        let count = ready!(self.0.borrow_mut().read(cx, &mut scratch[..capacity]))?;
        buf.put_slice(&scratch[..count]);
        Poll::Ready(Ok(()))
    }
}

impl hyper::rt::Write for HttpSocket {
    /// Buffers output; the task sends it at the end of its turn, and then wakes itself if some was
    /// refused here.
    fn poll_write(
        self: Pin<&mut Self>,
        _cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let state = &mut *self.0.borrow_mut();
        if state.unsent().len() >= SOCKET_OUTPUT_BYTES {
            state.refused = true;
            return Poll::Pending;
        }
        if state.output.is_empty() && bytes.len() >= LARGE_WRITE_BYTES {
            // A growing buffer would be copied repeatedly.
            state
                .output
                .reserve(limits::CHUNK_BYTES + 4 * LARGE_WRITE_BYTES);
        }
        state.output.extend_from_slice(bytes);
        state.written += bytes.len() as u64;
        Poll::Ready(Ok(bytes.len()))
    }

    /// Sends nothing: the task does at the end of its turn.
    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let state = &mut *self.0.borrow_mut();
        let sent = state.send(cx);
        state.refused |= sent.is_pending();
        ready!(sent)?;
        state.transport.poll_close_write(cx)
    }
}
