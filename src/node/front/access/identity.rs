//! What clients have shown to prove who they are.
//!
//! A proof belongs to a request, not to its connection: gRPC sends a token with each call. The front keeps the proof
//! itself, even while authentication is disabled, because authentication may be enabled while the request waits, and
//! the request is then checked again.

use super::login::expiries::Expiry;
use super::login::tokens::Claims;
use core::net::SocketAddr;
use quoin_state::auth::{AuthState, EffectivePermissions};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Weak;

/// The proof that comes with a call of etcd's API.
#[derive(Clone, Copy)]
pub enum Credentials<'a> {
    /// There is none, and the connection's certificate does not count.
    None,
    /// The certificate of the connection, if it has one.
    Certificate,
    /// A token.
    Token(&'a [u8]),
    /// The server itself reads, to check its health. The client never sees the result.
    Server,
}

pub(super) enum Proof {
    Token(Rc<[u8]>),
    /// The common name of a verified certificate.
    Name(String),
    Server,
}

/// The author of requests: a proof, and what the front has found out about it.
pub struct Caller {
    pub(super) proof: Proof,
    pub(super) known: RefCell<Known>,
}

/// The result of an earlier check.
pub(super) struct Cached<T> {
    /// The state of the auth store for which it holds.
    pub state: AuthState,
    pub value: T,
}

/// The results of a caller's earlier checks.
#[derive(Default)]
pub(super) struct Known {
    pub claims: Option<Cached<Claims>>,
    /// Present together with the claims.
    pub expiry: Option<Expiry>,
    /// The [`EffectivePermissions::password_digest`] with which the token was last valid. While the user's digest is
    /// still this one, calls that were already admitted continue, even if the same password has been set again.
    pub password_digest: Option<u64>,
    /// The permissions of the user. The reference is weak, so that an idle caller does not keep permissions in memory
    /// that the front's cache has dropped.
    pub permissions: Option<Cached<Weak<EffectivePermissions>>>,
}

impl Caller {
    pub(super) fn new(proof: Proof) -> Rc<Caller> {
        let known = RefCell::default();
        Rc::new(Caller { proof, known })
    }

    /// Returns the caller for whom a verified certificate with this common name stands.
    pub fn named(common_name: &str) -> Rc<Caller> {
        Caller::new(Proof::Name(common_name.to_owned()))
    }

    /// Returns whether the proof is a token, valid or not.
    pub fn has_token(&self) -> bool {
        matches!(self.proof, Proof::Token(_))
    }

    /// Returns whether the server itself is the caller.
    pub fn is_server(&self) -> bool {
        matches!(self.proof, Proof::Server)
    }

    /// Returns the user that the proof names, as far as that is known to be genuine.
    pub fn user(&self) -> Option<String> {
        match &self.proof {
            Proof::Name(name) => Some(name.clone()),
            Proof::Token(_) => Some(self.known.borrow().claims.as_ref()?.value.user.clone()),
            Proof::Server => None,
        }
    }
}

impl std::fmt::Debug for Caller {
    /// Leaves out the token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Caller").field(&self.user()).finish()
    }
}

/// What is known about the age of the published root when a request is served.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Freshness {
    /// The request has not waited for a barrier.
    #[default]
    Unknown,
    /// The root contains every change that was acknowledged before the request arrived.
    Current,
    /// The barrier has failed, so nothing newer is to be had.
    Unconfirmed,
}

impl Freshness {
    /// Returns the freshness after a barrier that has succeeded if `ok`.
    pub fn after_barrier(ok: bool) -> Freshness {
        if ok {
            Freshness::Current
        } else {
            Freshness::Unconfirmed
        }
    }
}

/// The unserved frames of a native connection that arrived before its last barrier. That barrier covers them, so they
/// are judged by its result, and need none of their own.
#[derive(Debug, Default)]
pub struct CoveredFrames {
    pub bytes: usize,
    /// The result of the barrier.
    pub freshness: Freshness,
}

impl CoveredFrames {
    /// Records that a frame of this length has been served.
    #[inline]
    pub fn consume(&mut self, frame_bytes: usize) {
        self.bytes = self.bytes.saturating_sub(frame_bytes);
    }
}

/// What a connection knows about its client.
#[derive(Debug, Default)]
pub struct Identity {
    /// The client's address; `None` for a Unix socket.
    pub address: Option<SocketAddr>,
    /// The caller of requests without a token.
    pub certificate: Option<Rc<Caller>>,
    /// The caller of the last token. On a native connection, it makes all later requests.
    pub token: Option<Rc<Caller>>,
    /// Whether all frames of a native connection wait, because an earlier one waits for a login or for a barrier. They
    /// would otherwise overtake that frame.
    pub is_paused: bool,
    pub covered: CoveredFrames,
}

impl Identity {
    /// Returns the caller of a native request.
    #[inline]
    pub fn native_caller(&self) -> Option<Rc<Caller>> {
        self.token.as_ref().or(self.certificate.as_ref()).cloned()
    }

    /// Returns the freshness for the next native frame.
    #[inline]
    pub fn freshness(&self, frame_bytes: usize) -> Freshness {
        if frame_bytes <= self.covered.bytes {
            self.covered.freshness
        } else {
            Freshness::Unknown
        }
    }
}
