//! Whether a lease, or a key that is attached to it, is lost.

use std::sync::Arc;
use std::time::Instant;

use tokio::select;
use tokio::sync::SetOnce;

use crate::LeaseLost;
use crate::asynchronous::LeaseView;

/// Reports the loss of a lease or of its key, without keeping either alive. A loss is final.
#[derive(Debug, Clone)]
pub struct LossView {
    lease: LeaseView,
    /// Why the key was lost, and when that was noticed.
    loss: Arc<SetOnce<(LeaseLost, Instant)>>,
}

impl LossView {
    pub(super) fn new(lease: LeaseView) -> LossView {
        let loss = Arc::new(SetOnce::new());
        LossView { lease, loss }
    }

    pub(super) fn record(&self, reason: LeaseLost) {
        // The first reason stays.
        let _ = self.loss.set((reason, Instant::now()));
    }

    /// Returns the earliest time at which the lease can expire, or the time at which the key's loss was noticed.
    pub(super) fn valid_until(&self) -> Instant {
        let lease_end = self.lease.valid_until();
        let loss = self.loss.get();
        loss.map_or(lease_end, |(_, noticed_at)| lease_end.min(*noticed_at))
    }

    /// Returns the reason of the loss, or `None` if no loss has been detected.
    pub fn loss_reason(&self) -> Option<LeaseLost> {
        match self.loss.get() {
            Some((reason, _)) => Some(reason.clone()),
            None => self.lease.loss_reason(),
        }
    }

    /// Waits for the loss.
    pub async fn lost(&self) -> LeaseLost {
        select! {
            biased;
            (reason, _) = self.loss.wait() => reason.clone(),
            reason = self.lease.lost() => reason,
        }
    }
}
