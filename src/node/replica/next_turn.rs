//! Decides when the replica needs its next turn.

use super::Replica;

/// When the replica, or its worker, needs its next turn if no input arrives before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NextTurn {
    /// There is work left: run again as soon as other tasks have had their turn.
    pub now: bool,
    /// Run again at this time at the latest. The server runs a turn with each clock tick, which is
    /// often enough.
    pub at_ns: u64,
    /// Run again at this time, for which the next clock tick would be too late: to inform the
    /// followers of the commit index, to ask further members to confirm a read, or to propose writes
    /// that were slowed.
    pub timer_ns: Option<u64>,
}

impl NextTurn {
    /// Only an input needs a turn.
    pub const NEVER: NextTurn = NextTurn {
        now: false,
        at_ns: u64::MAX,
        timer_ns: None,
    };

    /// Returns the turn that is early enough for both.
    #[must_use]
    pub fn min(self, other: NextTurn) -> NextTurn {
        NextTurn {
            now: self.now || other.now,
            at_ns: self.at_ns.min(other.at_ns),
            timer_ns: self.timer_ns.into_iter().chain(other.timer_ns).min(),
        }
    }
}

impl Replica {
    pub(super) fn next_turn(&self, now_ns: u64) -> NextTurn {
        // This comes first: if the checkpoint ends the wait meanwhile, there is a turn or this timer.
        let store = self.applier.machine.store();
        let look_ns = self.applier.checkpoints.next_look_ns(store, now_ns);
        let log_full = self.disks.is_log_full();
        let background_ns = self.applier.next_background_ns(log_full, now_ns);
        let paced_ns = self.proposals.paced_until(now_ns);
        let has_work = self.has_entries_to_apply()
            || background_ns <= now_ns
            || self.can_check_space(paced_ns.is_some(), now_ns);
        let can_work = has_work && !self.applier.must_wait() && !self.applier.waits_for_pages();
        let timers = [
            paced_ns,
            look_ns,
            self.commit_notice.due_ns(),
            self.raft.reads_due_ns(),
        ];
        NextTurn {
            now: can_work || self.can_propose_change(),
            at_ns: self.next_periodic_ns().min(background_ns).max(now_ns),
            timer_ns: timers.into_iter().flatten().min(),
        }
    }

    fn has_entries_to_apply(&self) -> bool {
        let can_queue = self.applicable() > 0 && !self.applier.is_behind();
        can_queue || !self.applier.entries.is_empty()
    }

    /// Returns whether the check of the space for an expiry, or for queued writes, can continue.
    fn can_check_space(&self, are_writes_paced: bool, now_ns: u64) -> bool {
        let log_full = self.disks.is_log_full();
        let for_expiry = self.leader_tasks.expiry_check.is_counting(now_ns);
        let is_needed = for_expiry
            || (!are_writes_paced
                && self
                    .proposals
                    .can_be_checked(log_full, &self.raft, &self.applier));
        is_needed && !self.applier.estimate_waits()
    }

    /// Returns when the next tick, checkpoint, task of the leader or check for corruption is due.
    fn next_periodic_ns(&self) -> u64 {
        let checkpoint_ns = self.applier.next_checkpoint_ns(self.is_last_checkpoint());
        let mut at_ns = self.ticker.turn_needed_ns(&self.raft).min(checkpoint_ns);
        if self.may_propose() && !self.applier.needs_last_space(&self.raft) {
            at_ns = at_ns.min(self.leader_tasks.next_ns());
        }
        let applied = self.applier.meta().applied_index;
        at_ns.min(self.corruption_check.next_ns(applied))
    }
}
