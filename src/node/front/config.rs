//! The settings of a front.

use super::access::AuthConfig;
use crate::flow_control::write_window::WriteWindow;
use crate::requests::parked::SnapshotFormat;
use crate::watch::WatchLimits;
use quoin_etcd::Member;
use quoin_etcd::ids::HistoryId;
use quoin_node_base::messages::FrontId;
use quoin_state::apply::validate::Limits;
use quoin_state::limits;
use std::sync::Arc;

/// The settings of a front, and the limits of its member.
#[derive(Debug, Clone)]
pub struct FrontConfig {
    /// The number of this front.
    pub front: FrontId,
    /// Whether the replica runs on another worker.
    pub has_own_worker: bool,
    /// The cluster's id, for response headers.
    pub cluster_id: u64,
    /// The member's id, for response headers.
    pub member_id: u64,
    /// The id for the cluster history if the store has none yet. It is a random number of the data directory, which
    /// this member proposes as the id when it leads.
    pub history_id: HistoryId,
    /// The number that identifies this incarnation of the member. No other incarnation of the member has the same one.
    pub boot: u64,
    /// Limits on a single request.
    pub limits: Limits,
    /// The size of the store above which writes that add data are refused.
    pub quota_bytes: Option<u64>,
    /// Limits on the number of watches.
    pub watch_limits: WatchLimits,
    /// Interval of the progress notifications of idle watches that requested them.
    pub watch_progress_ns: u64,
    /// The seed for lease ids that clients do not choose, and for the times of progress notifications. Clients see
    /// these values and can compute the seed from them, so nothing that must stay secret may depend on it alone.
    pub seed: u64,
    /// The secret seed for the hash tables of watches and of HTTP/2 connections, so that clients cannot cause
    /// collisions on purpose. It is also the key that keeps clients from guessing the ids of sessions.
    pub hash_seed: u64,
    /// The product's version, for status responses.
    pub version: &'static str,
    /// The election timeout.
    pub election_ns: u64,
    /// The members as they were known at the start, in the order of their ids.
    pub members: Arc<[Member]>,
    /// Whether the member waits for a snapshot, and its store is only an empty placeholder store.
    pub has_no_store: bool,
    /// Whether the replica begins detached. Until the replica reports that it no longer is, the front refuses requests
    /// for keys and changes of users.
    pub is_detached: bool,
    /// Whether this is a restored cluster of which not all members voted at the start. Until they do,
    /// a write would be on fewer disks than the operator expects, so the front serves no keys.
    pub awaits_members: bool,
    /// If the store had a revision bump ahead of it at the start, the index of the last log entry that concerns it, or
    /// 0. The front serves no keys until a root contains that entry, and has no bump due.
    pub awaited_bump: Option<u64>,
    /// The format of all backups; `None` if it depends on the client.
    pub snapshot_format: Option<SnapshotFormat>,
    /// Whether the front compresses the long values that its clients write.
    pub compress_values: bool,
    /// Whether writers are paced so that this front's watches keep up.
    pub watches_slow_writers: bool,
    /// The settings for users.
    pub auth: AuthConfig,
    /// The write window, which limits the pending requests of the whole member. All its fronts must share one.
    pub window: Arc<WriteWindow>,
}

impl FrontConfig {
    /// Returns the size limit of a request's message.
    pub fn message_bytes_max(&self) -> usize {
        self.limits.request_bytes + limits::REQUEST_OVERHEAD_BYTES
    }
}
