//! The settings and the initial state of consensus, and the reasons why a member refuses to start.

use super::confchange::{ConfStateError, Membership, decode_change};
use super::entry::{EntryId, LogEntry};
use super::lineage::Lineage;
use super::recovered_log::RecoveredLog;
use quoin_state::command::{Batch, CommandError};
use raft::{Config, ReadOnlyOption};
use std::fmt;
use std::num::NonZeroU64;

/// The settings of consensus. Every size has a limit, unlike in the raft crate's defaults.
#[derive(Debug, Clone)]
pub struct RaftCoreConfig {
    /// This member's id; not 0.
    pub member: u64,
    /// A leader hands over to a healthy voter with a higher priority.
    pub priority: i32,
    /// Ticks without a leader before an election. The actual timeout is random, in
    /// `election_ticks..2 * election_ticks`; it is longer on a member that should not lead.
    pub election_ticks: usize,
    /// Bytes of entries in one message to a follower.
    pub max_message_bytes: u64,
    /// Bytes of entries that may be proposed and not yet committed.
    pub max_uncommitted_bytes: u64,
    /// The maximum number of applied entries kept in memory for followers.
    pub tail_entries: usize,
    /// The maximum size of the applied entries kept in memory for followers, in bytes.
    pub tail_bytes: usize,
    /// When the process started, in milliseconds since 1970; see [`Lineage::began_ms`].
    pub started_ms: Option<NonZeroU64>,
    /// Whether the member only applies its committed entries, until it is attached.
    pub is_detached: bool,
}

impl RaftCoreConfig {
    /// Returns the settings of a member, with limits that suit a server.
    pub fn new(member: u64) -> RaftCoreConfig {
        RaftCoreConfig {
            member,
            priority: 0,
            election_ticks: 10,
            max_message_bytes: 1 << 20,
            max_uncommitted_bytes: 64 << 20,
            tail_entries: 4096,
            tail_bytes: 8 << 20,
            started_ms: None,
            is_detached: false,
        }
    }

    pub(super) fn raft(&self, applied: u64) -> Config {
        Config {
            id: self.member,
            election_tick: self.election_ticks,
            max_election_tick: 5 * self.election_ticks,
            heartbeat_tick: 1,
            applied,
            max_size_per_msg: self.max_message_bytes,
            max_inflight_msgs: quoin_state::limits::APPENDS_IN_FLIGHT,
            // Without these two options, a member that was cut off would disturb the others when it
            // returns, and a leader that was cut off would go on believing that it leads.
            check_quorum: true,
            pre_vote: true,
            // The other option, `LeaseBased`, would rely on the members' clocks.
            read_only_option: ReadOnlyOption::Safe,
            // See `core::commits`.
            skip_bcast_commit: true,
            // With this option the crate adds entries to an earlier, empty message without checking
            // that they follow its position, so the receiver would get a gap.
            batch_append: false,
            // The crate drops proposals beyond this limit. `RaftCore` refuses them earlier, at half
            // of it.
            max_uncommitted_size: self.max_uncommitted_bytes.saturating_mul(2),
            max_committed_size_per_ready: 8 << 20,
            ..Config::default()
        }
    }
}

/// The contents of log and tree at the start.
#[derive(Debug, Clone)]
pub struct InitialState {
    /// The log. Entries that are already applied may be missing.
    pub log: RecoveredLog,
    /// The last entry that the tree contains.
    pub applied: EntryId,
    /// The membership as of `applied`.
    pub membership: Membership,
    /// The lineage as of `applied`.
    pub lineage: Lineage,
}

impl InitialState {
    /// Returns the lineage of the whole log.
    pub(super) fn lineage_of_log(&self) -> Lineage {
        let mut lineage = self.lineage.clone();
        let entries = self.log.entries.iter();
        let unapplied = entries.filter(|entry| entry.index > self.applied.index);
        lineage.follow(
            self.applied,
            unapplied.map(|entry| (entry.term, &entry.data[..])),
        );
        lineage
    }

    /// Returns whether there is neither a log nor data.
    fn is_empty(&self) -> bool {
        self.log.last_index == 0 && self.applied.index == 0
    }

    /// Returns the index of the entry before `log.entries`.
    pub(super) fn before_entries(&self) -> u64 {
        self.log
            .last_index
            .saturating_sub(self.log.entries.len() as u64)
    }

    /// Refuses a state that would make the raft crate panic, or in which this member might
    /// contradict its earlier votes and acknowledgements.
    pub(super) fn check(&self, config: &RaftCoreConfig) -> Result<(), StartError> {
        if config.member == 0 {
            return Err(StartError::NoMember);
        }
        // Even a new member's log contains an entry, so a member with an empty log has lost data.
        // It might contradict its earlier votes and acknowledgements.
        if self.is_empty() {
            return Err(StartError::MissingData {
                member: config.member,
            });
        }
        // Entries up to this index are not in memory.
        let missing = self.before_entries();
        let mut before = EntryId {
            index: missing,
            term: self.log.terms.term(missing).unwrap_or(0),
        };
        for entry in &self.log.entries {
            if entry.index != before.index + 1 || entry.term < before.term {
                return Err(StartError::BrokenLog {
                    index: entry.index,
                    after: before.index,
                });
            }
            check_readable(entry)?;
            before.index = entry.index;
            before.term = entry.term;
        }
        let last = before.index;
        let applied = self.applied.index;
        if applied < missing {
            return Err(StartError::LogBeginsTooLate {
                first: missing + 1,
                applied,
            });
        }
        if applied > last {
            return Err(StartError::TreeAheadOfLog { applied, last });
        }
        let log_term = self.log.terms.term(applied).unwrap_or(0);
        if applied > 0 && log_term != self.applied.term {
            return Err(StartError::TermMismatch {
                index: applied,
                tree: self.applied.term,
                log: log_term,
            });
        }
        if self.log.hard_state.commit > last {
            return Err(StartError::CommitBeyondLog {
                commit: self.log.hard_state.commit,
                last,
            });
        }
        if self.log.hard_state.term < before.term {
            return Err(StartError::TermBehindLog {
                term: self.log.hard_state.term,
                last: before.term,
            });
        }
        self.membership.check().map_err(StartError::ConfState)
    }
}

fn check_readable(entry: &LogEntry) -> Result<(), StartError> {
    let index = entry.index;
    match entry.kind {
        0 if entry.data.is_empty() => Ok(()),
        0 => match Batch::decode(&entry.data) {
            Ok(_) => Ok(()),
            Err(error) => Err(StartError::UnreadableEntry { index, error }),
        },
        2 if decode_change(&entry.data).is_some() => Ok(()),
        kind => Err(StartError::UnknownEntry { index, kind }),
    }
}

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
