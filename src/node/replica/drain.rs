//! The drain: what a member completes before it stops. See `ReplicaInput::Drain`.

use super::applier::Applier;
use super::config::MS;
use super::writes::proposals::Proposals;
use crate::consensus::RaftCore;
use crate::messages::ReplicaOutput;
use quoin_protocol::api::Error;
use quoin_state::limits;

/// How long the drain waits for the quorum to commit the accepted writes.
const LIMIT_NS: u64 = limits::STOP_DEADLINE_MS / 2 * MS;

/// The progress of the drain.
#[derive(Debug, Default)]
pub struct Drain {
    /// When the drain began; `None` while the member serves.
    since_ns: Option<u64>,
    /// Whether this member has led during the drain.
    has_led: bool,
    /// Whether the drain waits for nothing.
    is_abandoned: bool,
    has_ended: bool,
}

impl Drain {
    pub fn begin(&mut self, now_ns: u64) {
        self.since_ns.get_or_insert(now_ns);
    }

    pub fn abandon(&mut self, now_ns: u64) {
        (self.since_ns, self.is_abandoned) = (Some(now_ns), true);
    }

    pub fn has_begun(&self) -> bool {
        self.since_ns.is_some()
    }

    /// Returns whether this member ignores a request to take over the leadership.
    ///
    /// Members that stop at the same time would otherwise pass the leadership to each other again
    /// and again. A member that stops accepts it only once. It cannot refuse the first time, because
    /// the leader accepts no writes until the transfer has succeeded or timed out.
    pub fn refuses_to_lead(&self) -> bool {
        self.has_ended || self.has_led
    }

    /// Gives up on the accepted writes if the time is up. Returns whether the drain is in progress,
    /// and no writes are left.
    pub fn finish_writes(
        &mut self,
        raft: &RaftCore,
        proposals: &mut Proposals,
        applier: &mut Applier,
        now_ns: u64,
        out: &mut Vec<ReplicaOutput>,
    ) -> bool {
        if !self.has_begun() {
            return false;
        }
        self.has_led |= raft.is_leader();
        if self.is_out_of_time(now_ns) && !proposals.is_empty() {
            proposals.drop_proposed(|_| true, Error::Stopped, applier);
            applier.send_responses(out);
        }
        !self.has_ended && proposals.is_empty()
    }

    /// Returns whether the drain ends, once no writes are left. A sole voter first makes its state
    /// durable, and a leader among several voters hands over its leadership.
    pub fn try_end(
        &mut self,
        is_all_applied: bool,
        raft: &mut RaftCore,
        applier: &Applier,
        now_ns: u64,
    ) -> bool {
        let out_of_time = self.is_out_of_time(now_ns);
        self.has_ended = if raft.is_sole_voter() {
            is_all_applied && raft.is_durable() && applier.is_durable(out_of_time)
        } else {
            // The other members continue, and this member's log keeps what no checkpoint contains.
            (out_of_time || !raft.retire()) && applier.is_durable(true)
        };
        self.has_ended
    }

    fn is_out_of_time(&self, now_ns: u64) -> bool {
        let is_late = |since_ns| now_ns.saturating_sub(since_ns) >= LIMIT_NS;
        self.is_abandoned || self.since_ns.is_some_and(is_late)
    }
}
