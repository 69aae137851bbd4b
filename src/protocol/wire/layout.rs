//! The byte layout of preambles and frame headers, and the sizes of the archived structs.
//!
//! ```text
//! client preamble (16)          server preamble (48)             frame
//!  0  magic           8          0  magic             8           0  crc32    4  of everything after it
//!  8  version         2          8  version           2           4  length   4  bytes of the body
//! 10  flags           2         10  status            2           8  kind     1
//! 12  crc32 of 0..12  4         12  flags             2           9  flags    1  zero
//!                               14  zero              2          10  timeout  2  zero in replies
//!                               16  frame bytes max   4          12  id       8
//!                               20  in flight max     4          20  body     length
//!                               24  cluster id        8
//!                               32  member id         8
//!                               40  zero              4
//!                               44  crc32 of 0..44    4
//! ```
//! All numbers are little-endian.

use std::mem::size_of;

use super::archive;

/// The first bytes on a connection, from either side. No text protocol and no TLS record begins
/// with 0x91. The line breaks reveal a peer or proxy that rewrites them.
pub const MAGIC: [u8; 8] = *b"\x91quoin\r\n";

/// The version of the protocol that this code implements.
pub const VERSION: u16 = 1;

/// The length of the client's preamble.
pub const CLIENT_PREAMBLE_BYTES: usize = 16;

/// The length of the server's preamble.
pub const SERVER_PREAMBLE_BYTES: usize = 48;

/// The length of the header before each body.
pub const FRAME_HEADER_BYTES: usize = 20;

pub(crate) const CRC_AT: usize = 0;
pub(crate) const LENGTH_AT: usize = CRC_AT + 4;
pub(crate) const KIND_AT: usize = LENGTH_AT + 4;
pub(crate) const FLAGS_AT: usize = KIND_AT + 1;
pub(crate) const TIMEOUT_AT: usize = FLAGS_AT + 1;
pub(crate) const ID_AT: usize = TIMEOUT_AT + 2;
const _: () = assert!(ID_AT + 8 == FRAME_HEADER_BYTES);

/// The longest body, whatever limits the two sides set. Offsets within a body are signed 32-bit
/// numbers, so a longer body could not point to its own beginning.
pub const BODY_BYTES_MAX: usize = 1 << 30;
const _: () = assert!(BODY_BYTES_MAX <= i32::MAX as usize);

/// How deep transactions may nest; a top-level one has depth 1. Decoding is recursive, so this
/// limits the stack.
pub const TXN_DEPTH_MAX: usize = 128;

/// The maximum number of comparisons and operations in a transaction, including those of nested
/// ones.
pub const TXN_OPS_MAX: usize = 1 << 16;

/// Defines the size of each struct of the archives, and checks it. The sizes are those of protocol.md:
/// the alignment is 1, and there is no padding.
macro_rules! sizes {
    ($($name:ident = $bytes:literal, $archived:ident;)*) => {$(
        pub(crate) const $name: usize = $bytes;
        const _: () = assert!(size_of::<archive::$archived>() == $name);
    )*};
}

sizes! {
    RANGE_ROOT = 67, ArchivedRange;
    PUT_ROOT = 25, ArchivedPut;
    DELETE_RANGE_ROOT = 17, ArchivedDeleteRange;
    COMPARE = 34, ArchivedCompare;
    OP = 9, ArchivedOp;
    TXN_ROOT = 24, ArchivedTxn;
    COMPACT_ROOT = 9, ArchivedCompact;
    HEADER = 32, ArchivedHeader;
    KV = 48, ArchivedKv;
    RANGE_RESULT = 17, ArchivedRangeResult;
    PUT_RESULT = 8, ArchivedPutResult;
    DELETE_RANGE_RESULT = 16, ArchivedDeleteRangeResult;
    TXN_RESULT = 9, ArchivedTxnResult;
    STATUS_RESULT = 8, ArchivedStatusResult;
    ERROR_RESULT = 10, ArchivedErrorResult;
    LEASE_GRANT_ROOT = 16, ArchivedLeaseGrant;
    LEASE_ID_ROOT = 8, ArchivedLeaseId;
    LEASE_TIME_TO_LIVE_ROOT = 25, ArchivedLeaseTimeToLive;
    GRANTED_LEASE = 16, ArchivedGranted;
    LEASE_EXPIRE_ROOT = 8, ArchivedLeaseExpire;
    LEASE_REMAINING = 24, ArchivedRemaining;
    LEASE_CHECKPOINT_ROOT = 8, ArchivedLeaseCheckpoint;
    PUBLISH_MEMBER_ROOT = 16, ArchivedPublishMember;
    KEY = 8, ArchivedKey;
    LEASE_TIME_TO_LIVE_RESULT = 33, ArchivedLeaseTimeToLiveResult;
    WATCH_CREATE_ROOT = 33, ArchivedWatchCreate;
    WATCH_CANCEL_ROOT = 8, ArchivedWatchCancel;
    WATCH_CREATED_RESULT = 16, ArchivedWatchCreated;
    WATCH_CANCELLED_RESULT = 24, ArchivedWatchCancelled;
    WATCH_PROGRESS_RESULT = 8, ArchivedWatchProgress;
    EVENT = 57, ArchivedEvent;
    WATCH_EVENTS_RESULT = 17, ArchivedWatchEvents;
    ALARM_ROOT = 10, ArchivedAlarm;
    ALARM_ENTRY = 9, ArchivedAlarmEntry;
    LEASE_TTL_RESULT = 16, ArchivedLeaseTtlResult;
    LEASES_RESULT = 8, ArchivedLeasesResult;
    ALARM_RESULT = 8, ArchivedAlarmResult;
    GOING_AWAY_RESULT = 8, ArchivedGoingAway;
    LEADER_RESULT = 8, ArchivedLeaderResult;
    ADD_ROOT = 41, ArchivedAdd;
    APPEND_ROOT = 32, ArchivedAppend;
    CLAIM_ROOT = 29, ArchivedClaim;
    CLAIM_WAIT_ROOT = 20, ArchivedClaimWait;
    ADD_RESULT = 8, ArchivedAddResult;
    APPEND_RESULT = 8, ArchivedAppendResult;
    CLAIM_RESULT = 8, ArchivedClaimResult;
    CLAIM_WAIT_RESULT = 1, ArchivedClaimWaitResult;
    OUT_OF_BOUNDS_RESULT = 17, ArchivedOutOfBoundsResult;
}

// Option bits; all others are zero.
pub(crate) const RANGE_SERIALIZABLE: u8 = 1;
pub(crate) const RANGE_KEYS_ONLY: u8 = 2;
pub(crate) const RANGE_COUNT_ONLY: u8 = 4;
pub(crate) const PUT_PREV_KV: u8 = 1;
pub(crate) const PUT_IGNORE_VALUE: u8 = 2;
pub(crate) const PUT_IGNORE_LEASE: u8 = 4;
pub(crate) const DELETE_PREV_KV: u8 = 1;
pub(crate) const ADD_FLOOR: u8 = 1;
pub(crate) const ADD_CEILING: u8 = 2;
pub(crate) const CLAIM_DELETE: u8 = 1;
pub(crate) const COMPACT_PHYSICAL: u8 = 1;
pub(crate) const LEASE_KEYS: u8 = 1;
pub(crate) const WATCH_PREV_KV: u8 = 1;
pub(crate) const WATCH_PROGRESS_NOTIFY: u8 = 2;
pub(crate) const WATCH_FRAGMENT: u8 = 4;
pub(crate) const WATCH_NO_PUT: u8 = 8;
pub(crate) const WATCH_NO_DELETE: u8 = 16;

// The kinds of events.
pub(crate) const EVENT_PUT: u8 = 0;
pub(crate) const EVENT_DELETE: u8 = 1;
