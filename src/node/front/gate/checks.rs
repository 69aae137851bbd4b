//! The checks that each request passes, whatever its protocol.
//!
//! A member may be behind the others, so its users and roles may be out of date. It could then deny what a new
//! permission allows, or allow what is no longer permitted. So a request waits for a read barrier, and then passes
//! these checks once more, in two cases: before it is denied, and before it does something whose permission is not
//! checked again later.

use super::admission::{Admission, needs_no_store, uses_atomic_ops, uses_keys_or_users};
use crate::access::check::{Authorization, Moment, Refusal};
use crate::access::identity::{Caller, Freshness};
use crate::connections::clients::Client;
use crate::flow_control::turn::TurnContext;
use crate::requests::operation::Operation;
use crate::services::member::MemberState;

use crate::waiting::waiter::RequestInfo;

use quoin_node_base::cluster_version;
use quoin_protocol::api;
use quoin_protocol::wire::Features;
use quoin_state::auth::Class;
use quoin_state::auth::calls::{AuthCall, Query};
use quoin_storage::mvcc::Meta;

use std::rc::Rc;

/// Why a request does not pass the gate.
pub enum Rejection {
    /// This member's state may be too old to judge it.
    RecheckAfterBarrier,
    /// It fails with this error, for any user.
    Failed(api::Error),
    /// The check of its user's permissions has failed.
    Unauthorized(Refusal),
}

/// What the checks of a request depend on.
pub struct Checks<'f> {
    admission: &'f mut Admission,
    member: &'f MemberState,
    /// Whether this member's root is always current, because it leads and has no other members. No check needs a
    /// barrier then.
    has_local_reads: bool,
}

impl<'f> Checks<'f> {
    #[inline]
    pub fn new(
        admission: &'f mut Admission,
        member: &'f MemberState,
        has_local_reads: bool,
    ) -> Checks<'f> {
        Checks {
            admission,
            member,
            has_local_reads,
        }
    }

    /// Runs all checks of a request: admission, the two that may need a barrier, authorization, and whether the
    /// connection and the cluster support the request.
    #[inline]
    pub fn check_request(
        &mut self,
        client: &mut Client<'_>,
        info: &RequestInfo<'_>,
        freshness: Freshness,
        operation: &Operation<'_>,
        turn: &mut TurnContext<'_>,
    ) -> Result<Authorization, Rejection> {
        let freshness = self.update_freshness(freshness);
        self.admission.admit(operation).map_err(Rejection::Failed)?;
        self.check_bump(operation, info.caller, freshness, turn)?;
        self.check_freshness(operation, info.caller, freshness, turn)?;
        let authorization = authorize(client, info, operation, turn)
            .map_err(|refusal| self.rejection_for(refusal, operation, freshness))?;
        if uses_atomic_ops(operation) {
            self.check_atomic_ops(client, freshness, turn)?;
        }
        Ok(authorization)
    }

    /// Rejects an atomic operation that the connection has not negotiated, or that another member may not understand.
    fn check_atomic_ops(
        &mut self,
        client: &mut Client<'_>,
        freshness: Freshness,
        turn: &TurnContext<'_>,
    ) -> Result<(), Rejection> {
        if !client.connection.protocol.allows(Features::ATOMIC_OPS) {
            return Err(Rejection::Failed(api::Error::Unimplemented));
        }
        if self.admission.supports_atomic_ops {
            return Ok(());
        }
        // An old root may have too low a version. It may also have too high a one, if it is from a time when the cluster
        // had a single member.
        match freshness {
            Freshness::Unknown => return Err(Rejection::RecheckAfterBarrier),
            Freshness::Unconfirmed => return Err(Rejection::Failed(api::Error::NoLeader)),
            Freshness::Current => {}
        }
        let roster = self.member.roster(turn.reader);
        let roster = roster.map_err(|it| Rejection::Failed(client.shared.report_failure(&it)))?;
        if roster.version >= cluster_version::ATOMIC_OPS {
            self.admission.supports_atomic_ops = true;
            Ok(())
        } else if self.member.awaits_versions(client.shared.now_ns()) {
            // The request waits for one barrier after another, until that time has passed or a barrier fails.
            Err(Rejection::RecheckAfterBarrier)
        } else {
            Err(Rejection::Failed(api::Error::ClusterVersionTooLow))
        }
    }

    /// Returns the freshness by which to judge a request. A current root contains every acknowledged change of users,
    /// so from then on no request has to wait for `Admission::unapplied_change`.
    #[inline]
    fn update_freshness(&mut self, of_request: Freshness) -> Freshness {
        if self.has_local_reads || of_request == Freshness::Current {
            self.admission.catch_up();
            return Freshness::Current;
        }
        of_request
    }

    /// Holds requests back until a new history has its revision bump. Before that, the store has revisions that mean
    /// something else to clients of the old history, and a watch would not learn of that. No barrier succeeds before
    /// the bump. The server's own reads pass, so that it counts as alive while it waits for other members.
    #[inline]
    fn check_bump(
        &mut self,
        operation: &Operation<'_>,
        caller: Option<&Rc<Caller>>,
        freshness: Freshness,
        turn: &mut TurnContext<'_>,
    ) -> Result<(), Rejection> {
        if !self.admission.awaits_bump(|| meta_of_root(turn))
            || !uses_keys_or_users(operation)
            || caller.is_some_and(|caller| caller.is_server())
        {
            return Ok(());
        }
        match freshness {
            Freshness::Unknown | Freshness::Current => Err(Rejection::RecheckAfterBarrier),
            Freshness::Unconfirmed => Err(Rejection::Failed(api::Error::NoLeader)),
        }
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
        // The barrier has failed, so this member cannot learn of newer users. It still serves logins and searches of
        // the audit log, because an operator needs both when only this member is left. That gives little away: a token
        // permits no more than this member's state does, and a search reveals no more than a backup.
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

    /// Returns whether the root still lacks a change of users that this member may have applied before a crash. The
    /// root may then permit what the member has already refused, so requests must not be judged by it.
    #[inline]
    fn has_unapplied_change(&mut self, turn: &mut TurnContext<'_>) -> bool {
        let Some(index) = self.admission.unapplied_change() else {
            return false;
        };
        let is_applied = meta_of_root(turn).is_some_and(|meta| meta.applied_index >= index);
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
            // Only the leader moves the leadership. Any other member refuses the call, whoever its user is.
            MoveLeader(_) => self.member.is_leader(),
            // These are checked again when they are applied, or by each newer root that they read.
            Store(_) | Lock(_) | Watch(_) | Auth(AuthCall::Change(..)) => false,
            Snapshot(_) | ListMembers(_) | Session(_) => false,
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
            // The denial may come from out-of-date permissions, and without a leader the request would fail here
            // anyway. So the client gets `NoLeader`, after which it can try a member that may permit the request.
            (Refusal::Denied(_), Freshness::Unconfirmed) if needs_leader => {
                Rejection::Failed(api::Error::NoLeader)
            }
            _ => Rejection::Unauthorized(refusal),
        }
    }
}

/// Returns the state of the turn's root, unless it is damaged.
#[cold]
fn meta_of_root(turn: &mut TurnContext<'_>) -> Option<Meta> {
    Meta::decode(turn.root().ok()?.tree.user_data()).ok()
}

/// Checks the permissions of a request's user.
#[inline]
pub fn authorize(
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

/// Returns how strictly the token of a new request is checked. A client cannot replace the token of an open watch
/// stream of etcd's API, so a further message on such a stream is checked as `Moment::OnStream`.
#[inline]
fn moment(client: &Client<'_>, number: u64, operation: &Operation<'_>) -> Moment {
    if matches!(operation, Operation::Watch(_))
        && !client.connection.protocol.keeps_login()
        && let Some(stream) = client.connection.watches.get(number)
        && stream.caller.is_some()
    {
        Moment::OnStream(client.shared.now_ns())
    } else {
        Moment::Arrival(client.shared.now_ns())
    }
}

/// Records in a request's envelope how it was authorized.
#[inline]
pub fn with_auth_context<'a>(
    client: &Client<'_>,
    mut info: RequestInfo<'a>,
    authorization: &'a Authorization,
) -> RequestInfo<'a> {
    let access = &client.shared.access;
    let address = client.connection.identity.address;
    let context = access.auth_context(authorization, info.caller, address, client.shared.now_ns());
    info.envelope.origin = context.into();
    // While authentication is disabled, the check does not verify tokens. The request may be checked again after
    // authentication has been enabled, and the unverified token must not name its user then. So the caller is dropped.
    if authorization.permissions.is_none() && info.caller.is_some_and(|caller| caller.has_token()) {
        info.caller = None;
    }
    info
}
