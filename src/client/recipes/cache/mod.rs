//! A copy of a key range, which a watch keeps up to date, and linearizable reads confirm.
//!
//! To confirm the copy, the cache notes the time, and reads the store's revision linearizably. Once the
//! watch has reached that revision, the copy contains every write that was acknowledged before that
//! time. Events and progress alone confirm nothing, because a member that is cut off can send them, too.
//!
//! The watch has a connection of its own. If its machine vanishes without closing it, and a new cluster
//! with the same id reaches the copy's revision before the stream notices the silence, the cache cannot
//! tell the two apart until then.

mod clock;
mod follower;
mod shared;
mod snapshot;

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::{Client, ClientError, Prefix};
use clock::uptime;
use follower::{Decoder, Follower};
use quoin_protocol::api::OwnedKeyValue;
use shared::{Shared, task_ended};

pub use snapshot::CacheSnapshot;

/// The lowest bound, which is the resolution of tokio's timers.
const STALENESS_MIN: Duration = Duration::from_millis(1);

/// An in-memory copy of a key range. A background task keeps the copy up to date until the cache is
/// dropped. Reads cost no request and take no lock. The copy always shows the state of one revision.
/// It goes back to an earlier one only if the cluster has, as when it is wiped.
///
/// The copy is usually slightly behind the server, and arbitrarily far during an outage.
/// [`Cache::fresh_snapshot`] fails rather than return a copy that is older than a bound.
/// [`Cache::wait_for_revision`] waits for the caller's own writes; [`Cache::sync`] waits for all
/// writes that were acknowledged before the call.
///
/// The client's user needs only the permission to read the range.
///
/// ```no_run
/// # mod quoin { pub use {quoin_client as client, quoin_protocol::api}; }
/// # async fn trades(client: quoin::client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use quoin::client::recipes::Cache;
/// use std::time::Duration;
/// let flags = Cache::builder(&client)
///     .max_staleness(Duration::from_millis(50))
///     .decode(|pair| pair.value == b"on")
///     .prefix("flags/")
///     .await?;
/// if flags.fresh_snapshot()?.decoded("flags/trading") == Some(&true) {
///     println!("trading was on at most 50 ms ago");
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Cache<T = ()> {
    shared: Arc<Shared<T>>,
    max_staleness: Option<Duration>,
    /// Receives the revision of the copy, and the revision of its last change.
    revisions: watch::Receiver<(i64, i64)>,
    task: JoinHandle<()>,
}

/// The options of a [`Cache`]; see [`Cache::builder`].
#[must_use = "a builder does nothing until `open` or `prefix` is called"]
pub struct CacheBuilder<T = ()> {
    client: Client,
    max_staleness: Option<Duration>,
    decode: Decoder<T>,
}

/// Why [`Cache::fresh_snapshot`] has no snapshot.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum FreshnessError {
    /// The copy may lack a write that was acknowledged longer ago than the bound. The cache keeps trying.
    #[non_exhaustive]
    Stale {
        /// The copy is known to contain only the writes that were acknowledged at least this long ago.
        age: Duration,
        /// The result of [`Cache::update_error`]; `None` while requests still wait for their replies.
        cause: Option<ClientError>,
    },
    /// The cache was opened without [`CacheBuilder::max_staleness`].
    NoBound,
}

impl Cache {
    /// Copies a key range; an empty `range_end` selects the single key. Returns when the copy is
    /// complete.
    pub async fn open(
        client: &Client,
        key: impl AsRef<[u8]>,
        range_end: impl AsRef<[u8]>,
    ) -> Result<Cache, ClientError> {
        Cache::builder(client).open(key, range_end).await
    }

    /// Copies all keys with a prefix.
    pub async fn prefix(client: &Client, prefix: impl AsRef<[u8]>) -> Result<Cache, ClientError> {
        Cache::builder(client).prefix(prefix).await
    }

    /// Begins a cache that bounds its staleness, or decodes its values.
    pub fn builder(client: &Client) -> CacheBuilder {
        CacheBuilder {
            client: client.clone(),
            max_staleness: None,
            decode: Box::new(|_: &OwnedKeyValue| ()),
        }
    }
}

impl<T: Send + Sync + 'static> CacheBuilder<T> {
    /// Sets the bound of [`Cache::fresh_snapshot`], which must be at least 1 ms. The cache then sends a
    /// small read after each three fifths of this time, or sooner if the replies are slow.
    pub fn max_staleness(mut self, bound: Duration) -> CacheBuilder<T> {
        self.max_staleness = Some(bound);
        self
    }

    /// Calls `decode` once for each new or changed pair, and keeps the result for
    /// [`CacheSnapshot::decoded`]. It runs in the cache's task, so it must not block.
    ///
    /// If decoding can fail, return a `Result`: the readers of that key then get the error, never the
    /// previous value, and other keys are not affected. A panic ends all updates of the cache.
    pub fn decode<U>(
        self,
        decode: impl FnMut(&OwnedKeyValue) -> U + Send + 'static,
    ) -> CacheBuilder<U> {
        CacheBuilder {
            client: self.client,
            max_staleness: self.max_staleness,
            decode: Box::new(decode),
        }
    }

    /// Copies a key range; an empty `range_end` selects the single key. Returns when the copy is
    /// complete and, if it has a bound, confirmed. It keeps trying for at least
    /// [`ClientOptions::connect_timeout`](crate::ClientOptions::connect_timeout).
    pub async fn open(
        self,
        key: impl AsRef<[u8]>,
        range_end: impl AsRef<[u8]>,
    ) -> Result<Cache<T>, ClientError> {
        let max_staleness = self.max_staleness;
        if let Some(bound) = max_staleness.filter(|bound| *bound < STALENESS_MIN) {
            let reason = format!("max_staleness must be at least {STALENESS_MIN:?}, not {bound:?}");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, reason).into());
        }
        let (key, range_end) = (key.as_ref().to_vec(), range_end.as_ref().to_vec());
        let follower = Follower::open(self.client, key, range_end, self.decode).await?;
        let cache = Cache {
            shared: follower.shared.clone(),
            max_staleness,
            revisions: follower.revisions.subscribe(),
            task: tokio::spawn(maintain(follower, max_staleness)),
        };
        if max_staleness.is_some() {
            // The first confirmation may have to open a connection, and be too old when it arrives.
            cache.sync().await?;
            cache.sync().await?;
        }
        Ok(cache)
    }

    /// Like [`CacheBuilder::open`], for all keys with a prefix.
    pub async fn prefix(self, prefix: impl AsRef<[u8]>) -> Result<Cache<T>, ClientError> {
        let prefix = Prefix::new(prefix);
        self.open(prefix.key(), prefix.range_end()).await
    }
}

/// The background task of a cache.
async fn maintain<T>(follower: Follower<T>, max_staleness: Option<Duration>) {
    let shared = follower.shared.clone();
    let refresh = async {
        if let Some(bound) = max_staleness {
            shared.refresh(bound).await;
        }
    };
    tokio::join!(follower.run(), refresh);
}

impl<T> Cache<T> {
    /// Returns a snapshot that contains every write that was acknowledged more than
    /// [`CacheBuilder::max_staleness`] before this call, or else an error. It never waits. The time
    /// during which the machine is suspended counts, too.
    #[inline]
    pub fn fresh_snapshot(&self) -> Result<CacheSnapshot<T>, FreshnessError> {
        let Some(bound) = self.max_staleness else {
            return Err(FreshnessError::NoBound);
        };
        // The clock comes first, so that a pause between the two does not count against the snapshot.
        let now = uptime();
        let snapshot = self.snapshot();
        let age = now.saturating_sub(snapshot.state.confirmed_at);
        if age <= bound {
            return Ok(snapshot);
        }
        let cause = self.update_error();
        Err(FreshnessError::Stale { age, cause })
    }

    /// Returns the current snapshot, however old it is.
    #[inline]
    pub fn snapshot(&self) -> CacheSnapshot<T> {
        let state = self.shared.state.load();
        CacheSnapshot { state }
    }

    /// Returns a key's pair, however old the copy is, or `None` if the key does not exist. Threads
    /// that often read the same key are faster with a snapshot, which changes no reference count.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<Arc<OwnedKeyValue>> {
        let state = self.shared.state.load();
        state.get(key.as_ref()).map(|entry| entry.pair.clone())
    }

    /// Returns all pairs, ordered by key, as of one revision.
    pub fn pairs(&self) -> Vec<Arc<OwnedKeyValue>> {
        let state = self.shared.state.load();
        state.range.pairs.values().cloned().collect()
    }

    /// Returns the number of pairs.
    pub fn len(&self) -> usize {
        self.shared.state.load().range.pairs.size()
    }

    /// Whether the range has no pairs.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the revision that the copy shows.
    pub fn revision(&self) -> i64 {
        self.shared.state.load().range.revision
    }

    /// Returns the last known revision that changed the range.
    pub fn changed_at(&self) -> i64 {
        self.shared.state.load().range.changed_at
    }

    /// Returns the error that currently keeps the copy from being updated or confirmed, if any. The
    /// cache keeps trying. `None` does not mean that the copy is current.
    #[cold]
    pub fn update_error(&self) -> Option<ClientError> {
        if self.task.is_finished() {
            return Some(task_ended());
        }
        let error = self.shared.state.load().update_error.clone();
        error.or_else(|| self.shared.refresh_error.load().as_deref().cloned())
    }

    /// Waits for a change after revision `after`; returns the revision of the last change.
    pub async fn changed(&self, after: i64) -> Result<i64, ClientError> {
        let mut revisions = self.revisions.clone();
        let changed = revisions
            .wait_for(|(_, changed_at)| *changed_at > after)
            .await;
        changed
            .map(|revisions| revisions.1)
            .map_err(|_| task_ended())
    }

    /// Waits until the copy shows `revision` or a later one. To read your own write, pass the
    /// revision of its response.
    pub async fn wait_for_revision(&self, revision: i64) -> Result<(), ClientError> {
        let mut revisions = self.revisions.clone();
        let reached = async move {
            let reached = revisions.wait_for(|(now, _)| *now >= revision).await;
            reached.map(|_| ()).map_err(|_| task_ended())
        };
        self.shared.request_progress_until(revision, reached).await
    }

    /// Waits until the copy shows every write that was acknowledged before this call; the next read
    /// of the copy is then linearizable. Costs one small read. If the watch has reconnected, the cache
    /// reads the whole range again, because the cluster may have been replaced meanwhile.
    pub async fn sync(&self) -> Result<(), ClientError> {
        self.shared.confirm().await
    }
}

impl<T> Drop for Cache<T> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl<T> fmt::Debug for CacheBuilder<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CacheBuilder")
            .field("max_staleness", &self.max_staleness)
            .finish_non_exhaustive()
    }
}

impl fmt::Display for FreshnessError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FreshnessError::Stale { age, cause } => {
                write!(
                    f,
                    "the cache was last confirmed {age:.1?} ago, which exceeds its bound: "
                )?;
                match cause {
                    Some(cause) => write!(f, "{cause}"),
                    None => f.write_str("the cluster, the network or the cache's runtime is slow"),
                }
            }
            FreshnessError::NoBound => {
                f.write_str("the cache has no bound; open it with CacheBuilder::max_staleness")
            }
        }
    }
}

impl std::error::Error for FreshnessError {}
