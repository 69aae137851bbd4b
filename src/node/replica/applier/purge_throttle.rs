//! Decides when compacted history is removed, and how fast.
//!
//! A busy server *defers* a batch until it pays, unless somebody needs the space. Each write adds to the
//! purge's debt, so the purge keeps up with any load.
//!
//! Beyond that debt, the purge yields: it shares the memory for changed pages with the clients' writes,
//! and the disk with the log, so it has a budget of its own, in bytes of changed pages. When the budget is
//! used up, the purge waits for the next checkpoint. That checkpoint is started for the purge if necessary,
//! but not sooner than [`limits::PURGE_CHECKPOINT_MS`] after the last one.
//!
//! A client should wait for one slice at most, which takes further measures:
//!
//! - A slice ends early if its events are scattered, because each then changes a page.
//! - The replica's next turn begins only after the executor has polled its sockets. The executor does that
//!   only when no task is ready, or every 2 ms, so a purge that woke itself would delay each step of a put by
//!   that much.
//! - While clients write, slices have pauses between them. Otherwise the purge would take a whole core.
//! - Free pages return to the file system in small pieces, with pauses, because the log's syncs wait while
//!   the device discards blocks.
//! - Retired pages are freed in bounded groups, because each touches memory that is not in the CPU cache.
//! - Another thread prepares memory for changed pages, because the first access to new memory can take
//!   milliseconds.

use super::activity::Activity;
use super::reply_target::{ReplyTarget, TreeStateMachine};
use super::slices::Slices;
use crate::config::ReplicaConfig;
use crate::jobs::Job;
use quoin_state::apply::{BatchStart, Failure, Outcome, Purge, PurgeWork};
use quoin_state::limits;
use quoin_storage::mvcc::Meta;

/// The time between two slices of the purge of a busy server, unless it hurries.
const BUSY_SLICE_PAUSE_US: u64 = 8_000;

/// What the purge's pace depends on.
pub struct PurgeContext {
    pub activity: Activity,
    /// Whether writes wait for the space that the purge frees.
    pub lacks_space: bool,
    /// Whether a defragmentation waits for the purge.
    pub is_defragmenting: bool,
    /// Whether a front computes a hash of the history, which a batch may have to wait for.
    pub has_hashes: bool,
    /// See `CheckpointSchedule::is_memory_reserved`.
    pub is_memory_reserved: bool,
    pub now_ns: u64,
}

/// Runs the purge. Times are in nanoseconds.
#[derive(Debug)]
pub struct PurgeThrottle {
    pub slices: Slices<Box<Purge>>,
    debt: PurgeWork,
    /// See [`ReplicaConfig::cheap_purge_bytes`].
    cheap_bytes: u64,
    quota_bytes: u64,
    /// The free space of the file system.
    pub free_bytes: u64,
    /// The newest compaction whose purge was deferred, and the newest whose purge somebody waits for, until
    /// these are complete.
    deferred: Option<i64>,
    hurried: Option<i64>,
    /// Bytes of pages that the purge has changed since the last checkpoint began.
    changed_bytes: u64,
    /// The purge waits until this time, for example for readers.
    allowed_ns: u64,
    /// When the last slice was committed.
    pub committed_ns: u64,
    /// Replies to physical compactions whose purge is complete. They are sent after the next
    /// checkpoint, which makes the space reusable.
    complete: Vec<(ReplyTarget, Outcome)>,
    /// Replies that the running checkpoint will release.
    awaiting_checkpoint: Vec<(ReplyTarget, Outcome)>,
    counts: PurgeCounts,
}

/// Work of the purge since the process started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PurgeCounts {
    /// Revisions of keys that were removed.
    pub removed: u64,
    /// Bytes of pages that the purge changed and that a checkpoint has to write.
    pub changed_bytes: u64,
    /// The part of the store's size that is known to be dead, and not removed yet.
    pub dead_bytes: u64,
    /// Slices that have run.
    pub slices: u64,
    /// How often a slice has left nothing to purge.
    pub completed: u64,
}

/// Returns the compacted revision of the batch that is closed, unless a slice is being read.
pub fn closed_batch(machine: &TreeStateMachine) -> Option<i64> {
    machine.purge()?.purger().closed_for()
}

/// Returns whether the purge runs at full speed even while clients write: an operator waits for it, or it
/// has to make up for a restart before the next one may come.
fn is_urgent(machine: &TreeStateMachine, context: &PurgeContext) -> bool {
    let is_catching_up = |purge: &Purge| purge.is_catching_up(machine.meta());
    context.is_defragmenting || machine.purge().is_some_and(is_catching_up)
}

impl PurgeThrottle {
    pub fn new(config: &ReplicaConfig) -> PurgeThrottle {
        PurgeThrottle {
            slices: Slices::new(config),
            debt: PurgeWork::default(),
            cheap_bytes: config.cheap_purge_bytes,
            quota_bytes: config.quota_bytes.unwrap_or(u64::MAX),
            free_bytes: u64::MAX,
            deferred: None,
            hurried: None,
            changed_bytes: 0,
            allowed_ns: 0,
            committed_ns: 0,
            complete: Vec::new(),
            awaiting_checkpoint: Vec::new(),
            counts: PurgeCounts::default(),
        }
    }

    pub fn counts(&self) -> PurgeCounts {
        self.counts
    }

    /// Lets the purge wait until a time. Writes never wait for a purge that must wait itself.
    pub fn wait_until(&mut self, until_ns: u64, now_ns: u64) {
        self.allowed_ns = until_ns;
        if now_ns < until_ns.max(self.slices.retry_ns) {
            self.debt = PurgeWork::default();
        }
    }

    /// Records changes of keys. Each leaves one event to read and at most one to remove; the debt is higher,
    /// so that the purge catches up after a pause.
    pub fn applied(&mut self, changes: usize) {
        self.debt.read += 2 * changes;
        self.debt.removed += match self.hurried {
            Some(_) => 4 * changes,
            None => changes + changes.div_ceil(2),
        };
    }

    fn debt(&self) -> usize {
        self.debt.read.max(self.debt.removed)
    }

    /// Returns whether writes have to wait for the purge.
    pub fn is_behind(&self) -> bool {
        self.slices.is_behind(self.debt())
    }

    /// Returns whether the store has dead events that a purge without waits might have removed.
    pub fn has_deferred(&self) -> bool {
        self.deferred.is_some()
    }

    /// Defers nothing until the purge of this compaction is complete.
    pub fn hurry(&mut self, compacted: i64) {
        self.hurried = Some(compacted);
    }

    /// Returns whether the purge waits for the next checkpoint.
    pub fn is_budget_used(&self) -> bool {
        self.changed_bytes >= limits::PURGE_BYTES_PER_CHECKPOINT
    }

    /// Returns whether the server is busy, and nobody needs the space soon.
    fn has_time(&self, machine: &TreeStateMachine, context: &PurgeContext) -> bool {
        context.activity.is_busy(context.now_ns)
            && self.has_space(machine)
            && !self.is_awaited(machine, context)
    }

    fn has_space(&self, machine: &TreeStateMachine) -> bool {
        machine.meta().live_bytes < self.free_bytes.min(self.quota_bytes / 2)
    }

    /// Returns whether a request waits for the purge, or for the checkpoint that completes it.
    pub fn is_awaited(&self, machine: &TreeStateMachine, context: &PurgeContext) -> bool {
        context.lacks_space
            || context.is_defragmenting
            || self.hurried.is_some()
            || machine.is_purge_awaited()
            || self.has_ended_physical()
            || !self.awaiting_checkpoint.is_empty()
    }

    /// Returns a function that decides what happens to a complete batch.
    fn batch_start(
        &self,
        machine: &TreeStateMachine,
        context: &PurgeContext,
    ) -> impl Fn(&Purge, &Meta) -> BatchStart + use<> {
        let has_time = self.has_time(machine, context);
        let cheap_bytes = self.cheap_bytes;
        let has_hashes = context.has_hashes;
        move |purge, meta| {
            if has_time && !purge.purger().pays(meta, cheap_bytes) {
                BatchStart::Later
            } else if has_hashes && purge.purger().closed_for().is_none() {
                // No slice runs until these hashes have ended; see `FrontReaders::hash_wait_end`.
                BatchStart::AfterReaders
            } else {
                BatchStart::Now
            }
        }
    }

    /// Returns whether there is work that is not deferred.
    pub fn is_pending(&self, machine: &TreeStateMachine, context: &PurgeContext) -> bool {
        let meta = machine.meta();
        machine.purge().is_none_or(|purge| {
            purge.can_read(meta)
                || purge.purger().is_removing()
                || purge.can_begin_batch(meta)
                    && self.batch_start(machine, context)(purge, meta) != BatchStart::Later
        })
    }

    /// Returns when [`PurgeThrottle::run`] has something to do.
    pub fn next_ns(&self, machine: &TreeStateMachine, context: &PurgeContext) -> u64 {
        if !self.is_pending(machine, context) {
            let is_deferred = machine.has_purge_work();
            return if is_deferred {
                context.activity.busy_until_ns
            } else {
                u64::MAX
            };
        }
        let pause_us = if context.lacks_space || is_urgent(machine, context) {
            0
        } else if self.has_time(machine, context) {
            BUSY_SLICE_PAUSE_US
        } else {
            limits::SLICE_PAUSE_US
        };
        // A busy server nearly always has a checkpoint running.
        let yields = context.is_memory_reserved
            && !context.activity.is_busy(context.now_ns)
            && !self.is_awaited(machine, context);
        let due_ns = if self.is_budget_used() || yields {
            u64::MAX
        } else {
            context
                .activity
                .next_slice_ns(self.slices.began_ns, pause_us)
        };
        self.slices
            .next_ns(self.debt(), due_ns)
            .max(self.allowed_ns)
    }

    /// Commits the slice that is read, and returns the job for the next one if that is due.
    pub fn run(
        &mut self,
        machine: &mut TreeStateMachine,
        context: &PurgeContext,
    ) -> Result<Option<Job>, Failure> {
        let now_ns = context.now_ns;
        if now_ns >= self.allowed_ns
            && let Some(purge) = self.slices.take_result()
        {
            self.commit(machine, purge, context)?;
            if closed_batch(machine).is_some() {
                // The next turn finds out which hashes the batch has to wait for.
                self.wait_until(u64::MAX, now_ns);
            }
        }
        self.review(machine, context);
        if self.next_ns(machine, context) > now_ns {
            return Ok(None);
        }
        self.slices.begin(now_ns);
        // A large slice could fill enough memory to make the checkpoint urgent.
        let is_in_the_way =
            context.activity.has_writes(now_ns) || machine.store().is_checkpointing();
        let steps_down = is_in_the_way && !is_urgent(machine, context);
        let size = |debt| {
            if context.lacks_space {
                // Only the smallest slice is certain to fit into the reserve.
                self.slices.size(0)
            } else if steps_down {
                self.slices.size(debt)
            } else {
                self.slices.size(usize::MAX)
            }
        };
        let work = PurgeWork {
            read: size(self.debt.read),
            removed: size(self.debt.removed),
        };
        let purge = machine.take_purge();
        Ok(Some(Job::Purge { purge, work }))
    }

    fn commit(
        &mut self,
        machine: &mut TreeStateMachine,
        purge: Box<Purge>,
        context: &PurgeContext,
    ) -> Result<(), Failure> {
        let before = machine.store().dirty_bytes();
        let done = purge.done();
        let removed = match machine.commit_purge(
            purge,
            self.batch_start(machine, context),
            &mut self.complete,
        ) {
            Ok(removed) => removed,
            Err(failure) => {
                return self
                    .slices
                    .failed(failure, &mut machine.damage, context.now_ns);
            }
        };
        self.debt.read = self.debt.read.saturating_sub(done.read);
        self.debt.removed = self.debt.removed.saturating_sub(done.removed);
        let changed_bytes = machine.store().dirty_bytes().saturating_sub(before);
        self.changed_bytes += changed_bytes;
        self.counts.changed_bytes += changed_bytes;
        self.counts.removed += removed;
        self.counts.slices += 1;
        self.committed_ns = context.now_ns;
        if !self.is_pending(machine, context) {
            self.counts.completed += 1;
        }
        Ok(())
    }

    /// Between two slices, forgets the debts and the waits that have no work left.
    fn review(&mut self, machine: &TreeStateMachine, context: &PurgeContext) {
        let Some(purge) = machine.purge() else {
            return;
        };
        let meta = machine.meta();
        if !purge.can_read(meta) {
            self.debt.read = 0;
        }
        if !purge.purger().is_removing() {
            self.debt.removed = 0;
        }
        for wait in [&mut self.deferred, &mut self.hurried] {
            wait.take_if(|compacted| machine.has_purged(*compacted));
        }
        if machine.has_purge_work() && !self.is_pending(machine, context) {
            self.deferred = Some(meta.compacted);
        }
        self.counts.dead_bytes = purge.purger().dead_bytes();
    }

    /// Returns when a checkpoint is due for the purge, if it needs one; the last one began at
    /// `began_ns`.
    pub fn checkpoint_ns(&self, began_ns: u64) -> Option<u64> {
        let wanted = self.is_budget_used() || self.has_ended_physical();
        wanted.then(|| began_ns.saturating_add(limits::PURGE_CHECKPOINT_MS * 1_000_000))
    }

    /// Returns whether the purge of a physical compaction has ended since the last checkpoint began.
    pub fn has_ended_physical(&self) -> bool {
        !self.complete.is_empty()
    }

    /// Records that a checkpoint begins.
    pub fn checkpoint_begins(&mut self) {
        self.changed_bytes = 0;
        self.awaiting_checkpoint.append(&mut self.complete);
    }

    /// Records that the checkpoint has ended. If it is durable, moves the replies that waited for
    /// it to `outcomes`; otherwise they wait for the next one.
    pub fn checkpoint_ends(&mut self, durable: bool, outcomes: &mut Vec<(ReplyTarget, Outcome)>) {
        if durable {
            outcomes.append(&mut self.awaiting_checkpoint)
        } else {
            self.complete.append(&mut self.awaiting_checkpoint)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quoin_state::apply::OutcomeKind;

    fn throttle() -> PurgeThrottle {
        let incarnation = quoin_state::command::Incarnation { member: 1, boot: 1 };
        PurgeThrottle::new(&ReplicaConfig::single_member(
            quoin_etcd::ids::ClusterId(1),
            incarnation,
            1,
        ))
    }

    fn reply() -> (ReplyTarget, Outcome) {
        let outcome = OutcomeKind::Failed(quoin_protocol::api::Error::Stopped).at(1);
        (ReplyTarget::of(0), outcome)
    }

    #[test]
    fn a_used_share_asks_for_a_checkpoint() {
        let mut purge_throttle = PurgeThrottle {
            changed_bytes: limits::PURGE_BYTES_PER_CHECKPOINT - 1,
            ..throttle()
        };
        assert_eq!(purge_throttle.checkpoint_ns(5), None);
        purge_throttle.changed_bytes += 1;
        let interval_ns = limits::PURGE_CHECKPOINT_MS * 1_000_000;
        assert_eq!(purge_throttle.checkpoint_ns(5), Some(5 + interval_ns));
        purge_throttle.checkpoint_begins();
        assert_eq!(purge_throttle.checkpoint_ns(5), None);
    }

    #[test]
    fn a_physical_compaction_is_answered_after_a_checkpoint_that_began_after_its_purge() {
        let mut purge_throttle = throttle();
        let mut outcomes = Vec::new();
        purge_throttle.checkpoint_begins();
        purge_throttle.complete.push(reply());
        assert!(purge_throttle.checkpoint_ns(0).is_some());
        purge_throttle.checkpoint_ends(true, &mut outcomes);
        assert!(outcomes.is_empty());
        purge_throttle.checkpoint_begins();
        purge_throttle.checkpoint_ends(false, &mut outcomes);
        assert!(outcomes.is_empty(), "the disk was full");
        purge_throttle.checkpoint_begins();
        purge_throttle.checkpoint_ends(true, &mut outcomes);
        assert_eq!(outcomes.len(), 1);
    }
}
