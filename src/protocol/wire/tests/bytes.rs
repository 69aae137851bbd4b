//! Checks that the encoders write the same bytes as rkyv, and that the decoders restore the
//! message.

use proptest::prelude::*;

use super::samples::{HEADER, any_header, any_request, any_response, requests, responses};
use super::{alarms, atomic, leases};
use crate::api;
use crate::api::{KvSink, RangeSummary, Request, RequestOp, Response};
use crate::wire;
use crate::wire::archive::{
    Compact, Compare, DeleteRange, DeleteRangeResult, Header, Kv, Op, PublishMember, Put,
    PutResult, Range, RangeResult, Reply, Txn, TxnResult,
};
use crate::wire::{
    Decoded, Frame, FrameDecoder, Kind, RangeEncoder, RangeScratch, decode_reply, decode_request,
    encode_body, encode_put_reply, encode_request, encode_response, request_kind,
};

/// Returns the body as rkyv encodes it.
fn rkyv_request(request: &Request<'_>) -> Vec<u8> {
    match request {
        Request::Range(range) => rkyv_op(&RequestOp::Range(range.clone())).body,
        Request::Put(put) => rkyv_op(&RequestOp::Put(put.clone())).body,
        Request::DeleteRange(delete) => rkyv_op(&RequestOp::DeleteRange(delete.clone())).body,
        Request::Txn(txn) => rkyv_op(&RequestOp::Txn(txn.clone())).body,
        Request::Add(add) => atomic::rkyv_add(add),
        Request::Append(append) => atomic::rkyv_append(append),
        Request::Claim(claim) => atomic::rkyv_claim(claim),
        Request::ClaimWait(wait) => atomic::rkyv_claim_wait(wait),
        Request::Compact(compact) => {
            to_bytes!(Compact {
                revision: compact.revision,
                options: u8::from(compact.physical)
            })
        }
        Request::Alarm(request) => alarms::rkyv_request(request),
        Request::PublishMember(request) => to_bytes!(PublishMember {
            record: request.record.to_vec(),
            member_id: request.member_id,
        }),
        other => leases::rkyv_request(other),
    }
}

fn rkyv_op(op: &RequestOp<'_>) -> Op {
    let bits = |bits: [bool; 3]| {
        bits.into_iter()
            .enumerate()
            .map(|(at, set)| u8::from(set) << at)
            .sum::<u8>()
    };
    let (kind, body) = match op {
        RequestOp::Range(range) => {
            let body = to_bytes!(Range {
                key: range.key.to_vec(),
                range_end: range.range_end.to_vec(),
                limit: range.limit,
                revision: range.revision,
                min_mod_revision: range.min_mod_revision,
                max_mod_revision: range.max_mod_revision,
                min_create_revision: range.min_create_revision,
                max_create_revision: range.max_create_revision,
                sort_order: range.sort_order as u8,
                sort_target: range.sort_target as u8,
                options: bits([range.serializable, range.keys_only, range.count_only]),
            });
            (Kind::Range, body)
        }
        RequestOp::Put(put) => {
            let body = to_bytes!(Put {
                key: put.key.to_vec(),
                value: put.value.to_vec(),
                lease: put.lease,
                options: bits([put.prev_kv, put.ignore_value, put.ignore_lease]),
            });
            (Kind::Put, body)
        }
        RequestOp::DeleteRange(delete) => {
            let body = to_bytes!(DeleteRange {
                key: delete.key.to_vec(),
                range_end: delete.range_end.to_vec(),
                options: u8::from(delete.prev_kv),
            });
            (Kind::DeleteRange, body)
        }
        RequestOp::Txn(txn) => {
            let body = to_bytes!(Txn {
                compare: txn.compare.iter().map(rkyv_compare).collect(),
                success: txn.success.iter().map(rkyv_op).collect(),
                failure: txn.failure.iter().map(rkyv_op).collect(),
            });
            (Kind::Txn, body)
        }
        RequestOp::Add(add) => (Kind::Add, atomic::rkyv_add(add)),
        RequestOp::Append(append) => (Kind::Append, atomic::rkyv_append(append)),
        RequestOp::Claim(claim) => (Kind::Claim, atomic::rkyv_claim(claim)),
    };
    Op {
        body,
        kind: kind.number(),
    }
}

fn rkyv_compare(compare: &api::Compare<'_>) -> Compare {
    let (target, operand, value) = match compare.target {
        api::CompareTarget::Version(operand) => (0, operand, vec![]),
        api::CompareTarget::Create(operand) => (1, operand, vec![]),
        api::CompareTarget::Mod(operand) => (2, operand, vec![]),
        api::CompareTarget::Value(value) => (3, 0, value.to_vec()),
        api::CompareTarget::Lease(operand) => (4, operand, vec![]),
    };
    Compare {
        key: compare.key.to_vec(),
        range_end: compare.range_end.to_vec(),
        value,
        operand,
        target,
        result: compare.result as u8,
    }
}

pub fn rkyv_kv(kv: &api::OwnedKeyValue) -> Kv {
    Kv {
        key: kv.key.clone(),
        value: kv.value.clone(),
        create_revision: kv.create_revision,
        mod_revision: kv.mod_revision,
        version: kv.version,
        lease: kv.lease,
    }
}

pub fn rkyv_header(header: &api::Header) -> Header {
    Header {
        cluster_id: header.cluster_id,
        member_id: header.member_id,
        revision: header.revision,
        raft_term: header.raft_term,
    }
}

fn range_result(range: &api::RangeResponse) -> RangeResult {
    RangeResult {
        kvs: range.kvs.iter().map(rkyv_kv).collect(),
        count: range.count,
        more: u8::from(range.more),
    }
}

fn put_result(put: &api::PutResponse) -> PutResult {
    PutResult {
        prev_kvs: put.prev_kv.iter().map(rkyv_kv).collect(),
    }
}

fn delete_result(delete: &api::DeleteRangeResponse) -> DeleteRangeResult {
    DeleteRangeResult {
        prev_kvs: delete.prev_kvs.iter().map(rkyv_kv).collect(),
        deleted: delete.deleted,
    }
}

fn txn_result(txn: &api::TxnResponse) -> TxnResult {
    let responses = txn.responses.iter().map(|response| {
        let (kind, body) = match response {
            Response::Range(range) => (Kind::RangeReply, to_bytes!(range_result(range))),
            Response::Put(put) => (Kind::PutReply, to_bytes!(put_result(put))),
            Response::DeleteRange(delete) => {
                (Kind::DeleteRangeReply, to_bytes!(delete_result(delete)))
            }
            Response::Txn(txn) => (Kind::TxnReply, to_bytes!(txn_result(txn))),
            other => atomic::rkyv_response(None, other),
        };
        Op {
            body,
            kind: kind.number(),
        }
    });
    TxnResult {
        responses: responses.collect(),
        succeeded: u8::from(txn.succeeded),
    }
}

/// Returns the body as rkyv encodes it.
fn rkyv_response(header: &api::Header, response: &Response) -> Vec<u8> {
    let header = rkyv_header(header);
    match response {
        Response::Range(range) => to_bytes!(Reply {
            header,
            result: range_result(range)
        }),
        Response::Put(put) => to_bytes!(Reply {
            header,
            result: put_result(put)
        }),
        Response::DeleteRange(delete) => to_bytes!(Reply {
            header,
            result: delete_result(delete)
        }),
        Response::Txn(txn) => to_bytes!(Reply {
            header,
            result: txn_result(txn)
        }),
        Response::Add(_)
        | Response::Append(_)
        | Response::Claim(_)
        | Response::ClaimWait(_)
        | Response::OutOfBounds(_) => atomic::rkyv_response(Some(header), response).1,
        Response::Compact => to_bytes!(header),
        Response::Alarm(response) => alarms::rkyv_response(header, response),
        other => leases::rkyv_response(header, other),
    }
}

/// Decodes bytes that consist of a single frame.
pub fn only_frame<'a>(decoder: FrameDecoder, bytes: &'a [u8]) -> Frame<'a> {
    match decoder.decode(bytes).expect("well formed") {
        Decoded::Frame { frame, consumed } => {
            assert_eq!(consumed, bytes.len());
            frame
        }
        other => panic!("{other:?}"),
    }
}

fn check_request(request: &Request<'_>) {
    let mut out = b"before".to_vec();
    encode_request(request, 99, &mut out).expect("small");
    let frame = only_frame(FrameDecoder::requests(1 << 20), &out[6..]);
    assert_eq!(frame.kind, request_kind(request));
    assert_eq!(frame.id, 99);
    assert_eq!(frame.body, rkyv_request(request));
    assert_eq!(decode_request(frame.kind, frame.body).as_ref(), Ok(request));
    let mut body = Vec::new();
    assert_eq!(encode_body(request, &mut body), Ok(frame.kind));
    assert_eq!(body, frame.body);
}

fn check_response(header: &api::Header, response: &Response) {
    let mut out = b"before".to_vec();
    encode_response(header, response, 99, &mut out).expect("small");
    let frame = only_frame(FrameDecoder::replies(1 << 20), &out[6..]);
    assert_eq!(frame.id, 99);
    assert_eq!(frame.body, rkyv_response(header, response));
    let (header_read, reply) = decode_reply(&frame).expect("well formed");
    assert_eq!(header_read, *header);
    assert_eq!(reply.to_response().as_ref(), Some(response));
    if let Response::Range(range) = response {
        let mut streamed = b"before".to_vec();
        let mut scratch = RangeScratch::default();
        let mut encoder = RangeEncoder::new(&mut streamed, &mut scratch, 99, 1 << 20);
        for kv in &range.kvs {
            encoder.push(kv.borrow());
        }
        let summary = RangeSummary {
            more: range.more,
            count: range.count,
        };
        encoder.finish(header, summary).expect("small");
        assert_eq!(streamed, out);
        for kv in &range.kvs {
            let mut get = b"before".to_vec();
            crate::wire::encode_get_reply(header, &kv.borrow(), 99, &mut get).expect("small");
            let single = Response::Range(api::RangeResponse {
                kvs: vec![kv.clone()],
                more: false,
                count: 1,
            });
            assert_eq!(
                only_frame(FrameDecoder::replies(1 << 20), &get[6..]).body,
                rkyv_response(header, &single)
            );
        }
        // Encode the same reply in two steps as a draft, and append it to the output.
        for before in [&b""[..], b"before"] {
            let mut joined = before.to_vec();
            let (first, rest) = range.kvs.split_at(range.kvs.len() / 2);
            let mut encoder = RangeEncoder::new(&mut joined, &mut scratch, 99, 1 << 20);
            first.iter().for_each(|kv| encoder.push(kv.borrow()));
            let mut draft = encoder.into_draft();
            assert_eq!(joined, before);
            let mut encoder = draft.resume();
            rest.iter().for_each(|kv| encoder.push(kv.borrow()));
            encoder.pause();
            draft.finish(header, summary, &mut joined).expect("small");
            assert_eq!(joined[before.len()..], out[6..]);
        }
    }
    if *response == Response::Put(api::PutResponse::default()) {
        let mut fast = b"before".to_vec();
        encode_put_reply(header, 99, &mut fast);
        assert_eq!(fast, out);
    }
}

#[test]
fn samples_are_written_as_rkyv_writes_them() {
    requests().iter().for_each(check_request);
    responses()
        .iter()
        .for_each(|response| check_response(&HEADER, response));
}

#[test]
fn an_unfinished_or_overlong_range_leaves_nothing() {
    let mut out = b"before".to_vec();
    let mut scratch = RangeScratch::default();
    let kv = api::KeyValue {
        key: b"key",
        value: &[7; 100],
        ..api::KeyValue::default()
    };
    drop({
        let mut encoder = RangeEncoder::new(&mut out, &mut scratch, 1, 1000);
        encoder.push(kv);
        encoder
    });
    assert_eq!(out, b"before");

    let mut encoder = RangeEncoder::new(&mut out, &mut scratch, 1, 49 + 48 + 103);
    encoder.push(kv);
    assert_eq!(encoder.body_bytes(), 49 + 48 + 103);
    encoder
        .finish(&HEADER, RangeSummary::default())
        .expect("exactly the limit");
    out.truncate(6);

    let mut encoder = RangeEncoder::new(&mut out, &mut scratch, 1, 49 + 48 + 102);
    encoder.push(kv);
    assert!(encoder.is_full());
    encoder.push(api::KeyValue::default());
    assert!(encoder.finish(&HEADER, RangeSummary::default()).is_err());
    assert_eq!(out, b"before");
}

#[test]
fn a_range_of_another_kind_is_not_read() {
    let mut out = Vec::new();
    encode_response(&HEADER, &Response::Compact, 5, &mut out).expect("small");
    let frame = only_frame(FrameDecoder::replies(1 << 20), &out);
    assert!(matches!(
        decode_reply(&frame),
        Ok((HEADER, wire::Reply::Compact))
    ));
    let frame = Frame {
        kind: Kind::RangeReply,
        ..frame
    };
    assert!(decode_reply(&frame).is_err());
}

proptest! {
    #[test]
    fn random_requests_come_back(request in any_request()) {
        check_request(&request);
    }

    #[test]
    fn random_responses_come_back(header in any_header(), response in any_response()) {
        check_response(&header, &response);
    }
}
