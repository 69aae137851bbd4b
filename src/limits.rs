//! The sizes of the server's budgets, queues and turns, and its time limits. Limits that decide the
//! result of a logged command must never change, and are in `src/apply/replicated_limits.rs`. Where
//! one limit depends on another, an assertion checks that at compile time.

#![forbid(unsafe_code)]

/// One binary kilobyte.
pub const KIB: usize = 1024;
/// One binary megabyte.
pub const MIB: usize = 1024 * KIB;

// --- Shared budgets -----------------------------------------------------------------------

/// A budget that all connections of a front share. One rule applies to every such budget:
///
/// - As long as more than `kept` is free, a connection may take as much as it asks for.
/// - When less is free, a connection may hold one [`SHARE_DIVISOR`]th of the free part that is not
///   reserved: the more connections compete, the less each gets.
/// - A connection may always hold `reserved`, whatever the others hold: this much is reserved for
///   each.
#[derive(Debug, Clone, Copy)]
pub struct SharedBudget {
    /// The whole budget.
    pub total: usize,
    /// The last part of `total`, which connections that already hold much cannot use.
    pub kept: usize,
    /// The part reserved for each connection.
    pub reserved: usize,
}

/// The divisor of the free budget in the rule of [`SharedBudget`].
pub const SHARE_DIVISOR: usize = 16;

impl SharedBudget {
    const fn checked(self) -> SharedBudget {
        assert!(self.reserved * CONNECTIONS_PER_FRONT < self.kept && self.kept < self.total);
        self
    }

    /// Returns how much more a connection may take if it holds `held` and all connections together
    /// hold `used`.
    pub fn budget(&self, used: usize, held: usize) -> usize {
        let free = self.total.saturating_sub(used);
        let set_aside = self.reserved * CONNECTIONS_PER_FRONT;
        let part = free.saturating_sub(set_aside) / SHARE_DIVISOR;
        let more = part.max(self.reserved).saturating_sub(held);
        more.max(free.saturating_sub(self.kept))
    }
}

// --- Requests -----------------------------------------------------------------------------

/// Default of `--max-request-bytes`: the largest request body, as in etcd.
pub const REQUEST_BYTES_DEFAULT: usize = 1536 * KIB;
/// The largest value that `--max-request-bytes` accepts. A write is also limited by
/// [`COMMAND_BYTES_MAX`], which is slightly less.
pub const REQUEST_BYTES_CEILING: usize = 16 * MIB;
/// Allowance for the parts of a request other than keys and values.
pub const REQUEST_OVERHEAD_BYTES: usize = 512 * KIB;
/// Default of `--max-txn-ops`. The limit applies separately to the compares of a transaction and to
/// the operations of each branch.
pub const TXN_OPS_DEFAULT: usize = 128;
/// Limit on all compares and operations of a transaction together, including both branches and
/// nested transactions. The limit is three times `--max-txn-ops` if that is more.
pub const TXN_OPS_TOTAL: usize = 4_096;
/// Returns how long a request may wait, as in etcd; the default is 7 s. After that, the client
/// receives a timeout, and the outcome is unknown.
pub const fn request_limit_ns(election_ns: u64) -> u64 {
    5_000_000_000 + 2 * election_ns
}

/// The maximum number of fronts of a server.
pub const FRONTS_MAX: u16 = 128;

// --- Leases -------------------------------------------------------------------------------

/// The remaining time of a lease is written to the Raft log at intervals of half its TTL, but of at
/// least this many and at most [`LEASE_STEP_MAX_S`] seconds. A restart therefore extends a lease by
/// little more than one interval. Leases with a TTL up to this minimum start again with their full
/// TTL.
pub const LEASE_STEP_MIN_S: i64 = 60;
/// The longest interval, in seconds, at which the remaining time of a lease is written to the Raft
/// log.
pub const LEASE_STEP_MAX_S: i64 = 300;
/// If the replica's loop was stalled for this long, renewals may be waiting in sockets, so no lease
/// expires for [`LEASE_HOLD_MS`].
pub const LEASE_STALL_MS: u64 = 250;
/// No lease expires for this long after a stall.
pub const LEASE_HOLD_MS: u64 = 500;
/// For this long after [`LEASE_HOLD_MS`] has passed, further stalls are ignored: a loop that stalls
/// again and again must not keep leases alive.
pub const LEASE_HOLD_PAUSE_MS: u64 = 2_000;
/// Lease timers checked in one turn.
pub const LEASE_TIMERS_PER_TURN: usize = 4_096;
/// Leases that expire together. The next ones expire when these are deleted.
pub const LEASES_EXPIRING_MAX: usize = 64;
/// Keys of the leases that expire together; a single lease may exceed the limit. Up to this number,
/// keys are deleted without a check for disk space: the applier pauses while less than
/// [`RESERVE_KEPT`] of the reserve is left.
pub const LEASE_KEYS_PER_GROUP: u64 = 1_024;
/// If there is no space to delete the keys of an expired lease, the leader tries again after this
/// time.
pub const EXPIRY_RETRY_MS: u64 = 10_000;
/// Leases whose remaining time is written to the Raft log in one turn.
pub const LEASE_WRITES_PER_TURN: usize = 512;
/// If a message to another member contains this many replies to lease requests, further ones are
/// sent in another message.
pub const LEASE_REPLIES_PER_MESSAGE: usize = 65_536;

// --- Locks and elections ------------------------------------------------------------------

/// Open calls of the lock and election services, including those whose client has left and whose
/// key is not yet deleted. Further calls are refused.
pub const LOCK_CALLS: SharedBudget = CALLS;
/// Steps of lock and election calls that a front runs in one turn. The connections share them
/// evenly.
pub const LOCK_STEPS_PER_TURN: usize = 128;
/// Bytes of keys that a front caches for one lock or election, sorted by age; beyond this it keeps
/// only the oldest keys.
pub const KEYS_BY_AGE_BYTES: usize = 4 * MIB;
/// How long a front caches the keys of a lock or election after their last use.
pub const KEYS_BY_AGE_MS: u64 = 10_000;

// --- Connections --------------------------------------------------------------------------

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
pub const REQUESTS: SharedBudget = CALLS;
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
/// Bytes of unanswered requests, each held for [`request_limit_ns`] at most. Further requests are
/// refused.
pub const REQUEST_BYTES: SharedBudget = SharedBudget {
    total: 256 * MIB,
    kept: 160 * MIB,
    reserved: 4 * KIB,
}
.checked();
/// Bytes of calls that last as long as their clients choose: locks, elections, and calls whose
/// responses are sent in pieces. Further calls are refused.
pub const LONG_CALL_BYTES: SharedBudget = SharedBudget {
    total: 160 * MIB,
    kept: 80 * MIB,
    reserved: 4 * KIB,
}
.checked();
/// Bytes of unanswered requests of one connection; at this limit the front stops reading from it.
pub const REQUEST_BYTES_PER_CONNECTION: usize = 16 * MIB;
/// Concurrent streams of one HTTP/2 connection; further streams wait.
pub const STREAMS_PER_CONNECTION: u32 = 4_096;
/// Calls that the client of an HTTP/2 connection may cancel before the server has accepted them.
/// With more, the connection is closed. The limit is this high because many calls arrive together
/// with their cancellation after a pause of the server.
pub const CANCELLED_CALLS_PER_CONNECTION: usize = 1_024;
/// How long the server waits for the end of an HTTP/2 stream whose only message has arrived. After
/// that, it resets the stream once the call is answered.
pub const STREAM_END_MS: u64 = 1_000;
/// Streams of a closed HTTP/2 connection that are freed before other connections get their turn.
pub const CALLS_FREED_PER_TURN: usize = 256;
/// Largest size of one request's HTTP/2 headers.
pub const HEADER_BYTES_MAX: u32 = 16 * KIB as u32;
/// Unparsed request bytes buffered for one HTTP/1.1 connection, and so the largest request head.
pub const HTTP_BUFFER_BYTES: usize = 32 * KIB;
/// JSON up to this size is converted by the worker itself; larger JSON by a helper thread.
pub const JSON_BYTES_INLINE: usize = 64 * KIB;
/// A compressed gRPC message up to this size is decompressed by the worker itself; a longer one by
/// a helper thread. The slowest messages take about a microsecond for each compressed byte.
pub const GZIP_BYTES_INLINE: usize = KIB;
/// Compressed bytes that count as one more request in [`TURN_COST`] if the worker decompresses
/// them.
pub const GZIP_BYTES_PER_COST: usize = 8;
/// Compressed messages of one connection that wait for the helper thread; at this limit no more
/// messages are read from the connection.
pub const COMPRESSED_MESSAGES_WAITING: usize = 4;
/// The largest stream message through the JSON gateway, and the largest compressed message. The
/// limit does not depend on `--max-request-bytes`, because such a message is decoded in one go.
pub const WHOLE_MESSAGE_BYTES_MAX: usize = REQUEST_BYTES_DEFAULT + REQUEST_OVERHEAD_BYTES;
/// Flow-control window of one HTTP/2 stream: what a client may send before the server has read it.
pub const STREAM_WINDOW_BYTES: u32 = MIB as u32;
/// Flow-control window of a whole HTTP/2 connection.
pub const CONNECTION_WINDOW_BYTES: u32 = 4 * MIB as u32;
/// Memory, in bytes, that received small DATA frames of one HTTP/2 connection may take in addition
/// to their data. If they take more, the connection is closed; see `data_frame_budget` of [`h2`].
pub const SMALL_FRAMES_BUDGET: usize = 16 * MIB;
/// Bytes that one HTTP/2 stream hands to the codec at a time.
pub const STREAM_SEND_BYTES: usize = 256 * KIB;
/// Bytes waiting for one HTTP/2 connection's socket; at this limit no more responses are passed to
/// the codec.
pub const SOCKET_OUTPUT_BYTES: usize = 256 * KIB;
/// Like [`SOCKET_OUTPUT_BYTES`], for responses larger than a frame: while this many bytes wait for
/// the socket, large responses stay with their streams, so that small responses and events are not
/// queued after them.
pub const SOCKET_LARGE_BYTES: usize = 128 * KIB;
/// A range response longer than this is sent in pieces of about this size if the protocol allows
/// it.
pub const CHUNK_BYTES: usize = 128 * KIB;
/// Tree entries that one slice of a long response reads.
pub const SLICE_ENTRIES: usize = 1_024;
/// Bytes of keys and values that one slice of a long response reads.
pub const SLICE_BYTES: usize = MIB;
/// Slices of long responses that a front processes in one turn, not counting those that begin
/// because a client has read the previous piece.
pub const STREAM_SLICES_PER_TURN: usize = 2;
/// Responses of one native connection that are built in slices in separate buffers. At this limit
/// no more of its requests are served until one is complete.
pub const BUFFERED_RESPONSES_PER_CONNECTION: usize = 4;
/// Bytes read from one connection in one turn.
pub const READ_BYTES_PER_TURN: usize = 64 * KIB;
/// HTTP/2 frames read from one connection in one turn; a frame that starts a call counts as two.
pub const FRAMES_PER_TURN: usize = 256;
/// An HTTP/2 connection that has more work than fits in a turn waits in a queue. This many
/// connections of the queue continue in each turn.
pub const BUSY_CONNECTIONS_PER_TURN: usize = 4;
/// While a call is open, its message is kept for logging if it has at most this many bytes. Of a
/// longer message, only a short description is kept.
pub const LOGGED_MESSAGE_BYTES: usize = 512;
/// Open calls of etcd's API, streams included, from their first frame on. Further calls are
/// refused, because each call costs a few hundred bytes even when idle.
pub const CALLS: SharedBudget = SharedBudget {
    total: 262_144,
    kept: 196_608,
    reserved: 8,
}
.checked();
/// Bytes of unread responses of one connection; at this limit no more of its requests are served
/// until the client reads.
pub const OUTPUT_BYTES_PER_CONNECTION: usize = MIB;
/// Bytes of unread responses of one HTTP/2 connection. The limit is larger than
/// [`OUTPUT_BYTES_PER_CONNECTION`], because one stalled stream must not hold up the others.
pub const STREAMED_BYTES_PER_CONNECTION: usize = 64 * MIB;
/// With this many unread bytes, the long responses of an HTTP/2 connection wait until the client
/// reads. Short responses still fit.
pub const STREAM_PAUSE_BYTES: usize = STREAMED_BYTES_PER_CONNECTION / 2;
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
}
.checked();
/// The largest single response; a larger range must be read in pages.
pub const RESPONSE_BYTES_MAX: usize = 256 * MIB;
/// The approximate size of a page, if a native client reads a range in pages.
pub const RANGE_PAGE_BYTES: usize = MIB;
/// The largest response to a transaction: it is encoded in one go.
pub const TXN_RESPONSE_BYTES_MAX: usize = 32 * MIB;
/// Memory for one range that is not sorted by key: a few words per pair, and the values if they are
/// the sort key. A range that needs more is refused.
pub const SORTED_BYTES_MAX: usize = RESPONSE_BYTES_MAX;
/// Time limit from connecting to a complete preamble.
pub const PREAMBLE_DEADLINE_MS: u64 = 5_000;
/// Time limit from the first byte of a frame to its last.
pub const FRAME_DEADLINE_MS: u64 = 30_000;
/// A client that reads nothing for this long while responses wait is disconnected.
pub const STALLED_READER_DEADLINE_MS: u64 = 30_000;
/// How often the server checks whether a client whose socket accepts no more data is still reading.
pub const SLOW_READER_CHECK_MS: u64 = 5_000;
/// How long the server, after closing a connection, waits for the client to close it too.
pub const CLOSE_DEADLINE_MS: u64 = 2_000;
/// Bytes of partially received frames and messages. Beyond this, connections in the middle of a
/// large frame are closed, and calls in the middle of a large message are refused.
pub const INPUT_BYTES: SharedBudget = SharedBudget {
    total: 256 * MIB,
    kept: 112 * MIB,
    reserved: 4 * KIB,
}
.checked();
/// Work done for one connection before others get their turn, in requests; every 4 KiB of request
/// or 256 bytes of response count as one more. In each turn, a front also does this much work for
/// reads that have waited for a barrier, for all connections together.
pub const TURN_COST: usize = 256;
/// Log lines that a front writes in one turn; further ones are dropped.
pub const NOTICES_PER_TURN: usize = 16;
/// Log lines about clients and slow requests that a worker writes in one second.
pub const NOTICES_PER_SECOND: u32 = 20;
/// The shortest time between two log lines of a front about damaged data.
pub const DAMAGE_NOTICE_MS: u64 = 1_000;
/// How often deadlines are checked.
pub const DEADLINE_SCAN_MS: u64 = 250;
/// The minimum time between two scans of an HTTP/2 connection for expired calls is this time
/// multiplied by the number of its open calls. The deadlines of a client with many calls are
/// therefore less precise.
pub const DEADLINE_SCAN_NS_PER_CALL: u64 = 16_000;
/// The number of buffers that a front keeps for reuse.
pub const POOLED_BUFFERS: usize = 128;
/// The capacity of the largest buffer that a front keeps for reuse.
pub const POOLED_BUFFER_BYTES: usize = 64 * KIB;

// --- Watches ------------------------------------------------------------------------------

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
pub const WATCH_STREAMS_PER_FRONT: usize = CALLS.total;
/// Watch streams reserved for each connection, however many others have.
pub const WATCH_STREAMS_RESERVED: usize = 4;
/// Like [`WATCHES_SHARE`], for the watch streams of a connection.
pub const WATCH_STREAMS_SHARE: usize = 16;
/// Watch streams of one connection; further streams are refused.
pub const WATCH_STREAMS_PER_CONNECTION: usize = STREAMS_PER_CONNECTION as usize;
/// Events read in one turn for live watches, and the same number for lagging ones.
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
/// The maximum number of runs of sorted keys that are distinguished in a revision with very many
/// changes; see `watch/runs.rs`.
pub const WATCH_RUNS_MAX: usize = 1_024;
/// The fixed cost of a read for laggards, in events. The number of events read is added to it.
pub const WATCH_SCAN_COST: usize = 16;
/// Laggards of one stream that share a read.
pub const WATCH_LAGGARDS_PER_SCAN: usize = 128;
/// The maximum number of events of one revision that a watch can receive; a watch that matches more
/// is cancelled.
pub const WATCH_REVISION_EVENTS_MAX: usize = 1 << 20;
/// With this many unread bytes, the watches of a connection pause until the client reads.
pub const WATCH_OUTPUT_PER_CONNECTION: usize = 256 * KIB;
/// With this many bytes in stalled streams, all watches of a connection pause.
pub const WATCH_WAITING_PER_CONNECTION: usize = STREAMED_BYTES_PER_CONNECTION / 2;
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

// --- Members, log entries, and queues between cores ---------------------------------------

/// The maximum number of members of a cluster. More members would make writes slower, because every
/// write waits for a majority, and nine already survive the loss of four.
pub const MEMBERS_MAX: usize = 9;

/// Bytes of old entries that are read from the log at a time, for followers that are far behind.
pub const CATCH_UP_BYTES: usize = 8 * MIB;

/// Members compare their histories in parts of this many changes, and other state in parts of this
/// many entries.
pub const HISTORY_PART_EVENTS: usize = 256;
/// To compare its data with others, a member hashes at most one part in this time. This takes a few
/// percent of a core at most.
pub const HISTORY_PART_MS: u64 = 10;
/// If a member has not sent the hash of a part after this time, it is asked again.
pub const HISTORY_RETRY_MS: u64 = 500;
/// If a member has not sent the hash of a part after this time, it is left out of the comparison.
pub const HISTORY_PATIENCE_MS: u64 = 5_000;

/// The number of messages to another member that may wait to be sent. Further messages are dropped.
/// Consensus repeats its messages, but the clients of dropped writes receive an error. When a
/// member finds a new leader, it forwards all waiting writes at once: a message for each batch.
pub const PEER_QUEUE_MESSAGES: usize = 1 << 16;
/// The same limit as [`PEER_QUEUE_MESSAGES`], in bytes.
pub const PEER_QUEUE_BYTES: usize = 64 * MIB;
/// A connection for heartbeats is given up if sending makes no progress for this time.
pub const PEER_STALL_MS: u64 = 2_000;
/// The same for entries, which may fill the buffers of a slow network.
pub const PEER_DATA_STALL_MS: u64 = 5_000;
/// The same for a snapshot, whose receiver also waits for its disk.
pub const SNAPSHOT_STALL_MS: u64 = 30_000;
/// Snapshots that one member sends at a time.
pub const SNAPSHOT_TRANSFERS: usize = 2;

/// Default of `--catch-up-log-bytes`: if there are several voters, the log keeps this many bytes of
/// entries for members that are behind. See docs/decisions/old-entries.md.
pub const LOG_BYTES_KEPT: usize = 256 * MIB;
/// The files with these entries may be this many times as large as the entries, because each write
/// takes at least one block of a file.
pub const LOG_FILES_FACTOR: u64 = 4;
/// The same while a member receives a snapshot, and then catches up: it needs every entry since the
/// snapshot began, or yet another snapshot.
pub const LOG_FILES_FACTOR_SNAPSHOT: u64 = 64;
/// How long after the end of a snapshot that factor applies.
pub const SNAPSHOT_CATCH_UP_MS: u64 = 30 * 60 * 1_000;
/// Requests to change the members that may wait on one member.
pub const MEMBER_CALLS: usize = 64;
/// After this many election timeouts without a leader, a member that seems to be cut off sends its
/// gRPC clients away. It is more than [`LEADERLESS_ELECTION_TIMEOUTS`], so they learn the reason first.
pub const CUT_OFF_ELECTION_TIMEOUTS: u64 = LEADERLESS_ELECTION_TIMEOUTS + 1;
/// It does so for this long after it has refused a write.
pub const CUT_OFF_MS: u64 = 60_000;

/// The longest body of a command: what fits in one write to the log, beside all headers. The body may
/// be longer than the gRPC request that it comes from: each small operation of a transaction takes
/// more bytes in the log. Only the member that proposes a command checks this limit, so members with
/// a lower one apply the command, too.
pub const COMMAND_BYTES_MAX: usize = 16 * MIB - 325;
/// Commands in one log entry. Entries are kept short because a turn applies whole entries.
pub const BATCH_COMMANDS_MAX: usize = 256;
/// Size at which a front starts another log entry. A longer command is an entry of its own.
pub const BATCH_BYTES_MAX: usize = 64 * KIB;
/// A part of a backlog has at least this many commands, unless it reaches [`TURN_BYTES`]. Each
/// transaction of the tree copies the upper pages, which would cost too much for fewer commands.
pub const TURN_COMMANDS_MIN: usize = 48;
/// Bytes of entries applied in one turn; the last entry may exceed the limit.
pub const TURN_BYTES: usize = 4 * MIB;
/// Commands applied in one transaction of the tree; the entry that reaches this number is still
/// applied completely.
pub const APPLY_COMMANDS_MAX: usize = 16_384;
/// Bytes of entries after which the applier starts another transaction of the tree.
pub const APPLY_BYTES_MAX: usize = 8 * MIB;
/// Keys that commands delete in one turn, or other work that takes as long, such as copying long
/// values. The rest continues in the next turn.
pub const APPLY_STEPS_PER_TURN: u64 = 4_096;
/// Keys that one command may delete while the disk is full. In this state each command is tried in
/// one go before it enters the log, to see whether its changes fit on the disk. A command that
/// deletes more keys is refused; the client can split it.
pub const TRIAL_STEPS: u64 = 16 * APPLY_STEPS_PER_TURN;
/// Bytes of pairs in write responses on their way from the replica to one front. If a response does
/// not fit, the client gets an error instead, although the write has been applied.
pub const RESPONSE_BYTES_IN_TRANSIT: usize = 320 * MIB;
/// The part of [`RESPONSE_BYTES_IN_TRANSIT`] that responses larger than [`RESPONSE_BYTES_SMALL`] cannot
/// use.
pub const RESPONSE_BYTES_KEPT: usize = 32 * MIB;
/// The largest response that may use [`RESPONSE_BYTES_KEPT`].
pub const RESPONSE_BYTES_SMALL: usize = 64 * KIB;
/// A front reports to the replica how many response bytes it has received, each time they reach
/// this amount.
pub const RESPONSE_BYTES_REPORTED: usize = MIB;
/// Messages in a queue between two cores. At this limit senders hold back further messages, except
/// replies.
pub const QUEUE_MESSAGES: usize = 4_096;
/// Bytes of writes queued for the replica, besides those in flight. At this limit the fronts hold
/// back further writes.
pub const QUEUE_BYTES: usize = 64 * MIB;
/// Writes that the replica has accepted and not yet applied; further writes are refused.
pub const COMMANDS_IN_FLIGHT: usize = 1 << 20;
/// Like [`COMMANDS_IN_FLIGHT`], in bytes.
pub const COMMAND_BYTES_IN_FLIGHT: usize = 64 * MIB;
/// Read barriers that wait for the quorum; further reads that need one are refused.
pub const READ_BARRIERS: usize = 1 << 16;
/// Replies in a queue between two cores: each command in flight, and each other request, may need a
/// message of its own for the reply.
pub const QUEUE_REPLIES: usize = 2 * COMMANDS_IN_FLIGHT;
/// Appends that are not yet durable. At this limit the replica collects writes for the next
/// append.
pub const LOG_QUEUE_REQUESTS: usize = 1_024;
/// Messages queued for the main thread: a few from each worker.
pub const QUEUE_EVENTS: usize = 4 * FRONTS_MAX as usize;
/// Lines of the server's log that wait to be written; further lines are dropped.
pub const LINES_WAITING: usize = 1_024;

// --- Time ---------------------------------------------------------------------------------

/// Default of `--heartbeat-interval`, the length of one Raft tick.
pub const HEARTBEAT_MS_DEFAULT: u64 = 100;
/// Default of `--election-timeout`.
pub const ELECTION_MS_DEFAULT: u64 = 1_000;
/// After this many election timeouts without a leader, the server ends the streams that require a
/// leader, as in etcd, and refuses the requests that wait for one.
pub const LEADERLESS_ELECTION_TIMEOUTS: u64 = 3;
/// The largest `--election-timeout`, as in etcd.
pub const ELECTION_MS_CEILING: u64 = 50_000;
/// Interval of the clock ticks that every worker receives.
pub const TICK_MS: u64 = 25;
/// How long an executor runs ready tasks before it polls its sockets and the messages of other
/// threads. While one client keeps the executor busy, every message of another client waits this
/// long. A response of a few hundred kilobytes waits about ten times, because its client has to
/// reopen its flow-control window again and again.
pub const PREEMPT_US: u64 = 2_000;
/// Scheduler time slice of the threads that handle writes: the kernel's shortest, so that they run
/// soon after they wake.
pub const SLICE_NS: u64 = 100_000;
/// The same for workers. When a thread wakes, the kernel runs it at once if its slice is shorter
/// than that of the running thread. So the log's write begins before the worker's turn has ended.
pub const WORKER_SLICE_NS: u64 = 2 * SLICE_NS;
/// After this many single writes of one client in a row, with no other request in between, a worker
/// stays awake while the log writes.
pub const LONE_APPENDS: u32 = 32;
/// The longest that the worker then waits for the log. It serves no socket meanwhile.
pub const LONE_WAIT_US: u64 = 500;
/// A tick that is later than this is logged.
pub const LATE_TICK_MS: u64 = 500;
/// After this long without work, the log records on disk that its newest write was durable, so that
/// later damage to it is recognized. The record takes as much space as a small write, so it is
/// written only after a pause.
pub const LOG_QUIET_MS: u64 = 100;
/// How often the log retries while the disk is full.
pub const LOG_RETRY_MS: u64 = 100;
/// Clients that connect during the start wait at most this long until the server is ready, as in
/// etcd. After that, the server accepts them, but can serve only requests that need no leader.
pub const START_CLIENTS_MS: u64 = 5_000;
/// How long clients may take to read their last responses when the server stops.
pub const STOP_CLIENTS_MS: u64 = 5_000;
/// How long a server that stops waits for requests that are on their way: until gRPC clients have
/// confirmed that they send no more, and native clients without the notice *going away* are quiet.
pub const STOP_CALLS_MS: u64 = 1_000;
/// A native client is quiet if it has sent and received nothing for this long.
pub const STOP_QUIET_MS: u64 = 50;
/// After a signal has begun a graceful stop, further signals are ignored for this long: `timeout`
/// and service managers send one signal to the process and another to its process group.
pub const STOP_REPEAT_MS: u64 = 2_000;
/// How long a graceful stop may take before the process exits anyway.
pub const STOP_DEADLINE_MS: u64 = 30_000;

// --- Storage ------------------------------------------------------------------------------

/// Bytes of unflushed pages at which a checkpoint begins.
pub const UNFLUSHED_BYTES_CHECKPOINT: u64 = 32 * MIB as u64;
/// Bytes of unflushed pages at which the applier waits for a running checkpoint.
pub const UNFLUSHED_BYTES_PAUSE: u64 = 112 * MIB as u64;
/// Bytes of unflushed pages above which a transaction writes its own pages to the file.
pub const UNFLUSHED_BYTES_MAX: u64 = 192 * MIB as u64;
/// Bytes of pages that the purge of compacted history may change between the starts of two
/// checkpoints. Up to twice this amount is in memory at a time.
pub const PURGE_BYTES_PER_CHECKPOINT: u64 = 24 * MIB as u64;
/// Minimum time between a checkpoint and the next one made for the purge. Together with
/// [`PURGE_BYTES_PER_CHECKPOINT`] this sets the purge's write rate.
pub const PURGE_CHECKPOINT_MS: u64 = 400;
/// The space that a compaction frees is kept for new writes for at most this long: twice the time
/// between the compactions of Kubernetes.
pub const FREED_SPACE_KEPT_MS: u64 = 600_000;
/// The most space that is kept in this way.
pub const FREED_SPACE_BYTES_MAX: u64 = 1 << 30;
/// That space is returned to the file system if nothing is written for this long.
pub const FREED_SPACE_IDLE_MS: u64 = 3_000;
/// The time between two slices of the purge while clients write.
pub const PURGE_SLICE_US: u64 = 500;
/// While clients write, a slice of the purge hashes, reads or removes this many events, plus three
/// for each revision written since the last slice.
pub const PURGE_SLICE_EVENTS: usize = 192;
/// Clients that have written nothing for this time count as idle: the purge runs at full speed.
pub const PURGE_IDLE_MS: u64 = 100;
/// After a long turn, the purge makes up for at most this many intervals of [`PURGE_SLICE_US`].
pub const PURGE_SLICES_LATE: u64 = 4;
/// Reserved disk space, so that checkpoints still work when the disk is full.
pub const TREE_RESERVE_BYTES: u64 = 192 * MIB as u64;
/// The part of [`TREE_RESERVE_BYTES`] that deletes leave for compaction; see [`PURGE_PAGES_MAX`].
pub const RESERVE_KEPT: u64 = 64 * MIB as u64;
/// Pages that the purge of one event may change. The purge removes up to three tree entries: an
/// older event of the key, a delete, and the key. Each removal copies a path down a tree: at most
/// six pages, the seven neighbours with which a leaf is packed, and for each branch one neighbour
/// with which it merges. The removal of an event may also move the long values of its two
/// neighbours, of four pages each.
pub const PURGE_PAGES_MAX: u64 = 3 * (6 + 7 + 5) + 2 * 4;
/// Events that the purge hashes, reads or removes in one transaction.
pub const PURGE_EVENTS_PER_TURN: usize = 256;
/// The most bytes by which the tree grows for each byte of a command: a key of 513 bytes takes a
/// page of 4 KiB of its own, besides its event.
pub const GROWTH_MAX: u64 = 9;
/// Read rate, in bytes per second, at which the tree is loaded into memory after the start. Without
/// this limit, the reads would delay the syncs of the log by up to a tenth of a second.
pub const WARM_UP_BYTES_PER_SECOND: u64 = 256 * MIB as u64;
/// Duration of one pass of the scrub thread, which reads the whole tree to find damage.
pub const SCRUB_PASS_MS: u64 = 24 * 3_600_000;
/// The cost of a write against the quota in addition to its bytes, as in etcd.
pub const QUOTA_COST_PER_WRITE: u64 = 256;
/// The quota if `--quota-backend-bytes` is 0, which is the flag's default; see
/// docs/decisions/quota.md.
pub const QUOTA_BYTES_DEFAULT: u64 = 64 << 30;
/// The largest quota. The tree's file is larger than the data it holds, and cannot exceed one
/// tebibyte, because page addresses end there.
pub const QUOTA_BYTES_CEILING: u64 = 512 << 30;
/// An alarm that was proposed and not raised is proposed again after this time.
pub const ALARM_RETRY_MS: u64 = 1_000;

// The applier pauses at `UNFLUSHED_BYTES_PAUSE`, but the pages of one turn may be added to that. If
// it then reached `UNFLUSHED_BYTES_MAX`, every transaction would write its own pages, on the
// replica's core, while a checkpoint is running.
const _: () = assert!(UNFLUSHED_BYTES_PAUSE + 16 * TURN_BYTES as u64 <= UNFLUSHED_BYTES_MAX);
const _: () = assert!(UNFLUSHED_BYTES_CHECKPOINT < UNFLUSHED_BYTES_PAUSE);
// The purge may begin when only this part of the reserve is left, so one turn of the purge must fit
// in it.
const _: () = assert!(PURGE_EVENTS_PER_TURN as u64 * PURGE_PAGES_MAX * 4096 <= RESERVE_KEPT);
const _: () = assert!(2 * RESERVE_KEPT < TREE_RESERVE_BYTES);
// Leases with at most `LEASE_KEYS_PER_GROUP` keys expire without a check for disk space. That leaves
// most of `RESERVE_KEPT` for compaction, even if it creates four pages for each key.
const _: () = assert!(4 * LEASE_KEYS_PER_GROUP * 4 * 4096 <= RESERVE_KEPT);
// The purge leaves clients most of the memory for changed pages.
const _: () = assert!(4 * PURGE_BYTES_PER_CHECKPOINT < UNFLUSHED_BYTES_PAUSE);
// A checkpoint may have to write every page that is in memory. With a smaller reserve, checkpoints
// on a full disk could fail again and again, and no compaction could ever free space.
const _: () = assert!(UNFLUSHED_BYTES_MAX <= TREE_RESERVE_BYTES);

// A single connection may have its maximum number of requests in flight while others are idle: they
// fit in the part of each budget that is open to every connection.
const _: () = assert!(REQUESTS_PER_CONNECTION <= REQUESTS.total - REQUESTS.kept);
const _: () = assert!(STREAMS_PER_CONNECTION as usize <= CALLS.total - CALLS.kept);
const _: () = assert!(REQUEST_BYTES_PER_CONNECTION <= REQUEST_BYTES.total - REQUEST_BYTES.kept);
// The longest request fits in the part of [`REQUEST_BYTES`] that is open to every connection. As
// JSON it takes up to twice as many bytes.
const LONGEST: usize = REQUEST_BYTES_CEILING + REQUEST_OVERHEAD_BYTES;
const _: () = assert!(LONGEST <= REQUEST_BYTES.total - REQUEST_BYTES.kept);
const _: () = assert!(LONGEST <= LONG_CALL_BYTES.total - LONG_CALL_BYTES.kept);
const _: () = assert!(2 * LONGEST <= INPUT_BYTES.total - INPUT_BYTES.kept);
// A request of the largest allowed size must be admitted, or it would wait for ever.
const _: () = assert!(COMMAND_BYTES_MAX < REQUEST_BYTES_PER_CONNECTION);
const _: () = assert!(COMMAND_BYTES_MAX < COMMAND_BYTES_IN_FLIGHT);
const _: () = assert!(STREAMED_BYTES_PER_CONNECTION * 8 <= OUTPUT_BYTES_PER_FRONT);
// One response fits in the front's budget, so a lone client is never refused for size alone.
const _: () = assert!(RESPONSE_BYTES_MAX < OUTPUT_BYTES_PER_FRONT - OUTPUT_BYTES_KEPT);
// A response of the largest allowed size must fit, or it could never be delivered.
const _: () = assert!(
    RESPONSE_BYTES_IN_TRANSIT - RESPONSE_BYTES_KEPT - RESPONSE_BYTES_REPORTED >= RESPONSE_BYTES_MAX
);
// A queue between two cores has room for a reply to each command in flight. What is left suffices
// for all other replies, and for the messages that a front may send beyond the limit.
const _: () = assert!(
    READ_BARRIERS + QUEUE_MESSAGES + LOG_QUEUE_REQUESTS + 16 * FRONTS_MAX as usize
        <= QUEUE_REPLIES - COMMANDS_IN_FLIGHT
);
// A scan may notice an expired deadline up to one interval late, which must stay small compared
// with the shortest deadline.
const _: () = assert!(DEADLINE_SCAN_MS * 4 <= PREAMBLE_DEADLINE_MS);

#[cfg(test)]
mod tests;
