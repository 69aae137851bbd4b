//! The atomic operations: add, append and claim. docs/reference/protocol.md has the rules, and
//! docs/internals/decisions/atomic-operations.md the reasons.
//!
//! Each has two phases. `decide` reads the state before the transaction, and may refuse. `write` carries out the
//! decision, and refuses nothing. `run` does both for an operation that is a command of its own.

pub(super) mod add;
pub(super) mod append;
pub(super) mod claim;
mod claimed_keys;
mod cursors;
mod decisions;

pub use claimed_keys::ClaimedKeys;
pub use cursors::ClaimCursors;
pub(super) use decisions::Decisions;
