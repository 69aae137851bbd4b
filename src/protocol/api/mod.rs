//! Requests, responses and errors: the plain types that all protocols are translated to.
//!
//! Requests borrow their bytes from the frame or log entry that carried them. The fields mean what
//! they mean in etcd's v3 API. A revision is the global, always increasing number of a write
//! transaction; an empty store is at revision 1.

mod alarm;
mod atomic;
mod auth;
mod error;
mod kv;
mod lease;
mod member;
mod watch;

pub use alarm::{Alarm, AlarmAction, AlarmKind, AlarmRequest, AlarmResponse};
pub use atomic::{
    AddRequest, AddResponse, AppendRequest, AppendResponse, ClaimAction, ClaimPrefixes,
    ClaimRequest, ClaimWaitRequest, ClaimWaitResponse, OutOfBoundsResponse,
};
pub use auth::AuthError;
pub use error::Error;
pub use kv::{
    ClaimResponse, CompactRequest, Compare, CompareResult, CompareTarget, DeleteRangeRequest,
    DeleteRangeResponse, KeyValue, KvSink, OwnedKeyValue, PutRequest, PutResponse, RangeRequest,
    RangeResponse, RangeSummary, RequestOp, SortOrder, SortTarget, TxnRequest,
};
pub use lease::{
    GrantedLease, LeaseCheckpointRequest, LeaseExpireRequest, LeaseGrantRequest,
    LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, LeasesResponse,
};
pub use member::PublishMemberRequest;
pub use watch::{
    Event, EventKind, OwnedEvent, WatchCreate, WatchRefusal, WatchRequest, WatchResponse,
};

/// A decoded request, whatever protocol it arrived in.
///
/// Later releases add variants, so applications should only create requests, and not match on all of them.
// This enum and `RequestOp` are not `#[non_exhaustive]`, so that the compiler shows each place in the
// server's crates that has to handle a new operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request<'a> {
    /// Read keys.
    Range(RangeRequest<'a>),
    /// Write one key.
    Put(PutRequest<'a>),
    /// Delete a key or an interval of keys.
    DeleteRange(DeleteRangeRequest<'a>),
    /// Compare, then run one of two lists of operations, atomically.
    Txn(TxnRequest<'a>),
    /// Drop history before a revision.
    Compact(CompactRequest),
    /// Grant a lease.
    LeaseGrant(LeaseGrantRequest),
    /// Revoke a lease.
    LeaseRevoke(LeaseRevokeRequest),
    /// Renew a lease.
    LeaseKeepAlive(LeaseKeepAliveRequest),
    /// Return how long a lease has left, and its keys.
    LeaseTimeToLive(LeaseTimeToLiveRequest<'a>),
    /// List all leases.
    Leases,
    /// Revoke expired leases; sent by the leader only.
    LeaseExpire(LeaseExpireRequest),
    /// Record the remaining time of leases in the Raft log; sent by the leader only.
    LeaseCheckpoint(LeaseCheckpointRequest),
    /// List alarms, raise one, or clear one.
    Alarm(AlarmRequest),
    /// Store how a member can be reached; sent by that member only.
    PublishMember(PublishMemberRequest<'a>),
    /// Add to the number that a key holds.
    Add(AddRequest<'a>),
    /// Write a key that contains its revision.
    Append(AppendRequest<'a>),
    /// Delete or mark the first items that have no mark.
    Claim(ClaimRequest<'a>),
    /// Wait until a claim could succeed.
    ClaimWait(ClaimWaitRequest<'a>),
}

impl Request<'_> {
    /// Returns the name that etcd's log gives to this kind of request.
    pub fn name(&self) -> &'static str {
        match self {
            Request::Range(_) => "range",
            Request::Put(_) => "put",
            Request::DeleteRange(_) => "delete_range",
            Request::Txn(_) => "txn",
            Request::Compact(_) => "compaction",
            Request::LeaseGrant(_) => "lease_grant",
            Request::LeaseRevoke(_) => "lease_revoke",
            Request::LeaseExpire(_) => "lease_expire",
            Request::LeaseCheckpoint(_) => "lease_checkpoint",
            Request::LeaseKeepAlive(_) => "lease_keep_alive",
            Request::LeaseTimeToLive(_) => "lease_time_to_live",
            Request::Leases => "leases",
            Request::Alarm(_) => "alarm",
            Request::PublishMember(_) => "cluster_member_attr_set",
            Request::Add(_) => "add",
            Request::Append(_) => "append",
            Request::Claim(_) => "claim",
            Request::ClaimWait(_) => "claim_wait",
        }
    }
}

/// Which member responded, and at which revision and term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Header {
    /// The cluster's id.
    pub cluster_id: u64,
    /// The id of the member that responded.
    pub member_id: u64,
    /// The store's revision when the request was served.
    pub revision: i64,
    /// The Raft term of that member.
    pub raft_term: u64,
}

/// A response without its header.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Response {
    /// The response to a range.
    Range(RangeResponse),
    /// The response to a put.
    Put(PutResponse),
    /// The response to a delete.
    DeleteRange(DeleteRangeResponse),
    /// The response to a transaction.
    Txn(TxnResponse),
    /// The response to a compaction.
    Compact,
    /// The response to a grant.
    LeaseGrant(LeaseGrantResponse),
    /// The response to a revocation.
    LeaseRevoke,
    /// The response to a renewal.
    LeaseKeepAlive(LeaseKeepAliveResponse),
    /// The response to a request for a lease's remaining time.
    LeaseTimeToLive(LeaseTimeToLiveResponse),
    /// The response to a request for all leases.
    Leases(LeasesResponse),
    /// The response to a request about alarms.
    Alarm(AlarmResponse),
    /// The response to an add.
    Add(AddResponse),
    /// The response to an append.
    Append(AppendResponse),
    /// The response to a claim.
    Claim(ClaimResponse),
    /// The response to a wait for a claim.
    ClaimWait(ClaimWaitResponse),
    /// The response to an add or a transaction that a bound has cancelled. It is never part of a
    /// [`TxnResponse`].
    OutOfBounds(OutOfBoundsResponse),
}

/// The response to a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct TxnResponse {
    /// Whether every comparison was true.
    pub succeeded: bool,
    /// One response per operation that ran, in order.
    pub responses: Vec<Response>,
}

impl TxnResponse {
    /// Creates the response of a transaction whose branch has run.
    pub fn new(succeeded: bool, responses: Vec<Response>) -> TxnResponse {
        TxnResponse {
            succeeded,
            responses,
        }
    }
}
