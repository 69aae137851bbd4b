//! The replica's metrics.

use super::applier::PurgeCounts;
use super::members::changes::PromotionCounts;
use crate::consensus::EntryId;
use quoin_state::apply::Counts;

/// Counters since the process started, and current values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReplicaCounts {
    /// The counts of applied commands.
    pub applied: Counts,
    /// The index of the newest applied entry.
    pub applied_index: u64,
    /// The index of the newest entry that this member knows to be committed.
    pub commit_index: u64,
    /// The leader; 0 if there is none.
    pub leader: u64,
    /// The last entry of the log.
    pub log_end: EntryId,
    /// While there is no leader: a candidate or a leader whose log has diverged from this one.
    pub diverged_candidate: Option<u64>,
    /// The oldest entry with which a snapshot for this member may end.
    pub snapshot_min: u64,
    /// Whether the leader no longer has the entries that this member is missing.
    pub needs_snapshot: bool,
    /// Lease renewals since the start.
    pub renewals: u64,
    /// The current number of leases.
    pub leases: u64,
    /// Accepted commands that are not yet applied.
    pub pending: u64,
    /// Commands refused before they reached the log, since the start.
    pub refused: u64,
    /// Changes of leadership seen by this member since the start.
    pub leader_changes: u64,
    /// How often this member, as the leader, has sent its heartbeats more than one interval late.
    pub late_heartbeats: u64,
    /// Read barriers that took longer than the time after which unanswered requests are repeated.
    pub slow_reads: u64,
    /// Read barriers that have failed.
    pub failed_reads: u64,
    /// How often this member has compared its data with that of the others.
    pub corruption_checks: u64,
    /// Bytes of dirty pages of the store.
    pub dirty_bytes: u64,
    /// The bytes by which the log has grown during the running checkpoint.
    pub log_growth: u64,
    /// The memory of the write buffer.
    pub write_buffer_bytes: u64,
    /// Whether the disk has no space for more data.
    pub disk_full: bool,
    /// Whether writes cannot be applied, or cannot enter the log, before a checkpoint ends.
    pub waits_for_checkpoint: bool,
    /// Whether a stop, a request or a lack of space needs the running checkpoint to end soon.
    pub is_checkpoint_awaited: bool,
    /// Whether this member leads, and slows its writers so that a voter can catch up.
    pub slows_writers: bool,
    /// How often it has begun to do so.
    pub slowdowns: u64,
    /// Whether writes wait for silent lanes: to the leader, or from this one to a quorum.
    pub are_writes_blocked: bool,
    /// How often this member has given up its leadership for that reason.
    pub times_stepped_down: u64,
    /// The work of the purge.
    pub purge: PurgeCounts,
    /// The requests to promote a learner.
    pub promotions: PromotionCounts,
}
