//! A lease that is kept alive, and the keys attached to it.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use tokio::runtime::{Handle, Id};
use tokio::select;
use tokio::sync::Notify;

use super::error::RecipeError;
use super::loss_view::LossView;
use super::retry::retry_for;
use crate::asynchronous::LeaseView;
use crate::{Client, ClientError, LeaseKeeper, LeaseLost};
use quoin_protocol::api::Error;
use quoin_transport::sync::lock;

/// A lease that is kept alive until the session is dropped. The keys attached to the lease are
/// deleted when it ends: at once when the session is closed, soon after the session is dropped, and
/// when the lease expires if the process dies.
#[derive(Debug)]
pub struct Session {
    client: Client,
    keeper: LeaseKeeper,
    runtime: Handle,
    closed: bool,
}

impl Session {
    /// Grants a lease of `ttl` seconds and keeps it alive in a background task.
    ///
    /// With a short `ttl`, the keys of a dead process are deleted soon. With a long one, a process
    /// keeps its keys while the server restarts. The server enforces a minimum (2 s by default).
    pub async fn open(client: &Client, ttl: i64) -> Result<Session, ClientError> {
        let runtime = Handle::current();
        // If the response is lost, the lease has no keys and expires by itself.
        let time_limit = client.deadline();
        let granted = retry_for(time_limit, || async { client.lease_grant(ttl).await }).await?;
        let keep = || async { client.keep_lease(granted.body.id).await };
        let keeper = retry_for(time_limit, keep).await?;
        Ok(Session {
            client: client.clone(),
            keeper,
            runtime,
            closed: false,
        })
    }

    /// Returns the id of the lease, for attaching keys.
    pub fn lease(&self) -> i64 {
        self.keeper.id()
    }

    /// Returns the client with which the session was opened.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the earliest time at which the lease can expire; see [`LeaseKeeper::valid_until`].
    pub fn valid_until(&self) -> Instant {
        self.keeper.valid_until()
    }

    /// Returns why the lease was lost, or `None` if no loss has been detected. Sends no request.
    pub fn loss_reason(&self) -> Option<LeaseLost> {
        self.keeper.loss_reason()
    }

    /// Waits until the lease is lost.
    pub async fn lost(&self) -> LeaseLost {
        self.keeper.lost().await
    }

    /// For the C library: reports the loss without borrowing this value.
    #[doc(hidden)]
    pub fn loss_view(&self) -> LossView {
        LossView::new(self.lease_view())
    }

    pub(super) fn lease_view(&self) -> LeaseView {
        self.keeper.view()
    }

    /// Revokes the lease, which deletes every key attached to it. After a successful return the
    /// keys are gone, and no delayed write can create one again. Temporary errors are retried until
    /// the client's deadline; after an error the lease ends by itself when it expires. If the future
    /// is dropped, the lease is revoked in the background.
    pub async fn close(mut self) -> Result<(), ClientError> {
        let revoked = revoke(&self.client, self.lease()).await;
        // Not earlier: if this future is dropped, the session must still revoke the lease.
        self.closed = true;
        revoked
    }

    /// Repeats an operation until it succeeds, until it fails permanently, or until the lease is
    /// lost. The operation must be safe to repeat.
    pub(super) async fn retry<T, F: Future<Output = Result<T, ClientError>>>(
        &self,
        attempt: impl FnMut() -> F,
    ) -> Result<T, RecipeError> {
        let trying = async {
            let settled = retry_for(Duration::MAX, attempt).await;
            settled.map_err(|error| match error {
                ClientError::Refused(Error::LeaseNotFound) => RecipeError::Lost(LeaseLost::Gone),
                error => RecipeError::Client(error),
            })
        };
        select! {
            biased;
            lost = self.lost() => Err(lost.into()),
            done = trying => done,
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if !self.closed && self.loss_reason().is_none() {
            let client = self.client.clone();
            let id = self.lease();
            let revocation = Revocation::begin(self.runtime.id());
            self.runtime.spawn(async move {
                // The result does not matter: without renewals the lease expires anyway.
                let _ = revoke(&client, id).await;
                drop(revocation);
            });
        }
    }
}

async fn revoke(client: &Client, id: i64) -> Result<(), ClientError> {
    let revoke = || async { client.lease_revoke(id).await };
    match retry_for(client.deadline(), revoke).await {
        Ok(_) | Err(ClientError::Refused(Error::LeaseNotFound)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// For each lease that is being revoked in the background, the runtime that does so.
static REVOCATIONS: Mutex<Vec<Id>> = Mutex::new(Vec::new());
static REVOCATION_ENDED: Notify = Notify::const_new();

/// An entry of [`REVOCATIONS`], which lasts as long as this value.
struct Revocation(Id);

impl Revocation {
    fn begin(runtime: Id) -> Revocation {
        lock(&REVOCATIONS).push(runtime);
        Revocation(runtime)
    }
}

impl Drop for Revocation {
    fn drop(&mut self) {
        let mut revocations = lock(&REVOCATIONS);
        if let Some(at) = revocations.iter().position(|runtime| *runtime == self.0) {
            revocations.swap_remove(at);
        }
        drop(revocations);
        REVOCATION_ENDED.notify_waiters();
    }
}

/// Waits until the leases of all sessions that were dropped on a runtime are revoked.
pub(super) async fn revocations_ended(runtime: Id) {
    loop {
        // Created before the list is examined, so that no notification is missed.
        let ended = REVOCATION_ENDED.notified();
        if !lock(&REVOCATIONS).contains(&runtime) {
            return;
        }
        ended.await;
    }
}
