//! The settings and the initial state of consensus.

use super::entry::EntryId;
use super::lineage::Lineage;
use super::recovered_log::RecoveredLog;
use super::replay::Replay;
use super::start_error::StartError;
use quoin_node_base::membership::Membership;
use raft::{Config, ReadOnlyOption};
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
    /// Whether the first election after a start begins as soon as a quorum has connected.
    pub advances_first_election: bool,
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
            advances_first_election: true,
            max_message_bytes: 1 << 20,
            max_uncommitted_bytes: 64 << 20,
            tail_entries: 4096,
            tail_bytes: quoin_state::limits::LOG_TAIL_BYTES,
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
        let newer = self.log.unapplied.lineage.as_ref();
        newer.unwrap_or(&self.lineage).clone()
    }

    /// Returns the replay of the unapplied entries that are not in memory.
    pub(super) fn replay(&self) -> Replay {
        let applied = self.applied.index;
        let last = self.before_entries().max(applied);
        assert!(
            last <= self.log.hard_state.commit.max(applied),
            "entry {last} is neither committed nor in memory"
        );
        Replay::new(applied, last, self.log.unapplied.last_member_change)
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
        if let Some(error) = &self.log.unapplied.unreadable {
            return Err(error.clone());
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
            before.index = entry.index;
            before.term = entry.term;
        }
        let last = before.index;
        let applied = self.applied.index;
        let truncated = self.log.terms.base().index;
        if applied < truncated {
            return Err(StartError::LogBeginsTooLate {
                first: truncated + 1,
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
