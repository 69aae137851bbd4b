//! Limits by which a front slows clients down instead of refusing their requests.

use super::connections::{REQUEST_BYTES, REQUESTS};
use super::replication::{COMMAND_BYTES_IN_FLIGHT, COMMANDS_IN_FLIGHT};
use super::{KIB, MIB};

/// Bytes of unanswered requests of all fronts of all members. At its part of this, a member lets
/// further requests wait. Each member may exceed its part by one request, so this is well below the
/// size at which the leader refuses writes.
pub const CLUSTER_WINDOW_BYTES: usize = COMMAND_BYTES_IN_FLIGHT / 2;
/// Bytes of unanswered requests that each connection may have even then, so that clients with large
/// writes do not delay the others. This ends when the member has exceeded its part by half.
pub const ORDINARY_REQUEST_BYTES: usize = 64 * KIB;
/// Bytes of requests that a front may admit before the other fronts learn of them.
pub const WINDOW_STEP_BYTES: usize = 16 * KIB;
/// Like [`CLUSTER_WINDOW_BYTES`], in requests.
pub const CLUSTER_WINDOW_REQUESTS: usize = COMMANDS_IN_FLIGHT / 2;
/// Unanswered requests of one front at which further ones wait.
pub const FRONT_WINDOW_REQUESTS: usize = REQUESTS.total - REQUESTS.kept;
/// The longest that a front holds back an accepted write in favour of watches or of other writers.
pub const WRITE_QUEUE_MS: u64 = 2_000;
/// Waiting connections that a front lets continue in one turn, for each reason to wait.
pub const WAITERS_PER_TURN: usize = 8;

/// Bytes of partially received messages that connections hold beyond their shares. Without them,
/// all connections could wait in the middle of a message. Beyond this, calls in the middle of a
/// message are refused, and connections in the middle of a frame are closed. Only an HTTP/2 connection with queued
/// messages may first borrow memory for responses.
pub const OVERDRAFT_BYTES: usize = 64 * MIB;
/// Connections that may read beyond their shares at the same time.
pub const OVERDRAFT_PERMITS: usize = 2;
/// After this time, a connection passes its permit on when it has completed a message.
pub const OVERDRAFT_PERMIT_MS: u64 = 1_000;
/// If no connection with a permit completes a message for this long, waiting would not help, and
/// what exceeds a share is refused.
pub const OVERDRAFT_STALL_MS: u64 = 5_000;
/// Partial input of a connection that needs no overdraft: the HTTP/2 codec takes only whole frames,
/// so one frame may exceed the reserved part.
pub const INPUT_SLACK_BYTES: usize = 20 * KIB;

/// Requests of a front that wait for memory for their responses; further reads that would have to are refused.
pub const PARKED_FOR_MEMORY: usize = REQUESTS.total / 2;
/// Reads of a native connection that wait for memory; at this limit the front stops reading from it.
pub const PARKED_FOR_MEMORY_PER_CONNECTION: usize = 64;

// Requests wait before the front would refuse them.
const _: () = assert!(2 * CLUSTER_WINDOW_BYTES <= REQUEST_BYTES.total - REQUEST_BYTES.kept);
