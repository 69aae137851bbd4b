//! The messages of the JSON gateway: the names and types of their fields.

mod atomic;
mod field;
mod kv;

use crate::Method;
use crate::cluster::WantMode;
use crate::maintenance::ALLOW_STALE_FIELD;
use atomic::{
    ADD, ADD_RESPONSE, APPEND, APPEND_RESPONSE, ATOMIC_TXN, ATOMIC_TXN_RESPONSE, CLAIM,
    CLAIM_RESPONSE,
};
use field::FieldType::{Bool, Bytes, Enum, Int64, Message, Text, Uint32, Uint64};
pub use field::{Field, FieldType};
use field::{field, oneof, repeated};
use kv::{
    DELETE, DELETE_RESPONSE, HEADER, PAIR, PUT, PUT_RESPONSE, RANGE, RANGE_RESPONSE, TXN,
    TXN_RESPONSE,
};

const HEADER_ONLY: &[Field] = &[HEADER];

const LEASE: &[Field] = &[field(1, "ID", Int64)];

const LEASE_RESPONSE: &[Field] = &[
    HEADER,
    field(2, "ID", Int64),
    field(3, "TTL", Int64),
    field(4, "error", Text),
];

const ALARM: FieldType = Enum(&["NONE", "NOSPACE", "CORRUPT"]);

const MEMBER: FieldType = Message(&[
    field(1, "ID", Uint64),
    field(2, "name", Text),
    repeated(3, "peerURLs", Text),
    repeated(4, "clientURLs", Text),
    field(5, "isLearner", Bool),
]);

const MEMBERS: &[Field] = &[HEADER, repeated(2, "members", MEMBER)];

/// A call as a client needs it.
#[derive(Debug, Clone)]
pub struct CallSchema {
    /// Its path in the gateway, after `/v3`.
    pub path: &'static str,
    /// Its path in gRPC.
    pub method: String,
    /// The fields of its request.
    pub request: &'static [Field],
    /// The fields of its response.
    pub response: &'static [Field],
}

/// Returns the call with this path in the gateway.
pub fn find(path: &str) -> Option<CallSchema> {
    let &(path, method, request, response) = GATEWAY_CALLS.iter().find(|call| call.0 == path)?;
    Some(CallSchema {
        path,
        method: method.path(),
        request,
        response,
    })
}

/// A call of the gateway: its path after `/v3`, its method, and the fields of its request and its
/// response.
pub type GatewayCall = (&'static str, Method, &'static [Field], &'static [Field]);

/// All calls of the gateway.
pub static GATEWAY_CALLS: &[GatewayCall] = &[
    ("/kv/range", Method::Range, RANGE, RANGE_RESPONSE),
    ("/kv/put", Method::Put, PUT, PUT_RESPONSE),
    (
        "/kv/deleterange",
        Method::DeleteRange,
        DELETE,
        DELETE_RESPONSE,
    ),
    ("/kv/txn", Method::Txn, &TXN, &TXN_RESPONSE),
    (
        "/kv/compaction",
        Method::Compact,
        &[field(1, "revision", Int64), field(2, "physical", Bool)],
        HEADER_ONLY,
    ),
    (
        "/lease/grant",
        Method::LeaseGrant,
        &[field(1, "TTL", Int64), field(2, "ID", Int64)],
        LEASE_RESPONSE,
    ),
    ("/lease/revoke", Method::LeaseRevoke, LEASE, HEADER_ONLY),
    ("/kv/lease/revoke", Method::LeaseRevoke, LEASE, HEADER_ONLY),
    (
        "/lease/keepalive",
        Method::LeaseKeepAlive,
        LEASE,
        LEASE_RESPONSE,
    ),
    (
        "/lease/timetolive",
        Method::LeaseTimeToLive,
        TIME_TO_LIVE,
        TIME_TO_LIVE_RESPONSE,
    ),
    (
        "/kv/lease/timetolive",
        Method::LeaseTimeToLive,
        TIME_TO_LIVE,
        TIME_TO_LIVE_RESPONSE,
    ),
    ("/lease/leases", Method::LeaseLeases, &[], LEASES_RESPONSE),
    (
        "/kv/lease/leases",
        Method::LeaseLeases,
        &[],
        LEASES_RESPONSE,
    ),
    (
        "/cluster/member/add",
        Method::MemberAdd,
        &[repeated(1, "peerURLs", Text), field(2, "isLearner", Bool)],
        &[
            HEADER,
            field(2, "member", MEMBER),
            repeated(3, "members", MEMBER),
        ],
    ),
    (
        "/cluster/member/remove",
        Method::MemberRemove,
        &[field(1, "ID", Uint64)],
        MEMBERS,
    ),
    (
        "/cluster/member/update",
        Method::MemberUpdate,
        &[field(1, "ID", Uint64), repeated(2, "peerURLs", Text)],
        MEMBERS,
    ),
    (
        "/cluster/member/promote",
        Method::MemberPromote,
        &[field(1, "ID", Uint64)],
        MEMBERS,
    ),
    (
        "/cluster/member/want",
        Method::MemberWant,
        &[
            repeated(1, "members", MEMBER),
            field(2, "mode", Enum(&WantMode::NAMES)),
        ],
        &[
            HEADER,
            repeated(2, "members", MEMBER),
            repeated(3, "vacancies", MEMBER),
        ],
    ),
    (
        "/cluster/member/list",
        Method::MemberList,
        &[field(1, "linearizable", Bool)],
        MEMBERS,
    ),
    (
        "/maintenance/alarm",
        Method::Alarm,
        &[
            field(1, "action", Enum(&["GET", "ACTIVATE", "DEACTIVATE"])),
            field(2, "memberID", Uint64),
            field(3, "alarm", ALARM),
        ],
        &[
            HEADER,
            repeated(
                2,
                "alarms",
                Message(&[field(1, "memberID", Uint64), field(2, "alarm", ALARM)]),
            ),
        ],
    ),
    (
        "/maintenance/status",
        Method::Status,
        &[],
        &[
            HEADER,
            field(2, "version", Text),
            field(3, "dbSize", Int64),
            field(4, "leader", Uint64),
            field(5, "raftIndex", Uint64),
            field(6, "raftTerm", Uint64),
            field(7, "raftAppliedIndex", Uint64),
            repeated(8, "errors", Text),
            field(9, "dbSizeInUse", Int64),
            field(10, "isLearner", Bool),
            field(11, "storageVersion", Text),
            field(12, "dbSizeQuota", Int64),
            field(
                13,
                "downgradeInfo",
                Message(&[field(1, "enabled", Bool), field(2, "targetVersion", Text)]),
            ),
        ],
    ),
    (
        "/maintenance/defragment",
        Method::Defragment,
        &[],
        HEADER_ONLY,
    ),
    (
        "/watch",
        Method::Watch,
        &[
            oneof(1, "create_request", WATCH_CREATE, WATCH),
            oneof(2, "cancel_request", WATCH_CANCEL, WATCH),
            oneof(3, "progress_request", Message(&[]), WATCH),
        ],
        &[
            HEADER,
            field(2, "watch_id", Int64),
            field(3, "created", Bool),
            field(4, "canceled", Bool),
            field(5, "compact_revision", Int64),
            field(6, "cancel_reason", Text),
            field(7, "fragment", Bool),
            repeated(
                11,
                "events",
                Message(&[
                    field(1, "type", Enum(&["PUT", "DELETE"])),
                    field(2, "kv", PAIR),
                    field(3, "prev_kv", PAIR),
                ]),
            ),
        ],
    ),
    (
        "/election/observe",
        Method::Observe,
        ELECTION,
        LEADER_RESPONSE,
    ),
    (
        "/lock/lock",
        Method::Lock,
        &[field(1, "name", Bytes), field(2, "lease", Int64)],
        &[HEADER, field(2, "key", Bytes)],
    ),
    (
        "/lock/unlock",
        Method::Unlock,
        &[field(1, "key", Bytes)],
        HEADER_ONLY,
    ),
    (
        "/election/campaign",
        Method::Campaign,
        &[
            field(1, "name", Bytes),
            field(2, "lease", Int64),
            field(3, "value", Bytes),
        ],
        &[HEADER, field(2, "leader", LEADER)],
    ),
    (
        "/election/proclaim",
        Method::Proclaim,
        &[field(1, "leader", LEADER), field(2, "value", Bytes)],
        HEADER_ONLY,
    ),
    (
        "/election/leader",
        Method::Leader,
        ELECTION,
        LEADER_RESPONSE,
    ),
    (
        "/election/resign",
        Method::Resign,
        &[field(1, "leader", LEADER)],
        HEADER_ONLY,
    ),
    (
        "/maintenance/hash",
        Method::Hash,
        &[],
        &[HEADER, field(2, "hash", Uint32)],
    ),
    (
        "/maintenance/hashkv",
        Method::HashKv,
        &[field(1, "revision", Int64)],
        &[
            HEADER,
            field(2, "hash", Uint32),
            field(3, "compact_revision", Int64),
            field(4, "hash_revision", Int64),
        ],
    ),
    (
        "/maintenance/transfer-leadership",
        Method::MoveLeader,
        &[field(1, "targetID", Uint64)],
        &[],
    ),
    (
        "/maintenance/downgrade",
        Method::Downgrade,
        &[
            field(1, "action", Enum(&["VALIDATE", "ENABLE", "CANCEL"])),
            field(2, "version", Text),
        ],
        &[HEADER, field(2, "version", Text)],
    ),
    (
        "/maintenance/snapshot",
        Method::Snapshot,
        &[field(ALLOW_STALE_FIELD, "allow_stale", Bool)],
        &[
            HEADER,
            field(2, "remaining_bytes", Uint64),
            field(3, "blob", Bytes),
            field(4, "version", Text),
        ],
    ),
    ("/auth/disable", Method::AuthDisable, &[], HEADER_ONLY),
    (
        "/auth/user/list",
        Method::UserList,
        &[],
        &[HEADER, repeated(2, "users", Text)],
    ),
    (
        "/auth/role/list",
        Method::RoleList,
        &[],
        &[HEADER, repeated(2, "roles", Text)],
    ),
    (
        "/auth/status",
        Method::AuthStatus,
        &[],
        &[
            HEADER,
            field(2, "enabled", Bool),
            field(3, "authRevision", Uint64),
        ],
    ),
    ("/auth/enable", Method::AuthEnable, &[], HEADER_ONLY),
    (
        "/auth/authenticate",
        Method::Authenticate,
        &[NAME, PASSWORD],
        &[HEADER, field(2, "token", Text)],
    ),
    (
        "/auth/user/add",
        Method::UserAdd,
        &[
            NAME,
            PASSWORD,
            field(3, "options", Message(&[field(1, "no_password", Bool)])),
            field(4, "hashedPassword", Text),
        ],
        HEADER_ONLY,
    ),
    (
        "/auth/user/get",
        Method::UserGet,
        &[NAME],
        &[HEADER, repeated(2, "roles", Text)],
    ),
    (
        "/auth/user/delete",
        Method::UserDelete,
        &[NAME],
        HEADER_ONLY,
    ),
    (
        "/auth/user/changepw",
        Method::UserChangePassword,
        &[NAME, PASSWORD, field(3, "hashedPassword", Text)],
        HEADER_ONLY,
    ),
    (
        "/auth/user/grant",
        Method::UserGrantRole,
        &[field(1, "user", Text), field(2, "role", Text)],
        HEADER_ONLY,
    ),
    (
        "/auth/user/revoke",
        Method::UserRevokeRole,
        &[NAME, field(2, "role", Text)],
        HEADER_ONLY,
    ),
    ("/auth/role/add", Method::RoleAdd, &[NAME], HEADER_ONLY),
    (
        "/auth/role/get",
        Method::RoleGet,
        &[ROLE],
        &[HEADER, repeated(2, "perm", PERMISSION)],
    ),
    (
        "/auth/role/delete",
        Method::RoleDelete,
        &[ROLE],
        HEADER_ONLY,
    ),
    (
        "/auth/role/grant",
        Method::RoleGrantPermission,
        &[NAME, field(2, "perm", PERMISSION)],
        HEADER_ONLY,
    ),
    (
        "/auth/role/revoke",
        Method::RoleRevokePermission,
        &[ROLE, field(2, "key", Bytes), field(3, "range_end", Bytes)],
        HEADER_ONLY,
    ),
    ("/atomic/add", Method::Add, ADD, ADD_RESPONSE),
    ("/atomic/append", Method::Append, APPEND, APPEND_RESPONSE),
    ("/atomic/claim", Method::Claim, CLAIM, CLAIM_RESPONSE),
    (
        "/atomic/txn",
        Method::AtomicTxn,
        &ATOMIC_TXN,
        &ATOMIC_TXN_RESPONSE,
    ),
];

const WATCH: &str = "etcdserverpb.WatchRequest.request_union";

const WATCH_CANCEL: FieldType = Message(&[field(1, "watch_id", Int64)]);

const WATCH_CREATE: FieldType = Message(&[
    field(1, "key", Bytes),
    field(2, "range_end", Bytes),
    field(3, "start_revision", Int64),
    field(4, "progress_notify", Bool),
    repeated(5, "filters", Enum(&["NOPUT", "NODELETE"])),
    field(6, "prev_kv", Bool),
    field(7, "watch_id", Int64),
    field(8, "fragment", Bool),
]);

const ELECTION: &[Field] = &[field(1, "name", Bytes)];

const LEADER: FieldType = Message(&[
    field(1, "name", Bytes),
    field(2, "key", Bytes),
    field(3, "rev", Int64),
    field(4, "lease", Int64),
]);

const LEADER_RESPONSE: &[Field] = &[HEADER, field(2, "kv", PAIR)];

const NAME: Field = field(1, "name", Text);

const ROLE: Field = field(1, "role", Text);

const PASSWORD: Field = field(2, "password", Text);

const PERMISSION: FieldType = Message(&[
    field(1, "permType", Enum(&["READ", "WRITE", "READWRITE"])),
    field(2, "key", Bytes),
    field(3, "range_end", Bytes),
]);

const TIME_TO_LIVE: &[Field] = &[field(1, "ID", Int64), field(2, "keys", Bool)];

const TIME_TO_LIVE_RESPONSE: &[Field] = &[
    HEADER,
    field(2, "ID", Int64),
    field(3, "TTL", Int64),
    field(4, "grantedTTL", Int64),
    repeated(5, "keys", Bytes),
];

const LEASES_RESPONSE: &[Field] = &[
    HEADER,
    repeated(2, "leases", Message(&[field(1, "ID", Int64)])),
];
