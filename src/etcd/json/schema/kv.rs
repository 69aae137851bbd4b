//! The messages of etcd's KV service, which those of other services contain.

use super::field::FieldType::{self, Bool, Bytes, Enum, Int64, Message, Uint64};
use super::field::{Field, field, oneof, repeated};

pub const HEADER: Field = field(
    1,
    "header",
    Message(&[
        field(1, "cluster_id", Uint64),
        field(2, "member_id", Uint64),
        field(3, "revision", Int64),
        field(4, "raft_term", Uint64),
    ]),
);

pub const PAIR: FieldType = Message(&[
    field(1, "key", Bytes),
    field(2, "create_revision", Int64),
    field(3, "mod_revision", Int64),
    field(4, "version", Int64),
    field(5, "value", Bytes),
    field(6, "lease", Int64),
]);

pub const RANGE: &[Field] = &[
    field(1, "key", Bytes),
    field(2, "range_end", Bytes),
    field(3, "limit", Int64),
    field(4, "revision", Int64),
    field(5, "sort_order", Enum(&["NONE", "ASCEND", "DESCEND"])),
    field(
        6,
        "sort_target",
        Enum(&["KEY", "VERSION", "CREATE", "MOD", "VALUE"]),
    ),
    field(7, "serializable", Bool),
    field(8, "keys_only", Bool),
    field(9, "count_only", Bool),
    field(10, "min_mod_revision", Int64),
    field(11, "max_mod_revision", Int64),
    field(12, "min_create_revision", Int64),
    field(13, "max_create_revision", Int64),
];

pub const RANGE_RESPONSE: &[Field] = &[
    HEADER,
    repeated(2, "kvs", PAIR),
    field(3, "more", Bool),
    field(4, "count", Int64),
];

pub const PUT: &[Field] = &[
    field(1, "key", Bytes),
    field(2, "value", Bytes),
    field(3, "lease", Int64),
    field(4, "prev_kv", Bool),
    field(5, "ignore_value", Bool),
    field(6, "ignore_lease", Bool),
];

pub const PUT_RESPONSE: &[Field] = &[HEADER, field(2, "prev_kv", PAIR)];

pub const DELETE: &[Field] = &[
    field(1, "key", Bytes),
    field(2, "range_end", Bytes),
    field(3, "prev_kv", Bool),
];

pub const DELETE_RESPONSE: &[Field] = &[
    HEADER,
    field(2, "deleted", Int64),
    repeated(3, "prev_kvs", PAIR),
];

const OPERAND: &str = "etcdserverpb.Compare.target_union";

pub const COMPARE: &[Field] = &[
    field(
        1,
        "result",
        Enum(&["EQUAL", "GREATER", "LESS", "NOT_EQUAL"]),
    ),
    field(
        2,
        "target",
        Enum(&["VERSION", "CREATE", "MOD", "VALUE", "LEASE"]),
    ),
    field(3, "key", Bytes),
    oneof(4, "version", Int64, OPERAND),
    oneof(5, "create_revision", Int64, OPERAND),
    oneof(6, "mod_revision", Int64, OPERAND),
    oneof(7, "value", Bytes, OPERAND),
    oneof(8, "lease", Int64, OPERAND),
    field(64, "range_end", Bytes),
];

const REQUEST: &str = "etcdserverpb.RequestOp.request";

static OP: [Field; 4] = [
    oneof(1, "request_range", Message(RANGE), REQUEST),
    oneof(2, "request_put", Message(PUT), REQUEST),
    oneof(3, "request_delete_range", Message(DELETE), REQUEST),
    oneof(4, "request_txn", Message(&TXN), REQUEST),
];

pub static TXN: [Field; 3] = [
    repeated(1, "compare", Message(COMPARE)),
    repeated(2, "success", Message(&OP)),
    repeated(3, "failure", Message(&OP)),
];

static OP_RESPONSE: [Field; 4] = [
    field(1, "response_range", Message(RANGE_RESPONSE)),
    field(2, "response_put", Message(PUT_RESPONSE)),
    field(3, "response_delete_range", Message(DELETE_RESPONSE)),
    field(4, "response_txn", Message(&TXN_RESPONSE)),
];

pub static TXN_RESPONSE: [Field; 3] = [
    HEADER,
    field(2, "succeeded", Bool),
    repeated(3, "responses", Message(&OP_RESPONSE)),
];
