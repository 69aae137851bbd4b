//! Limits on watches.

use super::connections::{
    CONNECTIONS_PER_FRONT, OUTPUT_BYTES_PER_CONNECTION, OUTPUT_BYTES_PER_FRONT,
    OUTPUT_BYTES_RESERVED, STALLED_READER_DEADLINE_MS,
};
use super::{KIB, MIB};

/// Watches of one front; further watches are refused.
pub const WATCHES_PER_FRONT: usize = 4 << 20;
/// Watches reserved for each connection, however many others have.
pub const WATCHES_RESERVED: usize = 64;
/// Besides its reserved watches, a connection may use 1/`WATCHES_SHARE` of the watches that are
/// neither in use nor reserved. The same applies to the bytes of watched keys.
pub const WATCHES_SHARE: usize = 2;
/// Bytes of watched keys in one front; the keys of equal watches count once.
pub const WATCH_KEY_BYTES_PER_FRONT: usize = 256 * MIB;
/// Bytes of watched keys reserved for each connection, however many others have.
pub const WATCH_KEY_BYTES_RESERVED: usize = 4 * KIB;
/// Watch streams of one front; further streams are refused.
pub const WATCH_STREAMS_PER_FRONT: usize = 917_504;
/// Watch streams reserved for each connection, however many others have.
pub const WATCH_STREAMS_RESERVED: usize = 4;
/// Like [`WATCHES_SHARE`], for the watch streams of a connection.
pub const WATCH_STREAMS_SHARE: usize = 1;
/// A front with more different watches than this is woken for every root, because building its filter would
/// take longer than a turn.
pub const WATCH_FILTER_GROUPS: usize = 4_096;
/// The same for the bytes of their keys.
pub const WATCH_FILTER_BYTES: usize = MIB;
/// The events of one root that the replica matches with the filters. If there are more, it wakes the fronts.
pub const WATCH_FILTER_EVENTS: usize = 8_192;
/// Events read in one turn for live watches, and at most as many for lagging ones.
pub const WATCH_EVENTS_PER_TURN: usize = 2_048;
/// A read of events stops at the end of the revision in which it passes this many bytes of keys and
/// values.
pub const WATCH_BYTES_PER_TURN: usize = 512 * KIB;
/// A read of events for lagging watches stops at the end of the revision in which it passes this
/// many bytes of keys and values. A stalled stream keeps the result of its last read in memory.
pub const WATCH_BYTES_PER_SCAN: usize = 64 * KIB;
/// Deliveries to live watches in one turn; an event that is sent to a group of equal watches counts
/// once. If the next revision alone needs more, its watches become laggards.
pub const WATCH_PAIRS_PER_TURN: usize = 16_384;
/// Live watches to which one turn delivers events. If the next revision alone matches more, they
/// become laggards.
pub const WATCHES_NOTIFIED_PER_TURN: usize = 65_536;
/// Steps that one turn spends on moving watches between the live ones and the laggards, and the
/// same number on removing watches. A step takes about 100 ns.
pub const WATCH_STEPS_PER_TURN: usize = 16_384;
/// If the keys and values of one revision have at least this many bytes, a watch's message is
/// encoded over several turns.
pub const WATCH_LONG_BYTES: usize = 4 * MIB;
/// The maximum number of segments of sorted keys that are distinguished in a revision with very many
/// changes; see `watch/history/segments.rs`.
pub const WATCH_SEGMENTS_MAX: usize = 1_024;
/// The fixed cost of a read for laggards, in events. The number of events read is added to it.
pub const WATCH_SCAN_COST: usize = 16;
/// Laggards of one stream that share a read.
pub const WATCH_LAGGARDS_PER_SCAN: usize = 128;
/// The maximum number of events of one revision that a watch can receive; a watch that matches more
/// is cancelled.
pub const WATCH_REVISION_EVENTS_MAX: usize = 1 << 20;
/// The paused watch streams of a connection that continue together when its client has read.
pub const WATCH_STREAMS_RESUMED: usize = 256;
/// With this many unread bytes, the watches of a connection pause until the client reads.
pub const WATCH_OUTPUT_PER_CONNECTION: usize = 256 * KIB;
/// Unread watch output that all clients of a front share. The watches of a client pause when its
/// unread output exceeds one [`WATCH_OUTPUT_DIVISOR`]th of the free part.
pub const WATCH_OUTPUT_SHARED: usize = 12 * MIB;
/// The watches of a client pause when its unread output exceeds the free part of
/// [`WATCH_OUTPUT_SHARED`], divided by this number.
pub const WATCH_OUTPUT_DIVISOR: usize = 16;
/// Unread watch output that each client may have, however much the others have.
pub const WATCH_OUTPUT_RESERVED: usize = 8 * KIB;
/// Like [`WATCH_OUTPUT_PER_CONNECTION`], for the watches of all clients of a front together.
pub const WATCH_OUTPUT_PER_FRONT: usize = 256 * MIB;
/// The watches of a front pause when less than this is free of [`OUTPUT_BYTES_PER_FRONT`]. This much
/// is kept for the small responses that every connection may have, because the front disconnects
/// clients when nothing is free. Large responses leave twice as much.
pub const WATCH_OUTPUT_LEFT: usize = OUTPUT_BYTES_RESERVED * CONNECTIONS_PER_FRONT / 2;
/// While the unread bytes of all clients stay below this, a watching client that stops reading
/// stays connected.
pub const WATCH_STALLED_BYTES_PER_FRONT: usize = 64 * MIB;
/// Watches are far behind if the server has left them more than this many revisions behind.
pub const WATCH_WINDOW_REVISIONS: i64 = 2_048;
/// So are they if those revisions have about this many bytes of keys and values.
pub const WATCH_WINDOW_BYTES: i64 = 4 << 20;
/// How often a front whose writers wait looks whether the watches of the others are still far behind.
pub const WATCH_WINDOW_POLL_NS: u64 = 1_000_000;
/// The laggards of a client with more watches than this never count as falling behind or far behind. Live watches lag
/// together, so for them this is a limit on the average of the front's clients.
pub const PACED_WATCHES_PER_CLIENT: usize = 1_000;
/// How long the purge of a compaction waits for live watches to receive the events that it removes.
pub const WATCH_PURGE_WAIT_MS: u64 = 1_000;
/// How long the purge waits for long responses that started before the compaction. A client that
/// reads nothing is disconnected after the same time.
pub const READ_PURGE_WAIT_MS: u64 = STALLED_READER_DEADLINE_MS;
/// How long a purge waits for streamed snapshots in total, however many follow each other.
/// Snapshots that take longer are ended.
pub const SNAPSHOT_HOLD_MS: u64 = 30 * 60 * 1_000;
/// Default of `--watch-progress-notify-interval`, as in etcd.
pub const WATCH_PROGRESS_MS_DEFAULT: u64 = 600_000;
/// The smallest `--watch-progress-notify-interval`, as in etcd.
pub const WATCH_PROGRESS_MS_FLOOR: u64 = 100;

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
