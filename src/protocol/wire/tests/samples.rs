//! Sample messages of each form, and strategies that generate random ones.

use proptest::prelude::*;
use proptest::sample::select;

use super::alarms;
use super::atomic;
use super::leases;
use crate::api::{
    CompactRequest, Compare, CompareResult, CompareTarget, DeleteRangeRequest, DeleteRangeResponse,
    Header, OwnedKeyValue, PublishMemberRequest, PutRequest, PutResponse, RangeRequest,
    RangeResponse, Request, RequestOp, Response, SortOrder, SortTarget, TxnRequest, TxnResponse,
};

pub const HEADER: Header = Header {
    cluster_id: 0x0123_4567_89ab_cdef,
    member_id: 0xfedc_ba98_7654_3210,
    revision: 42,
    raft_term: 7,
};

pub fn put(value: &[u8]) -> PutRequest<'_> {
    PutRequest {
        key: b"key",
        value,
        lease: -2,
        prev_kv: true,
        ..PutRequest::default()
    }
}

pub fn range() -> RangeRequest<'static> {
    RangeRequest {
        key: b"a",
        range_end: b"bb",
        limit: 10,
        revision: 5,
        sort_order: SortOrder::Descend,
        sort_target: SortTarget::Mod,
        keys_only: true,
        min_mod_revision: 1,
        max_mod_revision: 2,
        min_create_revision: 3,
        max_create_revision: 4,
        ..RangeRequest::default()
    }
}

pub fn txn() -> TxnRequest<'static> {
    let compare = |target| Compare {
        key: b"k",
        range_end: b"",
        result: CompareResult::Greater,
        target,
    };
    let delete = DeleteRangeRequest {
        key: b"d",
        range_end: b"\0",
        prev_kv: true,
    };
    let inner = TxnRequest {
        success: vec![RequestOp::Put(put(b"in"))],
        ..TxnRequest::default()
    };
    TxnRequest {
        compare: vec![
            compare(CompareTarget::Value(b"v")),
            compare(CompareTarget::Mod(9)),
        ],
        success: vec![RequestOp::Put(put(b"")), RequestOp::Range(range())],
        failure: vec![RequestOp::DeleteRange(delete), RequestOp::Txn(inner)],
    }
}

pub fn requests() -> Vec<Request<'static>> {
    let mut requests = vec![
        Request::Put(put(b"value")),
        Request::Put(PutRequest::default()),
        Request::Range(range()),
        Request::Range(RangeRequest::new(b"one", b"")),
        Request::DeleteRange(DeleteRangeRequest {
            key: b"k",
            range_end: b"z",
            prev_kv: true,
        }),
        Request::Txn(txn()),
        Request::Txn(TxnRequest::default()),
        Request::Compact(CompactRequest {
            revision: 77,
            physical: true,
        }),
        Request::PublishMember(PublishMemberRequest {
            member_id: 7,
            record: b"record",
        }),
    ];
    requests.extend(leases::requests());
    requests.extend(alarms::requests());
    requests.extend(atomic::requests().into_iter().map(|(_, _, it)| it));
    requests
}

fn kv(key: &[u8], value: &[u8]) -> OwnedKeyValue {
    OwnedKeyValue {
        key: key.to_vec(),
        create_revision: 2,
        mod_revision: 3,
        version: 4,
        value: value.to_vec(),
        lease: 5,
    }
}

pub fn responses() -> Vec<Response> {
    let kvs = vec![kv(b"a", b"first"), kv(b"b", b"")];
    let range = Response::Range(RangeResponse {
        kvs: kvs.clone(),
        more: true,
        count: 9,
    });
    let put = Response::Put(PutResponse {
        prev_kv: Some(kv(b"key", b"old")),
    });
    let plain = Response::Put(PutResponse::default());
    let delete = Response::DeleteRange(DeleteRangeResponse {
        deleted: 2,
        prev_kvs: kvs,
    });
    let inner = TxnResponse {
        succeeded: false,
        responses: vec![plain.clone()],
    };
    let txn = Response::Txn(TxnResponse {
        succeeded: true,
        responses: vec![
            range.clone(),
            put.clone(),
            delete.clone(),
            Response::Txn(inner),
        ],
    });
    let empty = Response::Range(RangeResponse::default());
    let mut responses = vec![range, empty, put, plain, delete, txn, Response::Compact];
    responses.extend(leases::responses());
    responses.extend(alarms::responses());
    responses.extend(atomic::responses().into_iter().map(|(_, _, it)| it));
    responses
}

// ---- random messages

fn bytes() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(any::<u8>(), 0..40)
}

/// Generates bytes that are never freed, so that requests can borrow them.
pub fn slice() -> impl Strategy<Value = &'static [u8]> {
    bytes().prop_map(|bytes| -> &'static [u8] { bytes.leak() })
}

fn any_range() -> impl Strategy<Value = RangeRequest<'static>> {
    let orders = vec![SortOrder::None, SortOrder::Ascend, SortOrder::Descend];
    let targets = vec![
        SortTarget::Key,
        SortTarget::Version,
        SortTarget::Create,
        SortTarget::Mod,
        SortTarget::Value,
    ];
    let sort = (select(orders), select(targets));
    let rest = (any::<[i64; 6]>(), any::<[bool; 3]>());
    (slice(), slice(), sort, rest).prop_map(
        |(key, range_end, (sort_order, sort_target), (numbers, bits))| RangeRequest {
            key,
            range_end,
            limit: numbers[0],
            revision: numbers[1],
            sort_order,
            sort_target,
            serializable: bits[0],
            keys_only: bits[1],
            count_only: bits[2],
            min_mod_revision: numbers[2],
            max_mod_revision: numbers[3],
            min_create_revision: numbers[4],
            max_create_revision: numbers[5],
        },
    )
}

fn any_put() -> impl Strategy<Value = PutRequest<'static>> {
    (slice(), slice(), any::<i64>(), any::<[bool; 3]>()).prop_map(|(key, value, lease, bits)| {
        PutRequest {
            key,
            value,
            lease,
            prev_kv: bits[0],
            ignore_value: bits[1],
            ignore_lease: bits[2],
        }
    })
}

fn any_compare() -> impl Strategy<Value = Compare<'static>> {
    let results = select(vec![
        CompareResult::Equal,
        CompareResult::Greater,
        CompareResult::Less,
        CompareResult::NotEqual,
    ]);
    let target = prop_oneof![
        any::<i64>().prop_map(CompareTarget::Version),
        any::<i64>().prop_map(CompareTarget::Create),
        any::<i64>().prop_map(CompareTarget::Mod),
        slice().prop_map(CompareTarget::Value),
        any::<i64>().prop_map(CompareTarget::Lease),
    ];
    (slice(), slice(), results, target).prop_map(|(key, range_end, result, target)| Compare {
        key,
        range_end,
        result,
        target,
    })
}

fn any_op() -> impl Strategy<Value = RequestOp<'static>> {
    let delete = (slice(), slice(), any::<bool>()).prop_map(|(key, range_end, prev_kv)| {
        RequestOp::DeleteRange(DeleteRangeRequest {
            key,
            range_end,
            prev_kv,
        })
    });
    let leaf = prop_oneof![
        any_range().prop_map(RequestOp::Range),
        any_put().prop_map(RequestOp::Put),
        delete,
        atomic::any_op(),
    ];
    leaf.prop_recursive(3, 24, 4, |op| {
        let compares = prop::collection::vec(any_compare(), 0..4);
        let ops = prop::collection::vec(op, 0..4);
        (compares, ops.clone(), ops).prop_map(|(compare, success, failure)| {
            RequestOp::Txn(TxnRequest {
                compare,
                success,
                failure,
            })
        })
    })
}

pub fn any_request() -> impl Strategy<Value = Request<'static>> {
    let op = any_op().prop_map(|op| match op {
        RequestOp::Range(range) => Request::Range(range),
        RequestOp::Put(put) => Request::Put(put),
        RequestOp::DeleteRange(delete) => Request::DeleteRange(delete),
        RequestOp::Txn(txn) => Request::Txn(txn),
        RequestOp::Add(add) => Request::Add(add),
        RequestOp::Append(append) => Request::Append(append),
        RequestOp::Claim(claim) => Request::Claim(claim),
    });
    let compact = (any::<i64>(), any::<bool>())
        .prop_map(|(revision, physical)| Request::Compact(CompactRequest { revision, physical }));
    prop_oneof![8 => op, 1 => compact, 2 => leases::any_request()]
}

pub fn any_kv() -> impl Strategy<Value = OwnedKeyValue> {
    (bytes(), bytes(), any::<[i64; 4]>()).prop_map(|(key, value, numbers)| OwnedKeyValue {
        key,
        create_revision: numbers[0],
        mod_revision: numbers[1],
        version: numbers[2],
        value,
        lease: numbers[3],
    })
}

pub fn any_response() -> impl Strategy<Value = Response> {
    let kvs = || prop::collection::vec(any_kv(), 0..5);
    let range = (kvs(), any::<bool>(), any::<i64>())
        .prop_map(|(kvs, more, count)| Response::Range(RangeResponse { kvs, more, count }));
    let put = prop::option::of(any_kv()).prop_map(|prev_kv| Response::Put(PutResponse { prev_kv }));
    let delete = (kvs(), any::<i64>()).prop_map(|(prev_kvs, deleted)| {
        Response::DeleteRange(DeleteRangeResponse { deleted, prev_kvs })
    });
    let leaf = prop_oneof![range, put, delete, atomic::any_response()];
    let nested = leaf.prop_recursive(3, 24, 4, |response| {
        (any::<bool>(), prop::collection::vec(response, 0..4)).prop_map(|(succeeded, responses)| {
            Response::Txn(TxnResponse {
                succeeded,
                responses,
            })
        })
    });
    prop_oneof![8 => nested, 1 => Just(Response::Compact), 2 => leases::any_response()]
}

pub fn any_header() -> impl Strategy<Value = Header> {
    (any::<u64>(), any::<u64>(), any::<i64>(), any::<u64>()).prop_map(
        |(cluster_id, member_id, revision, raft_term)| Header {
            cluster_id,
            member_id,
            revision,
            raft_term,
        },
    )
}
