//! The reasons for which the replica stops its process.

use quoin_protocol::wire::Malformed;
use quoin_state::command::CommandError;
use std::fmt;

/// Why the member cannot continue.
#[derive(Debug)]
pub enum Fatal {
    /// The store failed or is damaged.
    Store(quoin_state::apply::Failure),
    /// A committed entry cannot be decoded.
    Entry {
        /// The index of the entry.
        index: u64,
        /// The reason why the batch is invalid.
        error: CommandError,
    },
    /// A committed command cannot be decoded.
    Command {
        /// The log index of the entry that contains the command.
        index: u64,
        /// The position of the command within the entry.
        at: usize,
        /// The reason why the command is invalid.
        error: Malformed,
    },
    /// The log has not returned a committed entry for the replay.
    Replay {
        /// The index of the entry.
        index: u64,
    },
    /// This member has acknowledged entries that its log no longer contains.
    EntriesLost {
        /// The index up to which the cluster has committed them.
        commit: u64,
        /// The last index of the log.
        last: u64,
    },
    /// The comparison at the start has found that this member's data is wrong.
    DataDiffers,
    /// The comparison at the start has found a difference, and no majority shows whose data is
    /// wrong.
    DataDisputed,
}

impl Fatal {
    /// Returns whether this member must never vote again with its log.
    pub fn needs_fence(&self) -> bool {
        matches!(self, Fatal::EntriesLost { .. })
    }

    /// Returns whether the store is damaged, so that a snapshot from another member would help.
    pub fn is_damage(&self) -> bool {
        matches!(self, Fatal::Store(failure) if failure.is_damage())
    }
}

impl fmt::Display for Fatal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fatal::Store(failure) => failure.fmt(f),
            Fatal::Entry { index, error } => {
                write!(f, "committed entry {index} cannot be read: {error}")
            }
            Fatal::Command { index, at, error } => {
                write!(
                    f,
                    "command {at} of committed entry {index} cannot be read: {error}"
                )
            }
            Fatal::Replay { index } => write!(
                f,
                "committed entry {index} cannot be read from the log again, although it was intact \
                 at the start (quoin explain 'The data is damaged')"
            ),
            Fatal::EntriesLost { commit, last } => write!(
                f,
                "its log ends at entry {last}, although it has acknowledged all entries up to \
                 {commit}: the data directory was replaced by an older copy, or the disk has lost \
                 writes (quoin explain 'A member has lost its data')"
            ),
            Fatal::DataDiffers => f.write_str(
                "its data differs from that of most members \
                 (quoin explain 'The data of a member differs')",
            ),
            Fatal::DataDisputed => f.write_str(
                "its data differs from that of another member, and no majority has the same data \
                 (quoin explain 'The data of a member differs')",
            ),
        }
    }
}

impl std::error::Error for Fatal {}
