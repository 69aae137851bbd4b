//! The calls of a front that wait for a password thread. One of them has its turn at a time.

use super::AuthConfig;
use super::login::passwords::PasswordJob;
use super::login::tokens::Login;
use super::turns::Turns;
use crate::flow_control::turn::PinnedRoot;
use crate::requests::ids::ConnectionId;
use core::net::IpAddr;
use quoin_node_base::messages::FrontId;
use quoin_node_base::waiters::WaiterId;
use quoin_protocol::api::AuthError;
use quoin_state::auth::records::{self, Record};
use quoin_state::auth::{AuthState, Change, User};
use quoin_state::limits;
use quoin_storage::mvcc;
use std::sync::Arc;

/// The passwords that may wait in a front for a password thread. Further calls are refused.
const PASSWORDS_WAITING: usize = 2_048;

/// The first input of `Secret::derive`. It differs for salts and keys, so that a salt, which is not secret, never
/// reveals a key.
const SALT: u64 = 1;
const KEY: u64 = 2;

/// What a password is for.
pub enum Purpose {
    /// A login of this user.
    Login(String),
    /// This change, which is proposed with this envelope when it has the hash.
    Change(Change, Vec<u8>),
}

impl Purpose {
    /// Returns the user in whose turn the call runs. Changes take turns with the logins, as if they
    /// were those of one more user.
    fn user(&self) -> &str {
        match self {
            Purpose::Login(user) => user,
            Purpose::Change(..) => "",
        }
    }
}

/// A call with a password.
pub struct PasswordCall {
    pub waiter: WaiterId,
    /// The connection, and the client's number for the call.
    pub call: (ConnectionId, u64),
    pub password: Vec<u8>,
    pub purpose: Purpose,
}

/// The next step of a call.
pub enum Step {
    /// The password thread has to do this.
    Work(PasswordJob),
    /// The login needs the cluster's key for tokens, and there is none.
    LacksKey,
    /// The login fails.
    Refused(AuthError),
}

/// Returns whether a password matches the hash of the empty one. bcrypt appends a zero byte, and repeats the result
/// until it has 72 bytes.
fn is_empty_to_bcrypt(password: &[u8]) -> bool {
    password.iter().take(72).all(|byte| *byte == 0)
}

/// The calls of a front.
pub struct Passwords {
    config: AuthConfig,
    front: FrontId,
    waiting: Turns<PasswordCall>,
    /// The call whose turn it is. It has been handed to the thread if `is_running`.
    pub current: Option<PasswordCall>,
    pub is_running: bool,
    /// The time before which the key for tokens is not proposed again. A proposal may be lost, so it is repeated at
    /// intervals while a login waits for the key.
    pub next_key_ns: u64,
    jobs: u64,
    /// The revision of the auth store from which the last login has its hash.
    login_revision: u64,
}

impl Passwords {
    pub fn new(config: &AuthConfig, front: FrontId) -> Passwords {
        Passwords {
            config: config.clone(),
            front,
            waiting: Turns::default(),
            current: None,
            is_running: false,
            next_key_ns: 0,
            jobs: 0,
            login_revision: 0,
        }
    }

    /// Returns whether another call of this address and user may wait.
    pub fn has_capacity(&self, address: Option<IpAddr>, purpose: &Purpose) -> bool {
        self.waiting.len() < PASSWORDS_WAITING
            && self.waiting.len_of(address) < limits::PASSWORDS_WAITING_PER_ADDRESS
            && self.waiting.len_of_user(address, purpose.user())
                < limits::PASSWORDS_WAITING_PER_USER
    }

    pub fn add(&mut self, address: Option<IpAddr>, call: PasswordCall) {
        let user = call.purpose.user().to_owned();
        self.waiting.push(address, &user, call);
    }

    /// Removes a call that has not had its turn; returns its waiter.
    pub fn cancel(
        &mut self,
        address: Option<IpAddr>,
        id: ConnectionId,
        number: u64,
    ) -> Option<WaiterId> {
        let call = (id, number);
        Some(self.waiting.remove(address, |of| of.call == call)?.waiter)
    }

    /// Returns how many calls have not had their turn.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Returns whether a call waits although no other one has its turn.
    pub fn has_next(&self) -> bool {
        self.current.is_none() && self.waiting.len() > 0
    }

    /// Returns the call for which the thread can work now.
    pub fn take_next(&mut self) -> Option<PasswordCall> {
        if self.is_running {
            None
        } else {
            self.current.take().or_else(|| self.waiting.pop())
        }
    }

    /// Returns the next step of a call according to a root. `unix_ms` is the time.
    pub fn step(
        &mut self,
        call: &PasswordCall,
        root: PinnedRoot<'_>,
        unix_ms: u64,
    ) -> Result<Step, mvcc::Error> {
        self.jobs += 1;
        let password = call.password.clone();
        let random = self
            .config
            .secret
            .derive([SALT, self.front.0.into(), self.jobs]);
        let salt = std::array::from_fn(|at| random[at]);
        let cost = self.config.bcrypt_cost;
        let user = match &call.purpose {
            Purpose::Login(user) => user,
            Purpose::Change(change, _) => {
                let user = match change {
                    Change::SetPassword { user, .. } => User::get(root.tree, user)?,
                    _ => None,
                };
                return Ok(Step::Work(PasswordJob::Hash {
                    password,
                    current: user.unwrap_or_default().hash,
                    cost,
                    salt,
                }));
            }
        };
        self.login_revision = root.auth.revision;
        let hash = match password_hash(root, user)? {
            Ok(hash) => hash,
            Err(error) => return Ok(Step::Refused(error)),
        };
        if is_empty_to_bcrypt(&password) && !self.config.allows_empty_passwords {
            return Ok(Step::Refused(AuthError::LoginFailed));
        }
        let key = records::token_key(root.tree)?;
        if key.is_none() && self.config.tokens.need_key() {
            return Ok(Step::LacksKey);
        }
        let login = Login {
            user: user.clone(),
            revision: root.auth.revision,
            unix_ms,
            key: key.unwrap_or_default().to_vec(),
            nonce: u64::from_le_bytes(std::array::from_fn(|at| random[at])),
        };
        let tokens = Arc::clone(&self.config.tokens);
        Ok(Step::Work(PasswordJob::Login {
            password,
            hash,
            login,
            tokens,
        }))
    }

    /// Returns whether the current call is a login whose user's password was set during its job. The job has then
    /// compared the old password, and its token is already invalid, so the login needs another job.
    pub fn is_overtaken(&self, root: PinnedRoot<'_>) -> Result<bool, mvcc::Error> {
        let Some(Purpose::Login(user)) = self.current.as_ref().map(|call| &call.purpose) else {
            return Ok(false);
        };
        let user = User::get(root.tree, user)?;
        Ok(user.is_some_and(|user| user.password_revision > self.login_revision))
    }

    /// Returns the change that gives the cluster a key for tokens. The key depends on the revision of the auth store.
    /// So a repeated proposal has the same key, but the key after authentication was disabled is a new one, and does
    /// not make the earlier tokens valid again.
    pub fn new_key(&self, state: AuthState) -> Change {
        Change::SetTokenKey(self.config.secret.derive([KEY, 0, state.revision]).to_vec())
    }
}

/// Returns the hash of a user's password, or why the user cannot log in with any.
pub fn password_hash(
    root: PinnedRoot<'_>,
    user: &str,
) -> Result<Result<Vec<u8>, AuthError>, mvcc::Error> {
    if !root.auth.is_enabled {
        return Ok(Err(AuthError::NotEnabled));
    }
    Ok(match User::get(root.tree, user)? {
        Some(user) if user.has_no_password => Err(AuthError::NoPassword),
        Some(user) => Ok(user.hash),
        None => Err(AuthError::LoginFailed),
    })
}
