//! What the replica reports to those who decide whether its store may serve.

use crate::consensus::lineage::LogSummary;
use quoin_etcd::ids::MemberId;

/// The state of a member's log at one moment.
#[derive(Debug, Clone)]
pub struct LogStatus {
    /// The log, with the entries that are not applied.
    pub whole_log: LogSummary,
    /// The index of the newest applied entry.
    pub applied_index: u64,
    /// The leader, if there is one.
    pub leader: Option<MemberId>,
    /// How many messages were ignored because the logs of their senders have diverged.
    pub diverged_messages: u64,
}
