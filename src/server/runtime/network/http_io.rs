//! A socket as the HTTP codecs see it. Output is buffered and sent in one write per turn, and the
//! input of a turn is bounded, whatever the client sends.

pub mod in_flight;
mod output;

use crate::runtime::async_io::timer::sleep;
use crate::runtime::network::transport::Transport;
use output::OutputBuffer;
use quoin_etcd::frames::FrameInspector;
use quoin_state::limits;
use std::cell::RefCell;
use std::future::{Future as _, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The size of a read that completes a partial frame.
const HELD_READ_BYTES: usize = 4 * limits::KIB;

/// How long a client may take to read the last response.
const LINGER: Duration = Duration::from_millis(limits::CLOSE_DEADLINE_MS);
/// The size of a read whose data is discarded.
const LINGER_READ_BYTES: usize = 16 * limits::KIB;

thread_local! {
    /// The buffer for reads of a socket. That of the codec would have to be filled with zeros before
    /// each read, although most reads bring a few hundred bytes or none.
    static RECEIVED: RefCell<Vec<u8>> = RefCell::new(vec![0; limits::READ_BYTES_PER_TURN]);
}

/// What has become of a read of the socket.
#[derive(PartialEq, Eq)]
enum Input {
    /// The codec has received bytes, or the end of the stream.
    Passed,
    /// All bytes are withheld from the codec.
    Held,
}

struct State {
    transport: Transport,
    /// Input for the codec; it has read the first `early_used` bytes.
    early: Vec<u8>,
    early_used: usize,
    /// Received data that is withheld from the codec for now.
    held: Vec<u8>,
    /// Checks the received frames of an HTTP/2 connection.
    frames: Option<FrameInspector>,
    /// The bytes and frames that may still be read in this turn.
    bytes_left: usize,
    frames_left: usize,
    /// Whether the socket had no more data in this turn.
    would_block: bool,
    /// Whether the codec has to read again although the socket will not wake the task.
    unfinished: bool,
    /// For HTTP/2, the time since which the current frame has been incomplete. For HTTP/1.1, the
    /// time at which the first byte arrived that has not been processed yet.
    since_ns: Option<u64>,
    /// The number of frames that had begun at `since_ns`.
    frame_count: u64,
    now_ns: u64,
    output: OutputBuffer,
    /// Whether the full buffer has refused output of the codec since the last send.
    refused: bool,
}

/// The socket, shared by the codec, which reads and writes through it, and the connection's task.
#[derive(Clone)]
pub struct HttpSocket(Rc<RefCell<State>>);

impl HttpSocket {
    /// Creates the I/O of an HTTP/1.1 connection; `early` was already received from the socket.
    pub fn new(transport: Transport, early: Vec<u8>) -> HttpSocket {
        HttpSocket(Rc::new(RefCell::new(State {
            transport,
            early,
            early_used: 0,
            held: Vec::new(),
            frames: None,
            bytes_left: 0,
            frames_left: 0,
            would_block: false,
            unfinished: false,
            since_ns: None,
            frame_count: 0,
            now_ns: 0,
            output: OutputBuffer::default(),
            refused: false,
        })))
    }

    /// Creates the I/O of an HTTP/2 connection.
    pub fn new_http2(transport: Transport, early: Vec<u8>) -> HttpSocket {
        let io = HttpSocket::new(transport, Vec::new());
        let mut state = io.0.borrow_mut();
        state.held = early;
        state.frames = Some(FrameInspector::default());
        drop(state);
        io
    }

    /// Allows the codec to read the socket again, `capacity` bytes at most. If that is 0, the caller
    /// arranges for the task to be woken.
    pub fn begin_turn(&self, now_ns: u64, capacity: usize) {
        let state = &mut *self.0.borrow_mut();
        state.would_block = capacity == 0;
        state.unfinished = false;
        state.now_ns = now_ns;
        state.bytes_left = capacity.min(limits::READ_BYTES_PER_TURN);
        state.frames_left = limits::FRAMES_PER_TURN;
    }

    /// Lets the codec read at most this many frames in this turn.
    pub fn limit_frames(&self, frames: usize) {
        self.0.borrow_mut().frames_left = frames.min(limits::FRAMES_PER_TURN);
    }

    /// Whether the limits of this turn have kept the codec from reading on.
    pub fn is_unfinished(&self) -> bool {
        self.0.borrow().unfinished
    }

    /// Returns the time since which a frame, or the headers of a call, have been incomplete.
    pub fn unfinished_since(&self) -> Option<u64> {
        let state = &mut *self.0.borrow_mut();
        let frames = state.frames.as_ref()?;
        let amid = frames.has_partial_frame() || !state.held.is_empty();
        let frame_count = std::mem::replace(&mut state.frame_count, frames.frame_count());
        state.since_ns = match (amid, state.since_ns) {
            (false, _) => None,
            (true, Some(since_ns)) if frame_count == frames.frame_count() => Some(since_ns),
            (true, _) => Some(state.now_ns),
        };
        state.since_ns
    }

    /// For HTTP/1.1, returns when the first byte since [`HttpSocket::mark_processed`] arrived; `None`
    /// if none has.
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

    /// Whether the socket must accept data before more is written.
    pub fn is_full(&self) -> bool {
        self.0.borrow().output.is_full()
    }

    /// Whether the connection uses TLS.
    pub fn is_encrypted(&self) -> bool {
        self.0.borrow().transport.is_encrypted()
    }

    /// The number of bytes that wait for the socket.
    pub fn unsent(&self) -> usize {
        self.0.borrow().output.unsent().len()
    }

    /// The number of bytes that the codec has ever written, and how many of them the socket has
    /// accepted.
    pub fn passed(&self) -> (u64, u64) {
        self.0.borrow().output.passed()
    }

    /// Whether the client has received anything since the last call.
    pub fn has_read(&self) -> bool {
        self.0.borrow_mut().transport.has_read()
    }

    /// Whether the reply to a ping is held back; see [`OutputBuffer`].
    pub fn holds_pong(&self) -> bool {
        self.0.borrow().output.holds_pong()
    }

    /// Adds that reply to the output, at the latest when the codec has ended its frame.
    pub fn release_pong(&self) {
        self.0.borrow_mut().output.release_pong();
    }

    /// Sends the buffered output; ready when all of it is sent.
    pub fn send(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let state = &mut *self.0.borrow_mut();
        let sent = state.send(cx);
        // Once the socket has accepted everything, it no longer wakes the task. The codec still has
        // the output that was refused, so the task wakes itself.
        if sent.is_ready() && std::mem::take(&mut state.refused) {
            cx.waker().wake_by_ref();
        }
        sent
    }
}

impl State {
    fn send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.output.unsent().is_empty() {
            match self.transport.poll_write(cx, self.output.unsent()) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Ready(Ok(0)) => {
                    return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
                }
                Poll::Ready(Ok(count)) => self.output.sent(count),
            }
        }
        self.output.clear();
        Poll::Ready(Ok(()))
    }

    /// Reads more data to complete the held frame.
    fn read_held(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let begin = self.held.len();
        let capacity = HELD_READ_BYTES.min(self.bytes_left);
        self.held.resize(begin + capacity, 0);
        let polled = self.transport.poll_read(cx, &mut self.held[begin..]);
        let count = match &polled {
            Poll::Ready(Ok(count)) => *count,
            Poll::Ready(Err(_)) | Poll::Pending => 0,
        };
        self.held.truncate(begin + count);
        self.bytes_left -= count;
        self.would_block = polled.is_pending();
        match polled {
            Poll::Pending => Poll::Pending,
            Poll::Ready(Err(error)) => Poll::Ready(Err(error)),
            Poll::Ready(Ok(0)) => {
                // The codec must see the partial frame at the end of the stream.
                self.frames = None;
                self.early = std::mem::take(&mut self.held);
                Poll::Ready(Ok(()))
            }
            Poll::Ready(Ok(_)) => Poll::Ready(Ok(())),
        }
    }

    /// Gives the codec more input.
    fn read(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        loop {
            let early = &self.early[self.early_used..];
            if !early.is_empty() {
                let count = early.len().min(buf.remaining());
                buf.put_slice(&early[..count]);
                self.since_ns.get_or_insert(self.now_ns);
                self.early_used += count;
                if self.early_used == self.early.len() {
                    self.early = Vec::new();
                    self.early_used = 0;
                }
                return Poll::Ready(Ok(()));
            }
            if let Some(frames) = &mut self.frames
                && !self.held.is_empty()
            {
                let pass = |bytes: &[u8]| self.early.extend_from_slice(bytes);
                let count = frames.inspect(&self.held, &mut self.frames_left, pass);
                if count > 0 {
                    self.held = self.held.split_off(count);
                    continue;
                }
            }
            let enough = self.bytes_left == 0 || self.frames_left == 0;
            let more = !self.would_block || (self.frames_left == 0 && !self.held.is_empty());
            if enough && more {
                self.unfinished = true;
                return Poll::Pending;
            }
            if self.would_block {
                return Poll::Pending;
            }
            if !self.held.is_empty() {
                match self.read_held(cx) {
                    Poll::Ready(Ok(())) => continue,
                    other => return other,
                }
            }
            let read = RECEIVED.with_borrow_mut(|received| self.read_socket(cx, received, buf));
            if ready!(read)? == Input::Passed {
                return Poll::Ready(Ok(()));
            }
        }
    }

    /// Reads the socket once, into `received`, and passes to the codec what it may see.
    fn read_socket(
        &mut self,
        cx: &mut Context<'_>,
        received: &mut [u8],
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<Input>> {
        let capacity = received.len().min(buf.remaining()).min(self.bytes_left);
        let polled = self.transport.poll_read(cx, &mut received[..capacity]);
        self.would_block = polled.is_pending();
        let count = ready!(polled)?;
        self.bytes_left -= count;
        let (received, filled) = (&received[..count], buf.filled().len());
        if let Some(frames) = &mut self.frames {
            let used = frames.inspect(received, &mut self.frames_left, |bytes| {
                // A header block may grow.
                let (now, later) = bytes.split_at(bytes.len().min(buf.remaining()));
                buf.put_slice(now);
                self.early.extend_from_slice(later);
            });
            self.held.extend_from_slice(&received[used..]);
        } else {
            self.since_ns.get_or_insert(self.now_ns);
            buf.put_slice(received);
        }
        if buf.filled().len() == filled && count > 0 {
            Poll::Ready(Ok(Input::Held))
        } else {
            Poll::Ready(Ok(Input::Passed))
        }
    }
}

impl AsyncRead for HttpSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.0.borrow_mut().read(cx, buf)
    }
}

impl AsyncWrite for HttpSocket {
    /// Buffers output; the task sends it at the end of its turn, and then wakes itself if some was
    /// refused here.
    fn poll_write(
        self: Pin<&mut Self>,
        _cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let state = &mut *self.0.borrow_mut();
        if state.output.is_full() {
            state.refused = true;
            return Poll::Pending;
        }
        state.output.push(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    /// Sends nothing: the task does at the end of its turn. The HTTP/2 codec calls this only after
    /// complete frames.
    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let state = &mut *self.0.borrow_mut();
        if state.frames.is_some() {
            state.output.end_frames();
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let state = &mut *self.0.borrow_mut();
        state.output.release_pong();
        match state.send(cx) {
            Poll::Ready(Ok(())) => state.transport.poll_close_write(cx),
            Poll::Pending => {
                state.refused = true;
                Poll::Pending
            }
            failed => failed,
        }
    }
}

impl hyper::rt::Read for HttpSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut buf: hyper::rt::ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        let mut scratch = [0; 8 * limits::KIB];
        let count = scratch.len().min(buf.remaining());
        let mut read = ReadBuf::new(&mut scratch[..count]);
        let polled = AsyncRead::poll_read(self, cx, &mut read);
        buf.put_slice(read.filled());
        polled
    }
}

impl hyper::rt::Write for HttpSocket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        AsyncWrite::poll_write(self, cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_flush(self, cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_shutdown(self, cx)
    }
}
