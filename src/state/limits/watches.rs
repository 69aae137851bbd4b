//! Limits on watches.

use super::connections::{
    CONNECTIONS_PER_FRONT, OUTPUT_BYTES_PER_CONNECTION, OUTPUT_BYTES_PER_FRONT,
    OUTPUT_BYTES_RESERVED,
};
use super::{KIB, MIB};

/// Watches of one front; further watches are refused.
pub const WATCHES_PER_FRONT: usize = 4 << 20;
/// Watches reserved for each connection, however many others have.
pub const WATCHES_RESERVED: usize = 64;
/// Bytes of watched keys in one front; the keys of equal watches count once.
pub const WATCH_KEY_BYTES_PER_FRONT: usize = 256 * MIB;
/// Bytes of watched keys reserved for each connection, however many others have.
pub const WATCH_KEY_BYTES_RESERVED: usize = 4 * KIB;
/// Watch streams of one front; further streams are refused.
pub const WATCH_STREAMS_PER_FRONT: usize = 917_504;
/// Watch streams reserved for each connection, however many others have.
pub const WATCH_STREAMS_RESERVED: usize = 4;
/// Events read in one turn for live watches, and at most as many for lagging ones.
pub const WATCH_EVENTS_PER_TURN: usize = 2_048;
/// A read of events stops at the end of the revision in which it passes this many bytes of keys and
/// values.
pub const WATCH_BYTES_PER_TURN: usize = 512 * KIB;
/// A read of events for lagging watches stops at the end of the revision in which it passes this
/// many bytes of keys and values. A stalled stream keeps the result of its last read in memory.
pub const WATCH_BYTES_PER_SCAN: usize = 64 * KIB;
/// The fixed cost of a read for laggards, in events. The number of events read is added to it.
pub const WATCH_SCAN_COST: usize = 16;
/// Laggards of one stream that share a read.
pub const WATCH_LAGGARDS_PER_SCAN: usize = 128;
/// With this many unread bytes, the watches of a connection pause until the client reads.
pub const WATCH_OUTPUT_PER_CONNECTION: usize = 256 * KIB;
/// Unread watch output that all clients of a front share. The watches of a client pause when its
/// unread output exceeds one [`WATCH_OUTPUT_DIVISOR`]th of the free part.
pub const WATCH_OUTPUT_SHARED: usize = 12 * MIB;
/// The watches of a client pause when its unread output exceeds the free part of
/// [`WATCH_OUTPUT_SHARED`], divided by this number.
pub const WATCH_OUTPUT_DIVISOR: usize = 16;
/// Like [`WATCH_OUTPUT_PER_CONNECTION`], for the watches of all clients of a front together.
pub const WATCH_OUTPUT_PER_FRONT: usize = 256 * MIB;
/// The watches of a front pause when less than this is free of [`OUTPUT_BYTES_PER_FRONT`]. This much
/// is kept for the small responses that every connection may have, because the front disconnects
/// clients when nothing is free. Large responses leave twice as much.
pub const WATCH_OUTPUT_LEFT: usize = OUTPUT_BYTES_RESERVED * CONNECTIONS_PER_FRONT / 2;
/// While the unread bytes of all clients stay below this, a watching client that stops reading
/// stays connected.
pub const WATCH_STALLED_BYTES_PER_FRONT: usize = 64 * MIB;
/// The laggards of a client with more watches than this never count as falling behind or far behind. Live watches lag
/// together, so for them this is a limit on the average of the front's clients.
pub const PACED_WATCHES_PER_CLIENT: usize = 1_000;
/// How long a purge waits for streamed snapshots in total, however many follow each other.
/// Snapshots that take longer are ended.
pub const SNAPSHOT_HOLD_MS: u64 = 30 * 60 * 1_000;

// The reserved watches take at most half of the total; the rest is shared.
const _: () = assert!(CONNECTIONS_PER_FRONT * WATCHES_RESERVED * 2 <= WATCHES_PER_FRONT);
const _: () =
    assert!(CONNECTIONS_PER_FRONT * WATCH_KEY_BYTES_RESERVED * 2 <= WATCH_KEY_BYTES_PER_FRONT);
const _: () =
    assert!(CONNECTIONS_PER_FRONT * WATCH_STREAMS_RESERVED * 2 <= WATCH_STREAMS_PER_FRONT);
// Watches pause before requests of the same connection, or of the front, have to wait.
const _: () = assert!(WATCH_OUTPUT_PER_CONNECTION < OUTPUT_BYTES_PER_CONNECTION);
const _: () = assert!(WATCH_OUTPUT_PER_FRONT < OUTPUT_BYTES_PER_FRONT);
// A client that reads everything receives a whole turn's events at once.
const _: () = assert!(WATCH_OUTPUT_SHARED / WATCH_OUTPUT_DIVISOR > WATCH_BYTES_PER_TURN);
