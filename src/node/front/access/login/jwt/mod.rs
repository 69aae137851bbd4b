//! JSON Web Tokens with etcd's claims, so that etcd and quoin accept each other's.
//!
//! The `jsonwebtoken` crate only signs and verifies. Its check of claims reads the system's clock, which a front must
//! not do, because the simulator could not replay it. So the claims are read here, and the front compares them with its
//! own time.

mod keys;
#[cfg(test)]
mod tests;

pub use keys::{KeyError, SignMethod};

use super::claims::{Claims, Login};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::crypto;
use keys::Keys;
use quoin_protocol::api::AuthError;
use serde_json::{Value, json};

/// Issues and verifies the tokens of one method and one key.
pub struct Jwt {
    method: SignMethod,
    keys: Keys,
    ttl_ms: u64,
}

impl Jwt {
    /// Reads the contents of the key files. With only a public key, no token can be issued. New tokens
    /// are valid for `ttl_ms`.
    pub fn new(
        method: SignMethod,
        private: Option<&[u8]>,
        public: Option<&[u8]>,
        ttl_ms: u64,
    ) -> Result<Jwt, KeyError> {
        let keys = Keys::read(method, private, public)?;
        Ok(Jwt {
            method,
            keys,
            ttl_ms,
        })
    }

    pub(super) fn issue(&self, login: &Login) -> Result<String, AuthError> {
        let expires = login.unix_ms.saturating_add(self.ttl_ms) / 1_000;
        let claims = json!({"exp": expires, "revision": login.revision, "username": login.user});
        self.sign(&json!({"alg": self.method.name(), "typ": "JWT"}), &claims)
    }

    fn sign(&self, header: &Value, claims: &Value) -> Result<String, AuthError> {
        let key = self.keys.signing.as_ref().ok_or(AuthError::VerifyOnly)?;
        let parts = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        let content = parts.join(".");
        let signature = crypto::sign(content.as_bytes(), key, self.method.algorithm());
        let signature = signature.expect("the key was checked when it was read");
        Ok(format!("{content}.{signature}"))
    }

    pub(super) fn verify(&self, token: &[u8]) -> Option<Claims> {
        let (content, signature) = str::from_utf8(token).ok()?.rsplit_once('.')?;
        let (header, claims) = content.split_once('.')?;
        // The signature is verified with the operator's algorithm, never with the one that the token names, or a forger
        // could choose it. That comes first, so that no JSON of an unverified token is parsed.
        let key = &self.keys.verifying;
        let algorithm = self.method.algorithm();
        if !crypto::verify(signature, content.as_bytes(), key, algorithm).ok()? {
            return None;
        }
        if decode(header)?["alg"] != self.method.name() {
            return None;
        }
        let claims = decode(claims)?;
        // JSON has only one kind of number, so a time or a revision may have a fraction, and is read as a float. The
        // conversions to integers saturate, so a value that is out of range cannot wrap around.
        let time_ms = |name, absent| match claims.get(name) {
            Some(seconds) => Some((seconds.as_f64()? as u64).saturating_mul(1_000)),
            None => Some(absent),
        };
        Some(Claims {
            user: claims["username"].as_str()?.to_owned(),
            revision: claims["revision"].as_f64()? as u64,
            begins_ms: time_ms("nbf", 0)?,
            expires_ms: time_ms("exp", u64::MAX)?,
            renewal_ms: 0,
            is_tied_to_revision: true,
        })
    }
}

fn decode(part: &str) -> Option<Value> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

impl std::fmt::Debug for Jwt {
    /// Leaves out the keys.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Jwt").field(&self.method.name()).finish()
    }
}
