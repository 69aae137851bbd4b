//! The messages between the fronts and the replica, and the other inputs of a front.

mod front_id;
mod leases;

use crate::waiters::WaiterId;
use crate::watch_filter::WatchFilter;
use quoin_etcd::cluster::{MemberRefusal, MemberRequest};
use quoin_protocol::api::{AuthError, Error};
use quoin_state::apply::Outcome;
use quoin_state::command::EncodedBatch;
use std::sync::Arc;

pub use self::front_id::FrontId;
pub use self::leases::{
    LeaseDeadline, LeaseRequests, LeaseResponses, LeaseTtlReply, LeaseTtlRequest, Renewal,
    RenewalReply,
};

/// A message from a front to the replica.
#[derive(Debug)]
pub enum FrontMessage {
    /// The writes that a front has collected; they become one log entry.
    Propose(EncodedBatch),
    /// Writes for which nobody waits any more. Those that are not proposed yet are refused with
    /// [`Error::Cancelled`]; the others are answered as usual, but not repeated if they are lost.
    Withdraw {
        /// The front that sent the writes.
        front: FrontId,
        /// The waiters of the writes; the front may already have removed them.
        waiters: Vec<WaiterId>,
    },
    /// A request for a read barrier. [`FrontInput::ReadReady`] follows when the reads that wait for
    /// it may be served.
    ReadBarrier {
        /// The front that asks.
        front: FrontId,
        /// The token that [`FrontInput::ReadReady`] returns; each token is used only once.
        token: u64,
    },
    /// The lease requests that a front collected in one turn.
    Leases(LeaseRequests),
    /// A front has processed a status without [`RaftStatus::local_reads`]: from now on all its reads
    /// wait for a barrier.
    LocalReadsEnded {
        /// The front.
        front: FrontId,
    },
    /// A request to change the members, for the leader.
    ChangeMembers {
        /// The recipient of [`FrontInput::MembersChanged`], if any. There is no reply if the request
        /// or its refusal is lost.
        waiter: Option<(FrontId, WaiterId)>,
        /// The request.
        request: MemberRequest,
    },
    /// Make this voter the leader, if this member leads and that voter can catch up in time. The
    /// fronts learn about a new leader from [`FrontInput::RaftStatus`].
    TransferLeader {
        /// The next leader.
        to: u64,
    },
    /// An operator asks for the space of compacted history. [`FrontInput::Defragmented`] follows.
    Defragment {
        /// The front.
        front: FrontId,
        /// The number of its last call; they count from 1.
        call: u64,
    },
    /// A front has refused a write that exceeds the quota, but may fit after the purge.
    WritesNeedPurge,
    /// Whether a front has watches: if so, it receives [`FrontInput::Published`].
    WatchState {
        /// The front.
        front: FrontId,
        /// Whether the front has watches.
        on: bool,
        /// The revision up to which the front's watches that keep up have received their events.
        seen: i64,
    },
    /// Which new revisions a front with watches is woken for.
    FilterRoots {
        /// The front.
        front: FrontId,
        /// `None` for all revisions. A filter ends with the first one that may match it.
        filter: Option<Arc<WatchFilter>>,
    },
    /// Whether a front streams snapshots: if so, nothing is purged, for a bounded time. If `on`,
    /// the replica replies with [`FrontInput::PurgeHeld`].
    HoldPurge {
        /// The front.
        front: FrontId,
        /// `true` to hold the purge, `false` to release it.
        on: bool,
    },
    /// The history that a front's long responses still need. After a compaction, the purge of this
    /// history waits for them for a bounded time.
    Reading {
        /// The front.
        front: FrontId,
        /// The oldest revision that these responses read; `None` if no long response is in
        /// progress.
        oldest: Option<i64>,
    },
    /// The history that a front's hashes still need. The purge of later compactions waits for them.
    Hashing {
        /// The front.
        front: FrontId,
        /// The oldest compaction whose purge does not disturb them; `None` if no hash is in progress.
        oldest: Option<i64>,
    },
    /// A front has received replies; their memory no longer counts against its budget.
    ResponsesReceived {
        /// The front.
        front: FrontId,
        /// The sum of [`Replies::response_bytes`] since the last such message.
        bytes: usize,
    },
}

/// An input of a front: a message from the replica, or from the front's worker.
#[derive(Debug)]
pub enum FrontInput {
    /// Replies to the front's proposals.
    Replies(Replies),
    /// A read barrier has ended. If `ok`, the reads that waited for it may be served from the
    /// published root; otherwise they are refused.
    ReadReady {
        /// The token from [`FrontMessage::ReadBarrier`].
        token: u64,
        /// `false` if there is no leader, or if too many barriers are waiting.
        ok: bool,
    },
    /// The reply to [`FrontMessage::ChangeMembers`]: the id of the changed member. The published
    /// root contains the change.
    MembersChanged(WaiterId, Result<u64, MemberRefusal>),
    /// Replies to lease requests.
    Leases(LeaseResponses),
    /// The status of Raft. Every front receives it at the start and after each change.
    RaftStatus(RaftStatus),
    /// A root with a newer revision, compaction or auth store was published; sent only to fronts with
    /// watches that it may concern.
    Published,
    /// The purge is suspended for a bounded time, so the front can begin its snapshots.
    PurgeHeld,
    /// A defragmentation has ended. Every front receives this, and its worker first sends new
    /// [`FrontInput::Stats`], so that the next status shows the new size.
    Defragmented {
        /// The number of the front's last call that this answers.
        call: u64,
        /// The result of these calls.
        result: Result<(), DefragmentationFailure>,
    },
    /// From the worker: measurements for status responses.
    Stats {
        /// The bytes that the store uses on disk and in dirty pages.
        total_bytes: u64,
        /// The newest log entry that this member knows to be committed.
        commit_index: u64,
    },
    /// From the worker, at the start and once a second: the time of day.
    Time {
        /// Milliseconds since 1970.
        unix_ms: u64,
    },
    /// The password thread has finished the job that was begun last.
    Password(PasswordResult),
    /// The search of the audit log that was begun last has this result, or has failed for this reason.
    AuditPage(Box<Result<quoin_state::audit::Page, String>>),
    /// From another front: the shared window has capacity, and this front is the next to use it.
    WindowOpened,
    /// From the worker: time has passed, so check the deadlines.
    Tick,
    /// The load of pages that was begun last has ended; `false` if a page could not be read.
    PagesLoaded(bool),
    /// From the worker: serve no new requests. Pending ones are still answered, and each connection
    /// ends when it has nothing left to send.
    Stop,
}

/// The part of Raft's state that the fronts need. The default is the state before the start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RaftStatus {
    /// The current term, for response headers.
    pub term: u64,
    /// The leader's id; 0 if there is none.
    pub leader: u64,
    /// Whether the published root serves linearizable reads without a barrier. This is true only on
    /// a member that is alone, leads, and has applied an entry of its own term. Each status with `false` is
    /// confirmed with [`FrontMessage::LocalReadsEnded`].
    pub local_reads: bool,
    /// Whether this member needs a snapshot, because the others no longer have the log entries that
    /// it is missing.
    pub needs_snapshot: bool,
    /// Whether other members probably serve, and this one has not caught up with them or is cut off
    /// from them, so that gRPC clients have to use those.
    pub is_behind: bool,
    /// Whether the replica is detached, so that its store must not serve keys.
    pub is_detached: bool,
}

/// The replies to one front's commands from one turn of the replica.
#[derive(Debug, Default)]
pub struct Replies {
    /// One reply per command.
    pub list: Vec<Reply>,
    /// Bytes of key-value pairs in these replies. The front reports them with
    /// [`FrontMessage::ResponsesReceived`] when it has received them.
    pub response_bytes: usize,
    /// The times of the batches that these replies complete, in their order.
    pub batches: Vec<BatchTimes>,
    /// When these were applied. The replica's clock stands still during a turn, so its worker corrects this.
    pub applied_ns: u64,
}

/// When a batch has reached the stages of a write.
#[derive(Debug, Clone, Copy)]
pub struct BatchTimes {
    /// See [`quoin_state::command::BatchId::sequence`].
    pub sequence: u64,
    /// It was first proposed, or forwarded to the leader.
    pub proposed_ns: u64,
    /// Its entry was passed to this member's log.
    pub appended_ns: u64,
    /// That log has made it durable.
    pub synced_ns: u64,
    /// This member has learned that it is committed.
    pub committed_ns: u64,
}

/// The reply to one command.
#[derive(Debug)]
pub struct Reply {
    /// The front's own number for the command.
    pub waiter: WaiterId,
    /// The result.
    pub outcome: Outcome,
}

/// A reader that can keep the purge waiting for minutes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PurgeHolder {
    /// A snapshot for another member.
    Transfer,
    /// A snapshot for a client.
    Backup,
    /// A hash of the history.
    Hash,
}

/// Why a defragmentation has ended without freeing the space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DefragmentationFailure {
    /// The store is damaged, or the member stops.
    Refused(Error),
    /// A reader needs the compacted history, and the store is not full.
    Held(PurgeHolder),
}

/// The result of a job of the password thread: a hash or a token, or why there is none.
pub struct PasswordResult(pub Result<String, AuthError>);

impl std::fmt::Debug for PasswordResult {
    /// Leaves out the hash or token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.as_ref().map(|_| ()).fmt(f)
    }
}
