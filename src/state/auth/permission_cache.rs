//! Keeps the permissions of users in memory, within a budget.
//!
//! A role is cached once for all its users, as sorted intervals, and a check searches each role of the user.
//! One merged set for each user would need only one search, but its memory, and the work after each change,
//! would grow with the number of users times the permissions of their common roles. Only a user with many
//! roles has its smallest ones merged.
//!
//! Beyond its budget, the cache drops random users, so its hit rate falls gradually even if users take turns.

#[cfg(test)]
mod tests;

use super::role_group::RoleGroup;
use super::{AuthState, EffectivePermissions};
use crate::limits;
use crate::rng::Rng;
use quoin_storage::mvcc::Error;
use quoin_storage::tree::TreeRead;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The memory in which a front, or the replica, keeps the permissions of users and their roles.
const PERMISSIONS_BYTES: usize = 32 * limits::MIB;

/// The permissions of the users who have made requests since the auth store last changed.
#[derive(Debug)]
pub struct PermissionCache {
    state: AuthState,
    by_name: BTreeMap<String, Arc<EffectivePermissions>>,
    /// The same users, in no order.
    users: Vec<Arc<EffectivePermissions>>,
    /// The groups of these users, by the names of their roles.
    groups: BTreeMap<Vec<String>, SharedGroup>,
    bytes: usize,
    /// The budget, which only the newest user may exceed.
    bytes_max: usize,
    rng: Rng,
}

#[derive(Debug)]
struct SharedGroup {
    group: Arc<RoleGroup>,
    /// The number of cached users who have it.
    users: usize,
}

impl Default for PermissionCache {
    fn default() -> PermissionCache {
        PermissionCache::new(AuthState::default(), PERMISSIONS_BYTES)
    }
}

impl PermissionCache {
    fn new(state: AuthState, bytes_max: usize) -> PermissionCache {
        PermissionCache {
            state,
            by_name: BTreeMap::new(),
            users: Vec::new(),
            groups: BTreeMap::new(),
            bytes: 0,
            bytes_max,
            rng: Rng::new(state.revision),
        }
    }

    /// Returns the permissions of a user according to `tree`, whose summary is `state`.
    pub fn get(
        &mut self,
        (tree, state): (&impl TreeRead, AuthState),
        user: &str,
    ) -> Result<Arc<EffectivePermissions>, Error> {
        if state != self.state {
            *self = PermissionCache::new(state, self.bytes_max);
        }
        if let Some(permissions) = self.by_name.get(user) {
            return Ok(Arc::clone(permissions));
        }
        let known = |roles: &[String]| Some(Arc::clone(&self.groups.get(roles)?.group));
        let permissions = Arc::new(EffectivePermissions::read(tree, user, known)?);
        while self.bytes > self.bytes_max {
            self.evict();
        }
        self.insert(&permissions);
        Ok(permissions)
    }

    fn insert(&mut self, user: &Arc<EffectivePermissions>) {
        for group in &user.groups {
            let shared = self.groups.entry(group.roles.clone()).or_insert_with(|| {
                self.bytes += group_bytes(group);
                let group = Arc::clone(group);
                SharedGroup { group, users: 0 }
            });
            shared.users += 1;
        }
        self.bytes += user_bytes(user);
        self.by_name.insert(user.user.clone(), Arc::clone(user));
        self.users.push(Arc::clone(user));
    }

    /// Drops a random user. If users take turns, the oldest one would be the next that is needed.
    fn evict(&mut self) {
        let at = self.rng.below(self.users.len() as u64);
        let user = self.users.swap_remove(at as usize);
        self.by_name.remove(&user.user);
        self.bytes -= user_bytes(&user);
        for group in &user.groups {
            let shared = self.groups.get_mut(&group.roles);
            let shared = shared.expect("the groups of a cached user are cached");
            shared.users -= 1;
            if shared.users == 0 {
                self.groups.remove(&group.roles);
                self.bytes -= group_bytes(group);
            }
        }
    }
}

/// Returns the approximate memory of a cached user, without that of the groups.
fn user_bytes(user: &EffectivePermissions) -> usize {
    let names = 2 * user.user.len() + name_bytes(&user.roles);
    size_of::<EffectivePermissions>() + names + size_of_val(&user.groups[..])
}

/// Returns the approximate memory of a cached group.
fn group_bytes(group: &RoleGroup) -> usize {
    size_of::<RoleGroup>() + 2 * name_bytes(&group.roles) + group.read.bytes() + group.write.bytes()
}

fn name_bytes(names: &[String]) -> usize {
    size_of_val(names) + names.iter().map(String::len).sum::<usize>()
}
