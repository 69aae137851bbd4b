//! Limits on HTTP/2 connections and their streams.

use super::{KIB, MIB};

/// Open-ended calls leave one of this many streams of a connection to the other calls.
pub const STREAMS_KEPT_DIVISOR: u32 = 16;
/// A stream that has had nothing to do for this long may be ended if its connection is at its limit.
pub const IDLE_STREAM_MS: u64 = 1_000;
/// The codec's table of streams never shrinks. So a connection keeps this many bytes of the budget for long calls for
/// each stream that it has had at the same time.
pub const STREAM_TABLE_BYTES: usize = 40;
/// The table is charged in steps of this many streams. The first step is free.
pub const STREAM_TABLE_STEP: usize = 1_024;
/// A connection may cause work for all its streams, as with new settings, once in this time multiplied by their number.
pub const PAUSE_NS_PER_STREAM: u64 = 1_000;
/// A burst of settings may run this far ahead of that rate.
pub const SETTINGS_BURST_MS: u64 = 500;
/// The calls of a connection that the server ends, as at their deadlines, before other connections get their turn.
pub const ENDED_CALLS_PER_TURN: usize = 256;
/// Largest size of one request's headers.
pub const HEADER_BYTES_MAX: u32 = 16 * KIB as u32;
/// The least time for which the reply to a ping waits. The flow-control windows of gRPC clients
/// then hold the output of that time, in which a saturated worker may not read their updates.
pub const PONG_DELAY_MS: u64 = 20;

/// A compressed gRPC message up to this size is decompressed by the worker itself; a longer one by
/// a helper thread. The slowest messages take about a microsecond for each compressed byte.
pub const GZIP_BYTES_INLINE: usize = KIB;
/// Compressed bytes that count as one more request in a [`QUANTUM`](super::QUANTUM) if the worker decompresses them.
pub const GZIP_BYTES_PER_COST: usize = 8;

/// Flow-control window of a whole connection: what its client may send before it learns of a lower window for streams.
pub const CONNECTION_WINDOW_BYTES: usize = 4 * MIB;
/// Flow-control window of a stream whose message is admitted, and of all streams while no message has to wait.
pub const STREAM_WINDOW_BYTES: u32 = MIB as u32;
/// Bytes of the large messages of a connection that are arriving, or wait to be served. Further ones wait with their
/// flow-control windows closed.
pub const LARGE_MESSAGES_BYTES: usize = 16 * MIB;
/// A message up to this size is small, and does not wait for large ones. This is also the window of the streams that
/// are not admitted while messages wait.
pub const SMALL_MESSAGE_BYTES: usize = 4 * KIB;
/// A connection with more streams than this gets [`TINY_MESSAGE_BYTES`] as that window.
pub const MANY_STREAMS: usize = 1_024;
/// A message up to this size never waits for its window. The limit on calls bounds the memory of these.
pub const TINY_MESSAGE_BYTES: usize = 128;
/// A lowered window stays for at least this long, because each change is work for every stream at both ends.
pub const LOW_WINDOW_MS: u64 = 1_000;
/// If a client sends nothing of its admitted messages for this long, they no longer hold up the others.
pub const UPLOAD_STALL_MS: u64 = 1_000;

/// Bytes of frames that are encoded before the socket has accepted them. A renewal's response may wait for this much.
/// It is more than [`CHUNK_BYTES`](super::CHUNK_BYTES), so that a chunk needs one write.
pub const ENCODED_BYTES: usize = 160 * KIB;
