//! The messages of the service `quoin.Atomic`.

use super::field::FieldType::{self, Bool, Bytes, Int64, Message, Uint32};
use super::field::{Field, field, oneof, optional, repeated};
use super::kv::{
    COMPARE, DELETE, DELETE_RESPONSE, HEADER, PAIR, PUT, PUT_RESPONSE, RANGE, RANGE_RESPONSE,
};
use crate::atomic::{ADD_FIELD, APPEND_FIELD, CLAIM_FIELD};

pub const ADD: &[Field] = &[
    field(1, "key", Bytes),
    field(2, "delta", Int64),
    field(3, "lease", Int64),
    optional(4, "floor", Int64),
    optional(5, "ceiling", Int64),
];

const OUT_OF_BOUNDS: FieldType = Message(&[
    field(1, "key", Bytes),
    field(2, "value", Int64),
    field(3, "above_ceiling", Bool),
]);

const ADD_RESULT: &str = "quoin.AddResponse.result";

pub const ADD_RESPONSE: &[Field] = &[
    HEADER,
    oneof(2, "sum", Int64, ADD_RESULT),
    oneof(4, "out_of_bounds", OUT_OF_BOUNDS, ADD_RESULT),
];

pub const APPEND: &[Field] = &[
    field(1, "prefix", Bytes),
    field(2, "value", Bytes),
    field(3, "lease", Int64),
    field(4, "suffix", Bytes),
];

pub const APPEND_RESPONSE: &[Field] = &[HEADER, field(2, "key", Bytes)];

pub const CLAIM: &[Field] = &[
    field(1, "items", Bytes),
    field(2, "marks", Bytes),
    field(3, "limit", Uint32),
    field(4, "lease", Int64),
    field(5, "delete", Bool),
];

pub const CLAIM_RESPONSE: &[Field] = &[HEADER, repeated(2, "kvs", PAIR)];

const ATOMIC_REQUEST: &str = "quoin.RequestOp.request";

static ATOMIC_OP: [Field; 7] = [
    oneof(1, "request_range", Message(RANGE), ATOMIC_REQUEST),
    oneof(2, "request_put", Message(PUT), ATOMIC_REQUEST),
    oneof(3, "request_delete_range", Message(DELETE), ATOMIC_REQUEST),
    oneof(4, "request_txn", Message(&ATOMIC_TXN), ATOMIC_REQUEST),
    oneof(ADD_FIELD, "request_add", Message(ADD), ATOMIC_REQUEST),
    oneof(
        APPEND_FIELD,
        "request_append",
        Message(APPEND),
        ATOMIC_REQUEST,
    ),
    oneof(CLAIM_FIELD, "request_claim", Message(CLAIM), ATOMIC_REQUEST),
];

pub static ATOMIC_TXN: [Field; 3] = [
    repeated(1, "compare", Message(COMPARE)),
    repeated(2, "success", Message(&ATOMIC_OP)),
    repeated(3, "failure", Message(&ATOMIC_OP)),
];

const RESULT: &str = "quoin.ResponseOp.response";

static ATOMIC_OP_RESPONSE: [Field; 7] = [
    oneof(1, "response_range", Message(RANGE_RESPONSE), RESULT),
    oneof(2, "response_put", Message(PUT_RESPONSE), RESULT),
    oneof(3, "response_delete_range", Message(DELETE_RESPONSE), RESULT),
    oneof(4, "response_txn", Message(&ATOMIC_TXN_RESPONSE), RESULT),
    oneof(ADD_FIELD, "response_add", Message(ADD_RESPONSE), RESULT),
    oneof(
        APPEND_FIELD,
        "response_append",
        Message(APPEND_RESPONSE),
        RESULT,
    ),
    oneof(
        CLAIM_FIELD,
        "response_claim",
        Message(CLAIM_RESPONSE),
        RESULT,
    ),
];

pub static ATOMIC_TXN_RESPONSE: [Field; 4] = [
    HEADER,
    field(2, "succeeded", Bool),
    repeated(3, "responses", Message(&ATOMIC_OP_RESPONSE)),
    field(4, "out_of_bounds", OUT_OF_BOUNDS),
];
