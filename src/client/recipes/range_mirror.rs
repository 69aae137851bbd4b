//! Follows the state of a key range.

use std::future::pending;
use std::sync::Arc;

use rpds::RedBlackTreeMapSync;
use tokio::select;

use super::key_watcher::refusal;
use super::retry::retry_for;
use crate::{Client, ClientError, RangePages, WatchEnd, WatchId, WatchMessage, WatchStream};
use quoin_protocol::api::{
    Error, EventKind, Header, OwnedEvent, OwnedKeyValue, RangeRequest, WatchCreate,
};

/// The pairs of the range at one revision. A clone shares them, and costs no copy.
#[derive(Debug, Clone, Default)]
pub(super) struct RangeState {
    pub pairs: RedBlackTreeMapSync<Vec<u8>, Arc<OwnedKeyValue>>,
    /// The revision of the pairs; 0 before the first read.
    pub revision: i64,
    /// The last known revision that changed the pairs.
    pub changed_at: i64,
}

/// Maintains the state of a key range: reads the range once, then applies the events of a watch,
/// also after reconnects. If events were compacted before they arrived, the mirror reads the range
/// again and reports the difference as one step. So the state is always that of one revision and
/// never goes back, and every difference between two states is reported.
///
/// Like a [`WatchStream`], it works only inside [`RangeMirror::next`]. A [`super::Cache`] runs a
/// mirror in a background task.
#[derive(Debug)]
pub struct RangeMirror {
    client: Client,
    key: Vec<u8>,
    range_end: Vec<u8>,
    state: RangeState,
    stream: WatchStream,
    /// `None` if the range must be read first.
    watch: Option<WatchId>,
    /// The cluster from which the range was last read.
    cluster_id: u64,
    /// The stream's connection when that read began.
    listed_on: Option<u64>,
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
            state: RangeState::default(),
            stream: client.watch_stream(),
            watch: None,
            cluster_id: 0,
            listed_on: None,
        }
    }

    pub(super) fn state(&self) -> &RangeState {
        &self.state
    }

    /// Returns a key's pair, or `None` if the key does not exist.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<Arc<OwnedKeyValue>> {
        self.state.pairs.get(key.as_ref()).cloned()
    }

    /// Returns all pairs, ordered by key.
    pub fn pairs(&self) -> Vec<Arc<OwnedKeyValue>> {
        self.state.pairs.values().cloned().collect()
    }

    /// Asks for the progress of the watch; see [`WatchStream::request_progress`].
    pub fn request_progress(&mut self) {
        self.stream.request_progress();
    }

    /// Waits for the next update and returns it. The first call reads the range. The future may be
    /// dropped at any await without losing changes. After an error, call this again to continue.
    pub async fn next(&mut self) -> Result<MirrorUpdate, ClientError> {
        loop {
            if let Some(update) = self.step(pending()).await? {
                return Ok(update);
            }
        }
    }

    /// Opens the connection, reads the range, or else waits for one message or for `interrupt`. Only
    /// that wait is interrupted, because frequent interrupts could keep the others from completing.
    pub(super) async fn step(
        &mut self,
        interrupt: impl Future<Output = ()>,
    ) -> Result<Option<MirrorUpdate>, ClientError> {
        if self.stream.connection_number().is_none() {
            self.stream.open().await?;
            return Ok(None);
        }
        let Some(watch) = self.watch else {
            return self.load().await.map(Some);
        };
        let message = select! {
            // The stream first sends its requests, and notices if its connection has ended.
            biased;
            message = self.stream.next() => message?,
            () = interrupt => return Ok(None),
        };
        let changes = match message {
            WatchMessage::Events { watches, events } if watches.contains(&watch) => {
                self.state.apply(events)
            }
            WatchMessage::Progress { watches, revision } if watches.contains(&watch) => {
                self.state.revision = self.state.revision.max(revision);
                Vec::new()
            }
            WatchMessage::Ended {
                watch: ended,
                reason,
            } if ended == watch => {
                self.watch = None;
                if let WatchEnd::Refused { reason } = reason {
                    return Err(refusal(reason));
                }
                return Ok(None);
            }
            _ => return Ok(None),
        };
        Ok(Some(MirrorUpdate {
            revision: self.state.revision,
            changes,
            listed: false,
        }))
    }

    /// Returns whether the state contains every write that a linearizable read has seen. `header` is
    /// that of its response, and `revision_before` is the state's revision before it was sent.
    ///
    /// A cluster that was wiped keeps its id, and uses the same revisions for other writes. So unless
    /// the state surely has the same history as the read, the next steps read the range again.
    pub(super) fn verify(&mut self, header: &Header, revision_before: i64) -> bool {
        let Some(watch) = self.watch else {
            return false;
        };
        if header.cluster_id != self.cluster_id || header.revision < revision_before {
            // The stream may still be connected to the old cluster.
            self.stream = self.client.watch_stream();
        } else if self.stream.connection_number() != self.listed_on {
            // Only a connection that has stayed open shows that the cluster is the same.
            self.stream.cancel(watch);
        } else {
            return header.revision <= self.state.revision;
        }
        self.watch = None;
        false
    }

    /// Reads the range, and watches it from there on.
    async fn load(&mut self) -> Result<MirrorUpdate, ClientError> {
        self.listed_on = self.stream.connection_number();
        let (pairs, header) = self.list().await?;
        self.cluster_id = header.cluster_id;
        self.watch = Some(self.stream.watch(&WatchCreate {
            key: &self.key,
            range_end: &self.range_end,
            start_revision: header.revision + 1,
            progress_notify: true,
            ..WatchCreate::default()
        }));
        Ok(MirrorUpdate {
            revision: header.revision,
            changes: self.state.replace(pairs, header.revision),
            listed: true,
        })
    }

    /// Reads the range page by page. The header is that of the first page, and has the revision of all.
    async fn list(&self) -> Result<(Vec<OwnedKeyValue>, Header), ClientError> {
        'anew: loop {
            let mut pages = RangePages::new(RangeRequest::new(&self.key, &self.range_end));
            let (mut pairs, mut header) = (Vec::new(), None);
            while let Some(request) = pages.next_request() {
                let page = || self.client.range(request.clone());
                let page = match retry_for(self.client.deadline(), page).await {
                    // The revision was compacted while the pages were read.
                    Err(ClientError::Refused(Error::Compacted)) => continue 'anew,
                    page => page?,
                };
                pages.record(&page);
                header = header.or(Some(page.header));
                pairs.extend(page.body.kvs);
            }
            return Ok((pairs, header.expect("a range has at least one page")));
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
                EventKind::Put => changes.push(self.put(event.kv)),
                EventKind::Delete => changes.extend(self.delete(&event.kv.key)),
            }
        }
        changes
    }

    /// Replaces all pairs by `pairs`, which are ordered by key.
    fn replace(&mut self, pairs: Vec<OwnedKeyValue>, revision: i64) -> Vec<CacheChange> {
        let mut gone: Vec<_> = self.pairs.values().cloned().collect();
        gone.retain(|old| pairs.binary_search_by(|new| new.key.cmp(&old.key)).is_err());
        let mut changes = Vec::new();
        for pair in pairs {
            // After a restore, the same revision may have another value.
            if self.pairs.get(&pair.key).is_none_or(|old| **old != pair) {
                changes.push(self.put(pair));
            }
        }
        changes.extend(gone.iter().filter_map(|old| self.delete(&old.key)));
        if !changes.is_empty() || self.revision == 0 {
            self.changed_at = revision;
        }
        self.revision = revision;
        changes
    }

    fn put(&mut self, pair: OwnedKeyValue) -> CacheChange {
        let pair = Arc::new(pair);
        self.pairs.insert_mut(pair.key.clone(), pair.clone());
        CacheChange::Put(pair)
    }

    fn delete(&mut self, key: &[u8]) -> Option<CacheChange> {
        let before = self.pairs.get(key)?.clone();
        self.pairs.remove_mut(key);
        Some(CacheChange::Deleted(before))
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

    #[test]
    fn a_new_list_replaces_a_value_of_the_same_revision() {
        let mut state = RangeState::default();
        state.replace(vec![pair("a", 2)], 2);
        let mut other = pair("a", 2);
        other.value = b"of another history".to_vec();
        let changes = state.replace(vec![other.clone()], 2);
        assert_eq!(changes, [CacheChange::Put(Arc::new(other))]);
    }
}
