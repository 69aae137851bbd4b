//! Decides when the next checkpoint begins, and how far the applier may get ahead of the running one.

use crate::config::CheckpointConfig;
use quoin_state::limits::LOG_FILES_FACTOR;
use quoin_storage::disk::BLOCK_SIZE;
use quoin_storage::tree::Writer;

/// Of the memory for dirty pages that is free when a checkpoint begins, the applier may use this share at
/// once, for bursts.
const SHARE_AT_ONCE: f64 = 0.25;
/// It gets this share as the checkpoint proceeds, and the rest for the time of the syncs.
const SHARE_BY_PROGRESS: f64 = 0.625;
/// The flush and the purge rest when this share is used, unless they have a debt or somebody waits for them.
const SHARE_FOR_BACKGROUND: f64 = 0.0625;
/// The applier waits for a checkpoint during which the log has grown by this many times [`CheckpointConfig::log_bytes`].
const LOG_GROWTH_FACTOR_MAX: u64 = 2;
/// A checkpoint does not report its progress, so an applier that waits for it looks again after this time.
const PROGRESS_POLL_NS: u64 = 1_000_000;

/// The schedule of checkpoints.
#[derive(Debug)]
pub struct CheckpointSchedule {
    config: CheckpointConfig,
    /// When the last checkpoint began.
    began_ns: u64,
    /// The bytes of dirty pages at that time.
    dirty_bytes_before: u64,
    /// If the last checkpoint found no space, the next one does not begin before this time.
    not_before_ns: u64,
    /// Entries applied since the last checkpoint began, and their bytes.
    entries: u64,
    bytes: u64,
    /// Whether a write waits for the space that a checkpoint frees.
    requested: bool,
    /// Whether that was so when the last checkpoint began.
    was_requested: bool,
}

impl CheckpointSchedule {
    pub fn new(config: CheckpointConfig, now_ns: u64) -> CheckpointSchedule {
        CheckpointSchedule {
            config,
            began_ns: now_ns,
            dirty_bytes_before: 0,
            not_before_ns: 0,
            entries: 0,
            bytes: 0,
            requested: false,
            was_requested: false,
        }
    }

    /// Records that entries have been applied.
    pub fn applied(&mut self, entries: u64, bytes: u64) {
        self.entries += entries;
        self.bytes += bytes;
    }

    /// Returns whether a checkpoint should begin now, provided that something has changed and none
    /// is running.
    pub fn due(&self, now_ns: u64, store: &Writer) -> bool {
        let config = &self.config;
        let needed = self.requested || self.is_reserve_low(store);
        (needed && self.is_allowed(now_ns))
            || self.due_on_full_disk(now_ns, store.full())
            || self.due_for(
                now_ns,
                store.dirty_bytes(),
                store.checkpoint_bytes(config.dirty_bytes),
            )
    }

    /// Returns whether a checkpoint should begin because the disk is full. After the checkpoint,
    /// the space that deletes and compaction have freed can be reused.
    fn due_on_full_disk(&self, now_ns: u64, full: bool) -> bool {
        full && self.is_allowed(now_ns)
            && now_ns.saturating_sub(self.began_ns) >= self.config.retry_ns
    }

    fn due_for(&self, now_ns: u64, dirty_bytes: u64, dirty_bytes_due: u64) -> bool {
        let config = &self.config;
        let reached = self.bytes >= config.log_bytes
            || self.entries >= config.entries
            || dirty_bytes >= dirty_bytes_due
            || now_ns.saturating_sub(self.began_ns) >= config.interval_ns;
        reached && self.is_allowed(now_ns)
    }

    /// Returns whether a checkpoint may begin. After a checkpoint that found no space, the next one
    /// has to wait.
    pub fn is_allowed(&self, now_ns: u64) -> bool {
        now_ns >= self.not_before_ns
    }

    /// Returns the time from which [`CheckpointSchedule::is_allowed`] holds.
    pub fn allowed_ns(&self) -> u64 {
        self.not_before_ns
    }

    /// Returns when a checkpoint will be due if nothing else happens; `full` says whether the disk
    /// is full.
    pub fn due_at(&self, full: bool) -> u64 {
        let after_ns = if full {
            self.config.retry_ns.min(self.config.interval_ns)
        } else {
            self.config.interval_ns
        };
        self.began_ns
            .saturating_add(after_ns)
            .max(self.not_before_ns)
    }

    /// Returns when the last checkpoint began.
    pub fn began_ns(&self) -> u64 {
        self.began_ns
    }

    /// Records that a checkpoint begins, with this many bytes of dirty pages.
    pub fn begin(&mut self, dirty_bytes: u64, now_ns: u64) {
        self.dirty_bytes_before = dirty_bytes;
        self.began_ns = now_ns;
        self.entries = 0;
        self.bytes = 0;
        self.was_requested = std::mem::take(&mut self.requested);
    }

    /// Records that the checkpoint found no space.
    pub fn failed(&mut self, now_ns: u64) {
        self.not_before_ns = now_ns.saturating_add(self.config.retry_ns);
    }

    /// Requests a checkpoint as soon as one is allowed.
    pub fn request(&mut self) {
        self.requested = true;
    }

    /// Returns whether a requested checkpoint has not yet begun.
    pub fn is_requested(&self) -> bool {
        self.requested
    }

    /// Returns whether the running checkpoint was requested, or delays one that is.
    pub fn is_awaited(&self, store: &Writer) -> bool {
        self.requested || self.was_requested && store.is_checkpointing()
    }

    /// Returns whether work that can wait must leave the memory to clients until the running checkpoint has ended.
    /// On a slow volume that takes long, and clients would wait for it.
    pub fn is_memory_reserved(&self, store: &Writer) -> bool {
        let free = self
            .config
            .dirty_bytes_pause
            .saturating_sub(self.dirty_bytes_before);
        let allowed = self.dirty_bytes_before + (free as f64 * SHARE_FOR_BACKGROUND) as u64;
        store.is_checkpointing() && store.dirty_bytes() >= allowed
    }

    /// Returns the bytes by which the log has grown during the running checkpoint; 0 if none runs. Short entries
    /// count more than their bytes, because each may take a block of a file.
    pub fn log_growth(&self, store: &Writer) -> u64 {
        if !store.is_checkpointing() {
            return 0;
        }
        self.bytes
            .max(self.entries * BLOCK_SIZE as u64 / LOG_FILES_FACTOR)
    }

    fn is_log_too_long(&self, store: &Writer) -> bool {
        self.log_growth(store) / LOG_GROWTH_FACTOR_MAX > self.config.log_bytes
    }

    /// Returns whether the applier should wait for a checkpoint. It waits for the running one if
    /// there are too many dirty pages or entries, or for the next one if the reserve might be too small
    /// for more dirty pages. Writes then wait until that checkpoint has ended.
    pub fn must_pause_applier(&self, store: &Writer) -> bool {
        let behind = store
            .checkpoint_progress()
            .is_some_and(|progress| store.dirty_bytes() >= self.dirty_bytes_allowed(progress));
        behind
            || self.is_log_too_long(store)
            || (self.is_reserve_low(store) && (store.changed() || store.is_checkpointing()))
    }

    /// Returns the bytes of dirty pages at which the applier waits for a checkpoint that has got this far.
    ///
    /// With a fixed limit, writers that are faster than the disk would run into it, and then stand still
    /// for the rest of the checkpoint. This one rises in small steps, so they wait often and briefly.
    fn dirty_bytes_allowed(&self, progress: f64) -> u64 {
        let pause = self.config.dirty_bytes_pause;
        if progress >= 1.0 {
            return pause;
        }
        let free = pause.saturating_sub(self.dirty_bytes_before);
        let share = SHARE_AT_ONCE + SHARE_BY_PROGRESS * progress;
        pause - free + (free as f64 * share) as u64
    }

    /// Returns when to look again whether the running checkpoint lets the applier go on; `None` if it does,
    /// or if only its end can.
    pub fn next_look_ns(&self, store: &Writer, now_ns: u64) -> Option<u64> {
        let is_near = store.is_checkpointing()
            && store.dirty_bytes() < self.config.dirty_bytes_pause
            && !self.is_log_too_long(store);
        (is_near && self.must_pause_applier(store)).then_some(now_ns + PROGRESS_POLL_NS)
    }

    /// Returns whether less of the reserve is left than compaction needs.
    fn is_reserve_low(&self, store: &Writer) -> bool {
        store.reserve_left() < self.config.reserve_kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checkpoints() -> CheckpointSchedule {
        let config = CheckpointConfig {
            interval_ns: 1000,
            log_bytes: 500,
            entries: 50,
            dirty_bytes: 5000,
            dirty_bytes_pause: 9000,
            retry_ns: 100,
            reserve_kept: 0,
        };
        CheckpointSchedule::new(config, 0)
    }

    #[test]
    fn each_bound_makes_one_due() {
        let mut c = checkpoints();
        assert!(!c.due_for(999, 1, 5000));
        assert!(c.due_for(1000, 1, 5000));
        assert_eq!((c.due_at(false), c.due_at(true)), (1000, 100));
        assert!(c.due_for(0, 5000, 5000));
        c.applied(1, 500);
        assert!(c.due_for(0, 1, 5000));
        let mut c = checkpoints();
        c.applied(50, 1);
        assert!(c.due_for(0, 1, 5000));
        c.begin(0, 10);
        assert!(!c.due_for(1009, 1, 5000) && c.due_for(1010, 1, 5000));
    }

    #[test]
    fn a_full_disk_has_them_hurry_but_not_follow_each_other_at_once() {
        let mut c = checkpoints();
        assert!(
            !c.due_on_full_disk(99, true)
                && c.due_on_full_disk(100, true)
                && !c.due_on_full_disk(999, false)
        );
        c.begin(0, 100);
        assert!(!c.due_on_full_disk(199, true) && c.due_on_full_disk(200, true));
        c.failed(150);
        assert!(!c.due_on_full_disk(249, true) && c.due_on_full_disk(250, true));
    }

    #[test]
    fn the_applier_gets_the_free_memory_as_the_checkpoint_proceeds() {
        let mut c = checkpoints();
        c.begin(5000, 0);
        let allowed = [0.0, 0.4, 0.8, 1.0].map(|progress| c.dirty_bytes_allowed(progress));
        assert_eq!(allowed, [6000, 7000, 8000, 9000]);
        c.begin(12_000, 0);
        assert_eq!(c.dirty_bytes_allowed(0.5), 9000);
    }

    #[test]
    fn a_failed_one_is_tried_again_later() {
        let mut c = checkpoints();
        c.begin(0, 0);
        c.failed(50);
        assert!(!c.due_for(149, 9999, 5000));
        assert!(c.due_for(150, 9999, 5000));
    }
}
