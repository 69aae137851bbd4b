//! Checks whether there is disk space to delete the keys of an expired lease.
//!
//! All keys of a lease are deleted in one transaction. If there are many, this can need more space
//! than the tree's reserve holds. If other applications then filled the disk, no checkpoint could ever
//! be written again. So before the expiry of such a lease enters the log, the reserve is extended
//! for it, as for the large deletes of clients (see `proposals::space`). Both use the extra space,
//! but one after the other.

use crate::applier::Applier;
use crate::config::MS;
use crate::fatal::Fatal;
use crate::space::estimator::ESTIMATE_STEPS_PER_TURN;
use quoin_protocol::api::GrantedLease;
use quoin_state::apply::{LargeChange, SpaceEstimate};
use quoin_state::limits;

/// If there is no space to delete the keys of an expired lease, the leader tries again after this
/// time.
const EXPIRY_RETRY_MS: u64 = 10_000;

const RETRY_NS: u64 = EXPIRY_RETRY_MS * MS;

/// Whether a lease can expire now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SpaceCheck {
    /// There is space to delete its keys.
    Passed,
    /// The check continues in a later turn. Other leases wait for it.
    Unfinished,
    /// There is no space at present. Other leases may expire first.
    Failed,
}

/// Checks one lease after the other.
#[derive(Debug, Default)]
pub struct ExpiryCheck {
    /// The lease that is being checked.
    lease: Option<GrantedLease>,
    /// The time of the last step. No more steps follow if the lease is revoked, or if this member
    /// no longer leads.
    checked_ns: u64,
    /// The space that the lease's keys need.
    estimate: SpaceEstimate,
    /// When the estimate was complete.
    estimated_ns: Option<u64>,
    /// If the reserve is being extended: the number of checkpoints that were written before.
    extended_after: Option<u64>,
    /// After a failed check, the next one begins no earlier than this.
    retry_ns: u64,
}

impl ExpiryCheck {
    /// Begins or continues to check a lease. Must not be called while a transaction is suspended,
    /// or while other leases are being deleted, because the check does not include these.
    pub fn run(
        &mut self,
        lease: GrantedLease,
        applier: &mut Applier,
        now_ns: u64,
    ) -> Result<SpaceCheck, Fatal> {
        let keys = applier.machine.lease_keys(lease.id);
        if keys.map_err(Fatal::Store)? <= limits::LEASE_KEYS_PER_GROUP {
            return Ok(SpaceCheck::Passed);
        }
        if now_ns < self.retry_ns {
            return Ok(SpaceCheck::Failed);
        }
        if self.lease != Some(lease) {
            // The reserve is being extended for another lease.
            if self.needs_reserve(now_ns) {
                return Ok(SpaceCheck::Failed);
            }
            *self = ExpiryCheck {
                lease: Some(lease),
                ..ExpiryCheck::default()
            };
        }
        self.checked_ns = now_ns;
        if self.estimated_ns.is_none() {
            self.continue_estimate(lease, applier, now_ns)?;
        }
        let Some(estimated_ns) = self.estimated_ns else {
            return Ok(SpaceCheck::Unfinished);
        };
        Ok(self.decide(applier, estimated_ns, now_ns))
    }

    /// Decides on a lease whose estimate was complete at `estimated_ns`, and ends its check unless it
    /// has to continue.
    fn decide(&mut self, applier: &mut Applier, estimated_ns: u64, now_ns: u64) -> SpaceCheck {
        let is_late = now_ns >= estimated_ns + RETRY_NS;
        let result = match self.find_space(applier) {
            // A slow disk may need longer to extend the reserve. This continues while other leases
            // expire.
            SpaceCheck::Unfinished if is_late && self.extended_after.is_some() => {
                return SpaceCheck::Failed;
            }
            SpaceCheck::Unfinished if is_late => SpaceCheck::Failed,
            result => result,
        };
        match result {
            SpaceCheck::Passed => *self = ExpiryCheck::default(),
            SpaceCheck::Unfinished => {}
            SpaceCheck::Failed => {
                *self = ExpiryCheck {
                    retry_ns: now_ns + RETRY_NS,
                    ..ExpiryCheck::default()
                };
            }
        }
        result
    }

    /// Returns whether the turn that began at `now_ns` has counted only some of a lease's keys.
    pub fn is_counting(&self, now_ns: u64) -> bool {
        self.lease.is_some() && self.estimated_ns.is_none() && self.checked_ns == now_ns
    }

    /// Returns whether a lease waits until the reserve is extended.
    pub fn needs_reserve(&self, now_ns: u64) -> bool {
        self.extended_after.is_some() && now_ns < self.checked_ns + RETRY_NS
    }

    fn continue_estimate(
        &mut self,
        lease: GrantedLease,
        applier: &mut Applier,
        now_ns: u64,
    ) -> Result<(), Fatal> {
        let keys = [LargeChange::RevokeLease(lease.id)];
        let mut steps = ESTIMATE_STEPS_PER_TURN;
        let is_complete =
            applier.estimate_space(&keys, 0, &mut self.estimate, &mut steps, now_ns)?;
        self.estimated_ns = is_complete.then_some(now_ns);
        Ok(())
    }

    /// Returns whether the reserve has space for the estimate; if not, extends it.
    fn find_space(&mut self, applier: &mut Applier) -> SpaceCheck {
        let bytes = self.estimate.bytes;
        let store = applier.machine.store();
        let extra = store.extra_reserve();
        let held = store.extra_reserve_held();
        let checkpoints = store.stats().checkpoints;
        // Another large change may need the extra space.
        let usable = applier.usable_reserve().saturating_sub(extra.min(held));
        match self.extended_after {
            None if bytes <= usable => SpaceCheck::Passed,
            // The extra space is returned after the other change, when the log is empty.
            None if extra > 0 => SpaceCheck::Unfinished,
            None => {
                self.extended_after = Some(checkpoints);
                applier.extend_reserve(bytes);
                SpaceCheck::Unfinished
            }
            // A client has requested the extra space for a large change.
            Some(_) if extra != bytes => {
                self.extended_after = None;
                SpaceCheck::Unfinished
            }
            // The first checkpoint may have begun before the request.
            Some(before)
                if checkpoints <= before + 1
                    && (store.is_checkpointing() || applier.checkpoints.is_requested()) =>
            {
                SpaceCheck::Unfinished
            }
            Some(_) if held >= bytes => SpaceCheck::Passed,
            Some(_) => SpaceCheck::Failed,
        }
    }
}
