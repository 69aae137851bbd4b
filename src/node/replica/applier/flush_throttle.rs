//! Decides when the write buffer is flushed into the key tree.
//!
//! While clients write, the server flushes only as much as their changes require, so that many of these share a leaf.
//! When they pause, it flushes everything, so that reads look in one place.

use super::activity::Activity;
use super::reply_target::TreeStateMachine;
use super::slices::Slices;
use crate::config::{MS, ReplicaConfig};
use crate::jobs::Job;
use quoin_state::apply::Failure;
use quoin_state::limits;
use quoin_storage::mvcc;
use quoin_storage::tree::{FlushPlan, TreeError, TrimPlan, Writer};

/// A sole voter that stops flushes its write buffer first if that takes no more than this.
const WRITE_BUFFER_BYTES_FLUSHED_AT_STOP: u64 = 2 * limits::MIB as u64;

/// Runs the flush.
#[derive(Debug)]
pub struct FlushThrottle {
    pub slices: Slices<Result<FlushPlan, TreeError>>,
    /// The slices that trim the journal. They only free space, so they never wait.
    pub trims: Slices<Result<TrimPlan, TreeError>>,
    /// The number of changes that have to be flushed because of recent writes.
    debt: f64,
    /// [`Writer::key_changes`] when the debt was last raised.
    key_changes: u64,
    /// Without a debt, nothing is flushed before this time.
    rests_until_ns: u64,
    /// Whether a defragmentation waits for the flush, which then runs at full speed.
    pub is_urgent: bool,
    /// See `CheckpointSchedule::is_memory_reserved`.
    pub is_memory_reserved: bool,
}

/// Returns whether there is something to flush, and space for it. A flush may enlarge the tree, and nothing
/// depends on it, so it leaves scarce space to other work.
pub fn can_flush(store: &Writer) -> bool {
    store.has_flush_work() && !store.full() && store.extra_reserve() == 0
}

/// Flushes a small write buffer before the last checkpoints of a server that stops. A file without a journal
/// opens faster. The flush blocks the thread, but no client is left to wait.
pub fn flush_before_stop(store: &mut Writer) {
    while should_flush_before_stop(store) {
        if store.flush_now(limits::SLICE_CHANGES).is_err() {
            // The changes stay in the journal.
            return;
        }
    }
}

fn should_flush_before_stop(store: &Writer) -> bool {
    let is_only_trim_left = store.has_trim_work() && !store.has_flush_work();
    (can_flush(store) || is_only_trim_left)
        && store.write_buffer_bytes() <= WRITE_BUFFER_BYTES_FLUSHED_AT_STOP
        && store.dirty_bytes() < limits::DIRTY_BYTES_CHECKPOINT.min(store.reserve_left())
}

impl FlushThrottle {
    pub fn new(config: &ReplicaConfig, now_ns: u64) -> FlushThrottle {
        FlushThrottle {
            slices: Slices::new(config),
            trims: Slices::new(config),
            debt: 0.0,
            key_changes: 0,
            rests_until_ns: now_ns + limits::FLUSH_REST_MS * MS,
            is_urgent: false,
            is_memory_reserved: false,
        }
    }

    /// Returns whether writes have to wait for the flush.
    pub fn is_behind(&self) -> bool {
        self.slices.is_behind(self.debt as usize)
    }

    /// Returns when [`FlushThrottle::run`] has something to do.
    pub fn next_ns(&self, store: &Writer, activity: &Activity) -> u64 {
        if !can_flush(store) {
            return u64::MAX;
        }
        if self.is_urgent {
            return self.slices.next_ns(0, 0);
        }
        let due_ns = if self.is_memory_reserved {
            u64::MAX
        } else {
            activity.paused_ns().max(self.rests_until_ns)
        };
        self.slices.next_ns(self.debt as usize, due_ns)
    }

    /// Returns when [`FlushThrottle::trim`] has something to do.
    pub fn next_trim_ns(&self, store: &Writer, activity: &Activity) -> u64 {
        if !store.has_trim_work() {
            return u64::MAX;
        }
        let paced_ns = activity.next_slice_ns(self.trims.began_ns, limits::SLICE_PAUSE_US);
        self.trims.next_ns(0, paced_ns)
    }

    /// Like [`FlushThrottle::run`], for the journal.
    pub fn trim(
        &mut self,
        machine: &mut TreeStateMachine,
        activity: &Activity,
        now_ns: u64,
    ) -> Result<Option<Job>, Failure> {
        if let Some(plan) = self.trims.take_result()
            && let Err(error) = plan.and_then(|plan| machine.store_mut().trim(&plan))
        {
            self.trims
                .failed(mvcc::Error::from(error).into(), &mut machine.damage, now_ns)?;
        }
        if self.next_trim_ns(machine.store(), activity) > now_ns {
            return Ok(None);
        }
        self.trims.begin(now_ns);
        Ok(Some(Job::Trim))
    }

    /// Commits the slice that is planned, and returns the job for the next one if that is due.
    pub fn run(
        &mut self,
        machine: &mut TreeStateMachine,
        activity: &Activity,
        now_ns: u64,
    ) -> Result<Option<Job>, Failure> {
        self.raise_debt(machine.store());
        self.commit_slice(machine, now_ns)?;
        if !can_flush(machine.store()) || now_ns < self.slices.retry_ns {
            // Writes must not wait for a flush that cannot run.
            self.debt = 0.0;
            self.rests_until_ns = now_ns + limits::FLUSH_REST_MS * MS;
        }
        if self.next_ns(machine.store(), activity) > now_ns {
            return Ok(None);
        }
        Ok(Some(self.begin_slice(machine.store(), activity, now_ns)))
    }

    /// Adds the debt for the changes since the last call.
    fn raise_debt(&mut self, store: &Writer) {
        let changes = store.key_changes() - self.key_changes;
        self.key_changes = store.key_changes();
        self.debt += store.flush_rate() * changes as f64;
    }

    /// Commits the slice whose job has ended, if any. Drops it if space has become scarce meanwhile.
    fn commit_slice(&mut self, machine: &mut TreeStateMachine, now_ns: u64) -> Result<(), Failure> {
        let Some(plan) = self.slices.take_result() else {
            return Ok(());
        };
        let store = machine.store_mut();
        if !can_flush(store) {
            return Ok(());
        }
        let flushed = match plan.and_then(|plan| store.flush(plan)) {
            Ok(flushed) => flushed,
            Err(error) => {
                let failure = mvcc::Error::from(error).into();
                return self.slices.failed(failure, &mut machine.damage, now_ns);
            }
        };
        self.debt = (self.debt - flushed.max(1) as f64).max(0.0);
        Ok(())
    }

    fn begin_slice(&mut self, store: &Writer, activity: &Activity, now_ns: u64) -> Job {
        self.slices.begin(now_ns);
        let is_in_the_way = activity.has_writes(now_ns) || store.is_checkpointing();
        let wanted = if is_in_the_way && !self.is_urgent {
            self.debt as usize
        } else {
            usize::MAX
        };
        Job::Flush {
            changes: self.slices.size(wanted),
        }
    }
}
