//! Decodes the add, append and claim of the service `quoin.Atomic`; see `docs/reference/quoin.proto`.
//!
//! Unlike etcd's messages, these may have no unknown fields. Such a field could be a bound or a condition of a
//! later release, and the write must not take place without it.

use super::pb::read_fields;
use quoin_protocol::api::{
    AddRequest, AppendRequest, ClaimAction, ClaimPrefixes, ClaimRequest, RequestOp,
};

/// The numbers of the operations in `quoin.RequestOp` and `quoin.ResponseOp`.
pub const ADD_FIELD: u32 = 5;
pub const APPEND_FIELD: u32 = 6;
pub const CLAIM_FIELD: u32 = 7;

const UNKNOWN: &str = "quoin: the request is malformed, or has a field or an operation that this server does not \
    support; compare it with the server's quoin.proto";

const DELETES_AND_MARKS: &str =
    "quoin: a claim that deletes its items puts no marks, so it takes no lease";

/// Decodes this field of an operation of a transaction. It is merged into an `earlier` one of the same kind.
pub fn op<'a>(
    field: u32,
    earlier: Option<RequestOp<'a>>,
    message: &'a [u8],
) -> Result<RequestOp<'a>, &'static str> {
    match (field, earlier) {
        (ADD_FIELD, Some(RequestOp::Add(it))) => add(Some(it), message).map(RequestOp::Add),
        (ADD_FIELD, _) => add(None, message).map(RequestOp::Add),
        (APPEND_FIELD, Some(RequestOp::Append(it))) => {
            append(Some(it), message).map(RequestOp::Append)
        }
        (APPEND_FIELD, _) => append(None, message).map(RequestOp::Append),
        (CLAIM_FIELD, Some(RequestOp::Claim(it))) => claim(Some(it), message).map(RequestOp::Claim),
        (CLAIM_FIELD, _) => claim(None, message).map(RequestOp::Claim),
        _ => Err(UNKNOWN),
    }
}

/// Decodes an add, and merges it into an `earlier` one.
pub fn add<'a>(
    earlier: Option<AddRequest<'a>>,
    message: &'a [u8],
) -> Result<AddRequest<'a>, &'static str> {
    let mut add = earlier.unwrap_or_default();
    let read = read_fields(message, |number, value| {
        match number {
            1 => add.key = value.bytes()?,
            2 => add.delta = value.number()? as i64,
            3 => add.lease = value.number()? as i64,
            4 => add.floor = Some(value.number()? as i64),
            5 => add.ceiling = Some(value.number()? as i64),
            _ => return None,
        }
        Some(())
    });
    read.ok_or(UNKNOWN)?;
    Ok(add)
}

/// Like [`add`], for an append.
pub fn append<'a>(
    earlier: Option<AppendRequest<'a>>,
    message: &'a [u8],
) -> Result<AppendRequest<'a>, &'static str> {
    let mut append = earlier.unwrap_or_default();
    let read = read_fields(message, |number, value| {
        match number {
            1 => append.prefix = value.bytes()?,
            2 => append.value = value.bytes()?,
            3 => append.lease = value.number()? as i64,
            4 => append.suffix = value.bytes()?,
            _ => return None,
        }
        Some(())
    });
    read.ok_or(UNKNOWN)?;
    Ok(append)
}

/// Like [`add`], for a claim.
pub fn claim<'a>(
    earlier: Option<ClaimRequest<'a>>,
    message: &'a [u8],
) -> Result<ClaimRequest<'a>, &'static str> {
    let empty = ClaimRequest::new(ClaimPrefixes::default(), 0, ClaimAction::Mark { lease: 0 });
    let mut claim = earlier.unwrap_or(empty);
    let (mut lease, mut deletes) = (claim.lease(), claim.action == ClaimAction::Delete);
    let read = read_fields(message, |number, value| {
        match number {
            1 => claim.prefixes.items = value.bytes()?,
            2 => claim.prefixes.marks = value.bytes()?,
            3 => claim.limit = u32::try_from(value.number()?).ok()?,
            4 => lease = value.number()? as i64,
            5 => deletes = value.number()? != 0,
            _ => return None,
        }
        Some(())
    });
    read.ok_or(UNKNOWN)?;
    claim.action = match (deletes, lease) {
        (false, lease) => ClaimAction::Mark { lease },
        (true, 0) => ClaimAction::Delete,
        (true, _) => return Err(DELETES_AND_MARKS),
    };
    Ok(claim)
}
