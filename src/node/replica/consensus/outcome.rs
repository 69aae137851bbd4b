//! What consensus reports to its caller.

use super::entry::AppendRequest;
use super::message_check::RaftMessage;
use crate::barrier_queue::ReadContext;
use bytes::Bytes;
use std::collections::VecDeque;

/// A committed entry, to be applied.
#[derive(Debug, Clone)]
pub struct Committed {
    /// The entry's index in the log.
    pub index: u64,
    /// The entry's term.
    pub term: u64,
    /// The entry's content.
    pub data: CommittedData,
}

/// The content of a committed entry.
#[derive(Debug, Clone)]
pub enum CommittedData {
    /// Nothing: a refused configuration change, or the first entry of a term without an id.
    Empty,
    /// A batch of commands.
    Batch(Bytes),
    /// A change of the membership, to be passed to [`super::RaftCore::apply_change`].
    Change(Bytes),
}

/// A read-index request that the quorum has confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadConfirmed {
    /// The context of the request.
    pub context: ReadContext,
    /// The index that must be applied before the reads are served.
    pub index: u64,
}

/// Why a proposal was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProposeError {
    /// This member is not the leader, or is transferring leadership.
    NotLeader,
    /// Too many bytes are proposed and not yet committed.
    TooManyUncommitted,
    /// Another change of the membership is in progress, or this change is currently impossible.
    ChangeRefused,
}

/// The outputs of [`super::RaftCore`]. It appends to these fields, and the caller empties them.
#[derive(Debug, Default)]
pub struct RaftOutput {
    /// Writes to be made durable, in this order.
    pub appends: Vec<AppendRequest>,
    /// Entries to be applied, in this order.
    pub committed: VecDeque<Committed>,
    /// Messages to be sent now.
    pub messages: Vec<RaftMessage>,
    /// Confirmed reads.
    pub reads: Vec<ReadConfirmed>,
}
