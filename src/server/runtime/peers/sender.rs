//! A connection on which this member sends, on the replica's worker. It writes frames, and reads the
//! receipts for them.

use super::bulk_write::BulkWrite;
use super::link::{OpenConnection, Registration};
use super::message_queue::MessageQueue;
use super::partial_frame::PartialFrame;
use super::stream::WorkerStream;
use crate::runtime::async_io::oneshot;
use crate::runtime::machine::pool::Pool;
use quoin_replica::peer::frame::{Frame, Signal};
use quoin_replica::peer::liveness::{LaneSilence, LaneTimes, SenderAction, SendingEnd};
use quoin_replica::peer::message::PeerBody;
use quoin_state::limits;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

/// Messages are encoded until they have this many bytes, so that the buffer never holds a whole backlog.
const WRITE_BYTES: usize = 256 * limits::KIB;

/// Messages go to a thread of the pool only if they have this many bytes. The worker writes fewer
/// itself, because that costs it hardly more than waking a thread.
const BULK_BYTES_MIN: usize = 16 * limits::KIB;

/// After this many bytes, other tasks run first.
const BYTES_PER_TURN: usize = limits::MIB;

/// After this many reads, other tasks run first. Two usually suffice: the first finds a receipt,
/// and the second finds that there is no other.
const READS_PER_TURN: usize = 2;

pub struct LaneSender {
    stream: WorkerStream,
    /// Frames, of which the socket has accepted the first `sent` bytes.
    frames: Vec<u8>,
    sent: usize,
    /// Present while another thread has the stream and the frames.
    bulk_write: Option<oneshot::Receiver<BulkWrite>>,
    /// Whether [`LaneSender::receive`] has found the stream lent.
    is_read_due: bool,
    end: SendingEnd,
    is_probe_due: bool,
    receipt: PartialFrame,
    /// Whether a receipt has arrived since the last review.
    has_receipt: bool,
    registration: Registration,
}

impl LaneSender {
    /// Takes over a connection. `own` are the times of this member.
    pub fn new(opened: OpenConnection, own: LaneTimes) -> io::Result<LaneSender> {
        let agreed = opened.agreed_times(own);
        Ok(LaneSender {
            stream: opened.stream.bind()?,
            frames: Vec::new(),
            sent: 0,
            bulk_write: None,
            is_read_due: false,
            end: SendingEnd::new(agreed),
            is_probe_due: false,
            receipt: PartialFrame::default(),
            has_receipt: false,
            registration: opened.registration,
        })
    }

    /// Sends the messages of the queue until there are no more, or arranges for the task to be
    /// woken.
    pub fn send(
        &mut self,
        cx: &mut Context<'_>,
        queue: &mut MessageQueue,
        pool: Option<&Pool>,
    ) -> io::Result<()> {
        if self.poll_bulk_write(cx)?.is_pending() {
            return Ok(());
        }
        // The task has tried to read receipts while the stream was lent, so they are read now,
        // before it is lent again. Otherwise a busy lane could be lent at every such attempt, and
        // would be given up as silent.
        if self.is_read_due {
            self.receive(cx)?;
        }
        let mut written = 0;
        while written < BYTES_PER_TURN {
            if self.sent == self.frames.len() {
                self.begin_frames();
                if pool.is_some_and(|pool| self.try_bulk_write(cx, queue, pool)) {
                    // With a backlog, the task has to continue as soon as that write ends.
                    if !queue.is_empty() {
                        cx.waker().wake_by_ref();
                    }
                    return Ok(());
                }
                self.encode(queue);
            }
            if self.frames.is_empty() {
                // Everything is sent. A long message may have grown the buffer, so its excess
                // capacity is freed.
                self.frames.shrink_to(2 * WRITE_BYTES);
                return Ok(());
            }
            let Poll::Ready(count) = self.stream.poll_write(cx, &self.frames[self.sent..])? else {
                return Ok(());
            };
            self.count_sent(count);
            written += count;
        }
        cx.waker().wake_by_ref();
        Ok(())
    }

    fn count_sent(&mut self, bytes: usize) {
        self.sent += bytes;
        let sent_bytes = &self.registration.link.metrics.sent_bytes;
        sent_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Leaves the next messages to a thread of the pool, if that pays; returns whether it did.
    fn try_bulk_write(&mut self, cx: &Context<'_>, queue: &mut MessageQueue, pool: &Pool) -> bool {
        if queue.data_bytes() < BULK_BYTES_MIN {
            return false;
        }
        // Lending duplicates the socket, which fails if no file descriptor is free. The worker then
        // writes the messages itself.
        let Ok(stream) = self.stream.lend() else {
            return false;
        };
        let frames = std::mem::take(&mut self.frames);
        let messages = queue.pop_bytes(BYTES_PER_TURN);
        self.bulk_write = Some(BulkWrite::begin(
            pool,
            stream,
            frames,
            messages,
            cx.waker().clone(),
        ));
        true
    }

    /// Waits until no other thread has the stream.
    fn poll_bulk_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(result) = &mut self.bulk_write {
            let write = ready!(Pin::new(result).poll(cx)).expect("a pool runs every job");
            self.bulk_write = None;
            self.stream.take_back(write.stream);
            self.frames = write.frames;
            self.count_sent(write.sent?);
        }
        Poll::Ready(Ok(()))
    }

    /// Drops the frames, which are sent, and begins the next ones.
    fn begin_frames(&mut self) {
        self.sent = 0;
        self.frames.clear();
        if std::mem::take(&mut self.is_probe_due) {
            Signal::Probe.encode(&mut self.frames);
        }
    }

    /// Adds the next messages to the frames.
    fn encode(&mut self, queue: &mut MessageQueue) {
        while self.frames.len() < WRITE_BYTES
            && let Some(message) = queue.pop()
        {
            if matches!(&message.body, PeerBody::Raft(message) if message.is_heartbeat()) {
                self.registration.link.metrics.heartbeat_sent();
            }
            message.encode(&mut self.frames);
        }
    }

    /// Reads the receipts that have arrived. Fails if the connection has ended, which a write would not
    /// show: the first write to a closed connection succeeds, and its messages are lost.
    pub fn receive(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        self.is_read_due = self.poll_bulk_write(cx)?.is_pending();
        if self.is_read_due {
            return Ok(());
        }
        for _ in 0..READS_PER_TURN {
            let Poll::Ready(mut bytes) = self.stream.poll_read(cx)? else {
                return Ok(());
            };
            let received_bytes = &self.registration.link.metrics.received_bytes;
            received_bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
            while let Some(frame) = self.receipt.extend(&mut bytes).transpose() {
                let Ok(Frame::Signal(Signal::Receipt)) = frame else {
                    return Err(io::Error::other(
                        "that member has sent something other than a receipt",
                    ));
                };
                self.has_receipt = true;
            }
        }
        cx.waker().wake_by_ref();
        Ok(())
    }

    /// Records that time has passed; [`LaneSender::send`] must follow. Fails if the connection is silent.
    /// `silence` learns of the receipts, too.
    pub fn review(&mut self, passed_ns: u64, silence: &mut LaneSilence) -> io::Result<()> {
        if std::mem::take(&mut self.has_receipt) {
            self.end.receipt_arrived();
            silence.receipt_arrived();
        }
        match self.end.review(passed_ns) {
            None => {}
            Some(SenderAction::Probe) => self.is_probe_due = true,
            Some(SenderAction::GiveUp) => {
                let Registration { link, lane, .. } = &self.registration;
                link.prefer_next_url(*lane);
                self.stream.discard_unsent()?;
                let why =
                    "that member receives nothing (quoin explain 'A link between members fails')";
                return Err(io::Error::new(ErrorKind::TimedOut, why));
            }
        }
        Ok(())
    }
}
