//! A claimed item, and how its holder learns that the claim is lost.
//!
//! Most claims end within milliseconds, and a task for each would cost more than its request. So one task for
//! each queue handle starts the monitors of those claims that last longer.

use std::sync::{Arc, Weak};
use std::time::Instant;

use tokio::select;
use tokio::sync::{SetOnce, mpsc};
use tokio::time::sleep_until;

use crate::asynchronous::LeaseView;
use crate::recipes::key_monitor::{FIRST_READ_DELAY, KeyMonitor};
use crate::{Client, LeaseLost};
use quoin_protocol::api::OwnedKeyValue;

/// An item claimed from a queue. Dropping this does not give the item back.
#[derive(Debug)]
#[must_use = "the item is delivered again only after `release`, or when the queue handle is closed"]
pub struct Claim {
    pub(super) item: OwnedKeyValue,
    pub(super) mark: Arc<Mark>,
}

/// The key that reserves an item.
#[derive(Debug)]
pub(super) struct Mark {
    pub key: Vec<u8>,
    pub create_revision: i64,
    lease: LeaseView,
    monitor: SetOnce<KeyMonitor>,
}

impl Claim {
    pub(super) fn new(item: OwnedKeyValue, mark: Vec<u8>, fence: i64, lease: LeaseView) -> Claim {
        let mark = Arc::new(Mark {
            key: mark,
            create_revision: fence,
            lease,
            monitor: SetOnce::new(),
        });
        Claim { item, mark }
    }

    /// The value of the item.
    pub fn value(&self) -> &[u8] {
        &self.item.value
    }

    /// Returns the fence, which grows from request to request. If two consumers work on the same item
    /// because the first lost its claim, the second has the larger fence.
    pub fn fence(&self) -> i64 {
        self.mark.create_revision
    }

    /// Returns why the claim was lost, or `None` if no loss has been detected. Sends no request.
    pub fn loss_reason(&self) -> Option<LeaseLost> {
        match self.mark.monitor.get() {
            Some(monitor) => monitor.loss_reason(),
            None => self.mark.lease.loss_reason(),
        }
    }

    /// Waits until the claim is lost, because the lease of its queue handle may have ended or its key was
    /// deleted, as [`Queue::done`](super::Queue::done) also does. Another consumer may then get the item.
    pub async fn lost(&self) -> LeaseLost {
        select! {
            biased;
            monitor = self.mark.monitor.wait() => monitor.lost().await,
            reason = self.mark.lease.lost() => reason,
        }
    }
}

/// Starts the monitor of each claim that still exists after [`FIRST_READ_DELAY`]. So its channel holds only the
/// claims of that time.
#[derive(Debug)]
pub(super) struct MonitorStarter(mpsc::UnboundedSender<(Instant, Weak<Mark>)>);

impl MonitorStarter {
    /// Spawns the task, which ends after this value is dropped.
    pub fn spawn(client: Client) -> MonitorStarter {
        let (sender, mut receiver) = mpsc::unbounded_channel::<(Instant, Weak<Mark>)>();
        tokio::spawn(async move {
            while let Some((due_at, mark)) = receiver.recv().await {
                if mark.strong_count() == 0 {
                    continue;
                }
                sleep_until(due_at.into()).await;
                if let Some(mark) = mark.upgrade() {
                    let (key, created) = (&mark.key, mark.create_revision);
                    let monitor = KeyMonitor::start_at(due_at, &client, &mark.lease, key, created);
                    // Only this task sets it.
                    let _ = mark.monitor.set(monitor);
                }
            }
        });
        MonitorStarter(sender)
    }

    /// Adds claims that have just been made.
    pub fn add(&self, claims: &[Claim]) {
        let due_at = Instant::now() + FIRST_READ_DELAY;
        for claim in claims {
            // If the runtime has ended, so have the renewals, and the claim is lost with its lease.
            let _ = self.0.send((due_at, Arc::downgrade(&claim.mark)));
        }
    }
}
