//! The bodies of requests that read and write keys: their lengths, encoding and decoding.

use rkyv::vec::ArchivedVec;

use super::archive::{
    ArchivedCompact, ArchivedCompare, ArchivedDeleteRange, ArchivedOp, ArchivedPut, ArchivedRange,
    ArchivedTxn,
};
use super::kind::Kind;
use super::layout::{
    COMPACT_PHYSICAL, COMPACT_ROOT, COMPARE, DELETE_PREV_KV, DELETE_RANGE_ROOT, OP,
    PUT_IGNORE_LEASE, PUT_IGNORE_VALUE, PUT_PREV_KV, PUT_ROOT, RANGE_COUNT_ONLY, RANGE_KEYS_ONLY,
    RANGE_ROOT, RANGE_SERIALIZABLE, TXN_ROOT,
};
use super::validator::{Validator, decode_flat, options};
use super::writer::{StructWriter, pack, sum};
use super::{Malformed, Unencodable, atomic};
use crate::api::{
    CompactRequest, Compare, CompareResult, CompareTarget, DeleteRangeRequest, PutRequest,
    RangeRequest, RequestOp, SortOrder, SortTarget, TxnRequest,
};

// ---- measuring

pub fn range_bytes(range: &RangeRequest<'_>) -> usize {
    sum(&[range.key.len(), range.range_end.len(), RANGE_ROOT])
}

pub fn put_bytes(put: &PutRequest<'_>) -> usize {
    sum(&[put.key.len(), put.value.len(), PUT_ROOT])
}

pub fn delete_range_bytes(delete: &DeleteRangeRequest<'_>) -> usize {
    sum(&[delete.key.len(), delete.range_end.len(), DELETE_RANGE_ROOT])
}

fn compare_bytes(compare: &Compare<'_>) -> usize {
    let value = match compare.target {
        CompareTarget::Value(value) => value,
        _ => &[],
    };
    sum(&[
        compare.key.len(),
        compare.range_end.len(),
        value.len(),
        COMPARE,
    ])
}

pub fn txn_bytes(
    txn: &TxnRequest<'_>,
    depth: usize,
    budget: &mut usize,
) -> Result<usize, Unencodable> {
    let depth = depth.checked_sub(1).ok_or(Unencodable::TooDeep)?;
    let ops = sum(&[txn.compare.len(), txn.success.len(), txn.failure.len()]);
    *budget = budget.checked_sub(ops).ok_or(Unencodable::TooManyOps)?;
    let mut bytes = TXN_ROOT;
    for compare in &txn.compare {
        bytes = sum(&[bytes, compare_bytes(compare)]);
    }
    for op in txn.success.iter().chain(&txn.failure) {
        let body = match op {
            RequestOp::Range(range) => range_bytes(range),
            RequestOp::Put(put) => put_bytes(put),
            RequestOp::DeleteRange(delete) => delete_range_bytes(delete),
            RequestOp::Txn(txn) => txn_bytes(txn, depth, budget)?,
            RequestOp::Add(add) => atomic::add_bytes(add),
            RequestOp::Append(append) => atomic::append_bytes(append),
            RequestOp::Claim(claim) => atomic::claim_bytes(claim),
        };
        bytes = sum(&[bytes, body, OP]);
    }
    Ok(bytes)
}

// ---- writing

#[inline]
pub fn write_put(put: &PutRequest<'_>, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(put.key);
    out.extend_from_slice(put.value);
    let bits = [
        (put.prev_kv, PUT_PREV_KV),
        (put.ignore_value, PUT_IGNORE_VALUE),
        (put.ignore_lease, PUT_IGNORE_LEASE),
    ];
    StructWriter::<PUT_ROOT>::append_to(out)
        .vec(start, put.key.len())
        .vec(start + put.key.len(), put.value.len())
        .i64(put.lease)
        .u8(pack(bits))
        .done();
}

#[inline]
pub fn write_range(range: &RangeRequest<'_>, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(range.key);
    out.extend_from_slice(range.range_end);
    let order = match range.sort_order {
        SortOrder::None => 0,
        SortOrder::Ascend => 1,
        SortOrder::Descend => 2,
    };
    let target = match range.sort_target {
        SortTarget::Key => 0,
        SortTarget::Version => 1,
        SortTarget::Create => 2,
        SortTarget::Mod => 3,
        SortTarget::Value => 4,
    };
    let bits = [
        (range.serializable, RANGE_SERIALIZABLE),
        (range.keys_only, RANGE_KEYS_ONLY),
        (range.count_only, RANGE_COUNT_ONLY),
    ];
    StructWriter::<RANGE_ROOT>::append_to(out)
        .vec(start, range.key.len())
        .vec(start + range.key.len(), range.range_end.len())
        .i64(range.limit)
        .i64(range.revision)
        .i64(range.min_mod_revision)
        .i64(range.max_mod_revision)
        .i64(range.min_create_revision)
        .i64(range.max_create_revision)
        .u8(order)
        .u8(target)
        .u8(pack(bits))
        .done();
}

pub fn write_delete_range(delete: &DeleteRangeRequest<'_>, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(delete.key);
    out.extend_from_slice(delete.range_end);
    StructWriter::<DELETE_RANGE_ROOT>::append_to(out)
        .vec(start, delete.key.len())
        .vec(start + delete.key.len(), delete.range_end.len())
        .u8(pack([(delete.prev_kv, DELETE_PREV_KV)]))
        .done();
}

pub fn write_txn(txn: &TxnRequest<'_>, out: &mut Vec<u8>) {
    let compares = write_compares(&txn.compare, out);
    let success = write_ops(&txn.success, out);
    let failure = write_ops(&txn.failure, out);
    StructWriter::<TXN_ROOT>::append_to(out)
        .vec(compares, txn.compare.len())
        .vec(success, txn.success.len())
        .vec(failure, txn.failure.len())
        .done();
}

/// Writes the vectors of all comparisons, then the comparisons; returns the position of the first
/// comparison.
fn write_compares(compares: &[Compare<'_>], out: &mut Vec<u8>) -> usize {
    let mut at = out.len();
    for compare in compares {
        out.extend_from_slice(compare.key);
        out.extend_from_slice(compare.range_end);
        if let CompareTarget::Value(value) = compare.target {
            out.extend_from_slice(value);
        }
    }
    let begin = out.len();
    for compare in compares {
        let (target, operand, value) = match compare.target {
            CompareTarget::Version(operand) => (0, operand, &[] as &[u8]),
            CompareTarget::Create(operand) => (1, operand, &[] as &[u8]),
            CompareTarget::Mod(operand) => (2, operand, &[] as &[u8]),
            CompareTarget::Value(value) => (3, 0, value),
            CompareTarget::Lease(operand) => (4, operand, &[] as &[u8]),
        };
        let result = match compare.result {
            CompareResult::Equal => 0,
            CompareResult::Greater => 1,
            CompareResult::Less => 2,
            CompareResult::NotEqual => 3,
        };
        let range_end_at = at + compare.key.len();
        let value_at = range_end_at + compare.range_end.len();
        StructWriter::<COMPARE>::append_to(out)
            .vec(at, compare.key.len())
            .vec(range_end_at, compare.range_end.len())
            .vec(value_at, value.len())
            .i64(operand)
            .u8(target)
            .u8(result)
            .done();
        at = value_at + value.len();
    }
    begin
}

/// Writes the bodies of all operations, then the operations; returns the position of the first
/// operation.
fn write_ops(ops: &[RequestOp<'_>], out: &mut Vec<u8>) -> usize {
    let mut at = out.len();
    let mut ends = Vec::with_capacity(ops.len());
    for op in ops {
        match op {
            RequestOp::Range(range) => write_range(range, out),
            RequestOp::Put(put) => write_put(put, out),
            RequestOp::DeleteRange(delete) => write_delete_range(delete, out),
            RequestOp::Txn(txn) => write_txn(txn, out),
            RequestOp::Add(add) => atomic::write_add(add, out),
            RequestOp::Append(append) => atomic::write_append(append, out),
            RequestOp::Claim(claim) => atomic::write_claim(claim, out),
        }
        ends.push(out.len());
    }
    let begin = out.len();
    for (op, end) in ops.iter().zip(ends) {
        let kind = match op {
            RequestOp::Range(_) => Kind::Range,
            RequestOp::Put(_) => Kind::Put,
            RequestOp::DeleteRange(_) => Kind::DeleteRange,
            RequestOp::Txn(_) => Kind::Txn,
            RequestOp::Add(_) => Kind::Add,
            RequestOp::Append(_) => Kind::Append,
            RequestOp::Claim(_) => Kind::Claim,
        };
        StructWriter::<OP>::append_to(out)
            .vec(at, end - at)
            .u8(kind.number())
            .done();
        at = end;
    }
    begin
}

pub fn write_compact(compact: &CompactRequest, out: &mut Vec<u8>) {
    StructWriter::<COMPACT_ROOT>::append_to(out)
        .i64(compact.revision)
        .u8(pack([(compact.physical, COMPACT_PHYSICAL)]))
        .done();
}

// ---- reading

#[inline]
pub fn decode_put(body: &[u8]) -> Result<PutRequest<'_>, Malformed> {
    let (root, mut validator) = Validator::open::<ArchivedPut>(body)?;
    let key = validator.vec(&root.key)?;
    let value = validator.vec(&root.value)?;
    validator.close(root)?;
    let bits = options(
        root.options,
        PUT_PREV_KV | PUT_IGNORE_VALUE | PUT_IGNORE_LEASE,
    )?;
    Ok(PutRequest {
        key,
        value,
        lease: root.lease.to_native(),
        prev_kv: bits & PUT_PREV_KV != 0,
        ignore_value: bits & PUT_IGNORE_VALUE != 0,
        ignore_lease: bits & PUT_IGNORE_LEASE != 0,
    })
}

#[inline]
pub fn decode_range(body: &[u8]) -> Result<RangeRequest<'_>, Malformed> {
    let (root, mut validator) = Validator::open::<ArchivedRange>(body)?;
    let key = validator.vec(&root.key)?;
    let range_end = validator.vec(&root.range_end)?;
    validator.close(root)?;
    let bits = options(
        root.options,
        RANGE_SERIALIZABLE | RANGE_KEYS_ONLY | RANGE_COUNT_ONLY,
    )?;
    Ok(RangeRequest {
        key,
        range_end,
        limit: root.limit.to_native(),
        revision: root.revision.to_native(),
        sort_order: match root.sort_order {
            0 => SortOrder::None,
            1 => SortOrder::Ascend,
            2 => SortOrder::Descend,
            _ => return Err(Malformed::BadValue("sort_order")),
        },
        sort_target: match root.sort_target {
            0 => SortTarget::Key,
            1 => SortTarget::Version,
            2 => SortTarget::Create,
            3 => SortTarget::Mod,
            4 => SortTarget::Value,
            _ => return Err(Malformed::BadValue("sort_target")),
        },
        serializable: bits & RANGE_SERIALIZABLE != 0,
        keys_only: bits & RANGE_KEYS_ONLY != 0,
        count_only: bits & RANGE_COUNT_ONLY != 0,
        min_mod_revision: root.min_mod_revision.to_native(),
        max_mod_revision: root.max_mod_revision.to_native(),
        min_create_revision: root.min_create_revision.to_native(),
        max_create_revision: root.max_create_revision.to_native(),
    })
}

pub fn decode_delete_range(body: &[u8]) -> Result<DeleteRangeRequest<'_>, Malformed> {
    let (root, mut validator) = Validator::open::<ArchivedDeleteRange>(body)?;
    let key = validator.vec(&root.key)?;
    let range_end = validator.vec(&root.range_end)?;
    validator.close(root)?;
    let bits = options(root.options, DELETE_PREV_KV)?;
    Ok(DeleteRangeRequest {
        key,
        range_end,
        prev_kv: bits != 0,
    })
}

pub fn decode_compact(body: &[u8]) -> Result<CompactRequest, Malformed> {
    let root = decode_flat::<ArchivedCompact>(body)?;
    let bits = options(root.options, COMPACT_PHYSICAL)?;
    Ok(CompactRequest {
        revision: root.revision.to_native(),
        physical: bits != 0,
    })
}

pub fn decode_txn<'a>(
    body: &'a [u8],
    depth: usize,
    budget: &mut usize,
) -> Result<TxnRequest<'a>, Malformed> {
    let depth = depth.checked_sub(1).ok_or(Malformed::TooDeep)?;
    let (root, mut validator) = Validator::open::<ArchivedTxn>(body)?;
    // The lists lie within the body, so the sum of their lengths cannot overflow.
    let ops = root.compare.len() + root.success.len() + root.failure.len();
    *budget = budget.checked_sub(ops).ok_or(Malformed::TooManyOps)?;

    let mut compare = Vec::with_capacity(root.compare.len());
    for archived in root.compare.as_slice() {
        compare.push(decode_compare(archived, &mut validator)?);
    }
    validator.vec(&root.compare)?;
    let success = decode_ops(&root.success, &mut validator, depth, budget)?;
    let failure = decode_ops(&root.failure, &mut validator, depth, budget)?;
    validator.close(root)?;
    Ok(TxnRequest {
        compare,
        success,
        failure,
    })
}

fn decode_compare<'a>(
    archived: &'a ArchivedCompare,
    validator: &mut Validator,
) -> Result<Compare<'a>, Malformed> {
    let key = validator.vec(&archived.key)?;
    let range_end = validator.vec(&archived.range_end)?;
    let value = validator.vec(&archived.value)?;
    let operand = archived.operand.to_native();
    let target = match archived.target {
        0 => CompareTarget::Version(operand),
        1 => CompareTarget::Create(operand),
        2 => CompareTarget::Mod(operand),
        3 if operand != 0 => return Err(Malformed::BadValue("operand")),
        3 => CompareTarget::Value(value),
        4 => CompareTarget::Lease(operand),
        _ => return Err(Malformed::BadValue("target")),
    };
    if !value.is_empty() && archived.target != 3 {
        return Err(Malformed::BadValue("value"));
    }
    let result = match archived.result {
        0 => CompareResult::Equal,
        1 => CompareResult::Greater,
        2 => CompareResult::Less,
        3 => CompareResult::NotEqual,
        _ => return Err(Malformed::BadValue("result")),
    };
    Ok(Compare {
        key,
        range_end,
        result,
        target,
    })
}

fn decode_ops<'a>(
    archived: &'a ArchivedVec<ArchivedOp>,
    validator: &mut Validator,
    depth: usize,
    budget: &mut usize,
) -> Result<Vec<RequestOp<'a>>, Malformed> {
    let mut ops = Vec::with_capacity(archived.len());
    for op in archived.as_slice() {
        let body = validator.vec(&op.body)?;
        ops.push(match Kind::from_u8(op.kind) {
            Some(Kind::Range) => RequestOp::Range(decode_range(body)?),
            Some(Kind::Put) => RequestOp::Put(decode_put(body)?),
            Some(Kind::DeleteRange) => RequestOp::DeleteRange(decode_delete_range(body)?),
            Some(Kind::Txn) => RequestOp::Txn(decode_txn(body, depth, budget)?),
            Some(Kind::Add) => RequestOp::Add(atomic::decode_add(body)?),
            Some(Kind::Append) => RequestOp::Append(atomic::decode_append(body)?),
            Some(Kind::Claim) => RequestOp::Claim(atomic::decode_claim(body)?),
            _ => return Err(Malformed::UnknownKind(op.kind)),
        });
    }
    validator.vec(archived)?;
    Ok(ops)
}
