//! Encodes replies, for a server, and decodes them in place, for a client.

use super::archive::{
    AddResult, AppendResult, ClaimResult, ClaimWaitResult, DeleteRangeResult, ErrorResult,
    GoingAway, LeaderResult, OutOfBoundsResult, PutResult, RangeResult, StatusResult, TxnResult,
};
use super::header::{decode_header, decode_with_header, with_header, write_header};
use super::kind::Kind;
use super::layout::{
    BODY_BYTES_MAX, ERROR_RESULT, GOING_AWAY_RESULT, HEADER, LEADER_RESULT, PUT_RESULT,
    STATUS_RESULT, TXN_DEPTH_MAX, TXN_OPS_MAX,
};
use super::view::{Refusal, Reply, text};
use super::writer::StructWriter;
use super::{Frame, Malformed, Unencodable, alarm, frame, kv_reply, lease, watch};
use crate::api::{Error, Header, Response};

/// Appends the reply to a request to `out`. On an error, `out` is unchanged.
pub fn encode_response(
    header: &Header,
    response: &Response,
    id: u64,
    out: &mut Vec<u8>,
) -> Result<(), Unencodable> {
    let start = frame::begin(out);
    let kind = match response {
        Response::LeaseGrant(grant) => {
            lease::write_ttl_reply(header, grant.id, grant.ttl, out);
            Kind::LeaseGrantReply
        }
        Response::LeaseRevoke => {
            write_header(header, out);
            Kind::LeaseRevokeReply
        }
        Response::LeaseKeepAlive(kept) => {
            lease::write_ttl_reply(header, kept.id, kept.ttl, out);
            Kind::LeaseKeepAliveReply
        }
        Response::LeaseTimeToLive(answer) => {
            lease::write_time_to_live_reply(header, answer, out);
            Kind::LeaseTimeToLiveReply
        }
        Response::Leases(leases) => {
            lease::write_leases_reply(header, leases, out);
            Kind::LeasesReply
        }
        Response::Alarm(alarms) => {
            alarm::write_reply(header, alarms, out);
            Kind::AlarmReply
        }
        response => kv_reply::write_response(Some(header), response, out),
    };
    frame::finish(out, start, kind, id, BODY_BYTES_MAX)
}

/// Appends the reply to a put that did not request the previous pair.
#[inline]
pub fn encode_put_reply(header: &Header, id: u64, out: &mut Vec<u8>) {
    let start = frame::begin(out);
    let end = out.len();
    let root = StructWriter::<{ HEADER + PUT_RESULT }>::append_to(out);
    with_header(root, header).vec(end, 0).done();
    frame::finish_short(out, start, Kind::PutReply, id);
}

/// Appends the reply to a ping.
pub fn encode_ping_reply(header: &Header, id: u64, out: &mut Vec<u8>) {
    let start = frame::begin(out);
    write_header(header, out);
    frame::finish_short(out, start, Kind::PingReply, id);
}

/// Appends the reply to a status request. `version` is the server's, such as `0.1.0`.
pub fn encode_status_reply(header: &Header, version: &str, id: u64, out: &mut Vec<u8>) {
    let start = frame::begin(out);
    let text = out.len();
    out.extend_from_slice(version.as_bytes());
    let root = StructWriter::<{ HEADER + STATUS_RESULT }>::append_to(out);
    with_header(root, header).vec(text, version.len()).done();
    frame::finish_short(out, start, Kind::StatusReply, id);
}

/// Appends the reply to a request for the leader, whose id is 0 if there is none.
pub fn encode_leader_reply(header: &Header, leader: u64, id: u64, out: &mut Vec<u8>) {
    let start = frame::begin(out);
    let root = StructWriter::<{ HEADER + LEADER_RESULT }>::append_to(out);
    with_header(root, header).u64(leader).done();
    frame::finish_short(out, start, Kind::LeaderReply, id);
}

/// Appends the notice that the server stops. The server still answers the requests with the ids in
/// `unanswered`; other requests without a reply were not executed.
pub fn encode_going_away(header: &Header, unanswered: &[u64], out: &mut Vec<u8>) {
    let start = frame::begin(out);
    let ids = out.len();
    for id in unanswered {
        out.extend_from_slice(&id.to_le_bytes());
    }
    let root = StructWriter::<{ HEADER + GOING_AWAY_RESULT }>::append_to(out);
    with_header(root, header).vec(ids, unanswered.len()).done();
    frame::finish_short(out, start, Kind::GoingAway, 0);
}

/// Appends the refusal of a request.
pub fn encode_error(header: &Header, error: Error, id: u64, out: &mut Vec<u8>) {
    encode_refusal(header, error.code(), error.message(), id, out);
}

/// Appends the reply to invalid bytes. `id` is that of the request, or 0 if the frame itself was
/// malformed; the server then closes the connection.
pub fn encode_malformed(header: &Header, malformed: Malformed, id: u64, out: &mut Vec<u8>) {
    encode_refusal(header, malformed.code(), &malformed.to_string(), id, out);
}

pub(super) fn encode_refusal(
    header: &Header,
    code: u16,
    message: &str,
    id: u64,
    out: &mut Vec<u8>,
) {
    let start = frame::begin(out);
    let text = out.len();
    out.extend_from_slice(message.as_bytes());
    let root = StructWriter::<{ HEADER + ERROR_RESULT }>::append_to(out);
    with_header(root, header)
        .vec(text, message.len())
        .u16(code)
        .done();
    frame::finish_short(out, start, Kind::ErrorReply, id);
}

/// Decodes a reply in place.
#[inline]
pub fn decode_reply<'a>(frame: &Frame<'a>) -> Result<(Header, Reply<'a>), Malformed> {
    let body = frame.body;
    match frame.kind {
        Kind::PutReply => decode_with_header::<PutResult>(body, kv_reply::put_result),
        Kind::RangeReply => decode_with_header::<RangeResult>(body, kv_reply::range_result),
        Kind::DeleteRangeReply => {
            decode_with_header::<DeleteRangeResult>(body, kv_reply::delete_range_result)
        }
        Kind::TxnReply => decode_with_header::<TxnResult>(body, |result, validator| {
            let mut budget = TXN_OPS_MAX;
            kv_reply::txn_result(result, validator, TXN_DEPTH_MAX, &mut budget)
        }),
        Kind::AddReply => decode_with_header::<AddResult>(body, kv_reply::add_result),
        Kind::AppendReply => decode_with_header::<AppendResult>(body, kv_reply::append_result),
        Kind::ClaimReply => decode_with_header::<ClaimResult>(body, kv_reply::claim_result),
        Kind::ClaimWaitReply => {
            decode_with_header::<ClaimWaitResult>(body, kv_reply::claim_wait_result)
        }
        Kind::OutOfBounds => {
            decode_with_header::<OutOfBoundsResult>(body, kv_reply::out_of_bounds_result)
        }
        Kind::CompactReply => Ok((decode_header(body)?, Reply::Compact)),
        Kind::PingReply => Ok((decode_header(body)?, Reply::Ping)),
        Kind::StatusReply => decode_with_header::<StatusResult>(body, |result, validator| {
            let version = text(&result.version, validator, "version")?;
            Ok(Reply::Status { version })
        }),
        Kind::LeaderReply => decode_with_header::<LeaderResult>(body, |result, _| {
            Ok(Reply::Leader(result.leader.to_native()))
        }),
        Kind::ErrorReply => decode_with_header::<ErrorResult>(body, |result, validator| {
            let message = text(&result.message, validator, "message")?;
            let code = result.code.to_native();
            Ok(Reply::Refused(Refusal { code, message }))
        }),
        Kind::GoingAway => decode_with_header::<GoingAway>(body, |result, validator| {
            let ids = validator.vec(&result.unanswered)?.iter();
            let unanswered = ids.map(|id| id.to_native()).collect();
            Ok(Reply::GoingAway { unanswered })
        }),
        Kind::WatchCreated
        | Kind::WatchCancelled
        | Kind::WatchProgressed
        | Kind::WatchClosed
        | Kind::WatchEvents => watch::decode_reply(frame),
        Kind::AlarmReply => alarm::decode_reply(body),
        kind => lease::decode_reply(kind, body),
    }
}
