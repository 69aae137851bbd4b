//! Consensus: the `raft` crate behind a narrow interface.
//!
//! Only [`RaftCore`] calls the crate, and it follows the crate's rules on order and durability.
//! Comments state each rule where it applies. [`tail`] is the in-memory end of the log that the
//! crate reads. [`message_check`] checks messages from other members, because the crate trusts its
//! peers. [`lineage`] tells logs apart that the crate would take for equal. This module uses no sockets or clocks, and files only to open a log and to write its first entry.

mod config;
mod core;
mod entry;
mod internals;
mod message_codec;
mod older;
mod outcome;
mod read_quorum;
mod recovered_log;
mod replay;
mod start_error;
mod unapplied;

pub mod confchange;
pub mod lineage;
pub mod message_check;
pub mod tail;

pub use self::confchange::MemberChange;
pub use self::config::{InitialState, RaftCoreConfig};
pub use self::core::RaftCore;
pub use self::entry::{AppendRequest, EntryId, LogEntry};
pub use self::message_check::{PeerError, RaftMessage};
pub use self::outcome::{Committed, CommittedData, ProposeError, RaftOutput, ReadConfirmed};
pub use self::recovered_log::{RecoveredLog, bootstrap_log};
pub use self::replay::ReplayFailed;
pub use self::start_error::StartError;
pub use self::unapplied::Unapplied;

#[cfg(test)]
mod tests;
