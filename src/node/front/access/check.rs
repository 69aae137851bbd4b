//! The check of permissions. Every verdict of a front comes from [`Access::check`].

use super::AuthConfig;
use super::identity::{Cached, Caller, Credentials, Identity, Known, Proof};
use super::login::expiries::{Expiries, Expiry};
use super::login::tokens::{Claims, Tokens};
use crate::flow_control::turn::PinnedRoot;
use crate::metrics::counts::AccessCounts;
use core::net::SocketAddr;
use quoin_protocol::api::{AuthError, Request};
use quoin_state::apply::awaits_auth_setup;
use quoin_state::apply::replicated_limits::AUTH_NAME_BYTES_MAX;
use quoin_state::auth::{
    AuthContext, AuthState, Class, EffectivePermissions, PermissionCache, Subject, records,
};
use quoin_state::limits;
use quoin_storage::mvcc::{self, Meta};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Weak};

/// The longest token that is verified.
const TOKEN_BYTES_MAX: usize = 16_384;

const NS_PER_MS: u64 = 1_000_000;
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
    /// a permission, or get another password.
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
    /// The user's permissions; `None` if nothing had to be checked.
    pub permissions: Option<Arc<EffectivePermissions>>,
    /// The revision of the auth store by which the request was judged; 0 if it was not.
    pub revision: u64,
}

/// A front's state for checks.
pub struct Access {
    tokens: Arc<Tokens>,
    expiries: Arc<Expiries>,
    permissions: PermissionCache,
    /// The callers of valid tokens, so that a further connection need not verify them.
    callers: BTreeMap<Rc<[u8]>, Rc<Caller>>,
    caller_bytes: usize,
    next_scan_ns: u64,
    /// The time in milliseconds since 1970 at which the front's clock showed 0.
    origin_ms: u64,
    /// See [`AuthConfig::always_adds_auth_context`].
    always_adds_auth_context: bool,
    /// Whether [`AuthConfig::requires_setup`] is set, and all roots so far were those of a new cluster.
    awaits_setup: bool,
    pub counts: AccessCounts,
}

impl Access {
    pub fn new(config: &AuthConfig) -> Access {
        Access {
            tokens: Arc::clone(&config.tokens),
            expiries: Arc::clone(&config.expiries),
            permissions: PermissionCache::default(),
            callers: BTreeMap::new(),
            caller_bytes: 0,
            next_scan_ns: 0,
            origin_ms: 0,
            always_adds_auth_context: config.always_adds_auth_context,
            awaits_setup: config.requires_setup,
            counts: AccessCounts::default(),
        }
    }

    /// Records the time of day.
    pub fn set_time(&mut self, unix_ms: u64, now_ns: u64) {
        self.origin_ms = unix_ms.saturating_sub(now_ns / NS_PER_MS);
    }

    /// Converts a time of the front's clock to milliseconds since 1970.
    pub fn unix_ms(&self, now_ns: u64) -> u64 {
        self.origin_ms + now_ns / NS_PER_MS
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
            // An overlong token is replaced by the empty one, which is refused just the same, and takes no memory while
            // the request waits.
            Credentials::Token(token) if token.len() > TOKEN_BYTES_MAX => b"",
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
            if self.awaits_setup && matches!(class, Class::Keys(_)) {
                self.check_setup(root, caller)?;
            }
            return Ok(Authorization::default());
        }
        let caller = caller.ok_or(AuthError::UserEmpty)?;
        let known = &mut *caller.known.borrow_mut();
        let permissions = match &caller.proof {
            Proof::Server => return Ok(Authorization::default()),
            Proof::Name(name) => self.permissions_of(root, name, &mut known.permissions)?,
            Proof::Token(token) => {
                self.verify(root, caller, token, known, moment)?;
                self.permissions_of_token(root, known, moment, class)?
            }
        };
        if let Some(error) = permissions.refusal(root.tree, class)? {
            return Err(error.into());
        }
        Ok(Authorization {
            permissions: Some(permissions),
            revision: root.auth.revision,
        })
    }

    /// Refuses requests for keys while the cluster is new, and waits for authentication to be set up. The server's own
    /// reads pass, because its health check would otherwise fail, and it would never become ready.
    #[cold]
    fn check_setup(
        &mut self,
        root: PinnedRoot<'_>,
        caller: Option<&Rc<Caller>>,
    ) -> Result<(), Refusal> {
        let meta = Meta::decode(root.tree.user_data())?;
        self.awaits_setup = awaits_auth_setup(root.tree, &meta)?;
        if self.awaits_setup && !caller.is_some_and(|caller| caller.is_server()) {
            return Err(AuthError::SetupRequired.into());
        }
        Ok(())
    }

    /// Returns the permissions of a verified token's user, unless a change since the login has ended the token.
    #[inline]
    fn permissions_of_token(
        &mut self,
        root: PinnedRoot<'_>,
        known: &mut Known,
        moment: Moment,
        class: Class<'_>,
    ) -> Result<Arc<EffectivePermissions>, Refusal> {
        let claims = &known.claims.as_ref().ok_or(AuthError::InvalidToken)?.value;
        let permissions = self.permissions_of(root, &claims.user, &mut known.permissions)?;
        // Configuration tools set the same password each time they are applied. That ends the user's tokens for new
        // requests, but must not interrupt calls in progress. So an admitted call skips the check of its token's age
        // while the password is the same.
        let has_same_password =
            known.password_digest.is_some() && known.password_digest == permissions.password_digest;
        if moment.is_admitted() && has_same_password {
            return Ok(permissions);
        }
        check_age(claims, &permissions, root.auth, moment, class)?;
        // A member that is behind the login may have only an earlier password than the one that the user logged in
        // with. That digest is not recorded, or the shortcut above would keep calls alive for a password that the token
        // was not issued for.
        let is_behind_login = root.auth.revision < claims.revision;
        known.password_digest = if is_behind_login {
            None
        } else {
            permissions.password_digest
        };
        Ok(permissions)
    }

    /// Returns a user's permissions: the `known` ones if they are still current.
    #[inline]
    fn permissions_of(
        &mut self,
        root: PinnedRoot<'_>,
        user: &str,
        known: &mut Option<Cached<Weak<EffectivePermissions>>>,
    ) -> Result<Arc<EffectivePermissions>, Refusal> {
        if let Some(cached) = known
            && cached.state == root.auth
            && let Some(permissions) = cached.value.upgrade()
        {
            return Ok(permissions);
        }
        if user.len() > AUTH_NAME_BYTES_MAX {
            return Err(AuthError::NameTooLong.into());
        }
        let permissions = self.permissions.get((root.tree, root.auth), user)?;
        *known = Some(Cached {
            state: root.auth,
            value: Arc::downgrade(&permissions),
        });
        Ok(permissions)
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
        // The key for tokens changes only together with the state of the auth store, so a signature that was verified
        // in this state needs no second check. A call that was already admitted keeps its claims in any state.
        let is_verified =
            |claims: &Cached<Claims>| claims.state == root.auth || moment.is_admitted();
        if !known.claims.as_ref().is_some_and(is_verified) {
            let claims = self.tokens.verify(token, records::token_key(root.tree)?);
            let claims = claims.ok_or(AuthError::InvalidToken)?;
            known
                .expiry
                .get_or_insert_with(|| self.expiries.of(token, &claims));
            known.claims = Some(Cached {
                state: root.auth,
                value: claims,
            });
            self.remember_caller(token, caller);
        }
        if let Moment::Arrival(now_ns) | Moment::OnStream(now_ns) = moment
            && let (Some(claims), Some(expiry)) = (&known.claims, &known.expiry)
        {
            renew(&claims.value, expiry, self.unix_ms(now_ns))?;
        }
        Ok(())
    }

    /// Shares the caller of a valid token with other connections, if there is memory for it.
    fn remember_caller(&mut self, token: &Rc<[u8]>, caller: &Rc<Caller>) {
        if self.caller_bytes < limits::KNOWN_TOKEN_BYTES && !self.callers.contains_key(token) {
            self.caller_bytes += token_cost(token);
            self.callers.insert(Rc::clone(token), Rc::clone(caller));
        }
    }

    /// Returns the auth context for a client's write; `None` if the write needs none.
    #[inline]
    pub fn auth_context<'p>(
        &self,
        authorization: &'p Authorization,
        caller: Option<&'p Rc<Caller>>,
        address: Option<SocketAddr>,
        now_ns: u64,
    ) -> Option<AuthContext<'p>> {
        let user = if let Some(permissions) = &authorization.permissions {
            &*permissions.user
        } else if self.always_adds_auth_context {
            match caller.map(|caller| &caller.proof) {
                Some(Proof::Name(name)) => loggable_name(name),
                _ => "",
            }
        } else {
            return None;
        };
        Some(AuthContext {
            user,
            revision: authorization.revision,
            is_by_member: false,
            unix_ms: self.unix_ms(now_ns),
            address,
        })
    }

    /// Returns the auth context for a write that the member makes on its own, in the course of a user's call.
    pub fn own_auth_context<'u>(
        &self,
        user: &'u str,
        address: Option<SocketAddr>,
        now_ns: u64,
    ) -> AuthContext<'u> {
        AuthContext {
            user: loggable_name(user),
            revision: 0,
            is_by_member: true,
            unix_ms: self.unix_ms(now_ns),
            address,
        }
    }

    /// Forgets the tokens that have expired.
    pub fn tick(&mut self, now_ns: u64) {
        if now_ns < self.next_scan_ns {
            return;
        }
        self.next_scan_ns = now_ns + limits::TOKEN_SCAN_MS * NS_PER_MS;
        let now_ms = self.unix_ms(now_ns);
        // Tokens that never expire would stay for ever, and leave no space for new ones. So a full table keeps only the
        // tokens that a connection or a request still uses.
        let is_full = self.caller_bytes >= limits::KNOWN_TOKEN_BYTES;
        self.callers.retain(|_, caller| {
            let known = caller.known.borrow();
            let expiry = known.expiry.as_ref();
            let is_valid = expiry.is_some_and(|expiry| !expiry.has_passed(now_ms));
            let is_in_use = Rc::strong_count(caller) > 1;
            is_valid && (!is_full || is_in_use)
        });
        self.caller_bytes = self.callers.keys().map(|token| token_cost(token)).sum();
        self.expiries.forget_expired(now_ms);
    }
}

/// Returns a user's name for an auth context: empty if it is too long for the log.
#[inline]
fn loggable_name(name: &str) -> &str {
    if name.len() <= AUTH_NAME_BYTES_MAX {
        name
    } else {
        ""
    }
}

/// Checks that a token is valid at this time, and extends its life.
#[inline]
fn renew(claims: &Claims, expiry: &Expiry, now_ms: u64) -> Result<(), AuthError> {
    if now_ms < claims.begins_ms || expiry.has_passed(now_ms) {
        return Err(AuthError::InvalidToken);
    }
    expiry.extend(now_ms.saturating_add(claims.renewal_ms));
    Ok(())
}

/// Returns the memory of a known token. Its length counts twice: once for itself, and once as a bound for the user's
/// name in its claims, which is shorter than the token.
fn token_cost(token: &[u8]) -> usize {
    TOKEN_COST + 2 * token.len()
}

/// Checks that nothing has happened since the login which ends a token.
#[inline]
fn check_age(
    claims: &Claims,
    permissions: &EffectivePermissions,
    state: AuthState,
    moment: Moment,
    class: Class<'_>,
) -> Result<(), AuthError> {
    let has_new_password = claims.revision < permissions.password_revision;
    if !claims.is_tied_to_revision {
        if has_new_password || !permissions.exists {
            return Err(AuthError::InvalidToken);
        }
        return Ok(());
    }
    let is_old = claims.revision < state.revision;
    let is_user_deleted = is_old && !permissions.exists;
    let is_too_old = is_old && needs_current_token(class) && !moment.is_admitted();
    if has_new_password || is_user_deleted || is_too_old {
        return Err(AuthError::OldRevision);
    }
    Ok(())
}

/// Returns whether a request is refused if its token is tied to an earlier revision of the auth store.
///
/// Requests for leases are not refused, so that a change of another user does not interrupt their renewal. Nor is the
/// creation of a watch: etcd's clients would give the watch up if a change came between their login and its creation.
#[inline]
fn needs_current_token(class: Class<'_>) -> bool {
    use Request::*;
    match class {
        Class::Keys(Subject::Store(request)) => match request {
            Range(_) | Put(_) | DeleteRange(_) | Txn(_) => true,
            Add(_) | Append(_) | Claim(_) | ClaimWait(_) => true,
            LeaseGrant(_) | LeaseRevoke(_) | LeaseKeepAlive(_) | LeaseTimeToLive(_) | Leases
            | LeaseExpire(_) | LeaseCheckpoint(_) | Compact(_) | Alarm(_) | PublishMember(_) => {
                false
            }
        },
        Class::Keys(Subject::Watch(_)) => false,
        Class::Keys(_) => true,
        Class::Public | Class::User | Class::Root => false,
        Class::RootOrUser(_) | Class::RootOrRole(_) => false,
    }
}
