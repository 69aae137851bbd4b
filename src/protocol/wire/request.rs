//! Encodes and decodes requests. The body of a write is also what the log contains.

use super::kind::Kind;
use super::layout::{
    ALARM_ROOT, BODY_BYTES_MAX, COMPACT_ROOT, FRAME_HEADER_BYTES, KIND_AT, TXN_DEPTH_MAX,
    TXN_OPS_MAX,
};
use super::{Malformed, Unencodable, alarm, atomic, frame, kv_request as kv, lease, member};
use crate::api::Request;

/// Returns the kind of the frame for a request.
pub fn request_kind(request: &Request<'_>) -> Kind {
    match request {
        Request::Range(_) => Kind::Range,
        Request::Put(_) => Kind::Put,
        Request::DeleteRange(_) => Kind::DeleteRange,
        Request::Txn(_) => Kind::Txn,
        Request::Add(_) => Kind::Add,
        Request::Append(_) => Kind::Append,
        Request::Claim(_) => Kind::Claim,
        Request::ClaimWait(_) => Kind::ClaimWait,
        Request::Compact(_) => Kind::Compact,
        Request::Alarm(_) => Kind::Alarm,
        Request::PublishMember(_) => Kind::PublishMember,
        Request::LeaseGrant(_) => Kind::LeaseGrant,
        Request::LeaseRevoke(_) => Kind::LeaseRevoke,
        Request::LeaseKeepAlive(_) => Kind::LeaseKeepAlive,
        Request::LeaseTimeToLive(_) => Kind::LeaseTimeToLive,
        Request::Leases => Kind::Leases,
        Request::LeaseExpire(_) => Kind::LeaseExpire,
        Request::LeaseCheckpoint(_) => Kind::LeaseCheckpoint,
    }
}

/// Appends a request's frame to `out`. `id` must not be 0. On an error, `out` is unchanged.
#[inline]
pub fn encode_request(
    request: &Request<'_>,
    id: u64,
    out: &mut Vec<u8>,
) -> Result<(), Unencodable> {
    encode_request_within(request, id, 0, out)
}

/// Like [`encode_request`], for a client that waits only `timeout_ms` for the reply.
#[inline]
pub fn encode_request_within(
    request: &Request<'_>,
    id: u64,
    timeout_ms: u16,
    out: &mut Vec<u8>,
) -> Result<(), Unencodable> {
    let bytes = body_bytes(request)?;
    out.reserve(FRAME_HEADER_BYTES + bytes);
    let start = frame::begin(out);
    write_body(request, out);
    debug_assert_eq!(
        out.len() - start,
        FRAME_HEADER_BYTES + bytes,
        "measured as written"
    );
    frame::finish_request(out, start, request_kind(request), id, timeout_ms)
}

/// Returns a request's frame without its id and checksum. [`renumber`](super::renumber) completes it.
pub fn encode_unnumbered(request: &Request<'_>) -> Result<Vec<u8>, Unencodable> {
    let mut out = Vec::with_capacity(FRAME_HEADER_BYTES + body_bytes(request)?);
    frame::begin(&mut out);
    out[KIND_AT] = request_kind(request).number();
    write_body(request, &mut out);
    Ok(out)
}

/// Appends only a request's body to `out`; used for requests that arrive in another protocol. On an
/// error, `out` is unchanged.
pub fn encode_body(request: &Request<'_>, out: &mut Vec<u8>) -> Result<Kind, Unencodable> {
    out.reserve(body_bytes(request)?);
    write_body(request, out);
    Ok(request_kind(request))
}

/// Appends the frame of a ping to `out`.
pub fn encode_ping(id: u64, out: &mut Vec<u8>) {
    let start = frame::begin(out);
    frame::finish_short(out, start, Kind::Ping, id);
}

/// Appends the frame of a status request to `out`.
pub fn encode_status(id: u64, out: &mut Vec<u8>) {
    let start = frame::begin(out);
    frame::finish_short(out, start, Kind::Status, id);
}

/// Appends the frame of a request for the leader to `out`.
pub fn encode_leader(id: u64, out: &mut Vec<u8>) {
    let start = frame::begin(out);
    frame::finish_short(out, start, Kind::Leader, id);
}

/// Appends the frame that cancels the request `id`.
pub fn encode_cancel(id: u64, out: &mut Vec<u8>) {
    let start = frame::begin(out);
    frame::finish_short(out, start, Kind::Cancel, id);
}

/// Decodes the body of a request in place. This applies only to the kinds of [`Request`]: the
/// bodies of pings and of requests for the status or the leader must be empty, see
/// [`super::decode_empty`].
#[inline]
pub fn decode_request(kind: Kind, body: &[u8]) -> Result<Request<'_>, Malformed> {
    Ok(match kind {
        Kind::Put => Request::Put(kv::decode_put(body)?),
        Kind::Range => Request::Range(kv::decode_range(body)?),
        Kind::DeleteRange => Request::DeleteRange(kv::decode_delete_range(body)?),
        Kind::Txn => {
            let mut budget = TXN_OPS_MAX;
            Request::Txn(kv::decode_txn(body, TXN_DEPTH_MAX, &mut budget)?)
        }
        Kind::Add => Request::Add(atomic::decode_add(body)?),
        Kind::Append => Request::Append(atomic::decode_append(body)?),
        Kind::Claim => Request::Claim(atomic::decode_claim(body)?),
        Kind::ClaimWait => Request::ClaimWait(atomic::decode_claim_wait(body)?),
        Kind::Compact => Request::Compact(kv::decode_compact(body)?),
        Kind::Alarm => Request::Alarm(alarm::decode_request(body)?),
        Kind::PublishMember => Request::PublishMember(member::decode_request(body)?),
        other => return lease::decode_request(other, body),
    })
}

/// Returns the length of a request's body.
pub fn body_bytes(request: &Request<'_>) -> Result<usize, Unencodable> {
    let bytes = match request {
        Request::Range(range) => kv::range_bytes(range),
        Request::Put(put) => kv::put_bytes(put),
        Request::DeleteRange(delete) => kv::delete_range_bytes(delete),
        Request::Txn(txn) => {
            let mut budget = TXN_OPS_MAX;
            kv::txn_bytes(txn, TXN_DEPTH_MAX, &mut budget)?
        }
        Request::Add(add) => atomic::add_bytes(add),
        Request::Append(append) => atomic::append_bytes(append),
        Request::Claim(claim) => atomic::claim_bytes(claim),
        Request::ClaimWait(wait) => atomic::claim_wait_bytes(wait),
        Request::Compact(_) => COMPACT_ROOT,
        Request::Alarm(_) => ALARM_ROOT,
        Request::PublishMember(request) => member::request_bytes(request),
        other => lease::request_bytes(other),
    };
    if bytes <= BODY_BYTES_MAX {
        Ok(bytes)
    } else {
        Err(Unencodable::TooLong)
    }
}

/// Appends a request's body to `out`; [`body_bytes`] must have returned its length.
#[inline]
pub fn write_body(request: &Request<'_>, out: &mut Vec<u8>) {
    match request {
        Request::Range(range) => kv::write_range(range, out),
        Request::Put(put) => kv::write_put(put, out),
        Request::DeleteRange(delete) => kv::write_delete_range(delete, out),
        Request::Txn(txn) => kv::write_txn(txn, out),
        Request::Add(add) => atomic::write_add(add, out),
        Request::Append(append) => atomic::write_append(append, out),
        Request::Claim(claim) => atomic::write_claim(claim, out),
        Request::ClaimWait(wait) => atomic::write_claim_wait(wait, out),
        Request::Compact(compact) => kv::write_compact(compact, out),
        Request::Alarm(request) => alarm::write_request(request, out),
        Request::PublishMember(request) => member::write_request(request, out),
        other => lease::write_request(other, out),
    }
}
