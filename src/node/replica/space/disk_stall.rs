//! Detects that this member applies no entries because its disk is full or hangs.
//!
//! Such a member may still lead, or have a leader, but its reads would wait until they time out, and
//! its watches would receive no events.

/// A number that grows while the disk works.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// The index of the last applied entry.
    Applied(u64),
    /// The number of writes that checkpoints have made, if writes wait for a checkpoint. Entries that
    /// are applied in the meantime do not show that the disk works.
    CheckpointWrites(u64),
    /// The number of loads of pages and of slices that jobs have read, if writes wait for one.
    Loads(u64),
}

/// How long the disk has kept this member from applying anything.
#[derive(Debug, Default)]
pub struct DiskStall {
    /// The last progress, and for how long entries have waited for more; `None` if none wait for the
    /// disk.
    stalled: Option<(Progress, u64)>,
    /// When the state was last updated.
    reviewed_ns: u64,
}

impl DiskStall {
    /// Updates the state. `is_waiting` says whether entries wait for the disk. At most `counted_ns`
    /// of the time since the last update count: if more has passed, this process was paused, and the
    /// disk may work.
    pub fn review(&mut self, is_waiting: bool, progress: Progress, counted_ns: u64, now_ns: u64) {
        let before_ns = std::mem::replace(&mut self.reviewed_ns, now_ns);
        let passed_ns = now_ns.saturating_sub(before_ns).min(counted_ns);
        let unchanged = self.stalled.filter(|(last, _)| *last == progress);
        let waited_ns = unchanged.map_or(0, |(_, waited_ns)| waited_ns + passed_ns);
        self.stalled = is_waiting.then_some((progress, waited_ns));
    }

    /// Returns whether entries have waited without any progress for at least `limit_ns`.
    pub fn has_lasted(&self, limit_ns: u64) -> bool {
        let stalled = self.stalled;
        stalled.is_some_and(|(_, waited_ns)| waited_ns >= limit_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::Progress::{Applied, CheckpointWrites};
    use super::*;

    #[test]
    fn a_stall_lasts_until_there_is_progress_or_nothing_waits() {
        let mut stall = DiskStall::default();
        let mut review = |is_waiting, progress, now_ns| {
            stall.review(is_waiting, progress, 100, now_ns);
            stall.has_lasted(30)
        };
        assert!(!review(false, Applied(7), 90), "nothing waits");
        assert!(!review(true, Applied(7), 100));
        assert!(!review(true, Applied(7), 129) && review(true, Applied(7), 130));
        assert!(!review(true, Applied(8), 131));
        assert!(!review(true, Applied(8), 160) && review(true, Applied(8), 161));
        assert!(!review(true, CheckpointWrites(8), 162));
        assert!(!review(true, CheckpointWrites(8), 191) && review(true, CheckpointWrites(8), 192));
        assert!(!review(false, CheckpointWrites(8), 230));
    }

    #[test]
    fn a_pause_of_the_process_is_no_stall_of_the_disk() {
        let mut stall = DiskStall::default();
        for now_ns in [100, 110, 9_000] {
            stall.review(true, Applied(7), 20, now_ns);
        }
        assert!(!stall.has_lasted(31) && stall.has_lasted(30));
    }
}
