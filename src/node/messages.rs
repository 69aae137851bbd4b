//! The inputs and outputs of fronts and of the replica.

mod leases;

use super::fatal::Fatal;
use crate::cluster::context::CallId;
use crate::consensus::{MemberChange, RaftMessage};
use crate::login::passwords::PasswordResult;
use crate::propose::waiters::WaiterId;
use crate::watch::WatchFilter;
use bytes::Bytes;
use quoin_etcd::cluster::{MemberRefusal, MemberRequest};
pub use quoin_etcd::ids::ClusterId;
use quoin_protocol::api::Error;
use quoin_state::command::{BatchId, EncodedBatch, MemberRun};
use quoin_storage::mvcc::Revision;
use std::sync::Arc;

pub use quoin_state::apply::{Outcome, OutcomeKind};

pub use self::leases::{
    LeaseRequests, LeaseResponses, LeaseTtlReply, LeaseTtlRequest, Renewal, RenewalReply,
};
pub use crate::consensus::{AppendRequest, LogEntry};
pub use crate::propose::FrontId;

/// A message from a front to the replica.
#[derive(Debug)]
pub enum FrontMessage {
    /// The writes that a front collected in one turn; they become one log entry.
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

/// An input of the replica. Each one wakes it.
#[derive(Debug)]
pub enum ReplicaInput {
    /// A message from a front.
    Front(FrontMessage),
    /// This member sends a snapshot to another one. Meanwhile nothing is purged unless the store is
    /// full, and the log keeps more entries.
    SendingSnapshot(TransferStage),
    /// This member has sent further bytes of such a snapshot.
    SnapshotProgress {
        /// The receiver.
        member: u64,
        /// The bytes since the last such input.
        bytes: u64,
    },
    /// Every append up to this number is durable.
    Appended {
        /// The number from [`ReplicaOutput::Append`].
        number: u64,
    },
    /// Old entries for a follower or the replay, as asked for with [`ReplicaOutput::ReadLog`]. The list is empty
    /// if they were dropped in the meantime; `None` means that the disk could not return them.
    EntriesRead(Option<Vec<LogEntry>>),
    /// The log has dropped old entries.
    LogTruncated {
        /// The index of the last dropped entry.
        index: u64,
    },
    /// `true`: the disk has no space for an append, which waits until a truncation frees some.
    /// `false`: there is space again.
    LogFull(bool),
    /// A checkpoint has ended: it is durable, or was abandoned because the disk is full.
    Checkpointed(Box<quoin_storage::tree::CheckpointDone>),
    /// A message from another member. Its frame is decoded; nothing else has been checked yet.
    Peer(Box<PeerMessage>),
    /// The process of another member has probably ended.
    MemberEnded {
        /// The other member.
        member: u64,
    },
    /// The lane *data* to another member has a new connection, and the last one may have lost messages.
    /// The driver has dropped those that still waited and are [repeated](PeerBody::is_repeated_in_order).
    Reconnected {
        /// The other member.
        member: u64,
    },
    /// The lane *data* to another member has had no receipt for long, or has had one again.
    LaneSilent {
        /// The other member.
        member: u64,
        /// Whether the lane is silent.
        is_silent: bool,
    },
    /// Time has passed. The replica itself counts how much of a Raft tick has elapsed.
    Tick,
    /// The load of pages that was begun last has ended; `false` if a page could not be read.
    PagesLoaded(bool),
    /// A [`ReplicaOutput::Job`] has ended.
    JobEnded(Box<crate::jobs::JobResult>),
    /// The file system of the tree has this many free bytes.
    FreeSpace(u64),
    /// Stop accepting proposals, finish what is in flight, write a checkpoint, then send `Drained`.
    Drain,
    /// Like `Drain`, for a member that was removed: nothing that is in flight can finish.
    Abandon,
    /// The replica has begun detached, and takes part in its cluster from now on.
    Attach,
}

impl From<FrontMessage> for ReplicaInput {
    fn from(message: FrontMessage) -> ReplicaInput {
        ReplicaInput::Front(message)
    }
}

impl ReplicaInput {
    /// Returns about how many bytes of writes the input contains.
    pub fn write_bytes(&self) -> usize {
        match self {
            ReplicaInput::Front(FrontMessage::Propose(batch)) => batch.bytes.len(),
            ReplicaInput::Peer(message) => message.body.data_bytes(),
            _ => 0,
        }
    }
}

/// How far a snapshot for another member is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransferStage {
    /// It begins.
    Begun,
    /// It has ended early.
    Failed,
    /// It is complete, and the other member will ask for the entries after it.
    Sent,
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

/// A message between members.
#[derive(Debug, Clone)]
pub struct PeerMessage {
    /// The sender's cluster.
    pub cluster: ClusterId,
    /// The sender that the message names; this is not verified.
    pub from: u64,
    /// The member that the message is addressed to.
    pub to: u64,
    /// The content.
    pub body: PeerBody,
}

impl PeerMessage {
    /// Returns the response for the sender if this message could not be sent. Only writes have one, so
    /// that their clients can go to another member; all other messages are sent again anyway.
    pub fn refuse_unsent(self) -> Option<PeerMessage> {
        let PeerBody::Writes(writes) = self.body else {
            return None;
        };
        Some(PeerMessage {
            // From this member itself, because the writes have not reached the leader.
            to: self.from,
            body: PeerBody::WritesRefused(RefusedWrites {
                id: writes.id,
                error: Error::NoLeader,
            }),
            ..self
        })
    }
}

/// The content of a [`PeerMessage`].
#[derive(Debug, Clone)]
pub enum PeerBody {
    /// A message of Raft.
    Raft(RaftMessage),
    /// A follower's writes, for the leader.
    Writes(ForwardedWrites),
    /// The leader's refusal of a follower's writes.
    WritesRefused(RefusedWrites),
    /// The run of a follower, and the lease requests that one of its fronts has sent in one turn,
    /// for the leader. Requests for the list of leases are missing: the follower answers them
    /// itself.
    LeaseRequests(MemberRun, LeaseRequests),
    /// The leader's responses to a follower's lease requests.
    LeaseResponses(ForwardedLeaseResponses),
    /// The leader no longer has the entries that the other member needs, so that member needs a
    /// snapshot. The number is the index of the first entry that the leader has.
    LogTruncated(u64),
    /// A follower's request to change the members, for the leader of this term.
    MemberCall(u64, CallId, MemberRequest),
    /// The leader's refusal of such a request.
    MemberCallRefused(u64, CallId, MemberRefusal),
    /// A member compares its history with that of the others.
    HashRequest(HashRequest),
    /// The leader compares its other replicated state with that of the others.
    StateHashRequest(StateHashRequest),
    /// The response to a [`PeerBody::HashRequest`] or a [`PeerBody::StateHashRequest`].
    HashResponse(HashResponse),
}

impl PeerBody {
    /// Returns whether the replica repeats the message after [`ReplicaInput::Reconnected`]. It must not
    /// overtake the copies of earlier ones, because the leader would then ignore these.
    pub fn is_repeated_in_order(&self) -> bool {
        matches!(self, PeerBody::Writes(_) | PeerBody::MemberCall(..))
    }

    /// Returns the bytes of the log entries, batches, lists and keys in the message.
    pub fn data_bytes(&self) -> usize {
        match self {
            PeerBody::Raft(message) => message.data_bytes(),
            PeerBody::Writes(writes) => writes.batch.len(),
            PeerBody::WritesRefused(_)
            | PeerBody::LogTruncated(_)
            | PeerBody::MemberCall(..)
            | PeerBody::MemberCallRefused(..)
            | PeerBody::HashRequest(_)
            | PeerBody::HashResponse(_) => 0,
            PeerBody::StateHashRequest(request) => request.first.len(),
            PeerBody::LeaseRequests(_, requests) => {
                size_of_val(&requests.keep_alives[..]) + size_of_val(&requests.times[..])
            }
            PeerBody::LeaseResponses(forwarded) => {
                let LeaseResponses { renewed, times, .. } = &forwarded.responses;
                size_of_val(&renewed[..]) + size_of_val(&times[..])
            }
        }
    }
}

/// A batch of writes that a follower sends to the leader, which accepts only the first copy.
#[derive(Debug, Clone)]
pub struct ForwardedWrites {
    /// The term of the leader; only the leader of this term executes the writes.
    pub term: u64,
    /// The batch's id.
    pub id: BatchId,
    /// The encoded batch.
    pub batch: Bytes,
}

/// The response of a member that does not execute [`ForwardedWrites`], and has not executed an
/// earlier copy of them either.
#[derive(Debug, Clone)]
pub struct RefusedWrites {
    /// The batch's id.
    pub id: BatchId,
    /// The reason, for the clients.
    pub error: Error,
}

/// Responses to [`PeerBody::LeaseRequests`].
#[derive(Debug, Clone)]
pub struct ForwardedLeaseResponses {
    /// The run of the follower.
    pub run: MemberRun,
    /// The follower's front.
    pub front: FrontId,
    /// The last entry that the leader had applied. The follower applies it, too, before its front
    /// receives the remaining times, because the front reads the rest of these responses from the
    /// store.
    pub applied: u64,
    /// The responses.
    pub responses: LeaseResponses,
}

/// Asks a member for the hash of a part of its history.
#[derive(Debug, Clone, Copy)]
pub struct HashRequest {
    /// The run of the member that asks.
    pub run: MemberRun,
    /// Identifies the part within the run.
    pub number: u64,
    /// The last entry that the asking member had applied. The other member answers once it has
    /// applied this entry, too.
    pub applied: u64,
    /// The first change of the part.
    pub first: Revision,
    /// The first change after the part.
    pub end: Revision,
}

/// Asks a member for the hash of a part of its replicated state outside the history, such as
/// leases.
#[derive(Debug, Clone)]
pub struct StateHashRequest {
    /// The run of the member that asks.
    pub run: MemberRun,
    /// Identifies the part within the run.
    pub number: u64,
    /// The last entry that the asking member had applied. The other member hashes its state after
    /// this entry; if it has applied later ones, it hashes its current state.
    pub applied: u64,
    /// The maximum number of entries of the state tree in the part.
    pub entries: u64,
    /// The first key of the part.
    pub first: Vec<u8>,
}

/// The response to a [`HashRequest`] or a [`StateHashRequest`].
#[derive(Debug, Clone, Copy)]
pub struct HashResponse {
    /// The run of the member that has asked.
    pub run: MemberRun,
    /// The number of the request.
    pub number: u64,
    /// When the part was hashed: for a part of the history the compacted revision at that time, for
    /// other state the applied index. If the number is higher than that of the asking member, the
    /// hashes cannot be compared.
    pub hashed_at: i64,
    /// The hash.
    pub crc: u32,
}

/// A change of the membership, as the leader proposes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembershipRequest {
    /// The context of its log entry.
    pub context: Vec<u8>,
    /// Members with their new roles.
    pub changes: Vec<(u64, MemberChange)>,
}

/// Which entries the log keeps for other members, although this member no longer needs them. The
/// default keeps none.
#[derive(Debug, Clone, Copy, Default)]
pub struct LogRetention {
    /// How many bytes of entries the log should keep.
    pub bytes: u64,
    /// The index up to which all other members have stored the entries; `u64::MAX` if this member
    /// does not lead. Later entries are kept even if they have more than `bytes`, as long as their
    /// files do not become too large.
    pub stored_by_all: u64,
    /// Whether a member continues from a snapshot, and so needs all entries since that began.
    pub follows_snapshot: bool,
}

/// An output of the replica, for its driver to carry out.
#[derive(Debug)]
pub enum ReplicaOutput {
    /// Make this append durable, after all earlier ones, then report [`ReplicaInput::Appended`].
    Append(AppendRequest),
    /// Read entries of the log from this index on, then report [`ReplicaInput::EntriesRead`].
    ReadLog {
        /// The first index.
        first: u64,
    },
    /// Drop the old entries of the log that nobody needs. If there are any, report
    /// [`ReplicaInput::LogTruncated`].
    TruncateLog {
        /// The last index that the durable tree contains. Later entries must stay.
        index: u64,
        /// What to keep for other members.
        retention: LogRetention,
    },
    /// Write this checkpoint, then report [`ReplicaInput::Checkpointed`].
    Checkpoint(Box<quoin_storage::tree::CheckpointJob>),
    /// Run this job on another thread, then report [`ReplicaInput::JobEnded`].
    Job(crate::jobs::Job),
    /// Deliver a message to a front.
    Front(FrontId, FrontInput),
    /// Send a message to another member. It may be lost, but messages must stay in order.
    Peer(Box<PeerMessage>),
    /// This member is ready: it has caught up with its cluster since its start. Sent once.
    Ready,
    /// Everything accepted is durable and in a checkpoint; the process may exit.
    Drained,
    /// A write or the purge has failed for this damage; the server goes on.
    Damage(String),
    /// The member cannot continue: the process must log the reason and stop at once. This is the
    /// last output.
    Fatal(Box<Fatal>),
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
    /// See [`BatchId::sequence`].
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
