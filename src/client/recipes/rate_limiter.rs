//! A rate limiter with fixed windows.

use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use tokio::sync::Mutex;

use super::error::RecipeError;
use super::requests::key_prefix;
use super::retry::retry_for;
use crate::{Client, ClientError};
use quoin_protocol::api::{AddRequest, Error};

/// The time for which new keys get the same lease.
const LEASE_REUSE: Duration = Duration::from_secs(10);

/// The least time for which a key outlives its window. A client whose clock is behind by more would find the
/// key missing, and count from 0 again.
const KEY_GRACE: Duration = Duration::from_secs(60);

/// Admits at most `limit` calls in each window, among all clients that use its name.
///
/// Windows begin at the multiples of their length since the Unix epoch, by each client's own clock. A call counts
/// in the window in which it began. So twice the limit may pass around the end of a window.
///
/// Each window has a key, `name/START` with the start in milliseconds, which a lease deletes later.
#[derive(Debug, Clone)]
pub struct RateLimiter {
    client: Client,
    key_prefix: Vec<u8>,
    limit: u32,
    window: Duration,
    /// The lease for new keys, and when it was requested. It is never renewed.
    lease: Arc<Mutex<Option<(i64, Instant)>>>,
}

impl RateLimiter {
    /// Creates the handle of a rate limiter by name. All clients must pass the same `limit` and the same `window`,
    /// which lasts at least a millisecond.
    pub fn new(
        client: &Client,
        name: impl AsRef<[u8]>,
        limit: u32,
        window: Duration,
    ) -> RateLimiter {
        RateLimiter {
            client: client.clone(),
            key_prefix: key_prefix(name.as_ref()),
            limit,
            window: window.max(Duration::from_millis(1)),
            lease: Arc::default(),
        }
    }

    /// Counts a call and returns true, unless the current window has reached its limit.
    pub async fn try_acquire(&self) -> Result<bool, RecipeError> {
        self.count_in(self.current_window()).await
    }

    /// Waits for a window that has not reached its limit, and counts a call. Waiting calls have no order.
    pub async fn acquire(&self) -> Result<(), RecipeError> {
        loop {
            let start = self.current_window();
            if self.count_in(start).await? {
                return Ok(());
            }
            let end = start.saturating_add(self.window);
            tokio::time::sleep(end.saturating_sub(since_epoch())).await;
        }
    }

    /// Returns the start of the current window.
    fn current_window(&self) -> Duration {
        let now = since_epoch();
        // The remainder is at most `now`, whose nanoseconds fit.
        now - Duration::from_nanos((now.as_nanos() % self.window.as_nanos()) as u64)
    }

    async fn count_in(&self, window_start: Duration) -> Result<bool, RecipeError> {
        let start = window_start.as_millis().to_string();
        let key = [&self.key_prefix[..], start.as_bytes()].concat();
        let add = AddRequest::new(&key, 1).with_ceiling(self.limit.into());
        loop {
            let add = add.with_lease(self.lease().await?);
            // If an attempt with an unknown outcome has counted, too, the window only admits fewer calls.
            let added = retry_for(self.client.deadline(), || self.client.add_with(add)).await;
            match added {
                Ok(_) => return Ok(true),
                Err(ClientError::OutOfBounds(_)) => return Ok(false),
                // Somebody has revoked it.
                Err(ClientError::Refused(Error::LeaseNotFound)) => *self.lease.lock().await = None,
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Returns a lease that outlives the current window.
    async fn lease(&self) -> Result<i64, ClientError> {
        let mut lease = self.lease.lock().await;
        if let Some((id, requested_at)) = *lease
            && requested_at.elapsed() < LEASE_REUSE
        {
            return Ok(id);
        }
        let ttl = self.window.saturating_add(LEASE_REUSE + KEY_GRACE);
        let ttl = ttl.as_secs_f64().ceil() as i64;
        let requested_at = Instant::now();
        let granted = retry_for(self.client.deadline(), || self.client.lease_grant(ttl)).await?;
        *lease = Some((granted.body.id, requested_at));
        Ok(granted.body.id)
    }
}

fn since_epoch() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}
