//! Tests and samples of the atomic operations.

use proptest::prelude::*;

use super::bytes::rkyv_kv;
use super::samples::{any_kv, slice};
use crate::api::{
    AddRequest, AddResponse, AppendRequest, AppendResponse, ClaimAction, ClaimPrefixes,
    ClaimRequest, ClaimResponse, ClaimWaitRequest, ClaimWaitResponse, OutOfBoundsResponse,
    OwnedKeyValue, Request, RequestOp, Response, TxnRequest, TxnResponse,
};
use crate::wire::archive::{
    Add, AddResult, Append, AppendResult, Claim, ClaimResult, ClaimWait, ClaimWaitResult, Header,
    OutOfBoundsResult, Reply,
};
use crate::wire::{Kind, Malformed, decode_request, encode_body};

const LEASE: i64 = 0x0102_0304_0506_0708;

fn prefixes() -> ClaimPrefixes<'static> {
    ClaimPrefixes::new(b"q/", b"m/")
}

/// Returns the examples of docs/reference/protocol.md, each with its name and its id.
pub fn requests() -> Vec<(&'static str, u64, Request<'static>)> {
    let add = AddRequest::new(b"n", 5).with_ceiling(100);
    let append = AppendRequest::new(b"q/", b"bar").with_suffix(b"-a");
    let claim = ClaimRequest::new(prefixes(), 32, ClaimAction::Mark { lease: LEASE });
    let wait = ClaimWaitRequest::new(prefixes(), 30_000);
    let txn = TxnRequest {
        success: vec![
            RequestOp::Add(AddRequest::new(b"n", -1).with_floor(0)),
            RequestOp::Claim(ClaimRequest::new(prefixes(), 1, ClaimAction::Delete)),
        ],
        ..TxnRequest::default()
    };
    vec![
        ("add", 19, Request::Add(add)),
        ("append", 20, Request::Append(append)),
        ("claim", 21, Request::Claim(claim)),
        ("claim-wait", 22, Request::ClaimWait(wait)),
        ("txn-atomic", 23, Request::Txn(txn)),
    ]
}

/// Like [`requests`], for the replies.
pub fn responses() -> Vec<(&'static str, u64, Response)> {
    let item = OwnedKeyValue {
        key: b"q/1".to_vec(),
        create_revision: 2,
        mod_revision: 5,
        version: 3,
        value: b"bar".to_vec(),
        lease: 0,
    };
    let add = |sum| Response::Add(AddResponse::new(sum));
    let claim = |kvs| Response::Claim(ClaimResponse::new(kvs));
    let append = Response::Append(AppendResponse::new(b"q/000000000000002a-a".to_vec()));
    let wait = Response::ClaimWait(ClaimWaitResponse::new(true));
    let refused = Response::OutOfBounds(OutOfBoundsResponse::new(b"n".to_vec(), 98, true));
    let txn = Response::Txn(TxnResponse::new(true, vec![add(11), claim(Vec::new())]));
    vec![
        ("add-reply", 19, add(12)),
        ("out-of-bounds", 19, refused),
        ("append-reply", 20, append),
        ("claim-reply", 21, claim(vec![item])),
        ("claim-wait-reply", 22, wait),
        ("txn-atomic-reply", 23, txn),
    ]
}

// ---- the bytes of rkyv

pub fn rkyv_add(add: &AddRequest<'_>) -> Vec<u8> {
    to_bytes!(Add {
        key: add.key.to_vec(),
        delta: add.delta,
        lease: add.lease,
        floor: add.floor.unwrap_or(0),
        ceiling: add.ceiling.unwrap_or(0),
        options: u8::from(add.floor.is_some()) + 2 * u8::from(add.ceiling.is_some()),
    })
}

pub fn rkyv_append(append: &AppendRequest<'_>) -> Vec<u8> {
    to_bytes!(Append {
        prefix: append.prefix.to_vec(),
        suffix: append.suffix.to_vec(),
        value: append.value.to_vec(),
        lease: append.lease,
    })
}

pub fn rkyv_claim(claim: &ClaimRequest<'_>) -> Vec<u8> {
    to_bytes!(Claim {
        items: claim.prefixes.items.to_vec(),
        marks: claim.prefixes.marks.to_vec(),
        lease: claim.lease(),
        limit: claim.limit,
        options: u8::from(claim.action == ClaimAction::Delete),
    })
}

pub fn rkyv_claim_wait(wait: &ClaimWaitRequest<'_>) -> Vec<u8> {
    to_bytes!(ClaimWait {
        items: wait.prefixes.items.to_vec(),
        marks: wait.prefixes.marks.to_vec(),
        wait_ms: wait.wait_ms,
    })
}

/// Returns the kind and the body of a reply. It has no header within the reply to a transaction.
pub fn rkyv_response(header: Option<Header>, response: &Response) -> (Kind, Vec<u8>) {
    macro_rules! body {
        ($result:expr) => {
            match header {
                Some(header) => to_bytes!(Reply {
                    header,
                    result: $result
                }),
                None => to_bytes!($result),
            }
        };
    }
    match response {
        Response::Add(add) => (Kind::AddReply, body!(AddResult { sum: add.sum })),
        Response::Append(append) => {
            let key = append.key.clone();
            (Kind::AppendReply, body!(AppendResult { key }))
        }
        Response::Claim(claim) => {
            let kvs = claim.kvs.iter().map(rkyv_kv).collect();
            (Kind::ClaimReply, body!(ClaimResult { kvs }))
        }
        Response::ClaimWait(wait) => {
            let ready = u8::from(wait.ready);
            (Kind::ClaimWaitReply, body!(ClaimWaitResult { ready }))
        }
        Response::OutOfBounds(refused) => {
            let result = OutOfBoundsResult {
                key: refused.key.clone(),
                value: refused.value,
                above_ceiling: u8::from(refused.above_ceiling),
            };
            (Kind::OutOfBounds, body!(result))
        }
        other => panic!("{other:?} answers no atomic operation"),
    }
}

// ---- random messages

pub fn any_op() -> impl Strategy<Value = RequestOp<'static>> {
    let bounds = any::<[Option<i64>; 2]>();
    let add = (slice(), any::<[i64; 2]>(), bounds).prop_map(|(key, numbers, bounds)| {
        RequestOp::Add(AddRequest {
            key,
            delta: numbers[0],
            lease: numbers[1],
            floor: bounds[0],
            ceiling: bounds[1],
        })
    });
    let append = (slice(), slice(), slice(), any::<i64>());
    let append = append.prop_map(|(prefix, suffix, value, lease)| {
        RequestOp::Append(AppendRequest {
            prefix,
            suffix,
            value,
            lease,
        })
    });
    let claim = (slice(), slice(), any::<u32>(), any::<Option<i64>>());
    let claim = claim.prop_map(|(items, marks, limit, lease)| {
        RequestOp::Claim(ClaimRequest {
            prefixes: ClaimPrefixes { items, marks },
            limit,
            action: lease.map_or(ClaimAction::Delete, |lease| ClaimAction::Mark { lease }),
        })
    });
    prop_oneof![add, append, claim]
}

/// Generates the responses that may be part of the response to a transaction.
pub fn any_response() -> impl Strategy<Value = Response> {
    let kvs = prop::collection::vec(any_kv(), 0..5);
    prop_oneof![
        any::<i64>().prop_map(|sum| Response::Add(AddResponse::new(sum))),
        slice().prop_map(|key| Response::Append(AppendResponse::new(key.to_vec()))),
        kvs.prop_map(|kvs| Response::Claim(ClaimResponse::new(kvs))),
    ]
}

#[test]
fn a_number_that_the_options_leave_out_must_be_zero() {
    let add = AddRequest::new(b"n", 1).with_floor(-1).with_ceiling(1);
    let add = Request::Add(add);
    let claim = ClaimRequest::new(prefixes(), 1, ClaimAction::Mark { lease: LEASE });
    let claim = Request::Claim(claim);
    for (request, options, field) in [
        (&add, 1, "ceiling"),
        (&add, 2, "floor"),
        (&add, 7, "options"),
        (&claim, 1, "lease"),
        (&claim, 2, "options"),
    ] {
        let mut body = Vec::new();
        let kind = encode_body(request, &mut body).expect("small");
        *body.last_mut().expect("the options end the body") = options;
        assert_eq!(decode_request(kind, &body), Err(Malformed::BadValue(field)));
    }
}
