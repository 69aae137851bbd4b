//! A rate limiter with fixed windows.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, UNIX_EPOCH};

use tokio::sync::OnceCell;

use super::error::RecipeError;
use super::requests::key_prefix;
use super::retry::retry_for;
use crate::{Client, ClientError};
use quoin_protocol::api::{AddRequest, Error};
use quoin_transport::sync::lock;

/// The time for which new keys get the same lease.
const LEASE_REUSE: Duration = Duration::from_secs(10);

/// The least time for which a key outlives its window. A client whose clock is behind by more would find the
/// key missing, and count from 0 again.
const KEY_GRACE: Duration = Duration::from_secs(60);

/// Admits at most `limit` calls in each window, among all clients that use its name.
///
/// Windows begin at the multiples of their length since the Unix epoch, by each client's own clock. A call counts
/// in the window in which it returns, so twice the limit may pass around the end of a window. If its window ends
/// before the reply arrives, it counts again; with windows shorter than a round trip, it fails at its deadline.
///
/// Each window has a key, `name/START` with the start in milliseconds, which a lease deletes later.
#[derive(Debug, Clone)]
pub struct RateLimiter {
    client: Client,
    key_prefix: Vec<u8>,
    limit: u32,
    window: Duration,
    grant: Arc<Mutex<Option<Arc<Grant>>>>,
}

/// One request for the lease of new keys, which is never renewed. All calls that wait for it share its error, too;
/// otherwise they would time out one after the other.
#[derive(Debug)]
struct Grant {
    requested_at: Instant,
    lease: OnceCell<Result<i64, ClientError>>,
}

impl Grant {
    fn is_usable(&self) -> bool {
        self.requested_at.elapsed() < LEASE_REUSE && !matches!(self.lease.get(), Some(Err(_)))
    }
}

/// The result of counting a call in a window.
struct Verdict {
    window_start: Duration,
    is_admitted: bool,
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
            grant: Arc::default(),
        }
    }

    /// Counts a call and returns true, unless the current window has reached its limit.
    pub async fn try_acquire(&self) -> Result<bool, RecipeError> {
        Ok(self.count().await?.is_admitted)
    }

    /// Waits for a window that has not reached its limit, and counts a call. Waiting calls have no order.
    pub async fn acquire(&self) -> Result<(), RecipeError> {
        loop {
            let verdict = self.count().await?;
            if verdict.is_admitted {
                return Ok(());
            }
            let end = verdict.window_start.saturating_add(self.window);
            tokio::time::sleep(end.saturating_sub(since_epoch())).await;
        }
    }

    /// Returns the start of the current window.
    fn current_window(&self) -> Duration {
        let now = since_epoch();
        // The remainder is at most `now`, whose nanoseconds fit.
        now - Duration::from_nanos((now.as_nanos() % self.window.as_nanos()) as u64)
    }

    /// Counts a call until its window is still the current one when the reply arrives. Otherwise an outage would
    /// admit the calls of all its windows at once.
    async fn count(&self) -> Result<Verdict, ClientError> {
        let began = Instant::now();
        loop {
            let time_left = self.client.deadline().saturating_sub(began.elapsed());
            // If an attempt with an unknown outcome has counted, too, the window only admits fewer calls.
            let verdict = retry_for(time_left, || self.count_once()).await?;
            if verdict.window_start == self.current_window() {
                return Ok(verdict);
            }
            if time_left.is_zero() {
                return Err(ClientError::Deadline);
            }
        }
    }

    async fn count_once(&self) -> Result<Verdict, ClientError> {
        loop {
            let lease = self.lease().await?;
            let window_start = self.current_window();
            let start = window_start.as_millis().to_string();
            let key = [&self.key_prefix[..], start.as_bytes()].concat();
            let add = AddRequest::new(&key, 1).with_ceiling(self.limit.into());
            let is_admitted = match self.client.add_with(add.with_lease(lease)).await {
                Ok(_) => true,
                Err(ClientError::OutOfBounds(_)) => false,
                // Somebody has revoked it.
                Err(ClientError::Refused(Error::LeaseNotFound)) => {
                    *lock(&self.grant) = None;
                    continue;
                }
                Err(error) => return Err(error),
            };
            return Ok(Verdict {
                window_start,
                is_admitted,
            });
        }
    }

    /// Returns a lease that outlives the current window.
    async fn lease(&self) -> Result<i64, ClientError> {
        let ttl = self.window.saturating_add(LEASE_REUSE + KEY_GRACE);
        let ttl = ttl.as_secs_f64().ceil() as i64;
        let request = || async move {
            let granted = self.client.lease_grant(ttl).await;
            granted.map(|granted| granted.body.id)
        };
        let grant = self.current_grant();
        let lease = grant.lease.get_or_init(request).await;
        lease.clone()
    }

    fn current_grant(&self) -> Arc<Grant> {
        let mut current = lock(&self.grant);
        current.take_if(|grant| !grant.is_usable());
        Arc::clone(current.get_or_insert_with(|| {
            Arc::new(Grant {
                requested_at: Instant::now(),
                lease: OnceCell::new(),
            })
        }))
    }
}

fn since_epoch() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}
