//! Whether the disks of this member are full or hang, and what the replica does about it.

use super::disk_stall::Progress;
use crate::api::AlarmKind;
use crate::apply::is_raised;
use crate::node::replica::Replica;

impl Replica {
    /// Records whether this member's disk is full, and decides from the state of all disks whether
    /// to raise the alarm *no space*.
    pub(in crate::node::replica) fn review_disk_space(&mut self) {
        self.raft.set_disk_full(self.is_disk_full());
        let is_raised = is_raised(self.applier.meta(), AlarmKind::NoSpace);
        (self.proposals.no_space_alarm).review(&self.raft, is_raised);
    }

    /// Records whether entries wait for this member's disk. If they, or writes that are not in the
    /// log yet, wait for a checkpoint or for pages, and the disk with the store hangs, a leader hands over its
    /// leadership. The log may be on another disk, which `RaftCore::tick` checks.
    pub(in crate::node::replica) fn review_disk_stall(&mut self, now_ns: u64) {
        let (applied, machine) = (self.applier.meta().applied_index, &self.applier.machine);
        let has_entries = applied < self.raft.commit_index() || !self.raft.is_durable();
        let has_writes = self.proposals.need_checkpoint(&self.raft);
        // On a full disk, writes of checkpoints are no progress: the checkpoints fail, and are
        // repeated.
        let needs_checkpoint = self.waits_for_checkpoint() && !self.is_disk_full();
        let (is_waiting, progress) = match needs_checkpoint {
            true => (
                has_entries || has_writes,
                Progress::CheckpointWrites(machine.store().checkpoint_writes()),
            ),
            // A command that takes several turns is progress, too.
            false => (
                has_entries && !machine.is_paused(),
                Progress::Applied(applied),
            ),
        };
        let times_ns = (self.config.tick_ns, now_ns);
        self.disk_stall.review(is_waiting, progress, times_ns);
        let limit_ns = self.election_timeouts_ns(1);
        // The disks of the other members may hang, too. Without this pause, the members would hand
        // over as fast as the network allows. Each new leader adds an entry to the log, which
        // cannot be truncated before a checkpoint has ended.
        let has_led_long = now_ns >= self.leader_since_ns + limit_ns;
        let needs_disk = needs_checkpoint || self.applier.waits_for_pages();
        if needs_disk && has_led_long && self.disk_stall.has_lasted(limit_ns) {
            self.raft.hand_over();
        }
    }

    /// Returns whether writes cannot be applied, or cannot enter the log, before a checkpoint ends.
    pub(in crate::node::replica) fn waits_for_checkpoint(&self) -> bool {
        self.applier.must_wait() || self.proposals.need_checkpoint(&self.raft)
    }

    /// Returns whether the log or the tree has no space for more data.
    pub(in crate::node::replica) fn is_disk_full(&self) -> bool {
        self.log_full || self.applier.is_full()
    }

    /// Returns whether this member leads and has no space for writes that add data. A follower
    /// forwards such writes although its disk is full: it has to store all writes of its leader
    /// anyway.
    pub(in crate::node::replica) fn lacks_space(&self) -> bool {
        self.led_term().is_some() && self.is_disk_full()
    }
}
