//! Decides when waiting changes are flushed into the key tree.
//!
//! A busy server flushes only as much as new changes require. Any other flushes all of them from time to
//! time, so that reads look in one place.

use super::activity::Activity;
use super::reply_target::TreeStateMachine;
use super::slices::Slices;
use crate::jobs::Job;
use crate::replica::config::{MS, ReplicaConfig};
use quoin_state::apply::Failure;
use quoin_state::limits;
use quoin_storage::mvcc;
use quoin_storage::tree::{FlushPlan, TreeError, TrimPlan, Writer};

/// Runs the flush; see the module.
#[derive(Debug)]
pub struct FlushThrottle {
    pub slices: Slices<Result<FlushPlan, TreeError>>,
    /// The slices that trim the journal. They only free space, so they never wait.
    pub trims: Slices<Result<TrimPlan, TreeError>>,
    debt: f64,
    /// [`Writer::key_changes`] when the debt was last raised.
    key_changes: u64,
    /// A server that is not busy flushes from this time on.
    rests_until_ns: u64,
    /// Whether a defragmentation waits for the flush, which then runs at full speed.
    pub is_urgent: bool,
}

/// A flush may enlarge the tree, and nothing depends on it. So it leaves scarce space to others.
pub fn can_flush(store: &Writer) -> bool {
    store.has_flush_work() && !store.full() && store.extra_reserve() == 0
}

/// Flushs before the last checkpoints of a server that stops, if little waits. A file without a journal opens
/// faster, and older releases can read it. Such a server has no clients to give way to.
pub fn flush_before_stop(store: &mut Writer) {
    while (can_flush(store) || store.has_trim_work() && !store.has_flush_work())
        && store.write_buffer_bytes() <= limits::WRITE_BUFFER_BYTES_FLUSHED_AT_STOP
        && store.dirty_bytes() < limits::DIRTY_BYTES_CHECKPOINT.min(store.reserve_left())
        // After a failure, the changes stay in the journal.
        && store.flush_now(limits::SLICE_CHANGES).is_ok()
    {}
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
        }
    }

    /// Returns whether writes have to wait for the flush.
    pub fn is_behind(&self) -> bool {
        self.slices.is_behind(self.debt as usize)
    }

    /// Returns when [`FlushThrottle::run`] has something to do.
    pub fn next_ns(&self, store: &Writer, activity: &Activity) -> u64 {
        let paced_ns = activity.next_slice_ns(self.slices.began_ns, limits::SLICE_PAUSE_US);
        let due_ns = paced_ns
            .max(activity.busy_until_ns)
            .max(self.rests_until_ns);
        match can_flush(store) {
            true if self.is_urgent => self.slices.next_ns(0, 0),
            true => self.slices.next_ns(self.debt as usize, due_ns),
            false => u64::MAX,
        }
    }

    /// Returns when [`FlushThrottle::trim`] has something to do.
    pub fn next_trim_ns(&self, store: &Writer, activity: &Activity) -> u64 {
        match store.has_trim_work() {
            true => self.trims.next_ns(
                0,
                activity.next_slice_ns(self.trims.began_ns, limits::SLICE_PAUSE_US),
            ),
            false => u64::MAX,
        }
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
        let store = machine.store_mut();
        let changes =
            store.key_changes() - std::mem::replace(&mut self.key_changes, store.key_changes());
        self.debt += store.flush_rate() * changes as f64;
        if let Some(plan) = self.slices.take_result().filter(|_| can_flush(store)) {
            let pass = store.flush_passes();
            match plan.and_then(|plan| store.flush(plan)) {
                Ok(flushed) => {
                    self.debt = (self.debt - flushed.max(1) as f64).max(0.0);
                    if store.flush_passes() > pass && activity.has_writes(now_ns) {
                        self.rests_until_ns = now_ns + limits::FLUSH_REST_MS * MS;
                    }
                }
                Err(error) => self.slices.failed(
                    mvcc::Error::from(error).into(),
                    &mut machine.damage,
                    now_ns,
                )?,
            }
        }
        if !can_flush(machine.store()) || now_ns < self.slices.retry_ns {
            (self.debt, self.rests_until_ns) = (0.0, now_ns + limits::FLUSH_REST_MS * MS);
        }
        if self.next_ns(machine.store(), activity) > now_ns {
            return Ok(None);
        }
        self.slices.begin(now_ns);
        let wanted = if activity.has_writes(now_ns) && !self.is_urgent {
            self.debt as usize
        } else {
            usize::MAX
        };
        Ok(Some(Job::Flush(self.slices.size(wanted))))
    }
}
