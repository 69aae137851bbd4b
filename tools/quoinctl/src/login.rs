//! The user of a run, and the token that all its calls share.

use crate::error::{CommandError, bad_arguments};
use crate::password::Secret;
use hyper::header::HeaderValue;
use quoin_client::Security;
use std::sync::{Mutex, PoisonError};

/// How a user proves who it is, other than with a certificate.
#[derive(Debug, Clone)]
pub enum Proof {
    /// A name and a password.
    Password(String, Secret),
    Token(Secret),
}

/// The result of a login: a token, or `None` if the cluster needs none.
pub type Token = Option<HeaderValue>;

/// A user and its token.
#[derive(Debug)]
pub struct Login {
    pub proof: Proof,
    /// The settings of native clients. They hold the token, which all their clones share.
    pub security: Security,
    /// Whether a login has found that authentication is disabled.
    is_disabled: Mutex<bool>,
}

impl Login {
    /// Does not connect yet.
    pub fn new(proof: Proof) -> Login {
        let security = match &proof {
            Proof::Password(user, password) => Security::default().with_user(user, &password.0),
            Proof::Token(token) => Security::default().with_token(&token.0),
        };
        Login {
            proof,
            security: security.sharing_token(),
            is_disabled: Mutex::default(),
        }
    }

    /// Returns the token for a call of etcd's API. Calls `log_in` with the name and the password if
    /// there is no token yet, or only the one that a server has `refused`.
    pub fn token(
        &self,
        refused: Option<&Token>,
        log_in: impl FnOnce(&str, &str) -> Result<Option<String>, CommandError>,
    ) -> Result<Token, CommandError> {
        let (user, password) = match &self.proof {
            Proof::Token(token) => return header(token.0.as_bytes()).map(Some),
            Proof::Password(user, password) => (user, password),
        };
        // Other threads wait for this login, instead of making their own.
        let mut is_disabled = self
            .is_disabled
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let known = self.security.token().as_deref().map(header).transpose()?;
        if (known.is_some() || *is_disabled) && Some(&known) != refused {
            return Ok(known);
        }
        let Some(token) = log_in(user, &password.0)? else {
            *is_disabled = true;
            return Ok(None);
        };
        self.security.set_token(token.as_bytes());
        header(token.as_bytes()).map(Some)
    }
}

fn header(token: &[u8]) -> Result<HeaderValue, CommandError> {
    let mut header = HeaderValue::from_bytes(token).map_err(|_| {
        bad_arguments("the token contains a line break or another control character; remove it")
    })?;
    header.set_sensitive(true);
    Ok(header)
}
