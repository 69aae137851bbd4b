//! A semaphore: a limited number of holders at a time.

use super::error::RecipeError;
use super::key_monitor::KeyMonitor;
use super::key_watcher::{changed, deleted, wait_for};
use super::requests::prefix_end;
use super::wait_queue::QueuePosition;
use crate::{Client, ClientError, LeaseLost};
use quoin_protocol::api::Compare;

/// A lock by name that up to `permits` clients may hold at a time, granted in the order of the
/// requests.
///
/// Each holder marks its own key as holding a permit. Among the waiting clients, only the first
/// watches for a released permit. Each of the others watches the client ahead of it, until that
/// client gets a permit or leaves.
#[derive(Debug, Clone)]
pub struct Semaphore {
    client: Client,
    name: Vec<u8>,
    permits: u32,
    ttl: i64,
}

/// Represents a held permit, until the permit is released or lost. Dropping this value releases the
/// permit in the background.
#[derive(Debug)]
#[must_use = "the permit is released when this value is dropped"]
pub struct Permit {
    position: QueuePosition,
    monitor: KeyMonitor,
}

/// The value of a key whose owner holds a permit.
const HELD: &[u8] = b"held";

impl Semaphore {
    /// Creates the handle of a semaphore by name. All clients must pass the same number of permits,
    /// at least one. Each holder and each waiter has a lease of `ttl` seconds.
    pub fn new(client: &Client, name: impl AsRef<[u8]>, permits: u32, ttl: i64) -> Semaphore {
        Semaphore {
            client: client.clone(),
            name: name.as_ref().to_vec(),
            permits: permits.max(1),
            ttl,
        }
    }

    /// Waits for a permit. Dropping the future gives up the place in the queue.
    pub async fn acquire(&self) -> Result<Permit, RecipeError> {
        let mut position = QueuePosition::join(&self.client, &self.name, b"", self.ttl).await?;
        let permits = i64::from(self.permits);
        let monitor = position.monitor();
        let end = prefix_end(&position.key_prefix);
        loop {
            let ahead = monitor.while_held(position.ahead(permits + 1)).await?;
            let holding = ahead.first.len() as i64;
            let Some(last) = ahead.last.filter(|_| holding >= permits) else {
                break;
            };
            let from = ahead.revision + 1;
            let watch = if holding == permits {
                // All clients ahead hold a permit, so any release frees one.
                deleted(&position.key_prefix, &end, from)
            } else {
                changed(&last.key, &[], from)
            };
            monitor.while_held(wait_for(&self.client, watch)).await?;
        }
        // The next client in the queue waits for this change.
        monitor.while_held(position.set_value(HELD)).await?;
        Ok(Permit { position, monitor })
    }

    /// Acquires a permit if one is free.
    pub async fn try_acquire(&self) -> Result<Option<Permit>, RecipeError> {
        let mut position = QueuePosition::join(&self.client, &self.name, b"", self.ttl).await?;
        let permits = i64::from(self.permits);
        if position.ahead(permits).await?.first.len() as i64 >= permits {
            position.session.close().await?;
            return Ok(None);
        }
        position.set_value(HELD).await?;
        let monitor = position.monitor();
        Ok(Some(Permit { position, monitor }))
    }
}

impl Permit {
    /// Returns the revision at which this holder joined the queue; it is unique to each holder.
    pub fn fence(&self) -> i64 {
        self.position.create_revision
    }

    /// A comparison for transactions: the transaction succeeds only while the permit is held.
    pub fn held(&self) -> Compare<'_> {
        self.position.held()
    }

    /// Returns why the permit was lost, or `None` if no loss has been detected. Sends no request.
    pub fn loss_reason(&self) -> Option<LeaseLost> {
        self.monitor.loss_reason()
    }

    /// Waits until the permit is lost, because its lease may have ended or its key was deleted.
    pub async fn lost(&self) -> LeaseLost {
        self.monitor.lost().await
    }

    /// Releases the permit; returns when that is done.
    pub async fn release(self) -> Result<(), ClientError> {
        self.position.session.close().await
    }
}
