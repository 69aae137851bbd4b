//! Limits on HTTP/2 connections and their streams.

use super::{KIB, MIB};

/// A stream that has had nothing to do for this long may be ended if its connection is at its limit.
pub const IDLE_STREAM_MS: u64 = 1_000;
/// The calls of a connection that the server ends, as at their deadlines, before other connections get their turn.
pub const ENDED_CALLS_PER_TURN: usize = 256;
/// Largest size of one request's headers.
pub const HEADER_BYTES_MAX: u32 = 16 * KIB as u32;

/// Bytes of frames that are encoded before the socket has accepted them. A renewal's response may wait for this much.
/// It is more than [`CHUNK_BYTES`](super::CHUNK_BYTES), so that a chunk needs one write.
pub const ENCODED_BYTES: usize = 160 * KIB;
/// Unanswered puts that a connection may have although other calls have filled it, and as many transactions.
pub const WRITES_RESERVED: usize = 512;
/// Unsent bytes of the streams whose own windows are closed, that do not count against the limits of their connection.
/// Behind a proxy, these streams belong to other clients than the rest.
pub const BLOCKED_BYTES_PER_CONNECTION: usize = 128 * MIB;
