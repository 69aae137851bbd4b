//! The merged permissions of some roles, which all users with these roles can share.

use super::records::Record;
use super::{KeySet, Permission, Role};
use quoin_storage::mvcc::Error;
use quoin_storage::mvcc::state::{self, StateKind};
use quoin_storage::tree::TreeRead;

/// The most groups that a user has. A check may search all of them.
pub(super) const GROUPS_MAX: usize = 16;

/// The keys that one or more roles permit.
#[derive(Debug)]
pub(super) struct RoleGroup {
    /// The names of the roles.
    pub roles: Vec<String>,
    /// The latest [`Role::restricted_revision`] among them.
    pub restricted_revision: u64,
    pub read: KeySet,
    pub write: KeySet,
}

impl RoleGroup {
    /// Divides the roles of a user into groups. A role that is alone is shared with all its users, so
    /// only the smallest roles are merged, and only if there would be too many groups.
    pub fn divide(tree: &impl TreeRead, roles: &[String]) -> Result<Vec<Vec<String>>, Error> {
        if roles.len() <= GROUPS_MAX {
            return Ok(roles.iter().map(|role| vec![role.clone()]).collect());
        }
        let mut by_size = Vec::with_capacity(roles.len());
        for role in roles {
            let record = state::get(tree, StateKind::AUTH, &Role::key(role))?;
            by_size.push((record.map_or(0, <[u8]>::len), role));
        }
        by_size.sort_unstable();
        let mut names = by_size.into_iter().map(|(_, role)| role.clone());
        let smallest = names.by_ref().take(roles.len() - GROUPS_MAX + 1);
        let mut groups = vec![smallest.collect()];
        groups.extend(names.map(|role| vec![role]));
        Ok(groups)
    }

    /// Reads and merges the permissions of these roles.
    pub fn read(tree: &impl TreeRead, roles: Vec<String>) -> Result<RoleGroup, Error> {
        let mut restricted_revision = 0;
        let mut granted = Vec::new();
        for name in &roles {
            let mut role = Role::get(tree, name)?.unwrap_or_default();
            restricted_revision = restricted_revision.max(role.restricted_revision);
            granted.append(&mut role.permissions);
        }
        let keys = |kind| {
            let permits = |of: &&Permission| of.kind == kind || of.kind == Permission::READ_WRITE;
            let permitted = granted.iter().filter(permits);
            KeySet::new(permitted.map(|of| (&of.key[..], &of.range_end[..])))
        };
        Ok(RoleGroup {
            roles,
            restricted_revision,
            read: keys(Permission::READ),
            write: keys(Permission::WRITE),
        })
    }
}
