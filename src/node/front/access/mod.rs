//! Authentication and RBAC checks of requests. docs/internals/decisions/access.md has the reasons.
//!
//! `check` judges a request by the root that it reads. `identity` is what a connection knows about its
//! client. `passwords` has the calls that wait for the password thread. `revocations` notices that anybody has lost
//! access.

pub mod call_token;
pub mod check;
pub mod identity;
pub mod login;
pub mod passwords;
pub mod revocations;
mod turns;

use login::expiries::Expiries;
use login::tokens::{Secret, Tokens};
use std::sync::Arc;

/// The settings of a front for users.
#[derive(Debug, Clone)]
pub struct AuthConfig {
    /// The kind of tokens.
    pub tokens: Arc<Tokens>,
    /// The same for all fronts of a member.
    pub expiries: Arc<Expiries>,
    /// The cost of new password hashes; one of [`COSTS`](crate::access::login::passwords::COSTS).
    pub bcrypt_cost: u32,
    /// The secret from which salts and the key for tokens are derived. It must be new for each incarnation, because the
    /// counter in its inputs starts again and salts would repeat. It must be unknown outside of the process, or others
    /// could compute the key and forge tokens.
    pub secret: Secret,
    /// Whether writes say who has sent them even while authentication is disabled.
    pub always_adds_auth_context: bool,
    /// Whether a new cluster refuses keys until authentication is first enabled.
    pub requires_setup: bool,
    /// Whether a user whose password is empty can log in.
    pub allows_empty_passwords: bool,
    /// The index of the last change of users that the log has and the store lacks when the incarnation begins. The
    /// member may have applied it before a crash, so the store's permissions may be older than ones that it has already
    /// enforced. So the gate serves no client's request from the store until this entry is applied, or a barrier has
    /// succeeded.
    pub unapplied_change: Option<u64>,
}

impl AuthConfig {
    /// Returns the default settings.
    pub fn new(secret: Secret) -> AuthConfig {
        AuthConfig {
            tokens: Arc::new(Tokens::Simple(300_000)),
            expiries: Arc::default(),
            bcrypt_cost: crate::access::login::passwords::COST_DEFAULT,
            secret,
            always_adds_auth_context: false,
            requires_setup: false,
            allows_empty_passwords: false,
            unapplied_change: None,
        }
    }
}
