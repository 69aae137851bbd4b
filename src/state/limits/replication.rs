//! Limits on members, log entries, and the queues between cores.

use super::{KIB, MIB};

/// The maximum number of members of a cluster. More members would make writes slower, because every
/// write waits for a majority, and nine already survive the loss of four.
pub const MEMBERS_MAX: usize = 9;

/// Bytes of committed entries that stay in memory: applied ones for followers, and at a start the newest of those
/// that have to be applied again.
pub const LOG_TAIL_BYTES: usize = 8 * MIB;
/// The appends that a leader sends to a follower before it waits for an acknowledgment.
pub const APPENDS_IN_FLIGHT: usize = 256;
/// It also waits when they have this many bytes, which is more than the buffers of TCP hold by default.
pub const APPEND_BYTES_IN_FLIGHT: usize = 6 * MIB;

/// The number of messages to another member that may wait to be sent. Further messages are dropped.
/// Consensus repeats its messages, but the clients of dropped writes receive an error. When a
/// member finds a new leader, it forwards all waiting writes at once: a message for each batch.
pub const PEER_QUEUE_MESSAGES: usize = 1 << 16;
/// The same limit as [`PEER_QUEUE_MESSAGES`], in bytes.
pub const PEER_QUEUE_BYTES: usize = 64 * MIB;

/// Default of `--catch-up-log-bytes`: if there are several voters, the log keeps this many bytes of
/// entries for members that are behind. See docs/internals/decisions/log.md.
pub const LOG_BYTES_KEPT: usize = 256 * MIB;
/// The files with these entries may be this many times as large as the entries, because each write
/// takes at least one block of a file.
pub const LOG_FILES_FACTOR: u64 = 4;
/// Requests to change the members that may wait on one member.
pub const MEMBER_CALLS: usize = 64;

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
