//! Finds out whether anybody has lost access between two roots.
//!
//! The store records no deletion, and a front may skip roots, so comparing the users of two roots would miss one who was
//! added and deleted in between. But each change raises the revision of the auth store by one, and only an addition
//! also raises the number of its items, by one.

use crate::flow_control::turn::PinnedRoot;
use quoin_state::auth::records::Record;
use quoin_state::auth::{Role, User};
use quoin_storage::mvcc::Error;
use std::hash::{DefaultHasher, Hash, Hasher};

/// What reveals a revocation in one root of the auth store.
#[derive(Debug, Clone, Copy)]
pub struct AuthDigest {
    /// The revision of the auth store.
    pub revision: u64,
    /// The number of users, roles, grants of roles, and permissions.
    items: u64,
    /// A digest of the hashes of all passwords. Only `root` chooses hashes, so it need not resist an attacker.
    passwords: u64,
    /// The latest [`User::password_revision`].
    password_revision: u64,
}

impl AuthDigest {
    /// Reads all users and roles of a root.
    pub fn read(root: PinnedRoot<'_>) -> Result<AuthDigest, Error> {
        let mut items = 0;
        let mut passwords = DefaultHasher::new();
        let mut password_revision = 0;
        for name in User::names(root.tree)? {
            let user = User::get(root.tree, &name)?.unwrap_or_default();
            items += 1 + user.roles.len();
            user.hash.hash(&mut passwords);
            password_revision = password_revision.max(user.password_revision);
        }
        for name in Role::names(root.tree)? {
            let role = Role::get(root.tree, &name)?.unwrap_or_default();
            items += 1 + role.permissions.len();
        }
        Ok(AuthDigest {
            revision: root.auth.revision,
            items: items as u64,
            passwords: passwords.finish(),
            password_revision,
        })
    }

    /// Returns whether a change since an earlier root may have taken access from somebody.
    pub fn may_revoke_since(&self, earlier: &AuthDigest) -> bool {
        let changes = self.revision.saturating_sub(earlier.revision);
        let has_only_added = self.items == earlier.items + changes;
        // Configuration tools set the same password each time they are applied.
        let has_set_same_password = changes == 1
            && self.password_revision == self.revision
            && self.passwords == earlier.passwords;
        !has_only_added && !has_set_same_password
    }
}
