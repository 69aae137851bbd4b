//! The reasons why a member refuses to start.

use quoin_node_base::membership::ConfStateError;
use quoin_state::command::CommandError;
use std::fmt;

/// Why a member refuses to start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartError {
    /// The member id is 0.
    NoMember,
    /// A member that was part of the cluster has neither a log nor data.
    MissingData {
        /// The member's id.
        member: u64,
    },
    /// The log contains entries that are not consecutive.
    BrokenLog {
        /// The index of the entry that does not fit.
        index: u64,
        /// The index of the last entry that fits.
        after: u64,
    },
    /// This build cannot decode an entry.
    UnreadableEntry {
        /// The index of the entry.
        index: u64,
        /// The reason why the command is invalid.
        error: CommandError,
    },
    /// The log contains an entry of an unknown kind, or an invalid change of the membership.
    UnknownEntry {
        /// The index of the entry.
        index: u64,
        /// The kind of the entry.
        kind: u8,
    },
    /// The entries between the tree's state and the start of the log are missing.
    LogBeginsTooLate {
        /// The log's first index.
        first: u64,
        /// The last index in the tree.
        applied: u64,
    },
    /// The tree contains entries that the log does not.
    TreeAheadOfLog {
        /// The last index in the tree.
        applied: u64,
        /// The last index in the log.
        last: u64,
    },
    /// Tree and log do not belong together: they have different terms for the same entry.
    TermMismatch {
        /// The last index in the tree.
        index: u64,
        /// The term of the entry in the tree.
        tree: u64,
        /// The term of the entry in the log.
        log: u64,
    },
    /// The hard state marks an entry as committed that the log does not contain.
    CommitBeyondLog {
        /// The commit index.
        commit: u64,
        /// The last index in the log.
        last: u64,
    },
    /// The log contains an entry with a later term than the hard state.
    TermBehindLog {
        /// The term of the hard state.
        term: u64,
        /// The term of the last entry.
        last: u64,
    },
    /// The stored membership is invalid.
    ConfState(ConfStateError),
    /// The raft crate refused to start for another reason.
    Raft(String),
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StartError::NoMember => f.write_str("the member id is 0"),
            StartError::MissingData { member } => write!(
                f,
                "member {member:x} has been part of a cluster, but its log and data are gone; \
                 name its log with --wal-dir if that has a directory of its own, restore the data \
                 directory, or remove the member and add a new one"
            ),
            StartError::BrokenLog { index, after } => {
                write!(f, "the log is damaged: entry {index} follows entry {after}")
            }
            StartError::UnreadableEntry { index, error } => {
                write!(f, "entry {index} of the log cannot be read: {error}")
            }
            StartError::UnknownEntry { index, kind } => {
                write!(
                    f,
                    "entry {index} of the log cannot be read: it is of kind {kind}"
                )
            }
            StartError::LogBeginsTooLate { first, applied } => write!(
                f,
                "the log begins at entry {first}, but the data file ends at entry {applied}: \
                 entries between them are missing"
            ),
            StartError::TreeAheadOfLog { applied, last } => write!(
                f,
                "the data file contains entry {applied}, but the log ends at entry {last}"
            ),
            StartError::TermMismatch { index, tree, log } => write!(
                f,
                "log and data file do not belong together: entry {index} is of term {tree} in \
                 the data file and of term {log} in the log"
            ),
            StartError::CommitBeyondLog { commit, last } => write!(
                f,
                "the log says that entry {commit} is committed, but it ends at entry {last}"
            ),
            StartError::TermBehindLog { term, last } => write!(
                f,
                "the log holds an entry of term {last}, but its hard state is of term {term}"
            ),
            StartError::ConfState(error) => write!(f, "the stored membership: {error}"),
            StartError::Raft(what) => write!(f, "raft: {what}"),
        }
    }
}

impl std::error::Error for StartError {}
