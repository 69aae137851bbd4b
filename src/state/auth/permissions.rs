//! What one user may do.

use super::key_set::Union;
use super::records::Record;
use super::role_group::RoleGroup;
use super::{Class, KeySet, Need, ROOT, User};
use quoin_protocol::api::AuthError;
use quoin_storage::mvcc::{Error, lease};
use quoin_storage::tree::TreeRead;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

/// The keys on leases that are checked for a user who lists the leases. If there are more, the user
/// needs the permission to read all keys.
const LISTED_LEASE_KEYS: usize = 4_096;

/// The roles of a user, and their permissions, at one revision of the auth store.
#[derive(Debug, Default)]
pub struct EffectivePermissions {
    /// The user's name.
    pub user: String,
    /// Whether the user exists. A certificate or a JWT may name one who does not.
    pub exists: bool,
    /// Whether the user has the role `root`.
    pub is_root: bool,
    /// See [`User::password_revision`].
    pub password_revision: u64,
    /// A digest of the password's hash, if the user has one. It stays if the same password is set again.
    pub password_digest: Option<u64>,
    /// The last revision of the auth store at which the user may have lost something. Whatever was
    /// permitted at this revision or later still is.
    pub restricted_revision: u64,
    pub(super) roles: Vec<String>,
    /// What the roles permit; empty for `root`.
    pub(super) groups: Vec<Arc<RoleGroup>>,
}

impl EffectivePermissions {
    /// Reads the permissions of a user. `known` returns the group of some roles, if it was read before.
    pub(super) fn read(
        tree: &impl TreeRead,
        name: &str,
        known: impl Fn(&[String]) -> Option<Arc<RoleGroup>>,
    ) -> Result<EffectivePermissions, Error> {
        let mut permissions = EffectivePermissions {
            user: name.to_owned(),
            restricted_revision: u64::MAX,
            ..EffectivePermissions::default()
        };
        let Some(user) = User::get(tree, name)? else {
            return Ok(permissions);
        };
        permissions.restricted_revision = user.restricted_revision;
        permissions.is_root = user.roles.iter().any(|role| role == ROOT);
        if !permissions.is_root {
            for roles in RoleGroup::divide(tree, &user.roles)? {
                let group = match known(&roles) {
                    Some(group) => group,
                    None => Arc::new(RoleGroup::read(tree, roles)?),
                };
                permissions.restricted_revision = permissions
                    .restricted_revision
                    .max(group.restricted_revision);
                permissions.groups.push(group);
            }
        }
        Ok(EffectivePermissions {
            exists: true,
            password_revision: user.password_revision,
            password_digest: (!user.hash.is_empty()).then(|| digest(&user.hash)),
            roles: user.roles,
            ..permissions
        })
    }

    /// Returns why the user may not make a request of this class, if so. `tree` has the leases.
    #[inline]
    pub fn refusal(
        &self,
        tree: &impl TreeRead,
        class: Class<'_>,
    ) -> Result<Option<AuthError>, Error> {
        let is_permitted = match class {
            _ if self.is_root => true,
            Class::Public | Class::User => true,
            Class::Keys(subject) => {
                let mut has_all = Ok(true);
                subject.needs(&mut |need| {
                    if matches!(has_all, Ok(true)) {
                        has_all = self.has(tree, need);
                    }
                });
                has_all?
            }
            _ if !self.exists => return Ok(Some(AuthError::UserNotFound)),
            Class::RootOrUser(user) => self.user == user,
            Class::RootOrRole(role) => self.roles.iter().any(|own| own == role),
            Class::Root => false,
        };
        Ok((!is_permitted).then_some(AuthError::PermissionDenied))
    }

    /// Returns whether the user may read the keys of a range request.
    #[inline]
    pub fn may_read(&self, key: &[u8], range_end: &[u8]) -> bool {
        self.is_root || self.readable().covers(key, range_end)
    }

    /// Returns whether the user has one permission. `tree` has the leases.
    #[inline]
    pub fn has(&self, tree: &impl TreeRead, need: Need<'_>) -> Result<bool, Error> {
        match need {
            _ if self.is_root => Ok(true),
            Need::Read(key, range_end) => Ok(self.readable().covers(key, range_end)),
            Need::Write(key, range_end) => Ok(self.writable().covers(key, range_end)),
            Need::ReadLease(id) => covers_lease(&self.readable(), tree, id),
            Need::WriteLease(id) => covers_lease(&self.writable(), tree, id),
            Need::ReadLeases if self.readable().covers(&[0], &[0]) => Ok(true),
            Need::ReadLeases => {
                let mut seen = 0;
                let mut covers = true;
                lease::all_keys(tree, &mut |key| {
                    seen += 1;
                    covers = seen <= LISTED_LEASE_KEYS && self.readable().covers(key, b"");
                    covers
                })?;
                Ok(covers)
            }
        }
    }

    #[inline]
    fn readable(&self) -> Union<impl Iterator<Item = &KeySet> + Clone> {
        Union(self.groups.iter().map(|group| &group.read))
    }

    #[inline]
    fn writable(&self) -> Union<impl Iterator<Item = &KeySet> + Clone> {
        Union(self.groups.iter().map(|group| &group.write))
    }
}

/// Only `root` chooses hashes, so this need not resist an attacker.
fn digest(hash: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(hash);
    hasher.finish()
}

/// Returns whether a set contains all keys of a lease. This takes one look-up for each interval of the
/// set that has such keys, however many there are.
fn covers_lease<'s>(
    set: &Union<impl Iterator<Item = &'s KeySet> + Clone>,
    tree: &impl TreeRead,
    id: i64,
) -> Result<bool, Error> {
    let mut from = &b""[..];
    while let Some(key) = lease::first_key(tree, id, from)? {
        match set.span_end(&key) {
            None => return Ok(false),
            Some(None) => break,
            Some(Some(end)) => from = end,
        }
    }
    Ok(true)
}
