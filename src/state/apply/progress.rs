//! The progress of commands that take more than one turn, such as a delete of a million keys.

use super::atomic::{ClaimCursors, Decisions};
use super::response_limit::ResponseLimit;
use super::txn::PausedPath;
use crate::command::CommandKind;
use quoin_protocol::api::{DeleteRangeResponse, Response};
use quoin_storage::mvcc::{Meta, Revision, WriteTxn};
use quoin_storage::tree::TreeWrite;

/// Copying or decompressing this many bytes costs as much as deleting a key, which is one step.
pub const BYTES_PER_STEP: usize = 4096;

/// Visiting this many keys costs as much as deleting one.
pub(super) const READS_PER_STEP: u64 = 8;

/// Subtracts the cost of copying or decompressing `bytes` bytes from the steps that are left in this turn.
#[inline]
pub(super) fn charge_copy(steps: &mut u64, bytes: usize) {
    *steps = steps.saturating_sub((bytes / BYTES_PER_STEP) as u64);
}

/// Whether a list of entries, commands or operations has run to its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Completion {
    Complete,
    /// The rest runs in the next turn.
    Paused,
}

/// What one call of [`execute`](super::execute()) leaves for the next. It must be dropped together with a
/// transaction of the tree that is not committed.
#[derive(Debug, Default)]
pub struct ExecutionState {
    /// The progress of a command that needs another turn.
    pub(super) unfinished: Option<Box<CommandProgress>>,
    pub(super) cursors: ClaimCursors,
}

/// The progress of a command. Its changes so far are in the open transaction of the tree.
#[derive(Debug)]
pub struct CommandProgress {
    pub(super) kind: CommandKind,
    /// The position of the command's next change, if it was suspended within a revision.
    pub(super) next: Option<Revision>,
    pub(super) response_limit: ResponseLimit,
    /// The branches that a transaction takes.
    pub(super) path: Option<PausedPath>,
    /// What the command's adds and claims have yet to write.
    pub(super) decisions: Option<Box<Decisions>>,
    /// The responses to the completed operations of a transaction, in order.
    pub(super) done: Vec<Response>,
    /// The interval delete in progress: the key at which it continues, and the response so far.
    pub(super) deletion: Option<(Vec<u8>, DeleteRangeResponse)>,
    /// The number of leases that the command has ended.
    pub(super) leases_ended: usize,
    /// What the command deletes first in its next turn.
    pub(super) remaining: Option<Box<RemainingKeys>>,
}

/// The keys that a suspended command has yet to delete.
#[derive(Debug)]
pub enum RemainingKeys {
    /// The rest of an interval.
    Interval {
        /// The next key.
        from: Vec<u8>,
        /// As in the request.
        range_end: Vec<u8>,
        /// Whether the values are read.
        with_values: bool,
    },
    /// The rest of the keys of a lease.
    Lease {
        /// The lease.
        id: i64,
        /// The next key.
        from: Vec<u8>,
    },
}

impl CommandProgress {
    #[inline]
    pub(super) fn new(kind: CommandKind, response_limit: ResponseLimit) -> CommandProgress {
        CommandProgress {
            kind,
            next: None,
            response_limit,
            path: None,
            decisions: None,
            done: Vec::new(),
            deletion: None,
            leases_ended: 0,
            remaining: None,
        }
    }

    /// Returns the revision that the command is writing, or begins its next one.
    pub(super) fn begin_or_resume<'t, T: TreeWrite>(
        &mut self,
        tree: &'t mut T,
        meta: &'t mut Meta,
    ) -> WriteTxn<'t, T> {
        match self.next.take() {
            Some(next) => WriteTxn::resume(tree, meta, next),
            None => WriteTxn::begin(tree, meta),
        }
    }
}

/// The state of a command after a turn.
#[derive(Debug)]
pub(super) enum CommandStatus {
    /// Complete, and the response has only a header; see `OutcomeKind::HeaderOnly`.
    HeaderOnly,
    /// Complete, with a response.
    Responded(Box<Response>),
    /// To be continued in the next turn.
    Paused,
}

impl CommandStatus {
    #[inline]
    pub fn responded(response: Response) -> CommandStatus {
        CommandStatus::Responded(Box::new(response))
    }
}

impl From<Option<Response>> for CommandStatus {
    /// `None` stands for a command that needs another turn.
    fn from(response: Option<Response>) -> CommandStatus {
        response.map_or(CommandStatus::Paused, CommandStatus::responded)
    }
}
