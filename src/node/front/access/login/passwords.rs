//! The work with a password, which takes about a tenth of a second and so never runs on a worker.

pub use quoin_state::auth::hash_text::COSTS;

use super::tokens::{Login, Tokens};
use quoin_node_base::messages::PasswordResult;
use quoin_protocol::api::AuthError;
use quoin_state::auth::hash_text;
use std::sync::Arc;

/// The length of the longest new password, because bcrypt ignores all further bytes. A login with a longer password is
/// not refused, but ignores the rest, too: etcd 3.4 has accepted such passwords, so users may still have them.
pub const PASSWORD_BYTES_MAX: usize = 72;
/// The cost unless the operator chooses another.
pub const COST_DEFAULT: u32 = 10;

/// A piece of work for the password thread.
#[expect(missing_docs, reason = "the names say it")]
pub enum PasswordJob {
    /// Hashes a new password; `cost` is one of [`COSTS`]. If the user's `current` hash is of this password and cost,
    /// that hash is the result, and not one with a new salt. Fronts see by the unchanged hash that the password has
    /// stayed the same, and let the user's calls in progress continue.
    Hash {
        password: Vec<u8>,
        current: Vec<u8>,
        cost: u32,
        salt: [u8; 16],
    },
    /// Compares a password with a hash, and issues a token if they match.
    Login {
        password: Vec<u8>,
        hash: Vec<u8>,
        login: Login,
        tokens: Arc<Tokens>,
    },
}

impl PasswordJob {
    /// Does the work. `age_ms` returns the time since the job was made: a token's life begins only after the
    /// comparison, which can take seconds on a busy core.
    pub fn run(self, age_ms: impl FnOnce() -> u64) -> PasswordResult {
        PasswordResult(match self {
            PasswordJob::Hash {
                password,
                current,
                cost,
                salt,
            } => hash(&password, &current, cost, salt),
            PasswordJob::Login {
                password,
                hash,
                mut login,
                tokens,
            } => {
                if matches(&password, &hash) {
                    login.unix_ms += age_ms();
                    tokens.issue(&login)
                } else {
                    Err(AuthError::LoginFailed)
                }
            }
        })
    }
}

fn hash(password: &[u8], current: &[u8], cost: u32, salt: [u8; 16]) -> Result<String, AuthError> {
    if password.len() > PASSWORD_BYTES_MAX {
        return Err(AuthError::PasswordTooLong);
    }
    if current.starts_with(format!("$2a${cost:02}$").as_bytes())
        && matches(password, current)
        && let Ok(current) = str::from_utf8(current)
    {
        return Ok(current.to_owned());
    }
    let parts = bcrypt::hash_with_salt(password, cost, salt).expect("the cost was checked");
    // This is the version that etcd writes.
    Ok(parts.format_for_version(bcrypt::Version::TwoA))
}

fn matches(password: &[u8], hash: &[u8]) -> bool {
    hash_text::normalize(hash).is_some_and(|hash| bcrypt::verify(password, &hash).unwrap_or(false))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_login_does_not_shorten_the_life_of_its_token() {
        let tokens = Arc::new(Tokens::Simple(3_000));
        let job = PasswordJob::Login {
            password: b"secret".to_vec(),
            hash: hash(b"secret", b"", 4, [0; 16]).unwrap().into(),
            login: Login {
                user: "app".into(),
                revision: 1,
                unix_ms: 10_000,
                key: b"key".to_vec(),
                nonce: 0,
            },
            tokens: Arc::clone(&tokens),
        };
        let token = job.run(|| 5_000).0.unwrap();
        let claims = tokens.verify(token.as_bytes(), Some(b"key")).unwrap();
        assert_eq!(claims.expires_ms, 18_000);
    }
}
