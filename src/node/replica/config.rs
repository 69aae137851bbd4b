//! The replica's settings.

use super::auto_compact::AutoCompaction;
use crate::cluster::changes::ChangeRules;
use crate::consensus::RaftCoreConfig;
use crate::peer::message::{PeerBody, PeerMessage};
use quoin_etcd::Member;
use quoin_etcd::ids::ClusterId;
use quoin_state::command::Incarnation;
use quoin_state::limits;
use std::sync::Arc;

/// Members compare their histories in parts of this many changes, and other state in parts of this
/// many entries.
const HISTORY_PART_EVENTS: usize = 256;
/// With this many changes of keys in a second, a server is busy.
const BUSY_CHANGES: u64 = 1_000;
/// For an entry with fewer commands, waking another thread costs more than the look-ups.
const LOOK_UP_COMMANDS_MIN: u32 = 8;

/// One millisecond, in nanoseconds.
pub(super) const MS: u64 = 1_000_000;

/// The replica's settings. Times are in nanoseconds.
#[derive(Debug, Clone)]
pub struct ReplicaConfig {
    /// The cluster's id; messages from other clusters are ignored.
    pub cluster: ClusterId,
    /// Settings of consensus, including the id of the member.
    pub core: RaftCoreConfig,
    /// This incarnation of the member.
    pub incarnation: Incarnation,
    /// The number of fronts; they are numbered from 0.
    pub fronts: u16,
    /// The voters of a new cluster.
    pub voters: Vec<u64>,
    /// The members as they were known at the start.
    pub members: Arc<[Member]>,
    /// The settings that decide about changes of the members.
    pub change_rules: ChangeRules,
    /// Whether the member manages itself. It is then ready only when it has the vote that it is to have.
    pub manages_itself: bool,
    /// How many bytes of entries the log keeps for other voters, which may be behind.
    pub log_bytes_kept: u64,
    /// Whether a saturated leader slows its writers so that a voter can catch up.
    pub catch_up_slows_writers: bool,
    /// The length of one Raft tick.
    pub tick_ns: u64,
    /// Bytes of batches accepted and not yet applied; beyond this, writes are refused. All of them
    /// must fit in the tree's reserve in case the disk becomes full.
    pub in_flight_bytes: usize,
    /// See [`limits::RESPONSE_BYTES_IN_TRANSIT`].
    pub response_bytes_in_transit: usize,
    /// Commands applied in one turn; the last entry may exceed the limit.
    pub commands_per_turn: usize,
    /// See [`limits::SLICE_CHANGES`].
    pub slice_changes: usize,
    /// See [`BUSY_CHANGES`].
    pub busy_changes: u64,
    /// A purge that changes at most this many bytes of leaves never waits.
    pub cheap_purge_bytes: u64,
    /// The quota, near which no purge waits.
    pub quota_bytes: Option<u64>,
    /// The keys of an entry are looked up ahead if it has this many commands.
    pub look_up_commands_min: u32,
    /// Unanswered read-index requests, and unanswered lease requests to the leader, are repeated
    /// after this time.
    pub read_retry_ns: u64,
    /// When checkpoints are due.
    pub checkpoint: CheckpointConfig,
    /// Which history automatic compaction keeps.
    pub auto_compaction: AutoCompaction,
    /// How often the leader compares the data of all members; 0 means never.
    pub corruption_check_ns: u64,
    /// Whether this member compares its data with that of the others after its start.
    pub corruption_check_at_start: bool,
    /// The number of changes that are hashed in one turn for these comparisons.
    pub hashed_per_turn: usize,
}

/// The conditions for a checkpoint, which is due as soon as one of them is met. Times are in
/// nanoseconds.
#[derive(Debug, Clone, Copy)]
pub struct CheckpointConfig {
    /// Time since the last checkpoint began, if anything was applied since.
    pub interval_ns: u64,
    /// Bytes of entries applied since the last checkpoint began.
    pub log_bytes: u64,
    /// Entries applied since the last checkpoint began.
    pub entries: u64,
    /// Bytes of dirty pages.
    pub dirty_bytes: u64,
    /// While a checkpoint is running, nothing is applied if there are this many bytes of dirty
    /// pages.
    pub dirty_bytes_pause: u64,
    /// Time to wait after a checkpoint that found no space.
    pub retry_ns: u64,
    /// Bytes of the tree's reserve that are kept for compaction. While less is left, nothing is
    /// applied before a checkpoint is written, and deletes that would leave less are refused.
    pub reserve_kept: u64,
}

impl ReplicaConfig {
    /// Returns the election timeout.
    pub fn election_ns(&self) -> u64 {
        self.core.election_ticks as u64 * self.tick_ns
    }

    /// Returns how long the fronts' requests may wait.
    pub fn request_limit_ns(&self) -> u64 {
        limits::request_limit_ns(self.election_ns())
    }

    /// Returns a message of this member to another one.
    pub fn message_to(&self, to: u64, body: PeerBody) -> PeerMessage {
        PeerMessage {
            cluster: self.cluster,
            from: self.core.member,
            to,
            body,
        }
    }

    /// Returns the settings of a sole voter, with default limits.
    pub fn single_member(
        cluster: ClusterId,
        incarnation: Incarnation,
        fronts: u16,
    ) -> ReplicaConfig {
        ReplicaConfig {
            cluster,
            core: RaftCoreConfig::new(incarnation.member),
            incarnation,
            fronts,
            voters: vec![incarnation.member],
            members: Arc::default(),
            change_rules: ChangeRules::default(),
            manages_itself: false,
            log_bytes_kept: limits::LOG_BYTES_KEPT as u64,
            catch_up_slows_writers: true,
            tick_ns: limits::HEARTBEAT_MS_DEFAULT * MS,
            in_flight_bytes: limits::COMMAND_BYTES_IN_FLIGHT,
            response_bytes_in_transit: limits::RESPONSE_BYTES_IN_TRANSIT,
            commands_per_turn: 4096,
            slice_changes: limits::SLICE_CHANGES,
            busy_changes: BUSY_CHANGES,
            cheap_purge_bytes: limits::PURGE_BYTES_PER_CHECKPOINT,
            quota_bytes: None,
            look_up_commands_min: LOOK_UP_COMMANDS_MIN,
            read_retry_ns: 500 * MS,
            checkpoint: CheckpointConfig::default(),
            auto_compaction: AutoCompaction::Off,
            corruption_check_ns: 0,
            corruption_check_at_start: false,
            hashed_per_turn: HISTORY_PART_EVENTS,
        }
    }
}

impl Default for CheckpointConfig {
    fn default() -> CheckpointConfig {
        CheckpointConfig {
            interval_ns: 5_000 * MS,
            log_bytes: 64 << 20,
            entries: u64::MAX,
            dirty_bytes: limits::DIRTY_BYTES_CHECKPOINT,
            dirty_bytes_pause: limits::DIRTY_BYTES_PAUSE,
            retry_ns: 1_000 * MS,
            reserve_kept: limits::RESERVE_KEPT,
        }
    }
}
