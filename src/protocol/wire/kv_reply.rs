//! The bodies of replies about keys: their encoding and decoding.

use super::Malformed;
use super::archive::{
    ArchivedAddResult, ArchivedAppendResult, ArchivedClaimResult, ArchivedClaimWaitResult,
    ArchivedDeleteRangeResult, ArchivedOutOfBoundsResult, ArchivedPutResult, ArchivedRangeResult,
    ArchivedTxnResult,
};
use super::header::write_header;
use super::kind::Kind;
use super::layout::{
    ADD_RESULT, APPEND_RESULT, CLAIM_RESULT, CLAIM_WAIT_RESULT, DELETE_RANGE_RESULT, HEADER, KV,
    OP, OUT_OF_BOUNDS_RESULT, PUT_RESULT, RANGE_RESULT, TXN_RESULT,
};
use super::validator::{Validator, decode, flag};
use super::view::{Reply, kvs};
use super::writer::StructWriter;
use crate::api::{AddResponse, ClaimWaitResponse, Header, KeyValue, OwnedKeyValue, Response};

/// Writes the body of a reply. `header` is `None` for the responses within a transaction's reply.
pub(super) fn write_response(
    header: Option<&Header>,
    response: &Response,
    out: &mut Vec<u8>,
) -> Kind {
    // A struct refers to its vectors by their distance from itself. So the vectors are written
    // first, then the header, then the result.
    match response {
        Response::Range(range) => {
            let (at, len) = write_kvs(&range.kvs, out);
            write_optional(header, out);
            let result = StructWriter::<RANGE_RESULT>::append_to(out).vec(at, len);
            result.i64(range.count).u8(u8::from(range.more)).done();
            Kind::RangeReply
        }
        Response::Put(put) => {
            let (at, len) = write_kvs(put.prev_kv.as_slice(), out);
            write_optional(header, out);
            StructWriter::<PUT_RESULT>::append_to(out)
                .vec(at, len)
                .done();
            Kind::PutReply
        }
        Response::DeleteRange(delete) => {
            let (at, len) = write_kvs(&delete.prev_kvs, out);
            write_optional(header, out);
            let result = StructWriter::<DELETE_RANGE_RESULT>::append_to(out).vec(at, len);
            result.i64(delete.deleted).done();
            Kind::DeleteRangeReply
        }
        Response::Txn(txn) => {
            let start = out.len();
            let mut bodies = Vec::with_capacity(txn.responses.len());
            for response in &txn.responses {
                let kind = write_response(None, response, out);
                bodies.push((kind, out.len()));
            }
            write_txn_result(header, txn.succeeded, start, &bodies, out);
            Kind::TxnReply
        }
        Response::Compact => {
            write_optional(header, out);
            Kind::CompactReply
        }
        Response::Add(_)
        | Response::Append(_)
        | Response::Claim(_)
        | Response::ClaimWait(_)
        | Response::OutOfBounds(_) => write_atomic_response(header, response, out),
        Response::LeaseGrant(_)
        | Response::LeaseRevoke
        | Response::LeaseKeepAlive(_)
        | Response::LeaseTimeToLive(_)
        | Response::Leases(_)
        | Response::Alarm(_) => unreachable!("they are no part of a transaction"),
    }
}

/// Like [`write_response`], for the atomic operations.
fn write_atomic_response(header: Option<&Header>, response: &Response, out: &mut Vec<u8>) -> Kind {
    let start = out.len();
    match response {
        Response::Add(add) => {
            write_optional(header, out);
            let result = StructWriter::<ADD_RESULT>::append_to(out);
            result.i64(add.sum).done();
            Kind::AddReply
        }
        Response::Append(append) => {
            out.extend_from_slice(&append.key);
            write_optional(header, out);
            let result = StructWriter::<APPEND_RESULT>::append_to(out);
            result.vec(start, append.key.len()).done();
            Kind::AppendReply
        }
        Response::Claim(claim) => {
            let (at, len) = write_kvs(&claim.kvs, out);
            write_optional(header, out);
            let result = StructWriter::<CLAIM_RESULT>::append_to(out);
            result.vec(at, len).done();
            Kind::ClaimReply
        }
        Response::ClaimWait(wait) => {
            write_optional(header, out);
            let result = StructWriter::<CLAIM_WAIT_RESULT>::append_to(out);
            result.u8(u8::from(wait.ready)).done();
            Kind::ClaimWaitReply
        }
        Response::OutOfBounds(refused) => {
            out.extend_from_slice(&refused.key);
            write_optional(header, out);
            StructWriter::<OUT_OF_BOUNDS_RESULT>::append_to(out)
                .vec(start, refused.key.len())
                .i64(refused.value)
                .u8(u8::from(refused.above_ceiling))
                .done();
            Kind::OutOfBounds
        }
        _ => unreachable!("it answers no atomic operation"),
    }
}

/// Writes what follows the responses within a transaction's reply. They begin at `start`, and `bodies` has the
/// kind and the end of each.
pub(super) fn write_txn_result(
    header: Option<&Header>,
    succeeded: bool,
    start: usize,
    bodies: &[(Kind, usize)],
    out: &mut Vec<u8>,
) {
    let mut at = start;
    let ops = out.len();
    for &(kind, end) in bodies {
        StructWriter::<OP>::append_to(out)
            .vec(at, end - at)
            .u8(kind.number())
            .done();
        at = end;
    }
    write_optional(header, out);
    let result = StructWriter::<TXN_RESULT>::append_to(out).vec(ops, bodies.len());
    result.u8(u8::from(succeeded)).done();
}

fn write_optional(header: Option<&Header>, out: &mut Vec<u8>) {
    if let Some(header) = header {
        write_header(header, out);
    }
}

/// Writes the bytes of all pairs, then the pairs; returns the position of the pairs and their
/// number.
fn write_kvs(kvs: &[OwnedKeyValue], out: &mut Vec<u8>) -> (usize, usize) {
    let mut at = out.len();
    for kv in kvs {
        out.extend_from_slice(&kv.key);
        out.extend_from_slice(&kv.value);
    }
    let begin = out.len();
    out.reserve(kvs.len() * KV + HEADER + RANGE_RESULT);
    for kv in kvs {
        let fields = KvFields::new(&kv.borrow(), at);
        fields.write(0, StructWriter::<KV>::append_to(out)).done();
        at += kv.key.len() + kv.value.len();
    }
    (begin, kvs.len())
}

/// The fields of a pair whose value has been written right after the key.
#[derive(Debug)]
pub(super) struct KvFields {
    key_at: usize,
    key_len: usize,
    value_len: usize,
    numbers: [i64; 4],
}

impl KvFields {
    /// Returns the fields of a pair whose key begins at `key_at`.
    #[inline]
    pub fn new(kv: &KeyValue<'_>, key_at: usize) -> KvFields {
        KvFields {
            key_at,
            key_len: kv.key.len(),
            value_len: kv.value.len(),
            numbers: [kv.create_revision, kv.mod_revision, kv.version, kv.lease],
        }
    }

    /// Writes the pair as the first fields of a struct. `base` is added to the position of the key.
    #[inline]
    pub fn write<'o, const N: usize>(
        &self,
        base: usize,
        root: StructWriter<'o, N>,
    ) -> StructWriter<'o, N> {
        let key_at = base + self.key_at;
        let [create_revision, mod_revision, version, lease] = self.numbers;
        root.vec(key_at, self.key_len)
            .vec(key_at + self.key_len, self.value_len)
            .i64(create_revision)
            .i64(mod_revision)
            .i64(version)
            .i64(lease)
    }
}

pub(super) fn put_result<'a>(
    result: &'a ArchivedPutResult,
    validator: &mut Validator,
) -> Result<Reply<'a>, Malformed> {
    let kvs = kvs(&result.prev_kvs, validator)?;
    match kvs.len() {
        0 | 1 => Ok(Reply::Put {
            prev_kv: kvs.iter().next(),
        }),
        _ => Err(Malformed::BadValue("prev_kvs")),
    }
}

pub(super) fn range_result<'a>(
    result: &'a ArchivedRangeResult,
    validator: &mut Validator,
) -> Result<Reply<'a>, Malformed> {
    let kvs = kvs(&result.kvs, validator)?;
    let more = flag(result.more, "more")?;
    Ok(Reply::Range {
        kvs,
        more,
        count: result.count.to_native(),
    })
}

pub(super) fn delete_range_result<'a>(
    result: &'a ArchivedDeleteRangeResult,
    validator: &mut Validator,
) -> Result<Reply<'a>, Malformed> {
    let prev_kvs = kvs(&result.prev_kvs, validator)?;
    Ok(Reply::DeleteRange {
        deleted: result.deleted.to_native(),
        prev_kvs,
    })
}

pub(super) fn add_result<'a>(
    result: &'a ArchivedAddResult,
    _: &mut Validator,
) -> Result<Reply<'a>, Malformed> {
    Ok(Reply::Add(AddResponse::new(result.sum.to_native())))
}

pub(super) fn append_result<'a>(
    result: &'a ArchivedAppendResult,
    validator: &mut Validator,
) -> Result<Reply<'a>, Malformed> {
    let key = validator.vec(&result.key)?;
    Ok(Reply::Append { key })
}

pub(super) fn claim_result<'a>(
    result: &'a ArchivedClaimResult,
    validator: &mut Validator,
) -> Result<Reply<'a>, Malformed> {
    let kvs = kvs(&result.kvs, validator)?;
    Ok(Reply::Claim { kvs })
}

pub(super) fn claim_wait_result<'a>(
    result: &'a ArchivedClaimWaitResult,
    _: &mut Validator,
) -> Result<Reply<'a>, Malformed> {
    let ready = flag(result.ready, "ready")?;
    Ok(Reply::ClaimWait(ClaimWaitResponse::new(ready)))
}

pub(super) fn out_of_bounds_result<'a>(
    result: &'a ArchivedOutOfBoundsResult,
    validator: &mut Validator,
) -> Result<Reply<'a>, Malformed> {
    Ok(Reply::OutOfBounds {
        key: validator.vec(&result.key)?,
        value: result.value.to_native(),
        above_ceiling: flag(result.above_ceiling, "above_ceiling")?,
    })
}

pub(super) fn txn_result<'a>(
    result: &'a ArchivedTxnResult,
    validator: &mut Validator,
    depth: usize,
    budget: &mut usize,
) -> Result<Reply<'a>, Malformed> {
    let depth = depth.checked_sub(1).ok_or(Malformed::TooDeep)?;
    let archived = &result.responses;
    *budget = budget
        .checked_sub(archived.len())
        .ok_or(Malformed::TooManyOps)?;
    let mut responses = Vec::with_capacity(archived.len());
    for op in archived.as_slice() {
        let body = validator.vec(&op.body)?;
        responses.push(inner_reply(op.kind, body, depth, budget)?);
    }
    validator.vec(archived)?;
    let succeeded = flag(result.succeeded, "succeeded")?;
    Ok(Reply::Txn {
        succeeded,
        responses,
    })
}

/// Decodes a reply within a transaction's reply: the same archives, without a header.
fn inner_reply<'a>(
    kind: u8,
    body: &'a [u8],
    depth: usize,
    budget: &mut usize,
) -> Result<Reply<'a>, Malformed> {
    match Kind::from_u8(kind) {
        Some(Kind::RangeReply) => decode(body, range_result),
        Some(Kind::PutReply) => decode(body, put_result),
        Some(Kind::DeleteRangeReply) => decode(body, delete_range_result),
        Some(Kind::AddReply) => decode(body, add_result),
        Some(Kind::AppendReply) => decode(body, append_result),
        Some(Kind::ClaimReply) => decode(body, claim_result),
        Some(Kind::TxnReply) => decode(body, |result: &'a ArchivedTxnResult, validator| {
            txn_result(result, validator, depth, budget)
        }),
        _ => Err(Malformed::UnknownKind(kind)),
    }
}
