//! Follows the state of a key range.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use tokio::select;
use tokio::sync::Notify;

use super::key_watcher::refusal;
use super::retry::retry_for;
use crate::{Client, ClientError, RangePages, WatchEnd, WatchId, WatchMessage, WatchStream};
use quoin_protocol::api::{Error, EventKind, OwnedEvent, OwnedKeyValue, RangeRequest, WatchCreate};

/// The pairs of the range at one revision.
#[derive(Debug, Default)]
pub(super) struct RangeState {
    pub pairs: BTreeMap<Vec<u8>, Arc<OwnedKeyValue>>,
    /// The revision of the pairs; 0 before the first read.
    pub revision: i64,
    /// The last known revision that changed the pairs.
    pub changed_at: i64,
}

/// A [`RangeState`] that one task updates and others read.
#[derive(Debug, Clone, Default)]
pub(super) struct SharedRangeState(Arc<RwLock<RangeState>>);

impl SharedRangeState {
    pub fn read(&self) -> RwLockReadGuard<'_, RangeState> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, RangeState> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Maintains the state of a key range: reads the range once, then applies the events of a watch,
/// also after reconnects. If events were compacted before they arrived, the mirror reads the range
/// again and reports the difference as one step. So the state is always that of one revision and
/// never goes back, and every difference between two states is reported.
///
/// Like a [`WatchStream`], it works only inside [`RangeMirror::next`]. [`super::Cache`] calls that
/// in a background task.
#[derive(Debug)]
pub struct RangeMirror {
    client: Client,
    key: Vec<u8>,
    range_end: Vec<u8>,
    state: SharedRangeState,
    stream: WatchStream,
    /// `None` if the range must be read first.
    watch: Option<WatchId>,
}

/// The change of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CacheChange {
    /// The key was put; this is its new state.
    Put(Arc<OwnedKeyValue>),
    /// The key was deleted; this is its last state.
    Deleted(Arc<OwnedKeyValue>),
}

/// A step from one state to a later one.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MirrorUpdate {
    /// The revision of the new state.
    pub revision: i64,
    /// The changes in the order of their revisions, or of their keys if `listed`; may be empty.
    pub changes: Vec<CacheChange>,
    /// Whether the whole range was read: for the first step, and after a compaction. `changes` is
    /// then the difference to the previous state.
    pub listed: bool,
}

impl RangeMirror {
    /// Follows a key range; as in [`RangeRequest`], an empty `range_end` selects the single key.
    /// Sends no request yet.
    pub fn new(client: &Client, key: impl AsRef<[u8]>, range_end: impl AsRef<[u8]>) -> RangeMirror {
        RangeMirror {
            client: client.clone(),
            key: key.as_ref().to_vec(),
            range_end: range_end.as_ref().to_vec(),
            state: SharedRangeState::default(),
            stream: client.watch_stream(),
            watch: None,
        }
    }

    pub(super) fn state(&self) -> SharedRangeState {
        self.state.clone()
    }

    /// Returns a key's pair, or `None` if the key does not exist.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<Arc<OwnedKeyValue>> {
        self.state.read().pairs.get(key.as_ref()).cloned()
    }

    /// Returns all pairs, ordered by key.
    pub fn pairs(&self) -> Vec<Arc<OwnedKeyValue>> {
        self.state.read().pairs.values().cloned().collect()
    }

    /// Asks for the progress of the watch; see [`WatchStream::request_progress`].
    pub fn request_progress(&mut self) {
        self.stream.request_progress();
    }

    /// Waits for the next update and returns it. The first call reads the range. The future may be
    /// dropped at any await without losing changes. After an error, call this again to continue.
    pub async fn next(&mut self) -> Result<MirrorUpdate, ClientError> {
        self.next_with_progress(&Notify::new()).await
    }

    /// Like [`RangeMirror::next`]; also asks for the progress of the watch whenever
    /// `progress_wanted` is notified. A notification does not interrupt reading the range or
    /// opening a connection. Otherwise frequent notifications could keep them from ever completing.
    pub(super) async fn next_with_progress(
        &mut self,
        progress_wanted: &Notify,
    ) -> Result<MirrorUpdate, ClientError> {
        loop {
            let Some(watch) = self.watch else {
                let (pairs, revision) = self.list().await?;
                self.watch = Some(self.stream.watch(&WatchCreate {
                    key: &self.key,
                    range_end: &self.range_end,
                    start_revision: revision + 1,
                    progress_notify: true,
                    ..WatchCreate::default()
                }));
                let changes = self.state.write().replace(pairs, revision);
                return Ok(MirrorUpdate {
                    revision,
                    changes,
                    listed: true,
                });
            };
            self.stream.open().await?;
            let message = select! {
                message = self.stream.next() => message?,
                () = progress_wanted.notified() => {
                    self.stream.request_progress();
                    continue;
                }
            };
            match message {
                WatchMessage::Events { watches, events } if watches.contains(&watch) => {
                    let mut state = self.state.write();
                    let changes = state.apply(events);
                    return Ok(MirrorUpdate {
                        revision: state.revision,
                        changes,
                        listed: false,
                    });
                }
                WatchMessage::Progress { watches, revision } if watches.contains(&watch) => {
                    let mut state = self.state.write();
                    state.revision = state.revision.max(revision);
                    return Ok(MirrorUpdate {
                        revision: state.revision,
                        changes: Vec::new(),
                        listed: false,
                    });
                }
                WatchMessage::Ended {
                    watch: ended,
                    reason,
                } if ended == watch => {
                    self.watch = None;
                    if let WatchEnd::Refused { reason } = reason {
                        return Err(refusal(reason));
                    }
                }
                _ => {}
            }
        }
    }

    /// Reads the range at one revision, page by page.
    async fn list(&self) -> Result<(Vec<OwnedKeyValue>, i64), ClientError> {
        'anew: loop {
            let mut pages = RangePages::new(RangeRequest::new(&self.key, &self.range_end));
            let mut pairs = Vec::new();
            while let Some(request) = pages.next_request() {
                let page = || self.client.range(request.clone());
                let page = match retry_for(self.client.deadline(), page).await {
                    // The revision was compacted while the pages were read.
                    Err(ClientError::Refused(Error::Compacted)) => continue 'anew,
                    page => page?,
                };
                pages.record(&page);
                pairs.extend(page.body.kvs);
            }
            return Ok((pairs, pages.revision()));
        }
    }
}

impl RangeState {
    fn apply(&mut self, events: Vec<OwnedEvent>) -> Vec<CacheChange> {
        let mut changes = Vec::with_capacity(events.len());
        for event in events {
            self.revision = event.kv.mod_revision;
            self.changed_at = self.revision;
            match event.kind {
                EventKind::Put => {
                    let pair = Arc::new(event.kv);
                    self.pairs.insert(pair.key.clone(), pair.clone());
                    changes.push(CacheChange::Put(pair));
                }
                EventKind::Delete => {
                    if let Some(before) = self.pairs.remove(&event.kv.key) {
                        changes.push(CacheChange::Deleted(before));
                    }
                }
            }
        }
        changes
    }

    fn replace(&mut self, pairs: Vec<OwnedKeyValue>, revision: i64) -> Vec<CacheChange> {
        let mut before = std::mem::take(&mut self.pairs);
        let mut changes = Vec::new();
        for pair in pairs {
            let pair = match before.remove(&pair.key) {
                Some(old) if old.mod_revision == pair.mod_revision => old,
                _ => {
                    let pair = Arc::new(pair);
                    changes.push(CacheChange::Put(pair.clone()));
                    pair
                }
            };
            self.pairs.insert(pair.key.clone(), pair);
        }
        changes.extend(before.into_values().map(CacheChange::Deleted));
        if !changes.is_empty() || self.revision == 0 {
            self.changed_at = revision;
        }
        self.revision = revision;
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pair(key: &str, mod_revision: i64) -> OwnedKeyValue {
        OwnedKeyValue {
            key: key.into(),
            mod_revision,
            ..OwnedKeyValue::default()
        }
    }

    #[test]
    fn a_new_list_tells_the_difference_alone() {
        let mut state = RangeState::default();
        let put = |key, revision| CacheChange::Put(Arc::new(pair(key, revision)));
        let first = state.replace(vec![pair("a", 2), pair("b", 3), pair("c", 4)], 9);
        assert_eq!(first, [put("a", 2), put("b", 3), put("c", 4)]);
        let again = state.replace(vec![pair("a", 2), pair("b", 11), pair("d", 12)], 20);
        let gone = CacheChange::Deleted(Arc::new(pair("c", 4)));
        assert_eq!(again, [put("b", 11), put("d", 12), gone]);
        assert_eq!((state.revision, state.changed_at), (20, 20));
        let same = state.replace(vec![pair("a", 2), pair("b", 11), pair("d", 12)], 30);
        assert!(same.is_empty());
        assert_eq!((state.revision, state.changed_at), (30, 20));
    }
}
