//! The requests of all protocols in one form.

use quoin_etcd::cluster::MemberRequest;
use quoin_etcd::election::{ElectionRequest, decode_election};
use quoin_etcd::maintenance::SnapshotRequest;
use quoin_etcd::member::Health;
use quoin_etcd::{DecodeError, DecodedRequest, Method, Status};
use quoin_protocol::api::{Error, Request, WatchRequest};
use quoin_protocol::wire::{self, Frame, Kind, Malformed};
use quoin_state::apply::{self, SessionCommand};
use quoin_state::audit::Query;
use quoin_state::auth::calls::AuthCall;
use quoin_state::auth::{Class, Subject};

/// An operation that a client requests.
pub enum Operation<'a> {
    /// A native request for information about the server: *ping*, *status* or *leader*.
    ServerInfo(Kind),
    /// Cancels the native request with the same number.
    Cancel,
    /// A read or write of the store, or a request for a lease.
    Store(StoreCall<'a>),
    /// A request on a watch stream.
    Watch(WatchRequest<'a>),
    /// A call of the lock or election service.
    Lock(ElectionRequest<'a>),
    /// A call to move the leadership to the member with this id.
    MoveLeader(u64),
    /// A subscription to the health of a service, with its current health.
    WatchHealth(Health),
    /// A snapshot of the whole store.
    Snapshot(SnapshotRequest),
    /// The hash of the history up to a revision, and if `all`, of the rest of the state.
    Hash { revision: i64, all: bool },
    /// A call that frees the space of compacted history.
    Defragment,
    /// A call for the list of members, and whether the list must be linearizable.
    ListMembers(bool),
    /// A call that changes the members.
    ChangeMembers(MemberRequest),
    /// A call of the Auth service, or a native login with a password.
    Auth(AuthCall<'a>),
    /// A native login with a token, which is the request's caller.
    UseToken,
    /// A native request that concerns the session which its envelope names.
    Session(SessionCommand),
    /// A step of a search of the audit log.
    SearchAudit(Query),
    /// Another call about the member or its cluster, with its message.
    Member(Method, &'a [u8]),
}

/// A request that concerns the store.
pub struct StoreCall<'a> {
    pub request: Request<'a>,
    /// See [`DecodedRequest::deferred_error`].
    pub deferred_error: Option<Error>,
    /// Whether the response to a range is a stream.
    pub streamed: bool,
}

impl<'a> From<Request<'a>> for StoreCall<'a> {
    fn from(request: Request<'a>) -> StoreCall<'a> {
        StoreCall {
            request,
            deferred_error: None,
            streamed: false,
        }
    }
}

impl<'a> Operation<'a> {
    /// Returns who may request this. No arm here or below is a wildcard, so a new operation or method
    /// does not compile before it has a class.
    #[inline]
    pub fn class(&self) -> Class<'_> {
        match self {
            Operation::Store(call) => Class::of(&call.request),
            Operation::Watch(WatchRequest::Create(create)) => Class::Keys(Subject::Watch(create)),
            Operation::Lock(request) => Class::Keys(Subject::Lock(request)),
            Operation::Auth(call) => call.class(),
            // These need no user: they reveal no more than the header of a refusal would, or they concern only the
            // client's own requests.
            Operation::ServerInfo(_)
            | Operation::WatchHealth(_)
            | Operation::Cancel
            | Operation::Watch(
                WatchRequest::Cancel { .. } | WatchRequest::Progress | WatchRequest::Close,
            ) => Class::Public,
            Operation::ListMembers(_) | Operation::UseToken | Operation::Session(_) => Class::User,
            Operation::MoveLeader(_)
            | Operation::Snapshot(_)
            | Operation::Hash { .. }
            | Operation::Defragment
            | Operation::SearchAudit(_)
            | Operation::ChangeMembers(_) => Class::Root,
            Operation::Member(method, _) => class_of(*method),
        }
    }

    /// Returns whether this cannot succeed on a member without a leader.
    pub fn needs_leader(&self) -> bool {
        use Operation::*;
        match self {
            Store(call) => match &call.request {
                Request::Range(range) => !range.serializable,
                Request::Txn(txn) => !(apply::is_read_only(txn) && apply::is_serializable(txn)),
                _ => true,
            },
            Lock(_) | Auth(_) | Session(_) => true,
            ServerInfo(_) | Cancel | Watch(_) | WatchHealth(_) | UseToken | Member(..) => false,
            MoveLeader(_) | ListMembers(_) | ChangeMembers(_) | SearchAudit(_) => false,
            Snapshot(_) | Hash { .. } | Defragment => false,
        }
    }

    /// Decodes a frame of the native protocol.
    pub fn from_frame(frame: &Frame<'a>) -> Result<Operation<'a>, Malformed> {
        let kind = frame.kind;
        if matches!(
            kind,
            Kind::Ping | Kind::Status | Kind::Leader | Kind::Cancel
        ) {
            wire::decode_empty(frame.body)?;
            return Ok(match kind {
                Kind::Cancel => Operation::Cancel,
                kind => Operation::ServerInfo(kind),
            });
        }
        if wire::is_watch(kind) {
            return wire::decode_watch(kind, frame.body).map(Operation::Watch);
        }
        let request = wire::decode_request(kind, frame.body)?;
        if kind.is_internal() {
            Err(Malformed::UnknownKind(kind.number()))
        } else {
            Ok(Operation::Store(request.into()))
        }
    }

    /// Decodes the message of a call of etcd's API; `None` for a message that is ignored, as in
    /// etcd.
    pub fn from_call(method: Method, message: &'a [u8]) -> Result<Option<Operation<'a>>, Status> {
        if let Some(call) = AuthCall::decode(method, message)? {
            return Ok(Some(Operation::Auth(call)));
        }
        let malformed = |error| DecodeError::Malformed(error).on(method);
        Ok(Some(match method {
            Method::Watch => {
                let request = quoin_etcd::watch::decode_watch(message).map_err(malformed)?;
                return Ok(request.map(Operation::Watch));
            }
            method if quoin_etcd::election::is_election(method) => {
                return Ok(decode_election(method, message)?.map(Operation::Lock));
            }
            Method::HealthWatch => Operation::WatchHealth(Health::of(message).map_err(malformed)?),
            Method::AuditPage => Operation::SearchAudit(Query::decode(message).map_err(malformed)?),
            Method::MoveLeader => {
                Operation::MoveLeader(quoin_etcd::maintenance::decode_move_leader(message)?)
            }
            Method::MemberList => {
                Operation::ListMembers(quoin_etcd::maintenance::decode_member_list(message)?)
            }
            Method::MemberAdd
            | Method::MemberRemove
            | Method::MemberUpdate
            | Method::MemberPromote
            | Method::MemberWant => {
                Operation::ChangeMembers(MemberRequest::from_call(method, message)?)
            }
            Method::Snapshot => {
                let request = quoin_etcd::maintenance::decode_snapshot(message);
                Operation::Snapshot(request.map_err(malformed)?)
            }
            Method::Defragment => {
                quoin_etcd::pb::check(message).map_err(DecodeError::Malformed)?;
                Operation::Defragment
            }
            Method::Hash | Method::HashKv => {
                let named = quoin_etcd::hash::decode_revision(message);
                let named = named.map_err(DecodeError::Malformed)?;
                let all = method == Method::Hash;
                let revision = if all { 0 } else { named };
                Operation::Hash { revision, all }
            }
            _ => match quoin_etcd::decode(method, message).map_err(|error| error.on(method))? {
                Some(DecodedRequest {
                    request,
                    deferred_error,
                }) => Operation::Store(StoreCall {
                    request,
                    deferred_error,
                    streamed: method == Method::RangeStream,
                }),
                None => Operation::Member(method, message),
            },
        }))
    }
}

/// Returns who may call a method that is an [`Operation::Member`].
fn class_of(method: Method) -> Class<'static> {
    use Method::*;
    match method {
        HealthCheck | HealthList | MetricsPage => Class::Public,
        Status => Class::User,
        PrefixesPage => Class::Keys(Subject::AnyKey),
        Downgrade | ProfileAccess | RecoveryAccess => Class::Root,
        // These never get here, because they are decoded to other operations, which have their own classes. The
        // strictest class is the safe answer if one does.
        Range | RangeStream | Put | DeleteRange | Txn | Compact | LeaseGrant | LeaseRevoke
        | LeaseKeepAlive | LeaseTimeToLive | LeaseLeases | Watch | MemberList | MemberAdd
        | MemberRemove | MemberUpdate | MemberPromote | MemberWant | Alarm | Hash | HashKv
        | Snapshot | Defragment | AuditPage | MoveLeader | HealthWatch | Lock | Unlock
        | Campaign | Proclaim | Leader | Observe | Resign | AuthStatus | AuthDisable | UserList
        | RoleList | AuthEnable | Authenticate | UserAdd | UserGet | UserDelete
        | UserChangePassword | UserGrantRole | UserRevokeRole | RoleAdd | RoleGet | RoleDelete
        | RoleGrantPermission | RoleRevokePermission | Add | Append | Claim | AtomicTxn => {
            Class::Root
        }
    }
}
