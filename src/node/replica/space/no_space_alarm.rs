//! Decides when to raise the alarm *no space*, which stops writes that add data in the whole
//! cluster.
//!
//! A sole voter raises the alarm after it has refused such a write. In a cluster, writes go on as
//! long as a majority of the voters has space. If fewer have space, the leader raises the alarm at
//! once, even if it has space itself: the other members need the rest of their reserves for deletes
//! and compactions.

use crate::consensus::RaftCore;
use quoin_protocol::api::Error;

/// An alarm that was proposed and not raised is proposed again after this time.
const ALARM_RETRY_MS: u64 = 1_000;

/// The state of the alarm.
#[derive(Debug, Default)]
pub struct NoSpaceAlarm {
    /// Whether the alarm has to be raised.
    wanted: bool,
    /// When the alarm was proposed, if it has not been raised since.
    proposed_ns: Option<u64>,
    /// Whether another member is about to become the leader, and will accept the writes that this
    /// member refuses.
    others_have_space: bool,
    /// Whether the alarm was raised at the last review.
    was_raised: bool,
}

impl NoSpaceAlarm {
    /// Records that a write was refused because the disk is full.
    pub fn refused(&mut self) {
        self.wanted = true;
    }

    /// Returns whether the alarm is needed before the clients of the refused writes receive their
    /// error.
    pub fn is_needed(&self) -> bool {
        self.wanted && !self.others_have_space
    }

    /// Returns the error for the refused writes. After [`Error::NoLeader`], clients go on to
    /// another member.
    pub fn error(&self) -> Error {
        if self.others_have_space {
            Error::NoLeader
        } else {
            Error::NoSpace
        }
    }

    /// Updates the state from what the others have reported; `is_raised` says whether the alarm is
    /// raised.
    pub fn review(&mut self, raft: &mut RaftCore, is_raised: bool) {
        let was_raised = std::mem::replace(&mut self.was_raised, is_raised);
        if was_raised && !is_raised {
            // The reports are up to a heartbeat old, so they may be from before the operator freed the space,
            // and would raise the alarm again at once. If the disks are still full, the next reports do that.
            raft.forget_disk_reports();
        }
        let has_others = !raft.is_sole_voter();
        if has_others {
            self.wanted = raft.member_without_space().is_some();
        }
        self.others_have_space = has_others && !self.wanted && !is_raised;
    }

    /// Returns whether to propose the alarm now; `raised` says whether it is already raised.
    pub fn due(&mut self, raised: bool, now_ns: u64) -> bool {
        if raised {
            (self.wanted, self.proposed_ns) = (false, None);
        }
        let retry_ns = ALARM_RETRY_MS * 1_000_000;
        let asked = |at_ns: u64| now_ns < at_ns.saturating_add(retry_ns);
        if !self.wanted || self.proposed_ns.is_some_and(asked) {
            return false;
        }
        self.proposed_ns = Some(now_ns);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_asked_for_once_until_it_is_seen_and_again_after_it_was_taken_back() {
        let second = ALARM_RETRY_MS * 1_000_000;
        let mut alarm = NoSpaceAlarm::default();
        assert!(!alarm.due(false, 0), "nothing was refused");
        alarm.refused();
        assert!(alarm.due(false, 5));
        alarm.refused();
        assert!(!alarm.due(false, 6), "it is on its way");
        assert!(alarm.due(false, 5 + second), "it may have been lost");
        assert!(!alarm.due(true, 6 + second));
        assert!(!alarm.due(false, 3 * second), "taken back, nothing refused");
        alarm.refused();
        assert!(alarm.due(false, 3 * second), "refused again");
    }
}
