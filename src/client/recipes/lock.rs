//! A mutual exclusion lock.

use std::time::Instant;

use super::error::RecipeError;
use super::key_monitor::KeyMonitor;
use super::loss_view::LossView;
use super::wait_queue::QueuePosition;
use crate::{Client, ClientError, LeaseLost};
use quoin_protocol::api::Compare;

/// A lock by name, granted in the order of the requests.
///
/// A distributed lock cannot stop a holder that has lost it without noticing: its process may have
/// been paused, or its packets delayed. The resource that the lock protects must therefore check
/// every write. Within the store, add [`LockGuard::held`] to the comparisons of each transaction.
/// Any other resource compares [`LockGuard::fence`] with the largest fence that it has seen.
///
/// The keys are those of etcd's clients (`name/lease`), so both kinds of client can share a lock.
/// No name may begin with another lock's name and a slash, such as `jobs/nightly` if there is a
/// lock `jobs`.
///
/// ```no_run
/// # mod quoin { pub use {quoin_client as client, quoin_protocol::api}; }
/// # async fn locked(client: quoin::client::Client) -> Result<(), quoin::client::recipes::RecipeError> {
/// use quoin::client::recipes::Lock;
/// let guard = Lock::new(&client, "jobs/nightly", 10).acquire().await?;
/// println!("held, with fence {}", guard.fence());
/// guard.release().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Lock {
    client: Client,
    name: Vec<u8>,
    ttl: i64,
}

/// Represents a held lock, until the lock is released or lost. Dropping this value releases the
/// lock in the background.
#[derive(Debug)]
#[must_use = "the lock is released when this value is dropped"]
pub struct LockGuard {
    position: QueuePosition,
    monitor: KeyMonitor,
}

impl Lock {
    /// Creates the handle of a lock by name. The holder and each waiter have a lease of `ttl`
    /// seconds: if the holder dies, the next waiter gets the lock after this time.
    pub fn new(client: &Client, name: impl AsRef<[u8]>, ttl: i64) -> Lock {
        Lock {
            client: client.clone(),
            name: name.as_ref().to_vec(),
            ttl,
        }
    }

    /// Waits for the lock. Dropping the future gives up the place in the queue.
    pub async fn acquire(&self) -> Result<LockGuard, RecipeError> {
        let position = QueuePosition::join(&self.client, &self.name, b"", self.ttl).await?;
        let monitor = position.wait().await?;
        Ok(LockGuard { position, monitor })
    }

    /// Acquires the lock if it is free.
    pub async fn try_acquire(&self) -> Result<Option<LockGuard>, RecipeError> {
        let position = QueuePosition::join(&self.client, &self.name, b"", self.ttl).await?;
        if position.ahead(1).await?.last.is_some() {
            position.session.close().await?;
            return Ok(None);
        }
        let monitor = position.monitor();
        Ok(Some(LockGuard { position, monitor }))
    }
}

impl LockGuard {
    /// Returns the fence, which grows from holder to holder: the revision at which this holder
    /// joined the queue.
    pub fn fence(&self) -> i64 {
        self.position.create_revision
    }

    /// Returns the key of this lock; it is deleted the moment the lock is no longer held.
    pub fn key(&self) -> &[u8] {
        &self.position.key
    }

    /// A comparison for transactions: the transaction succeeds only while the lock is really held,
    /// whatever the holder believes.
    pub fn held(&self) -> Compare<'_> {
        self.position.held()
    }

    /// Returns a time until which the lock is held, unless somebody revokes the lease or deletes
    /// the key. Once that has been detected, the time is in the past.
    pub fn valid_until(&self) -> Instant {
        self.monitor.valid_until()
    }

    /// Returns why the lock was lost, or `None` if no loss has been detected. Sends no request.
    pub fn loss_reason(&self) -> Option<LeaseLost> {
        self.monitor.loss_reason()
    }

    /// Waits until the lock is lost, because its lease may have ended or its key was deleted. Await it
    /// alongside the work, and stop the work when it returns.
    pub async fn lost(&self) -> LeaseLost {
        self.monitor.lost().await
    }

    /// For the C library: reports the loss without borrowing this value.
    #[doc(hidden)]
    pub fn loss_view(&self) -> LossView {
        self.monitor.view()
    }

    /// Releases the lock; returns when that is done.
    pub async fn release(self) -> Result<(), ClientError> {
        self.position.session.close().await
    }
}
