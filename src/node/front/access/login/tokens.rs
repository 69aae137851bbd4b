//! Tokens: what a client shows instead of its password.
//!
//! A simple token is signed with a key of the cluster, so every front of every member can verify it,
//! and a login writes nothing to the log.

pub use super::claims::{Claims, Login};

use super::jwt::Jwt;
use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quoin_protocol::api::AuthError;

/// The kind of tokens that a member issues and accepts.
#[derive(Debug)]
pub enum Tokens {
    /// Simple tokens, which expire when they have not been used for this many milliseconds.
    Simple(u64),
    /// JSON Web Tokens, which are signed with a key of the operator.
    Jwt(Jwt),
}

impl Tokens {
    /// Returns whether these tokens are signed with the cluster's key.
    pub fn need_key(&self) -> bool {
        matches!(self, Tokens::Simple(_))
    }

    /// Returns a new token. This may take a millisecond, so it must not run on a worker.
    pub fn issue(&self, login: &Login) -> Result<String, AuthError> {
        match self {
            Tokens::Simple(_) => Ok(issue_simple(login)),
            Tokens::Jwt(jwt) => jwt.issue(login),
        }
    }

    /// Returns what a token says if it is genuine, even if it has expired. `key` is the cluster's.
    pub fn verify(&self, token: &[u8], key: Option<&[u8]>) -> Option<Claims> {
        match self {
            Tokens::Simple(ttl_ms) => verify_simple(token, key?, *ttl_ms),
            Tokens::Jwt(jwt) => jwt.verify(token),
        }
    }
}

fn issue_simple(login: &Login) -> String {
    let numbers = [login.revision, login.unix_ms, login.nonce].map(u64::to_le_bytes);
    let content = [numbers.as_flattened(), login.user.as_bytes()].concat();
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &login.key), &content);
    let encode = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
    format!("{}.{}", encode(&content), encode(signature.as_ref()))
}

fn verify_simple(token: &[u8], key: &[u8], ttl_ms: u64) -> Option<Claims> {
    let (content, signature) = str::from_utf8(token).ok()?.split_once('.')?;
    let decode = |text| URL_SAFE_NO_PAD.decode(text).ok();
    let content = decode(content)?;
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    hmac::verify(&key, &content, &decode(signature)?).ok()?;
    let (revision, rest) = content.split_first_chunk()?;
    let (unix_ms, rest) = rest.split_first_chunk()?;
    let (_nonce, user) = rest.split_first_chunk::<8>()?;
    Some(Claims {
        user: String::from_utf8(user.to_vec()).ok()?,
        revision: u64::from_le_bytes(*revision),
        begins_ms: 0,
        expires_ms: u64::from_le_bytes(*unix_ms).saturating_add(ttl_ms),
        renewal_ms: ttl_ms,
        is_tied_to_revision: false,
    })
}

/// The secret from which a front derives salts and keys, because it has no other randomness that
/// clients cannot guess.
#[derive(Clone)]
pub struct Secret(pub [u8; 32]);

impl Secret {
    /// Returns bytes that are unpredictable without the secret, and differ for different `inputs`.
    pub fn derive(&self, inputs: [u64; 3]) -> [u8; 32] {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.0);
        let derived = hmac::sign(&key, inputs.map(u64::to_le_bytes).as_flattened());
        derived.as_ref().try_into().expect("SHA-256 has 32 bytes")
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}
