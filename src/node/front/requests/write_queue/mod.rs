//! Holds back the writes of heavy writers before they enter a batch: for watches (`pace`), and for light
//! writers (`pipeline_limit`).
//!
//! They have been accepted, so the reads and renewals of the same connection pass them. The commands of a connection
//! stay in order, and connections take turns. The budgets for unanswered requests bound the queue.

mod pace;
mod pipeline_limit;

use crate::front::connections::clients::Client;
use crate::front::fair_queue::FairQueue;
use crate::front::ids::ConnectionId;
use crate::front::write_window::WriteWindow;
use crate::messages::Replies;
use crate::propose::waiters::WaiterId;
use pace::WritePace;
use pipeline_limit::PipelineLimit;
use quoin_state::command::CommandKind;
use quoin_state::limits;
use std::sync::Arc;

/// A connection with more unanswered requests than this pipelines them.
const PIPELINE_DEPTH: usize = 8;
/// This many writes of a connection leave together, so that their responses share a system call.
const RUN_WRITES: usize = 32;

/// A command that is not in a batch yet.
#[derive(Debug)]
pub struct QueuedWrite {
    pub waiter: WaiterId,
    pub envelope: Vec<u8>,
    pub kind: CommandKind,
    pub body: Vec<u8>,
    pub may_change_much: bool,
}

/// How a client's write reaches its batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WritePath {
    Direct,
    Queued,
}

/// See the module.
#[derive(Debug)]
pub struct WriteQueue {
    /// Each with the time of its arrival.
    writes: FairQueue<(u64, QueuedWrite)>,
    queued: usize,
    /// The admitted writes that have not ended, including the queued ones.
    unanswered: usize,
    pace: WritePace,
    pipeline_limit: PipelineLimit,
    window: Arc<WriteWindow>,
}

impl WriteQueue {
    pub fn new(window: Arc<WriteWindow>) -> WriteQueue {
        WriteQueue {
            writes: FairQueue::with_runs_of(RUN_WRITES),
            queued: 0,
            unanswered: 0,
            pace: WritePace::default(),
            pipeline_limit: PipelineLimit::default(),
            window,
        }
    }

    /// Sets the least average time between two writes.
    pub fn set_pace(&mut self, gap_ns: Option<u64>) {
        self.pace.set(gap_ns);
    }

    /// Decides the path of a client's new write.
    #[inline]
    pub fn admit(&mut self, client: &mut Client<'_>, bytes: usize) -> WritePath {
        let now_ns = client.shared.now_ns;
        let connection = &mut *client.connection;
        let pipelines = connection.in_flight.len() > PIPELINE_DEPTH;
        if pipelines {
            connection.account.mark_heavy(now_ns);
        } else if connection.account.was_light() {
            self.window.note_light_writer(now_ns);
        }
        let is_limited = self
            .pace
            .applies_to(&mut connection.recent_writes, bytes, now_ns)
            || pipelines && self.pipeline_limit.is_on();
        let waits = is_limited && !(self.writes.is_empty() && self.is_open(now_ns));
        self.unanswered += 1;
        if waits || self.has_writes_of(client.id) {
            return WritePath::Queued;
        }
        if is_limited {
            self.charge(now_ns);
        }
        WritePath::Direct
    }

    fn is_open(&self, now_ns: u64) -> bool {
        self.pace.closed_until(now_ns).is_none() && self.pipeline_limit.allows(self.proposed())
    }

    /// Returns the number of writes that wait for the replica, or a few less if other commands are queued.
    fn proposed(&self) -> usize {
        self.unanswered.saturating_sub(self.queued)
    }

    /// Returns whether a light client of any front has written recently.
    pub fn has_light_writer(&self, now_ns: u64) -> bool {
        self.window.has_light_writer(now_ns)
    }

    /// Learns from replies whether writes queue at the replica.
    pub fn observe(&mut self, replies: &Replies, now_ns: u64) {
        if self.has_light_writer(now_ns) {
            self.pipeline_limit.adjust(replies, self.proposed());
        } else {
            self.pipeline_limit.lift();
        }
    }

    /// Records that an admitted write is answered, or has expired.
    #[inline]
    pub fn end_write(&mut self) {
        self.unanswered -= 1;
    }

    #[inline]
    pub fn has_writes_of(&self, connection: ConnectionId) -> bool {
        self.writes.contains(connection)
    }

    pub fn push(&mut self, connection: ConnectionId, since_ns: u64, write: QueuedWrite) {
        self.writes.push(connection, (since_ns, write));
        self.queued += 1;
    }

    /// Returns whether the next write may leave.
    pub fn is_due(&self, now_ns: u64) -> bool {
        self.writes.peek().is_some_and(|(since_ns, _)| {
            self.is_open(now_ns) || now_ns >= since_ns + limits::WRITE_QUEUE_MS * 1_000_000
        })
    }

    /// Takes the next write, if it is due.
    pub fn pop(&mut self, now_ns: u64) -> Option<QueuedWrite> {
        if !self.is_due(now_ns) {
            return None;
        }
        let (_, write) = self.writes.pop()?;
        self.queued -= 1;
        self.charge(now_ns);
        Some(write)
    }

    fn charge(&mut self, now_ns: u64) {
        self.pace.charge(now_ns);
        self.pipeline_limit.charge();
    }

    /// Takes all writes of a connection, due or not.
    pub fn remove(&mut self, connection: ConnectionId) -> Vec<QueuedWrite> {
        let writes = self.writes.remove(connection);
        self.queued -= writes.len();
        writes.into_iter().map(|(_, write)| write).collect()
    }

    /// Returns until when writes wait for the pace, if any do.
    pub fn paced_until(&self, now_ns: u64) -> Option<u64> {
        self.writes.peek()?;
        self.pace.closed_until(now_ns)
    }
}
