//! Writes etcd's leases, users and roles to a new store, in the form that the applier relies on.

use crate::etcd_file::Users;
use quoin_state::apply::replicated_limits::LEASE_TTL_MAX_S;
use quoin_state::auth::records::{self, Record};
use quoin_state::auth::{AuthState, Role, User};
use quoin_storage::mvcc::lease::{self, LeaseRecord};
use quoin_storage::mvcc::state::{self, StateKind};
use quoin_storage::mvcc::{Error, Meta};
use quoin_storage::tree::TreeWrite;

/// Creates a lease with the times that etcd has for it, or replaces it.
pub(super) fn put_lease(
    tree: &mut impl TreeWrite,
    meta: &mut Meta,
    id: i64,
    times: LeaseRecord,
) -> Result<(), Error> {
    let ttl = times.ttl.clamp(1, LEASE_TTL_MAX_S);
    // etcd may record the whole TTL or more as remaining; here 0 stands for that.
    let remaining = Some(times.remaining).filter(|left| (1..ttl).contains(left));
    let record = LeaseRecord {
        ttl,
        remaining: remaining.unwrap_or(0),
        granted_at: 0,
    };
    match lease::get(tree, id)? {
        Some(_) => lease::set(tree, id, &record),
        None => lease::grant(tree, meta, id, &record),
    }
}

/// Removes the records of all leases. The keys stay attached to their ids.
pub(super) fn remove_leases(tree: &mut impl TreeWrite, meta: &mut Meta) -> Result<(), Error> {
    let mut ids = Vec::new();
    lease::all(tree, &mut |id, _| ids.push(id))?;
    ids.into_iter()
        .try_for_each(|id| lease::remove(tree, meta, id).map(drop))
}

/// Grants the leases to which keys are attached although they do not exist; returns their ids.
pub(super) fn grant_missing_leases(
    tree: &mut impl TreeWrite,
    meta: &mut Meta,
    mut ttl_of: impl FnMut(i64) -> i64,
) -> Result<Vec<i64>, Error> {
    let mut granted = Vec::new();
    let mut next = Some(Vec::new());
    while let Some(from) = next.take() {
        // Looks at only one key of each lease.
        let mut found = None;
        state::scan_from(tree, StateKind::LEASE_KEY, &from, b"", &mut |name, _| {
            found = name.first_chunk().copied().map(i64::from_be_bytes);
            false
        })?;
        let Some(id) = found else { break };
        if lease::get(tree, id)?.is_none() {
            let times = LeaseRecord {
                ttl: ttl_of(id),
                remaining: 0,
                granted_at: 0,
            };
            put_lease(tree, meta, id, times)?;
            granted.push(id);
        }
        next = state::prefix_end(&id.to_be_bytes());
    }
    Ok(granted)
}

/// Replaces all users and roles; returns their summary.
pub(super) fn set_users(
    tree: &mut impl TreeWrite,
    meta: &mut Meta,
    users: &Users,
) -> Result<AuthState, Error> {
    let mut old = Vec::new();
    state::scan(tree, StateKind::AUTH, b"", &mut |key, _| {
        old.push(key.to_vec());
        true
    })?;
    for key in old {
        state::remove(tree, StateKind::AUTH, &key)?;
    }
    // etcd refuses every JWT from before its last change of any user or role. These revisions keep
    // such tokens invalid.
    let revision = users.revision;
    let user_records = users.users.iter().map(|(name, user)| {
        let user = User {
            password_revision: revision,
            restricted_revision: revision,
            ..user.clone()
        };
        (User::key(name), user.encode())
    });
    let role_records = users.roles.iter().map(|(name, role)| {
        let role = Role {
            restricted_revision: revision,
            ..role.clone()
        };
        (Role::key(name), role.encode())
    });
    let mut bytes = 0;
    for (key, value) in role_records.chain(user_records) {
        bytes += records::cost(&key, &value);
        state::put(tree, StateKind::AUTH, &key, &value)?;
    }
    let summary = AuthState {
        is_enabled: users.is_enabled,
        revision,
        bytes: u32::try_from(bytes).unwrap_or(u32::MAX),
    };
    // A store that never had a user has no summary. Members compare these bytes.
    if summary != AuthState::decode(&meta.extra)? {
        summary.store(meta);
    }
    Ok(summary)
}
