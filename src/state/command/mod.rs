//! The data of a log entry: a batch of commands from one front.
//!
//! All integers are little-endian. A batch starts with a header of 32 bytes:
//!
//! ```text
//! offset  size  field
//!      0     1  version      1
//!      1     1  flags        0
//!      2     2  front        number of the front on its member
//!      4     4  count        number of commands, at least 1
//!      8     8  member       id of the member whose front built the batch
//!     16     8  boot         random number of the process, unique among all incarnations of the member
//!     24     8  sequence     increases with each batch of that front in that incarnation
//! ```
//!
//! The header is followed by `count` commands without gaps, and nothing after the last:
//!
//! ```text
//! offset  size  field
//!      0     4  length       of the body, at most MAX_BODY
//!      4     1  kind         see CommandKind; plus 0x80 if an envelope with its length precedes the body
//!      5     8  waiter       the front's id of the waiter for the response
//!     13     .  body         the archive of the request; in some kinds, long values are compressed
//! ```
//!
//! (member, boot, front, sequence) identifies a batch, and together with the waiter a command. An
//! applied command is matched with the waiting request by these ids, never by its log index. An
//! entry without data is not a batch: it is the first entry of a leader's term.

mod batch;
mod builder;
mod compression;
#[cfg(test)]
mod envelope_tests;
mod format;

pub use self::batch::{Batch, Command, CommandError, Commands, fuzz_batch};
pub use self::builder::{BatchBuilder, BatchFull, EncodedBatch, envelope_bytes};
pub use self::compression::CompressedPuts;
pub use self::format::{
    BATCH_HEADER, BatchId, COMMAND_HEADER, CommandKind, INTERNAL_FRONT, Incarnation, MAX_BODY,
    TxnBound, VERSION,
};
