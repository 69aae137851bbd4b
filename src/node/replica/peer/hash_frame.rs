//! Requests for hashes and their responses as bytes; see [`frame`](super::frame).
//! `docs/reference/peer-protocol.md` describes them.

use crate::peer::message::{HashRequest, HashResponse, PeerBody, StateHashRequest};
use quoin_state::command::Incarnation;
use quoin_storage::mvcc::Revision;

fn put(out: &mut Vec<u8>, numbers: &[u64]) {
    for number in numbers {
        out.extend_from_slice(&number.to_le_bytes());
    }
}

/// Returns the numbers of a body; `None` if there are not exactly `N`.
fn numbers<const N: usize>(body: &[u8]) -> Option<[u64; N]> {
    let (numbers, rest) = body.as_chunks::<8>();
    let numbers: &[[u8; 8]; N] = numbers.try_into().ok()?;
    rest.is_empty().then(|| numbers.map(u64::from_le_bytes))
}

fn revision(main: u64, sub: u64) -> Option<Revision> {
    Some(Revision {
        main: main.try_into().ok()?,
        sub: sub.try_into().ok()?,
    })
}

/// Appends a request to `out`.
pub fn encode_request(request: &HashRequest, out: &mut Vec<u8>) {
    put(
        out,
        &[request.incarnation.boot, request.number, request.applied],
    );
    for at in [request.first, request.end] {
        put(out, &[at.main.cast_unsigned(), at.sub.into()]);
    }
}

/// Decodes a request of the member `from`; `None` if the bytes are malformed.
pub fn decode_request(from: u64, body: &[u8]) -> Option<PeerBody> {
    let [boot, number, applied, first, first_sub, end, end_sub] = numbers(body)?;
    Some(PeerBody::HashRequest(HashRequest {
        incarnation: Incarnation { member: from, boot },
        number,
        applied,
        first: revision(first, first_sub)?,
        end: revision(end, end_sub)?,
    }))
}

/// Appends a request for a hash of the state to `out`.
pub fn encode_state_request(request: &StateHashRequest, out: &mut Vec<u8>) {
    put(out, &[request.incarnation.boot, request.number]);
    put(out, &[request.applied, request.entries]);
    out.extend_from_slice(&request.first);
}

/// Decodes a request of the member `from` for a hash of the state; `None` if the bytes are
/// malformed.
pub fn decode_state_request(from: u64, body: &[u8]) -> Option<PeerBody> {
    let (fields, first) = body.split_at_checked(32)?;
    let [boot, number, applied, entries] = numbers(fields)?;
    Some(PeerBody::StateHashRequest(StateHashRequest {
        incarnation: Incarnation { member: from, boot },
        number,
        applied,
        entries,
        first: first.to_vec(),
    }))
}

/// Appends a response to `out`.
pub fn encode_response(response: &HashResponse, out: &mut Vec<u8>) {
    let hashed_at = response.hashed_at.cast_unsigned();
    put(
        out,
        &[response.incarnation.boot, response.number, hashed_at],
    );
    put(out, &[response.crc.into()]);
}

/// Decodes a response to the member `to`; `None` if the bytes are malformed.
pub fn decode_response(to: u64, body: &[u8]) -> Option<PeerBody> {
    let [boot, number, hashed_at, crc] = numbers(body)?;
    Some(PeerBody::HashResponse(HashResponse {
        incarnation: Incarnation { member: to, boot },
        number,
        hashed_at: hashed_at.cast_signed(),
        crc: crc.try_into().ok()?,
    }))
}
