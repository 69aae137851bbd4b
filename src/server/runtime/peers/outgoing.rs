//! Sends the messages of one lane to another member, on the replica's worker.
//!
//! The worker's turn adds messages and writes them at once. A task continues when the socket was full,
//! and notices when the connection ends. The worker's ticks notice when it is silent. Nothing here waits
//! for the other member.

use super::link::Link;
use super::message_queue::MessageQueue;
use super::sender::LaneSender;
use crate::runtime::async_io::task::store_waker;
use crate::runtime::machine::pool::Pool;
use quoin_replica::peer::liveness::{LaneSilence, LaneTimes};
use quoin_replica::peer::member_frame::Lane;
use quoin_replica::peer::message::PeerMessage;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Waker};

/// The messages that wait for one lane, and the connection that carries them.
pub struct Outbox {
    link: Arc<Link>,
    lane: Lane,
    queue: MessageQueue,
    connection: Option<LaneSender>,
    silence: LaneSilence,
    /// The pool that the last [`Outbox::flush`] chose for long messages. The task uses it, too,
    /// when it sends the rest.
    pool: Option<Arc<Pool>>,
    /// The waker of the task; `None` until that has run.
    task: Option<Waker>,
}

impl Outbox {
    pub fn new(link: Arc<Link>, lane: Lane, times: LaneTimes) -> Outbox {
        Outbox {
            link,
            lane,
            queue: MessageQueue::default(),
            connection: None,
            silence: LaneSilence::new(times),
            pool: None,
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

    /// Writes the waiting messages as far as the socket accepts them; the task does the rest. With a `pool`, long messages
    /// of the lane *data* are left to its threads.
    pub fn flush(&mut self, pool: Option<&Arc<Pool>>) {
        if !self.queue.is_empty() {
            self.pool = pool.filter(|_| self.lane == Lane::Data).cloned();
            self.send_now();
        }
    }

    /// Removes the waiting messages, unless there is a connection for them.
    pub fn take_unsendable(&mut self) -> VecDeque<PeerMessage> {
        if self.connection.is_some() {
            return VecDeque::new();
        }
        let messages = self.queue.pop_all();
        let failures = &self.link.metrics.failures;
        failures.fetch_add(messages.len() as u64, Ordering::Relaxed);
        messages
    }

    /// Sends on this connection from now on. What the previous connection has not delivered is
    /// lost, so the replica repeats its forwarded writes and member calls, in their order. Those
    /// that still wait here are dropped: they would overtake the copies of earlier ones, which the
    /// leader would then ignore.
    pub fn connect(&mut self, connection: LaneSender) {
        self.disconnect();
        self.connection = Some(connection);
        for message in self.queue.pop_all() {
            if !message.body.is_repeated_in_order() {
                self.queue.push(message);
            }
        }
        // The urgent lane stands for both in the metrics and in the log.
        if self.lane == Lane::Urgent {
            self.link.metrics.set_connected(true);
            // This line begins with etcd's words, because start scripts that were written for etcd
            // wait for them.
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
        if let Some(connection) = &mut self.connection
            && connection.receive(cx).is_err()
        {
            // The end of the connection is not logged here. The dialler opens a new one, and logs a
            // warning if that fails.
            self.disconnect();
        }
        self.send(cx);
    }

    /// Records that time has passed: probes the connection, or gives it up. Returns whether the lane is
    /// silent, if that has changed.
    pub fn review(&mut self, passed_ns: u64) -> Option<bool> {
        if let Some(connection) = &mut self.connection {
            match connection.review(passed_ns, &mut self.silence) {
                Ok(()) => self.send_now(),
                Err(error) => self.fail(&error),
            }
        }
        self.silence.review(passed_ns)
    }

    fn send_now(&mut self) {
        if let Some(task) = self.task.clone() {
            self.send(&mut Context::from_waker(&task));
        }
    }

    fn send(&mut self, cx: &mut Context<'_>) {
        if let Some(connection) = &mut self.connection
            && let Err(error) = connection.send(cx, &mut self.queue, self.pool.as_deref())
        {
            self.fail(&error);
        }
    }

    fn fail(&mut self, error: &io::Error) {
        let member = self.link.member();
        crate::log_warn!("the connection to member {member:x} broke: {error}");
        self.disconnect();
    }

    fn disconnect(&mut self) {
        self.connection = None;
        if self.lane == Lane::Urgent {
            self.link.metrics.set_connected(false);
        }
    }
}
