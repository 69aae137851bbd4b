//! The sizes of the server's budgets, queues and turns, and its time limits, as far as several modules use them.
//! Limits that decide the result of a logged command must never change, and are in
//! `src/state/apply/replicated_limits.rs`. Where one limit depends on another, an assertion checks that at compile time.
//!
//! The budgets are those of a server with plenty of memory; [`MemoryPlan`] lowers them for others.

mod audit;
mod auth;
mod connections;
mod flow;
mod http2;
mod loading;
mod memory;
mod replication;
mod requests;
mod shared;
mod storage;
mod time;
mod watches;

pub use audit::*;
pub use auth::*;
pub use connections::*;
pub use flow::*;
pub use http2::*;
pub use loading::*;
pub use memory::*;
pub use replication::*;
pub use requests::*;
pub use shared::*;
pub use storage::*;
pub use time::*;
pub use watches::*;

/// One binary kilobyte.
pub const KIB: usize = 1024;
/// One binary megabyte.
pub const MIB: usize = 1024 * KIB;

// A single connection may have its maximum number of requests in flight while others are idle: they
// fit in the part of each budget that is open to every connection.
const _: () = assert!(REQUESTS_PER_CONNECTION <= REQUESTS.total - REQUESTS.kept);
const _: () = assert!(2 * WRITES_RESERVED <= REQUESTS_PER_CONNECTION / 2);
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
// A queue between two cores has space for a reply to each command in flight. What is left suffices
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
