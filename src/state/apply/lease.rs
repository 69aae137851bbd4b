//! Executes the commands about leases: grants, revocations, expiries, and logging of the remaining
//! time.
//!
//! Only the leader measures time (`quoin_replica::lessor`); this module does not. Log entries name a lease
//! by its id and by the entry that granted it. So a delayed expiry can never end a lease that was
//! granted later with the same id.

use super::failure::Failure;
use super::progress::{CommandProgress, CommandStatus, RemainingKeys};
use super::replicated_limits::LEASE_TTL_MAX_S;
use quoin_protocol::api::{
    Error, GrantedLease, LeaseCheckpointRequest, LeaseExpireRequest, LeaseGrantRequest,
    LeaseGrantResponse, LeaseRevokeRequest, Request, Response,
};
use quoin_storage::mvcc::Meta;
use quoin_storage::mvcc::lease::{self, LeaseRecord};
use quoin_storage::tree::{TreeRead, TreeWrite};

/// A change of a lease, for the leader's deadlines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseChange {
    /// A lease was granted.
    Granted {
        /// The lease.
        lease: GrantedLease,
        /// The lease's TTL in seconds.
        ttl: i64,
    },
    /// A client revoked the lease with that id.
    Revoked {
        /// The lease's id.
        id: i64,
    },
    /// The lease has expired, or no longer existed.
    Expired(GrantedLease),
    /// The lease still exists, because its expiry has met damage.
    NotExpired {
        /// The lease.
        lease: GrantedLease,
        /// Whether no other lease was to expire with it.
        was_alone: bool,
    },
    /// The remaining time of the lease was logged, if it still existed; 0 stands for its full TTL.
    Checkpointed {
        /// The lease.
        lease: GrantedLease,
        /// The remaining seconds.
        remaining: i64,
    },
}

/// Appends the changes that a command was to make, if it has met damage.
pub(super) fn append_failures(request: &Request<'_>, changes: &mut Vec<LeaseChange>) {
    if let Request::LeaseExpire(expire) = request {
        let was_alone = expire.leases.len() == 1;
        let failed = |&lease| LeaseChange::NotExpired { lease, was_alone };
        changes.extend(expire.leases.iter().map(failed));
    }
}

/// Appends the changes made by a command that was applied at this log index.
#[inline]
pub(super) fn append_changes(request: &Request<'_>, index: u64, changes: &mut Vec<LeaseChange>) {
    match request {
        Request::LeaseGrant(grant) => changes.push(LeaseChange::Granted {
            lease: GrantedLease {
                id: grant.id,
                granted_at: index,
            },
            ttl: granted_ttl(grant),
        }),
        Request::LeaseRevoke(revoke) => changes.push(LeaseChange::Revoked { id: revoke.id }),
        Request::LeaseExpire(expire) => {
            changes.extend(expire.leases.iter().copied().map(LeaseChange::Expired));
        }
        Request::LeaseCheckpoint(checkpoint) => {
            let leases = checkpoint.leases.iter();
            changes.extend(
                leases.map(|&(lease, remaining)| LeaseChange::Checkpointed { lease, remaining }),
            );
        }
        Request::Range(_)
        | Request::Put(_)
        | Request::DeleteRange(_)
        | Request::Txn(_)
        | Request::Add(_)
        | Request::Append(_)
        | Request::Claim(_)
        | Request::ClaimWait(_)
        | Request::Compact(_)
        | Request::LeaseKeepAlive(_)
        | Request::LeaseTimeToLive(_)
        | Request::Leases
        | Request::Alarm(_)
        | Request::PublishMember(_) => {}
    }
}

/// Returns the TTL to grant. The server's minimum was applied before the command was logged; this
/// only keeps the TTL within the range that can be stored.
fn granted_ttl(grant: &LeaseGrantRequest) -> i64 {
    grant.ttl.clamp(1, LEASE_TTL_MAX_S)
}

/// Grants a lease.
pub(super) fn grant<T: TreeWrite>(
    tree: &mut T,
    meta: &mut Meta,
    grant: &LeaseGrantRequest,
) -> Result<CommandStatus, Failure> {
    // etcd returns this error for an invalid id.
    if grant.id == 0 {
        return Err(Failure::Refused(Error::LeaseNotFound));
    }
    // Checked here and not before logging, because etcd, too, checks alarms first.
    if grant.ttl > LEASE_TTL_MAX_S {
        return Err(Failure::Refused(Error::LeaseTtlTooLarge));
    }
    if lease::get(tree, grant.id)?.is_some() {
        return Err(Failure::Refused(Error::LeaseExists));
    }
    let record = LeaseRecord {
        ttl: granted_ttl(grant),
        remaining: 0,
        granted_at: meta.applied_index + 1,
    };
    lease::grant(tree, meta, grant.id, &record)?;
    let id = grant.id;
    let ttl = record.ttl;
    let response = Response::LeaseGrant(LeaseGrantResponse { id, ttl });
    Ok(CommandStatus::responded(response))
}

/// Begins or continues to revoke a lease.
pub(super) fn revoke<T: TreeWrite>(
    tree: &mut T,
    meta: &mut Meta,
    revoke: &LeaseRevokeRequest,
    progress: &mut CommandProgress,
    steps: &mut u64,
) -> Result<CommandStatus, Failure> {
    lease::get(tree, revoke.id)?.ok_or(Error::LeaseNotFound)?;
    let is_removed = remove_lease(tree, meta, revoke.id, progress, steps)?;
    Ok(is_removed.then_some(Response::LeaseRevoke).into())
}

/// Deletes the keys of a lease in one revision, if there are any, and then the lease; returns
/// whether this is complete.
fn remove_lease<T: TreeWrite>(
    tree: &mut T,
    meta: &mut Meta,
    id: i64,
    progress: &mut CommandProgress,
    steps: &mut u64,
) -> Result<bool, Failure> {
    let mut store = progress.begin_or_resume(tree, meta);
    loop {
        let (deleted, all) = store.delete_lease_part(id, *steps)?;
        *steps = steps.saturating_sub(deleted);
        if all {
            break;
        }
        if *steps == 0 {
            progress.next = Some(store.pause());
            let from = lease::first_key(tree, id, b"")?.unwrap_or_default();
            progress.remaining = Some(Box::new(RemainingKeys::Lease { id, from }));
            return Ok(false);
        }
    }
    store.finish();
    lease::remove(tree, meta, id)?;
    Ok(true)
}

/// Begins or continues to end the given leases. Leases that no longer exist are skipped.
pub(super) fn expire<T: TreeWrite>(
    tree: &mut T,
    meta: &mut Meta,
    expire: &LeaseExpireRequest,
    progress: &mut CommandProgress,
    steps: &mut u64,
) -> Result<CommandStatus, Failure> {
    for lease in &expire.leases[progress.leases_ended..] {
        if find_granted(tree, *lease)?.is_some()
            && !remove_lease(tree, meta, lease.id, progress, steps)?
        {
            return Ok(CommandStatus::Paused);
        }
        progress.leases_ended += 1;
    }
    Ok(CommandStatus::HeaderOnly)
}

/// Logs the remaining time of leases.
pub(super) fn checkpoint<T: TreeWrite>(
    tree: &mut T,
    checkpoint: &LeaseCheckpointRequest,
) -> Result<CommandStatus, Failure> {
    for &(lease, remaining) in &checkpoint.leases {
        let Some(record) = find_granted(tree, lease)? else {
            continue;
        };
        let remaining = if (1..record.ttl).contains(&remaining) {
            remaining
        } else {
            0
        };
        if remaining != record.remaining {
            lease::set(
                tree,
                lease.id,
                &LeaseRecord {
                    remaining,
                    ..record
                },
            )?;
        }
    }
    Ok(CommandStatus::HeaderOnly)
}

/// Returns the record of the lease, unless it is gone or another lease has its id.
fn find_granted(tree: &impl TreeRead, lease: GrantedLease) -> Result<Option<LeaseRecord>, Failure> {
    let record = lease::get(tree, lease.id)?;
    Ok(record.filter(|record| record.granted_at == lease.granted_at))
}

/// Refuses a put whose lease does not exist.
#[inline]
pub(super) fn check(tree: &impl TreeRead, id: i64) -> Result<(), Failure> {
    if id == 0 || lease::get(tree, id)?.is_some() {
        Ok(())
    } else {
        Err(Failure::Refused(Error::LeaseNotFound))
    }
}
