//! Limits on the connections of a front, and the budgets that they share.

use super::shared::SharedBudget;
use super::{KIB, MIB};

/// The bytes that a client may send in its handshake, which are mostly its certificates.
pub const HANDSHAKE_BYTES_MAX: usize = 32 * KIB;
/// Unfinished handshakes of all clients; one more ends the oldest.
pub const HANDSHAKES_MAX: usize = 2_048;

/// File descriptors reserved for the server itself: the log opens segments, and the server reads
/// its memory statistics from files, however many clients are connected.
pub const DESCRIPTORS_RESERVED: u64 = 64;
/// Connections of one front, or fewer if the limit on open files is low. To accept one more, the
/// front closes a connection of the client address that has the most.
pub const CONNECTIONS_PER_FRONT: usize = 16_384;
/// Unanswered requests of one connection; at this limit the front stops reading from it.
pub const REQUESTS_PER_CONNECTION: usize = 4_096;
/// Unanswered requests of a front; further requests are refused.
pub const REQUESTS: SharedBudget = SharedBudget {
    total: 262_144,
    ..CALLS
}
.checked();
/// A front counts calls by prefix while an operator asks for the counts. It counts this many
/// prefixes separately, and the calls for all others together.
pub const COUNTED_PREFIXES: usize = 1_024;
/// Bytes of unanswered requests, each held for [`request_limit_ns`](super::request_limit_ns) at most. Further requests are
/// refused.
pub const REQUEST_BYTES: SharedBudget = SharedBudget {
    total: 256 * MIB,
    kept: 160 * MIB,
    reserved: 4 * KIB,
    connections: CONNECTIONS_PER_FRONT,
}
.checked();
/// Bytes of calls that last as long as their clients choose: locks, elections, waits for claims, and
/// calls whose responses are sent in pieces. Further calls are refused.
pub const LONG_CALL_BYTES: SharedBudget = SharedBudget {
    total: 160 * MIB,
    kept: 80 * MIB,
    reserved: 4 * KIB,
    connections: CONNECTIONS_PER_FRONT,
}
.checked();
/// Bytes of unanswered requests of one connection; at this limit the front stops reading from it.
pub const REQUEST_BYTES_PER_CONNECTION: usize = 16 * MIB;
/// A range response longer than this is sent in pieces of about this size if the protocol allows
/// it.
pub const CHUNK_BYTES: usize = 128 * KIB;
/// Tree entries that one slice of a long response reads.
pub const SLICE_ENTRIES: usize = 1_024;
/// The same for a slice that looks up a value for each entry.
pub const SLICE_VALUES: usize = 128;
/// Bytes of keys and values that one slice of a long response reads.
pub const SLICE_BYTES: usize = MIB;
/// Reading or decompressing this many bytes of a value costs as much as reading one tree entry.
pub const VALUE_BYTES_PER_ENTRY: usize = SLICE_BYTES / SLICE_ENTRIES;
/// Slices of long ranges that other threads process for a front at a time. It processes further ones itself.
pub const SLICE_JOBS: u64 = 4;
/// Responses of one native connection that are built in slices in separate buffers. At this limit
/// no more of its requests are served until one is complete.
pub const BUFFERED_RESPONSES_PER_CONNECTION: usize = 4;
/// Bytes read from one connection in one turn.
pub const READ_BYTES_PER_TURN: usize = 64 * KIB;
/// Open calls of etcd's API, streams included, from their first frame on. Further calls are
/// refused, because each call costs a few hundred bytes even when idle.
pub const CALLS: SharedBudget = SharedBudget {
    total: 655_360,
    kept: 196_608,
    reserved: 8,
    connections: CONNECTIONS_PER_FRONT,
}
.checked();
/// Bytes of unread responses of one connection; at this limit no more of its requests are served
/// until the client reads.
pub const OUTPUT_BYTES_PER_CONNECTION: usize = MIB;
/// Bytes of unread responses of one HTTP/2 connection, besides
/// [`BLOCKED_BYTES_PER_CONNECTION`](super::BLOCKED_BYTES_PER_CONNECTION). At half of it, long responses wait until the
/// client reads.
pub const STREAMED_BYTES_PER_CONNECTION: usize = 64 * MIB;
/// Bytes of unread responses of one front, including responses still being built. A request whose
/// response does not fit is refused; if it is a write that has already been applied, the client
/// gets an error instead of the response.
pub const OUTPUT_BYTES_PER_FRONT: usize = 512 * MIB;
/// The part of [`OUTPUT_BYTES_PER_FRONT`] that large responses cannot use: it is kept for clients
/// that read what they are sent.
pub const OUTPUT_BYTES_KEPT: usize = 192 * MIB;
/// Unread response bytes that each connection may have, whatever the others have. If the front has
/// no budget left, it closes a connection that has this many unread bytes and sends another
/// request.
pub const OUTPUT_BYTES_RESERVED: usize = 8 * KIB;
/// How connections share [`OUTPUT_BYTES_PER_FRONT`].
pub const OUTPUT_BYTES: SharedBudget = SharedBudget {
    total: OUTPUT_BYTES_PER_FRONT,
    kept: OUTPUT_BYTES_KEPT,
    reserved: OUTPUT_BYTES_RESERVED,
    connections: CONNECTIONS_PER_FRONT,
}
.checked();
/// The largest single response; a larger range must be read in pages.
pub const RESPONSE_BYTES_MAX: usize = 256 * MIB;
/// The largest response to a transaction with writes, or with the keys of a lease: it is encoded in one go.
pub const TXN_RESPONSE_BYTES_MAX: usize = 32 * MIB;
/// Memory for one range that is not sorted by key: a few words per pair, and the values if they are
/// the sort key. A range that needs more is refused.
pub const SORTED_BYTES_MAX: usize = RESPONSE_BYTES_MAX;
/// Time limit from connecting to a complete preamble.
pub const PREAMBLE_DEADLINE_MS: u64 = 5_000;
/// Time limit from the first byte of a frame or message to its last. It begins anew whenever the upload makes progress.
pub const FRAME_DEADLINE_MS: u64 = 30_000;
/// Each this many bytes of a frame or message count as progress.
pub const UPLOAD_PROGRESS_BYTES: usize = 16 * KIB;
/// A client that reads nothing for this long while responses wait is disconnected.
pub const STALLED_READER_DEADLINE_MS: u64 = 30_000;
/// How long the server, after closing a connection, waits for the client to close it too.
pub const CLOSE_DEADLINE_MS: u64 = 2_000;
/// Bytes of partially received frames and messages. A connection that has used its share waits; see
/// [`OVERDRAFT_BYTES`](super::OVERDRAFT_BYTES).
pub const INPUT_BYTES: SharedBudget = SharedBudget {
    total: 256 * MIB,
    kept: 112 * MIB,
    reserved: 4 * KIB,
    connections: CONNECTIONS_PER_FRONT,
}
.checked();
/// The bulk work of a front between two polls of its sockets: about 200 us. The unit of such *costs* is the work for
/// the smallest read; every 4 KiB of request or 256 bytes of response count as one more.
pub const QUANTUM: usize = 160;
/// The quantum while there are only pipelines, which gain from larger batches.
pub const LONG_QUANTUM: usize = 8 * QUANTUM;
/// A connection is light while its requests cost less than this in each turn.
pub const LIGHT_COST: usize = 48;
/// The most consecutive gets or puts of a connection that are admitted together, as a *run*.
pub const RUN_REQUESTS: usize = 32;
/// Only a run's first request waits for capacity, so no larger one joins it.
pub const RUN_REQUEST_BYTES: usize = 512;
/// How long bulk work yields to a light client after its last request.
pub const LIGHT_CLIENT_MS: u64 = 500;
/// How often deadlines are checked.
pub const DEADLINE_SCAN_MS: u64 = 250;
/// The number of buffers that a front keeps for reuse.
pub const POOLED_BUFFERS: usize = 128;
/// The capacity of the largest buffer that a front keeps for reuse.
pub const POOLED_BUFFER_BYTES: usize = 64 * KIB;

/// Returns whether it is progress that an incomplete frame or message has grown by `added` to `total` bytes.
pub fn is_upload_progress(total: usize, added: usize) -> bool {
    total % UPLOAD_PROGRESS_BYTES < added
}
