//! Limits on members, log entries, and the queues between cores.

use super::requests::FRONTS_MAX;
use super::time::LEADERLESS_ELECTION_TIMEOUTS;
use super::{KIB, MIB};

/// The maximum number of members of a cluster. More members would make writes slower, because every
/// write waits for a majority, and nine already survive the loss of four.
pub const MEMBERS_MAX: usize = 9;

/// Bytes of committed entries that stay in memory: applied ones for followers, and at a start the newest of those
/// that have to be applied again.
pub const LOG_TAIL_BYTES: usize = 8 * MIB;
/// Bytes of older entries that are read from the log at a time, for the same two purposes.
pub const CATCH_UP_BYTES: usize = 4 * MIB;
/// The appends that a leader sends to a follower before it waits for an acknowledgment.
pub const APPENDS_IN_FLIGHT: usize = 256;
/// It also waits when they have this many bytes, which is more than the buffers of TCP hold by default.
pub const APPEND_BYTES_IN_FLIGHT: usize = 6 * MIB;

/// Members compare their histories in parts of this many changes, and other state in parts of this
/// many entries.
pub const HISTORY_PART_EVENTS: usize = 256;
/// To compare its data with others, a member hashes at most one part in this time. This takes a few
/// percent of a core at most.
pub const HISTORY_PART_MS: u64 = 10;
/// If a member has not sent the hash of a part after this time, it is asked again.
pub const HISTORY_RETRY_MS: u64 = 500;

/// The number of messages to another member that may wait to be sent. Further messages are dropped.
/// Consensus repeats its messages, but the clients of dropped writes receive an error. When a
/// member finds a new leader, it forwards all waiting writes at once: a message for each batch.
pub const PEER_QUEUE_MESSAGES: usize = 1 << 16;
/// The same limit as [`PEER_QUEUE_MESSAGES`], in bytes.
pub const PEER_QUEUE_BYTES: usize = 64 * MIB;
/// A lane has a receipt in each election timeout, but in no shorter time than this: TCP needs some
/// tenths of a second to repeat a lost packet.
pub const RECEIPT_INTERVAL_MS_FLOOR: u64 = 500;
/// And in no longer time than this, so that no proxy takes a connection for idle.
pub const RECEIPT_INTERVAL_MS_CEILING: u64 = 1_000;
/// A connection between members is given up if it is silent for this many election timeouts.
pub const SILENT_ELECTION_TIMEOUTS: u64 = 4;
/// A leader steps down after its entries have waited for silent lanes for this many election timeouts.
/// That leaves time to try new connections first.
pub const BLOCKED_ELECTION_TIMEOUTS: u64 = 3;
/// For this many election timeouts it then leads only if no other member wins an election.
pub const STEPPED_DOWN_ELECTION_TIMEOUTS: u64 = 60;
/// Snapshots that one member sends at a time.
pub const SNAPSHOT_TRANSFERS: usize = 2;

/// Default of `--catch-up-log-bytes`: if there are several voters, the log keeps this many bytes of
/// entries for members that are behind. See docs/internals/decisions/log.md.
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
/// The longest that a front holds a small batch of pipelined writes back, so that further ones join it.
pub const BATCH_HOLD_NS: u64 = 1_500_000;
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
pub const APPLY_STEPS_PER_TURN: u64 = 128;
/// Keys that one command may delete while the disk is full. In this state each command is tried in
/// one go before it enters the log, to see whether its changes fit on the disk. A command that
/// deletes more keys is refused; the client can split it.
pub const TRIAL_STEPS: u64 = 65_536;
/// Bytes of pairs in write responses on their way from the replica to one front. If a response does
/// not fit, the client gets an error instead, although the write has been applied.
pub const RESPONSE_BYTES_IN_TRANSIT: usize = 320 * MIB;
/// The part of [`RESPONSE_BYTES_IN_TRANSIT`] that responses larger than [`RESPONSE_BYTES_SMALL`] cannot
/// use.
pub const RESPONSE_BYTES_KEPT: usize = 32 * MIB;
/// Like [`RESPONSE_BYTES_IN_TRANSIT`], for the responses of one turn that nobody waits for: the writes came
/// through another member, or are replayed. Only the metrics read these responses.
pub const UNCLAIMED_RESPONSE_BYTES: usize = RESPONSE_BYTES_KEPT + 16 * MIB;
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
/// New links and connections that wait for the replica's worker; at this limit their threads wait.
pub const QUEUE_LINK_EVENTS: usize = 256;
/// Messages queued for the main thread: a few from each worker.
pub const QUEUE_EVENTS: usize = 4 * FRONTS_MAX as usize;
/// Lines of the server's log that wait to be written; further lines are dropped.
pub const LINES_WAITING: usize = 1_024;
/// The election timeouts for which a voter with a higher priority must be stable before the leader
/// hands over to it.
pub const STABLE_ELECTION_TIMEOUTS: u64 = 5;
/// How often that time doubles at most: once for each short term of the voter, or failed handover.
pub const STABLE_DOUBLINGS: u32 = 7;
/// After a member has led for this many election timeouts, its earlier failures no longer count.
pub const LONG_TERM_ELECTION_TIMEOUTS: u64 = 600;
