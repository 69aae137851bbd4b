//! What the flush and the purge share: one slice at a time, at a pace that follows the writes.

use crate::config::{MS, ReplicaConfig};
use quoin_state::apply::{Damage, Failure};
use quoin_state::limits;

/// The largest slice of background work.
const SLICE_UNITS_MAX: usize = 8;
/// Above this debt, writes wait for the next slice.
const DEBT_UNITS_MAX: usize = 128;
/// The pause after which a flush or a purge that has met damage is tried again.
const DAMAGED_SLICE_RETRY_MS: u64 = 5_000;

/// The slices of one kind of work. Its *debt* is the work that recent writes have made necessary, in
/// changes or events. `R` is the result of a job.
#[derive(Debug)]
pub struct Slices<R> {
    /// See [`ReplicaConfig::slice_changes`].
    unit: usize,
    /// Whether a slice has begun, and is not committed yet.
    is_running: bool,
    result: Option<R>,
    /// When the last slice began.
    pub began_ns: u64,
    /// After a failure, no slice begins before this time.
    pub retry_ns: u64,
    /// The time to wait after a slice that found no space.
    retry_after_ns: u64,
    /// Whether the last slice has failed for damage.
    pub has_met_damage: bool,
}

impl<R> Slices<R> {
    pub fn new(config: &ReplicaConfig) -> Slices<R> {
        Slices {
            unit: config.slice_changes,
            is_running: false,
            result: None,
            began_ns: 0,
            retry_ns: 0,
            retry_after_ns: config.checkpoint.retry_ns,
            has_met_damage: false,
        }
    }

    /// Returns when the replica has something to do. Without a debt, the next slice is due at `due_ns`.
    pub fn next_ns(&self, debt: usize, due_ns: u64) -> u64 {
        if self.result.is_some() {
            // The slice can be committed at once.
            return 0;
        }
        if self.is_running {
            // The end of the job causes a turn.
            return u64::MAX;
        }
        if debt >= limits::SLICE_UNITS_DUE * self.unit {
            return self.retry_ns;
        }
        due_ns.max(self.retry_ns)
    }

    /// Returns the size of a slice that pays a debt.
    pub fn size(&self, debt: usize) -> usize {
        debt.clamp(self.unit, SLICE_UNITS_MAX * self.unit)
    }

    /// Returns whether writes have to wait for the running slice.
    pub fn is_behind(&self, debt: usize) -> bool {
        self.is_running && debt > DEBT_UNITS_MAX * self.unit
    }

    pub fn begin(&mut self, now_ns: u64) {
        assert!(!self.is_running, "one slice runs at a time");
        self.is_running = true;
        self.began_ns = now_ns;
        self.has_met_damage = false;
    }

    pub fn job_ended(&mut self, result: R) {
        assert!(
            self.is_running && self.result.is_none(),
            "a slice has exactly one job"
        );
        self.result = Some(result);
    }

    /// Ends the slice, if its job has ended.
    pub fn take_result(&mut self) -> Option<R> {
        let result = self.result.take()?;
        self.is_running = false;
        Some(result)
    }

    /// Records the failure of a slice; returns it if the server has to stop.
    pub fn failed(
        &mut self,
        failure: Failure,
        damage: &mut Damage,
        now_ns: u64,
    ) -> Result<(), Failure> {
        if let Failure::Refused(_) = failure {
            self.retry_ns = now_ns.saturating_add(self.retry_after_ns);
            return Ok(());
        }
        self.retry_ns = now_ns.saturating_add(DAMAGED_SLICE_RETRY_MS * MS);
        self.has_met_damage = true;
        damage.survive(failure)
    }
}

#[cfg(test)]
mod tests {
    use super::super::activity::Activity;
    use super::*;
    use quoin_etcd::ids::ClusterId;
    use quoin_state::command::Incarnation;

    #[test]
    fn slices_pause_while_clients_write_unless_they_have_a_debt() {
        let config =
            ReplicaConfig::single_member(ClusterId(1), Incarnation { member: 1, boot: 1 }, 1);
        let (slices, mut activity) = (Slices::<()>::new(&config), Activity::new(&config));
        let now_ns = 1_000 * MS;
        assert_eq!(slices.next_ns(0, activity.next_slice_ns(now_ns, 1_000)), 0);

        activity.applied(1, now_ns);
        let due_ns = activity.next_slice_ns(now_ns, 1_000);
        let debt = limits::SLICE_UNITS_DUE * config.slice_changes;
        assert_eq!(slices.next_ns(debt - 1, due_ns), now_ns + MS);
        assert_eq!((slices.next_ns(debt, due_ns), slices.size(debt)), (0, debt));

        let idle_ns = now_ns + limits::WRITES_IDLE_MS * MS;
        assert_eq!(activity.next_slice_ns(idle_ns, 1_000), idle_ns);
    }
}
