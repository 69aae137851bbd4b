//! A copy of a key range, kept up to date by a watch.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::range_mirror::{RangeMirror, SharedRangeState};
use super::retry::{backoff, is_temporary, retry_for};
use crate::{Client, ClientError, Prefix};
use quoin_protocol::api::OwnedKeyValue;
use quoin_transport::sync::lock;

/// An in-memory copy of a key range. A background task keeps the copy up to date until the cache is
/// dropped. Reads cost no request. The copy always shows the state of one revision, slightly behind
/// the server, and never goes back to an earlier one, not even after a reconnect or a compaction.
///
/// [`Cache::wait_for_revision`] waits for the caller's own writes; [`Cache::sync`] waits for all
/// writes that were acknowledged before the call.
#[derive(Debug)]
pub struct Cache {
    client: Client,
    state: SharedRangeState,
    /// Receives the revision of the copy, and the revision of its last change.
    revisions: watch::Receiver<(i64, i64)>,
    shared: Arc<Shared>,
    task: JoinHandle<()>,
}

#[derive(Debug, Default)]
struct Shared {
    /// Notified when a caller waits for a revision.
    progress_wanted: Notify,
    update_error: Mutex<Option<ClientError>>,
}

impl Shared {
    fn set_update_error(&self, update_error: Option<ClientError>) {
        *lock(&self.update_error) = update_error;
    }
}

/// The pause between two requests for progress. They are repeated because the server ignores them
/// while the watch lags behind.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

impl Cache {
    /// Copies a key range; an empty `range_end` selects the single key. Returns when the copy is
    /// complete.
    pub async fn open(
        client: &Client,
        key: impl AsRef<[u8]>,
        range_end: impl AsRef<[u8]>,
    ) -> Result<Cache, ClientError> {
        let mut mirror = RangeMirror::new(client, key, range_end);
        let state = mirror.state();
        let revision = mirror.next().await?.revision;
        let (revision_sender, revisions) = watch::channel((revision, revision));
        let shared = Arc::new(Shared::default());
        let task = tokio::spawn(follow(mirror, revision_sender, shared.clone()));
        Ok(Cache {
            client: client.clone(),
            state,
            revisions,
            shared,
            task,
        })
    }

    /// Copies all keys with a prefix.
    pub async fn prefix(client: &Client, prefix: impl AsRef<[u8]>) -> Result<Cache, ClientError> {
        let prefix = Prefix::new(prefix);
        Cache::open(client, prefix.key(), prefix.range_end()).await
    }

    /// Returns a key's pair, or `None` if the key does not exist.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<Arc<OwnedKeyValue>> {
        self.state.read().pairs.get(key.as_ref()).cloned()
    }

    /// Returns all pairs, ordered by key, as of one revision.
    pub fn pairs(&self) -> Vec<Arc<OwnedKeyValue>> {
        self.state.read().pairs.values().cloned().collect()
    }

    /// Returns the number of pairs.
    pub fn len(&self) -> usize {
        self.state.read().pairs.len()
    }

    /// Whether the range has no pairs.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the revision that the copy shows.
    pub fn revision(&self) -> i64 {
        self.state.read().revision
    }

    /// Returns the last known revision that changed the range.
    pub fn changed_at(&self) -> i64 {
        self.state.read().changed_at
    }

    /// Returns the error that currently keeps the copy from being updated, if any. The cache keeps
    /// trying.
    pub fn update_error(&self) -> Option<ClientError> {
        lock(&self.shared.update_error).clone()
    }

    /// Waits for a change after revision `after`; returns the revision of the last change.
    pub async fn changed(&self, after: i64) -> Result<i64, ClientError> {
        let mut revisions = self.revisions.clone();
        let changed = revisions
            .wait_for(|(_, changed_at)| *changed_at > after)
            .await;
        changed
            .map(|revisions| revisions.1)
            .map_err(|_| ClientError::Deadline)
    }

    /// Waits until the copy shows `revision` or a later one. To read your own write, pass the
    /// revision of its response.
    pub async fn wait_for_revision(&self, revision: i64) -> Result<(), ClientError> {
        let mut revisions = self.revisions.clone();
        loop {
            let reached = revisions.wait_for(|(now, _)| *now >= revision);
            match timeout(Duration::ZERO, reached).await {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(_)) => return Err(ClientError::Deadline),
                Err(_) => self.shared.progress_wanted.notify_one(),
            }
            // Either the revision is reached, or it is time to ask again.
            let _ = timeout(
                PROGRESS_INTERVAL,
                revisions.wait_for(|(now, _)| *now >= revision),
            )
            .await;
        }
    }

    /// Waits until the copy shows every write that was acknowledged before this call; the next read
    /// of the copy is then linearizable. Costs one small read.
    pub async fn sync(&self) -> Result<(), ClientError> {
        let now = retry_for(self.client.deadline(), || self.client.get(b"\0")).await?;
        self.wait_for_revision(now.header.revision).await
    }
}

impl Drop for Cache {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn follow(
    mut mirror: RangeMirror,
    revision_sender: watch::Sender<(i64, i64)>,
    shared: Arc<Shared>,
) {
    let state = mirror.state();
    let mut failures = 0;
    loop {
        match mirror.next_with_progress(&shared.progress_wanted).await {
            Ok(_) => {
                failures = 0;
                shared.set_update_error(None);
                let now = {
                    let state = state.read();
                    (state.revision, state.changed_at)
                };
                // This cannot fail: the cache holds a receiver, and dropping the cache aborts this
                // task.
                let _ = revision_sender.send(now);
            }
            Err(error) => {
                // A permanent error may be fixed by an operator, so retry after the longest pause.
                failures = if is_temporary(&error) {
                    failures + 1
                } else {
                    u32::MAX / 2
                };
                shared.set_update_error(Some(error));
                tokio::time::sleep(backoff(failures)).await;
            }
        }
    }
}
