//! Sends the messages of one lane to another member, on the replica's worker.
//!
//! The worker's turn adds messages and writes them at once. A task continues when the socket was full,
//! and notices when the connection ends. Nothing here waits for the other member.

use super::link::{Link, Registration};
use super::stream::WorkerStream;
use crate::runtime::async_io::task::store_waker;
use crate::runtime::async_io::timer::WakeAfterPoll;
use quoin_node::messages::{PeerBody, PeerMessage};
use quoin_node::peer::member_frame::Lane;
use quoin_state::limits;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

/// Messages are encoded until they have this many bytes, so that the buffer never holds a whole backlog.
const WRITE_BYTES: usize = 256 * limits::KIB;

/// After this many bytes, other tasks run first.
const BYTES_PER_TURN: usize = limits::MIB;

/// Returns how long sending on a lane may make no progress before its connection is given up.
pub fn stall_limit(lane: Lane) -> Duration {
    Duration::from_millis(match lane {
        Lane::Urgent => limits::PEER_STALL_MS,
        Lane::Data => limits::PEER_DATA_STALL_MS,
    })
}

/// The messages that wait for one lane, and the connection that carries them.
pub struct Outbox {
    link: Arc<Link>,
    lane: Lane,
    queue: MessageQueue,
    connection: Option<Connection>,
    /// The waker of the task; `None` until that has run.
    task: Option<Waker>,
}

/// Messages in their order, within the bounds of a lane.
#[derive(Default)]
struct MessageQueue {
    messages: VecDeque<PeerMessage>,
    data_bytes: usize,
}

/// A connection to send on.
struct Connection {
    stream: WorkerStream,
    /// Frames, of which the socket has accepted the first `sent` bytes.
    frames: Vec<u8>,
    sent: usize,
    /// Present while the socket is full.
    stall: Option<Stall>,
    registration: Registration,
}

/// A wait for room in a socket.
struct Stall {
    /// When the other member must have received something.
    deadline: Instant,
    /// [`WorkerStream::delivered`] when that time was set.
    delivered: i64,
    timer: WakeAfterPoll,
}

impl Outbox {
    pub fn new(link: Arc<Link>, lane: Lane) -> Outbox {
        Outbox {
            link,
            lane,
            queue: MessageQueue::default(),
            connection: None,
            task: None,
        }
    }

    /// Adds a message, or drops it if too many are waiting. [`Outbox::flush`] must follow.
    pub fn push(&mut self, message: PeerMessage) {
        if self.queue.is_full() {
            self.link.metrics.failures.fetch_add(1, Ordering::Relaxed);
        } else {
            self.queue.push(message);
        }
    }

    /// Writes the waiting messages as far as the socket accepts them; the task does the rest.
    pub fn flush(&mut self) {
        if !self.queue.messages.is_empty()
            && let Some(task) = self.task.clone()
        {
            self.send(&mut Context::from_waker(&task));
        }
    }

    /// Removes the waiting messages, unless there is a connection for them.
    pub fn take_unsendable(&mut self) -> VecDeque<PeerMessage> {
        if self.connection.is_some() {
            return VecDeque::new();
        }
        let messages = std::mem::take(&mut self.queue).messages;
        let failures = &self.link.metrics.failures;
        failures.fetch_add(messages.len() as u64, Ordering::Relaxed);
        messages
    }

    /// Sends on this connection from now on. What the last one has not sent of its frames is lost.
    pub fn connect(&mut self, stream: WorkerStream, registration: Registration) {
        self.disconnect();
        self.connection = Some(Connection {
            stream,
            frames: Vec::new(),
            sent: 0,
            stall: None,
            registration,
        });
        // The urgent lane stands for both in the metrics and in the log.
        if self.lane == Lane::Urgent {
            self.link.metrics.set_connected(true);
            // Start scripts wait for etcd's words.
            crate::log_info!(
                "established TCP streaming connection with remote peer: connected to member {:x}",
                self.link.member()
            );
        }
        if let Some(task) = &self.task {
            task.wake_by_ref();
        }
    }

    /// Does the work of the task.
    pub fn poll(&mut self, cx: &mut Context<'_>) {
        store_waker(&mut self.task, cx.waker());
        let connection = self.connection.as_mut();
        if connection.is_some_and(|connection| connection.stream.poll_end(cx).is_ready()) {
            self.disconnect();
        }
        self.send(cx);
    }

    fn send(&mut self, cx: &mut Context<'_>) {
        if let Some(connection) = &mut self.connection
            && let Err(error) = connection.send(cx, &mut self.queue)
        {
            let member = self.link.member();
            crate::log_warn!("the connection to member {member:x} broke: {error}");
            self.disconnect();
        }
    }

    fn disconnect(&mut self) {
        self.connection = None;
        if self.lane == Lane::Urgent {
            self.link.metrics.set_connected(false);
        }
    }
}

impl MessageQueue {
    fn is_full(&self) -> bool {
        self.messages.len() >= limits::PEER_QUEUE_MESSAGES
            || self.data_bytes >= limits::PEER_QUEUE_BYTES
    }

    fn push(&mut self, message: PeerMessage) {
        self.data_bytes += message.body.data_bytes();
        self.messages.push_back(message);
    }

    fn pop(&mut self) -> Option<PeerMessage> {
        let message = self.messages.pop_front()?;
        self.data_bytes -= message.body.data_bytes();
        Some(message)
    }
}

impl Connection {
    /// Sends messages until the queue is empty, or arranges for the task to be woken.
    fn send(&mut self, cx: &mut Context<'_>, queue: &mut MessageQueue) -> io::Result<()> {
        let mut written = 0;
        while written < BYTES_PER_TURN {
            if self.sent == self.frames.len() {
                self.encode(queue);
            }
            if self.frames.is_empty() {
                return Ok(());
            }
            let Poll::Ready(count) = self.stream.poll_write(cx, &self.frames[self.sent..])? else {
                return self.check_stall(cx);
            };
            self.sent += count;
            self.stall = None;
            written += count;
            let sent_bytes = &self.registration.link.metrics.sent_bytes;
            sent_bytes.fetch_add(count as u64, Ordering::Relaxed);
        }
        cx.waker().wake_by_ref();
        Ok(())
    }

    /// Replaces the frames, which are sent, by those of the next messages.
    fn encode(&mut self, queue: &mut MessageQueue) {
        self.sent = 0;
        self.frames.clear();
        if queue.messages.is_empty() {
            // Returns the memory of a long message.
            self.frames.shrink_to(2 * WRITE_BYTES);
        }
        while self.frames.len() < WRITE_BYTES
            && let Some(message) = queue.pop()
        {
            if matches!(&message.body, PeerBody::Raft(message) if message.is_heartbeat()) {
                self.registration.link.metrics.heartbeat_sent();
            }
            message.encode(&mut self.frames);
        }
    }

    /// Fails if the socket is full, and the other member has received nothing for too long. On a slow
    /// link, a socket may stay full for longer than that although its bytes arrive.
    fn check_stall(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let is_waiting = |stall: &Stall| Instant::now() < stall.deadline;
        if !self.stream.is_full() || self.stall.as_ref().is_some_and(is_waiting) {
            return Ok(());
        }
        let delivered = self.stream.delivered()?;
        if (self.stall.as_ref()).is_some_and(|stall| delivered <= stall.delivered) {
            let why = "that member receives nothing";
            return Err(io::Error::new(ErrorKind::TimedOut, why));
        }
        let limit = stall_limit(self.registration.lane);
        let stall = self.stall.insert(Stall {
            deadline: Instant::now() + limit,
            delivered,
            timer: WakeAfterPoll::default(),
        });
        stall.timer.request(cx, limit);
        Ok(())
    }
}
