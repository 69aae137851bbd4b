//! Limits on HTTP/2 connections and their streams.

use super::{KIB, MIB};

/// A connection is near its limit on streams if only one of this many is free. Idle streams are then ended.
pub const STREAMS_KEPT_DIVISOR: u32 = 16;
/// A stream that has had nothing to do for this long may be ended if its connection is at its limit.
pub const IDLE_STREAM_MS: u64 = 1_000;
/// A connection may be searched for idle streams once in this time multiplied by the number of its streams.
pub const PAUSE_NS_PER_STREAM: u64 = 1_000;
/// The calls of a connection that the server ends, as at their deadlines, before other connections get their turn.
pub const ENDED_CALLS_PER_TURN: usize = 256;
/// Largest size of one request's headers.
pub const HEADER_BYTES_MAX: u32 = 16 * KIB as u32;

/// A compressed gRPC message up to this size is decompressed by the worker itself; a longer one by
/// a helper thread. The slowest messages take about a microsecond for each compressed byte.
pub const GZIP_BYTES_INLINE: usize = KIB;
/// Compressed bytes that count as one more request in a [`QUANTUM`](super::QUANTUM) if the worker decompresses them.
pub const GZIP_BYTES_PER_COST: usize = 8;

/// Flow-control window of a whole connection, unless the front is short of memory for input.
pub const CONNECTION_WINDOW_BYTES: usize = 4 * MIB;
/// Bytes of the long messages of a connection that are admitted, or wait to be served; further ones wait with the
/// windows of their streams closed. If as many bytes of short messages wait, the connection's window closes.
pub const WAITING_MESSAGES_BYTES: usize = 16 * MIB;
/// A message up to this size never closes the connection's window. The limit on calls bounds the memory of these.
pub const TINY_MESSAGE_BYTES: usize = 128;
/// If a client sends nothing of its admitted messages for this long, they no longer hold up the others.
pub const UPLOAD_STALL_MS: u64 = 1_000;

/// Bytes of frames that are encoded before the socket has accepted them. A renewal's response may wait for this much.
/// It is more than [`CHUNK_BYTES`](super::CHUNK_BYTES), so that a chunk needs one write.
pub const ENCODED_BYTES: usize = 160 * KIB;
/// Unanswered puts that a connection may have although other calls have filled it, and as many transactions.
pub const WRITES_RESERVED: usize = 512;
/// Unsent bytes of the streams whose own windows are closed, that do not count against the limits of their connection.
/// Behind a proxy, these streams belong to other clients than the rest.
pub const BLOCKED_BYTES_PER_CONNECTION: usize = 128 * MIB;
/// Beyond that, a stream is reset when its window has been closed for this long.
pub const BLOCKED_STREAM_MS: u64 = 1_000;
