//! The checks that each request passes, whatever its protocol, before the router dispatches it.
//!
//! A member may be behind the others. So before it refuses a request, and before it does anything that
//! the log does not check again, the request waits for a read barrier and then comes here once more.

mod runs;

use super::access::check::{Authorization, Moment, Refusal};
use super::access::identity::{Caller, Freshness};
use super::connections::clients::Client;
use super::requests::admission::needs_no_store;
use super::requests::operation::Operation;
use super::requests::waiter::RequestInfo;
use super::router::Router;
use super::turn::TurnContext;
use quoin_etcd::election::election_denial;
use quoin_protocol::api::{self, AuthError, WatchRequest};
use quoin_state::auth::calls::{AuthCall, Query};
use quoin_state::auth::{Change, Class};
use quoin_storage::mvcc::Meta;
use std::rc::Rc;

/// What a denied request adds to the cost of a turn: a signature may have been verified in vain.
const DENIAL_COST: usize = 16;

/// Whether the caller has to present a request again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum Disposition {
    /// It was dispatched or refused, and must not be presented again.
    Handled,
    /// It has had no effect: the gate can decide about its user only after a barrier. A read that needs a barrier for
    /// its result is `Handled`, and waits in `reads`.
    RecheckAfterBarrier,
}

/// Why a request does not pass the gate.
enum Rejection {
    /// This member's state may be too old to judge it.
    RecheckAfterBarrier,
    /// It fails with this error, for any user.
    Failed(api::Error),
    /// The check of its user's permissions has failed.
    Unauthorized(Refusal),
}

impl Router {
    /// Serves a request of any protocol, or refuses it.
    #[inline]
    pub(super) fn serve(
        &mut self,
        client: &mut Client<'_>,
        info: RequestInfo<'_>,
        freshness: Freshness,
        operation: &Operation<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Disposition {
        let authorization = match self.check_request(client, &info, freshness, operation, turn) {
            Ok(authorization) => authorization,
            Err(rejection) => return self.reject(client, &info, operation, rejection, turn),
        };
        let info = with_auth_context(client, info, &authorization);
        count_by_prefix(client, &info, operation);
        begin_trace(client, info.number, operation);
        client.audit_verdict(info.caller, operation, None);
        client.count_response(info.number, |client| {
            let dispatched = self.dispatch(client, &info, operation, turn);
            client.refuse_if_failed(info.number, dispatched);
        });
        Disposition::Handled
    }

    /// Runs all checks of a request: admission, the two that may need a barrier, and authorization.
    #[inline]
    fn check_request(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        freshness: Freshness,
        operation: &Operation<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<Authorization, Rejection> {
        let freshness = self.update_freshness(freshness);
        self.admission.admit(operation).map_err(Rejection::Failed)?;
        self.check_cluster_version(operation, freshness, client.shared.now_ns, turn)?;
        self.check_freshness(operation, info.caller, freshness, turn)?;
        authorize(client, info, operation, turn)
            .map_err(|refusal| self.rejection_for(refusal, operation, freshness))
    }

    /// Returns the freshness by which to judge a request, and records if this member has caught up.
    #[inline]
    fn update_freshness(&mut self, of_request: Freshness) -> Freshness {
        if self.pending.has_local_reads() || of_request == Freshness::Current {
            self.admission.catch_up();
            return Freshness::Current;
        }
        of_request
    }

    /// Rejects a command that another member may not understand.
    #[inline]
    fn check_cluster_version(
        &mut self,
        operation: &Operation<'_>,
        freshness: Freshness,
        now_ns: u64,
        turn: &TurnContext<'_>,
    ) -> Result<(), Rejection> {
        if let Operation::Auth(AuthCall::Change(change, _)) = operation
            && *change != Change::Disable
            && self.member.awaits_versions(turn.reader, now_ns)
        {
            // The change waits for one barrier after another while the versions are awaited.
            return match freshness {
                Freshness::Unknown | Freshness::Current => Err(Rejection::RecheckAfterBarrier),
                Freshness::Unconfirmed => Err(Rejection::Failed(api::Error::NoLeader)),
            };
        }
        if matches!(operation, Operation::Session(_)) && !self.member.supports_sessions(turn.reader)
        {
            // A client that is refused gives up on its session, so this member must not be behind.
            return match freshness {
                Freshness::Unknown => Err(Rejection::RecheckAfterBarrier),
                Freshness::Unconfirmed => Err(Rejection::Failed(api::Error::NoLeader)),
                Freshness::Current => Err(Rejection::Failed(api::Error::Unimplemented)),
            };
        }
        Ok(())
    }

    /// Rejects a request for which this member's users and roles may be too old.
    #[inline]
    fn check_freshness(
        &mut self,
        operation: &Operation<'_>,
        caller: Option<&Rc<Caller>>,
        freshness: Freshness,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), Rejection> {
        if freshness == Freshness::Current {
            return Ok(());
        }
        let needs_unapplied_change = self.has_unapplied_change(turn)
            && !needs_no_store(operation)
            && !caller.is_some_and(|caller| caller.is_server());
        if !needs_unapplied_change && !self.needs_newest(operation) {
            return Ok(());
        }
        if freshness == Freshness::Unknown {
            return Err(Rejection::RecheckAfterBarrier);
        }
        // The barrier has failed. A token permits no more than this member's state does, and a search
        // reveals no more than a backup. Both are needed when only this member is left.
        let works_alone = matches!(
            operation,
            Operation::Auth(AuthCall::Login { .. }) | Operation::SearchAudit(_)
        );
        if works_alone && !needs_unapplied_change {
            Ok(())
        } else {
            Err(Rejection::Failed(api::Error::NoLeader))
        }
    }

    /// Returns whether a crash may have undone a change of users on this member.
    #[inline]
    fn has_unapplied_change(&mut self, turn: &mut TurnContext<'_>) -> bool {
        let Some(index) = self.admission.unapplied_change() else {
            return false;
        };
        let meta = turn
            .root()
            .and_then(|root| Meta::decode(root.tree.user_data()));
        let is_applied = meta.is_ok_and(|meta| meta.applied_index >= index);
        if is_applied {
            self.admission.catch_up();
        }
        !is_applied
    }

    /// Returns whether an operation must not be served by old users and roles: it reads them, or it changes
    /// the cluster without a command that is checked again when it is applied.
    #[inline]
    fn needs_newest(&self, operation: &Operation<'_>) -> bool {
        use Operation::*;
        match operation {
            Auth(AuthCall::Login { .. } | AuthCall::Query(_)) => true,
            // A search must find every change that was acknowledged.
            SearchAudit(_) | ChangeMembers(_) => true,
            // Any other member refuses it.
            MoveLeader(_) => self.member.is_leader(),
            // These are checked again when they are applied, or by each newer root that they read.
            Store(_) | Lock(_) | Watch(_) | Auth(AuthCall::Change(..)) => false,
            Snapshot { .. } | ListMembers(_) | Session(_) => false,
            // These change nothing in the cluster, and this member answers them alone.
            ServerInfo(_) | WatchHealth(_) | Member(..) | Hash { .. } | Defragment => false,
            Cancel | UseToken | Auth(AuthCall::Invalid(_)) => false,
        }
    }

    /// Decides whether a refusal is final: this member may not have applied a new permission yet.
    #[cold]
    fn rejection_for(
        &self,
        refusal: Refusal,
        operation: &Operation<'_>,
        freshness: Freshness,
    ) -> Rejection {
        let needs_leader = operation.needs_leader();
        match (&refusal, freshness) {
            (Refusal::Denied(_), Freshness::Unknown)
                if needs_leader || self.member.has_leader() =>
            {
                Rejection::RecheckAfterBarrier
            }
            // Another member may permit the request, and it would fail here anyway.
            (Refusal::Denied(_), Freshness::Unconfirmed) if needs_leader => {
                Rejection::Failed(api::Error::NoLeader)
            }
            _ => Rejection::Unauthorized(refusal),
        }
    }

    /// Answers a request that has not passed, unless it needs a barrier.
    #[cold]
    fn reject(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        operation: &Operation<'_>,
        rejection: Rejection,
        turn: &mut TurnContext<'_>,
    ) -> Disposition {
        match rejection {
            Rejection::RecheckAfterBarrier => return Disposition::RecheckAfterBarrier,
            Rejection::Failed(error) => {
                count_by_prefix(client, info, operation);
                begin_trace(client, info.number, operation);
                client.count_response(info.number, |client| {
                    client.refuse_if_failed(info.number, Err(error))
                });
            }
            Rejection::Unauthorized(refusal) => {
                turn.cost += DENIAL_COST;
                client.audit_verdict(info.caller, operation, Some(&refusal));
                client.shared.refresh_header(turn.reader);
                self.deny(client, info.number, operation, refusal);
            }
        }
        Disposition::Handled
    }

    /// Sends a denial in the form that the operation's service uses.
    #[cold]
    fn deny(
        &mut self,
        client: &mut Client<'_>,
        number: u64,
        operation: &Operation<'_>,
        refusal: Refusal,
    ) {
        match (operation, refusal) {
            // etcd's clients try a watch or a lock again only if its call ends as unavailable.
            (_, refusal @ Refusal::Denied(AuthError::SetupRequired))
                if client.connection.is_http() =>
            {
                client.deny(number, refusal);
            }
            (Operation::Lock(_), Refusal::Denied(error)) => {
                client.close_call(number, Some(election_denial(error)));
            }
            (Operation::Watch(WatchRequest::Create(_)), Refusal::Denied(error)) => {
                self.watches.deny(client, number, error);
            }
            (_, refusal) => client.deny(number, refusal),
        }
    }
}

/// Checks the permissions of a request's user.
#[inline]
fn authorize(
    client: &mut Client<'_>,
    info: &RequestInfo<'_>,
    operation: &Operation<'_>,
    turn: &mut TurnContext<'_>,
) -> Result<Authorization, Refusal> {
    let class = class_for(operation, info.caller);
    if matches!(class, Class::Public) {
        // These need no root, so they work even if the store is damaged.
        return Ok(Authorization::default());
    }
    let moment = moment(client, info.number, operation);
    let root = turn.root()?;
    client.shared.access.check(root, info.caller, moment, class)
}

/// Returns the class of a request. As in etcd, `AuthStatus` needs no token, but refuses an invalid one.
#[inline]
fn class_for<'o>(operation: &'o Operation<'_>, caller: Option<&Rc<Caller>>) -> Class<'o> {
    match operation {
        Operation::Auth(AuthCall::Query(Query::Status))
            if caller.is_some_and(|caller| caller.has_token()) =>
        {
            Class::User
        }
        operation => operation.class(),
    }
}

/// Returns the moment of a request that has just arrived.
#[inline]
fn moment(client: &Client<'_>, number: u64, operation: &Operation<'_>) -> Moment {
    if matches!(operation, Operation::Watch(_))
        && client.connection.is_http()
        && let Some(stream) = client.connection.watches.get(number)
        && stream.caller.is_some()
    {
        Moment::OnStream(client.shared.now_ns)
    } else {
        Moment::Arrival(client.shared.now_ns)
    }
}

/// Records in a request's envelope how it was authorized.
#[inline]
fn with_auth_context<'a>(
    client: &Client<'_>,
    mut info: RequestInfo<'a>,
    authorization: &'a Authorization,
) -> RequestInfo<'a> {
    let access = &client.shared.access;
    let address = client.connection.identity.address;
    let context = access.auth_context(authorization, info.caller, address, client.shared.now_ns);
    info.envelope.origin = context.into();
    // A token that nobody has verified must not count if authentication is enabled later.
    if authorization.permissions.is_none() && info.caller.is_some_and(|caller| caller.has_token()) {
        info.caller = None;
    }
    info
}

#[inline]
fn count_by_prefix(client: &mut Client<'_>, info: &RequestInfo<'_>, operation: &Operation<'_>) {
    let now_ns = client.shared.now_ns;
    let counter = &mut client.shared.prefix_counter;
    if counter.is_on() {
        counter.begin(client.id, info.number, operation, info.bytes, now_ns);
    }
}

/// Begins to time a native request to the store, if it is sampled. The runtime samples the requests
/// of other protocols.
#[inline]
fn begin_trace(client: &mut Client<'_>, number: u64, operation: &Operation<'_>) {
    let parent = client.connection.native.take_trace_parent(number);
    let Operation::Store(call) = operation else {
        return;
    };
    if client.connection.is_http() {
        return;
    }
    let now_ns = client.shared.now_ns;
    let timings = &mut client.shared.timings;
    let is_sampled = match &parent {
        Some(parent) => parent.is_sampled,
        None => timings.draw(),
    };
    if is_sampled
        && let Some(timing) = timings.sample((client.id, number), Some(&call.request), now_ns)
    {
        timing.parent = parent;
    }
}
