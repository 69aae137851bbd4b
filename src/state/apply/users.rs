//! Executes changes of users and roles. Refusals are checked in the order in which etcd checks them.

use super::failure::Failure;
use super::outcome::{Outcome, OutcomeKind};
use super::replicated_limits::{AUTH_BYTES_MAX, AUTH_NAME_BYTES_MAX};
use crate::auth::records::{self, Record};
use crate::auth::{AuthState, Change, Permission, ROOT, Role, User};
use quoin_protocol::api::AuthError;
use quoin_storage::mvcc::state::{self, StateKind};
use quoin_storage::mvcc::{self, Meta};
use quoin_storage::tree::TreeWrite;

/// Executes a change. No alarm stops it, because an operator has to log in to clear one.
pub fn change_users<T: TreeWrite>(
    tree: &mut T,
    meta: &mut Meta,
    change: &Change,
) -> Result<Outcome, Failure> {
    let before = AuthState::decode(&meta.extra)?;
    let revision = meta.revision;
    let mut editor = Editor {
        tree,
        state: before,
        next_revision: before.revision + 1,
        may_exceed: !change.adds_data(),
    };
    match editor.run(change) {
        Ok(()) if editor.state == before => {}
        Ok(()) => editor.state.store(meta),
        Err(Stop::Refused(error)) => {
            assert_eq!(
                editor.state, before,
                "{change:?} was refused after it had written"
            );
            return Ok(OutcomeKind::Denied(error).at(revision));
        }
        Err(Stop::Failed(error)) => return Err(error.into()),
    }
    Ok(OutcomeKind::HeaderOnly.at(revision))
}

/// Why a change has not been made.
enum Stop {
    Refused(AuthError),
    Failed(mvcc::Error),
}

impl From<AuthError> for Stop {
    fn from(error: AuthError) -> Stop {
        Stop::Refused(error)
    }
}

impl From<mvcc::Error> for Stop {
    fn from(error: mvcc::Error) -> Stop {
        Stop::Failed(error)
    }
}

fn refuse_if(is_refused: bool, error: AuthError) -> Result<(), Stop> {
    if is_refused {
        Err(error.into())
    } else {
        Ok(())
    }
}

/// The auth store during one change.
struct Editor<'t, T> {
    tree: &'t mut T,
    state: AuthState,
    /// The revision of the auth store after the change.
    next_revision: u64,
    /// Whether the change is made even if the auth store is full.
    may_exceed: bool,
}

impl<T: TreeWrite> Editor<'_, T> {
    fn run(&mut self, change: &Change) -> Result<(), Stop> {
        match change {
            Change::Enable => self.enable(),
            Change::Disable if self.state.is_enabled => {
                state::remove(self.tree, StateKind::TOKEN_KEY, b"")?;
                (self.state.is_enabled, self.state.revision) = (false, self.next_revision);
                Ok(())
            }
            Change::SetTokenKey(key)
                if self.state.is_enabled && records::token_key(self.tree)?.is_none() =>
            {
                Ok(state::put(self.tree, StateKind::TOKEN_KEY, b"", key)?)
            }
            Change::Disable | Change::SetTokenKey(_) => Ok(()),
            Change::AddUser { user, hash } => self.add_user(user, hash.as_deref()),
            Change::DeleteUser { user } => {
                self.protect_root(user == ROOT)?;
                self.user(user)?;
                self.write::<User>(user, None)
            }
            Change::SetPassword { user, hash } => self.set_password(user, hash),
            Change::GrantRole { user, role } => self.grant_role(user, role),
            Change::RevokeRole { user, role } => {
                self.protect_root(user == ROOT && role == ROOT)?;
                let had_it = self.revoke_role(user, role)?;
                refuse_if(!had_it, AuthError::RoleNotGranted)
            }
            Change::AddRole { role } => {
                refuse_if(role.is_empty(), AuthError::RoleEmpty)?;
                refuse_if(Role::get(self.tree, role)?.is_some(), AuthError::RoleExists)?;
                self.write(role, Some(&Role::default()))
            }
            Change::DeleteRole { role } => self.delete_role(role),
            Change::Grant { role, permission } => self.grant(role, permission),
            Change::Revoke { role, permission } => self.revoke(role, permission),
        }
    }

    fn user(&self, name: &str) -> Result<User, Stop> {
        Ok(User::get(self.tree, name)?.ok_or(AuthError::UserNotFound)?)
    }

    fn role(&self, name: &str) -> Result<Role, Stop> {
        Ok(Role::get(self.tree, name)?.ok_or(AuthError::RoleNotFound)?)
    }

    /// Stores or removes a record, which raises the revision.
    fn write<R: Record>(&mut self, name: &str, record: Option<&R>) -> Result<(), Stop> {
        refuse_if(name.len() > AUTH_NAME_BYTES_MAX, AuthError::NameTooLong)?;
        let key = R::key(name);
        let value = record.map(R::encode);
        let cost = |value: Option<&[u8]>| value.map_or(0, |value| records::cost(&key, value));
        let old = cost(state::get(self.tree, StateKind::AUTH, &key)?);
        let bytes = (self.state.bytes as usize).saturating_sub(old) + cost(value.as_deref());
        refuse_if(
            bytes > AUTH_BYTES_MAX && !self.may_exceed,
            AuthError::StoreFull,
        )?;
        match value {
            Some(value) => state::put(self.tree, StateKind::AUTH, &key, &value)?,
            None => drop(state::remove(self.tree, StateKind::AUTH, &key)?),
        }
        self.state.bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        self.state.revision = self.next_revision;
        Ok(())
    }

    /// Refuses a change that `concerns_root` while nobody could undo it.
    fn protect_root(&self, concerns_root: bool) -> Result<(), Stop> {
        refuse_if(
            self.state.is_enabled && concerns_root,
            AuthError::InvalidManagement,
        )
    }

    fn enable(&mut self) -> Result<(), Stop> {
        let root = User::get(self.tree, ROOT)?.ok_or(AuthError::RootUserMissing)?;
        refuse_if(
            !root.roles.iter().any(|role| role == ROOT),
            AuthError::RootRoleMissing,
        )?;
        self.state.is_enabled = true;
        Ok(())
    }

    fn add_user(&mut self, name: &str, hash: Option<&[u8]>) -> Result<(), Stop> {
        refuse_if(name.is_empty(), AuthError::UserEmpty)?;
        refuse_if(User::get(self.tree, name)?.is_some(), AuthError::UserExists)?;
        let user = User {
            hash: hash.unwrap_or_default().to_vec(),
            has_no_password: hash.is_none(),
            roles: Vec::new(),
            password_revision: self.next_revision,
            restricted_revision: self.next_revision,
        };
        self.write(name, Some(&user))
    }

    fn set_password(&mut self, name: &str, hash: &[u8]) -> Result<(), Stop> {
        let mut user = self.user(name)?;
        if !user.has_no_password {
            user.hash = hash.to_vec();
        }
        user.password_revision = self.next_revision;
        user.restricted_revision = self.next_revision;
        self.write(name, Some(&user))
    }

    fn grant_role(&mut self, name: &str, role: &str) -> Result<(), Stop> {
        let mut user = self.user(name)?;
        if role != ROOT {
            self.role(role)?;
        }
        let Err(at) = user.roles.binary_search_by(|own| own.as_str().cmp(role)) else {
            return Ok(());
        };
        user.roles.insert(at, role.to_owned());
        self.write(name, Some(&user))
    }

    /// Returns whether the user had the role.
    fn revoke_role(&mut self, name: &str, role: &str) -> Result<bool, Stop> {
        let mut user = self.user(name)?;
        let Ok(at) = user.roles.binary_search_by(|own| own.as_str().cmp(role)) else {
            return Ok(false);
        };
        user.roles.remove(at);
        user.restricted_revision = self.next_revision;
        self.write(name, Some(&user))?;
        Ok(true)
    }

    fn delete_role(&mut self, role: &str) -> Result<(), Stop> {
        self.protect_root(role == ROOT)?;
        self.role(role)?;
        self.write::<Role>(role, None)?;
        for user in User::names(self.tree)? {
            self.revoke_role(&user, role)?;
        }
        Ok(())
    }

    fn grant(&mut self, name: &str, permission: &Permission) -> Result<(), Stop> {
        refuse_if(!permission.has_keys(), AuthError::InvalidManagement)?;
        let mut role = self.role(name)?;
        match position(&role, permission) {
            Some(at) => {
                let old = std::mem::replace(&mut role.permissions[at].kind, permission.kind);
                if permission.kind != old && permission.kind != Permission::READ_WRITE {
                    role.restricted_revision = self.next_revision;
                }
            }
            None => {
                let at = role
                    .permissions
                    .partition_point(|own| own.key <= permission.key);
                role.permissions.insert(at, permission.clone());
            }
        }
        self.write(name, Some(&role))
    }

    fn revoke(&mut self, name: &str, permission: &Permission) -> Result<(), Stop> {
        let mut role = self.role(name)?;
        let at = position(&role, permission).ok_or(AuthError::PermissionNotGranted)?;
        role.permissions.remove(at);
        role.restricted_revision = self.next_revision;
        self.write(name, Some(&role))
    }
}

/// Returns where a role has a permission for the same keys.
fn position(role: &Role, of: &Permission) -> Option<usize> {
    let mut permissions = role.permissions.iter();
    permissions.position(|own| own.key == of.key && own.range_end == of.range_end)
}
