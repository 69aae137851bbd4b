//! The requests about leases that a front sends to the replica, and their replies.

use super::front_id::FrontId;
use crate::waiters::WaiterId;

/// When a lease expires. Leases are ordered by this time, and then by their ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaseDeadline {
    /// The time.
    pub at_ns: u64,
    /// The id of the lease.
    pub lease: i64,
}

/// The lease requests of one front's clients from one turn. None of them goes through the log.
#[derive(Debug, Clone)]
pub struct LeaseRequests {
    /// The front that asks.
    pub front: FrontId,
    /// Requests to renew leases.
    pub keep_alives: Vec<Renewal>,
    /// Requests for the remaining time of leases.
    pub times: Vec<LeaseTtlRequest>,
    /// Requests for the list of leases.
    pub lists: Vec<WaiterId>,
}

impl LeaseRequests {
    /// Returns a message of a front without requests.
    pub fn new(front: FrontId) -> LeaseRequests {
        LeaseRequests {
            front,
            keep_alives: Vec::new(),
            times: Vec::new(),
            lists: Vec::new(),
        }
    }

    /// Returns whether the message contains no requests.
    pub fn is_empty(&self) -> bool {
        self.keep_alives.is_empty() && self.times.is_empty() && self.lists.is_empty()
    }

    /// Returns the number of requests.
    pub fn len(&self) -> usize {
        self.keep_alives.len() + self.times.len() + self.lists.len()
    }
}

/// A request to renew a lease.
#[derive(Debug, Clone, Copy)]
pub struct Renewal {
    /// The waiter.
    pub waiter: WaiterId,
    /// The lease's id.
    pub id: i64,
}

/// The reply to a [`Renewal`].
#[derive(Debug, Clone, Copy)]
pub struct RenewalReply {
    /// The waiter.
    pub waiter: WaiterId,
    /// The lease's id.
    pub id: i64,
    /// The lease's remaining seconds; 0 if it does not exist.
    pub ttl: i64,
}

/// A request for a lease's remaining time.
#[derive(Debug, Clone)]
pub struct LeaseTtlRequest {
    /// The waiter.
    pub waiter: WaiterId,
    /// The lease's id.
    pub id: i64,
}

/// The reply to a [`LeaseTtlRequest`].
#[derive(Debug, Clone)]
pub struct LeaseTtlReply {
    /// The request.
    pub request: LeaseTtlRequest,
    /// The lease's remaining seconds, or [`LeaseTtlReply::NO_LEASE`].
    pub ttl: i64,
}

impl LeaseTtlReply {
    /// The remaining time of a lease that does not exist, as in etcd.
    pub const NO_LEASE: i64 = -1;
}

/// Replies to [`LeaseRequests`], including earlier ones that had to wait.
#[derive(Debug, Clone, Default)]
pub struct LeaseResponses {
    /// The store's revision, for the response headers.
    pub revision: i64,
    /// The replies to renewals.
    pub renewed: Vec<RenewalReply>,
    /// The replies to requests for the remaining time.
    pub times: Vec<LeaseTtlReply>,
    /// The waiters for the list of leases.
    pub lists: Vec<WaiterId>,
    /// The list, if anyone waits for it. Only the leader has the deadlines; on another member this is
    /// `None`, and the front lists the leases in the store.
    pub deadlines: Option<Vec<LeaseDeadline>>,
    /// Waiters whose request is refused, because there is no leader, or because too many requests
    /// are waiting.
    pub refused: Vec<WaiterId>,
}

impl LeaseResponses {
    /// Sets the revision in the header, before a reply is added. All replies of a turn share this
    /// header, and it keeps the revision of the first one: a lease may be revoked after its
    /// renewal, and no header may confirm the renewal at the revision of the revocation. Refusals
    /// do not count, because they need no header.
    pub fn set_revision(&mut self, revision: i64) {
        if self.len() == self.refused.len() {
            self.revision = revision;
        }
    }

    /// Returns the number of replies in the message.
    pub fn len(&self) -> usize {
        self.renewed.len() + self.times.len() + self.lists.len() + self.refused.len()
    }

    /// Returns whether the message contains no replies.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
