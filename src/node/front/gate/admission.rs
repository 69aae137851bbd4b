//! Admission: every API request, whatever its protocol, passes through [`Admission::admit`] before it is
//! served.

use crate::config::FrontConfig;
use crate::requests::operation::{Operation, StoreCall};
use quoin_etcd::Method;
use quoin_protocol::api::{self, Request};
use quoin_state::apply::has_atomic_ops;
use quoin_state::apply::validate::{self, Limits};
use quoin_state::auth::Class;
use quoin_state::auth::calls::AuthCall;
use quoin_storage::mvcc::Meta;

/// The rules by which requests are admitted.
pub struct Admission {
    limits: Limits,
    /// See [`FrontConfig::has_no_store`].
    has_no_store: bool,
    /// See [`FrontConfig::is_detached`].
    is_detached: bool,
    /// See [`FrontConfig::awaits_members`].
    awaits_members: bool,
    /// See [`FrontConfig::awaited_bump`]; `None` once the bump is applied.
    awaited_bump: Option<u64>,
    /// See `AuthConfig::unapplied_change`; `None` once the member has caught up.
    unapplied_change: Option<u64>,
    /// Whether a current root has shown that all members support the atomic operations. The cluster version never falls.
    pub supports_atomic_ops: bool,
    /// When the server began to stop. It then still serves the calls that are on their way.
    pub stop_began_ns: Option<u64>,
    /// Whether that time is over.
    stopping: bool,
}

/// Returns whether a member serves this operation while it waits for a snapshot. Its placeholder store has no users, so
/// it cannot check permissions. It therefore serves only probes, and the status from which an operator learns why it
/// waits.
pub fn needs_no_store(operation: &Operation<'_>) -> bool {
    match operation {
        Operation::ServerInfo(_) | Operation::WatchHealth(_) => true,
        Operation::Member(method, _) => {
            *method == Method::Status || matches!(operation.class(), Class::Public)
        }
        _ => false,
    }
}

/// Returns whether an operation reads, watches or changes keys or leases, or changes users.
pub fn uses_keys_or_users(operation: &Operation<'_>) -> bool {
    use Operation::*;
    matches!(
        operation,
        Store(_) | Lock(_) | Watch(_) | Session(_) | Auth(AuthCall::Change(..))
    )
}

/// Returns whether an operation is or contains an add, an append or a claim, or waits for a claim.
#[inline]
pub fn uses_atomic_ops(operation: &Operation<'_>) -> bool {
    let Operation::Store(call) = operation else {
        return false;
    };
    match &call.request {
        Request::Add(_) | Request::Append(_) | Request::Claim(_) | Request::ClaimWait(_) => true,
        Request::Txn(txn) => has_atomic_ops(txn),
        _ => false,
    }
}

impl Admission {
    pub fn new(config: &FrontConfig) -> Admission {
        Admission {
            limits: config.limits,
            has_no_store: config.has_no_store,
            is_detached: config.is_detached,
            awaits_members: config.awaits_members,
            awaited_bump: config.awaited_bump,
            unapplied_change: config.auth.unapplied_change,
            supports_atomic_ops: false,
            stop_began_ns: None,
            stopping: false,
        }
    }

    /// Refuses all further requests.
    pub fn stop(&mut self) {
        self.stopping = true;
    }

    pub fn is_stopping(&self) -> bool {
        self.stopping
    }

    pub fn set_detached(&mut self, is_detached: bool) {
        self.is_detached = is_detached;
    }

    /// Records that all members of a restored cluster vote.
    pub fn end_wait_for_members(&mut self) {
        self.awaits_members = false;
    }

    /// Returns whether the store has yet to apply a revision bump. `newest` returns the state of its newest root,
    /// unless that is damaged.
    #[inline]
    pub fn awaits_bump(&mut self, newest: impl FnOnce() -> Option<Meta>) -> bool {
        self.awaited_bump.take_if(|index| {
            newest().is_some_and(|meta| meta.applied_index >= *index && !meta.is_bump_due())
        });
        self.awaited_bump.is_some()
    }

    /// Returns the log index of a change of users that this member may have applied before a crash, but that its store
    /// lacked at the start. Until the change is applied again, the store may permit what the member has already
    /// refused.
    pub fn unapplied_change(&self) -> Option<u64> {
        self.unapplied_change
    }

    /// Records that the member has applied that change.
    pub fn catch_up(&mut self) {
        self.unapplied_change = None;
    }

    /// Admits or refuses a request, judging by the request alone. All API requests of clients pass
    /// through here, whatever their protocol, and so do the requests to the store that the lock
    /// service makes for them. The check of permissions follows, in `checks`.
    pub fn admit(&self, operation: &Operation<'_>) -> Result<(), api::Error> {
        if self.stopping {
            return Err(api::Error::Stopped);
        }
        if self.has_no_store && !needs_no_store(operation)
            || (self.is_detached || self.awaits_members) && uses_keys_or_users(operation)
        {
            return Err(api::Error::NoLeader);
        }
        match operation {
            Operation::Store(call) => self.validate(call),
            _ => Ok(()),
        }
    }

    /// Validates a request to the store. The decoder may have found an error, too, and left it in `deferred_error`. A
    /// request with both errors gets the one that etcd checks first, so that clients see the same error as with etcd.
    #[inline]
    fn validate(&self, call: &StoreCall<'_>) -> Result<(), api::Error> {
        let validated = validate::admit(&call.request, &self.limits);
        let Some(deferred_error) = call.deferred_error else {
            return validated;
        };
        match validated {
            Err(api::Error::TooManyOps) => validated,
            Err(api::Error::EmptyKey) if deferred_error == api::Error::InvalidSortOption => {
                validated
            }
            _ => Err(deferred_error),
        }
    }
}
