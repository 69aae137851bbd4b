//! Keeps a lease alive in a task.

use std::time::Instant;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout_at;

use super::client::Client;
use crate::ClientError;
use crate::shared::{LeaseLost, Schedule, unconfirmed};

/// The state of a lease, as its keeper reports it to the holders.
#[derive(Debug, Clone)]
struct LeaseState {
    valid_until: Instant,
    lost: Option<LeaseLost>,
}

impl LeaseState {
    /// Returns why the lease was lost. Also checks the clock, because the keeper's report comes
    /// late if the process was suspended.
    fn lost(&self) -> Option<LeaseLost> {
        match &self.lost {
            None if Instant::now() >= self.valid_until => Some(unconfirmed()),
            lost => lost.clone(),
        }
    }
}

/// Reads the state of a lease, without keeping the lease alive. Its methods are those of [`LeaseKeeper`].
#[derive(Debug, Clone)]
pub struct LeaseView(watch::Receiver<LeaseState>);

impl LeaseView {
    pub fn valid_until(&self) -> Instant {
        self.0.borrow().valid_until
    }

    pub fn loss_reason(&self) -> Option<LeaseLost> {
        self.0.borrow().lost()
    }

    pub async fn lost(&self) -> LeaseLost {
        let mut lease_state = self.0.clone();
        loop {
            let valid_until = {
                let now = lease_state.borrow_and_update();
                if let Some(lost) = now.lost() {
                    return lost;
                }
                now.valid_until
            };
            // The channel closes without a report if the keeper or its runtime has been dropped.
            if let Ok(Err(_)) = timeout_at(valid_until.into(), lease_state.changed()).await {
                return self.loss_reason().unwrap_or_else(unconfirmed);
            }
        }
    }
}

/// Keeps a lease alive until this value is dropped or the lease is lost. Renews it whenever a third
/// of its time has passed. See [`Client::keep_lease`].
#[derive(Debug)]
#[must_use = "the lease is kept alive until this value is dropped"]
pub struct LeaseKeeper {
    id: i64,
    view: LeaseView,
    task: JoinHandle<()>,
}

impl LeaseKeeper {
    /// The id of the lease.
    pub fn id(&self) -> i64 {
        self.id
    }

    /// Returns the earliest time at which the lease can expire. It is counted from just before the
    /// last confirmed renewal was sent, on this machine's clock, which stops while the machine
    /// sleeps.
    pub fn valid_until(&self) -> Instant {
        self.view.valid_until()
    }

    /// Returns why the lease was lost, or `None` if no loss has been detected.
    pub fn loss_reason(&self) -> Option<LeaseLost> {
        self.view.loss_reason()
    }

    /// Waits until the lease is lost.
    pub async fn lost(&self) -> LeaseLost {
        self.view.lost().await
    }

    pub(crate) fn view(&self) -> LeaseView {
        self.view.clone()
    }
}

impl Drop for LeaseKeeper {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Client {
    /// Renews a lease now, and then whenever a third of its time has passed, in a background task
    /// that runs until the returned value is dropped. Dropping it does not revoke the lease.
    pub async fn keep_lease(&self, id: i64) -> Result<LeaseKeeper, ClientError> {
        let sent_at = Instant::now();
        let renewed = self.lease_keep_alive(id).await?;
        let mut schedule = Schedule::begin(sent_at, renewed.body.ttl)?;
        let (sender, lease_state) = watch::channel(LeaseState {
            valid_until: schedule.valid_until,
            lost: None,
        });
        let client = self.clone();
        let task = tokio::spawn(async move {
            let mut pause = schedule.interval();
            loop {
                tokio::time::sleep(pause).await;
                let sent_at = Instant::now();
                let renewing = client.with_deadline(schedule.attempt(sent_at));
                let attempt = renewing.lease_keep_alive(id).await;
                let attempt = attempt.map(|response| response.body.ttl);
                let next = schedule.next(sent_at, attempt, Instant::now());
                let lost = next.as_ref().err().cloned();
                let valid_until = schedule.valid_until;
                // There may be no receiver left.
                let _ = sender.send(LeaseState { valid_until, lost });
                match next {
                    Ok(wait) => pause = wait,
                    Err(_) => return,
                }
            }
        });
        Ok(LeaseKeeper {
            id,
            view: LeaseView(lease_state),
            task,
        })
    }
}
