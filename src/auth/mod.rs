//! Users, roles and permissions. docs/internals/decisions/access.md has the reasons for the design.
//!
//! - `state` and `records` are what the store contains, and `change` is how the log changes it.
//! - `class` says what each request needs, and `rights` whether a user has that.
//! - `stamp` is the note of that check, with which a write enters the log.
//! - `calls` has the messages of etcd's Auth service.
//! - `tokens`, `jwt`, `passwords` and `hash_text` prove who a client is.

pub mod calls;
mod change;
#[cfg(feature = "server")]
mod claims;
mod class;
#[cfg(all(test, feature = "server"))]
mod format_tests;
#[doc(hidden)]
pub mod fuzz;
mod hash_text;
#[cfg(feature = "server")]
pub mod jwt;
mod key_set;
#[cfg(feature = "server")]
pub mod passwords;
pub mod records;
mod rights;
mod stamp;
mod state;
#[cfg(feature = "server")]
pub mod tokens;

pub use change::Change;
pub use class::{Class, Need, Subject};
pub use key_set::KeySet;
pub use records::{Permission, Role, User};
pub use rights::{Rights, RightsCache};
pub use stamp::Stamp;
pub use state::AuthState;

/// The name of the role that may do everything, and of the user who must have it.
pub const ROOT: &str = "root";
