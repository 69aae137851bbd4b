//! The messages between the replicas of two members.

use crate::cluster::context::CallId;
use crate::consensus::RaftMessage;
use bytes::Bytes;
use quoin_etcd::cluster::{MemberRefusal, MemberRequest};
use quoin_etcd::ids::ClusterId;
use quoin_node_base::messages::{FrontId, LeaseRequests, LeaseResponses};
use quoin_protocol::api::Error;
use quoin_state::command::{BatchId, Incarnation};
use quoin_storage::mvcc::Revision;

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
    /// The incarnation of a follower, and the lease requests that one of its fronts has sent in one
    /// turn, for the leader. Requests for the list of leases are missing: the follower answers them
    /// itself.
    LeaseRequests(Incarnation, LeaseRequests),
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
    /// Returns whether the replica repeats the message after `ReplicaInput::Reconnected`. It must not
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
    /// The incarnation of the follower.
    pub incarnation: Incarnation,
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
    /// The incarnation of the member that asks.
    pub incarnation: Incarnation,
    /// Identifies the part within the incarnation.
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
    /// The incarnation of the member that asks.
    pub incarnation: Incarnation,
    /// Identifies the part within the incarnation.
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
    /// The incarnation of the member that has asked.
    pub incarnation: Incarnation,
    /// The number of the request.
    pub number: u64,
    /// When the part was hashed: for a part of the history the compacted revision at that time, for
    /// other state the applied index. If the number is higher than that of the asking member, the
    /// hashes cannot be compared.
    pub hashed_at: i64,
    /// The hash.
    pub crc: u32,
}
