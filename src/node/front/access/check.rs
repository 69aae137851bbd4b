//! The check of permissions. Every verdict of a front comes from [`Access::check`].

use super::AuthConfig;
use super::identity::{Caller, Credentials, Identity, Known, Proof};
use crate::front::counts::AccessCounts;
use crate::front::turn::PinnedRoot;
use crate::login::tokens::{Claims, Tokens};
use core::net::SocketAddr;
use quoin_protocol::api::{AuthError, Request};
use quoin_state::apply::replicated_limits::AUTH_NAME_BYTES_MAX;
use quoin_state::auth::{AuthContext, AuthState, Class, Rights, RightsCache, Subject, records};
use quoin_state::limits;
use quoin_storage::mvcc;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

const MS: u64 = 1_000_000;
/// The memory that a known token needs besides its bytes and the user's name.
const TOKEN_COST: usize = 256;

/// Why a request is not served.
#[derive(Debug)]
pub enum Refusal {
    /// The caller may not make it.
    Denied(AuthError),
    /// The store is damaged.
    Damaged(mvcc::Error),
}

impl From<AuthError> for Refusal {
    fn from(error: AuthError) -> Refusal {
        Refusal::Denied(error)
    }
}

impl From<mvcc::Error> for Refusal {
    fn from(error: mvcc::Error) -> Refusal {
        Refusal::Damaged(error)
    }
}

/// When a request is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    /// It has just arrived, at this time of the front's clock.
    Arrival(u64),
    /// It has arrived at this time on a stream that was admitted earlier, and whose token the client
    /// cannot replace. That token must not have expired; apart from that, this is like `Later`.
    OnStream(u64),
    /// It was admitted earlier, and continues. Its token may expire meanwhile, but its user may not lose
    /// a right, or get another password.
    Later,
}

impl Moment {
    /// Returns whether the caller's token has been accepted for this call before.
    fn is_admitted(self) -> bool {
        !matches!(self, Moment::Arrival(_))
    }
}

/// The result of a check that has passed.
#[derive(Debug, Clone, Default)]
pub struct Authorization {
    /// The user's rights; `None` if nothing had to be checked.
    pub rights: Option<Arc<Rights>>,
    /// The revision of the auth store by which the request was judged; 0 if it was not.
    pub revision: u64,
}

/// A front's state for checks.
pub struct Access {
    tokens: Arc<Tokens>,
    rights: RightsCache,
    /// The callers of valid tokens, so that all connections share the time of their last use.
    callers: BTreeMap<Rc<[u8]>, Rc<Caller>>,
    caller_bytes: usize,
    next_scan_ns: u64,
    /// The time in milliseconds since 1970 at which the front's clock showed 0.
    origin_ms: u64,
    wants_auth_contexts: bool,
    /// Whether all members understand auth contexts.
    pub supports_auth_context: bool,
    pub counts: AccessCounts,
}

impl Access {
    pub fn new(config: &AuthConfig) -> Access {
        Access {
            tokens: Arc::clone(&config.tokens),
            rights: RightsCache::default(),
            callers: BTreeMap::new(),
            caller_bytes: 0,
            next_scan_ns: 0,
            origin_ms: 0,
            wants_auth_contexts: config.always_adds_auth_context,
            supports_auth_context: false,
            counts: AccessCounts::default(),
        }
    }

    /// Records the time of day.
    pub fn set_time(&mut self, unix_ms: u64, now_ns: u64) {
        self.origin_ms = unix_ms.saturating_sub(now_ns / MS);
    }

    /// Converts a time of the front's clock to milliseconds since 1970.
    pub fn unix_ms(&self, now_ns: u64) -> u64 {
        self.origin_ms + now_ns / MS
    }

    /// Returns the caller of a request with these credentials. Nothing is verified yet.
    #[inline]
    pub fn caller(
        &self,
        identity: &mut Identity,
        credentials: Credentials<'_>,
    ) -> Option<Rc<Caller>> {
        let token = match credentials {
            Credentials::None => return None,
            Credentials::Certificate => return identity.certificate.clone(),
            Credentials::Server => return Some(Caller::new(Proof::Server)),
            Credentials::Token(token) if token.len() > limits::TOKEN_BYTES_MAX => b"",
            Credentials::Token(token) => token,
        };
        let is_same =
            |last: &Rc<Caller>| matches!(&last.proof, Proof::Token(last) if **last == *token);
        if !identity.token.as_ref().is_some_and(is_same) {
            let known = self.callers.get(token).cloned();
            identity.token = Some(known.unwrap_or_else(|| Caller::new(Proof::Token(token.into()))));
        }
        identity.token.clone()
    }

    /// Judges a request of this class by `root`.
    #[inline]
    pub fn check(
        &mut self,
        root: PinnedRoot<'_>,
        caller: Option<&Rc<Caller>>,
        moment: Moment,
        class: Class<'_>,
    ) -> Result<Authorization, Refusal> {
        if !root.auth.is_enabled || matches!(class, Class::Public) {
            return Ok(Authorization::default());
        }
        // The next tick would find this out, too, but a write of the member may need an auth context before it.
        self.supports_auth_context = true;
        let caller = caller.ok_or(AuthError::UserEmpty)?;
        let known = &mut *caller.known.borrow_mut();
        let rights = match &caller.proof {
            Proof::Server => return Ok(Authorization::default()),
            Proof::Name(name) => self.rights_of(root, name, &mut known.rights)?,
            Proof::Token(token) => {
                self.verify(root, caller, token, known, moment)?;
                let (_, claims) = known.claims.as_ref().ok_or(AuthError::InvalidToken)?;
                let rights = self.rights_of(root, &claims.user, &mut known.rights)?;
                // Configuration tools set the same password on each run, which interrupts no call.
                let has_same_password = known.password_digest.is_some()
                    && known.password_digest == rights.password_digest;
                if !(moment.is_admitted() && has_same_password) {
                    check_age(claims, &rights, root.auth, moment, class)?;
                    // A member that is behind the login may know only an earlier password.
                    let knows_login = claims.revision <= root.auth.revision;
                    known.password_digest = rights.password_digest.filter(|_| knows_login);
                }
                rights
            }
        };
        match rights.refusal(root.tree, class)? {
            Some(error) => Err(error.into()),
            None => Ok(Authorization {
                rights: Some(rights),
                revision: root.auth.revision,
            }),
        }
    }

    #[inline]
    fn rights_of(
        &mut self,
        root: PinnedRoot<'_>,
        user: &str,
        known: &mut Option<(AuthState, std::sync::Weak<Rights>)>,
    ) -> Result<Arc<Rights>, Refusal> {
        let current = known.as_ref().filter(|(state, _)| *state == root.auth);
        if let Some(rights) = current.and_then(|(_, rights)| rights.upgrade()) {
            return Ok(rights);
        }
        if user.len() > AUTH_NAME_BYTES_MAX {
            return Err(AuthError::NameTooLong.into());
        }
        let rights = self.rights.get((root.tree, root.auth), user)?;
        *known = Some((root.auth, Arc::downgrade(&rights)));
        Ok(rights)
    }

    /// Checks that a token is genuine and, for a new request, has not expired; extends its life.
    #[inline]
    fn verify(
        &mut self,
        root: PinnedRoot<'_>,
        caller: &Rc<Caller>,
        token: &Rc<[u8]>,
        known: &mut Known,
        moment: Moment,
    ) -> Result<(), Refusal> {
        // The key changes only together with the state.
        let is_verified = |(at, _): &(AuthState, Claims)| *at == root.auth || moment.is_admitted();
        if !known.claims.as_ref().is_some_and(is_verified) {
            let claims = self.tokens.verify(token, records::token_key(root.tree)?);
            let mut claims = claims.ok_or(AuthError::InvalidToken)?;
            let extended_ms = known.claims.as_ref().map_or(0, |(_, old)| old.expires_ms);
            claims.expires_ms = claims.expires_ms.max(extended_ms);
            known.claims = Some((root.auth, claims));
            if self.caller_bytes < limits::KNOWN_TOKEN_BYTES && !self.callers.contains_key(token) {
                self.caller_bytes += token_cost(token);
                self.callers.insert(Rc::clone(token), Rc::clone(caller));
            }
        }
        if let Moment::Arrival(now_ns) | Moment::OnStream(now_ns) = moment
            && let Some((_, claims)) = &mut known.claims
        {
            let now_ms = self.unix_ms(now_ns);
            if !(claims.begins_ms..claims.expires_ms).contains(&now_ms) {
                return Err(AuthError::InvalidToken.into());
            }
            claims.expires_ms = claims
                .expires_ms
                .max(now_ms.saturating_add(claims.renewal_ms));
        }
        Ok(())
    }

    /// Returns the auth context for a write that has this authorization, if it needs one.
    #[inline]
    pub fn auth_context<'p>(
        &self,
        authorization: &'p Authorization,
        caller: Option<&'p Rc<Caller>>,
        address: Option<SocketAddr>,
        now_ns: u64,
    ) -> Option<AuthContext<'p>> {
        let user = match (&authorization.rights, caller.map(|caller| &caller.proof)) {
            (Some(rights), _) => &rights.user,
            _ if !(self.wants_auth_contexts && self.supports_auth_context) => return None,
            (None, Some(Proof::Name(name))) if name.len() <= AUTH_NAME_BYTES_MAX => name,
            (None, _) => "",
        };
        let (revision, unix_ms) = (authorization.revision, self.unix_ms(now_ns));
        Some(AuthContext {
            user,
            revision,
            is_by_member: false,
            unix_ms,
            address,
        })
    }

    /// Returns the auth context for a write that the member makes on its own, in the course of a user's call.
    pub fn own_auth_context<'u>(
        &self,
        user: &'u str,
        address: Option<SocketAddr>,
        now_ns: u64,
    ) -> Option<AuthContext<'u>> {
        let user = if user.len() <= AUTH_NAME_BYTES_MAX {
            user
        } else {
            ""
        };
        let unix_ms = self.unix_ms(now_ns);
        self.supports_auth_context.then_some(AuthContext {
            user,
            revision: 0,
            is_by_member: true,
            unix_ms,
            address,
        })
    }

    /// Forgets the tokens that have expired.
    pub fn tick(&mut self, now_ns: u64) {
        if now_ns < self.next_scan_ns {
            return;
        }
        self.next_scan_ns = now_ns + limits::TOKEN_SCAN_MS * MS;
        let now_ms = self.unix_ms(now_ns);
        // Tokens without an end would stay for ever, so a full table keeps only those in use.
        let is_full = self.caller_bytes >= limits::KNOWN_TOKEN_BYTES;
        self.callers.retain(|_, caller| {
            let known = caller.known.borrow();
            let is_valid = (known.claims.as_ref()).is_some_and(|(_, of)| now_ms < of.expires_ms);
            is_valid && (!is_full || Rc::strong_count(caller) > 1)
        });
        self.caller_bytes = self.callers.keys().map(|token| token_cost(token)).sum();
    }
}

/// Returns the memory of a known token. The name in its claims is shorter than the token.
fn token_cost(token: &[u8]) -> usize {
    TOKEN_COST + 2 * token.len()
}

/// Checks that nothing has happened since the login which ends a token.
#[inline]
fn check_age(
    claims: &Claims,
    rights: &Rights,
    state: AuthState,
    moment: Moment,
    class: Class<'_>,
) -> Result<(), AuthError> {
    use Request::*;
    let is_old = claims.revision < state.revision;
    let is_revoked = claims.revision < rights.password_revision || !rights.exists && is_old;
    if !claims.is_tied_to_revision {
        return match is_revoked || !rights.exists {
            true => Err(AuthError::InvalidToken),
            false => Ok(()),
        };
    }
    // Leases are spared, so that no change of another user interrupts their renewal. So are watches:
    // etcd's clients give one up if a change comes between their login and its creation.
    let names_keys = match class {
        Class::Keys(Subject::Store(request)) => match request {
            Range(_) | Put(_) | DeleteRange(_) | Txn(_) => true,
            LeaseGrant(_) | LeaseRevoke(_) | LeaseKeepAlive(_) | LeaseTimeToLive(_) | Leases
            | LeaseExpire(_) | LeaseCheckpoint(_) | Compact(_) | Alarm(_) | PublishMember(_) => {
                false
            }
        },
        Class::Keys(Subject::Watch(_)) => false,
        Class::Keys(_) => true,
        Class::Public | Class::User | Class::Root => false,
        Class::RootOrUser(_) | Class::RootOrRole(_) => false,
    };
    match is_revoked || is_old && names_keys && !moment.is_admitted() {
        true => Err(AuthError::OldRevision),
        false => Ok(()),
    }
}
