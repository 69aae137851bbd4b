//! A write of a session, in the states that docs/reference/protocol.md names.

use super::calls::Waiter;
use super::late_reply::LateReply;
use quoin_protocol::wire::Ticket;
use std::sync::Arc;
use std::time::Instant;

/// What is needed to send a write.
pub struct Write {
    /// Grows with each call, and stays when the write is sent again.
    pub key: u64,
    pub frame: Vec<u8>,
    pub deadline: Instant,
    /// False for a physical compaction.
    pub may_have_ticket: bool,
    pub needs_atomic_ops: bool,
    /// How often it was refused for lack of a valid token.
    pub logins: u32,
}

/// A write that has no ticket, and has had no effect.
pub struct QueuedWrite<W> {
    pub write: Write,
    pub waiter: W,
}

impl<W: Waiter> QueuedWrite<W> {
    pub fn is_awaited(&self, now: Instant) -> bool {
        now < self.write.deadline && !self.waiter.is_abandoned()
    }
}

/// A write that has a ticket.
pub struct Attempt<W> {
    pub write: Write,
    pub ticket: Ticket,
    pub state: AttemptState,
    pub caller: Caller<W>,
}

/// What the client knows about an attempt.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum AttemptState {
    /// It is in this batch of the session's connection, and has no reply.
    Sent { batch: u64 },
    /// It may have taken effect. A session request decides that.
    InDoubt,
    /// It has had no effect.
    Rejected,
}

/// Who gets the result of an attempt.
pub enum Caller<W> {
    /// Only the session can deliver the result.
    Waiting(W),
    /// A connection that the client has left can deliver it, too.
    AlsoOnOldConnection(Arc<LateReply<W>>),
}

impl<W: Waiter> Caller<W> {
    /// Returns the waiter, unless an old connection has given it the result.
    pub fn into_waiter(self) -> Option<W> {
        match self {
            Caller::Waiting(waiter) => Some(waiter),
            Caller::AlsoOnOldConnection(late) => late.take_waiter(),
        }
    }
}

impl<W> Attempt<W> {
    pub fn is_sent(&self) -> bool {
        matches!(self.state, AttemptState::Sent { .. })
    }
}

impl<W: Waiter> Attempt<W> {
    pub fn is_awaited(&self, now: Instant) -> bool {
        match &self.caller {
            Caller::Waiting(waiter) => now < self.write.deadline && !waiter.is_abandoned(),
            Caller::AlsoOnOldConnection(late) => late.is_awaited(now),
        }
    }
}

/// What has become of a request whose caller gives up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// It has had none, and will have none.
    None,
    Unknown,
    /// It has taken effect, but its result has not arrived.
    Applied,
}
