//! Holds back the writes of heavy writers before they enter a batch.
//!
//! They have been accepted, so the reads and renewals of the same connection pass them. The commands of a connection
//! stay in order, and connections take turns. The budgets for unanswered requests bound the queue.

mod pace;

use crate::front::connections::clients::Client;
use crate::front::fair_queue::FairQueue;
use crate::front::ids::ConnectionId;
use crate::propose::waiters::WaiterId;
use pace::WritePace;
use quoin_state::command::CommandKind;
use quoin_state::limits;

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
#[derive(Debug, Default)]
pub struct WriteQueue {
    /// Each with the time of its arrival.
    writes: FairQueue<(u64, QueuedWrite)>,
    pace: WritePace,
}

impl WriteQueue {
    /// Sets the least average time between two writes.
    pub fn set_pace(&mut self, gap_ns: Option<u64>) {
        self.pace.set(gap_ns);
    }

    /// Decides the path of a client's new write.
    #[inline]
    pub fn admit(&mut self, client: &mut Client<'_>, bytes: usize) -> WritePath {
        let now_ns = client.shared.now_ns;
        let recent = &mut client.connection.recent_writes;
        let is_limited = self.pace.applies_to(recent, bytes, now_ns);
        let waits = is_limited && !(self.writes.is_empty() && self.is_open(now_ns));
        if waits || self.has_writes_of(client.id) {
            return WritePath::Queued;
        }
        self.pace.charge(now_ns);
        WritePath::Direct
    }

    fn is_open(&self, now_ns: u64) -> bool {
        self.pace.closed_until(now_ns).is_none()
    }

    #[inline]
    pub fn has_writes_of(&self, connection: ConnectionId) -> bool {
        self.writes.contains(connection)
    }

    pub fn push(&mut self, connection: ConnectionId, since_ns: u64, write: QueuedWrite) {
        self.writes.push(connection, (since_ns, write));
    }

    /// Returns whether the next write may leave.
    pub fn is_due(&self, now_ns: u64) -> bool {
        self.writes.peek().is_some_and(|(since_ns, _)| {
            self.is_open(now_ns) || now_ns >= since_ns + limits::WRITE_QUEUE_MS * 1_000_000
        })
    }

    /// Takes the next write, even if it is not due.
    pub fn pop(&mut self, now_ns: u64) -> Option<QueuedWrite> {
        let (_, write) = self.writes.pop()?;
        self.pace.charge(now_ns);
        Some(write)
    }

    /// Returns until when writes wait for the pace, if any do.
    pub fn paced_until(&self, now_ns: u64) -> Option<u64> {
        self.writes.peek()?;
        self.pace.closed_until(now_ns)
    }
}
