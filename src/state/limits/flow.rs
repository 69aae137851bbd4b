//! Limits by which a front slows clients down instead of refusing their requests.

use super::connections::REQUEST_BYTES;
use super::replication::COMMAND_BYTES_IN_FLIGHT;
use super::{KIB, MIB};

/// Bytes of unanswered requests of all fronts of all members. At its part of this, a member lets
/// further requests wait. Each member may exceed its part by one request, so this is well below the
/// size at which the leader refuses writes.
pub const CLUSTER_WINDOW_BYTES: usize = COMMAND_BYTES_IN_FLIGHT / 2;
/// Bytes of unanswered requests that each connection may have even then, so that clients with large
/// writes do not delay the others. This ends when the member has exceeded its part by half.
pub const ORDINARY_REQUEST_BYTES: usize = 64 * KIB;

/// Bytes of partially received messages that connections hold beyond their shares. Without them,
/// all connections could wait in the middle of a message. Beyond this, calls in the middle of a
/// message are refused, and connections in the middle of a frame are closed. Only an HTTP/2 connection with queued
/// messages may first borrow memory for responses.
pub const OVERDRAFT_BYTES: usize = 64 * MIB;
/// If no connection with a permit completes a message for this long, waiting would not help, and
/// what exceeds a share is refused.
pub const OVERDRAFT_STALL_MS: u64 = 5_000;
/// Partial input of a connection that needs no overdraft: the HTTP/2 codec takes only whole frames,
/// so one frame may exceed the reserved part.
pub const INPUT_SLACK_BYTES: usize = 20 * KIB;

// Requests wait before the front would refuse them.
const _: () = assert!(2 * CLUSTER_WINDOW_BYTES <= REQUEST_BYTES.total - REQUEST_BYTES.kept);
