//! Limits on the connections of a front, and the budgets that they share.

use super::shared::SharedBudget;
use super::{KIB, MIB};

/// The number of connections that are accepted before existing ones are served. Further ones wait
/// in the kernel's backlog, so that thousands of new clients do not delay existing ones.
pub const ACCEPTS_PER_TURN: usize = 8;

/// How long the TLS handshake of a client may take, from the moment at which it is accepted.
pub const HANDSHAKE_MS: u64 = 5_000;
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
/// When a front has to close a connection, it compares this many, and closes the one that has been
/// idle for the longest time.
pub const CONNECTIONS_COMPARED: usize = 64;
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
/// The longest prefix for which a front counts calls; longer ones are cut off.
pub const COUNTED_PREFIX_BYTES: usize = 256;
/// How long the fronts continue to count calls by prefix after an operator has last read the
/// result.
pub const COUNT_PREFIXES_MS: u64 = 120_000;
/// Calls to transfer the leadership that wait in one front for the new leader; further ones are
/// refused.
pub const LEADER_TRANSFERS: usize = 64;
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
/// Unparsed request bytes buffered for one HTTP/1.1 connection, and so the largest request head.
pub const HTTP_BUFFER_BYTES: usize = 32 * KIB;
/// JSON up to this size is converted by the worker itself; larger JSON by a helper thread.
pub const JSON_BYTES_INLINE: usize = 64 * KIB;
/// The longest piece of a text that is passed to the codec at a time.
pub const TEXT_PIECE_BYTES: usize = 256 * KIB;
/// Bytes waiting for the socket of an HTTP/1.1 connection; at this limit the codec has to wait.
pub const SOCKET_OUTPUT_BYTES: usize = 256 * KIB;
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
/// A hash of the history reads this many bytes for each by which the store grows meanwhile. The purge waits
/// for it, so this bounds the space that it costs.
pub const HASH_BYTES_PER_GROWTH: u64 = 16;
/// The slices that such a hash reads in one turn while it lags behind that rate.
pub const HASH_SLICES_MAX: usize = 64;
/// Slices of long ranges that other threads process for a front at a time. It processes further ones itself.
pub const SLICE_JOBS: u64 = 4;
/// Responses of one native connection that are built in slices in separate buffers. At this limit
/// no more of its requests are served until one is complete.
pub const BUFFERED_RESPONSES_PER_CONNECTION: usize = 4;
/// Bytes read from one connection in one turn.
pub const READ_BYTES_PER_TURN: usize = 64 * KIB;
/// While a call is open, its message is kept for logging if it has at most this many bytes. Of a
/// longer message, only a short description is kept.
pub const LOGGED_MESSAGE_BYTES: usize = 512;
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
/// Unsent bytes that the kernel buffers for one socket. Data for a slow client thus waits in the
/// server, where it is counted.
pub const SOCKET_UNSENT_BYTES: u32 = 8 * KIB as u32;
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
/// The approximate size of a page, if a native client reads a range in pages.
pub const RANGE_PAGE_BYTES: usize = MIB;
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
/// How often the server checks whether a client whose socket accepts no more data is still reading.
pub const SLOW_READER_CHECK_MS: u64 = 5_000;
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
/// A connection with this many unanswered requests pipelines them.
pub const PIPELINE_DEPTH: usize = 8;
/// The most consecutive gets or puts of a connection that are admitted together, as a *run*.
pub const RUN_REQUESTS: usize = 32;
/// Only a run's first request waits for capacity, so no larger one joins it.
pub const RUN_REQUEST_BYTES: usize = 512;
/// How long bulk work yields to a light client after its last request.
pub const LIGHT_CLIENT_MS: u64 = 500;
/// Log lines that a front writes in one turn; further ones are dropped.
pub const NOTICES_PER_TURN: usize = 16;
/// Log lines about clients and slow requests that a worker writes in one second.
pub const NOTICES_PER_SECOND: u32 = 20;
/// The shortest time between two log lines of a front about damaged data.
pub const DAMAGE_NOTICE_MS: u64 = 1_000;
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
