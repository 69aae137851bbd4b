//! Users, roles and permissions. docs/internals/decisions/access.md has the reasons for the design.
//!
//! - `state` and `records` are what the store contains, and `change` is how the log changes it.
//! - `class` says what each request needs, and `permissions` whether a user has that.
//! - `permission_cache` keeps permissions in memory, where users share each `role_group`.
//! - `auth_context` records that check in the log, with each write.
//! - `calls` has the messages of etcd's Auth service.
//! - `hash_text` is the form in which the hash of a password is stored.

mod auth_context;
pub mod calls;
mod change;
mod class;
#[cfg(test)]
mod format_tests;
#[doc(hidden)]
pub mod fuzz;
pub mod hash_text;
mod key_set;
mod permission_cache;
mod permissions;
pub mod records;
mod role_group;
mod state;

pub use auth_context::AuthContext;
pub use change::Change;
pub use class::{Class, Need, Subject};
pub use key_set::KeySet;
pub use permission_cache::PermissionCache;
pub use permissions::EffectivePermissions;
pub use records::{Permission, Role, User};
pub use state::AuthState;

/// The name of the role that may do everything, and of the user who must have it.
pub const ROOT: &str = "root";
