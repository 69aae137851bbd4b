//! The inputs and outputs of the replica.

use crate::cluster::context::CallId;
use crate::consensus::{AppendRequest, LogEntry, MemberChange};
use crate::fatal::Fatal;
use crate::peer::message::PeerMessage;
use quoin_node_base::messages::{FrontId, FrontInput, FrontMessage};
use quoin_state::apply::RosterChange;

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
    Persisted {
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
    /// What the connections with another member show about its process. Only the thread that dials that member
    /// sends this, so each report replaces the one before.
    MemberProcess {
        /// The other member.
        member: u64,
        /// The state of its process.
        state: ProcessState,
    },
    /// The lane *data* to another member has a new connection, and the last one may have lost messages.
    /// The driver has dropped those that still waited and are
    /// [repeated](crate::peer::message::PeerBody::is_repeated_in_order).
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

/// The state of another member's process, as far as this member can tell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProcessState {
    /// It has a connection with this member, or is silent.
    MayRun,
    /// Its connections are closed at once. That happens while a process ends, but a proxy does the same
    /// if it cannot reach the member.
    MayHaveEnded,
    /// Its system refuses connections, or its server takes no part in the cluster.
    Ended,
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

/// A change of the membership, as the leader proposes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembershipRequest {
    /// The request that it carries out.
    pub call: CallId,
    /// What it stores besides the roles.
    pub roster: RosterChange,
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
    /// Make this append durable, after all earlier ones, then report [`ReplicaInput::Persisted`].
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
    /// This member is ready: it has caught up with its cluster since its start, and has waited for a complete
    /// member list. Sent once.
    Ready,
    /// Everything accepted is durable and in a checkpoint; the process may exit.
    Drained,
    /// A write or the purge has failed for this damage; the server goes on.
    Damage(String),
    /// The member cannot continue: the process must log the reason and stop at once. This is the
    /// last output.
    Fatal(Box<Fatal>),
}
