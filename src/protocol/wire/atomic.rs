//! The bodies of the requests add, append, claim and claim_wait: their lengths, encoding and decoding. Their
//! replies are in `kv_reply`.

use rkyv::vec::ArchivedVec;

use super::Malformed;
use super::archive::{ArchivedAdd, ArchivedAppend, ArchivedClaim, ArchivedClaimWait};
use super::layout::{
    ADD_CEILING, ADD_FLOOR, ADD_ROOT, APPEND_ROOT, CLAIM_DELETE, CLAIM_ROOT, CLAIM_WAIT_ROOT,
};
use super::validator::{Validator, options};
use super::writer::{StructWriter, pack, sum};
use crate::api::{
    AddRequest, AppendRequest, ClaimAction, ClaimPrefixes, ClaimRequest, ClaimWaitRequest,
};

// ---- measuring

pub fn add_bytes(add: &AddRequest<'_>) -> usize {
    sum(&[add.key.len(), ADD_ROOT])
}

pub fn append_bytes(append: &AppendRequest<'_>) -> usize {
    sum(&[
        append.prefix.len(),
        append.suffix.len(),
        append.value.len(),
        APPEND_ROOT,
    ])
}

pub fn claim_bytes(claim: &ClaimRequest<'_>) -> usize {
    let ClaimPrefixes { items, marks } = claim.prefixes;
    sum(&[items.len(), marks.len(), CLAIM_ROOT])
}

pub fn claim_wait_bytes(wait: &ClaimWaitRequest<'_>) -> usize {
    let ClaimPrefixes { items, marks } = wait.prefixes;
    sum(&[items.len(), marks.len(), CLAIM_WAIT_ROOT])
}

// ---- writing

#[inline]
pub fn write_add(add: &AddRequest<'_>, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(add.key);
    let bits = [
        (add.floor.is_some(), ADD_FLOOR),
        (add.ceiling.is_some(), ADD_CEILING),
    ];
    StructWriter::<ADD_ROOT>::append_to(out)
        .vec(start, add.key.len())
        .i64(add.delta)
        .i64(add.lease)
        .i64(add.floor.unwrap_or(0))
        .i64(add.ceiling.unwrap_or(0))
        .u8(pack(bits))
        .done();
}

pub fn write_append(append: &AppendRequest<'_>, out: &mut Vec<u8>) {
    let prefix_at = out.len();
    out.extend_from_slice(append.prefix);
    let suffix_at = out.len();
    out.extend_from_slice(append.suffix);
    let value_at = out.len();
    out.extend_from_slice(append.value);
    StructWriter::<APPEND_ROOT>::append_to(out)
        .vec(prefix_at, append.prefix.len())
        .vec(suffix_at, append.suffix.len())
        .vec(value_at, append.value.len())
        .i64(append.lease)
        .done();
}

pub fn write_claim(claim: &ClaimRequest<'_>, out: &mut Vec<u8>) {
    write_prefixes::<CLAIM_ROOT>(claim.prefixes, out)
        .i64(claim.lease())
        .u32(claim.limit)
        .u8(pack([(claim.action == ClaimAction::Delete, CLAIM_DELETE)]))
        .done();
}

pub fn write_claim_wait(wait: &ClaimWaitRequest<'_>, out: &mut Vec<u8>) {
    write_prefixes::<CLAIM_WAIT_ROOT>(wait.prefixes, out)
        .u32(wait.wait_ms)
        .done();
}

/// Writes the bytes of the prefixes, and begins the struct whose first fields they are.
fn write_prefixes<'o, const N: usize>(
    prefixes: ClaimPrefixes<'_>,
    out: &'o mut Vec<u8>,
) -> StructWriter<'o, N> {
    let start = out.len();
    out.extend_from_slice(prefixes.items);
    out.extend_from_slice(prefixes.marks);
    StructWriter::<N>::append_to(out)
        .vec(start, prefixes.items.len())
        .vec(start + prefixes.items.len(), prefixes.marks.len())
}

// ---- reading

#[inline]
pub fn decode_add(body: &[u8]) -> Result<AddRequest<'_>, Malformed> {
    let (root, mut validator) = Validator::open::<ArchivedAdd>(body)?;
    let key = validator.vec(&root.key)?;
    validator.close(root)?;
    let bits = options(root.options, ADD_FLOOR | ADD_CEILING)?;
    Ok(AddRequest {
        key,
        delta: root.delta.to_native(),
        lease: root.lease.to_native(),
        floor: optional(bits & ADD_FLOOR != 0, root.floor.to_native(), "floor")?,
        ceiling: optional(bits & ADD_CEILING != 0, root.ceiling.to_native(), "ceiling")?,
    })
}

pub fn decode_append(body: &[u8]) -> Result<AppendRequest<'_>, Malformed> {
    let (root, mut validator) = Validator::open::<ArchivedAppend>(body)?;
    let prefix = validator.vec(&root.prefix)?;
    let suffix = validator.vec(&root.suffix)?;
    let value = validator.vec(&root.value)?;
    validator.close(root)?;
    Ok(AppendRequest {
        prefix,
        suffix,
        value,
        lease: root.lease.to_native(),
    })
}

pub fn decode_claim(body: &[u8]) -> Result<ClaimRequest<'_>, Malformed> {
    let (root, mut validator) = Validator::open::<ArchivedClaim>(body)?;
    let prefixes = decode_prefixes(&root.items, &root.marks, &mut validator)?;
    validator.close(root)?;
    let is_marking = options(root.options, CLAIM_DELETE)? == 0;
    let lease = optional(is_marking, root.lease.to_native(), "lease")?;
    Ok(ClaimRequest {
        prefixes,
        limit: root.limit.to_native(),
        action: lease.map_or(ClaimAction::Delete, |lease| ClaimAction::Mark { lease }),
    })
}

pub fn decode_claim_wait(body: &[u8]) -> Result<ClaimWaitRequest<'_>, Malformed> {
    let (root, mut validator) = Validator::open::<ArchivedClaimWait>(body)?;
    let prefixes = decode_prefixes(&root.items, &root.marks, &mut validator)?;
    validator.close(root)?;
    Ok(ClaimWaitRequest {
        prefixes,
        wait_ms: root.wait_ms.to_native(),
    })
}

fn decode_prefixes<'a>(
    items: &'a ArchivedVec<u8>,
    marks: &'a ArchivedVec<u8>,
    validator: &mut Validator,
) -> Result<ClaimPrefixes<'a>, Malformed> {
    let items = validator.vec(items)?;
    let marks = validator.vec(marks)?;
    Ok(ClaimPrefixes { items, marks })
}

/// Decodes a number that must be 0 unless the options say that it is given.
#[inline]
fn optional(is_given: bool, number: i64, field: &'static str) -> Result<Option<i64>, Malformed> {
    if !is_given && number != 0 {
        return Err(Malformed::BadValue(field));
    }
    Ok(is_given.then_some(number))
}
