//! Whether the disks of this member are full or hang, and what the replica does about it.

use super::disk_stall::{DiskStall, Progress};
use super::no_space_alarm::NoSpaceAlarm;
use crate::applier::Applier;
use crate::config::ReplicaConfig;
use crate::consensus::RaftCore;
use crate::writes::proposals::Proposals;
use quoin_protocol::api::AlarmKind;
use quoin_state::apply::is_raised;

/// The state of the disks with the log and the store.
#[derive(Debug, Default)]
pub struct Disks {
    /// Whether an append waits because the disk is full.
    log_full: bool,
    stall: DiskStall,
}

impl Disks {
    pub fn set_log_full(&mut self, log_full: bool) {
        self.log_full = log_full;
    }

    pub fn is_log_full(&self) -> bool {
        self.log_full
    }

    /// Returns whether the log or the tree has no space for more data.
    pub fn is_full(&self, applier: &Applier) -> bool {
        self.log_full || applier.is_full()
    }

    /// Returns whether entries have waited for a disk, without any progress, for at least `limit_ns`.
    pub fn has_stalled(&self, limit_ns: u64) -> bool {
        self.stall.has_lasted(limit_ns)
    }

    /// Records whether this member's disk is full, and decides from the state of all disks whether
    /// to raise the alarm *no space*.
    pub fn review_space(&self, raft: &mut RaftCore, applier: &Applier, alarm: &mut NoSpaceAlarm) {
        raft.set_disk_full(self.is_full(applier));
        alarm.review(raft, is_raised(applier.meta(), AlarmKind::NoSpace));
    }

    /// Records whether entries wait for this member's disk. Returns whether they, or writes that are
    /// not in the log yet, wait for a checkpoint or for pages, and the disk with the store hangs. The
    /// log may be on another disk, which `RaftCore::tick` checks.
    pub fn review_stall(
        &mut self,
        config: &ReplicaConfig,
        raft: &RaftCore,
        applier: &Applier,
        proposals: &Proposals,
        now_ns: u64,
    ) -> bool {
        let applied = applier.meta().applied_index;
        let machine = &applier.machine;
        let has_entries = applied < raft.commit_index() || !raft.is_durable();
        let has_writes = proposals.need_checkpoint(raft);
        // On a full disk, writes of checkpoints are no progress: the checkpoints fail, and are
        // repeated.
        let needs_checkpoint = (applier.must_wait() || has_writes) && !self.is_full(applier);
        let needs_pages = applier.waits_for_pages()
            || applier.estimate_waits()
            || has_entries && applier.is_behind();
        let (is_waiting, progress) = match needs_checkpoint {
            true => (
                has_entries || has_writes,
                Progress::CheckpointWrites(machine.store().checkpoint_writes()),
            ),
            false if needs_pages => (
                true,
                Progress::Loads(applier.pages.loading.ended() + applier.ended_slices),
            ),
            // A command that takes several turns is progress, too.
            false => (
                has_entries && !machine.is_paused(),
                Progress::Applied(applied),
            ),
        };
        self.stall
            .review(is_waiting, progress, config.tick_ns, now_ns);
        (needs_checkpoint || needs_pages) && self.has_stalled(config.election_ns())
    }
}
