//! Requests and responses about leases.
//!
//! A lease expires unless its holder renews it. Every key attached to it is then deleted, all in
//! one revision. Times are whole seconds.

/// Grants a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LeaseGrantRequest {
    /// Time to live in seconds; a value below the server's minimum is raised to it.
    pub ttl: i64,
    /// The lease's id. If it is 0, the server chooses one.
    pub id: i64,
}

/// Ends a lease and deletes every key attached to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LeaseRevokeRequest {
    /// The lease's id.
    pub id: i64,
}

/// Renews a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LeaseKeepAliveRequest {
    /// The lease's id.
    pub id: i64,
}

/// Asks for a lease's remaining time and its keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LeaseTimeToLiveRequest<'a> {
    /// The lease's id.
    pub id: i64,
    /// Whether to return the keys, too.
    pub keys: bool,
    /// The maximum number of keys to return; 0 or less means all.
    pub limit: i64,
    /// Return only keys after this one; empty means from the first.
    pub after: &'a [u8],
}

/// Identifies one grant of a lease. The id alone is not enough, because it may be granted again
/// after a revocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct GrantedLease {
    /// The lease's id.
    pub id: i64,
    /// The index of the log entry that granted it.
    pub granted_at: u64,
}

/// Ends expired leases. Only the leader proposes it; no client may send it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LeaseExpireRequest {
    /// Each expiry becomes one revision, in this order; leases that no longer exist are skipped.
    pub leases: Vec<GrantedLease>,
}

/// Records the remaining time of leases in the Raft log. Only the leader proposes it; no client may
/// send it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LeaseCheckpointRequest {
    /// Each lease with its remaining seconds; 0 means its full TTL. Leases that no longer exist are
    /// skipped.
    pub leases: Vec<(GrantedLease, i64)>,
}

/// The response to a grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LeaseGrantResponse {
    /// The lease's id.
    pub id: i64,
    /// The granted TTL in seconds.
    pub ttl: i64,
}

/// The response to a renewal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LeaseKeepAliveResponse {
    /// The lease's id.
    pub id: i64,
    /// The remaining seconds after the renewal; 0 if the lease does not exist.
    pub ttl: i64,
}

/// The response to a request for a lease's remaining time.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LeaseTimeToLiveResponse {
    /// The lease's id.
    pub id: i64,
    /// The remaining seconds, rounded down; -1 if the lease does not exist.
    pub ttl: i64,
    /// The granted TTL in seconds; 0 if the lease does not exist.
    pub granted_ttl: i64,
    /// The lease's keys, ascending, if requested.
    pub keys: Vec<Vec<u8>>,
    /// Whether the limit left out further keys.
    pub more: bool,
}

/// The response to a request for all leases.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LeasesResponse {
    /// The ids, in the order in which the leases expire.
    pub ids: Vec<i64>,
}
