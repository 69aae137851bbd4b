//! Encodes the responses of the KV, Lease and Atomic services, each with its gRPC prefix.

use super::atomic::{ADD_FIELD, APPEND_FIELD, CLAIM_FIELD};
use super::message;
use super::pb::{
    self, begin_message, bytes_field_len, i64_field_len, put_bytes, put_element, put_i64,
    put_message,
};
use quoin_protocol::api::{
    AlarmKind, Header, KeyValue, KvSink, OutOfBoundsResponse, OwnedKeyValue, RangeSummary, Response,
};

/// Appends the response to a request.
pub fn encode_response(header: &Header, response: &Response, out: &mut Vec<u8>) {
    let mut nested = NestedHeaders {
        before: header.revision - i64::from(creates_revision(response)),
        changed: false,
    };
    put_response(out, Some(header), |out| {
        put_result(out, response, &mut nested)
    });
}

/// Appends a response that consists only of a header, such as the response to a put that did not
/// request the previous pair.
#[inline]
pub fn encode_header_only(header: &Header, out: &mut Vec<u8>) {
    put_response(out, Some(header), |_| {});
}

/// Appends a response: a header, if there is one, and what `write` adds.
#[inline]
pub fn put_response(out: &mut Vec<u8>, header: Option<&Header>, write: impl FnOnce(&mut Vec<u8>)) {
    let start = message::begin(out);
    if let Some(header) = header {
        put_message(out, 1, |out| put_header(out, header));
    }
    write(out);
    message::finish(out, start);
}

/// Appends the fields of a header.
#[inline]
pub fn put_header(out: &mut Vec<u8>, header: &Header) {
    pb::put_u64(out, 1, header.cluster_id);
    pb::put_u64(out, 2, header.member_id);
    put_i64(out, 3, header.revision);
    pb::put_u64(out, 4, header.raft_term);
}

/// Whether the transaction with this response has created a revision.
pub fn creates_revision(response: &Response) -> bool {
    match response {
        Response::Put(_) | Response::Add(_) | Response::Append(_) => true,
        Response::Claim(claim) => !claim.kvs.is_empty(),
        Response::DeleteRange(delete) => delete.deleted > 0,
        Response::Txn(txn) => txn.responses.iter().any(creates_revision),
        _ => false,
    }
}

/// The headers of the responses within a transaction. They contain only a revision: the one before
/// the transaction, and after its first change the transaction's own.
struct NestedHeaders {
    before: i64,
    changed: bool,
}

impl NestedHeaders {
    fn put_header(&self, out: &mut Vec<u8>) {
        let revision = self.before + i64::from(self.changed);
        put_message(out, 1, |out| put_i64(out, 3, revision));
    }
}

/// Appends the fields after the header.
#[deny(clippy::wildcard_enum_match_arm)]
fn put_result(out: &mut Vec<u8>, response: &Response, nested: &mut NestedHeaders) {
    match response {
        Response::Range(range) => {
            range.kvs.iter().for_each(|kv| put_owned(out, 2, kv));
            put_summary(out, range.more, range.count);
        }
        Response::Put(put) => put.prev_kv.iter().for_each(|kv| put_owned(out, 2, kv)),
        Response::DeleteRange(delete) => {
            put_i64(out, 2, delete.deleted);
            delete.prev_kvs.iter().for_each(|kv| put_owned(out, 3, kv));
        }
        Response::Txn(txn) => {
            pb::put_bool(out, 2, txn.succeeded);
            for response in &txn.responses {
                put_message(out, 3, |out| put_op(out, response, nested));
            }
        }
        Response::LeaseGrant(grant) => {
            put_i64(out, 2, grant.id);
            put_i64(out, 3, grant.ttl);
        }
        Response::LeaseKeepAlive(renewed) => {
            put_i64(out, 2, renewed.id);
            put_i64(out, 3, renewed.ttl);
        }
        Response::LeaseTimeToLive(lease) => {
            put_i64(out, 2, lease.id);
            put_i64(out, 3, lease.ttl);
            put_i64(out, 4, lease.granted_ttl);
            lease.keys.iter().for_each(|key| put_element(out, 5, key));
        }
        Response::Leases(leases) => {
            for id in &leases.ids {
                put_message(out, 2, |out| put_i64(out, 1, *id));
            }
        }
        Response::Alarm(response) => {
            for alarm in &response.alarms {
                put_message(out, 2, |out| {
                    // etcd's field is a `uint64`; as a varint, the converted number is the same.
                    put_i64(out, 1, alarm.member_id as i64);
                    put_i64(
                        out,
                        2,
                        match alarm.kind {
                            AlarmKind::NoSpace => 1,
                            AlarmKind::Corrupt => 2,
                        },
                    );
                });
            }
        }
        Response::Add(add) => pb::put_explicit(out, 2, add.sum as u64),
        Response::Append(append) => put_bytes(out, 2, &append.key),
        Response::Claim(claim) => claim.kvs.iter().for_each(|kv| put_owned(out, 2, kv)),
        Response::OutOfBounds(refused) => put_out_of_bounds(out, refused),
        // Only the native protocol waits for a claim.
        Response::Compact | Response::LeaseRevoke | Response::ClaimWait(_) => {}
        _ => unreachable!("clippy refuses this arm if it matches a variant"),
    }
}

/// Appends the field that has the same number in the responses to an add and to a transaction.
fn put_out_of_bounds(out: &mut Vec<u8>, refused: &OutOfBoundsResponse) {
    put_message(out, 4, |out| {
        put_bytes(out, 1, &refused.key);
        put_i64(out, 2, refused.value);
        pb::put_bool(out, 3, refused.above_ceiling);
    });
}

fn put_op(out: &mut Vec<u8>, response: &Response, nested: &mut NestedHeaders) {
    let field = match response {
        Response::Put(_) => 2,
        Response::DeleteRange(_) => 3,
        Response::Txn(_) => 4,
        Response::Add(_) => ADD_FIELD,
        Response::Append(_) => APPEND_FIELD,
        Response::Claim(_) => CLAIM_FIELD,
        // A range: a transaction contains no other operations.
        _ => 1,
    };
    put_message(out, field, |out| {
        match response {
            // etcd leaves the header of a nested transaction empty.
            Response::Txn(_) => put_message(out, 1, |_| {}),
            _ => {
                nested.changed |= creates_revision(response);
                nested.put_header(out);
            }
        }
        put_result(out, response, nested);
    });
}

pub(super) fn put_summary(out: &mut Vec<u8>, more: bool, count: i64) {
    pb::put_bool(out, 3, more);
    put_i64(out, 4, count);
}

fn put_owned(out: &mut Vec<u8>, field: u32, kv: &OwnedKeyValue) {
    put_kv(out, field, &kv.borrow());
}

/// Appends a pair as a field.
#[inline]
pub fn put_kv(out: &mut Vec<u8>, field: u32, kv: &KeyValue<'_>) {
    put_kv_with(out, field, kv, kv.value.len(), |out| {
        out.extend_from_slice(kv.value)
    });
}

/// Like [`put_kv`], but `write_value` appends the value, which has `value_bytes`. Returns its result.
#[inline]
pub(super) fn put_kv_with<R>(
    out: &mut Vec<u8>,
    field: u32,
    kv: &KeyValue<'_>,
    value_bytes: usize,
    write_value: impl FnOnce(&mut Vec<u8>) -> R,
) -> R {
    begin_message(
        out,
        field,
        kv_bytes(&KeyValue { value: &[], ..*kv }) + bytes_field_len(value_bytes),
    );
    put_bytes(out, 1, kv.key);
    put_i64(out, 2, kv.create_revision);
    put_i64(out, 3, kv.mod_revision);
    put_i64(out, 4, kv.version);
    if value_bytes > 0 {
        begin_message(out, 5, value_bytes);
    }
    let written = write_value(out);
    put_i64(out, 6, kv.lease);
    written
}

pub(super) fn kv_bytes(kv: &KeyValue<'_>) -> usize {
    bytes_field_len(kv.key.len())
        + i64_field_len(kv.create_revision)
        + i64_field_len(kv.mod_revision)
        + i64_field_len(kv.version)
        + bytes_field_len(kv.value.len())
        + i64_field_len(kv.lease)
}

/// Encodes the response to a range while the pairs are being read: each is copied once, from the
/// tree's pages to the output. If the encoder is dropped before the response is finished, it
/// removes the response from the output.
#[derive(Debug)]
pub struct RangeEncoder<'o> {
    out: &'o mut Vec<u8>,
    start: usize,
    bytes_max: usize,
    overflowed: bool,
    finished: bool,
}

/// A response has exceeded its size limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooLong;

impl<'o> RangeEncoder<'o> {
    /// Begins a response at the end of `out`. If it would exceed `bytes_max`, the remaining pairs
    /// are not copied, and [`RangeEncoder::finish`] fails.
    #[inline]
    pub fn new(out: &'o mut Vec<u8>, header: &Header, bytes_max: usize) -> Self {
        let start = message::begin(out);
        put_message(out, 1, |out| put_header(out, header));
        RangeEncoder {
            out,
            start,
            bytes_max,
            overflowed: false,
            finished: false,
        }
    }

    /// Completes the response. On an error, removes it from the output.
    #[inline]
    pub fn finish(mut self, summary: RangeSummary) -> Result<(), TooLong> {
        if self.overflowed {
            return Err(TooLong);
        }
        put_summary(self.out, summary.more, summary.count);
        message::finish(self.out, self.start);
        self.finished = true;
        Ok(())
    }

    /// The current length of the response.
    #[inline]
    pub fn body_bytes(&self) -> usize {
        self.out.len() - self.start
    }
}

impl KvSink for RangeEncoder<'_> {
    #[inline]
    fn push(&mut self, kv: KeyValue<'_>) {
        // Each number and length of a pair takes at most eleven bytes.
        const OVERHEAD: usize = 7 * 11;
        let more = kv.key.len() + kv.value.len() + OVERHEAD;
        if self.overflowed || self.body_bytes() + more > self.bytes_max {
            self.overflowed = true;
            return;
        }
        put_kv(self.out, 2, &kv);
    }

    fn expects(&mut self, _key_bytes: usize, value_bytes: usize) -> bool {
        self.overflowed |= self.body_bytes() + value_bytes > self.bytes_max;
        !self.overflowed
    }

    #[inline]
    fn is_full(&self) -> bool {
        self.overflowed
    }
}

impl Drop for RangeEncoder<'_> {
    fn drop(&mut self) {
        if !self.finished {
            self.out.truncate(self.start);
        }
    }
}
