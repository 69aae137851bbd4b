//! The message bodies as rkyv archives: structs of integers and byte vectors, with alignment 1 and
//! no padding.
//!
//! A body is exactly what `rkyv::to_bytes` produces for one of these structs: first the bytes of
//! each vector in the order of the fields, then the struct. The encoders write it directly from the
//! `api` types, and tests compare them with `to_bytes`. The structs here are used for validated
//! access.

#![allow(dead_code, reason = "only their archived forms are met outside tests")]

use rkyv::Archive;
#[cfg(test)]
use rkyv::Serialize;

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct Range {
    pub key: Vec<u8>,
    pub range_end: Vec<u8>,
    pub limit: i64,
    pub revision: i64,
    pub min_mod_revision: i64,
    pub max_mod_revision: i64,
    pub min_create_revision: i64,
    pub max_create_revision: i64,
    pub sort_order: u8,
    pub sort_target: u8,
    pub options: u8,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct Put {
    pub key: Vec<u8>,
    pub value: Vec<u8>,
    pub lease: i64,
    pub options: u8,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct DeleteRange {
    pub key: Vec<u8>,
    pub range_end: Vec<u8>,
    pub options: u8,
}

/// A bound that the options do not name is 0.
#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct Add {
    pub key: Vec<u8>,
    pub delta: i64,
    pub lease: i64,
    pub floor: i64,
    pub ceiling: i64,
    pub options: u8,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct Append {
    pub prefix: Vec<u8>,
    pub suffix: Vec<u8>,
    pub value: Vec<u8>,
    pub lease: i64,
}

/// A claim that deletes has `lease` 0.
#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct Claim {
    pub items: Vec<u8>,
    pub marks: Vec<u8>,
    pub lease: i64,
    pub limit: u32,
    pub options: u8,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct ClaimWait {
    pub items: Vec<u8>,
    pub marks: Vec<u8>,
    pub wait_ms: u32,
}

/// A comparison by value has `operand` 0; all others have an empty `value`.
#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct Compare {
    pub key: Vec<u8>,
    pub range_end: Vec<u8>,
    pub value: Vec<u8>,
    pub operand: i64,
    pub target: u8,
    pub result: u8,
}

/// An operation of a transaction, or its response. `body` is the archive that a frame of this kind
/// would contain, but a response has no header.
#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct Op {
    pub body: Vec<u8>,
    pub kind: u8,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct Txn {
    pub compare: Vec<Compare>,
    pub success: Vec<Op>,
    pub failure: Vec<Op>,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct Compact {
    pub revision: i64,
    pub options: u8,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct LeaseGrant {
    pub ttl: i64,
    pub id: i64,
}

/// The body of a revocation and of a renewal.
#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct LeaseId {
    pub id: i64,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct LeaseTimeToLive {
    pub after: Vec<u8>,
    pub id: i64,
    pub limit: i64,
    pub options: u8,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct Granted {
    pub id: i64,
    pub granted_at: u64,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct LeaseExpire {
    pub leases: Vec<Granted>,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct Remaining {
    pub id: i64,
    pub granted_at: u64,
    pub remaining: i64,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct LeaseCheckpoint {
    pub leases: Vec<Remaining>,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct PublishMember {
    pub record: Vec<u8>,
    pub member_id: u64,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct WatchCreate {
    pub key: Vec<u8>,
    pub range_end: Vec<u8>,
    pub start_revision: i64,
    pub watch_id: i64,
    pub options: u8,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct WatchCancel {
    pub watch_id: i64,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct Header {
    pub cluster_id: u64,
    pub member_id: u64,
    pub revision: i64,
    pub raft_term: u64,
}

/// A reply. Within the reply to a transaction, the results have no header.
#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct Reply<R> {
    pub header: Header,
    pub result: R,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct Kv {
    pub key: Vec<u8>,
    pub value: Vec<u8>,
    pub create_revision: i64,
    pub mod_revision: i64,
    pub version: i64,
    pub lease: i64,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct RangeResult {
    pub kvs: Vec<Kv>,
    pub count: i64,
    pub more: u8,
}

/// `prev_kvs` contains one pair or none.
#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct PutResult {
    pub prev_kvs: Vec<Kv>,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct DeleteRangeResult {
    pub prev_kvs: Vec<Kv>,
    pub deleted: i64,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct TxnResult {
    pub responses: Vec<Op>,
    pub succeeded: u8,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct AddResult {
    pub sum: i64,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct AppendResult {
    pub key: Vec<u8>,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct ClaimResult {
    pub kvs: Vec<Kv>,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct ClaimWaitResult {
    pub ready: u8,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct OutOfBoundsResult {
    pub key: Vec<u8>,
    pub value: i64,
    pub above_ceiling: u8,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct StatusResult {
    pub version: Vec<u8>,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct ErrorResult {
    pub message: Vec<u8>,
    pub code: u16,
}

/// If the watch was refused, the id is -1 and there is a reason.
#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct WatchCreated {
    pub reason: Vec<u8>,
    pub watch_id: i64,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct WatchCancelled {
    pub reason: Vec<u8>,
    pub watch_id: i64,
    pub compact_revision: i64,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct WatchProgress {
    pub watch_ids: Vec<i64>,
}

/// `prev_kvs` contains one pair or none.
#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct Event {
    pub kv: Kv,
    pub prev_kvs: Vec<Kv>,
    pub kind: u8,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct WatchEvents {
    pub events: Vec<Event>,
    pub watch_ids: Vec<i64>,
    pub fragment: u8,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct LeaderResult {
    pub leader: u64,
}

/// The result of a grant and of a renewal.
#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct LeaseTtlResult {
    pub id: i64,
    pub ttl: i64,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct Key {
    pub key: Vec<u8>,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct LeaseTimeToLiveResult {
    pub keys: Vec<Key>,
    pub id: i64,
    pub ttl: i64,
    pub granted_ttl: i64,
    pub more: u8,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct GoingAway {
    pub unanswered: Vec<u64>,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct LeasesResult {
    pub ids: Vec<i64>,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct Alarm {
    pub member_id: u64,
    pub action: u8,
    pub alarm: u8,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct AlarmEntry {
    pub member_id: u64,
    pub alarm: u8,
}

#[derive(Archive)]
#[cfg_attr(test, derive(Serialize))]
pub(crate) struct AlarmResult {
    pub alarms: Vec<AlarmEntry>,
}
